"""The MQTT payloads of a prediction and of its withdrawal. This module performs no I/O.

A withdrawal is an empty answer with a fixed sentence, which names no file, column or time.
"""

from __future__ import annotations

import math
from typing import Any, Final

from ..core.jobs import JobFailed
from ..core.model_jobs import NewestPredicted, Prediction, RowPredicted

NO_MODEL: Final = "there is no model yet"
UNUSABLE: Final = "the data cannot be used; see chinwag status"
NO_INPUTS: Final = "the row has none of the model's inputs"
STALE: Final = "the last row with the model's inputs is stale"

ZONE_STEP_S: Final = 900
MAX_ZONE_S: Final = 14 * 3600
"""Time zones differ from UTC by quarter hours, and by at most this much."""

MIN_LAG_DURATION_S: Final = 900
"""Seconds for which a wrong clock must keep pace with this device's before its rows are current."""


class LatestPrediction:
    """The last result for the newest row of a log, and what may be published of it."""

    def __init__(self) -> None:
        self.result: NewestPredicted | JobFailed | None = None
        self._written_at: float | None = None
        self._lag_s = math.inf
        self._lag_since = 0.0
        """The time from which rows have arrived about `_lag_s` after the times that they state."""
        self._clock_error_s = 0
        """The time by which the log's clock is behind, as when it is in UTC or was never set."""

    def update(self, result: NewestPredicted | JobFailed | None, now: float) -> None:
        """Take in the result of a read at the Unix time `now`."""
        self.result = result
        if not isinstance(result, NewestPredicted) or result.written_at is None:
            return
        if result.written_at == self._written_at:
            return
        self._written_at = result.written_at
        lag_s = now - result.written_at
        if abs(lag_s - self._lag_s) > ZONE_STEP_S / 2:
            self._lag_s = lag_s
            self._lag_since = now
            return
        # Two rows with the same lag show an unstated zone. Any other lag must last, because old
        # rows may be copied into the log.
        error_s = ZONE_STEP_S * round(lag_s / ZONE_STEP_S)
        max_zone_error_s = 0 if result.has_zone else MAX_ZONE_S
        if abs(error_s) <= max_zone_error_s or now - self._lag_since >= MIN_LAG_DURATION_S:
            self._clock_error_s = error_s

    def format(self, now: float) -> dict[str, Any]:
        """Return the payload at the Unix time `now`."""
        if isinstance(self.result, JobFailed):
            return format_withdrawal(UNUSABLE)
        if self.result is None:
            return format_withdrawal(NO_MODEL)
        if self.result.row is None:
            return format_withdrawal(NO_INPUTS)
        if self.result.stale_at is not None and now >= self.result.stale_at + self._clock_error_s:
            return format_withdrawal(STALE)
        return format_prediction(self.result.row)


def format_withdrawal(reason: str) -> dict[str, Any]:
    """Return the payload that Home Assistant shows as "unknown"."""
    return {"answer": None, "error": reason}


def format_prediction(result: RowPredicted | JobFailed | None) -> dict[str, Any]:
    """Return the payload for one row. `result` is None if there is no model."""
    if result is None:
        return format_withdrawal(NO_MODEL)
    if isinstance(result, JobFailed):
        return format_withdrawal(result.error)
    if not result.has_inputs:
        return format_withdrawal(NO_INPUTS)
    # The names of the imputed inputs would tell the broker which sensor is off.
    payload = _omit_empty_fields(result.now) | {"is_imputed": bool(result.imputed)}
    if result.targets:
        payload["targets"] = {each.name: _omit_empty_fields(each.now) for each in result.targets}
    return payload


def _omit_empty_fields(prediction: Prediction) -> dict[str, Any]:
    fields = prediction.to_json()
    return {name: value for name, value in fields.items() if value is not None or name == "answer"}

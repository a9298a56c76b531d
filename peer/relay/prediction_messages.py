"""The MQTT payloads of a prediction and of its withdrawal. This module performs no I/O.

A withdrawal is an empty answer with a fixed sentence, which names no file, column or time.
"""

from __future__ import annotations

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


class LatestPrediction:
    """The last result for the newest row of a log, and what may be published of it."""

    def __init__(self) -> None:
        self.result: NewestPredicted | JobFailed | None = None
        self._unzoned_time: float | None = None
        self._lag_s: int | None = None
        self._zone_error_s = 0
        """The time by which the log's clock is behind, as when only the log is in UTC."""

    def update(self, result: NewestPredicted | JobFailed | None, now: float) -> None:
        """Take in the result of a read at the Unix time `now`."""
        self.result = result
        if not isinstance(result, NewestPredicted) or result.unzoned_time is None:
            return
        if result.unzoned_time == self._unzoned_time:
            return
        # Times that state no zone show it when successive rows arrive with the same lag.
        lag_s = ZONE_STEP_S * round((now - result.unzoned_time) / ZONE_STEP_S)
        if lag_s == self._lag_s and abs(lag_s) <= MAX_ZONE_S:
            self._zone_error_s = lag_s
        self._lag_s = lag_s
        self._unzoned_time = result.unzoned_time

    def format(self, now: float) -> dict[str, Any]:
        """Return the payload at the Unix time `now`."""
        if isinstance(self.result, JobFailed):
            return format_withdrawal(UNUSABLE)
        if self.result is None:
            return format_withdrawal(NO_MODEL)
        if self.result.row is None:
            return format_withdrawal(NO_INPUTS)
        if self.result.stale_at is not None and now >= self.result.stale_at + self._zone_error_s:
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

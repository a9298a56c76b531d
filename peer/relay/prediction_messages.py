"""The MQTT payloads of a prediction and of its withdrawal. This module performs no I/O.

A withdrawal is an empty answer with a fixed sentence, which names no file, column or time.
"""

from __future__ import annotations

import heapq
import math
import time
from collections import deque
from typing import Any, Final

from ..core.jobs import JobFailed
from ..core.model_jobs import NewestPredicted, Prediction, RowPredicted

NO_MODEL: Final = "there is no model yet"
UNUSABLE: Final = "the data cannot be used; see chinwag status"
NO_INPUTS: Final = "the row has none of the model's inputs"
REFUSED: Final = "a value of the row is unreadable, or unlike all that the model has learned from"
STALE: Final = "the last row with the model's inputs is stale"

ZONE_STEP_S: Final = 900
MAX_ZONE_S: Final = 14 * 3600
"""Time zones differ from UTC by quarter hours, and by at most this much."""

MIN_LAG_DURATION_S: Final = 900
"""Seconds for which a wrong clock must keep pace with this device's before its rows are current."""

RECENT_ARRIVALS: Final = 16
MIN_REPEATS: Final = 3
"""A gap is usual if this many of the recent arrivals followed one as long. An outage therefore does
not count, and a batch may arrive in several pieces.
"""

LATE_DELIVERIES: Final = 3
"""The number of usual gaps by which a delivery may be late."""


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
        self.feed_interval_s = 0.0
        self._row_at: float | None = None
        self._arrived_at: float | None = None
        self._gaps_s: deque[float] = deque(maxlen=RECENT_ARRIVALS)

    def update(self, result: NewestPredicted | JobFailed | None, now: float) -> None:
        """Take in the result of a read at the Unix time `now`."""
        self.result = result
        if not isinstance(result, NewestPredicted) or result.written_at is None:
            return
        if result.row_at is not None:
            self._note_arrival(result.row_at, now)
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

    def _note_arrival(self, row_at: float, now: float) -> None:
        """Measure the gap before a newer row with inputs. The first read is no arrival."""
        earlier_at = self._row_at
        self._row_at = row_at
        if earlier_at is None or row_at <= earlier_at:
            return
        if self._arrived_at is not None:
            # Old rows that arrive late cover little time, and so do not lengthen the gap.
            self._gaps_s.append(min(now - self._arrived_at, row_at - earlier_at))
        self._arrived_at = now

    def _is_stale(self, result: NewestPredicted, now: float) -> bool:
        if result.stale_at is None:
            return False
        usual_gap_s = min(heapq.nlargest(MIN_REPEATS, self._gaps_s), default=0.0)
        delivery_s = LATE_DELIVERIES * max(self.feed_interval_s, usual_gap_s)
        return now >= result.stale_at + self._clock_error_s + delivery_s

    def format(self, now: float) -> dict[str, Any]:
        """Return the payload at the Unix time `now`."""
        if isinstance(self.result, JobFailed):
            return format_withdrawal(UNUSABLE)
        if self.result is None:
            return format_withdrawal(NO_MODEL)
        if self.result.row is None:
            return format_withdrawal(NO_INPUTS)
        if self._is_stale(self.result, now):
            return format_withdrawal(STALE)
        return format_prediction(self.result.row)

    def explain_withdrawal(self, now: float) -> str | None:
        """Return the reason for a withdrawal with the details that only the owner may see."""
        if isinstance(self.result, JobFailed):
            return self.result.error
        reason: str | None = self.format(now).get("error")
        if reason == REFUSED and self.result is not None and self.result.row is not None:
            return self.result.row.refusal
        if reason != STALE:
            return reason
        written = time.strftime("%Y-%m-%d %H:%M", time.localtime(self._row_at))
        return f"{STALE}, as it is from {written}; it returns with a newer row"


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
    # One target's alarm stands even if the row is too distant for another target.
    has_answer = any(each.now.answer is not None for each in result.targets or ())
    if result.refusal is not None and not has_answer:
        return format_withdrawal(REFUSED)
    # The names or values of the inputs would tell the broker which sensor is off.
    flags = {"is_imputed": bool(result.imputed), "is_doubtful": result.is_doubtful}
    payload = _omit_empty_fields(result.now) | flags
    payload |= {"is_distant": result.is_distant, "variant": result.variant, "epoch": result.epoch}
    if result.model_version:
        payload["model_version"] = result.model_version
    if result.targets:
        payload["targets"] = {each.name: _omit_empty_fields(each.now) for each in result.targets}
    return payload


def _omit_empty_fields(prediction: Prediction) -> dict[str, Any]:
    fields = prediction.to_json()
    return {name: value for name, value in fields.items() if value is not None or name == "answer"}

"""Assembly of table rows from MQTT messages, within limits on their rate and their columns.

This module performs no I/O and takes time as an argument.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass
from datetime import datetime
from typing import Final

from .mqtt_payloads import TIME_COLUMN, PayloadDecoder, Value
from .storage import FeedState, MqttSettings

MAX_COLUMNS: Final = 200
"""A filter that matches more than this is too wide, and every column lengthens every row."""

MAX_BURST_MESSAGES: Final = 5000
MAX_ROWS_PER_S: Final = 20
MAX_MERGED_MESSAGES_PER_S: Final = 500
"""The limits of a token bucket. Without merging, the rate protects the history in the log. With it, it only bounds the CPU time."""

MAX_PENDING_ROWS: Final = 10_000
"""Rows that are kept in memory while the log cannot be written. Beyond this, the oldest are lost."""

DAY_S: Final = 86_400

SILENCE_S: Final = DAY_S
"""Seconds without a value after which the owner is warned. Battery sensors may report only a few times a day."""

COLUMN_WARNING_S: Final = 7 * DAY_S
"""Seconds for which the warning about one column lasts, so that a sensor that was taken away does not warn forever."""

MAX_NAMED_COLUMNS: Final = 3


@dataclass(slots=True)
class _Mean:
    total: float = 0.0
    count: int = 0


class RowAssembler:
    """Turns messages into the rows in `pending`, and records their columns and times in the feed's state."""

    def __init__(self, settings: MqttSettings, state: FeedState, now: float) -> None:
        self.pending: deque[dict[str, str]] = deque(maxlen=MAX_PENDING_ROWS)
        self.max_rate = MAX_ROWS_PER_S if settings.every_s is None else MAX_MERGED_MESSAGES_PER_S
        self._every_s = settings.every_s
        self._state = state
        self._decoder = PayloadDecoder(settings.topics)
        self._started_at = now
        self._tokens = float(MAX_BURST_MESSAGES)
        self._refilled_at = now
        self._period_start = 0.0
        self._period: dict[str, _Mean | str] = {}
        self._unusable_topic: str | None = None
        self._rejection: tuple[str, float] | None = None
        """The reason for which a value was last rejected, and when."""

    def admit(self, now: float) -> bool:
        """Count a message against the rate limit. Return False if it is part of a flood."""
        elapsed_s = max(0.0, now - self._refilled_at)
        self._tokens = min(MAX_BURST_MESSAGES, self._tokens + elapsed_s * self.max_rate)
        self._refilled_at = now
        if self._tokens < 1:
            return False
        self._tokens -= 1
        return True

    def add(self, topic: str, payload: bytes, now: float) -> None:
        """Record a message that arrived at the Unix time `now`."""
        decoded = self._decoder.decode(topic, payload)
        values = {name: value for name, value in decoded.items() if self._accept(name, value, now)}
        if not values:
            self._unusable_topic = topic
            return
        self._state.updated_at = now
        if self._every_s is None:
            self._emit(now, "milliseconds", values)
            return
        self.close_period(now)
        self._period_start = _find_period_start(now, self._every_s)
        for name, value in values.items():
            if isinstance(value, str):
                self._period[name] = value
                continue
            mean = self._period.get(name)
            if not isinstance(mean, _Mean):
                mean = self._period[name] = _Mean()
            mean.total += value
            mean.count += 1

    def close_period(self, now: float | None) -> None:
        """Emit the row of the current period if it has ended by `now`, or in any case if `now` is None."""
        if not self._period or self._every_s is None:
            return
        if now is not None and _find_period_start(now, self._every_s) == self._period_start:
            return
        values = {name: each if isinstance(each, str) else each.total / each.count for name, each in self._period.items()}
        self._emit(self._period_start, "seconds", values)
        self._period = {}

    def find_warning(self, now: float) -> str | None:
        """Return the most important problem with the messages, or None."""
        state = self._state
        if state.updated_at is None and self._unusable_topic is not None:
            return f"The messages so far, such as on {self._unusable_topic[:100]!r}, hold neither a number nor a JSON object with values."
        silence_s = max(SILENCE_S, 2 * (self._every_s or 0))
        if now - (state.updated_at or self._started_at) > silence_s:
            return "No reading has arrived for more than a day. Check the sensors and the topics."
        if self._rejection is not None and now - self._rejection[1] < SILENCE_S:
            return self._rejection[0]
        silent = [name for name, seen_at in state.last_seen.items() if silence_s < now - seen_at < silence_s + COLUMN_WARNING_S]
        if silent:
            listed = ", ".join(silent[:MAX_NAMED_COLUMNS]) + (" …" if len(silent) > MAX_NAMED_COLUMNS else "")
            return f"No value of {listed} has arrived for more than a day. Was a sensor renamed or switched off?"
        return None

    def _accept(self, name: str, value: Value, now: float) -> bool:
        """Return True if a value fits the table, and register its column if it is new."""
        state = self._state
        is_number = not isinstance(value, str)
        if name not in state.columns:
            if len(state.columns) >= MAX_COLUMNS:
                self._rejection = f"The table has {MAX_COLUMNS} columns, so {name} and others are not recorded. Use a narrower topic.", now
                return False
            state.columns.append(name)
            if is_number:
                state.numeric_columns.append(name)
        if name not in state.numeric_columns:
            return True
        if not is_number:  # One text would make the whole column unusable as a number.
            self._rejection = f"{name} has held numbers, so the text that now arrives for it is not recorded.", now
            return False
        state.last_seen[name] = now
        return True

    def _emit(self, at: float, precision: str, values: dict[str, Value]) -> None:
        # Local time with its offset gives the time of day to calendar features, and stays unambiguous when summer time ends.
        row = {TIME_COLUMN: datetime.fromtimestamp(at).astimezone().isoformat(timespec=precision)}
        for name, value in values.items():
            row[name] = value if isinstance(value, str) else f"{value:.15g}"
        self.pending.append(row)


def _find_period_start(now: float, every_s: int) -> float:
    """Return the start of the period that contains `now`. Periods are aligned with the local clock."""
    offset = datetime.fromtimestamp(now).astimezone().utcoffset()
    offset_s = offset.total_seconds() if offset else 0.0
    return (now + offset_s) // every_s * every_s - offset_s

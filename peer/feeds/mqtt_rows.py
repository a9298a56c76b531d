"""Assembly of table rows from MQTT messages, within limits on their rate and their columns.

This module performs no I/O and takes time as an argument.
"""

from __future__ import annotations

from collections import deque
from datetime import datetime
from typing import Final

from ..tabular.io.output_format import OutputFormat
from .mqtt_columns import TIME_COLUMN, ColumnNamer
from .mqtt_payloads import FAILURE_TEXT, PLACEHOLDER_TEXTS, Field, parse_payload
from .mqtt_periods import PeriodMerger
from .storage import FeedState, MqttSettings

MAX_COLUMNS: Final = 200
"""A filter that matches more than this is too wide, and every column lengthens every row."""

MAX_BURST_MESSAGES: Final = 5000
MAX_ROWS_PER_S: Final = 20
MAX_MERGED_MESSAGES_PER_S: Final = 500
"""The limits of a token bucket. Without merging, the rate protects the history in the log. With it,
it only bounds the CPU time.
"""

MAX_PENDING_ROWS: Final = 10_000
"""Rows that are kept in memory while the log cannot be written. Beyond this, the oldest are
lost.
"""

DAY_S: Final = 86_400

SILENCE_S: Final = DAY_S
"""Seconds without a value after which the owner is warned. Battery sensors may report only a few
times a day.
"""

COLUMN_WARNING_S: Final = 7 * DAY_S
"""Seconds for which the warning about one column lasts, so that a sensor that was taken away does
not warn forever.
"""

MAX_NAMED_COLUMNS: Final = 3

CELL_FORMAT: Final = OutputFormat(is_safe=True)
"""Anyone who can publish to the broker chooses the texts, and the owner may open the log in a
spreadsheet.
"""


class RowAssembler:
    """Turns messages into the rows in `pending`, and records their columns and times in the feed's
    state.
    """

    def __init__(self, settings: MqttSettings, state: FeedState, now: float) -> None:
        self.pending: deque[dict[str, str]] = deque(maxlen=MAX_PENDING_ROWS)
        self.max_rate = MAX_ROWS_PER_S if settings.every_s is None else MAX_MERGED_MESSAGES_PER_S
        self._every_s = settings.every_s
        self._state = state
        self._namer = ColumnNamer(settings, state.sources)
        self._started_at = now
        self._tokens = float(MAX_BURST_MESSAGES)
        self._refilled_at = now
        self._merger = (
            None if settings.every_s is None else PeriodMerger(settings.every_s, self.skip)
        )
        self._unusable_topic: str | None = None
        self._rejection: tuple[str, float] | None = None
        """The reason for which a value was last rejected, and when."""
        self._failed_columns: set[str] = set()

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
        parsed = parse_payload(payload)
        for description in parsed.skipped:
            self.skip(topic, description)
        self._unusable_topic = topic
        for record in parsed.records:
            values = [field for field in record if not field.is_missing]
            fields = self._name_fields(topic, values, now, is_plain=parsed.is_plain)
            self._failed_columns.difference_update(fields)
            fields = self._record_failures(topic, record, has_values=bool(values)) | fields
            if not fields:
                continue
            self._unusable_topic = None
            self._state.updated_at = now
            if self._merger is None:
                self._emit(
                    now, "milliseconds", {name: field.text for name, field in fields.items()}
                )
            else:
                self.close_period(now)
                self._merger.add(topic, fields, now)

    def skip(self, topic: str, description: str) -> None:
        """Count a message or a value that is not recorded."""
        self._state.record_skip(f"{description} on {topic[:100]!r}")

    def close_period(self, now: float, *, is_final: bool = False) -> None:
        """Emit the rows of the current period if it has ended by `now`, or in any case if
        `is_final` is true.
        """
        if self._merger is not None:
            for start, cells in self._merger.close(now, is_final=is_final):
                self._emit(start, "seconds", cells)

    def enqueue(self, rows: list[dict[str, str]]) -> None:
        """Add rows to `pending`, and count the oldest ones that no longer fit."""
        n_lost = len(self.pending) + len(rows) - MAX_PENDING_ROWS
        if n_lost > 0:
            self._state.record_skip("a row that could not be written in time", n_lost)
        self.pending.extend(rows)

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
        silent = [
            name
            for name, seen_at in state.last_seen.items()
            if silence_s < now - seen_at < silence_s + COLUMN_WARNING_S
        ]
        if silent:
            listed = ", ".join(silent[:MAX_NAMED_COLUMNS]) + (
                " …" if len(silent) > MAX_NAMED_COLUMNS else ""
            )
            return f"No value of {listed} has arrived for more than a day. Was a sensor renamed or switched off?"
        return None

    def _name_fields(
        self, topic: str, record: list[Field], now: float, *, is_plain: bool
    ) -> dict[str, Field]:
        """Return the fields that fit the table, by column."""
        fields = {}
        # Of two keys with the same natural name, the last one gets it, because logs from Chinwag
        # 0.5 hold its values.
        for field in reversed(record):
            name = self._namer.find(topic, field.path, is_plain=is_plain)
            if self._accept(name, now, is_number=field.is_number):
                self._namer.reserve(name, topic, field.path)
                fields[name] = field
            else:
                self.skip(topic, f"a value of {name}")
        return dict(reversed(fields.items()))

    def _record_failures(
        self, topic: str, record: list[Field], *, has_values: bool
    ) -> dict[str, Field]:
        """Return a cell for each numeric column whose sensor newly reports a failure.

        A published prediction is then withdrawn. One cell suffices for that, so a dead sensor does
        not fill the log. In a column of text, the word would become a category.
        """
        failures = {}
        for field in record:
            is_placeholder = has_values and field.text.lower() in PLACEHOLDER_TEXTS
            if not field.is_missing or is_placeholder:
                continue
            for name in self._namer.list_columns(topic, field.path):
                if name in self._state.numeric_columns and name not in self._failed_columns:
                    failures[name] = Field((), FAILURE_TEXT, is_number=False)
        self._failed_columns.update(failures)
        return failures

    def _accept(self, name: str, now: float, *, is_number: bool) -> bool:
        """Return True if a value fits the table, and register its column if it is new."""
        state = self._state
        if name not in state.columns:
            if len(state.columns) >= MAX_COLUMNS:
                self._rejection = (
                    f"The table has {MAX_COLUMNS} columns, so {name} and others are not recorded. Use a narrower topic.",
                    now,
                )
                return False
            state.columns.append(name)
            if is_number:
                state.numeric_columns.append(name)
        if name not in state.numeric_columns:
            return True
        if not is_number:  # One text would make the whole column unusable as a number.
            self._rejection = (
                f"{name} has held numbers, so the text that now arrives for it is not recorded.",
                now,
            )
            return False
        state.last_seen[name] = now
        return True

    def _emit(self, at: float, precision: str, cells: dict[str, str]) -> None:
        # Local time with its offset gives the time of day to calendar features, and stays
        # unambiguous when summer time ends.
        row = {TIME_COLUMN: datetime.fromtimestamp(at).astimezone().isoformat(timespec=precision)}
        for name, cell in cells.items():
            row[name] = CELL_FORMAT.text(cell)
        self.enqueue([row])

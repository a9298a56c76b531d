"""Merging of the messages of each period into one row, for `--every`. This module performs no I/O
and takes time as an argument.

Tasks rely on one row per period, and keeping only one reading of each would miss a heater that runs
for a few minutes. The readings are gone afterwards, so a row must not hide anything that the reader
of the log would have set aside or refused. Error codes stay out of means, numbers without a
meaningful mean keep one real reading, and sensors that share a topic get separate rows.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import Final

from ..learning.missing_value_codes import ERROR_CODES, RESTART_CODES, is_far_outside
from ..tabular.series.reading_kinds import interpret_name
from .mqtt_payloads import FAILURE_TEXT, Field

SENSOR_KEY: Final = re.compile(
    r"((sensor|device|node)_?)?id|channel|sensor|device|model", re.IGNORECASE
)
"""Keys that tell the sensors on one topic apart, as in the messages of rtl_433."""

CODE_NAME: Final = re.compile(r"(.*_)?(time|timestamp|ts|code|mode)", re.IGNORECASE)
"""Names of times and codes, which are no measurements."""

TEMPERATURE_NAME: Final = re.compile(r"temp|celsius|fahrenheit", re.IGNORECASE)

MAX_SENSORS: Final = 32
"""A topic with more identities than this numbers its messages, not its sensors."""

MIN_TOTAL_RISES: Final = 50
"""A number that has risen this many times for each fall is a running total, whatever its name."""

MAX_HOLD_S: Final = 6 * 3600
"""Longest silence through which a reading is taken to have lasted."""

MAX_EVEN_RATIO: Final = 2.5
"""Readings count as evenly spaced if their intervals are within this ratio, which allows for a lost
message.
"""

Row = tuple[float, dict[str, str]]
"""The Unix time of a row, and its cells by column."""


@dataclass(slots=True)
class _Sums:
    """The readings of one number in one period. `area` is their integral over the time from `since`
    to the latest one.
    """

    first: str
    since: float
    count: int = 0
    total: float = 0.0
    area: float = 0.0
    shortest_s: float = math.inf
    longest_s: float = 0.0


def _has_meaningful_mean(key: str) -> bool:
    """Return False for the names of running totals, angles, times, codes and identifiers."""
    if CODE_NAME.fullmatch(key) or SENSOR_KEY.fullmatch(key):
        return False
    hint = interpret_name(key)
    if hint.mentions_total:
        # The total power is that of all phases, whereas the total flow is a running total.
        return hint.kind == "level" and hint.is_momentary
    # Sensors report energy and the like as running totals.
    return hint.kind in ("level", None)


class _Number:
    """The history of one numeric column of one sensor."""

    def __init__(self, name: str) -> None:
        key = name.rpartition(".")[2]
        self.is_pending = False
        """Whether the next row gets a value."""
        self._is_sampled = not _has_meaningful_mean(key)
        self._is_temperature = TEMPERATURE_NAME.search(name) is not None
        self._low = math.inf
        self._high = -math.inf
        self._n_rises = 0
        self._n_falls = 0
        self._latest = math.nan
        self._latest_at = -math.inf
        self._interval_s = math.inf
        self._sums: _Sums | None = None

    def is_error(self, value: float) -> bool:
        """Return True if a reading is an error code."""
        if value in RESTART_CODES and not self._is_temperature:
            return False
        return value in ERROR_CODES and is_far_outside(value, self._low, self._high)

    def add(self, text: str, now: float, period_start: float) -> None:
        value = float(text)
        interval_s = max(now - self._latest_at, 0.0)
        is_held = interval_s <= MAX_HOLD_S or self._sums is not None
        if self._sums is None:
            since = period_start if is_held else now
            self._sums = _Sums(text, since, shortest_s=self._interval_s)
        sums = self._sums
        sums.count += 1
        sums.total += value
        if is_held:
            sums.area += self._latest * min(interval_s, now - period_start)
            sums.shortest_s = min(sums.shortest_s, interval_s)
            sums.longest_s = max(sums.longest_s, interval_s)

        self._n_rises += value > self._latest
        self._n_falls += value < self._latest
        self._low = min(self._low, value)
        self._high = max(self._high, value)
        self._latest = value
        self._latest_at = now
        self._interval_s = interval_s
        self.is_pending = True

    def close(self, end: float) -> str:
        """Return the cell for the period that ends at the time `end`."""
        sums = self._sums
        self._sums = None
        self.is_pending = False
        if sums is None:
            return f"{self._latest:.15g}"
        if self._is_sampled or self._n_rises >= MIN_TOTAL_RISES * (self._n_falls + 1):
            return sums.first
        remaining_s = end - self._latest_at
        is_even = max(sums.longest_s, remaining_s) <= MAX_EVEN_RATIO * sums.shortest_s
        if is_even or end <= sums.since:
            return f"{sums.total / sums.count:.15g}"
        mean = (sums.area + self._latest * remaining_s) / (end - sums.since)
        # If the sensor now falls silent, one more row must show the level at which it stays.
        self.is_pending = not math.isclose(mean, self._latest)
        return f"{mean:.12g}"


@dataclass(slots=True)
class _Sensor:
    """The cells of one row. The first sensors of all topics share a row."""

    identity: dict[str, str] = field(default_factory=dict)
    texts: dict[str, str] = field(default_factory=dict)
    numbers: dict[str, _Number] = field(default_factory=dict)


class PeriodMerger:
    """Collects the fields of a period. `on_skip` receives the topic and a description of each
    reading that is left out.
    """

    def __init__(self, every_s: int, on_skip: Callable[[str, str], None]) -> None:
        self._every_s = every_s
        self._on_skip = on_skip
        self._start = 0.0
        self._sensors: dict[int, _Sensor] = {}
        self._identities: dict[str, list[dict[str, str]]] = {}

    def add(self, topic: str, fields: Mapping[str, Field], now: float) -> None:
        """Add the fields of a message by column. `close` must have been called for the same
        time.
        """
        sensor = self._find_sensor(topic, fields)
        for name, each in fields.items():
            if not each.is_number:
                sensor.texts[name] = each.text
                continue
            if name not in sensor.numbers:
                sensor.numbers[name] = _Number(name)
            number = sensor.numbers[name]
            if number.is_error(float(each.text)):
                # The row keeps the code if the period has no other reading.
                sensor.texts[name] = each.text
                self._on_skip(topic, f"the error code {each.text} in {name}")
            else:
                number.add(each.text, now, self._start)
                sensor.texts.pop(name, None)

    def close(self, now: float, *, is_final: bool = False) -> list[Row]:
        """Return the rows of the periods that have ended by `now`. If `is_final` is true, the
        current one ends too.
        """
        current = _find_period_start(now, self._every_s)
        rows = []
        if current != self._start:
            end = self._start + self._every_s
            rows += self._build_rows(self._start, end)
            if current > end:
                rows += self._build_rows(end, end + self._every_s)
            self._start = current
        if is_final:
            rows += self._build_rows(current, now)
        return rows

    def _find_sensor(self, topic: str, fields: Mapping[str, Field]) -> _Sensor:
        identity = {
            name: each.text
            for name, each in fields.items()
            if len(each.path) == 1 and SENSOR_KEY.fullmatch(each.path[0])
        }
        known = self._identities.setdefault(topic, [])
        if not identity or len(known) > MAX_SENSORS:
            return self._sensors.setdefault(0, _Sensor())
        if identity not in known:
            known.append(identity)
        sensor = self._sensors.setdefault(known.index(identity), _Sensor())
        sensor.identity |= identity
        return sensor

    def _build_rows(self, start: float, end: float) -> list[Row]:
        rows = []
        for sensor in self._sensors.values():
            cells = sensor.texts
            sensor.texts = {}
            for name, number in sensor.numbers.items():
                if number.is_pending:
                    if cells.get(name) == FAILURE_TEXT:  # It came last, so the next row has it.
                        sensor.texts[name] = FAILURE_TEXT
                    cells[name] = number.close(end)
            if cells:
                rows.append((start, sensor.identity | cells))
        return rows


def _find_period_start(now: float, every_s: int) -> float:
    """Return the start of the period that contains `now`. Periods are aligned with the local
    clock.
    """
    offset = datetime.fromtimestamp(now).astimezone().utcoffset()
    offset_s = offset.total_seconds() if offset else 0.0
    return (now + offset_s) // every_s * every_s - offset_s

"""The columns that tell when a log's rows were written, whether or not a task reads them."""

from __future__ import annotations

from dataclasses import dataclass, replace
from datetime import timedelta, timezone
from typing import Final

import numpy as np

from ...learning.stats.sufficient_statistics import Floats
from ...text.cell_text import parse_float
from ..dates.date_formats import TIME_NAME, DateFormat, DateFormatDetector, detect_date_format
from ..dates.split_timestamps import CLOCK_FORMAT, SAMPLE_ROWS, list_clock_columns
from ..dates.time_zones import parse_offsets
from ..io.delimited.tokenizer import Block
from ..io.table import Table
from .readings import EPOCH
from .wrong_clocks import MAX_DISORDER

MAX_TIME_S: Final = 2**32
"""Later times, like those before 1970, are placeholders or come from a clock that was not set."""

COUNTER_ROWS: Final = 20
"""Number of first rows in which a counter must rise. A measurement hardly ever does so."""


@dataclass(frozen=True, slots=True)
class LogClock:
    """The `place` and `form` of a log's timestamps. If they are only dates, the column at
    `clock_place` may hold the time of day. With `is_falling`, the newest rows come first.
    """

    place: int
    form: DateFormat
    clock_place: int | None
    is_falling: bool = False

    def read(self, block: Block) -> Floats:
        """Return the wall-clock time of each row in seconds since 1970, or NaN if it has none."""
        times_s = self.form.parse(block.columns[self.place]).astype(np.int64)
        if self.clock_place is not None:
            # An invalid time of day is the lowest integer, and leaves the date as it is.
            times_s += CLOCK_FORMAT.parse(block.columns[self.clock_place]).astype(np.int64).clip(0)
        return np.where((times_s > 0) & (times_s < MAX_TIME_S), times_s, np.nan)

    def read_zone(self, block: Block, row: int) -> timezone | None:
        """Return the UTC offset that a row states, if any."""
        offset_s = parse_offsets([block.columns[self.place][row]])[0]
        return None if np.isnan(offset_s) else timezone(timedelta(seconds=offset_s))


def find_clock(table: Table) -> LogClock | None:
    """Return the first column of unambiguous dates that rise from row to row, or else the first
    whose dates fall, or None.

    Other dates, such as those of birth, do not tell when a row was written.
    """
    first = next(table.blocks(), None)
    if first is None:
        return None
    falling = None
    for place, name in enumerate(table.names):
        allow_unix = TIME_NAME.search(name) is not None
        form = detect_date_format(first.columns[place][:SAMPLE_ROWS], allow_unix=allow_unix)
        if form is None or not form.has_date:
            continue
        if form.is_unclear:  # A later row may show the order of day and month.
            detector = DateFormatDetector(allow_unix=allow_unix)
            for block in table.blocks():
                detector.add(block.columns[place])
            form = detector.date_form
        clock_names = [] if form.has_time else list_clock_columns(table)
        clock = LogClock(place, form, next(map(table.names.index, clock_names), None))
        steps_s = np.diff(clock.read(first))
        if form.is_unclear:
            continue
        if (steps_s < 0).sum() < MAX_DISORDER * (steps_s > 0).sum():
            return clock
        if (steps_s > 0).sum() < MAX_DISORDER * (steps_s < 0).sum():
            falling = falling or replace(clock, is_falling=True)
    return falling


def list_counters(table: Table, *, is_falling: bool = False) -> list[int]:
    """Return the columns that rise with every newer row, such as a row number or an uptime."""
    first = next(table.blocks(), None)
    if first is None or len(first.lines) < COUNTER_ROWS:
        return []
    numbers = [list(map(parse_float, cells[:COUNTER_ROWS])) for cells in first.columns]
    steps = np.diff(np.array(numbers, float)) * (-1 if is_falling else 1)
    return [place for place, each in enumerate(steps) if (each > 0).all()]


def convert_to_unix_time(time_s: float, zone: timezone | None) -> float:
    """Convert a wall-clock time. Without a `zone`, it is in that of this device."""
    return (EPOCH + timedelta(seconds=time_s)).replace(tzinfo=zone).timestamp()

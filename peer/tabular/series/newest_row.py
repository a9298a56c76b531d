"""The row of a log whose prediction is published, and the time at which it becomes stale.

Several sensors may share a log. The rows of the others are passed over, but a row that shows the
task's own sensors to have failed is not.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from typing import Final

import numpy as np

from protocol.cards.forecasts import DAY_S
from protocol.cards.tasks import Task

from ...learning.errors import DataError
from ...learning.forecasting.cadence import (
    MAX_SHIFT_DRIFT_S,
    REFERENCE_DAYS,
    compute_stale_age,
    measure_usual_silence,
)
from ...learning.forecasting.series import Integers, measure_interval
from ...text.cell_text import parse_float
from ..encoding.missing_inputs import MissingInputs
from ..io.cells.number_formats import NUMERIC_MISSING
from ..io.delimited.tokenizer import Block
from ..io.reshaping import FilledRows
from ..io.table import Table
from ..loader import PredictionInput
from ..mapping.column_names import resolve_mapping
from .log_clock import LogClock, convert_to_unix_time, find_clock, list_counters

PLACEHOLDERS: Final = NUMERIC_MISSING - {"unavailable", "unknown"}
"""The cells with which a logger fills the columns of sensors that have not reported. Any other cell
without a value reports a failure.
"""

WEEK_S: Final = 7 * DAY_S

INTERVAL_ROWS: Final = 1000
"""Number of latest rows from which the usual interval is measured, as for a forecast."""

RECENT_ROWS: Final = 50
MIN_REPEATS: Final = 3
"""An interval that recurs this often in the latest rows is usual too. The logger may have been
slowed down, or be too new for its daily habit to show.
"""

MAX_SORTED_ROWS: Final = 50_000
"""Number of newest rows that are read from a log whose times fall. It holds a month of minutes."""

MAX_JITTER: Final = 0.25
MIN_PUNCTUAL_SHARE: Final = 0.75
"""A sensor has a fixed interval if gaps within this fraction of its median cover this share of the
time. That allows for lost messages, but not for a sensor that reports on change.
"""


@dataclass(slots=True)
class NewestRow:
    """A summary of a log's rows so far, from which its later rows can be judged.

    Attributes
    ----------
    own_places : list of int
        The columns in which a value does not come from another sensor.
    cells : list of str
        The last row with inputs, which is on `line`, if `n_rows` is not zero.
    n_rows : int
        The number of rows with inputs.
    times_s : ndarray of int
        The wall-clock times of the latest of these rows.
    row_at : float or None
        The Unix time that `cells` states, if any.
    stale_at : float or None
        The Unix time from which `cells` is stale, or None if it has no time.
    written_at : float or None
        The Unix time that the newest row of any sensor states.
    has_zone : bool
        False if the time zone of that row had to be assumed.
    has_failed : bool
        True if an input has since read something like "unavailable".
    is_blank : bool
        True if the newest row has neither an input nor another sensor's values.
    """

    clock: LogClock | None
    own_places: list[int]
    cells: list[str] = field(default_factory=list)
    line: int = 0
    n_rows: int = 0
    times_s: Integers = field(default_factory=lambda: np.empty(0, np.int64))
    row_at: float | None = None
    stale_at: float | None = None
    written_at: float | None = None
    has_zone: bool = False
    has_failed: bool = False
    is_blank: bool = False

    @property
    def is_falling(self) -> bool:
        return self.clock is not None and self.clock.is_falling

    def add(self, block: Block, inputs: MissingInputs) -> None:
        """Take in the next rows."""
        rows = np.flatnonzero(~inputs.mark_rows_without_inputs(block))
        n_passed = 0
        if len(rows):
            n_passed = int(rows[-1]) + 1
            self.cells = [cells[n_passed - 1] for cells in block.columns]
            self.line = block.lines[n_passed - 1]
            self.n_rows += len(rows)
            self.has_failed = False
        for column in inputs.measured:
            later_cells = inputs.mapped.get_cells(block, column.name)[n_passed:]
            self.has_failed |= any(cell.lower() not in PLACEHOLDERS for cell in later_cells)
        self.is_blank = n_passed < len(block.lines) and not self._is_of_other_sensor(block)
        if self.clock is not None:
            self._add_times(self.clock, block, rows)

    def _is_of_other_sensor(self, block: Block) -> bool:
        """Return True if the last row of a block, which has no input, holds another sensor's
        values or its failure.

        A text in a column that the last row with inputs has filled too is a name or a label.
        """
        for place, earlier in enumerate(self.cells):
            cell = block.columns[place][-1].lower()
            if place in self.own_places or cell in NUMERIC_MISSING - {"unavailable"}:
                continue
            value = earlier if cell == "unavailable" else cell
            if earlier.lower() in PLACEHOLDERS or parse_float(value.replace(",", ".")) is not None:
                return True
        return False

    def _add_times(self, clock: LogClock, block: Block, rows: Integers) -> None:
        times_s = clock.read(block)
        zone = clock.read_zone(block, -1)
        self.has_zone = zone is not None
        self.written_at = None if np.isnan(times_s[-1]) else convert_to_unix_time(times_s[-1], zone)
        if not len(rows):
            return
        last_s = times_s[rows[-1]]
        self.row_at = None
        self.stale_at = None
        if np.isnan(last_s):
            return
        # Later times in earlier rows come from a clock that has since been corrected.
        known_s = np.append(self.times_s, times_s[rows])
        known_s = np.unique(known_s[known_s <= last_s]).astype(np.int64)
        n_recent = int((known_s >= last_s - (REFERENCE_DAYS + 1) * DAY_S).sum())
        self.times_s = known_s[-max(n_recent, INTERVAL_ROWS) :]
        age_s = _measure_stale_age(self.times_s)
        self.row_at = convert_to_unix_time(last_s, clock.read_zone(block, rows[-1]))
        if age_s is not None:
            self.stale_at = self.row_at + age_s


def _measure_stale_age(times_s: Integers) -> float | None:
    """Return the age at which the last of some ascending times is stale, unless it is alone."""
    interval_s = measure_interval(times_s[-INTERVAL_ROWS:])
    if interval_s is None:
        return None
    scheduled_s = _measure_scheduled_silence(times_s)
    silence = measure_usual_silence(times_s)
    if silence is not None:
        return compute_stale_age(interval_s, max(silence.limit_s, scheduled_s))
    longest_s = np.sort(np.diff(times_s[-RECENT_ROWS:]))[-MIN_REPEATS:]
    recurring_s = longest_s[0] if len(longest_s) == MIN_REPEATS else 0
    return compute_stale_age(max(interval_s, int(recurring_s)), scheduled_s)


def _measure_scheduled_silence(times_s: Integers) -> int:
    """Return the limit for a silence that also began a week before the last time, or zero.

    The forecasts' rule takes the median of days, which ignores a weekend and needs two nights. A
    log that is younger than a week is therefore compared with the day before.
    """
    period_s = WEEK_S if times_s[-1] - times_s[0] >= WEEK_S else DAY_S
    silences_s = np.diff(times_s)
    drifts_s = np.minimum(silences_s // 2, MAX_SHIFT_DRIFT_S)
    is_due = np.abs(times_s[:-1] + period_s - times_s[-1]) <= drifts_s
    return int(np.max(silences_s + drifts_s, where=is_due, initial=0))


def drop_overdue_readings(table: Table) -> Table:
    """Return a table whose last row lacks the values that a pivot has repeated for too long."""
    filled = table.derived
    if not isinstance(filled, FilledRows):
        return table
    newest_s = max(times_s[-1] for times_s in filled.reported_at)
    line, last_cells = filled.rows[-1]
    cells = list(last_cells)
    for place, times_s in enumerate(filled.reported_at, -len(filled.reported_at)):
        if _is_overdue(np.unique(times_s), newest_s):
            cells[place] = ""
    return replace(table, derived=replace(filled, rows=[*filled.rows[:-1], (line, cells)]))


def _is_overdue(times_s: Integers, newest_s: int) -> bool:
    """Return True if a sensor kept a fixed interval for its last day, and has been silent for too
    long since.
    """
    n_earlier = int(np.searchsorted(times_s, times_s[-1] - DAY_S, "right"))
    if not n_earlier or len(times_s) <= MIN_REPEATS:
        return False
    gaps_s = np.diff(times_s[min(n_earlier - 1, len(times_s) - MIN_REPEATS - 1) :])
    is_punctual = np.abs(gaps_s / np.median(gaps_s) - 1) <= MAX_JITTER
    if gaps_s[is_punctual].sum() < MIN_PUNCTUAL_SHARE * gaps_s.sum():
        return False
    return bool(newest_s - times_s[-1] >= (_measure_stale_age(times_s) or np.inf))


def _sort_newest_rows(blocks: Iterable[Block], clock: LogClock) -> Block:
    """Return the newest rows of a log whose times fall, oldest first. Of two rows with the same
    time, the upper one is the newer.
    """
    rows = (
        (time_s, -line, cells)
        for block in blocks
        for time_s, line, *cells in zip(clock.read(block), block.lines, *block.columns, strict=True)
        if not np.isnan(time_s)
    )
    newest = heapq.nlargest(MAX_SORTED_ROWS, rows)[::-1]
    columns = zip(*(cells for _, _, cells in newest), strict=True)
    return Block([-line for _, line, _ in newest], tuple(columns))


def find_newest_row(task: Task, reader: PredictionInput) -> NewestRow:
    """Read a whole log. Raises DataError if it is unusable or empty."""
    mapped = reader.inputs.mapped
    own_places = [place for place in mapped.locations.values() if isinstance(place, int)]
    clock = find_clock(reader.table)
    is_falling = clock is not None and clock.is_falling
    own_places += list_counters(reader.table, is_falling=is_falling)
    if clock is None:
        # The target has a sensor of its own, but here its rows would keep an old answer forever.
        target = task.target.name
        column = resolve_mapping([target], reader.table.names, mapped.mapping).get(target, target)
        own_places += [place for place, name in enumerate(reader.table.names) if name == column]
    else:
        own_places.append(clock.place)
    newest = NewestRow(clock, own_places)
    blocks: Iterable[Block] = mapped.table.blocks()
    if clock is not None and is_falling:
        blocks = [_sort_newest_rows(blocks, clock)]
    for block in blocks:
        newest.add(block, reader.inputs)
    if not newest.n_rows and not newest.is_blank:
        raise DataError("There is no row to predict for yet.")
    return newest

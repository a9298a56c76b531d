"""Winsorizing of the few values that are orders of magnitude larger than the rest of their column.

One such value, such as a lost decimal point or a sensor's overflow code, dominates the pooled mean
and variance. It would thus ruin the column, or for a target the whole model, on every device. The
rule is much stricter than the one that only warns (`profiling/outliers.py`), so that long tails
stay as they are.

It applies to every built-in model, except where the task declares a range. Studies do not use it.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import numpy as np
from numpy.typing import NDArray

from protocol.cards.tasks import Task

from ...learning.embeddings import find_embedding
from ...learning.measurement_units import convert_values
from ...learning.stats.sufficient_statistics import Floats
from ...learning.suspect_cells import SuspectCell
from ...text.cell_text import parse_float
from ..mapping.mapped_table import MappedTable
from .encoders import select_overrides

MAX_GROSS_SHARE: Final = 0.05
"""Largest share of a column's nonzero values that can be gross errors. One value always can."""

MIN_GAP: Final = 20.0
MAX_GAP: Final = 1e4
"""Bounds on the factor by which a gross error exceeds all ordinary magnitudes. Between them, it is
the squared ratio of the largest ordinary magnitude to the median, which grows with the tail.
"""

MIN_ORDINARY_VALUES: Final = 8
"""Number of ordinary nonzero values below which the tail is unknown, so that `MAX_GAP` applies."""

MIN_RANGE_VALUES: Final = 30
"""Number of ordinary values from which the replacement of a value in the first rows is taken."""

MIN_EXCESS: Final = 1.0
"""Distance beyond the range of the earlier rows, in widths of that range, from which a value is
extreme.
"""


class Winsorizer:
    """Winsorizes the columns of one table in place, and collects the cells that its owner should
    check.

    `lines` holds the line numbers of the table's blocks. Unless `is_clipping`, no value changes.
    """

    def __init__(
        self, mapped: MappedTable, lines: Sequence[Sequence[int]], *, is_clipping: bool
    ) -> None:
        self._mapped = mapped
        self._lines = lines
        self._is_clipping = is_clipping
        self._gross: list[SuspectCell] = []
        self._most_extreme: SuspectCell | None = None
        self._largest_excess = MIN_EXCESS

    @property
    def cells(self) -> tuple[SuspectCell, ...]:
        """The first gross error of each column, and the most extreme of the other cells."""
        if self._most_extreme is None:
            return tuple(self._gross)
        return (*self._gross, self._most_extreme)

    def add_features(self, task: Task, X: Floats, is_kept: NDArray[np.bool_]) -> None:
        """Winsorize the numeric features. `is_kept` marks the table's rows that `X` holds."""
        # With noise, no row may influence how another is read. Nobody types an embedding.
        if task.epsilon is not None or find_embedding(task) is not None:
            return
        for index, column in enumerate(task.columns):
            if column.source is None and not column.is_category and column.high is None:
                self._add_column(column.name, X[:, index], is_kept)

    def add_target(self, task: Task, y: Floats, is_kept: NDArray[np.bool_]) -> None:
        """Winsorize a regression target. `is_kept` marks the table's rows that `y` holds."""
        if task.epsilon is None and task.does == "estimates" and task.target.high is None:
            self._add_column(task.target.name, y, is_kept)

    def _add_column(self, name: str, values: Floats, is_kept: NDArray[np.bool_]) -> None:
        is_confirmed = self._mark_confirmed(name, values)
        limit = find_largest_ordinary(values)
        gross_rows = np.flatnonzero((np.abs(values) > limit) & ~is_confirmed)
        if len(gross_rows):
            row = gross_rows[0]
            location = self._locate(row, is_kept)
            value = self._convert_to_file_unit(name, values[row])
            self._gross.append(
                SuspectCell(location, name, value, len(gross_rows), self._is_clipping)
            )
            if self._is_clipping:
                _clip_to_earlier_rows(values, gross_rows, np.flatnonzero(np.abs(values) <= limit))
            return
        excess = _compute_excess(values)
        excess[is_confirmed] = 0.0
        if excess.max(initial=0.0) > self._largest_excess:
            row = excess.argmax()
            self._largest_excess = excess[row]
            value = self._convert_to_file_unit(name, values[row])
            location = self._locate(row, is_kept)
            is_remote = bool(excess[row] > MIN_GAP)
            self._most_extreme = SuspectCell(location, name, value, is_remote=is_remote)

    def _mark_confirmed(self, name: str, values: Floats) -> NDArray[np.bool_]:
        """Return a mask of the numbers that the owner's mapping gives to a column's cells."""
        is_confirmed = np.zeros(len(values), dtype=np.bool_)
        for meaning in select_overrides(self._mapped.mapping, name).values():
            number = parse_float(meaning)
            if number is None:
                continue
            confirmed = np.array([number])
            if name in self._mapped.conversions:
                confirmed = convert_values(confirmed, *self._mapped.conversions[name])
            # A value that was converted back for display may differ in its last digits.
            is_confirmed |= np.isclose(values, confirmed, rtol=1e-11, atol=0.0)
        return is_confirmed

    def _convert_to_file_unit(self, name: str, value: float) -> float:
        if name not in self._mapped.conversions:
            return float(value)
        given, wanted = self._mapped.conversions[name]
        return float(convert_values(np.array([value]), wanted, given)[0])

    def _locate(self, row: np.intp, is_kept: NDArray[np.bool_]) -> str:
        position = int(np.flatnonzero(is_kept)[row])
        for lines in self._lines:
            if position < len(lines):
                return self._mapped.table.describe_line(lines[position])
            position -= len(lines)
        raise AssertionError("every row belongs to a block")


def find_largest_ordinary(values: Floats) -> float:
    """Return the magnitude above which the values of a column are gross errors, or infinity if it
    has none. Missing values are NaN.
    """
    magnitudes = np.abs(values)
    magnitudes = magnitudes[magnitudes > 0.0]
    n_candidates = max(int(MAX_GROSS_SHARE * len(magnitudes)), 1)
    if len(magnitudes) <= n_candidates:
        return np.inf
    if np.count_nonzero(magnitudes > magnitudes.max() / MIN_GAP) > n_candidates:
        return np.inf  # No gap fits into the tail, so most columns need no sorting.
    magnitudes.sort()
    tail = magnitudes[-n_candidates - 1 :]
    ordinary = tail[:-1]
    gaps = np.full(n_candidates, MAX_GAP)
    if len(magnitudes) - n_candidates >= MIN_ORDINARY_VALUES:
        median = magnitudes[(len(magnitudes) - 1) // 2]
        bounded = np.minimum(ordinary, MAX_GAP * median)
        gaps = np.clip(np.square(bounded / median), MIN_GAP, MAX_GAP)
    below_gap = ordinary[tail[1:] > gaps * ordinary]
    return float(below_gap[0]) if len(below_gap) else np.inf


def _compute_excess(values: Floats) -> Floats:
    """Return the distance of each value beyond the range of those before it, in widths of that
    range. It is 0 in the first rows, and while the column is constant.
    """
    excess = np.zeros(len(values))
    later = values[MIN_RANGE_VALUES:]
    low = np.fmin.accumulate(values)[MIN_RANGE_VALUES - 1 : -1]
    high = np.fmax.accumulate(values)[MIN_RANGE_VALUES - 1 : -1]
    distance = np.maximum(later - high, low - later)
    is_beyond = (distance > 0.0) & (high > low)
    np.divide(distance, high - low, out=excess[MIN_RANGE_VALUES:], where=is_beyond)
    return excess


def _clip_to_earlier_rows(
    values: Floats, gross_rows: NDArray[np.intp], ordinary_rows: NDArray[np.intp]
) -> None:
    """Clip each gross value in place to the range of the ordinary values before it.

    Appended rows then leave the replacement as it is. Otherwise it would count as an edit, which
    restarts training.
    """
    ordinary = values[ordinary_rows]
    n_earlier = np.searchsorted(ordinary_rows, gross_rows)
    last = np.minimum(np.maximum(n_earlier, MIN_RANGE_VALUES), len(ordinary)) - 1
    low = np.minimum.accumulate(ordinary)[last]
    high = np.maximum.accumulate(ordinary)[last]
    values[gross_rows] = np.clip(values[gross_rows], low, high)

"""Winsorizing of the few values that are orders of magnitude larger than the rest of their column.

One such value, such as a lost decimal point or a sensor's overflow code, dominates the pooled mean
and variance. It would thus ruin the column, or for a target the whole model, on every device. The
rule is much stricter than the one that only warns (`profiling/outliers.py`), so that long tails
stay as they are. So do real spikes (`real_spikes.py`).

It applies to every built-in model, except where the task declares a range. Studies do not use it.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Final

import numpy as np
from msgspec import structs
from numpy.typing import NDArray

from protocol.cards.multi_model_tasks import list_target_tasks
from protocol.cards.tasks import Task

from ...learning.embeddings import find_embedding
from ...learning.encoded_dataset import Rows
from ...learning.errors import DataError
from ...learning.measurement_units import convert_values
from ...learning.stats.sufficient_statistics import Floats
from ...learning.suspect_cells import KEEP, OUTLIERS_KEY_SUFFIX, SuspectCell
from ...text.cell_text import parse_float
from ..io.reading import get_reading
from ..mapping.mapped_table import MappedTable
from .encoders import select_overrides
from .real_spikes import are_real_spikes, list_indicators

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


@dataclass(frozen=True, slots=True, eq=False)
class _Column:
    """A view of one feature or target. `is_discrete` is true if its values are class indices."""

    name: str
    values: Floats
    is_discrete: bool
    may_be_clipped: bool
    is_target: bool = False


@dataclass(frozen=True, slots=True, eq=False)
class GrossErrors:
    """The `rows` of a column whose magnitude exceeds `limit`, and that the owner has not
    confirmed.
    """

    rows: NDArray[np.intp]
    limit: float


class Winsorizer:
    """Winsorizes the rows of one table, and collects the cells that its owner should check.

    `describe_row` gives the place of a row in its file. Unless `is_clipping`, no value changes.
    """

    def __init__(
        self, mapped: MappedTable, describe_row: Callable[[int], str], *, is_clipping: bool
    ) -> None:
        self._mapped = mapped
        self._describe_row = describe_row
        self._is_clipping = is_clipping
        self._gross: list[SuspectCell] = []
        self._most_extreme: list[SuspectCell] = []
        self._largest_excess = MIN_EXCESS

    def apply(self, task: Task, rows: Rows) -> Rows:
        """Clip the gross errors in place, and return the rows with their `suspect_cells`, notes and
        `originals`.

        The suspect cells are the first gross error of each column, and the most extreme other cell.
        """
        if task.epsilon is not None:
            return rows  # With noise, no row may influence how another is read.
        columns = _list_columns(task, rows)
        # Every column is judged before any is clipped, because its spikes may support the others'.
        found = [(each, self._inspect(each, columns)) for each in columns if each.may_be_clipped]
        errors = [(column, error) for column, error in found if error is not None]
        originals = None
        if errors and self._is_clipping:
            originals = rows.take(np.unique(np.concatenate([error.rows for _, error in errors])))
            for column, error in errors:
                _clip_to_earlier_rows(column.values, error)
        return replace(
            rows,
            notes=(*rows.notes, *(cell.describe(task.name) for cell in self._gross)),
            suspect_cells=(*self._gross, *self._most_extreme),
            originals=originals,
        )

    def _inspect(self, column: _Column, columns: Sequence[_Column]) -> GrossErrors | None:
        """Record the suspect cell of a column, and return its gross errors if it has any."""
        name = column.name
        values = np.ascontiguousarray(column.values)  # The passes below are then much faster.
        key = name + OUTLIERS_KEY_SUFFIX
        choice = self._mapped.mapping.get(key)
        if choice == KEEP:
            return None
        if choice:
            remedy = self._mapped.request.command.format({key: KEEP})
            raise DataError(f"The only choice for {key!r} is {KEEP!r}, not {choice!r}.", remedy)
        is_confirmed = self._mark_confirmed(name, values)
        limit = find_largest_ordinary(values)
        if limit < np.inf and not get_reading(self._mapped.table.source).is_legacy:
            is_spike = np.abs(values) > limit
            limit = find_largest_real(values, _list_other_values(column, columns, is_spike))
            is_kept = is_spike & (np.abs(values) <= limit)
            if not column.is_target:
                self._report_unexplained(column, columns, is_kept & ~is_confirmed)
            is_confirmed |= is_kept
        gross_rows = np.flatnonzero((np.abs(values) > limit) & ~is_confirmed)
        if len(gross_rows):
            cell = self._describe_cell(column, int(gross_rows[0]))
            self._gross.append(
                structs.replace(cell, n_gross=len(gross_rows), is_clipped=self._is_clipping)
            )
            return GrossErrors(gross_rows, limit)
        excess = _compute_excess(values)
        excess[is_confirmed] = 0.0
        if excess.max(initial=0.0) > self._largest_excess:
            row = int(excess.argmax())
            self._largest_excess = excess[row]
            cell = self._describe_cell(column, row)
            self._most_extreme = [structs.replace(cell, is_remote=bool(excess[row] > MIN_GAP))]
        return None

    def _report_unexplained(
        self, column: _Column, columns: Sequence[_Column], is_kept: NDArray[np.bool_]
    ) -> None:
        """Record the spikes of a feature if no target follows them: sensors can fail together."""
        targets = _list_other_values(column, [each for each in columns if each.is_target], is_kept)
        rows = np.flatnonzero(is_kept)
        if len(rows) and not are_real_spikes(column.values, is_kept, targets):
            cell = self._describe_cell(column, int(rows[0]))
            self._gross.append(structs.replace(cell, n_gross=len(rows), is_remote=True))

    def _describe_cell(self, column: _Column, row: int) -> SuspectCell:
        value = self._convert_to_file_unit(column.name, column.values[row])
        return SuspectCell(self._describe_row(row), column.name, value)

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


def _list_columns(task: Task, rows: Rows) -> list[_Column]:
    """Return the features and the targets. Only plain numbers without a range may be clipped."""
    columns = []
    is_typed = find_embedding(task) is None  # Nobody types an embedding.
    for column, values in zip(task.columns, rows.X.T, strict=True):
        is_plain = is_typed and column.source is None and not column.is_category
        may_be_clipped = is_plain and column.high is None
        columns.append(_Column(column.name, values, bool(column.is_category), may_be_clipped))
    labels = [rows.y] if rows.targets is None else rows.targets.T
    for each, values in zip(list_target_tasks(task), labels, strict=True):
        may_be_clipped = each.does == "estimates" and each.target.high is None
        name = each.target.name
        columns.append(_Column(name, values, each.is_classification, may_be_clipped, True))
    return columns


def _list_other_values(
    column: _Column, columns: Sequence[_Column], is_spike: NDArray[np.bool_]
) -> list[Floats]:
    """Return the columns that could respond to a column's spikes, with an indicator for each class
    or category that recurs in their rows.
    """
    others = []
    for other in columns:
        if other.is_discrete:
            others += list_indicators(other.values, is_spike)
        elif other is not column:
            others.append(other.values)
    return others


def find_largest_real(values: Floats, others: Sequence[Floats]) -> float:
    """Return the magnitude above which the values of a column are gross errors and not spikes to
    which one of the `others` responds, or infinity.
    """
    magnitudes = np.abs(values)
    limit = find_largest_ordinary(values)
    while limit < np.inf and are_real_spikes(values, magnitudes > limit, others):
        # An overflow code may lie as far above the spikes as they do above the other values.
        limit = find_largest_ordinary(values[magnitudes > limit])
    return limit


def find_largest_ordinary(values: Floats) -> float:
    """Return the magnitude above which the values of a column are gross outliers, or infinity if it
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
    range. It is 0 in the first rows, while the column is constant, and if no value is extreme.
    """
    excess = np.zeros(len(values))
    first = values[:MIN_RANGE_VALUES]
    if len(values) and np.ptp(values) <= (1.0 + MIN_EXCESS) * np.ptp(first):
        return excess  # No value can be extreme, so most columns need no running range.
    later = values[MIN_RANGE_VALUES:]
    low = np.fmin.accumulate(values)[MIN_RANGE_VALUES - 1 : -1]
    high = np.fmax.accumulate(values)[MIN_RANGE_VALUES - 1 : -1]
    distance = np.maximum(later - high, low - later)
    is_beyond = (distance > 0.0) & (high > low)
    np.divide(distance, high - low, out=excess[MIN_RANGE_VALUES:], where=is_beyond)
    return excess


def _clip_to_earlier_rows(values: Floats, errors: GrossErrors) -> None:
    """Clip each gross value in place to the range of the ordinary values before it.

    Appended rows then leave the replacement as it is. Otherwise it would count as an edit, which
    restarts training.
    """
    ordinary_rows = np.flatnonzero(np.abs(values) <= errors.limit)
    ordinary = values[ordinary_rows]
    n_earlier = np.searchsorted(ordinary_rows, errors.rows)
    last = np.minimum(np.maximum(n_earlier, MIN_RANGE_VALUES), len(ordinary)) - 1
    low = np.minimum.accumulate(ordinary)[last]
    high = np.maximum.accumulate(ordinary)[last]
    values[errors.rows] = np.clip(values[errors.rows], low, high)

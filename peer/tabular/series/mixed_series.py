"""Detection of logs that hold several series, such as two sensors, or import and export.

A column separates series if its labels run side by side in time. A tariff or an on/off state also
labels the rows, but its labels take turns within one series.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from shlex import quote
from typing import Final

import numpy as np

from protocol.cards.forecasts import HOUR_S

from ...learning.errors import DataError
from ...learning.forecasting.series import Integers
from ...learning.stats.sufficient_statistics import Floats
from ...text.cell_text import MISSING
from ..io.table import Table, quote_cell
from .series_selection import BY

SOURCE_NAME: Final = re.compile(
    r"(.*[\W_])?(id|(entity|sensor|device|meter|channel|topic|room|location|station|serial|node|host|metric)[\W_]?(id|name|no|number)?)",
    re.IGNORECASE,
)
"""Conventional names of a column that says where a reading comes from."""

NUMBER_OR_TIME: Final = re.compile(r"[-+\d.,:/ TZe]*([AP]M)?")
STATES: Final = frozenset({"on", "off", "true", "false", "yes", "no", "open", "closed"})

MAX_LABELS: Final = 1000
"""A column with more distinct cells identifies rows, not series."""

MIN_SWITCHES: Final = 10
"""Number of times that labels must alternate. A meter that is replaced changes its label once."""

MIN_CONTRAST: Final = 5.0
"""Series are evidently distinct if the readings differ this many times as much between them as
within them.
"""


class MixedSeries(DataError):
    """A log holds several series. `column` is the one that separates them, or None if the log has
    none.
    """

    def __init__(self, sentence: str, next: str, column: str | None) -> None:
        super().__init__(sentence, next)
        self.column = column


class SeriesChecker:
    """Checks that readings from a table belong to one series. The table's labels are read once for
    all checks.
    """

    def __init__(
        self, table: Table, time_columns: Sequence[str], value_columns: Sequence[str]
    ) -> None:
        self._table = table
        self._used = [*time_columns, *value_columns]
        self._labels: dict[bool, dict[str, tuple[list[str], Integers]]] = {}

    def check(self, rows: Integers, times_s: Integers, values: Floats) -> None:
        """Raise MixedSeries if the readings in these `rows` of the table belong to several
        series.
        """
        file = self._table.source.label
        order = np.argsort(times_s, kind="stable")
        times_s = times_s[order]
        values = values[order]
        has_repeats = bool(np.count_nonzero(np.diff(times_s) == 0) > len(times_s) / 4)
        if has_repeats not in self._labels:
            self._labels[has_repeats] = _read_labels(
                self._table, self._used, includes_numbers=has_repeats
            )
        for name, (labels, codes) in self._labels[has_repeats].items():
            if len(codes) <= rows.max():
                raise DataError(f"{file} changed while it was read.", "try again")
            if _separates_series(name, labels, codes[rows], order, times_s, values):
                examples = " and ".join(
                    quote_cell(labels[code]) for code in np.unique(codes[rows])[:2]
                )
                problem = f"{file} holds a separate series for each {name}, such as {examples}, and they cannot be averaged."
                entry = quote(f"COLUMN={self._used[-1]}{BY}{name}")
                raise MixedSeries(
                    problem,
                    f"to forecast each, add --by {quote(name)} to task new, or --map {entry} to task accept",
                    name,
                )
        if _has_unlabelled_series(times_s, values):
            problem = f"{file} has several series of readings for the same times, and no column that tells them apart."
            raise MixedSeries(problem, "give each series its own file or column", None)


def may_label_series(name: str, cells: Collection[str]) -> bool:
    """Return True if a column's name, or a sample of its cells, suggests labels instead of
    measurements.
    """
    if SOURCE_NAME.fullmatch(name):
        return True
    known = [cell for cell in set(cells) if cell.lower() not in MISSING]
    n_words = sum(NUMBER_OR_TIME.fullmatch(cell) is None for cell in known)
    return 2 * n_words > len(known)


def _read_labels(
    table: Table, used: Sequence[str], *, includes_numbers: bool
) -> dict[str, tuple[list[str], Integers]]:
    """Return the distinct cells of each column that may label series, and each row's index into
    them. Likely columns come first.
    """
    taken = {name.casefold() for name in used}
    places = [place for place, name in enumerate(table.names) if name.casefold() not in taken]
    if not places:
        return {}
    places.sort(key=lambda place: SOURCE_NAME.fullmatch(table.names[place]) is None)
    indices: dict[int, dict[str, int]] = {place: {} for place in places}
    codes: dict[int, list[Integers]] = {place: [] for place in places}
    for number, block in enumerate(table.blocks()):
        if number == 0 and not includes_numbers:
            places = [
                place
                for place in places
                if may_label_series(table.names[place], block.columns[place][:MAX_LABELS])
            ]
        for place in places:
            index = indices[place]
            block_codes = [index.setdefault(cell, len(index)) for cell in block.columns[place]]
            codes[place].append(np.array(block_codes, np.int32))
        places = [place for place in places if len(indices[place]) <= MAX_LABELS]
        if not places:
            break
    return {
        table.names[place]: (list(indices[place]), np.concatenate(codes[place])) for place in places
    }


def _separates_series(
    name: str,
    labels: list[str],
    codes: Integers,
    order: Integers,
    times_s: Integers,
    values: Floats,
) -> bool:
    """Return True if labels run side by side. `codes` is in the order of the file, and `order`
    sorts it like the times and values.
    """
    n_file_switches = np.count_nonzero(np.diff(codes))
    codes = codes[order]
    is_switch = np.diff(codes) != 0
    n_switches = np.count_nonzero(is_switch)
    counts = np.bincount(codes)
    n_labels = int(np.count_nonzero(counts))
    if n_switches < max(MIN_SWITCHES, 3 * n_labels):
        return False
    if SOURCE_NAME.fullmatch(name):
        return True

    by_label = np.argsort(codes, kind="stable")
    is_same_label = np.diff(codes[by_label]) == 0
    own_intervals_s = np.diff(times_s[by_label])[is_same_label]
    is_simultaneous = np.diff(times_s) == 0
    n_shared_times = np.count_nonzero(is_switch & is_simultaneous)
    n_minority = len(codes) - counts.max()
    explains_repeats = (
        2 * n_shared_times > n_minority and np.count_nonzero(own_intervals_s == 0) < n_shared_times
    )
    if not may_label_series(name, labels):
        # Another measurement can also differ between rows of the same time, but it has more values
        # than a time has rows.
        return bool(
            explains_repeats and n_labels <= np.unique(times_s, return_counts=True)[1].max()
        )
    if explains_repeats:
        return True
    if STATES.intersection(label.lower() for label in labels) or 2 * n_switches < n_minority:
        return False
    if n_file_switches < n_labels:  # The file lists one series after the other.
        return True

    # Sensors that report in turn each keep their own pace and their own level.
    shortest_s, longest_s = np.quantile(own_intervals_s, [0.1, 0.9])
    within = np.abs(np.diff(values[by_label]))[is_same_label].mean()
    between = np.abs(np.diff(values))[is_switch].mean()
    return bool(longest_s <= min(3 * shortest_s, 2 * HOUR_S) and between > MIN_CONTRAST * within)


def _has_unlabelled_series(times_s: Integers, values: Floats) -> bool:
    """Return True if most times repeat, with readings that differ more than those of a fast sensor
    with coarse timestamps would.
    """
    _, starts, counts = np.unique(times_s, return_index=True, return_counts=True)
    firsts = starts[counts > 1]
    if len(firsts) < max(MIN_SWITCHES, len(starts) / 2):
        return False
    between = np.abs(values[firsts + 1] - values[firsts]).mean()
    within = np.abs(np.diff(values[firsts])).mean()
    return bool(between > 2.0 * within)

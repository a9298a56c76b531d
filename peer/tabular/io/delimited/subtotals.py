"""Detection of a spreadsheet's subtotals whose label, such as "North Total", is in a text column.

The label alone proves nothing, because "Total knee replacement" is a category. The numbers of such
rows must also be the sums of the rows above them.
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterable, Sequence
from typing import Final

import numpy as np
from numpy.typing import NDArray

from ....learning.stats.sufficient_statistics import Floats
from ..cells.cell_type_detection import TOTAL_LABEL
from ..cells.fast_numbers import factorize, parse_plain_numbers
from ..cells.number_formats import parse_formatted_number

TOTAL_STEMS: Final = ("tota", "summe", "gesamt", "ergebnis", "合计", "合計", "итог")
"""Parts of the labels, for a search that is much faster than a regular expression."""

SUBTOTAL_LABEL: Final = re.compile(
    rf"({TOTAL_LABEL.pattern})([ (].*)?|.*[ (-]({TOTAL_LABEL.pattern}|ergebnis)\)?", re.IGNORECASE
)

RELATIVE_TOLERANCE: Final = 1e-4
"""A spreadsheet adds the exact values, but exports them rounded."""

MAX_NESTED_GROUPS: Final = 1000
"""Number of earlier subtotals that one of a higher level can span. It keeps the work linear."""

MAX_EXCESS_MISSES: Final = 20
"""The search ends once the labelled rows that are no sums outnumber the sums by this many."""

Columns = Sequence[Sequence[str]]


def mentions_total(text: str) -> bool:
    """Return True if a chunk of text may hold the label of a subtotal."""
    lowered = text.lower()
    return any(stem in lowered for stem in TOTAL_STEMS)


def mark_total_labels(columns: Columns) -> NDArray[np.bool_]:
    """Return a mask of the rows with a cell that begins or ends with a word such as "total"."""
    is_labelled = np.zeros(len(columns[0]), bool)
    for cells in columns:
        if parse_plain_numbers(cells, ".") is None:
            distinct, indices = factorize(cells)
            matches = [SUBTOTAL_LABEL.fullmatch(cell) is not None for cell in distinct]
            is_labelled |= np.array(matches)[indices]
    return is_labelled


def find_subtotals(blocks: Iterable[tuple[Sequence[int], Columns]], decimal_mark: str) -> set[int]:
    """Return the lines of a table's subtotals, given the lines and the columns of each block.

    One row can be a sum by chance, so most labelled rows must be sums of several values.
    """
    subtotals = set()
    n_proofs = 0
    n_misses = 0
    # Each column's running sum and number of nonzero values at the start of each group.
    starts: list[Floats] = []
    for lines, columns in blocks:
        is_labelled = mark_total_labels(columns)
        values = np.column_stack([_parse_numbers(cells, decimal_mark) for cells in columns])
        terms = np.where(is_labelled[:, None], 0.0, values)
        if not starts:
            previous = np.zeros((2, len(columns)))
            starts.append(previous)
        running = previous + np.cumsum(np.stack([terms, terms != 0], axis=1), axis=0)
        previous = running[-1]
        for row in np.flatnonzero(is_labelled).tolist():
            groups = running[row] - np.array([starts[0], *starts[-MAX_NESTED_GROUPS:]])
            n_terms = _count_summed_values(values[row], groups)
            starts.append(running[row])
            if n_terms:
                subtotals.add(lines[row])
            n_proofs += n_terms > 1
            n_misses += n_terms == 0
            if n_misses > n_proofs + MAX_EXCESS_MISSES:
                return set()
    return subtotals if n_proofs > n_misses else set()


def _count_summed_values(row: Floats, groups: Floats) -> int:
    """Return the number of values that a row adds up, or 0 unless most of its numbers are the sums
    of one group. `groups` holds sums and counts, with shape (n_groups, 2, n_columns).
    """
    is_sum = np.isclose(groups[:, 0], row, rtol=RELATIVE_TOLERANCE, atol=0.0) & (row != 0)
    is_match = 2 * is_sum.sum(axis=1) > np.count_nonzero(row)
    return int((groups[:, 1] * is_sum)[is_match].max(initial=0))


def _parse_numbers(cells: Sequence[str], decimal_mark: str) -> Floats:
    """Return the numbers of a column, with 0 for every other cell."""
    values = parse_plain_numbers(cells, decimal_mark) if decimal_mark == "." else None
    if values is None:
        distinct, indices = factorize(cells)
        values = np.array([_parse_number(cell, decimal_mark) for cell in distinct])[indices]
    return np.where(np.isfinite(values), values, 0.0)


def _parse_number(cell: str, decimal_mark: str) -> float:
    number = parse_formatted_number(cell)
    if number is None:
        return math.nan
    has_thousands = number.ambiguous not in ("", decimal_mark)
    return 1000 * number.value if has_thousands else number.value

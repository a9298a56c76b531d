"""Detection of a spreadsheet's subtotals whose label, such as "North Total", is in a text column.

The label alone proves nothing, because "Total knee replacement" is a category. Such rows must also
be the sums of their neighbours in some column, and even then the owner is asked.
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterable, Sequence
from itertools import compress
from typing import Final, NamedTuple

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

Columns = Sequence[Sequence[str]]
Blocks = Iterable[tuple[Sequence[int], Columns]]
"""The lines and the columns of each block of a table."""


class Subtotals(NamedTuple):
    """The `lines` of the labelled rows that are sums of their neighbours.

    One row can be a sum by chance, so they `are_likely` only if most labelled rows are sums in one
    column. `is_last_total` is true for a single last line that adds up most columns.
    """

    lines: frozenset[int] = frozenset()
    are_likely: bool = False
    is_last_total: bool = False


def mentions_total(text: str) -> bool:
    """Return True if a chunk of text may hold the label of a subtotal."""
    if text.isascii():
        # Without its numbers, a clean table has little text left to search.
        text = text.encode().translate(None, b"0123456789.,;-").decode()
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


def find_subtotals(blocks: Blocks, decimal_mark: str) -> Subtotals:
    """Find the labelled rows that add up the rows above them, or those below them."""
    lines: list[int] = []
    own = []
    # Each column's running sum and number of nonzero values at the start, at each labelled row and
    # at the end. They have the shape (n, 2, n_columns).
    bounds: list[Floats] = []
    for block_lines, columns in blocks:
        is_labelled = mark_total_labels(columns)
        values = np.column_stack([parse_terms(cells, decimal_mark) for cells in columns])
        terms = np.where(is_labelled[:, None], 0.0, values)
        if not bounds:
            total = np.zeros((1, 2, len(columns)))
            bounds.append(total)
        running = total + np.cumsum(np.stack([terms, terms != 0], axis=1), axis=0)
        total = running[-1:]
        bounds.append(running[is_labelled])
        own.append(values[is_labelled])
        lines += compress(block_lines, is_labelled)
    if not lines:
        return Subtotals()

    values = np.concatenate(own)
    running = np.concatenate([*bounds, total])
    # A subtotal above its group is one below it if the table is read backwards.
    above = _match_sums(values, running[:-1])
    below = _match_sums(values[::-1], (total - running)[:0:-1])
    if below.n_proofs > above.n_proofs:
        return Subtotals(frozenset(compress(reversed(lines), below.is_sum)), below.are_likely)
    is_last = above.are_likely and lines == [block_lines[-1]]
    is_last_total = is_last and 2 * above.n_columns > int(np.count_nonzero(values))
    return Subtotals(frozenset(compress(lines, above.is_sum)), above.are_likely, is_last_total)


class _Matches(NamedTuple):
    """A mask of the labelled rows that are sums, the most sums of several values in one column, and
    the number of columns that hold such sums.
    """

    is_sum: NDArray[np.bool_]
    n_proofs: int
    n_columns: int
    are_likely: bool


def _match_sums(values: Floats, running: Floats) -> _Matches:
    """Compare the labelled rows' `values` (n, d) with the rows before them. `running` (n + 1, 2, d)
    holds the running sums and counts at the start and at each of these rows.
    """
    n_terms = np.maximum(
        _count_terms(values, running[1:] - running[:-1]), _count_terms(values, running[1:])
    )
    n_proofs = (n_terms > 1).sum(axis=0)
    n_misses = ((n_terms == 0) & (values != 0)).sum(axis=0)
    is_summed = 2 * n_proofs > n_proofs.max()
    values = values[:, is_summed]
    running = running[:, :, is_summed]
    is_sum = n_terms[:, is_summed].any(axis=1) | (is_summed.any() & ~values.any(axis=1))
    are_likely = bool((n_proofs > n_misses).any())
    for span in range(2, min(len(values), MAX_NESTED_GROUPS) + 1) if are_likely else ():
        rows = span - 1 + np.flatnonzero(~is_sum[span - 1 :])
        groups = running[rows + 1] - running[rows + 1 - span]
        is_sum[rows] = _count_terms(values[rows], groups).any(axis=1)
    return _Matches(is_sum, int(n_proofs.max()), int(is_summed.sum()), are_likely)


def _count_terms(values: Floats, groups: Floats) -> Floats:
    """Return the number of terms that each nonzero value adds up, or 0 if it is not the sum of its
    group. `groups` holds sums and counts, with shape (n, 2, d).
    """
    is_sum = np.isclose(groups[:, 0], values, rtol=RELATIVE_TOLERANCE, atol=0.0) & (values != 0)
    return np.where(is_sum, groups[:, 1], 0.0)


def parse_terms(cells: Sequence[str], decimal_mark: str) -> Floats:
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

"""The subtotals that release 0.16.0 skipped without asking.

A dataset of that release keeps this rule until its owner answers, because other rows would count as
an edit. `subtotals.py` has the present rule.
"""

from __future__ import annotations

from typing import Final

import numpy as np

from ....learning.stats.sufficient_statistics import Floats
from .subtotals import (
    MAX_NESTED_GROUPS,
    RELATIVE_TOLERANCE,
    Blocks,
    mark_total_labels,
    parse_terms,
)

MAX_EXCESS_MISSES: Final = 20
"""The search ends once the labelled rows that are no sums outnumber the sums by this many."""


def find_former_subtotals(blocks: Blocks, decimal_mark: str) -> set[int]:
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
        values = np.column_stack([parse_terms(cells, decimal_mark) for cells in columns])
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

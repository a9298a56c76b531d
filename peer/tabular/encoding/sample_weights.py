"""Reading of sample weights from a column of a local table."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

import numpy as np
from numpy.typing import NDArray

from protocol.cards.tasks import Task
from protocol.cards.tree_settings import accepts_sample_weights

from ...learning.encoded_dataset import Rows
from ...learning.errors import DataError
from ..io.table import Table, capitalize_first, quote_cell

MAX_WEIGHT: Final = 1e12
"""Largest sample weight. It exceeds any survey weight and keeps weighted sums of squares within the
range of a secure sum.
"""

UNSUPPORTED: Final = "Sample weights cannot be used in a task with an epsilon, with several targets, or with secure aggregation and no update policy."
REMOVE_ADVICE: Final = "to train without weights, give --sample-weight ''"


def add_sample_weights(
    task: Task, table: Table, column: str, rows: Rows, is_kept: NDArray[np.bool_]
) -> tuple[Rows, NDArray[np.bool_]]:
    """Read sample weights from a table column, and return the weighted dataset without its
    zero-weight rows.

    Also return an updated `is_kept`, the mask of the table rows that the dataset includes. Raises
    DataError if a weight is invalid or the task does not support sample weights.
    """
    if not accepts_sample_weights(task):
        raise DataError(UNSUPPORTED, REMOVE_ADVICE)
    if column not in table.names:
        raise DataError(
            f"{table.source.label} has no weight column {quote_cell(column)}.",
            f"check the name; or, {REMOVE_ADVICE}",
        )
    weights = _parse_weights(table, column, is_kept)
    is_used = is_kept & (weights > 0.0)
    if not is_used.any():
        raise DataError(f"All weights in {column} are 0.", REMOVE_ADVICE)
    notes = [
        f"Training rows are weighted by {column}, with a mean of {weights[is_used].mean():.4g}. All devices should use the same scale."
    ]
    if dropped := len(rows) - int(is_used.sum()):
        notes.append(f"{column} is 0 in {dropped:,} of {len(rows):,} rows; those are not used.")
        rows = rows.take(np.flatnonzero(is_used[is_kept]))
    return replace(rows, weight=weights[is_used], notes=(*rows.notes, *notes)), is_used


def _parse_weights(
    table: Table, column: str, is_required: NDArray[np.bool_]
) -> NDArray[np.float64]:
    """Return the weight of every row of the table. Raises DataError if a row marked in
    `is_required` has no valid one.
    """
    index, weights, start = table.names.index(column), np.zeros(len(is_required)), 0
    for block in table.blocks():
        cells, span = block.columns[index], slice(start, start + len(block.lines))
        weights[span], start = table.parse_numbers(index, cells)[0], span.stop
        is_valid = (weights[span] >= 0.0) & (weights[span] <= MAX_WEIGHT)
        if invalid := np.flatnonzero(is_required[span] & ~is_valid).tolist():
            where = capitalize_first(table.describe_line(block.lines[invalid[0]]))
            cell = cells[invalid[0]]
            raise DataError(
                f"{where}: the weight {column} is {quote_cell(cell) if cell else 'missing'}, not a number from 0 to {MAX_WEIGHT:g}.",
                "correct the weight, or set it to 0 to leave the row out",
            )
    return weights

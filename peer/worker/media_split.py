"""The test split of pictures and sounds, which holds out whole bursts or whole subfolders.

`peer/feeds/media_table.py` writes the group of each example beside its vector.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from protocol.cards.tasks import Task

from ..learning.embeddings import find_embedding
from ..learning.errors import DataError
from ..learning.holdout import Hashes
from ..tabular.io.table import Table

Labels = NDArray[Any] | None
Mask = NDArray[np.bool_]

BURST_PREFIX: Final = "burst in "
"""The start of a column's name. Its end differs between datasets, so each gets its own split."""

FOLDER_COLUMN: Final = "folder"

TAUGHT_COLUMN: Final = "taught in the page"
"""Says "yes" for the examples that an owner has taught to a running task. A table without any
lacks the column.
"""


def find_burst_column(task: Task, names: Sequence[str]) -> str | None:
    """Return the column that groups the examples of a table of vectors, or None."""
    if not names[-1].startswith(BURST_PREFIX) or find_embedding(task) is None:
        return None
    return names[-1]


def mark_taught(table: Table, is_kept: Mask) -> Mask:
    """Return a mask of the kept rows that an owner has taught, which are never held out.

    Owners teach mostly what the model got wrong. Holding such an example out would lower the score,
    and the model would not learn it.
    """
    index = table.names.index(TAUGHT_COLUMN)
    cells = [cell for block in table.blocks() for cell in block.columns[index]]
    if len(cells) != len(is_kept):
        raise DataError(f"{table.source.label} changed while it was read.", "try again")
    return np.array([cell == "yes" for cell in cells])[is_kept]


def select_bursts(bursts: Hashes, labels: Labels, select: Callable[[Hashes, Labels], Mask]) -> Mask:
    """Return a mask of the test rows. `select` splits groups by a key that its first call fixes.

    The first burst of each class is always trained on, because it may be the only one. New rows are
    appended, so they do not change which burst that is.
    """
    if len(np.unique(bursts)) < 2:
        return np.zeros(len(bursts), dtype=bool)
    first = [0] if labels is None else np.unique(labels, return_index=True)[1]
    is_eligible = ~np.isin(bursts, bursts[first])
    if len(np.unique(bursts[is_eligible])) > 1:
        # This fixes a key that balances the classes among the rows that may be held out.
        select(bursts[is_eligible], None if labels is None else labels[is_eligible])
    return select(bursts, labels) & is_eligible

"""The attack on per-site updates: an observer who knows every total of one site combines them to isolate a few of its rows."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Sequence

import numpy as np

Pattern = tuple[bool, ...]


def count_isolated_rows(totals: Sequence[Collection[float]], approved: Collection[float], min_rows: int) -> int:
    """Return the size of a set of fewer than `min_rows` rows that some combination of the totals isolates, or 0 if there is none.

    Each total is given by its rows. The `approved` rows count as known. Approving them also leaves the rows that were released with
    them in a smaller group, as the request says, so each one lowers the limit by one.
    """
    rows = {row for total in totals for row in total}
    sizes = Counter(tuple(row in total for total in totals) for row in rows.difference(approved))
    limit = min_rows - len(rows.intersection(approved))
    full_rank = _rank(list(sizes))
    for group in _list_small_groups(sorted(sizes.items()), limit):
        if _rank([pattern for pattern in sizes if pattern not in group]) < full_rank:
            return sum(sizes[pattern] for pattern in group)
    return 0


def _list_small_groups(blocks: Sequence[tuple[Pattern, int]], limit: int) -> Iterator[set[Pattern]]:
    """Yield every set of blocks with fewer than `limit` rows in all. A block holds the rows that are in the same totals."""
    for index, (pattern, size) in enumerate(blocks):
        if size < limit:
            yield {pattern}
            for rest in _list_small_groups(blocks[index + 1 :], limit - size):
                yield {pattern, *rest}


def _rank(patterns: Sequence[Pattern]) -> int:
    return int(np.linalg.matrix_rank(np.array(patterns, dtype=float))) if patterns else 0

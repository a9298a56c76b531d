"""A member who keeps every total, and combines them to isolate a few rows of one owner.

The observer knows nothing of the release rule. A total is a set of rows, each distinct row is one
unknown, and the only tool is the rank of a matrix.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray


class SummedRow(NamedTuple):
    """A row as it entered a total. Its first value identifies it across edits, and its last
    value is its class.
    """

    owner: int
    values: tuple[float, ...]


Total = frozenset[SummedRow]


def find_isolated_rows(totals: Sequence[Total], owner: int, limit: int) -> list[SummedRow]:
    """Return fewer than `limit` rows of `owner` about which the last total reveals something new.

    Some combination of the totals, which needs the last one, is zero on all other rows. The result
    is empty if there are no such rows. The old and new values of an edited row count as one row.
    """
    columns = _group_rows(totals)
    matrix = np.array(list(columns), dtype=np.float64).T
    if not columns or _follows_from_earlier_totals(matrix):
        return []

    small = {
        index: rows
        for index, rows in enumerate(columns.values())
        if all(row.owner == owner for row in rows) and _count_rows(rows) < limit
    }
    if not _follows_from_earlier_totals(np.delete(matrix, list(small), axis=1)):
        return []
    for indices in _list_selections(small, limit, []):
        if _follows_from_earlier_totals(np.delete(matrix, indices, axis=1)):
            return [row for index in indices for row in small[index]]
    return []


def split_by_class(totals: Sequence[Total]) -> Iterator[list[Total]]:
    """Yield the totals of each class."""
    labels = {row.values[-1] for total in totals for row in total}
    for label in sorted(labels):
        yield [frozenset(row for row in total if row.values[-1] == label) for total in totals]


def adds_information(totals: Sequence[Total]) -> bool:
    """Return True unless the last total can be computed from the earlier ones."""
    matrix = np.array(list(_group_rows(totals)), dtype=np.float64).T
    return not _follows_from_earlier_totals(matrix)


def _group_rows(totals: Sequence[Total]) -> dict[tuple[bool, ...], list[SummedRow]]:
    """Group the rows that are in the same totals, because they share a column of the matrix."""
    columns = defaultdict(list)
    for row in sorted(frozenset().union(*totals)):
        columns[tuple(row in total for total in totals)].append(row)
    return columns


def _follows_from_earlier_totals(matrix: NDArray[np.float64]) -> bool:
    """Return True if the last row of `matrix` is a linear combination of the others."""
    return _compute_rank(matrix) == _compute_rank(matrix[:-1])


def _compute_rank(matrix: NDArray[np.float64]) -> int:
    return int(np.linalg.matrix_rank(matrix)) if matrix.size else 0


def _count_rows(rows: Sequence[SummedRow]) -> int:
    return len({row.values[0] for row in rows})


def _list_selections(
    columns: dict[int, list[SummedRow]], limit: int, selected: list[int]
) -> Iterator[list[int]]:
    """Yield every extension of the columns `selected` that holds fewer than `limit` rows."""
    for index in columns:
        if selected and index <= selected[-1]:
            continue
        extended = [*selected, index]
        if _count_rows([row for each in extended for row in columns[each]]) < limit:
            yield extended
            yield from _list_selections(columns, limit, extended)

"""The differences between two selections of a dataset's rows, which subtracting their aggregates
would expose.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from ...learning.encoded_dataset import WEIGHT_KEY
from ...learning.secagg.compressed_columns import share_stream
from ...learning.secagg.table_cell_hashes import Indices, pair_equal_keys
from ..dataset_snapshots import View

Mask = NDArray[np.bool_]


@dataclass(frozen=True, slots=True, eq=False)
class Selection:
    """The rows of a view, each with its id in the dataset's history, or -1 if it is unknown
    there.
    """

    view: View
    ids: Indices


def find_altered_rows(ours: Selection, theirs: Selection) -> dict[str, Indices]:
    """For each column that both selections encode, return the indices of our rows to which they
    give another value.

    A mapping, a range or a weight can alter a row without any change to the file. The features
    derived from one column count together.
    """
    partners = pair_equal_keys(ours.ids, theirs.ids)
    our_rows = np.flatnonzero(partners >= 0)
    their_rows = partners[our_rows]
    is_in_step = np.array_equal(our_rows, their_rows)
    their_columns = theirs.view.cells.with_weights().columns
    is_altered: dict[str, Mask] = {}
    for name, column in ours.view.cells.with_weights().columns.items():
        if name in their_columns:
            origin = name.partition("\0")[0] or name
            if is_in_step and share_stream(column, their_columns[name]):
                differs = np.zeros(len(our_rows), dtype=bool)
            else:
                differs = column[our_rows] != their_columns[name][their_rows]
            is_altered[origin] = is_altered.get(origin, differs) | differs
    return {origin: our_rows[mask] for origin, mask in is_altered.items()}


def differ_only_by_task(ours: View, theirs: View) -> bool:
    """Return True if two views read the same values in the same way, so that only their tasks'
    ranges and weights tell them apart.
    """
    our_source = ours.cells.source
    their_source = theirs.cells.source
    if ours.scope == theirs.scope or our_source is None or their_source is None:
        return False
    shared = {name.partition("\0")[0] for name in set(ours.names) & set(theirs.names)}
    if _select_mapping(ours, shared) != _select_mapping(theirs, shared):
        return False
    read = set(our_source.read) & set(their_source.read)
    our_keys = our_source.cells.take(our_source.positions).hash_rows(read)
    their_keys = their_source.cells.take(their_source.positions).hash_rows(read)
    return np.array_equal(np.sort(our_keys), np.sort(their_keys))


def _select_mapping(view: View, columns: Collection[str]) -> dict[str, str]:
    return {
        key: value
        for key, value in view.mapping.items()
        if key != WEIGHT_KEY and key.partition(":")[0] in columns
    }


@dataclass(frozen=True, slots=True, eq=False)
class FileEdits:
    """The numbers of the rows that only the `old` of two files has, and of those that only the
    `new` one has. A changed row is in both.
    """

    old: Indices
    new: Indices


def find_file_edits(old: View, new: View, read: Collection[str]) -> FileEdits | None:
    """Compare the files of two views in the columns `read`. Return None if the files are unknown or
    share none of those columns.
    """
    old_source = old.cells.source
    new_source = new.cells.source
    if old_source is None or new_source is None:
        return None
    names = set(read) & set(old_source.cells.names) & set(new_source.cells.names)
    if not names:
        return None
    if old.snapshot == new.snapshot:
        return FileEdits(np.empty(0, np.intp), np.empty(0, np.intp))
    partners = pair_equal_keys(new_source.cells.hash_rows(names), old_source.cells.hash_rows(names))
    removed = np.delete(np.arange(len(old_source.cells)), partners[partners >= 0])
    return FileEdits(removed, np.flatnonzero(partners < 0))


def follows_from(selection: Selection, earlier: Sequence[Selection]) -> bool:
    """Return True if the total of a selection can be computed from the totals of `earlier` ones.

    The coefficients must sum to 1, because the totals may also hold the rows of other devices.
    """
    selections = [*earlier, selection]
    ids = np.unique(np.concatenate([each.ids for each in selections]))
    membership = np.array([np.isin(ids, each.ids) for each in selections])
    # Only the rows in which the selections differ matter, and a column of ones stands for the rest.
    varying = membership[:, ~membership.all(axis=0)]
    matrix = np.column_stack([varying, np.ones(len(selections))])
    return bool(np.linalg.matrix_rank(matrix) == np.linalg.matrix_rank(matrix[:-1]))

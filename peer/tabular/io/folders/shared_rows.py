"""The rows that the files of a folder share.

Equal rows can be the same records, as in overlapping exports, or different ones, as in monthly
snapshots. The cells cannot tell, so the owner is asked. Rows are compared by hashes of their
values, which takes time in proportion to their number, however many files there are.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from ....learning.errors import DataError
from ....learning.holdout import Hashes, mix_bits
from ....text.cell_text import parse_float
from ....text.formatting import format_list
from ....text.reading_doubt import ReadingDoubt
from ...profiling.column_types import IDENTIFIER_NAME
from ..cells.cell_type_detection import CellKind
from ..cells.fast_numbers import factorize, mark_empty_cells, parse_plain_numbers
from ..reading import ALL_ROWS, WHOLE_ROW, get_answer, get_reading
from ..source_spec import join_option_names, split_names
from ..text_table import Table

CHANCE_DEVIATIONS: Final = 4.0
"""Standard deviations by which the shared rows must exceed those expected by chance. Two files of
distinct rows then need five.
"""

MIN_SNAPSHOT_REPEATS: Final = 2.5
"""Rows per record from which snapshots are the likelier answer. It only preselects."""

MAX_NAMED: Final = 5

type Lines = NDArray[np.int64]


class FileRows(NamedTuple):
    """The line of each row of a file, and the hashes of its values and of its key. A key with an
    empty cell has the hash 0, and matches no other.
    """

    lines: Lines
    values: Hashes
    keys: Hashes


_hashed: dict[tuple[object, ...], FileRows] = {}
"""The rows of the folder that was opened last. Loading a task opens it several times."""


class SharedRows:
    """A comparison of the rows of named files, which are given in the order of their precedence.

    `answer` is the value of the option "files". Without one, the key consists of the times and
    identifiers if they tell the rows of each file apart, and of the whole row otherwise.
    """

    def __init__(self, files: Mapping[str, Table], answer: str | None) -> None:
        self._names = list(files)
        tables = list(files.values())
        common = [name for name in tables[0].names if all(name in each.names for each in tables)]
        if answer is None:
            key = [name for name in list_key_columns(tables[0]) if name in common]
        else:
            key = [] if answer == WHOLE_ROW else split_names(answer)
        for name in set(key).difference(common):
            raise DataError(
                f"The key {name!r} is not a column of every file.",
                f"write #files={ALL_ROWS}, #files={WHOLE_ROW} or #files=COLUMN,COLUMN",
            )
        self._files = _hash_files(tables, common, key)
        is_unique = all(len(np.unique(file.keys)) == len(file.keys) for file in self._files)
        self.key = key if answer is not None or is_unique else []
        self._owners = np.repeat(np.arange(len(tables)), [len(file.lines) for file in self._files])
        self._values = np.concatenate([file.values for file in self._files])
        self._keys = self._values
        if self.key:
            self._keys = np.concatenate([file.keys for file in self._files])

    def list_sharing_files(self) -> list[str]:
        """Return the files that share more rows with earlier ones than chance explains.

        In a table of a few categories, unrelated rows are equal too. Only the rows that occur once
        in their file count, and those that occur twice show how likely a chance match is.
        """
        singles = []
        n_doubles = 0
        for file in self._files:
            values, counts = np.unique(file.values, return_counts=True)
            singles.append(values[counts == 1])
            n_doubles += int(np.count_nonzero(counts == 2))
        owners = np.repeat(np.arange(len(singles)), list(map(len, singles)))
        _, first = np.unique(np.concatenate(singles), return_index=True)
        n_shared = np.bincount(np.delete(owners, first), minlength=len(singles))
        sizes = np.bincount(self._owners, minlength=len(singles)).astype(float)
        chance = (n_doubles + 1) / max((sizes * (sizes - 1) / 2).sum(), 1.0)
        expected = np.maximum(chance * sizes * (np.cumsum(sizes) - sizes), 1.0)
        is_sharing = n_shared >= expected + CHANCE_DEVIATIONS * np.sqrt(expected)
        return [self._names[index] for index in np.flatnonzero(is_sharing)]

    def list_repeating_files(self) -> list[str]:
        """Return the files that repeat any row of an earlier one, provided that no file repeats a
        row of its own. Even a single such row may be a person who would count twice.
        """
        if any(len(np.unique(file.values)) < len(file.values) for file in self._files):
            return []
        first, _ = _find_owners(self._values, self._owners)
        return list(self._split_lines(first < self._owners))

    def find_replaced_lines(self) -> dict[str, list[int]]:
        """Return the lines of each file whose key a later file has."""
        _, last = _find_owners(self._keys, self._owners)
        return self._split_lines((last > self._owners) & (self._keys != 0))

    def select_repeated_lines(
        self, ranges: Mapping[str, Sequence[tuple[int, int]]]
    ) -> dict[str, list[int]]:
        """Return the lines within some ranges whose rows another file still holds."""
        first, last = _find_owners(self._values, self._owners)
        repeated = self._split_lines(first != last)
        selected = {}
        for name in ranges.keys() & repeated.keys():
            listed = {line for start, stop in ranges[name] for line in range(start, stop)}
            selected[name] = [line for line in repeated[name] if line in listed]
        return {name: lines for name, lines in selected.items() if lines}

    def build_question(self, sharing: Sequence[str]) -> ReadingDoubt:
        order = self._names
        if len(order) > MAX_NAMED:
            order = [*order[:2], "…", *order[-2:]]
        key = " and ".join(self.key) or "whole row"
        statement = (
            f"Rows of earlier files recur in {format_list(sharing, MAX_NAMED)}. They may be the "
            f"same records, as in overlapping exports, or new ones, as in snapshots. The files' "
            f"order is {', '.join(order)}."
        )
        question = f"Are rows with the same {key} one record, for which the later file wins?"
        is_likely = len(self._keys) < MIN_SNAPSHOT_REPEATS * len(np.unique(self._keys))
        is_likely = is_likely and (bool(self.key) or self._are_shared_rows_consecutive())
        merged = {"files": join_option_names(self.key) or WHOLE_ROW}
        return ReadingDoubt(statement, question, merged, {"files": ALL_ROWS}, likely=is_likely)

    def _are_shared_rows_consecutive(self) -> bool:
        """Return True if most shared rows follow another, as in an overlap and unlike by chance."""
        first, last = _find_owners(self._values, self._owners)
        is_shared = first != last
        n_following = np.count_nonzero(is_shared[1:] & is_shared[:-1])
        return bool(2 * n_following > np.count_nonzero(is_shared))

    def _split_lines(self, is_selected: NDArray[np.bool_]) -> dict[str, list[int]]:
        ends = np.cumsum([len(file.lines) for file in self._files])
        masks = np.split(is_selected, ends[:-1])
        return {
            name: file.lines[mask].tolist()
            for name, file, mask in zip(self._names, self._files, masks, strict=True)
            if mask.any()
        }


def list_key_columns(table: Table) -> list[str]:
    """Return the columns that may identify a record: times and identifiers."""
    kinds = table.dialect.pattern.kinds if table.dialect and table.dialect.pattern else ()
    times = {name for name, kind in zip(table.names, kinds, strict=False) if kind == CellKind.TIME}
    return [name for name in table.names if name in times or IDENTIFIER_NAME.search(name)]


def _find_owners(hashes: Hashes, owners: Lines) -> tuple[Lines, Lines]:
    """Return for each row the first and the last file that holds its hash."""
    _, first, inverse = np.unique(hashes, return_index=True, return_inverse=True)
    last = np.zeros(len(first), np.int64)
    np.maximum.at(last, inverse, owners)
    return owners[first][inverse], last[inverse]


def _hash_files(
    tables: Sequence[Table], common: Sequence[str], key: Sequence[str]
) -> list[FileRows]:
    files: dict[tuple[object, ...], FileRows] = {}
    for table in tables:
        source = table.source
        rules = get_answer(source, "totals"), get_reading(source).former
        state = (source.spelling, source.stat(), table.dialect, rules, tuple(common), tuple(key))
        files[state] = _hashed.get(state) or _hash_rows(table, common, key)
    _hashed.clear()
    _hashed.update(files)
    return list(files.values())


def _hash_rows(table: Table, common: Sequence[str], key: Sequence[str]) -> FileRows:
    parts = [FileRows(np.empty(0, np.int64), np.empty(0, np.uint64), np.empty(0, np.uint64))]
    for block in table.blocks():
        values = np.ones(len(block.lines), np.uint64)
        keys = values.copy()
        lacks_key = np.zeros(len(block.lines), bool)
        for name in common:
            cells = block.columns[table.names.index(name)]
            hashes = _hash_cells(cells, table.has_decimal_comma, is_key=False)
            values = mix_bits(values ^ hashes)
            if name in key:
                keys = mix_bits(keys ^ _hash_cells(cells, table.has_decimal_comma, is_key=True))
                lacks_key |= mark_empty_cells(cells)
        keys[lacks_key] = 0
        parts.append(FileRows(np.array(block.lines, np.int64), values, keys))
    return FileRows(*map(np.concatenate, zip(*parts, strict=True)))


def _hash_cells(cells: Sequence[str], has_decimal_comma: bool, *, is_key: bool) -> Hashes:
    """Hash numbers by their value, and other cells by their text.

    Long identifiers differ beyond the precision of a float, and 007 is not 7, so only the zeros
    after a decimal mark are ignored in a key.
    """
    mark = "," if has_decimal_comma else "."
    numbers = None if is_key else parse_plain_numbers(cells, mark)
    if numbers is not None:
        return np.where(np.isnan(numbers), math.nan, numbers + 0.0).view(np.uint64)
    distinct, indices = factorize(cells)
    hashes = np.array([hash(cell.removesuffix(f"{mark}0")) for cell in distinct]).view(np.uint64)
    for index, cell in enumerate(() if is_key else distinct):
        number = parse_float(cell.replace(mark, "."))
        if number is not None:
            hashes[index] = np.float64(number + 0.0).view(np.uint64)
    return hashes[indices]

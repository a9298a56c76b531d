"""The rows of overlapping exports that release 0.16.0 skipped without asking.

Only the migration of its datasets and the rereading of its snapshots use this detector.
`shared_rows.py` has the present rule.

Files are compared by their text and never by name, as in `repeated_files.py`.
"""

from __future__ import annotations

import csv
import io
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import islice, takewhile
from operator import itemgetter
from typing import Final

import numpy as np

from ...profiling.column_types import IDENTIFIER_NAME
from ..cells.cell_type_detection import CellKind
from ..delimited.quoted_cells import split_line
from ..growing_file_reader import open_prefix
from ..text_table import Table
from .repeated_files import MAX_COMPARED, MIN_ROWS, Repetition

MIN_EQUAL_SHARE: Final = 0.9
"""Share of the overlapping rows that must be equal. The later export may have corrected a few."""

MAX_SAMPLED_ROWS: Final = 1000
"""Rows that show which columns are mostly idle. The cells of a whole file would fill the memory."""


@dataclass(frozen=True, slots=True)
class Overlap:
    """The `lines` of the file `copy` that are rows of `original` too."""

    copy: Table
    original: Table
    lines: frozenset[int]


def find_overlaps(tables: Sequence[Table], repetitions: Sequence[Repetition]) -> list[Overlap]:
    """Return the files among `tables` that repeat rows of another. Raises OSError."""
    overlaps = [
        _compare_beginnings(repetition.copy, repetition.original)
        for repetition in repetitions
        if not repetition.is_complete and _has_times(repetition.copy)
    ]
    first_rows = [next(_iter_rows(table), "") for table in tables]
    wanted = set(first_rows) - {""}
    # For each first row, the file that has the most rows from that row on, and their number.
    continuations: dict[str, tuple[int, Table]] = {}
    for table, first_row in zip(tables, first_rows, strict=True):
        found = wanted.intersection(_iter_rows(table)) - {first_row}
        rows = list(_iter_rows(table)) if found else []
        for row in found:
            n_rows = len(rows) - rows.index(row)
            if row not in continuations or n_rows > continuations[row][0]:
                continuations[row] = n_rows, table
    for table, first_row in zip(tables, first_rows, strict=True):
        if first_row in continuations:
            n_rows, original = continuations[first_row]
            overlaps.append(_compare_with_end(table, original, n_rows))
    overlaps += _find_reordered(tables, overlaps)
    return [overlap for overlap in overlaps if overlap.lines]


def _find_reordered(tables: Sequence[Table], known: Sequence[Overlap]) -> list[Overlap]:
    """Return the overlaps that remain besides the `known` ones, in any order of the rows."""

    def number_rows(table: Table) -> Iterator[tuple[int, str]]:
        repeated = {line for each in known if each.copy is table for line in each.lines}
        rows = enumerate(_iter_rows(table), _get_first_line(table))
        return ((line, row) for line, row in rows if line not in repeated)

    keyed = [table for table in tables if _list_key_places(table)]
    if len(keyed) < 2:
        return []
    # Hashes find the few pairs of files that are worth comparing, without holding their text.
    hashes = [np.fromiter((hash(row) for _, row in number_rows(t)), np.int64) for t in keyed]
    sizes = list(map(len, hashes))
    _, first_rows, inverse = np.unique(
        np.concatenate(hashes), return_index=True, return_inverse=True
    )
    first_files = np.repeat(np.arange(len(keyed)), sizes)[first_rows[inverse]]
    overlaps = []
    for index, files in enumerate(np.split(first_files, np.cumsum(sizes)[:-1])):
        copy = keyed[index]
        for other, n_shared in Counter(files[files != index].tolist()).most_common(MAX_COMPARED):
            if n_shared >= MIN_ROWS:
                others = [row for _, row in number_rows(keyed[other])]
                lines = _match_records(copy, dict(number_rows(copy)), others)
                overlaps.append(Overlap(copy, keyed[other], lines))
    return overlaps


def _match_records(copy: Table, rows: dict[int, str], others: Sequence[str]) -> frozenset[int]:
    """Return the lines of the `rows` that are among `others`, provided that both files have nearly
    the same distinct rows for the times or identifiers that they share.
    """
    places = _list_key_places(copy)

    def get_key(row: str) -> tuple[str, ...]:
        return _select_cells(copy, row, places)

    keys = set(map(get_key, rows.values())).intersection(map(get_key, others))
    ours = [row for row in rows.values() if get_key(row) in keys]
    theirs = [row for row in others if get_key(row) in keys]
    shared = set(ours).intersection(theirs)
    if len(shared) < MIN_EQUAL_SHARE * max(len(ours), len(theirs)):
        return frozenset()
    # Idle sensors agree without being copies.
    n_readings = len(set(map(_make_value_reader(copy), shared)))
    if n_readings < MIN_ROWS or _has_other_events(copy, sorted(ours), sorted(theirs)):
        return frozenset()
    # No order supports this match, so even events that only one file has rule it out. Monthly
    # snapshots of the same customers differ in nothing else.
    if any(any(sides) for sides in _compare_column_events(copy, ours, theirs)):
        return frozenset()
    return frozenset(line for line, row in rows.items() if row in shared)


def _list_key_places(table: Table) -> list[int]:
    """Return the positions of the columns that identify a record: times and identifiers."""
    kinds = table.dialect.pattern.kinds if table.dialect and table.dialect.pattern else ()
    return [
        place
        for place, (name, kind) in enumerate(zip(table.names, kinds, strict=False))
        if kind == CellKind.TIME or IDENTIFIER_NAME.search(name)
    ]


def _compare_beginnings(copy: Table, original: Table) -> Overlap:
    if _has_other_events(copy, _iter_rows(copy), _iter_rows(original)):
        return Overlap(copy, original, frozenset())
    pairs = zip(_iter_rows(copy), _iter_rows(original), strict=False)
    n_shared = sum(1 for _ in takewhile(lambda pair: pair[0] == pair[1], pairs))
    first_line = _get_first_line(copy)
    return Overlap(copy, original, frozenset(range(first_line, first_line + n_shared)))


def _compare_with_end(copy: Table, original: Table, n_rows: int) -> Overlap:
    """Compare the beginning of a file with the last `n_rows` of another."""
    ending = list(_iter_rows(original))[-n_rows:]
    # Footers and blank lines have fewer cells than the first row of the overlap.
    separator = copy.dialect.separator if copy.dialect else ","
    n_separators = ending[0].count(separator)
    ending = [row for row in ending if row.count(separator) >= n_separators]
    rows = list(_iter_rows(copy))
    has_times = _has_times(copy)
    known = set(ending)
    if has_times:  # The later export may have gained or lost a row.
        is_equal = [row in known for row in rows]
    else:  # Without times, only their order shows that rows are the same records.
        is_equal = [row == other for row, other in zip(rows, ending, strict=False)]
    shared = {index: rows[index] for index, is_same in enumerate(is_equal) if is_same}
    is_close = len(shared) >= MIN_EQUAL_SHARE * min(len(rows), len(ending)) - 1
    is_distinctive = len(set(shared.values())) >= (
        min(len(ending), MIN_ROWS) if has_times else MIN_ROWS
    )
    if not (is_close and is_distinctive) or _has_other_events(copy, rows, ending):
        return Overlap(copy, original, frozenset())
    if _is_later_snapshot(copy, rows, ending):
        return Overlap(copy, original, frozenset())
    first_line = _get_first_line(copy)
    return Overlap(copy, original, frozenset(first_line + index for index in shared))


def _is_later_snapshot(copy: Table, rows: Sequence[str], others: Sequence[str]) -> bool:
    """Return True if a file lists the subjects of `others` again, but with other events.

    A file with times that adds many records is rather the export of a later period. A log's
    identifier does not vary.
    """
    if _has_times(copy) and len(others) < MIN_EQUAL_SHARE * len(rows):
        return False
    places = [place for place, name in enumerate(copy.names) if IDENTIFIER_NAME.search(name)]
    subjects = {_select_cells(copy, row, places) for row in rows}
    if len(subjects) < MIN_ROWS:
        return False
    return any(map(any, _compare_column_events(copy, rows[: len(others)], others)))


def _select_cells(table: Table, row: str, places: Sequence[int]) -> tuple[str, ...]:
    return tuple(cell for place, cell in enumerate(_split_row(table, row)) if place in places)


def _has_other_events(copy: Table, rows: Iterable[str], others: Iterable[str]) -> bool:
    """Return True if a file's first `rows` are mostly idle, and otherwise differ from `others`.

    The files of two rain gauges agree in nearly every row, but not in the hours with rain. A single
    idle column counts if each file has events of its own, because corrections go one way.
    """
    read_values = _make_value_reader(copy)
    pairs = list(zip(rows, others, strict=False))
    if any(map(all, _compare_column_events(copy, *zip(*pairs, strict=True)))):
        return True
    [(idle, n_idle)] = Counter(read_values(row) for row, _ in pairs).most_common(1)
    if 2 * n_idle <= len(pairs):
        return False
    events = {row for row, _ in pairs if read_values(row) != idle}
    other_events = {row for _, row in pairs if read_values(row) != idle}
    n_events = max(len(events), len(other_events))
    return len(events & other_events) < MIN_EQUAL_SHARE * n_events - 1


def _compare_column_events(
    copy: Table, rows: Sequence[str], others: Sequence[str]
) -> Iterator[tuple[bool, bool]]:
    """Yield for each mostly idle column whether `rows` have events that `others` lack, and the
    reverse. An event is a row with another value than the column's usual one.
    """
    keys = _list_key_places(copy)
    if not keys:
        return
    width = len(copy.names)
    identify = itemgetter(*keys)

    def split_rows(lines: Iterable[str]) -> Iterator[list[str]]:
        records = (_split_row(copy, line) for line in lines)
        return (cells[:width] for cells in records if len(cells) >= width)

    sample = list(split_rows(rows[:: 1 + len(rows) // MAX_SAMPLED_ROWS]))
    idle = {}
    for place, column in enumerate(zip(*sample, strict=True)):
        [(value, count)] = Counter(column).most_common(1)
        if 2 * count > len(column):
            idle[place] = value

    def collect_events(lines: Iterable[str]) -> list[set[object]]:
        events: dict[int, set[object]] = {place: set() for place in idle}
        for cells in split_rows(lines):
            for place, value in idle.items():
                if cells[place] != value:
                    events[place].add(identify(cells))
        return list(events.values())

    for events, other_events in zip(collect_events(rows), collect_events(others), strict=True):
        n_common = len(events & other_events)
        yield (
            n_common < MIN_EQUAL_SHARE * len(events) - 1,
            n_common < MIN_EQUAL_SHARE * len(other_events) - 1,
        )


def _make_value_reader(table: Table) -> Callable[[str], tuple[str, ...]]:
    """Return a function that gives the cells of a row, apart from its times and identifiers."""
    keys = _list_key_places(table)

    def read_values(row: str) -> tuple[str, ...]:
        cells = _split_row(table, row)
        return tuple(cell for place, cell in enumerate(cells) if place not in keys)

    return read_values


def _split_row(table: Table, row: str) -> list[str]:
    """Return the cells of a line from `_iter_rows`. A quoted cell may contain the delimiter."""
    assert table.dialect is not None
    separator = table.dialect.separator
    cells = split_line(row, separator)
    if '"' in row:
        with suppress(csv.Error):  # A cell may exceed the limit of the module.
            cells = next(csv.reader([row], delimiter=separator, skipinitialspace=True))
    if row and separator == "\t":
        # The tabs before empty last cells were stripped with the line end.
        cells += [""] * (len(table.names) - len(cells))
    return cells


def _has_times(table: Table) -> bool:
    pattern = table.dialect.pattern if table.dialect else None
    return pattern is not None and CellKind.TIME in pattern.kinds


def _get_first_line(table: Table) -> int:
    assert table.dialect is not None
    return table.dialect.above + 1


def _iter_rows(table: Table) -> Iterator[str]:
    """Yield the text of each line below a file's header."""
    dialect = table.dialect
    assert dialect is not None
    content = open_prefix(table.source.path, dialect.end, converted=dialect.converted)
    with io.TextIOWrapper(content, dialect.encoding, errors="replace") as file:
        yield from map(str.rstrip, islice(file, dialect.above, None))

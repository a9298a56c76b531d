"""Inference of the entries that a dataset's `Reading` lacks, in one pass over its table.

It is the only code that adds entries, and it changes none while the file keeps its earlier rows.
"""

from __future__ import annotations

import zlib
from collections.abc import Collection, Mapping, Sequence
from itertools import groupby
from typing import NamedTuple

from msgspec.structs import replace

from ...text.cell_text import parse_float
from ...text.reading_doubt import WAITING_ROWS, list_doubts
from ...text.user_messages import get_cause, get_options
from ..dates.date_formats import DateFormatDetector
from ..io.cells.number_formats import ColumnFormat
from ..io.delimited.tokenizer import Block
from ..io.reading import ColumnReading, Reading, Topic, get_reading
from ..io.table import Table
from ..io.table_questions import find_question
from .column_format_detector import WATCHABLE_CODES, FormatDetector
from .number_format_inference import collect_conventions, infer_column_formats


class InferredReading(NamedTuple):
    """A reading, with checksums of the first and the last row by which its table is recognized."""

    reading: Reading
    ends: tuple[int, ...]


def extend_reading(
    table: Table, recodes: Mapping[str, str], ends: Collection[int], *, can_be_replaced: bool = True
) -> InferredReading:
    """Extend the reading that a table's source carries. Raises DataError.

    Parameters
    ----------
    recodes : mapping of str to str
        The owner's answers about the dataset's cells, as in a mapping.
    ends : collection of int
        The checksums from the last read. Without any, work has read all of these rows under the
        preselected answers, so none of them waits.
    can_be_replaced : bool
        False for a feed, which keeps all entries even if its first and last rows have changed.
    """
    earlier = get_reading(table.source)
    dates = [DateFormatDetector() for _ in table.names]
    detectors: list[FormatDetector] = []
    outer_blocks: list[Block] = []

    def keep_outer_blocks(block: Block, forms: Sequence[ColumnFormat]) -> None:
        outer_blocks[1:] = [block]

    # An answer about a code does not bind every task, so the code needs an entry all the same.
    recodes = {
        key: meaning
        for key, meaning in recodes.items()
        if parse_float(key.rpartition(":")[2]) not in WATCHABLE_CODES
    }
    observers = {place: detector.add for place, detector in enumerate(dates)}
    table = infer_column_formats(
        table, recodes, None, observers, on_block=keep_outer_blocks, on_end=detectors.extend
    )
    new_ends = (_hash_row(outer_blocks[0], 0), _hash_row(outer_blocks[-1], -1))
    is_replaced = can_be_replaced and bool(ends) and set(ends).isdisjoint(new_ends)
    if is_replaced:
        conventions = collect_conventions(detectors)
        for detector in detectors:
            detector.drop_misfits(conventions)

    conventions = collect_conventions(detectors)
    columns = dict(earlier.columns)
    for detector, date_detector in zip(detectors, dates, strict=True):
        column = detector.extend_reading(conventions, are_rows_new=bool(ends))
        columns[detector.name] = _add_date_order(column, date_detector, is_replaced=is_replaced)
    former = _list_former_topics(table, earlier)
    reading = replace(earlier, layout=table.layout, columns=columns, former=former)
    causes = [
        get_cause(note) for note in table.notes if list_doubts([note]) and not get_options(note)
    ]
    reading = replace(reading, has_waiting_rows=WAITING_ROWS in causes)
    if table.folder is not None:
        reading = _add_files(reading, table)
    elif not (find_question(table.notes, "totals") or find_question(table.notes, "encoding")):
        reading = replace(reading, last_line=outer_blocks[-1].lines[-1])
    elif is_replaced and earlier.last_line is not None:
        reading = replace(reading, last_line=0)
    return InferredReading(reading, new_ends)


def _hash_row(block: Block, row: int) -> int:
    return zlib.crc32(repr([cells[row] for cells in block.columns]).encode())


def _add_date_order(
    column: ColumnReading, detector: DateFormatDetector, *, is_replaced: bool
) -> ColumnReading:
    form = detector.form
    if form is None or not form.has_date or not form.has_order:
        return column
    if not detector.depends_on_order:
        return column  # Later rows may still choose an order without changing these.
    is_proven = not form.is_unclear
    is_free = column.date_order is None or (is_replaced and is_proven)
    if is_free or (is_proven and form.order == column.date_order):
        return replace(column, date_order=form.order, is_order_proven=is_proven)
    return column


def _list_former_topics(table: Table, reading: Reading) -> tuple[Topic, ...]:
    """Return the topics that keep the rules of release 0.16.0, because a question on them is open.

    The lines that its detector of overlaps has skipped are recorded instead.
    """
    options: dict[Topic, tuple[str, ...]] = {
        "totals": ("totals",),
        "encoding": ("encoding", "codepage"),
    }
    return tuple(
        topic
        for topic in reading.former
        if any(find_question(table.notes, option) for option in options.get(topic, ()))
    )


def _add_files(reading: Reading, table: Table) -> Reading:
    """Add a folder's new files. Those in question wait, unless all files are new."""
    folder = table.folder
    assert folder is not None
    settled = set(reading.files).difference(reading.waiting_files)
    waiting = [name for name in folder.doubtful if name not in settled]
    if settled.intersection(folder.files):
        reading = replace(reading, files=tuple(folder.files), waiting_files=tuple(waiting))
        return replace(reading, has_waiting_rows=reading.has_waiting_rows or bool(waiting))
    skipped = {name: _to_ranges(lines) for name, lines in folder.skipped.items()}
    return replace(reading, files=tuple(folder.files), waiting_files=(), skipped_lines=skipped)


def _to_ranges(lines: Collection[int]) -> list[tuple[int, int]]:
    """Return the start and the end of each run of consecutive lines."""
    ranges = []
    for _, run in groupby(enumerate(sorted(set(lines))), key=lambda pair: pair[1] - pair[0]):
        numbers = [line for _, line in run]
        ranges.append((numbers[0], numbers[-1] + 1))
    return ranges

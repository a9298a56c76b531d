"""Concatenation of the files in a folder or glob pattern, such as daily logs. Columns are matched
by name.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import batched, groupby
from pathlib import Path
from typing import Final, NamedTuple, cast

import msgspec

from ....learning.errors import DataError, describe_os_error
from ....learning.measurement_units import needs_unit_conversion
from ....text.formatting import format_list
from ....text.reading_doubt import ReadingDoubt
from ..cells.fast_numbers import MIN_VECTOR_CELLS, LazyCells
from ..delimited.non_data_row_filter import IrregularLines
from ..delimited.tokenizer import Block
from ..file_listing import FileListing, measure_text_size, name_files
from ..formats.conversion_to_csv import check_column_count, check_text_size
from ..growing_file_reader import ProgressCallback
from ..reading import ALL_ROWS, get_answer, get_reading
from ..source_spec import Source
from ..table_questions import describe_question
from ..text_table import EmptyTable, FolderReading, Table
from .overlapping_files import find_overlaps
from .repeated_files import Repetition, find_repetitions
from .shared_rows import SharedRows

MAX_FILES: Final = 5000
"""Maximum number of files in one source: more than ten years of daily files."""

LINES_PER_FILE: Final = 1 << 32
"""A row's location is its file's index times this constant, plus its line number."""

JOINED_COLUMNS: Final = 640
"""The number of short blocks that are joined, times their columns. It bounds the memory."""

MAX_NOTES: Final = 6
"""Maximum number of notes passed on from the individual files."""

MAX_NAMED: Final = 5
"""Maximum number of files that one note names."""

CONFLICT_NAME: Final = re.compile(r"sync-conflict|conflicted copy|_conflict-", re.IGNORECASE)
"""Pattern for the names that Syncthing, Dropbox, Nextcloud and ownCloud give to the second version
of a file.
"""

SELECT_HINT: Final = (
    "select the files that belong together with a quoted pattern, such as 'logs/2026-*.csv'"
)


@dataclass(frozen=True, slots=True)
class _ConcatenatedRows:
    tables: Sequence[Table]
    names: Sequence[str]
    skipped: Sequence[Sequence[int]]
    """The lines of each table that are left out."""

    def blocks(
        self, on_progress: ProgressCallback | None, irregular: IrregularLines
    ) -> Iterator[Block]:
        """Yield the rows. Plain blocks of short files are joined, since each has a fixed cost."""
        blocks = self._read_files(on_progress, irregular)
        for is_short, run in groupby(blocks, _is_short_and_plain):
            if is_short:
                n_joined = max(JOINED_COLUMNS // len(self.names), 1)
                yield from map(_join_blocks, batched(run, n_joined, strict=False))
            else:
                yield from run

    def _read_files(
        self, on_progress: ProgressCallback | None, irregular: IrregularLines
    ) -> Iterator[Block]:
        for index, table in enumerate(self.tables):
            repeated = set(self.skipped[index])
            for block in table.blocks(None, irregular):
                if repeated:
                    block = block.select([line not in repeated for line in block.lines])
                if not block.lines:
                    continue
                columns = dict(zip(table.names, block.columns, strict=True))
                empty = ("",) * len(block.lines)
                yield Block(
                    [index * LINES_PER_FILE + line for line in block.lines],
                    tuple(columns.get(name, empty) for name in self.names),
                )
            if on_progress is not None:
                on_progress((index + 1) / len(self.tables))

    def describe_line(self, line: int) -> str:
        return self.tables[line // LINES_PER_FILE].describe_line(line % LINES_PER_FILE)


def _is_short_and_plain(block: Block) -> bool:
    is_plain = all(isinstance(cells, LazyCells) for cells in block.columns)
    return is_plain and len(block.lines) < MIN_VECTOR_CELLS


def _join_blocks(blocks: Sequence[Block]) -> Block:
    parts = cast("list[Sequence[LazyCells]]", [block.columns for block in blocks])
    lines = [line for block in blocks for line in block.lines]
    return Block(lines, LazyCells.join_columns(parts))


def concatenate_files(
    source: Source, listing: FileListing, read: Callable[[Source, bool], Table], *, is_growing: bool
) -> Table:
    """Combine the rows of several data files into one table, matching columns by name. `read` opens
    each file.

    The table's notes account for every entry of the listing, as read, skipped or repeated. Raises
    DataError if no file has rows, or if their columns or number formats are incompatible.
    """
    file_names = name_files(listing.files)
    if source.newest_bytes is not None:
        listing = replace(listing, files=_select_newest(listing.files, source.newest_bytes))
    opened = list(_open_files(source, listing.files, read, is_growing=is_growing))
    if not opened:
        reasons = "".join(f" {note}" for note in _describe_skipped(listing, opened))
        raise DataError(
            f"There is no file with rows in the folder or pattern {source.location}.{reasons}",
            _advise_on_folder(source, listing),
        )
    reading = get_reading(source)
    files = {file_names[table.source.path]: table for table in opened}
    present = {name: table for name, table in files.items() if name not in reading.waiting_files}
    try:
        selection = _select_rows(source, files)
        questions = selection.questions
        has_waiting_rows = len(present) < len(files) and bool(questions)
        if has_waiting_rows and reading.holds_back and present:
            selection = _select_rows(source, present)
    except OSError as error:
        raise DataError(
            f"{error.filename or 'A file'} cannot be read: {describe_os_error(error)}."
        ) from None
    tables = list(selection.files.values())
    skipped = selection.folder.skipped
    names = tuple(dict.fromkeys(name for table in tables for name in table.names))
    check_column_count(source.label, len(names))
    notes = [
        f"Files read: {len(tables):,}, from {tables[0].source.label} to {tables[-1].source.label}."
    ]
    notes += _describe_skipped(listing, opened)
    notes += _describe_repetitions(selection.copies, skipped, tables)
    notes += [
        describe_question(source, question, has_waiting_rows=has_waiting_rows)
        for question in questions
    ]
    if partial := [name for name in names if any(name not in table.names for table in tables)]:
        notes.append(f"Some files lack {', '.join(partial[:12])}; those cells count as missing.")
    notes += list(dict.fromkeys(note for table in tables for note in table.notes))[:MAX_NOTES]
    copies = [each.copy.source.label for each in selection.copies]
    return Table(
        source,
        names,
        tuple(notes),
        tables[0].has_decimal_comma,
        None,
        units=_merge_units(tables, names),
        derived=_ConcatenatedRows(
            tables, names, [skipped.get(name, ()) for name in selection.files]
        ),
        repeating_files=(*copies, *skipped, *selection.repeating),
        folder=selection.folder,
    )


class _Selection(NamedTuple):
    """The files of a folder that are read, the `copies` that are not, and the open questions. The
    `repeating` files hold rows of earlier ones, about which the owner has said nothing.
    """

    files: dict[str, Table]
    copies: list[Repetition]
    folder: FolderReading
    questions: list[ReadingDoubt]
    repeating: list[str]


def _select_rows(source: Source, opened: Mapping[str, Table]) -> _Selection:
    """Apply the owner's answer about the rows that files share, or else the likelier one. Raises
    DataError and OSError.
    """
    reading = get_reading(source)
    answer = get_answer(source, "files")
    repetitions = [] if answer == ALL_ROWS else find_repetitions(list(opened.values()))
    copies = [repetition for repetition in repetitions if repetition.is_complete]
    copied = {repetition.copy.source.path for repetition in copies}
    files = {name: table for name, table in opened.items() if table.source.path not in copied}
    tables = list(files.values())
    _check_compatible(tables)
    order = [name for name in dict.fromkeys([*reading.files, *files]) if name in files]

    ambiguous = [name for name, table in files.items() if table.encoding_question is not None]
    questions = [_ask_about_code_page(files[name]) for name in ambiguous[:1]]
    doubtful = [] if "encoding" in reading.former else ambiguous
    skipped: dict[str, list[int]] = {}
    repeating: list[str] = []
    if answer != ALL_ROWS and len(tables) > 1:
        shared = SharedRows({name: files[name] for name in order}, answer)
        sharing = [] if answer else shared.list_sharing_files()
        repeating = [] if answer or "files" in reading.former else shared.list_repeating_files()
        doubtful += sharing
        if sharing:
            questions.append(shared.build_question(sharing))
        is_settled = reading.files and set(sharing).isdisjoint(reading.waiting_files)
        if not answer and "files" in reading.former:
            names = {table.source.path: name for name, table in files.items()}
            for overlap in find_overlaps(tables, repetitions):
                skipped.setdefault(names[overlap.copy.source.path], []).extend(overlap.lines)
        elif not answer and is_settled:
            skipped = shared.select_repeated_lines(reading.skipped_lines)
        elif answer or (sharing and questions[-1].likely):
            skipped = shared.find_replaced_lines()
    return _Selection(files, copies, FolderReading(order, doubtful, skipped), questions, repeating)


def _ask_about_code_page(table: Table) -> ReadingDoubt:
    """Return a file's question about its encoding, with answers that spare the Unicode files."""
    question = table.encoding_question
    assert question is not None
    return msgspec.structs.replace(
        question,
        if_yes={"codepage": question.if_yes["encoding"]},
        if_no={"codepage": question.if_no["encoding"]},
    )


def _select_newest(files: Sequence[Path], min_bytes: int) -> list[Path]:
    """Return the most recently modified files that together hold `min_bytes` of text, in their
    given order.
    """
    selected = set()
    size_bytes = 0
    try:
        for file in sorted(files, key=lambda file: file.stat().st_mtime_ns, reverse=True):
            selected.add(file)
            size_bytes += measure_text_size(file)
            if size_bytes >= min_bytes:
                break
    except OSError as error:
        raise DataError(f"{error.filename} cannot be read: {describe_os_error(error)}.") from None
    return [file for file in files if file in selected]


def _check_compatible(tables: Sequence[Table]) -> None:
    first = tables[0]
    for table in tables[1:]:
        pair = f"{first.source.label} and {table.source.label}"
        if 2 * len(set(first.names) & set(table.names)) <= min(len(first.names), len(table.names)):
            raise DataError(f"{pair} have different columns.", SELECT_HINT)
        if table.has_decimal_comma != first.has_decimal_comma:
            raise DataError(
                f"{pair} have different delimiters, so their number formats may differ too.",
                SELECT_HINT,
            )


def _advise_on_folder(source: Source, listing: FileListing) -> str:
    """Return advice for a folder or pattern without tables, which may hold pictures or sounds."""
    if not listing.others:
        return "check the folder or pattern"
    if not any(path.is_dir() for path in listing.others):
        return "check the folder or pattern; pictures and sounds need one subfolder per class"
    command = shlex.join(["chinwag", "task", "new", "NAME", "--data", str(source.path)])
    return f"{command}   or task accept, if its subfolders are classes of pictures or sounds"


def _describe_skipped(listing: FileListing, opened: Sequence[Table]) -> list[str]:
    """Return one note for each reason for which entries of a folder or pattern were not opened as
    tables.
    """
    with_rows = {table.source.path for table in opened}
    skipped = {
        "they have no rows": [file for file in listing.files if file not in with_rows],
        "they are lock files or hidden": listing.temporary,
        "they are folders or their names do not suggest a table": listing.others,
    }
    notes = []
    for reason, files in skipped.items():
        if files:
            notes.append(
                f"Files skipped because {reason}: {len(files):,} ({format_list([file.name for file in files], MAX_NAMED)})."
            )
    return notes


def _describe_repetitions(
    copies: Sequence[Repetition], skipped: Mapping[str, Sequence[int]], tables: Sequence[Table]
) -> list[str]:
    """Return notes on the copies and rows that were skipped, and on the conflict copies that were
    read.
    """
    pairs = [f"{each.copy.source.label} repeats {each.original.source.label}" for each in copies]
    originals = {each.original.source.label for each in copies}
    labels = [table.source.label for table in tables if table.source.label not in originals]
    conflicts = list(filter(CONFLICT_NAME.search, labels))
    notes = []
    if pairs:
        notes.append(
            f"Files skipped because another file holds all their rows: {len(pairs):,} ({format_list(pairs, MAX_NAMED)}). "
            f"If they are snapshots, add '#files={ALL_ROWS}' to the folder's name."
        )
    if skipped:
        n_rows = sum(len(set(lines)) for lines in skipped.values())
        notes.append(
            f"Rows skipped because another file holds their records: {n_rows:,} (in {format_list(list(skipped), MAX_NAMED)})."
        )
    if conflicts:
        notes.append(
            f"Conflict copies were read, and may repeat rows of other files: {format_list(conflicts, MAX_NAMED)}."
        )
    return notes


def _open_files(
    source: Source,
    files: Sequence[Path],
    read: Callable[[Source, bool], Table],
    *,
    is_growing: bool,
) -> Iterator[Table]:
    """Open the data files of a folder or glob pattern, and yield a table for each one that has
    rows.

    `is_growing` (still being written) applies only to the newest file.
    """
    if len(files) > MAX_FILES:
        raise DataError(
            f"{source.label} has {len(files):,} files; the limit is {MAX_FILES:,}.", SELECT_HINT
        )
    stamps = {}
    for file in files:
        stamp = Source(str(file)).stat()
        if stamp is not None and stamp[1]:
            stamps[file] = stamp
    if source.newest_bytes is None:
        check_text_size(source.label, sum(stamp[1] for stamp in stamps.values()))
    newest = max(stamps.values(), default=None)
    size_bytes = 0
    for file, stamp in stamps.items():
        try:
            table = read(replace(source, location=str(file)), is_growing and stamp == newest)
        except EmptyTable:
            continue
        size_bytes += table.dialect.end if table.dialect else 0
        check_text_size(source.label, size_bytes)
        yield table


def _merge_units(tables: Sequence[Table], names: Sequence[str]) -> tuple[str, ...]:
    units: dict[str, str] = {}
    for table in tables:
        for name, unit in zip(table.names, table.units, strict=False):
            if unit and needs_unit_conversion(unit, units.setdefault(name, unit)):
                raise DataError(
                    f"{table.source.label} has {name} in {unit}, but earlier files have it in {units[name]}.",
                    SELECT_HINT,
                )
    return tuple(units.get(name, "") for name in names)

"""The `Table` class, which gives block-wise access to named columns of text, and helpers for
messages about its cells.
"""

from __future__ import annotations

import unicodedata
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import islice
from typing import Final, NamedTuple, Protocol

import numpy as np

from ...learning.errors import DataError
from ...learning.stats.sufficient_statistics import Floats
from ...text.cell_text import remove_controls, unwrap_cell
from ...text.reading_doubt import ReadingDoubt
from ...text.user_messages import UserMessage
from .cells.number_formats import ColumnFormat
from .delimited.non_data_row_filter import IrregularLines
from .delimited.tokenizer import Block, Dialect, iter_blocks
from .formats.sklearn_datasets import iter_rows
from .growing_file_reader import ProgressCallback
from .reading import Layout
from .source_spec import TOO_FEW_ROWS, Source

BLOCK_ROWS: Final = 1024
"""Rows per block for bundled datasets."""


class EmptyTable(DataError):
    """The source has no data rows, or too few."""

    def __init__(self, sentence: str) -> None:
        super().__init__(sentence)
        self.sentence = UserMessage(self.sentence, cause=TOO_FEW_ROWS)


class MissingHeader(DataError):
    """A file begins with data rows, and no option names its columns."""


class DerivedRows(Protocol):
    """Rows that are computed from other tables, for example by concatenation or pivoting."""

    def blocks(
        self, on_progress: ProgressCallback | None, irregular: IrregularLines
    ) -> Iterator[Block]: ...

    def describe_line(self, line: int) -> str: ...


class FolderReading(NamedTuple):
    """The names of a folder's `files` in the order of their precedence, those that are `doubtful`
    and the lines that are `skipped` as repetitions.
    """

    files: Sequence[str]
    doubtful: Sequence[str]
    skipped: Mapping[str, Sequence[int]]


@dataclass(frozen=True, slots=True)
class Table:
    """An opened tabular data source whose rows can be read in batches.

    It holds the column `names` and parsing messages (`notes`) for the user.
    """

    source: Source
    names: tuple[str, ...]
    notes: tuple[str, ...]
    has_decimal_comma: bool
    dialect: Dialect | None
    forms: tuple[ColumnFormat, ...] = ()
    """The format of each column, filled in by `number_format_inference.py`."""
    units: tuple[str, ...] = ()
    """The unit of each column, if the file has a units row."""
    derived: DerivedRows | None = None
    repeating_files: tuple[str, ...] = ()
    """The files of a folder that share rows with another, whether or not those were left out."""
    has_subtotals: bool = False
    """True if rows were left out because they add up others. It is set along with `forms`."""

    encoding_question: ReadingDoubt | None = None
    """The open question about the encoding of a single file."""

    layout: Layout | None = None
    folder: FolderReading | None = None

    waiting_codes: Mapping[int, Sequence[float]] = field(default_factory=dict)
    """The numbers whose rows are left out until the owner answers, by the index of the column."""

    def parse_numbers(
        self, place: int | str, cells: Sequence[str], *, is_target: bool = False
    ) -> tuple[Floats, list[int]]:
        """Parse text cells as numbers in the format inferred for the column with index `place`.

        Return the values (NaN if missing) and the indices of invalid cells.
        """
        if isinstance(place, int) and self.forms:
            return self.forms[place].parse(cells, is_target=is_target)
        return ColumnFormat(self.has_decimal_comma).parse(cells)

    def blocks(
        self, on_progress: ProgressCallback | None = None, irregular: IrregularLines | None = None
    ) -> Iterator[Block]:
        """Yield the rows in blocks, raising DataError at the first row that does not fit the
        header.

        `on_progress` receives the fraction read. `irregular` records the lines that are skipped or
        padded.
        """
        for block in self._read_blocks(on_progress, irregular or IrregularLines()):
            is_waiting = np.zeros(len(block.lines), bool)
            for place, codes in self.waiting_codes.items():
                form = replace(self.forms[place], sentinels=frozenset(), missing_words=frozenset())
                is_waiting |= np.isin(form.parse(block.columns[place])[0], codes)
            if not is_waiting.any():
                yield block
            elif not is_waiting.all():
                yield block.select((~is_waiting).tolist())

    def _read_blocks(
        self, on_progress: ProgressCallback | None, irregular: IrregularLines
    ) -> Iterator[Block]:
        if self.derived is not None:
            yield from self.derived.blocks(on_progress, irregular)
        elif self.dialect is None:
            found = iter_rows(self.source.location)
            at = 0
            while batch := list(islice(found, BLOCK_ROWS)):
                yield Block(range(at + 1, at + 1 + len(batch)), tuple(zip(*batch, strict=True)))
                at += len(batch)
        else:
            yield from iter_blocks(
                self.source, self.dialect, len(self.names), on_progress, irregular
            )

    def ending_before(self, line: int, note: str) -> Table:
        """Return a copy of the table that ends before `line`, with an explanatory note added."""
        assert self.dialect is not None, "only files can have footer lines"
        return replace(self, dialect=replace(self.dialect, until=line), notes=(*self.notes, note))

    def describe_line(self, line: int) -> str:
        """Describe a row's location for messages, such as "line 7 of pumps.csv"."""
        if self.derived is not None:
            return self.derived.describe_line(line)
        if self.dialect is not None and self.dialect.pattern is None:
            return f"row {line - 1} of {self.source.label}"
        if self.dialect is not None:
            return f"line {line} of {self.source.label}"
        return f"row {line} of {self.source}"


def quote_cell(cell: str) -> str:
    """Quote a cell for a message, truncating it to 40 characters."""
    return repr(cell if len(cell) <= 40 else cell[:37] + "…")


def capitalize_first(text: str) -> str:
    """Uppercase the first character and leave the rest unchanged."""
    return text[:1].upper() + text[1:]


def make_names_unique(cells: Sequence[str]) -> tuple[tuple[str, ...], list[str]]:
    """Normalize column names and number the empty and repeated ones. Return the names and notes for
    the user.
    """
    one_line = (" ".join(unwrap_cell(cell).splitlines()) for cell in cells)
    written = [
        remove_controls(unicodedata.normalize("NFC", name)) or f"column {k}"
        for k, name in enumerate(one_line, 1)
    ]
    taken, counts = set(written), Counter[str]()
    names, notes = [], []
    for name in written:
        counts[name] += 1
        while counts[name] > 1 and f"{name} ({counts[name]})" in taken:
            counts[name] += 1
        names.append(name if counts[name] == 1 else f"{name} ({counts[name]})")
        if counts[name] > 1:
            notes.append(
                f"The file names the column {name!r} again; here it is called {names[-1]!r}."
            )
    return tuple(names), notes

"""The record of how a dataset is read.

As in scikit-learn, fitting is separate from transforming. `profiling/reading_inference.py` extends
the record with entries for the cells that no earlier row holds, and the readers only apply it.
Appended rows therefore cannot change the values of earlier ones. The owner's mapping and the
options of a source take precedence over every entry.

A `Source` carries the record in its encoded form, so that a snapshot is read again as it was.
"""

from __future__ import annotations

import base64
import zlib
from dataclasses import replace
from functools import lru_cache
from typing import Final, Literal

import msgspec

from ...learning.errors import DataError
from .source_spec import Source

type Topic = Literal["files", "totals", "encoding"]
type ColumnKind = Literal["number", "duration", "text"]

ALL_ROWS: Final = "all rows"
WHOLE_ROW: Final = "whole row"
"""The values of the option "files" that name no key columns."""

SKIP: Final = "skip"
KEEP: Final = "keep"
"""The values of the option "totals"."""

ANSWER_OPTIONS: Final = ("files", "totals", "codepage")
"""The options that a dataset stores in its record. Release 0.16.0 cannot parse them in a source."""


class ColumnReading(msgspec.Struct, frozen=True, omit_defaults=True):
    """How the cells of one column are read.

    Attributes
    ----------
    kind
        What the column held when it first had any value.
    unit
        The suffix of the numbers, or None if the column has never been numeric.
    is_thousands
        For each mark in numbers such as 1,476, whether it separates thousands.
    is_flag
        For each suffix of a number, whether it is ignored.
    missing, measured
        The numbers in the form of a code that are read as missing, and as values.
    waiting
        Those of them whose rows wait until the owner has said what they mean.
    words
        The words that are missing when the cells are read as categories.
    date_order
        The order of day, month and year, if the notation has several.
    is_order_proven
        True if some cells have ruled out the other orders.
    """

    kind: ColumnKind | None = None
    unit: str | None = None
    is_thousands: dict[str, bool] = {}
    is_flag: dict[str, bool] = {}
    missing: tuple[float, ...] = ()
    measured: tuple[float, ...] = ()
    waiting: tuple[float, ...] = ()
    words: tuple[str, ...] = ()
    date_order: int | None = None
    is_order_proven: bool = False


class Layout(msgspec.Struct, frozen=True):
    """The delimiter and the header of a single file.

    The header may be a person's row, so it is not stored. It is found again in the file's first
    `size_bytes`, for as long as their sample has the same checksum.

    Attributes
    ----------
    n_above
        The number of records before the data.
    """

    separator: str
    n_above: int
    header_checksum: int
    size_bytes: int
    sample_checksum: int

    def has_same_table(self, other: Layout) -> bool:
        """Return True if both layouts yield the same columns, from the same line on."""
        return msgspec.structs.astuple(self)[:3] == msgspec.structs.astuple(other)[:3]


class Reading(msgspec.Struct, frozen=True, omit_defaults=True):
    """How a table is read. An empty record leaves everything to inference.

    Attributes
    ----------
    answers
        The owner's values of the `ANSWER_OPTIONS`.
    files
        The names of a folder's files, in the order in which they have appeared.
    waiting_files
        Those of them that wait for an answer.
    skipped_lines
        The ranges of lines of each file that were skipped as repetitions before anybody was asked.
    last_line
        The last line of a single file that was read while no question on its rows was open.
    has_waiting_rows
        True if rows wait for the answer to a question about the whole table.
    former
        The topics that are decided as in release 0.16.0 until the owner answers.
    is_encoding_guessed
        True if the source's option "encoding" is a stored guess, and not the owner's word.
    holds_back
        True if the reader leaves out the rows and files that wait.
    is_legacy
        True for the snapshot of rows that version 0.8 or an earlier one has released. They must
        keep their values, because a change would need an approval.
    """

    layout: Layout | None = None
    columns: dict[str, ColumnReading] = {}
    answers: dict[str, str] = {}
    files: tuple[str, ...] = ()
    waiting_files: tuple[str, ...] = ()
    skipped_lines: dict[str, list[tuple[int, int]]] = {}
    last_line: int | None = None
    has_waiting_rows: bool = False
    former: tuple[Topic, ...] = ()
    is_encoding_guessed: bool = False
    holds_back: bool = False
    is_legacy: bool = False

    def get_column(self, name: str) -> ColumnReading:
        return self.columns.get(name, ColumnReading())

    def encode(self) -> str:
        """Return the text that a source carries."""
        content = msgspec.json.encode(self, order="sorted")
        return base64.urlsafe_b64encode(zlib.compress(content)).decode()


FORMER_READING: Final = Reading(former=("files", "totals", "encoding"))
"""The reading of rows that release 0.16.0 or an earlier one has read."""


def get_reading(source: Source) -> Reading:
    """Return the record that a source carries. Raises DataError."""
    return _decode(source.reading) if source.reading else Reading()


def attach_reading(source: Source, reading: Reading) -> Source:
    return replace(source, reading=reading.encode())


def get_answer(source: Source, option: str) -> str | None:
    """Return the value of one of the `ANSWER_OPTIONS`. A source overrides its dataset."""
    return source.layout.get(option) or get_reading(source).answers.get(option)


def hold_back(source: str) -> str:
    """Return a source that is read without the rows which wait for an answer."""
    parsed = Source.parse(source)
    if not parsed.reading:
        return source
    reading = msgspec.structs.replace(get_reading(parsed), holds_back=True)
    return str(attach_reading(parsed, reading))


@lru_cache(maxsize=8)
def _decode(text: str) -> Reading:
    try:
        return msgspec.json.decode(zlib.decompress(base64.urlsafe_b64decode(text)), type=Reading)
    except ValueError, zlib.error:
        raise DataError("#reading= is no option of a source.", "leave it out") from None

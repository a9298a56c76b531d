"""Conversion of workbooks, databases and other non-text sources to delimited text, which the CSV
reader then parses.
"""

from __future__ import annotations

import csv
import io
import re
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import timedelta
from decimal import Decimal
from typing import Any, Final

from ....learning.errors import DataError

MAX_FILE_BYTES: Final = 256 * 1024 * 1024
"""Maximum size of a source as text. Parsed values take up to four times as much memory, which a
1 GB device can still hold.
"""

SIZE_ADVICE: Final = "move the oldest rows or files elsewhere, or leave out columns"

MAX_FILE_COLUMNS: Final = 4096
"""Maximum number of columns in a file. A task uses at most 1,024, but a file may have unused
columns.
"""

MAX_CELL_CHARACTERS: Final = 32_767
"""Length at which text cells are cut off, as in Excel. Such text is never a feature."""

CONTROL_CHARACTERS: Final = re.compile(r"[\0\t\n\r]+")


@dataclass(frozen=True, slots=True)
class ConvertedText:
    """A workbook, database or archive converted to delimited text.

    `part` names the sheet, table or member that was read, and `notes` are for the user.
    """

    text: bytes
    part: str = ""
    notes: tuple[str, ...] = ()
    separator: str | None = None
    """The delimiter, unless it has to be detected."""
    has_schema: bool = False
    """True if the first line is known to hold the column names and all other lines hold data."""
    sheets: tuple[str, ...] = ()
    """The names of a workbook's visible sheets, and of the one that was read."""


def check_text_size(name: str, size_bytes: int) -> None:
    """Raise DataError if a source's text exceeds MAX_FILE_BYTES."""
    if size_bytes > MAX_FILE_BYTES:
        raise DataError(
            f"{name} holds more than {MAX_FILE_BYTES // 2**20} MiB as text, which is the limit.",
            SIZE_ADVICE,
        )


def check_column_count(name: str, count: int) -> None:
    """Raise DataError if a source has more than MAX_FILE_COLUMNS columns."""
    if count > MAX_FILE_COLUMNS:
        raise DataError(
            f"{name} has {count:,} columns; a file may have {MAX_FILE_COLUMNS:,} at most.",
            "leave out the unused columns",
        )


def encode_rows(name: str, rows: Iterable[Iterable[Any]]) -> bytes:
    """Convert rows of values to tab-separated UTF-8. Raises DataError as soon as the text is too
    large.
    """
    with (
        io.BytesIO() as buffer,
        io.TextIOWrapper(buffer, "utf-8", errors="replace", newline="") as file,
    ):
        writer = csv.writer(file, delimiter="\t", lineterminator="\n")
        for row in rows:
            writer.writerow(map(format_value, row))
            check_text_size(name, buffer.tell())
        file.flush()
        return buffer.getvalue()


def format_value(value: Any) -> str:
    """Format a value as locale-independent text on one line. Nulls and binary values other than
    text become empty cells.
    """
    if isinstance(value, bytes):
        text = value[:MAX_CELL_CHARACTERS].decode(errors="replace")
        value = text if text.isprintable() and "\ufffd" not in text else None
    if isinstance(value, str):
        return CONTROL_CHARACTERS.sub(" ", value[:MAX_CELL_CHARACTERS])
    if value is None or value != value:
        return ""
    if isinstance(value, bool):
        return str(value).upper()
    if isinstance(value, float | Decimal):
        text = str(value)
        text = (f"{Decimal(text):f}" if "e" in text.lower() else text).removesuffix(".0")
        # Unlike 1.476, 1.4760 cannot be misread as 1476.
        return text + "0" if text[-4:-3] == "." and not -1 < value < 1 else text
    if isinstance(value, timedelta):
        minutes, milliseconds = divmod(round(1000 * abs(value.total_seconds())), 60_000)
        return f"{'-' if value.days < 0 else ''}{minutes // 60:02}:{minutes % 60:02}:{milliseconds / 1000:06.3f}".removesuffix(
            ".000"
        )
    return format_value(str(value))

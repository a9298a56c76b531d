"""Writing of result tables as CSV or workbooks, in which text is never evaluated as a formula
unless plain output is requested.
"""

from __future__ import annotations

import codecs
import csv
import io
import re
import sys
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import IO, TYPE_CHECKING, Any, Final

from ...learning.errors import DataError

# These modules import NumPy, which a command that only writes CSV should not wait for.
if TYPE_CHECKING:
    from .cells.number_formats import ColumnFormat
    from .table import Table

FORMULA = ("=", "+", "-", "@", "\t", "\r")
"""Prefixes that make a spreadsheet evaluate a cell as a formula (CSV injection)."""

SIGNED_NUMBER: Final = re.compile(r"[+-][$€£¥₹]?[\d.,' ]*([eE][+-]?\d+)? ?(%|[$€£¥₹]|°[CF])?")
"""Pattern for cells that start like a formula but that spreadsheets do not evaluate."""

PLAIN_NUMBER: Final = re.compile(r"-?(0|[1-9][0-9]{0,14})(\.[0-9]+)?(e[+-][0-9]{2})?")
"""Pattern for cells that a workbook can store as numbers without losing leading zeros or digits of
an identifier.
"""

MAX_SHEET_ROWS: Final = 1_048_575
"""Number of rows that fit below the header of a worksheet."""


@dataclass(frozen=True, slots=True)
class OutputFormat:
    """The delimiter, decimal separator and encoding of an output file. The default is plain UTF-8
    CSV.
    """

    separator: str = ","
    decimal: str = "."
    encoding: str = "utf-8"
    is_safe: bool = False
    """True if text that looks like a formula is escaped with an apostrophe."""
    forms: tuple[ColumnFormat, ...] = ()
    """The formats of the leading columns that were copied from the input, used to store their
    numbers in a workbook.
    """
    sheet: str | None = None
    """The name of a workbook's sheet, if it is not the default one."""

    def text(self, cell: str) -> str:
        """Return a text cell for output. If `is_safe` is set, escape text that a spreadsheet would
        run as a formula.
        """
        if (
            self.is_safe
            and cell.lstrip(" ").startswith(FORMULA)
            and not SIGNED_NUMBER.fullmatch(cell)
        ):
            return f"'{cell}"
        return cell

    def texts(self, cells: Sequence[str]) -> Sequence[str]:
        """Apply `text` to a column, examining each distinct cell once."""
        if not self.is_safe or all(self.text(cell) == cell for cell in set(cells)):
            return cells
        return list(map(self.text, cells))

    def number(self, value: str) -> str:
        """Apply the output's decimal separator to a formatted number."""
        return value.replace(".", self.decimal)


def choose_output_format(table: Table, target: str, form: str | None, *texts: str) -> OutputFormat:
    """Choose the delimiter, encoding and formula escaping for writing results to `target`, a path
    or "-" for standard output.

    With `form="file"`, the output has the format of the input `table`. Otherwise it is standard
    CSV. In that case, text that a spreadsheet would evaluate as a formula is escaped, except on
    standard output or with `form="plain"`.
    """
    if _is_workbook(target):
        return OutputFormat(forms=table.forms)
    if form == "file":
        return infer_output_format(table, *texts)
    return OutputFormat(is_safe=form is None and target != "-")


def make_unique_name(name: str, names: tuple[str, ...]) -> str:
    """Return `name`, with a numeric suffix if it already occurs in `names`."""
    number, free = 2, name
    while free in names:
        free, number = f"{name}_{number}", number + 1
    return free


def print_table(header: Sequence[str], rows: Iterable[Sequence[str]], style: OutputFormat) -> int:
    """Write formatted cells to standard output, and return the number of rows."""
    if not hasattr(sys.stdout, "buffer"):
        # A notebook or a caller has replaced it with a text stream.
        return _write_csv(sys.stdout, header, rows, style)
    sys.stdout.flush()
    # The locale's encoding may lack accents.
    return write_table(sys.stdout.buffer, "-", header, rows, style)


def write_table(
    file: IO[bytes],
    name: str,
    header: Sequence[str],
    rows: Iterable[Sequence[str]],
    style: OutputFormat,
) -> int:
    """Write formatted cells to an open file, in the format that its `name` implies. Return the
    number of rows. Raises OSError.
    """
    if _is_workbook(name):
        return _write_workbook(file, header, rows, style)
    stream = io.TextIOWrapper(file, style.encoding, newline="")
    try:
        return _write_csv(stream, header, rows, style)
    finally:
        stream.detach()


def _is_workbook(target: str) -> bool:
    return target.lower().endswith(".xlsx")


def _write_csv(
    file: IO[str], header: Sequence[str], rows: Iterable[Sequence[str]], style: OutputFormat
) -> int:
    writer = csv.writer(file, delimiter=style.separator, lineterminator="\n")
    writer.writerow(header)
    return sum(1 for _ in map(writer.writerow, rows))


def _write_workbook(
    file: IO[bytes], header: Sequence[str], rows: Iterable[Sequence[str]], style: OutputFormat
) -> int:
    from xlsxwriter import Workbook
    from xlsxwriter.exceptions import FileCreateError

    # After a failed write, XlsxWriter leaves its archive open, which later prints a traceback.
    archive = io.BytesIO()
    try:
        with Workbook(archive, {"constant_memory": True}) as book:
            count = _fill_sheet(book.add_worksheet(style.sheet), header, rows, style)
    except FileCreateError as error:
        raise error.args[0] from None  # This is the OSError of one of its temporary files.
    file.write(archive.getbuffer())
    return count


def _fill_sheet(
    sheet: Any, header: Sequence[str], rows: Iterable[Sequence[str]], style: OutputFormat
) -> int:
    count = 0
    sheet.freeze_panes(1, 0)
    for column, name in enumerate(header):
        _write_text(sheet, 0, column, name)
    for count, cells in enumerate(rows, 1):
        if count > MAX_SHEET_ROWS:
            raise DataError(
                f"A worksheet holds at most {MAX_SHEET_ROWS:,} rows.",
                "write a .csv file instead",
            )
        for column, cell in enumerate(cells):
            if column < len(style.forms):
                number = _normalize_number(cell, style.forms[column])
            else:
                number = cell
            if PLAIN_NUMBER.fullmatch(number):
                sheet.write_number(count, column, float(number))
            elif cell:
                _write_text(sheet, count, column, cell)
    return count


def _write_text(sheet: Any, row: int, column: int, text: str) -> None:
    # XlsxWriter inserts text in <r> tags as raw XML, which could contain a formula. A leading space
    # prevents that.
    sheet.write_string(row, column, f" {text}" if text.startswith("<r>") else text)


def _normalize_number(cell: str, form: ColumnFormat) -> str:
    """Rewrite a cell with a decimal point and without thousands separators. Return "" for text
    columns.
    """
    from .cells.number_formats import parse_formatted_number

    if not form.is_number or form.is_code or (parsed := parse_formatted_number(cell)) is None:
        return ""
    groups = parsed.groups or (parsed.ambiguous if parsed.ambiguous in form.thousands else "")
    return cell.replace(groups, "").replace(",", ".")


def infer_output_format(table: Table, *texts: str) -> OutputFormat:
    """Return an output format with the same delimiter, decimal separator and encoding as the input
    table, or spreadsheet-compatible CSV for non-text sources.

    UTF-8 is used if the input's encoding cannot represent `texts`, the new strings to be written.
    """
    from .cells.number_formats import parse_formatted_number

    if table.dialect is None or table.dialect.converted is not None:
        return OutputFormat(encoding="utf-8-sig", is_safe=True)
    block = next(table.blocks())
    cells = (
        cell
        for cells, form in zip(block.columns, table.forms, strict=True)
        if form.is_number
        for cell in cells
    )
    marks = Counter(
        found.decimal for cell in cells if (found := parse_formatted_number(cell)) and found.decimal
    )
    usual = "," if table.has_decimal_comma else "."
    return OutputFormat(
        table.dialect.separator,
        max(marks, key=marks.__getitem__, default=usual),
        _choose_encoding(table, texts),
        is_safe=True,
    )


def _choose_encoding(table: Table, texts: tuple[str, ...]) -> str:
    """Choose an output encoding that can represent `texts`. A UTF-8 file gets a byte order mark
    only if its source has one.
    """
    assert table.dialect is not None
    found = table.dialect.encoding
    if found == "utf-8-sig":
        with table.source.path.open("rb") as file:
            return found if file.read(3) == codecs.BOM_UTF8 else "utf-8"
    try:
        "".join(texts).encode(found)
    except UnicodeEncodeError:
        return "utf-8-sig"
    return found

"""Conversion of workbook sheets (.xlsx, .xlsm, .xlsb, .xls and .ods) to tab-separated text for the
CSV reader.

Line numbers match the sheet's row numbers. Numbers keep full precision and dates use ISO format,
regardless of how they are displayed. A source selects a sheet as in `book.xlsx#Sheet 2`.
"""

from __future__ import annotations

import re
import struct
import zipfile
import zlib
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final
from xml.etree import ElementTree

from ....learning.errors import DataError
from ....text.install_advice import format_install_command
from ....text.user_messages import UserMessage, suggest_options
from .binary_sheet_size import (
    XLS_SIGNATURE,
    check_xls_sheets,
    check_xlsb_sheet,
    find_xlsb_sheet_path,
)
from .conversion_to_csv import ConvertedText, check_column_count, encode_rows, format_value
from .excel_percent import PercentCells, find_percent_cells, find_sheet_path
from .sheet_size import MAX_EMPTY_ROWS, STRAY_REMEDY, check_ods_sheets, check_xlsx_sheet

if TYPE_CHECKING:
    from python_calamine import CalamineSheet, CalamineWorkbook

MAX_PART_BYTES: Final = 256 * 1024 * 1024
"""Maximum uncompressed sheet size, equal to the limit for text files. Reading takes up to twice
this much memory.
"""

ODS_DURATION: Final = re.compile(r"(-?)PT(\d+)H(\d\d)M(\d\d)S")
"""The .ods notation for negative durations and those of a day or more, such as 31:40:00."""

ARCHIVE_ERRORS: Final = (
    zipfile.BadZipFile,
    zlib.error,
    RuntimeError,
    ElementTree.ParseError,
    EOFError,
    KeyError,
    ValueError,
    OverflowError,
    struct.error,
)
"""Exceptions raised for corrupt archives."""

PANIC: Final = "PanicException"
"""Class name of a Rust panic in python-calamine. The class cannot be imported and does not derive
from Exception.
"""

PERCENT_DIGITS: Final = 12
"""Decimal places kept in percentages, to remove rounding errors such as 0.07 * 100 ==
7.000000000000001.
"""

AS_CSV: Final = "save the sheet as CSV"

UNKNOWN_FORMATS: Final = "The cell formats cannot be read, so a cell shown as 85% is 0.85. If there are any, save the workbook as .xlsx."

PLAIN_PART: Final = re.compile(
    r".*/|\[Content_Types\]\.xml|(_rels|docProps|xl/_rels|xl/theme)/.*"
    r"|xl/(workbook|styles|sharedStrings|worksheets/[^/]*)\.xml"
)
"""The members of a workbook without comments, charts, pictures, links or macros."""

RICH_CONTENT: Final = re.compile(
    rb"<(\w+:)?(f|mergeCell|dataValidation|conditionalFormatting|hyperlink|definedName)[ />]"
    rb'|<(\w+:)?c [^>]*t="e"'
)
"""The markup of formulas, rules and error values, which a table of cells cannot hold."""


def load_sheet(path: Path, name: str | None) -> ConvertedText:
    """Load the named sheet, or the first that contains a table. Raises DataError or OSError."""
    try:
        import python_calamine as calamine
    except ImportError:
        remedy = format_install_command("python-calamine")
        raise DataError(
            f"{path.name} is a workbook, which needs another library to be read.", remedy
        ) from None
    try:
        _check_size(path, None)
        with calamine.load_workbook(path) as book:
            return _select_sheet(book, path, name)
    except calamine.PasswordError:
        raise DataError(
            f"{path.name} has a password.", f"{AS_CSV}, or the workbook without its password"
        ) from None
    except (calamine.CalamineError, *ARCHIVE_ERRORS):
        pass
    except BaseException as error:
        if type(error).__name__ != PANIC:
            raise
    raise DataError(
        f"{path.name} is a damaged workbook or an unsupported archive.",
        f"open it in a spreadsheet and {AS_CSV}",
    )


def is_plain_workbook(path: Path) -> bool:
    """Return True if an .xlsx file that has been read holds only one sheet of numbers and text."""
    import python_calamine as calamine

    if not zipfile.is_zipfile(path):
        return False
    with zipfile.ZipFile(path) as archive:
        for name in archive.namelist():
            if not PLAIN_PART.fullmatch(name) or RICH_CONTENT.search(archive.read(name)):
                return False
    with calamine.load_workbook(path) as book:
        sheet, *others = book.sheet_names
        rows = book.get_sheet_by_name(sheet, load_merged_cells=False).to_python()
    is_plain = all(type(cell) in (str, int, float) for row in rows for cell in row)
    return is_plain and not others and not find_percent_cells(path, sheet)


def _select_sheet(book: CalamineWorkbook, path: Path, name: str | None) -> ConvertedText:
    """Return the named sheet, even if hidden, or else the first visible sheet with a table. Raises
    DataError if there is none.
    """
    from python_calamine import SheetTypeEnum, SheetVisibleEnum

    sheets = [info for info in book.sheets_metadata if info.typ == SheetTypeEnum.WorkSheet]
    names = [
        info.name
        for info in sheets
        if info.visible == SheetVisibleEnum.Visible or info.name == name
    ]
    if name is not None and name not in names:
        raise DataError(
            f"{path.name} has no sheet {name!r}; it has {', '.join(names)}.",
            suggest_options("choose one of these with --sheet", "choose one of these", "sheet"),
        )
    one_column = None
    for wanted in names if name is None else [name]:
        _check_size(path, wanted)
        sheet = book.get_sheet_by_name(wanted, load_merged_cells=False)
        check_column_count(path.name, sheet.width)
        percents = find_percent_cells(path, wanted)
        text = encode_rows(
            path.name, _iter_rows(sheet, percents or {}, f"The sheet {wanted} of {path.name}")
        )
        if name is not None or _holds_table(text):
            others = ", ".join(other for other in names if other != wanted and name is None)
            notes: tuple[str, ...] = ()
            if others:
                statement = f"The sheet {wanted} of {path.name} was read"
                text_for_terminal = f"{statement}; --sheet NAME reads another: {others}."
                notes = (UserMessage(text_for_terminal, f"{statement}. It also has: {others}."),)
            if percents is None:
                notes = (*notes, UNKNOWN_FORMATS)
            return ConvertedText(text, wanted, notes, "\t", sheets=tuple(names))
        if one_column is None and sheet.width == 1 and sheet.height > 1:
            # It may hold the rows for a model with one feature.
            one_column = ConvertedText(text, wanted, (), "\t", sheets=tuple(names))
    if one_column is not None:
        return one_column
    raise DataError(
        f"{path.name} is a workbook without a table: none of its sheets has two rows of two cells."
    )


def _check_size(path: Path, sheet: str | None) -> None:
    """Raise DataError if loading a workbook's sheet would use too much memory.

    If `sheet` is None, check only the data common to all sheets.
    """
    with path.open("rb") as file:
        is_xls = file.read(len(XLS_SIGNATURE)) == XLS_SIGNATURE
    if is_xls and sheet is None:
        check_xls_sheets(path)
    if is_xls or not zipfile.is_zipfile(path):
        return
    with zipfile.ZipFile(path) as archive:
        own = None
        if sheet is not None:
            own = find_sheet_path(archive, sheet) or find_xlsb_sheet_path(archive, sheet)
        for part in archive.infolist():
            if part.filename != own and re.fullmatch(r"xl/worksheets/.*\.(xml|bin)", part.filename):
                continue
            if part.file_size > MAX_PART_BYTES and part.filename.endswith((".xml", ".bin")):
                sizes = f"{part.file_size / 2**20:,.0f} MiB when unpacked; it may be {MAX_PART_BYTES // 2**20} MiB at most"
                raise DataError(f"{path.name} holds {sizes}.", AS_CSV)
        if own is not None:
            check_sheet = check_xlsb_sheet if own.endswith(".bin") else check_xlsx_sheet
            check_sheet(archive, own, f"The sheet {sheet} of {path.name}")
        elif sheet is None and "content.xml" in archive.namelist():
            check_ods_sheets(archive, path.name)


def _iter_rows(sheet: CalamineSheet, percents: PercentCells, label: str) -> Iterator[list[Any]]:
    """Yield the values of each row, with percentages and long durations as a CSV export would show
    them.

    Raises DataError if a stray cell lies far below the table. `label` names the sheet in that
    message.
    """
    if not sheet.start:
        return
    n_empty = 0
    for number, row in enumerate(sheet.iter_rows(), 1):
        n_empty += row.count("") == len(row)
        if n_empty > MAX_EMPTY_ROWS:
            raise DataError(
                f"{label} is too large: it extends to row {sheet.start[0] + sheet.height:,}.",
                STRAY_REMEDY,
            )
        mask = percents.get(number, 0)
        yield [
            _convert_cell(value, is_percent=bool(mask >> column & 1))
            for column, value in enumerate(row, sheet.start[1] + 1)
        ]


def _convert_cell(value: Any, *, is_percent: bool) -> Any:
    if isinstance(value, str) and (long := ODS_DURATION.fullmatch(value)):
        return "{}{}:{}:{}".format(*long.groups())
    if is_percent and type(value) in (int, float):
        return format_value(round(100.0 * value, PERCENT_DIGITS)) + "%"
    return value


def _holds_table(text: bytes) -> bool:
    rows: Iterable[bytes] = text.splitlines()
    return sum(len(re.findall(rb"[^\t]+", row)) > 1 for row in rows) > 1

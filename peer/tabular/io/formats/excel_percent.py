"""Detection of percent-formatted cells in .xlsx, .xls and .ods sheets.

Excel stores 85% as 0.85 but exports it to CSV as "85%". Both files must yield the same number, and
python-calamine does not expose cell formats.
"""

from __future__ import annotations

import io
import re
import zipfile
from collections.abc import Iterator
from pathlib import Path
from typing import Final
from xml.etree import ElementTree

BUILT_IN: Final = frozenset({"9", "10"})
"""IDs of Excel's built-in formats 0% and 0.00%."""

LITERAL: Final = re.compile(r'"[^"]*"|[\\_*].|\[[^\]]*\]')
"""Pattern for the parts of a number format in which a percent sign is displayed without scaling the
value.
"""

MAX_ROWS: Final = 1 << 20
MAX_COLUMNS: Final = 1 << 14
"""The size of a sheet, which bounds the repeat counts in .ods files."""

ODS_TABLE: Final = "{urn:oasis:names:tc:opendocument:xmlns:table:1.0}"
ODS_VALUE_TYPE: Final = "{urn:oasis:names:tc:opendocument:xmlns:office:1.0}value-type"

PercentCells = dict[int, int]
"""A bit mask of the percent-formatted columns for each row. Rows and columns count from 1."""


def find_percent_cells(path: Path, sheet: str) -> PercentCells | None:
    """Locate a sheet's percent-formatted cells, returning {row number: bit mask of columns}.

    Return None if the cell formats cannot be read, as in .xlsb files. Raises BadZipFile or
    ParseError.
    """
    with path.open("rb") as file:
        # zipfile.is_zipfile also accepts an .xls file with an embedded theme.
        is_archive = file.read(2) == b"PK"
    if not is_archive:
        return _scan_xls(path, sheet)
    with zipfile.ZipFile(path) as archive:
        if "xl/workbook.bin" in archive.namelist():
            return None
        scan = _scan_ods if "content.xml" in archive.namelist() else _scan_xlsx
        return {row: mask for row, mask in scan(archive, sheet) if mask}


def _is_percent_format(code: str) -> bool:
    return "%" in LITERAL.sub("", code)


def _scan_xls(path: Path, sheet: str) -> PercentCells | None:
    import xlrd

    try:
        with xlrd.open_workbook(
            path,
            logfile=io.StringIO(),
            use_mmap=False,
            formatting_info=True,
            on_demand=True,
            ragged_rows=True,
        ) as book:
            formats = {
                key
                for key, form in book.format_map.items()
                if _is_percent_format(form.format_str or "")
            }
            styles = {
                style.xf_index
                for style in book.xf_list
                if style.format_key in formats and not style.is_style
            }
            if not styles:
                return {}
            rows = enumerate(book.sheet_by_name(sheet).get_rows(), 1)
            return {
                row: sum(1 << k for k, cell in enumerate(cells, 1) if cell.xf_index in styles)
                for row, cells in rows
            }
    except Exception:
        # xlrd raises arbitrary exceptions for malformed records that python-calamine tolerates.
        return None


def _scan_xlsx(archive: zipfile.ZipFile, sheet: str) -> Iterator[tuple[int, int]]:
    if "xl/styles.xml" not in archive.namelist():
        return
    styles = ElementTree.fromstring(archive.read("xl/styles.xml"))
    custom = {
        form.get("numFmtId")
        for form in styles.findall("{*}numFmts/{*}numFmt")
        if _is_percent_format(form.get("formatCode", ""))
    }
    percent_styles = {
        str(i)
        for i, style in enumerate(styles.findall("{*}cellXfs/{*}xf"))
        if style.get("numFmtId") in BUILT_IN | custom
    }
    if not percent_styles or (part := find_sheet_path(archive, sheet)) is None:
        return
    row = 0
    with archive.open(part) as file:
        for _, element in ElementTree.iterparse(file):
            if element.tag.endswith("}row"):
                row, column, mask = int(element.get("r", row + 1)), 0, 0
                for cell in element:
                    column = (
                        column_number(cell.get("r", "").rstrip("0123456789").encode()) or column + 1
                    )
                    mask |= (cell.get("s", "0") in percent_styles) << min(column, MAX_COLUMNS)
                yield row, mask
                element.clear()


def _scan_ods(archive: zipfile.ZipFile, sheet: str) -> Iterator[tuple[int, int]]:
    row, is_wanted = 1, False
    with archive.open("content.xml") as file:
        for event, element in ElementTree.iterparse(file, ("start", "end")):
            if element.tag == f"{ODS_TABLE}table":
                row, is_wanted = 1, element.get(f"{ODS_TABLE}name") == sheet
            elif event == "end" and element.tag == f"{ODS_TABLE}table-row":
                end = min(
                    row + int(element.get(f"{ODS_TABLE}number-rows-repeated", 1)), MAX_ROWS + 1
                )
                if is_wanted and (mask := _mask_ods_row(element)):
                    yield from ((number, mask) for number in range(row, end))
                row = end
                element.clear()


def _mask_ods_row(row: ElementTree.Element) -> int:
    column, mask = 1, 0
    for cell in row:
        end = min(column + int(cell.get(f"{ODS_TABLE}number-columns-repeated", 1)), MAX_COLUMNS + 1)
        if cell.get(ODS_VALUE_TYPE) == "percentage":
            mask |= (1 << end) - (1 << column)
        column = end
    return mask


def column_number(letters: bytes) -> int:
    """Convert spreadsheet column letters to a 1-based index: A is 1 and AA is 27."""
    number = 0
    for letter in letters:
        number = 26 * number + letter - 64
    return number


def find_sheet_path(archive: zipfile.ZipFile, sheet: str) -> str | None:
    """Return the path of a sheet's XML file within the archive, or None if the workbook is not in
    .xlsx format.
    """
    if "xl/workbook.xml" not in archive.namelist():
        return None
    book = ElementTree.fromstring(archive.read("xl/workbook.xml"))
    links = ElementTree.fromstring(archive.read("xl/_rels/workbook.xml.rels"))
    targets = {link.get("Id"): link.get("Target", "") for link in links}
    named = next(
        (element.attrib for element in book.findall(".//{*}sheet") if element.get("name") == sheet),
        {},
    )
    target = next(
        (targets.get(value, "") for key, value in named.items() if key.endswith("}id")), ""
    )
    return target.removeprefix("/") if target.startswith("/") else f"xl/{target}"

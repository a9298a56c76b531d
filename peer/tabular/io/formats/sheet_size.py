"""Measurement of a workbook's sheet before it is loaded.

python-calamine allocates every cell between the first and the last value, and copies a shared text
for each cell that uses it. A small file can therefore need gigabytes. The sheet's declared
dimension is no guide, because it may be absent or include merely formatted cells.
"""

from __future__ import annotations

import re
import zipfile
from collections.abc import Iterator
from typing import Final
from xml.etree import ElementTree

from ....learning.errors import DataError
from .conversion_to_csv import MAX_FILE_COLUMNS, check_text_size
from .excel_percent import ODS_TABLE, ODS_VALUE_TYPE, column_number

MAX_CELLS: Final = 10_000_000
"""Maximum number of cells in a sheet's used range.

Even empty cells take 32 bytes, so one value in the last cell of a sheet would require 500 GB.
"""

MAX_EMPTY_ROWS: Final = 50_000
"""Number of empty rows in a sheet beyond which its last value is a stray one. Each empty row costs
as much time as a short record.
"""

CHUNK_BYTES: Final = 4 * 1024 * 1024

FILLED_CELL: Final = re.compile(
    rb'<(?:\w+:)?c\s[^>]*?\br="([A-Z]{1,3})(\d{1,8})"[^>]*(?<!/)>(?!</)'
)
SHARED_TEXT: Final = re.compile(rb'\bt="s"[^>]*>\s*<(?:\w+:)?v>(\d{1,9})<')
STRAY_REMEDY: Final = "delete stray cells far from the table"


def check_extent(label: str, height: int, width: int, earlier_cells: int = 0) -> None:
    """Raise DataError if a sheet has too many cells. `earlier_cells` counts those of other sheets
    that are loaded together with it.
    """
    if height * width > MAX_CELLS:
        raise DataError(
            f"{label} is too large: it extends to row {height:,} and column {width:,}.",
            STRAY_REMEDY,
        )
    if earlier_cells + height * width > MAX_CELLS:
        raise DataError(
            f"{label} is too large: its sheets span more than {MAX_CELLS:,} cells.",
            "save the sheet that you need as CSV",
        )


def check_xlsx_sheet(archive: zipfile.ZipFile, part: str, label: str) -> None:
    """Raise DataError if the sheet in the archive member `part` is too large to load. `label` names
    it in messages.
    """
    lengths = _measure_shared_texts(archive)
    size_bytes = n_rows = 0
    lowest = rightmost = (b"A", b"1")
    for chunk in _iter_whole_rows(archive, part):
        size_bytes += sum(
            lengths[index] for index in map(int, SHARED_TEXT.findall(chunk)) if index < len(lengths)
        )
        check_text_size(label, size_bytes)
        cells = FILLED_CELL.findall(chunk)
        rows = {row: letters for letters, row in cells}
        n_rows += len(rows)
        lowest = max(
            [lowest, *((letters, row) for row, letters in rows.items())],
            key=lambda cell: int(cell[1]),
        )
        rightmost = max([rightmost, *dict(cells).items()], key=lambda cell: column_number(cell[0]))
        height = int(lowest[1])
        width = column_number(rightmost[0])
        if (
            width > MAX_FILE_COLUMNS
            or width * height > MAX_CELLS
            or height - n_rows > MAX_EMPTY_ROWS
        ):
            names = " and ".join(
                dict.fromkeys(b"".join(cell).decode() for cell in (lowest, rightmost))
            )
            raise DataError(f"{label} is too large: it extends to cell {names}.", STRAY_REMEDY)


def _measure_shared_texts(archive: zipfile.ZipFile) -> list[int]:
    name = next(
        (name for name in archive.namelist() if name.lower().endswith("sharedstrings.xml")), None
    )
    if name is None:
        return []
    lengths = []
    with archive.open(name) as file:
        for _, element in ElementTree.iterparse(file):
            if element.tag.endswith("}si"):
                lengths.append(sum(map(len, element.itertext())))
                element.clear()
    return lengths


def _iter_whole_rows(archive: zipfile.ZipFile, part: str) -> Iterator[bytes]:
    """Yield a sheet's XML in chunks that end with a row."""
    rest = b""
    with archive.open(part) as file:
        while chunk := file.read(max(CHUNK_BYTES, len(rest))):
            rows, end, rest = (rest + chunk).rpartition(b"row>")
            yield rows + end
    yield rest


def check_ods_sheets(archive: zipfile.ZipFile, file_name: str) -> None:
    """Raise DataError if the sheets of an .ods file, which are all loaded at once, are too large
    after expanding their repeated cells.
    """
    size_bytes = earlier_cells = row = height = width = 0
    with archive.open("content.xml") as file:
        for _, element in ElementTree.iterparse(file):
            if element.tag == f"{ODS_TABLE}table":
                earlier_cells += height * width
                row = height = width = 0
            if element.tag != f"{ODS_TABLE}table-row":
                continue
            n_rows = int(element.get(f"{ODS_TABLE}number-rows-repeated", 1))
            row += n_rows
            column = 0
            for cell in element:
                n_columns = int(cell.get(f"{ODS_TABLE}number-columns-repeated", 1))
                column += n_columns
                if cell.get(ODS_VALUE_TYPE) is None:
                    continue
                height = row
                width = max(width, column)
                size_bytes += n_rows * n_columns * (1 + sum(map(len, cell.itertext())))
                check_extent(file_name, height, width, earlier_cells)
            check_text_size(file_name, size_bytes)
            element.clear()

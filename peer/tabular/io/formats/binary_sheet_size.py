"""Measurement of the sheets of .xls and .xlsb workbooks before they are loaded. `sheet_size.py`
explains why this is necessary.

Both formats are sequences of records ([MS-XLS] and [MS-XLSB]). Only the records that place a value
in a cell are examined.
"""

from __future__ import annotations

import io
import struct
import zipfile
from collections.abc import Iterator
from pathlib import Path
from typing import Final
from xml.etree import ElementTree

from .conversion_to_csv import check_text_size
from .sheet_size import check_extent

XLS_SIGNATURE: Final = b"\xd0\xcf\x11\xe0"
XLS_END: Final = 0x000A
XLS_PASSWORD: Final = 0x002F
XLS_TEXT_TABLE: Final = 0x00FC
XLS_CONTINUATION: Final = 0x003C
XLS_SHARED_TEXT: Final = 0x00FD
XLS_NUMBER_RUN: Final = 0x00BD
XLS_VALUES: Final = frozenset(
    {0x0006, 0x00D6, 0x0203, 0x0204, 0x0205, 0x027E, XLS_SHARED_TEXT, XLS_NUMBER_RUN}
)
"""Types of the records that start with a row and a column and hold values."""

XLSB_ROW: Final = 0
XLSB_VALUES: Final = range(2, 12)
XLSB_SHARED_TEXT: Final = 7
XLSB_TEXT_ITEM: Final = 19
XLSB_SHEET: Final = 156
"""Types of records. Those in XLSB_VALUES start with a column and hold one value."""

_TWO_SHORTS: Final = struct.Struct("<HH")
_SHORT: Final = struct.Struct("<H")
_INTEGER: Final = struct.Struct("<I")


def check_xls_sheets(path: Path) -> None:
    """Raise DataError if the sheets of an .xls file, which are all loaded at once, are too large.
    Raises struct.error if it is damaged.
    """
    stream = _read_xls_stream(path)
    text_records: list[bytes] = []
    lengths: list[int] = []
    is_in_text_table = False
    size_bytes = earlier_cells = height = width = 0
    for kind, start, end in _iter_xls_records(stream):
        if kind in XLS_VALUES:
            row, column = _TWO_SHORTS.unpack_from(stream, start)
            if kind == XLS_NUMBER_RUN:
                [column] = _SHORT.unpack_from(stream, end - 2)
            elif kind == XLS_SHARED_TEXT:
                [index] = _INTEGER.unpack_from(stream, start + 6)
                size_bytes += lengths[index] if index < len(lengths) else 0
            if row >= height or column >= width:
                height = max(height, row + 1)
                width = max(width, column + 1)
                check_extent(path.name, height, width, earlier_cells)
                check_text_size(path.name, size_bytes)
        elif kind == XLS_TEXT_TABLE or (kind == XLS_CONTINUATION and is_in_text_table):
            is_in_text_table = True
            text_records.append(stream[start:end])
        elif is_in_text_table:
            is_in_text_table = False
            lengths = _measure_xls_texts(text_records)
        elif kind == XLS_END:
            earlier_cells += height * width
            height = width = 0
        elif kind == XLS_PASSWORD:
            return  # The other records are encrypted, and the loader refuses the file.
    check_text_size(path.name, size_bytes)


def _read_xls_stream(path: Path) -> bytes:
    """Return the records of an .xls file, or nothing if the container holds none. The loader then
    reports the problem.
    """
    from xlrd.compdoc import CompDoc

    try:
        container = CompDoc(
            path.read_bytes(), logfile=io.StringIO(), ignore_workbook_corruption=True
        )
        return container.get_named_stream("Workbook") or container.get_named_stream("Book") or b""
    except Exception:  # xlrd raises arbitrary exceptions for malformed containers.
        return b""


def _iter_xls_records(stream: bytes) -> Iterator[tuple[int, int, int]]:
    """Yield the type of each record, and the start and end of its content."""
    end = 0
    while end + _TWO_SHORTS.size <= len(stream):
        kind, size = _TWO_SHORTS.unpack_from(stream, end)
        start = end + _TWO_SHORTS.size
        end = start + size
        yield kind, start, end


def _measure_xls_texts(records: list[bytes]) -> list[int]:
    """Return the length of each text in the table of shared texts, or [] if the table cannot be
    parsed.
    """
    from xlrd.book import unpack_SST_table

    try:
        [count] = _INTEGER.unpack_from(records[0], 4)
        texts, _ = unpack_SST_table(records, count)
    except Exception:
        # xlrd raises arbitrary exceptions for malformed records that python-calamine tolerates.
        return []
    return [len(text) for text in texts]


def find_xlsb_sheet_path(archive: zipfile.ZipFile, sheet: str) -> str | None:
    """Return the path of a sheet's records within the archive, or None if there is no such sheet in
    .xlsb format.
    """
    if "xl/workbook.bin" not in archive.namelist():
        return None
    links = ElementTree.fromstring(archive.read("xl/_rels/workbook.bin.rels"))
    targets = {link.get("Id"): link.get("Target", "") for link in links}
    book = archive.read("xl/workbook.bin")
    for kind, start in _iter_xlsb_records(book):
        if kind != XLSB_SHEET:
            continue
        link, name_start = _read_xlsb_text(book, start + 8)
        if _read_xlsb_text(book, name_start)[0] == sheet and link in targets:
            target = targets[link]
            return target.removeprefix("/") if target.startswith("/") else f"xl/{target}"
    return None


def check_xlsb_sheet(archive: zipfile.ZipFile, part: str, label: str) -> None:
    """Raise DataError if the sheet in the archive member `part` is too large to load. `label` names
    it in messages.
    """
    lengths = _measure_xlsb_texts(archive)
    content = archive.read(part)
    size_bytes = row = height = width = 0
    for kind, start in _iter_xlsb_records(content):
        if kind == XLSB_ROW:
            [row] = _INTEGER.unpack_from(content, start)
        elif kind in XLSB_VALUES:
            [column] = _INTEGER.unpack_from(content, start)
            if kind == XLSB_SHARED_TEXT:
                [index] = _INTEGER.unpack_from(content, start + 8)
                size_bytes += lengths[index] if index < len(lengths) else 0
            if row >= height or column >= width:
                height = max(height, row + 1)
                width = max(width, column + 1)
                check_extent(label, height, width)
                check_text_size(label, size_bytes)
    check_text_size(label, size_bytes)


def _measure_xlsb_texts(archive: zipfile.ZipFile) -> list[int]:
    if "xl/sharedStrings.bin" not in archive.namelist():
        return []
    content = archive.read("xl/sharedStrings.bin")
    return [
        _INTEGER.unpack_from(content, start + 1)[0]
        for kind, start in _iter_xlsb_records(content)
        if kind == XLSB_TEXT_ITEM
    ]


def _iter_xlsb_records(content: bytes) -> Iterator[tuple[int, int]]:
    """Yield the type of each record and the start of its content."""
    position = 0
    while position + 2 <= len(content):
        kind = content[position]
        size = content[position + 1]
        if kind < 0x80 and size < 0x80:  # Nearly all cells have such a header.
            start = position + 2
        else:
            kind, start = _read_varint(content, position)
            size, start = _read_varint(content, start)
        yield kind, start
        position = start + size


def _read_varint(content: bytes, start: int) -> tuple[int, int]:
    """Decode a number of up to four bytes that hold seven bits each. Return it and the position
    after it.
    """
    value = 0
    position = start
    for byte in content[start : start + 4]:
        value |= (byte & 0x7F) << 7 * (position - start)
        position += 1
        if byte < 0x80:
            break
    return value, position


def _read_xlsb_text(content: bytes, start: int) -> tuple[str, int]:
    """Decode a text that is preceded by its length. Return it and the position after it."""
    [length] = _INTEGER.unpack_from(content, start)
    if length == 0xFFFFFFFF:  # This marks an absent text.
        length = 0
    end = start + 4 + 2 * length
    return content[start + 4 : end].decode("utf-16-le", "replace"), end

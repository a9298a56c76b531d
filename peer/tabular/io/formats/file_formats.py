"""Recognition of a file's format from its first bytes, and unpacking of gzip and zip archives."""

from __future__ import annotations

import codecs
import gzip
import io
import lzma
import re
import tempfile
import zipfile
from dataclasses import replace
from functools import lru_cache
from pathlib import Path
from typing import Final

from ....learning.errors import DataError
from ..file_listing import select_table_names
from ..log_excerpts import TextSource, read_excerpt
from ..source_spec import Source
from .conversion_to_csv import ConvertedText, check_text_size
from .structured_file_readers import (
    choose_part,
    read_json,
    read_parquet,
    read_sqlite,
    read_statistics_file,
)
from .workbooks import ARCHIVE_ERRORS, load_sheet

SIGNATURES: Final = {
    "zip": rb"PK\x03\x04",
    "workbook": rb"\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1",
    "gzip": rb"\x1f\x8b",
    "sqlite": rb"SQLite format 3\x00",
    "parquet": rb"PAR1(?![^\x00-\x08\x0e-\x1f]*[,;\t|\n])",
    "sav": rb"\$FL[23]",
    "dta": rb"<stata_dta>|[\x68-\x73][\x01\x02]\x01",
    "sas7bdat": rb"\x00{12}\xc2\xea\x81\x60",
    "xport": rb"HEADER RECORD\*{7}LIB",
    "json": rb'(\xef\xbb\xbf)?(\s*(//|```)[^\r\n]*[\r\n])*\s*(\[\s*)?\{\s*"',
    "utf-16-le": rb"([\t-\xff]\x00){6}",
    "utf-16-be": rb"(\x00[\t-\xff]){6}",
}
"""Patterns for the first bytes of each format that needs conversion. The last two are text without
a byte order mark.
"""

SIGNATURE_BYTES: Final = 256

WORKBOOK_MEMBERS: Final = frozenset({"xl/workbook.xml", "xl/workbook.bin", "content.xml"})
"""Archive members that distinguish a workbook from other zip files."""


def load_converted(source: Source) -> ConvertedText | None:
    """Convert a workbook, archive, database or similar file to delimited text. Return None for a
    plain text file.

    The last result is cached until the file changes, because tables are read in several passes.
    Raises DataError or OSError.
    """
    path = source.path
    part = source.part
    with path.open("rb") as file:
        kind = _detect_format(file.read(SIGNATURE_BYTES))
    if part is not None and kind not in ("zip", "workbook", "gzip", "sqlite"):
        raise DataError(
            f"{path.name} is not a workbook, so it has no sheet {part!r}.", "leave out the sheet"
        )
    if kind == "json" and path.suffix.lower() == ".csv":
        # A failed download often leaves a JSON message under the table's name.
        raise DataError(
            f"{path.name} holds JSON, although it is named as a CSV file.",
            f"if it holds your rows, rename it to {path.stem}.jsonl",
        )
    if kind in (None, "json"):
        excerpt = _load_excerpt(source)
        if excerpt is not None and kind == "json":
            return read_json(path.name, excerpt.removeprefix(codecs.BOM_UTF8))
        if excerpt is not None:
            return ConvertedText(excerpt)
    return None if kind is None else _convert_cached(path, part, kind, source.stat())


def has_text_lines(path: Path) -> bool:
    """Return True if a file is delimited text or JSON, so that its lines can be read separately.
    Raises OSError.
    """
    with path.open("rb") as file:
        start = file.read(SIGNATURE_BYTES)
    return _detect_format(start) in (None, "json") and not start.startswith(
        (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)
    )


def _load_excerpt(source: Source) -> bytes | None:
    """Return the complete lines that a source selects from a text file, or None if it selects the
    whole file.
    """
    if isinstance(source, TextSource):
        return source.text
    if source.newest_bytes is None:
        return None
    size_bytes = source.path.stat().st_size
    if size_bytes <= source.newest_bytes:
        return None
    check_text_size(source.label, source.newest_bytes)
    text = read_excerpt(source.path, size_bytes - source.newest_bytes, size_bytes)
    return text[: text.rfind(b"\n") + 1]


def _detect_format(start: bytes) -> str | None:
    return next((kind for kind, pattern in SIGNATURES.items() if re.match(pattern, start)), None)


@lru_cache(maxsize=1)
def _convert_cached(path: Path, part: str | None, kind: str, _stamp: object) -> ConvertedText:
    try:
        if kind == "gzip":
            return _convert_unpacked(path.stem, _read_gzip(path), part)
        if kind == "zip" and (member := _read_zip_member(path, part)) is not None:
            return _convert_unpacked(path.name, member, None)
    except (*ARCHIVE_ERRORS, gzip.BadGzipFile, lzma.LZMAError):
        raise DataError(
            f"{path.name} is a damaged workbook or an unsupported archive.",
            "export or download it again",
        ) from None
    return _convert_file(path, part, kind)


def _convert_file(path: Path, part: str | None, kind: str) -> ConvertedText:
    match kind:
        case "zip" | "workbook" | "gzip":
            return load_sheet(path, part)
        case "sqlite":
            return read_sqlite(path, part)
        case "parquet":
            return read_parquet(path)
        case "json":
            return read_json(path.name, path.read_bytes().removeprefix(codecs.BOM_UTF8))
        case "utf-16-le" | "utf-16-be":
            return ConvertedText(path.read_bytes().decode(kind, "replace").encode())
        case _:
            return read_statistics_file(path, kind)


def _convert_unpacked(name: str, unpacked: ConvertedText, part: str | None) -> ConvertedText:
    """Convert a file extracted from an archive to delimited text, or return it unchanged if it is
    text already.

    The format readers need a path, so the content is written to a private temporary folder.
    """
    if (kind := _detect_format(unpacked.text[:SIGNATURE_BYTES])) is None:
        return unpacked
    with tempfile.TemporaryDirectory(prefix="chinwag-") as folder:
        path = Path(folder) / name
        path.write_bytes(unpacked.text)
        converted = _convert_file(path, part, kind)
    return replace(
        converted, part=unpacked.part or converted.part, notes=(*unpacked.notes, *converted.notes)
    )


def _read_gzip(path: Path) -> ConvertedText:
    """Return the decompressed content of a gzip file. If the file is truncated, return the complete
    lines that could be recovered.
    """
    with gzip.open(path) as file, io.BytesIO() as buffer:
        try:
            while block := file.read1(1 << 20):
                buffer.write(block)
                check_text_size(path.name, buffer.tell())
        except EOFError:
            text = buffer.getvalue()
            return ConvertedText(
                text[: text.rfind(b"\n") + 1],
                notes=(f"{path.name} is truncated; its complete lines were read.",),
            )
        return ConvertedText(buffer.getvalue())


def _read_zip_member(path: Path, part: str | None) -> ConvertedText | None:
    """Extract the requested data file from a zip archive, or its only data file if none is named.

    Return None if the archive is itself a spreadsheet, such as .xlsx.
    """
    with zipfile.ZipFile(path) as archive:
        names = archive.namelist()
        if WORKBOOK_MEMBERS.intersection(names):
            return None
        files = [
            name for name in names if not name.endswith("/") and not Path(name).name.startswith(".")
        ]
        # A lone member may have any name.
        candidates = files if part in files or len(files) == 1 else select_table_names(files)
        member = archive.getinfo(choose_part(path.name, "data file", candidates, part))
        if member.flag_bits & 1:
            raise DataError(f"{path.name} has a password.", "unpack it first")
        check_text_size(path.name, member.file_size)
        with archive.open(member) as file:
            return ConvertedText(file.read(member.file_size + 1), member.filename)

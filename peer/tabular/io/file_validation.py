"""Validation, identification and the choice of an encoding for data files.

Problems raise a DataError that names the file and, where possible, suggests a command to fix it.
"""

from __future__ import annotations

import hashlib
import os
import re
import shlex
import stat
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Final

from ...learning.errors import DataError, describe_os_error
from ...text.reading_doubt import ReadingDoubt
from ...text.user_messages import UserMessage
from .formats.conversion_to_csv import MAX_FILE_BYTES as MAX_FILE_BYTES
from .formats.conversion_to_csv import SIZE_ADVICE, ConvertedText
from .formats.file_formats import has_text_lines, load_converted
from .growing_file_reader import CHUNK_BYTES, open_prefix
from .log_excerpts import TextSource
from .reading import get_answer, get_reading
from .source_spec import Source, SourceLike, stat_source
from .text_encodings import (
    UTF_8,
    WESTERN,
    find_codec,
    guess_encoding,
    is_unicode,
    quote_cells,
    sample_cells,
)

BINARY_FORMATS: Final = {
    b"%PDF": ("a PDF", "open the table where it was made, and save it as CSV there"),
    b"\xfd7zXZ": ("an xz archive", "unxz FILE"),
    b"7z\xbc\xaf": ("a 7-Zip archive", "7z x FILE"),
}
"""Magic bytes of common unsupported formats, each with a description and a conversion hint."""

LEGACY_ENCODING: Final = "legacy-encoding"
"""The cause of the note that quotes the cells of a file in a legacy code page."""

BINARY_RUN: Final = re.compile(rb'\x00++(?![,;\t|"\r\n])|[\x01-\x08]')
"""Pattern for bytes that text does not contain, except as the padding of a cell. A power cut leaves
one run of NUL bytes, whereas a binary file has many.
"""


def source_label(source: SourceLike) -> str:
    """Return the short name of a data source for use in messages."""
    return Source.parse(source).label


def source_id(source: SourceLike) -> str:
    """Return a short hash that identifies a source's file and sheet, regardless of how the path is
    spelled.
    """
    source = Source.parse(source)
    if source.is_bundled:
        name = str(source)
    else:
        converted = load_converted(source) if source.path.is_file() else None
        part = converted.part if converted else source.part or ""
        name = f"{source.path.resolve()}#{part}"
    return hashlib.sha256(b"chinwag origin\0" + os.fsencode(name)).hexdigest()[:16]


def source_version(source: str) -> float:
    """Hash a file's size and modification time to an integer-valued float below 2^52, for detecting
    changes.
    """
    stamp = stat_source(source)
    known = f"{stamp[1]} {stamp[0]}" if stamp else ""
    return float(int.from_bytes(hashlib.sha256(known.encode()).digest()[:8], "big") >> 12)


def validate_file(source: Source) -> tuple[Path, int, ConvertedText | None]:
    """Check that a source is a readable regular file within the size limit. Raises DataError.

    Return its path, the size of its text in bytes, and the text itself if the file had to be
    converted.
    """
    path = source.path
    name = replace(source, layout={}).spelling
    try:
        status = path.stat()
    except FileNotFoundError:
        raise DataError(
            f"There is no file {name}.", "check the name and folder of the file"
        ) from None
    except (OSError, ValueError, RuntimeError) as error:
        raise DataError(f"{name} cannot be read: {describe_os_error(error)}.") from None
    if not stat.S_ISREG(status.st_mode):
        raise DataError(f"{name} is not a file but a device or pipe.")
    if status.st_size == 0:
        raise DataError(f"{source.label} is empty.")
    if not os.access(path, os.R_OK):
        raise DataError(
            f"{name} cannot be read: permission denied.", shlex.join(["chmod", "u+r", str(path)])
        )
    try:
        _check_file_size(source, status.st_size)
        converted = load_converted(source)
    except OSError as error:
        raise DataError(f"{name} cannot be read: {describe_os_error(error)}.") from None
    return path, status.st_size if converted is None else len(converted.text), converted


def _check_file_size(source: Source, size_bytes: int) -> None:
    if size_bytes <= MAX_FILE_BYTES:
        return
    is_partial = isinstance(source, TextSource) or source.newest_bytes is not None
    if not is_partial or not has_text_lines(source.path):
        raise DataError(
            f"{source.label} has {size_bytes / 2**20:,.0f} MiB; the limit is {MAX_FILE_BYTES // 2**20} MiB.",
            SIZE_ADVICE,
        )


def join_sheet_source(source: str, name: str | None) -> str:
    """Return a data source string that selects the sheet `name`, or `source` unchanged if `name` is
    None.

    For example, `book.xlsx#2025` and `2026` give `book.xlsx#2026`. `name` may end in options, as in
    `2026#header=3`.
    """
    if name is None:
        return source
    return str(Source.parse(source).select(name))


def choose_encoding(
    source: Source, end: int, converted: ConvertedText | None = None
) -> tuple[str, tuple[str, ...], ReadingDoubt | None]:
    """Return the encoding that a source names, or else the likely one, with notes for the owner and
    the question about an ambiguous file. Raises DataError if the file is not text.
    """
    if converted is not None and converted.separator:
        return "utf-8", (), None
    path = source.path
    named = source.layout.get("encoding")
    encoding = find_codec(named) if named else None
    cells: tuple[bytes, ...] = ()
    first = next(_iter_chunks(path, end, converted), b"")[: 64 * 1024]
    for magic, (kind, remedy) in BINARY_FORMATS.items():
        if first.startswith(magic):
            raise DataError(f"{path.name} is {kind}, not a text table; export it as CSV.", remedy)
    if encoding != UTF_8:
        cells = sample_cells(_iter_chunks(path, end, converted))
    if encoding is None:
        encoding = _select_guess(source, cells)
    if _is_binary(first) and not encoding.startswith("utf-16"):
        raise DataError(f"{path.name} is a binary file, not a text table; export it as CSV.")
    if is_unicode(encoding) or not cells:
        return encoding, (), None
    is_guessed = not named or get_reading(source).is_encoding_guessed
    if is_guessed and not get_answer(source, "codepage"):
        question = _ask_about_encoding(path.name, cells, encoding)
        if question is not None:
            return encoding, (), question
    statement = f"{path.name} is not UTF-8; it was read as {encoding}, which gives {quote_cells(cells, encoding)}."
    hint = "If that is garbled, add #encoding=NAME to the file's name, as in #encoding=cp1252."
    plain = f"{statement} If that is garbled, change the encoding under My data."
    return encoding, (UserMessage(f"{statement} {hint}", plain, cause=LEGACY_ENCODING),), None


def _select_guess(source: Source, cells: tuple[bytes, ...]) -> str:
    guess = guess_encoding(cells)
    if guess.codec is None:
        return UTF_8  # The cells are line noise, whose lines are skipped.
    code_page = get_answer(source, "codepage")
    if code_page and not is_unicode(guess.codec):
        return find_codec(code_page)
    if guess.is_ambiguous and "encoding" not in get_reading(source).former:
        return WESTERN
    return guess.codec


def _ask_about_encoding(name: str, cells: tuple[bytes, ...], encoding: str) -> ReadingDoubt | None:
    """Return a question if a file is ambiguous, or if further rows speak against its encoding."""
    guess = guess_encoding(cells)
    rival = WESTERN if guess.is_ambiguous and guess.codec == encoding else guess.codec
    if rival is None or is_unicode(rival):
        return None
    differing = [
        cell for cell in cells if cell.decode(encoding, "replace") != cell.decode(rival, "replace")
    ]
    if not differing:
        return None
    statement = (
        f"The encoding of {name} is unclear. It holds {quote_cells(differing, encoding)} in "
        f"{encoding}, and {quote_cells(differing, rival)} in {rival}."
    )
    answers = {"encoding": encoding}, {"encoding": rival}
    return ReadingDoubt(statement, f"Is it {encoding}?", *answers, likely=True)


def sample_source(source: Source) -> tuple[bytes, ...]:
    """Return the cells from which the encoding of one file is guessed. Raises DataError."""
    path, end, converted = validate_file(source)
    if converted is not None and converted.separator:
        return ()
    return sample_cells(_iter_chunks(path, end, converted))


def _is_binary(start: bytes) -> bool:
    n_lines = max(start.count(b"\n"), start.count(b"\r"))
    return b"\0" in start and 2 * len(BINARY_RUN.findall(start)) > n_lines


def _iter_chunks(path: Path, end: int, converted: ConvertedText | None) -> Iterator[bytes]:
    try:
        with open_prefix(path, end, converted=converted) as file:
            while block := file.read(CHUNK_BYTES):
                yield block
    except OSError as error:
        raise DataError(f"{path} cannot be read: {describe_os_error(error)}.") from None

"""The character encoding of a text, which chardet guesses.

The library receives only the distinct cells that are not ASCII, because numbers and repeated names
say nothing about the language. It can still be wrong about a legacy code page, so the owner is
shown some of those cells, and is asked if its confidence is low.
"""

from __future__ import annotations

import codecs
import re
from collections import Counter
from collections.abc import Iterable, Sequence
from functools import lru_cache
from itertools import accumulate
from typing import Final, NamedTuple

from ...learning.errors import DataError

UTF_8: Final = "utf-8-sig"
"""The codec of UTF-8, with or without a byte order mark."""

WESTERN: Final = "cp1252"

CANDIDATES: Final = (
    *("utf-8", UTF_8, "utf-16"),
    *(WESTERN, "cp1250", "cp1251", "cp1253", "cp1254", "cp1255", "cp1256", "cp1257"),
    *("cp932", "gb18030", "big5hkscs", "cp949", "cp874"),
    *("iso8859-2", "koi8-r", "cp850", "cp866", "mac-roman"),
)
"""The encodings that spreadsheets write on Windows and on older Unix, DOS and Mac systems. Of 60
synthetic legacy tables, the library misreads 5 with this list, and 11 without it.
"""

SAMPLE_BYTES: Final = 64 * 1024
"""Size of the sample, whose detection takes about 50 ms."""

MAX_DAMAGED_SHARE: Final = 0.05
"""The invalid cells per line up to which a text with valid UTF-8 cells counts as damaged UTF-8."""

MIN_CONFIDENCE: Final = 0.05
"""The confidence below which a guess is ambiguous. In a trial on 81 small legacy tables, all 12
wrong guesses were below it.
"""

N_SHOWN_CELLS: Final = 3
MAX_SHOWN_CHARACTERS: Final = 30

CELL_BOUNDARY: Final = re.compile(rb'[,;\t"\r\n\x00]+')
"""No candidate but UTF-16 uses these bytes within a character."""

UTF_16_MARKS: Final = (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)


def sample_cells(blocks: Iterable[bytes]) -> tuple[bytes, ...]:
    """Return the first distinct cells of a text that are not ASCII, other than stray bytes.

    An unterminated last line may end within a character, so it counts only if all others are
    ASCII.
    """
    counts: Counter[bytes] = Counter()
    n_lines = 0
    rest = b""
    for number, block in enumerate(blocks):
        if number == 0 and block.startswith(UTF_16_MARKS):
            return (block[:2],)  # Such a text cannot be split into cells, and its mark suffices.
        end = max(block.rfind(b"\n"), block.rfind(b"\r")) + 1
        if not end:
            rest = (rest + block)[:SAMPLE_BYTES]
            continue
        counts.update(_list_cells(rest + block[:end]))
        n_lines += max(block.count(b"\n"), block.count(b"\r"))
        rest = block[end:]
        if sum(map(len, counts)) >= SAMPLE_BYTES:
            break
    cells = _omit_stray_bytes(counts or Counter(_list_cells(rest)), n_lines)
    offsets = accumulate(map(len, cells), initial=0)
    return tuple(
        cell for cell, offset in zip(cells, offsets, strict=False) if offset < SAMPLE_BYTES
    )


def _omit_stray_bytes(counts: Counter[bytes], n_lines: int) -> list[bytes]:
    """Return only the valid UTF-8 cells if there are any, and the others are rare.

    The library rules out UTF-8 at one invalid byte, which would garble every other cell.
    """
    valid = [cell for cell in counts if cell.decode(errors="ignore").encode() == cell]
    n_invalid = counts.total() - sum(counts[cell] for cell in valid)
    is_damaged = valid and n_invalid <= max(1.0, MAX_DAMAGED_SHARE * n_lines)
    return valid if is_damaged else list(counts)


def _list_cells(text: bytes) -> list[bytes]:
    if text.isascii():
        return []
    return [cell for cell in CELL_BOUNDARY.split(text) if not cell.isascii()]


class Guess(NamedTuple):
    """The library's codec for a text, which is None if the bytes are no text. If the guess
    `is_ambiguous`, the text is more likely to be in cp1252.
    """

    codec: str | None
    is_ambiguous: bool = False

    @property
    def likely(self) -> str | None:
        return WESTERN if self.is_ambiguous else self.codec


@lru_cache(maxsize=4)
def guess_encoding(cells: tuple[bytes, ...]) -> Guess:
    """Guess the encoding from the result of `sample_cells`."""
    if not cells:
        return Guess(UTF_8)  # Every candidate reads ASCII alike.
    import chardet

    guess = chardet.detect(b" ".join(cells), include_encodings=CANDIDATES, compat_names=False)
    if guess["encoding"] is None:
        return Guess(None)
    codec = find_codec(guess["encoding"])
    if is_unicode(codec) or guess["confidence"] >= MIN_CONFIDENCE:
        return Guess(codec)
    # There is nothing to ask if both encodings give the same text.
    readings = {b" ".join(cells).decode(each, "replace") for each in (codec, WESTERN)}
    return Guess(codec, is_ambiguous=True) if len(readings) > 1 else Guess(WESTERN)


def find_codec(name: str) -> str:
    """Return the canonical name of a text encoding. Raises DataError if there is none."""
    try:
        codec = codecs.lookup(name).name
        "".encode(codec)  # This refuses codecs such as base64.
    except LookupError, ValueError:
        raise DataError(
            f"{name[:40]!r} is not a character encoding.",
            "write #encoding=cp1252 or #encoding=utf-8",
        ) from None
    return UTF_8 if codec == "utf-8" else codec


def is_unicode(encoding: str) -> bool:
    return encoding.startswith("utf-")


def quote_cells(cells: Sequence[bytes], encoding: str) -> str:
    """Return the first cells as an encoding reads them, by which an owner can tell if it fits."""
    texts = [cell.decode(encoding, "replace").strip() for cell in cells[:N_SHOWN_CELLS]]
    return ", ".join(repr(text[:MAX_SHOWN_CHARACTERS]) for text in texts)

"""Detection of legacy code pages for files that are neither UTF-8 nor UTF-16.

Such files do not declare their encoding, so chardet infers it. It receives only distinct non-ASCII
lines, because numbers and repeated names carry no information about the language.
"""

from __future__ import annotations

import codecs
import re
from collections.abc import Callable, Iterable
from typing import Any, Final

SAMPLE_BYTES: Final = 64 * 1024
"""Sample size for detection, which takes about 50 ms. Larger samples rarely change the result."""

DEFAULT_CODE_PAGE: Final = "cp1252"
"""The Windows code page for Western Europe and America, used unless there is evidence against
it.
"""

CODE_PAGES: Final = (
    *(DEFAULT_CODE_PAGE, "cp1250", "cp1251", "cp1253", "cp1254", "cp1255", "cp1256", "cp1257"),
    *("cp932", "gb18030", "big5hkscs", "cp949", "cp874"),
    *("iso8859-2", "koi8-r", "cp850", "cp866", "mac-roman"),
)
"""Encodings that spreadsheets use on Windows and on older Unix, DOS and Mac systems. Adding more
causes misdetections.
"""

MIN_LETTERS: Final = 2
"""Minimum number of distinct non-ASCII letters for detection. A lone é is the same in most code
pages.
"""

DEFAULT_CONFIDENCE_RATIO: Final = 0.85
"""The default wins if it has this fraction of the best confidence, since a few names can fit
several languages.
"""

COMMON_CP1252_BYTES: Final = frozenset(
    b"\x80\x85\x91\x92\x93\x94\x95\x96\x97" + bytes(range(0xA0, 0x100))
)
"""Non-ASCII bytes common in cp1252: € … ‘ ’ “ ” • – — and everything from the no-break space to
ÿ.
"""

SYMBOLS: Final = frozenset("°±²³µ·½£§€…‘’“”–—\u00a0".encode(DEFAULT_CODE_PAGE))
"""Symbols that occur in tables of any language."""

CONTROL: Final = re.compile("[\x80-\x9f]")
"""C1 control characters, which indicate a wrong decoding."""

TWO_SCRIPTS: Final = re.compile("[A-Za-z][\u0370-\u06ff]|[\u0370-\u06ff][A-Za-z]")
OTHER_SCRIPT: Final = re.compile("[\u0370-\u06ff]+")
"""Patterns for Greek, Cyrillic, Hebrew or Arabic letters next to Latin ones, and for words in those
scripts.
"""

MIXED: Final = "utf-8-and-cp1252"
"""Codec name for UTF-8 with some cp1252 bytes, as found in files written by two programs."""

MAX_NON_UTF8_FRACTION: Final = 0.4
"""Maximum fraction of non-ASCII characters that are invalid UTF-8 in a mixed file. All tested
legacy files exceed it.
"""


class EncodingSample:
    """A bounded sample of a file's distinct non-ASCII lines, from which its character encoding is
    guessed.
    """

    def __init__(self) -> None:
        self._lines: dict[bytes, None] = {}
        self._size = 0

    def add(self, block: bytes) -> None:
        if self._size >= SAMPLE_BYTES or block.isascii():
            return
        for line in block.splitlines():
            if not line.isascii() and line not in self._lines:
                self._lines[line[:SAMPLE_BYTES]] = None
                self._size += len(line)
                if self._size >= SAMPLE_BYTES:
                    return

    def text(self) -> bytes:
        return b"\n".join(self._lines)


def detect_code_page(sample: bytes, blocks: Callable[[], Iterable[bytes]]) -> str:
    """Return the most likely legacy character encoding that decodes a whole file.

    `blocks()` must yield the file's bytes from the start on every call.
    """
    letters = [letter for letter in sample.decode("utf-8", "replace") if letter > "\x7f"]
    if letters.count("\ufffd") <= MAX_NON_UTF8_FRACTION * len(letters):
        return MIXED
    legacy = b"\n".join(line for line in sample.split(b"\n") if not _is_utf8(line))
    pages = (*_rank_code_pages(legacy), DEFAULT_CODE_PAGE)
    if pages[0] == DEFAULT_CODE_PAGE and any(map(_has_utf8_line, blocks())):
        return MIXED
    return next((page for page in pages if _is_readable(blocks(), page)), "latin-1")


def _is_utf8(line: bytes) -> bool:
    return line.decode("utf-8", "ignore").encode() == line


def _has_utf8_line(block: bytes) -> bool:
    """Return True if a line is UTF-8 and not ASCII, which text in cp1252 hardly ever is."""
    lines = () if block.decode("utf-8", "ignore").isascii() else block.splitlines()
    return any(not line.isascii() and _is_utf8(line) for line in lines)


def _rank_code_pages(sample: bytes) -> tuple[str, ...]:
    """Return candidate code pages, most likely first, or () if there is no evidence against
    cp1252.
    """
    try:
        from chardet import detect_all
    except ImportError:
        return ()
    non_ascii = {byte for byte in sample if byte >= 0x80}
    fits_default = non_ascii <= COMMON_CP1252_BYTES
    if fits_default and len(non_ascii - SYMBOLS) < MIN_LETTERS:
        return ()
    guesses = detect_all(
        sample, ignore_threshold=True, include_encodings=CODE_PAGES, compat_names=False
    )
    candidates = {
        str(guess["encoding"]): guess["confidence"] for guess in guesses if guess["encoding"]
    }
    candidates = {
        page: confidence
        for page, confidence in candidates.items()
        if not _is_implausible(sample.decode(page, "replace"))
    }
    is_near = fits_default and candidates.get(
        DEFAULT_CODE_PAGE, 0.0
    ) >= DEFAULT_CONFIDENCE_RATIO * max(candidates.values(), default=0.0)
    return () if is_near else tuple(candidates)


def _is_implausible(text: str) -> bool:
    """Return True if text seems to have been decoded with the wrong encoding, because it has
    control characters or many words that mix alphabets.
    """
    return bool(CONTROL.search(text)) or 2 * len(TWO_SCRIPTS.findall(text)) > len(
        OTHER_SCRIPT.findall(text)
    )


def _is_readable(blocks: Iterable[bytes], page: str) -> bool:
    decoder = codecs.getincrementaldecoder(page)()
    try:
        for block in blocks:
            decoder.decode(block)
        decoder.decode(b"", final=True)
    except UnicodeDecodeError:
        return False
    return True


def _decode_as_cp1252(error: UnicodeError) -> tuple[str, int]:
    assert isinstance(error, UnicodeDecodeError), "this handler is only used for decoding"
    return error.object[error.start : error.end].decode(DEFAULT_CODE_PAGE, "replace"), error.end


class _MixedDecoder(codecs.BufferedIncrementalDecoder):
    def _buffer_decode(self, input: Any, errors: str, final: bool) -> tuple[str, int]:
        return codecs.utf_8_decode(input, MIXED, final)


def _find_mixed_codec(name: str) -> codecs.CodecInfo | None:
    """Return the codec for files that mix UTF-8 with a legacy code page if `name` refers to it, or
    None.

    This is a search function for `codecs.register`.
    """
    if name.replace("_", "-") != MIXED:
        return None
    return codecs.CodecInfo(
        codecs.utf_8_encode,
        lambda data, errors="strict": codecs.utf_8_decode(data, MIXED, True),
        incrementaldecoder=_MixedDecoder,
        name=MIXED,
    )


codecs.register_error(MIXED, _decode_as_cp1252)
codecs.register(_find_mixed_codec)

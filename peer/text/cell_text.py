"""Normalization of the text of one cell, so that different spellings of a value compare as
equal.
"""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Iterable
from typing import Final

MISSING: Final = frozenset({"", "na", "nan", "null", "-"})
"""Missing-value markers for all columns, compared case-insensitively."""

WRAPPED_NUMBER: Final = re.compile(r"'[+-]?\d[\d.,]*'?")

FULL_WIDTH: Final = {code: code - 0xFEE0 for code in range(0xFF01, 0xFF5F)}
"""Translation of East Asian full-width characters to ASCII."""

NON_JOINER: Final = "\u200c"
"""The zero-width non-joiner, which separates the parts of a Persian word. Writers often type a
space instead.
"""

SPELLED_CODE: Final = re.compile(r"0\d+(\.\d+)?|\d+E\d+|\d{16,}")
"""Pattern for labels that would lose information as numbers: 007, 12E4, and more digits than a
float holds.
"""


def unwrap_cell(cell: str) -> str:
    """Remove the wrappers that make a spreadsheet treat a value as text, as in ="007" and '007."""
    if cell.startswith('="') and cell.endswith('"') and cell.count('"') == 2:
        return cell[2:-1].strip()
    if cell.startswith("'") and WRAPPED_NUMBER.fullmatch(cell):
        return cell[1:].removesuffix("'")
    return cell


def find_similar_name(name: str, known: Iterable[str]) -> str | None:
    """Return the known name that a mistyped one most likely means, ignoring case, or None if none
    is close.
    """
    import difflib

    spellings = {each.casefold(): each for each in known}
    matches = difflib.get_close_matches(name.casefold(), spellings, n=1)
    if not matches:
        return None
    return spellings[matches[0]]


def parse_float(cell: str) -> float | None:
    """Parse a finite number in decimal-point notation. Return NaN if the cell is missing and None
    if it is invalid.
    """
    if cell.lower() in MISSING:
        return float("nan")
    try:
        value = float(cell)
    except ValueError:
        return None
    return value if value - value == 0.0 and "_" not in cell else None  # Python reads 2_10 as 210.


def remove_controls(text: str) -> str:
    """Return text without invisible characters. Those that separate words become spaces."""
    if text.isprintable():
        return text
    characters = []
    for character in text:
        category = unicodedata.category(character)
        if character == NON_JOINER or category in ("Cc", "Zl", "Zp"):
            characters.append(" ")
        elif category not in ("Cf", "Cs"):
            characters.append(character)
    return unicodedata.normalize("NFC", "".join(characters)).strip()


def normalize_label(label: str) -> str:
    """Normalize a label's case, whitespace, full-width characters and final period.

    Other punctuation is kept, because it distinguishes labels such as `<=50K` and `>50K`.
    """
    return " ".join(label.translate(FULL_WIDTH).casefold().split()).removesuffix(".")


def canonicalize_label(text: str, has_decimal_comma: bool = False) -> str:
    """Canonicalize a label, so that "3", "3.0" and " 3" become "3". Codes such as 007 and other
    text keep their spelling.
    """
    text = remove_controls(unicodedata.normalize("NFC", unwrap_cell(text.strip())))
    if SPELLED_CODE.fullmatch(text):
        return text
    return canonicalize_number(text, text.replace(",", ".") if has_decimal_comma else text)


def canonicalize_number(text: str, number: str) -> str:
    value = parse_float(number)
    if value is None or value != value:
        return text
    return str(int(value)) if value == int(value) and abs(value) < 2**53 else repr(value)


def category_key(cell: str, has_decimal_comma: bool = False) -> str:
    """Return a key for comparing categories that ignores case, spacing and number notation."""
    return normalize_label(canonicalize_label(cell, has_decimal_comma))

"""Parsing of localized numbers, units and missing-value markers.

A single cell can be ambiguous: 1.476 is an integer next to 984 but a decimal next to 2.5, and -200
may be a measurement or a sentinel. `number_format_inference.py` therefore scans the file first and
produces a `ColumnFormat` for each column.
"""

from __future__ import annotations

import math
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

import numpy as np

from ....learning.stats.sufficient_statistics import Floats
from ....text.cell_text import MISSING, parse_float, unwrap_cell
from .durations import parse_duration
from .fast_numbers import count_cells, parse_plain_numbers

NUMERIC_MISSING: Final = (
    MISSING
    | {
        "n/a",
        "n.a.",
        "n.a",
        "<na>",
        "(null)",
        "none",
        "nil",
        "missing",
        "unknown",
        "unavailable",
        "?",
        "??",
        ".",
        "..",
        "…",
        "/",
    }
    | {"--", "---", "----", "–", "—", "#n/a", "#na", "#value!", "#div/0!", "#ref!", "#num!"}
    | {
        "#null!",
        "#name?",
        "#nv",
        "\\n",
        "...",
        ":",
        "*",
        "**",
        "***",
        "****",
        "*****",
        "n/d",
        "n.d.",
        "k.a.",
        "undefined",
        "no data",
    }
    | {
        "unk",
        "nask",
        "asku",
        "navu",
        "refused",
        "don't know",
        "not available",
        "not applicable",
        "not measured",
        "not done",
    }
    # The extended missing values of Stata and SAS.
    | {f".{letter}" for letter in "abcdefghijklmnopqrstuvwxyz"}
)
"""Missing-value markers for numeric columns. In a text column, some of these are ordinary
categories.
"""

TO_ASCII: Final = str.maketrans(
    {
        "−": "-",
        "–": "-",
        "－": "-",
        "＋": "+",
        "\u00a0": " ",
        "\u202f": " ",
        "\u2009": " ",
        "’": "'",
        "．": ".",
        "，": ",",
    }
    | {chr(0xFF10 + digit): str(digit) for digit in range(10)}
)
"""Translation of typographic and full-width characters in numbers to ASCII."""

CODE: Final = re.compile(r"0\d\d+|\d+(_\d+)+|\d+E\d+")
"""Pattern for codes such as 01067, 1_02 and 12E4. Two-digit hours and months such as 07 do not
match.
"""

NUMBER: Final = re.compile(
    r"(?P<limit>(?:[<>]|(?:[<>]=|[≤≥])(?=[-\d., ]+$)) ?)?(?P<open>\()?(?P<minus>[+-]?) ?"
    r"(?P<currency>[A-Z]{0,2}\$|[€£¥₹₩₺₽₪₦₱￥]|(?:EUR|USD|GBP|CHF|CAD|AUD|JPY|SEK|NOK|DKK|PLN|kr\.?|Rs\.?) )? {0,20}(?P<sign>-?)"
    r"(?P<digits>\d[\d., ']*(?<! )|[.,]\d+)(?P<power>[eE][+-]?\d+)?"
    r"(?P<behind>-?)(?P<close>\))? ?(?P<unit>[^\W\d_][^\d;:<>=,]{0,11}[²³]?|[°%‰$€£¥₹][^\d;:<>=,]{0,3})?"
)

FLAGS: Final = frozenset({"H", "L", "HH", "LL", "p", "e", "b", "ep"})
"""The usual letters with which laboratories mark high and low results, and publishers mark
provisional or estimated ones.
"""

FOOTNOTE: Final = re.compile(
    r"^(?:[*†‡~≈]{1,3}|(?:ca?|approx)\. ?)(?=[-\d])"
    r"| ?\((?i:est|prov|prel|rev|approx)[A-Za-z]{0,8}\.?\)$"
    r"|(?: ?(?:[*#†‡§¶↑↓!?^]{1,4}|\[[\w ]{1,16}\]|\([A-Za-z]{1,2}\))){1,4}$"
    r"|(?<=\d) ?[⁰¹²³⁴-⁹ᵃᵇᶜᵈᵉᶠᵖʳ⁽⁾]{1,4}$"
)
"""Pattern for marks that annotate a number and cannot be its unit, as in 12*, ~12, ca. 12, 12[3],
12 (p), 12 (est.) and 12¹.
"""

ACCOUNTING: Final = re.compile(r"([$€£¥₹]) *(?:-|\(([\d.,]+)\))")
"""Pattern for Excel's accounting format, which writes zero as $ - and a negative amount as $
(5.00).
"""


GROUPED: Final = re.compile(
    r"[1-9]\d{0,2}(?:([., '])\d{3})(?:\1\d{3})*(?:(?!\1)[.,]\d*)?|[1-9]\d?(?:,\d\d)+,\d{3}(?:\.\d*)?"
)
"""Pattern for a number with thousands separators and, optionally, a different decimal separator,
including the Indian 1,23,456.
"""

AMBIGUOUS: Final = re.compile(r"[1-9]\d{0,2}[.,]\d{3}")
"""Pattern for numbers such as 1.476, whose separator could mark thousands or decimals."""

PLAIN: Final = re.compile(rf"-?(?!{AMBIGUOUS.pattern}$)[0-9]{{1,20}}(\.[0-9]{{1,20}})?")
"""Pattern for the most common numbers, which need none of the patterns above."""


def parse_floats(cells: Sequence[str], has_decimal_comma: bool) -> tuple[list[float], list[int]]:
    """Parse cells as floats. Return the values, with NaN for missing or invalid cells, and the
    indices of the invalid cells.
    """
    text = [c.replace(",", ".") for c in cells] if has_decimal_comma else cells
    try:
        values = list(map(float, text if all(text) else [c or "nan" for c in text]))
    except ValueError:
        values = []
    if (
        values
        and "_" not in "".join(text)
        and (math.isfinite(sum(values)) or not (math.inf in values or -math.inf in values))
    ):
        return values, []
    by_cell = {cell: parse_float(cell) for cell in set(text)}
    parsed = [by_cell[cell] for cell in text]
    return [math.nan if v is None else v for v in parsed], [
        i for i, v in enumerate(parsed) if v is None
    ]


@dataclass(frozen=True, slots=True)
class ParsedNumber:
    """A parsed number together with its unit and the separators it was written with."""

    value: float
    """The value, with an ambiguous separator read as a decimal separator."""
    unit: str = ""
    is_limit: bool = False
    decimal: str = ""
    """The decimal separator, if it is unambiguous."""
    groups: str = ""
    """The thousands separator, if it is unambiguous."""
    ambiguous: str = ""
    """A separator that could mark either thousands or decimals."""
    footnote: str = ""


def parse_formatted_number(cell: str) -> ParsedNumber | None:
    """Parse a number with optional separators, unit, currency, footnote mark and < or > prefix.
    Return None for other cells.
    """
    if plain := PLAIN.fullmatch(cell):
        return ParsedNumber(float(cell), decimal="." if plain[1] else "")
    footnote = FOOTNOTE.search(cell)
    if footnote is not None:
        cell = cell[: footnote.start()] + cell[footnote.end() :]
    if amount := ACCOUNTING.fullmatch(cell):
        cell = f"{amount[1]}-{amount[2]}" if amount[2] else f"{amount[1]}0"
    parsed = NUMBER.fullmatch(unwrap_cell(cell).translate(TO_ASCII))
    if parsed is None or bool(parsed["open"]) != bool(parsed["close"]):
        return None
    digits, decimal, groups, ambiguous = parsed["digits"], "", "", ""
    if AMBIGUOUS.fullmatch(digits):
        ambiguous = "." if "." in digits else ","
    elif grouped := GROUPED.fullmatch(digits):
        groups = grouped[1] or ","
        digits = digits.replace(groups, "")
    marks = [sign for sign in digits if not sign.isdigit()]
    if len(marks) > 1 or not set(marks) <= {".", ","}:
        return None
    if marks and not ambiguous:
        decimal = marks[0]
    magnitude = float(digits.replace(",", ".") + (parsed["power"] or ""))
    signs = [
        parsed["minus"] == "-",
        parsed["sign"] == "-",
        parsed["behind"] == "-",
        bool(parsed["open"]),
    ]
    if sum(signs) > 1 or not math.isfinite(magnitude):
        return None
    return ParsedNumber(
        -magnitude if any(signs) else magnitude,
        (parsed["currency"] or parsed["unit"] or "").strip(),
        bool(parsed["limit"]),
        decimal,
        groups,
        ambiguous,
        footnote[0].strip() if footnote else "",
    )


@dataclass(frozen=True, slots=True)
class ColumnFormat:
    """The rules for parsing one column's text as numbers, such as its separators, unit and
    missing-value markers.

    `overrides` gives user-specified values for particular cell texts.
    """

    has_decimal_comma: bool
    is_number: bool = False
    """True for a numeric column, in which invalid cells are treated as missing."""
    is_code: bool = False
    """True if the digits are codes, such as the postcode 01067."""
    thousands: str = ""
    """Separators that mark thousands in ambiguous cells."""
    unit: str = ""
    sentinels: frozenset[float] = frozenset()
    """Numbers that represent missing values."""
    overrides: Mapping[str, float] = field(default_factory=dict)
    is_duration: bool = False
    """True if the cells are durations or times of day, which are converted to seconds."""
    has_hours: bool = False
    """True if two-part durations such as 7:45 are hours and minutes."""
    notes: tuple[str, ...] = ()
    """Notes to show the user if the column is read as durations."""
    missing_words: frozenset[str] = frozenset()
    """Cells that this file uses for missing values, in addition to MISSING. They also apply to
    categories and class labels.
    """
    flags: frozenset[str] = frozenset()
    """Suffixes that are ignored, such as H for a high result."""
    outliers: tuple[float, ...] = field(default=(), compare=False)
    """The gross outliers that the notes on the table report."""
    inferred_example: str = field(default="", compare=False)
    """A cell and its value, such as 1.476=1476, if other cells decided that its separator has an
    unusual meaning.
    """
    decimal: str = field(default="", compare=False)
    """The decimal mark, if the file shows one."""
    value_range: tuple[float, ...] = field(default=(), compare=False)
    """The lowest and the highest number that is not missing, if there is any."""

    def parse(self, cells: Sequence[str], *, is_target: bool = False) -> tuple[Floats, list[int]]:
        """Parse cells and return their values, with NaN where missing, and the indices of invalid
        cells.

        If `is_target` is True, unparsable text is invalid rather than missing, unless it is one of
        the markers in MISSING.
        """
        mark = "," if self.has_decimal_comma else "."
        invalid: list[int] = []
        if self.is_duration:
            values = None
        else:
            values = parse_plain_numbers(cells, "" if mark in self.thousands else mark)
        if values is None:
            values, invalid = (self._parse_durations if self.is_duration else self._parse_mixed)(
                cells, is_target
            )
        if self.missing_words:
            invalid = [i for i in invalid if cells[i] not in self.missing_words]
        if self.sentinels:
            values[np.isin(values, list(self.sentinels))] = math.nan
        if self.overrides:
            for i, cell in enumerate(cells):
                values[i] = self.overrides.get(cell, values[i])
            invalid = [i for i in invalid if cells[i] not in self.overrides]
        return values, invalid

    def _parse_durations(self, cells: Sequence[str], is_target: bool) -> tuple[Floats, list[int]]:
        """Parse cells such as 1:30:00 into seconds.

        Return the values and, for a target column, the indices of the cells that could not be
        parsed.
        """
        by_cell = {cell: parse_duration(cell, has_hours=self.has_hours) for cell in set(cells)}
        parsed = [by_cell[cell] for cell in cells]
        if is_target:
            invalid = [
                i
                for i, cell in enumerate(cells)
                if parsed[i] is None and cell.lower() not in MISSING
            ]
        else:
            invalid = []
        return np.array(parsed, dtype=np.float64), invalid

    def _parse_mixed(self, cells: Sequence[str], is_target: bool) -> tuple[Floats, list[int]]:
        """Parse cells that may contain units, separators or words, and return their numeric values
        and the indices of invalid cells.
        """
        if not self.is_number and all(
            parse_float(cell.replace(",", ".")) is None for cell in count_cells(cells)
        ):
            return np.full(len(cells), math.nan), list(range(len(cells)))
        if "." in self.thousands:
            parsed, invalid = [math.nan] * len(cells), list(range(len(cells)))
        else:
            parsed, invalid = parse_floats(cells, self.has_decimal_comma)
        if self.is_number and invalid:
            by_cell = {
                cell: self._parse_cell(cell, is_target) for cell in {cells[i] for i in invalid}
            }
            for i in invalid:
                parsed[i] = math.nan if (value := by_cell[cells[i]]) is None else value
            invalid = [i for i in invalid if by_cell[cells[i]] is None]
        return np.array(parsed, dtype=np.float64), invalid

    def _parse_cell(self, cell: str, is_target: bool) -> float | None:
        """Parse one cell as a number using the column's separators and unit.

        If it is invalid, return None in a target column and NaN (missing) in a feature column.
        """
        if unwrap_cell(cell).lower() in MISSING or cell in self.missing_words:
            return math.nan
        if (parsed := parse_formatted_number(cell)) is not None and parsed.unit in (
            self.unit,
            *self.flags,
        ):
            if parsed.ambiguous and parsed.ambiguous in self.thousands:
                return round(parsed.value * 1000.0)
            return parsed.value
        return None if is_target else math.nan

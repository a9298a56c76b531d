"""Incremental detection of one column's number format, unit and missing-value markers."""

from __future__ import annotations

import math
import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import chain
from typing import Final, NamedTuple

import msgspec
import numpy as np

from ...learning.encoded_dataset import MAX_VALUE, NumberConvention
from ...learning.measurement_units import looks_like_unit, lookup_unit
from ...learning.missing_value_codes import AUTOMATIC_CODES, CODES, LARGE_CODES, LOOSE_PROBE, NINES
from ...learning.stats.sufficient_statistics import Floats
from ...text.cell_text import MISSING, parse_float, unwrap_cell
from ...text.formatting import plural
from ...text.reading_doubt import DOUBTFUL_READING, WAITING_ROWS
from ...text.user_messages import UserMessage
from ..io.cells.durations import is_ambiguous_duration, parse_duration
from ..io.cells.fast_numbers import NumberCells, count_cells, parse_plain_numbers
from ..io.cells.number_formats import (
    AMBIGUOUS,
    CODE,
    FLAGS,
    NUMERIC_MISSING,
    TO_ASCII,
    ColumnFormat,
    ParsedNumber,
    parse_formatted_number,
)
from ..io.reading import ColumnKind, ColumnReading
from .column_types import IDENTIFIER_NAME
from .missing_codes import MissingCodeDetector
from .number_conventions import list_missing_codes, list_unusual_codes
from .outliers import ExtremeValues
from .override_notes import offer_value

MAX_INVALID_FRACTION: Final = 0.05
"""Maximum fraction of invalid cells in a numeric column. They are treated as missing; with more,
the column is text.
"""

MAX_LETTER_CODES: Final = 5
MIN_MEASUREMENTS: Final = 8
"""Up to this many distinct words are missing-value codes, however frequent, in a column with at
least this many distinct numbers.
"""

MEANINGFUL_WORDS: Final = frozenset({"none", "nil", "*", "**", "***", "****", "*****"})
"""Words that stand for a missing number but remain ordinary categories in the other columns."""

BOOLEANS: Final = {"true": 1.0, "false": 0.0}
"""The cells of a data frame's boolean column, which is numeric."""

LETTER_FLAG: Final = re.compile(r"[A-Za-z]{1,2}|[a-z](, ?[a-z])+")
"""Pattern for suffixes that may be quality flags or footnote letters."""

SCALE_SUFFIXES: Final = frozenset(
    {"k", "K", "m", "M", "B", "G", "bn", "mn", "h", "d", "w", "y", "g", "x"}
)
"""Letters that usually change a number's scale, as in 1.2k or 6m for months. They are flags only in
a column with several other flags.
"""

CODE_NAME: Final = re.compile(
    r"room|house|seat|bed|ward|class|code|num|(\b|_)(no|nr|apt)(\b|_)", re.IGNORECASE
)
"""Pattern for columns in which a letter after an integer is part of a code, as in room 12b."""

DOTTED_CODE: Final = re.compile(r"\d+\.[A-Z]{2}")
"""Pattern for codes such as 1.SP, whose point separates no decimals."""

FIRST_CELLS: Final = 1000
"""Number of leading cells used to determine a column's notation and whether it is text."""

MAX_EXAMPLES: Final = 3
"""Maximum number of example cells in a note."""

MIN_EVIDENCE_CELLS: Final = 3
MIN_EVIDENCE_SHARE: Final = 0.1
"""Cells decide how others are read if this many differ, or if they amount to this share of the
others. Fewer may be errors, such as one code that a logger repeats.
"""

USUAL_COUNT: Final = 8.0
"""A suspected code that is nearly always a count, so it gets a note but raises no doubt."""

WATCHABLE_CODES: Final = CODES | {LOOSE_PROBE}

AS_BEFORE: Final = ", as before, although other cells now suggest otherwise"

OTHER_MARK: Final = {".": ",", ",": "."}


@dataclass(slots=True)
class CellExamples:
    """Counts the table cells that share a property, such as being unparsable, and keeps a few
    examples to quote in warnings.
    """

    count: int = 0
    texts: list[str] = field(default_factory=list)

    def add(self, text: str, count: int = 1) -> None:
        self.count += count
        if len(self.texts) <= MAX_EXAMPLES and text not in self.texts:
            self.texts.append(text)

    def update(self, other: CellExamples) -> None:
        self.count += other.count
        for text in other.texts:
            self.add(text, 0)

    def outweighs(self, n_others: int) -> bool:
        """Return True if the cells are enough evidence to decide how `n_others` are read."""
        if len(self.texts) >= MIN_EVIDENCE_CELLS:
            return True
        return self.count > 0 and self.count >= MIN_EVIDENCE_SHARE * n_others

    def format_count(self, of: str = "row") -> str:
        return plural(self.count, of)

    def __str__(self) -> str:
        """Format the examples as a comma-separated list."""
        return ", ".join(self.texts[:MAX_EXAMPLES]) + (
            " …" if len(self.texts) > MAX_EXAMPLES else ""
        )


def _create_evidence() -> dict[str, CellExamples]:
    return {mark: CellExamples() for mark in OTHER_MARK}


class SeparatorReading(NamedTuple):
    """The meaning of the mark in a number such as 1,476. `reason` names the few cells that decided
    it, if there are any.
    """

    is_certain: bool
    is_thousands: bool
    reason: str = ""


@dataclass(slots=True)
class FileConventions:
    """The decimal separators and missing-value markers found in a file's unambiguous columns, used
    to interpret its ambiguous columns.
    """

    decimals: dict[str, CellExamples] = field(default_factory=_create_evidence)
    """The cells that show a mark to be the decimal separator."""
    stated_decimals: set[str] = field(default_factory=set)
    """The decimal separators that follow from the user's overrides."""
    words: set[str] = field(default_factory=set)
    codes: set[float] = field(default_factory=set)
    likely_groups: dict[str, CellExamples] = field(default_factory=dict)
    """The marks that probably separate thousands, judging by the integers beside them."""


@dataclass(slots=True)
class FormatDetector:
    """Incremental detector of one column's number format."""

    name: str
    has_semicolons: bool
    """True if the file is semicolon-delimited, which usually implies decimal commas."""
    overrides: Mapping[str, float]
    command: str
    kept_words: frozenset[str] = frozenset()
    """Cells that the user mapped to a category or class, and which are therefore not missing."""
    is_private: bool = False
    """True if the missing-value codes and flags are fixed, so that no row changes how another is
    read.
    """
    card_name: str = ""
    """The name under which the user maps the column's cells, if it is not `name`."""
    is_declared_number: bool = False
    """True if the column is read as numbers however many of its cells are invalid."""
    is_legacy: bool = False
    """True to let any single cell decide a format, as version 0.8 did."""
    is_new: bool = False
    """True for a numeric column of rows to predict or score, which bad cells cannot make text."""
    training: NumberConvention | None = None
    """The convention of the training rows, which settles what these cells leave ambiguous."""
    stored: ColumnReading = field(default_factory=ColumnReading)
    """The entries that earlier rows have settled. They take precedence over these cells."""

    dataset_command: str = ""
    """The command that takes a mapping for the whole dataset as its next argument."""

    holds_back: bool = False
    """True if the rows with a code in `stored.waiting` are left out."""

    stored_counts: Counter[float] = field(default_factory=Counter)
    """The number of cells with each of the `watched_codes`, even if it lies among the others."""

    is_text: bool = False
    codes: CellExamples = field(default_factory=CellExamples)
    """The cells that have the form of a code, such as 007."""
    values: MissingCodeDetector = field(default_factory=MissingCodeDetector)
    ambiguous_values: MissingCodeDetector = field(default_factory=MissingCodeDetector)
    """Values such as 1.476, which are kept apart until their scale is known."""
    extremes: ExtremeValues = field(default_factory=ExtremeValues)
    ambiguous_extremes: ExtremeValues = field(default_factory=ExtremeValues)
    distinct_numbers: set[float] = field(default_factory=set)
    distinct_words: set[str] = field(default_factory=set)
    """The first few distinct numbers and invalid cells."""
    missing_words: set[str] = field(default_factory=set)
    units: Counter[str] = field(default_factory=Counter)
    """Count of numbers per unit, with "" for no unit."""
    examples: dict[str, str] = field(default_factory=dict)
    """The first cell with each unit."""
    missing: CellExamples = field(default_factory=CellExamples)
    invalid: CellExamples = field(default_factory=CellExamples)
    durations: CellExamples = field(default_factory=CellExamples)
    """Durations and times of day, both of which convert to seconds."""
    has_clear_parts: bool = False
    """True if an unambiguous duration or a user override decides between h:mm and m:ss."""
    has_hours: bool = False
    limits: CellExamples = field(default_factory=CellExamples)
    annotated: CellExamples = field(default_factory=CellExamples)
    footnotes: set[str] = field(default_factory=set)
    """The first few footnote marks, with "" for numbers that have none."""
    stated_marks: dict[str, bool] = field(default_factory=dict)
    """The separators whose meaning the user has stated, with True for a thousands separator."""
    decimal_cells: dict[str, CellExamples] = field(default_factory=_create_evidence)
    grouped_cells: dict[str, CellExamples] = field(default_factory=_create_evidence)
    """The cells in which a mark clearly separates decimals and thousands, respectively."""
    ambiguous: dict[str, str] = field(default_factory=dict)
    """Marks that could be thousands or decimal separators, each with its first example."""
    hundreds: CellExamples = field(default_factory=CellExamples)
    thousands: CellExamples = field(default_factory=CellExamples)
    """The integers without separators of three digits and of four or more, respectively."""

    @property
    def is_code(self) -> bool:
        return self.codes.count > 0

    @property
    def watched_codes(self) -> tuple[float, ...]:
        return tuple({LOOSE_PROBE, *self.stored.missing, *self.stored.waiting})

    @property
    def decimals(self) -> set[str]:
        """The marks that separate decimals in any cell, or according to the user."""
        seen = {mark for mark, cells in self.decimal_cells.items() if cells.count}
        return seen | {mark for mark, is_thousands in self.stated_marks.items() if not is_thousands}

    def add(self, cells: Sequence[str]) -> None:
        """Update the evidence for the column's number format with a batch of cells.

        Once the column is found to be mostly text, later batches are ignored.
        """
        if not self.units and len(cells) > FIRST_CELLS:
            self.add(cells[:FIRST_CELLS])
            cells = cells[FIRST_CELLS:]
        has_no_notation = self.is_new and isinstance(cells, NumberCells)
        if self.is_text or ((self.units or has_no_notation) and self._add_plain(cells)):
            return
        for cell, count in count_cells(cells).items():
            self._add(cell, count)
        if not (self.is_declared_number or self.is_new):
            self.is_text = (
                self.invalid.count > self.units.total() + self.durations.count
                and not self.has_letter_codes
            )

    def _add_plain(self, cells: Sequence[str]) -> bool:
        """Try the fast path of number format detection, which handles a batch of only plain numbers
        and empty cells.

        Return False, with no effect, for any other batch.
        """
        expects_comma = self.has_semicolons or (self.training and self.training.decimal == ",")
        known = self.decimals if expects_comma else self.decimals | {"."}
        values = parse_plain_numbers(cells, min(known) if len(known) == 1 else "")
        if values is None:
            return False
        values = values[values == values]
        self.units[""] += len(values)
        self.values.add_array(values)
        self.extremes.add_array(values)
        for code in self.watched_codes:
            self.stored_counts[code] += int(np.count_nonzero(values == code))
        return True

    def _add(self, cell: str, count: int) -> None:
        if cell in self.overrides:
            return
        if self.is_declared_number and cell.lower() in BOOLEANS:
            return
        written, cell = cell, unwrap_cell(cell)
        if cell.lower() in NUMERIC_MISSING:
            if cell.lower() not in MISSING:
                self.missing.add(cell, count)
                self.missing_words |= set() if cell.lower() in MEANINGFUL_WORDS else {written}
            return
        is_code = CODE.fullmatch(cell) is not None
        found = parse_formatted_number(cell) or (ParsedNumber(0.0) if is_code else None)
        if found is None:
            is_duration = parse_duration(cell) is not None
            (self.durations if is_duration else self.invalid).add(cell, count)
            if len(self.distinct_words) <= MAX_LETTER_CODES:
                self.distinct_words.add(written)
            self.has_clear_parts = self.has_clear_parts or (
                is_duration and not is_ambiguous_duration(cell)
            )
            return
        if is_code:
            self.codes.add(cell, count)
        self.units[found.unit] += count
        self.examples.setdefault(found.unit, cell)
        if found.decimal:
            self.decimal_cells[found.decimal].add(cell, count)
        if found.groups in self.grouped_cells:
            self.grouped_cells[found.groups].add(cell, count)
        if found.is_limit:
            self.limits.add(cell, count)
        if found.footnote:
            self.annotated.add(cell, count)
        if len(self.footnotes) < 2:
            self.footnotes.add(found.footnote)
        if found.ambiguous:
            self.ambiguous.setdefault(found.ambiguous, cell)
            self.ambiguous_values.add(found.value, count)
            self.ambiguous_extremes.add(found.value)
        else:
            self.values.add(found.value, count)
            self.extremes.add(found.value)
            if found.value in WATCHABLE_CODES:
                self.stored_counts[found.value] += count
        if abs(found.value) >= 100 and not (found.ambiguous or found.decimal or found.groups):
            (self.hundreds if abs(found.value) < 1000 else self.thousands).add(cell, count)
        if len(self.distinct_numbers) < MIN_MEASUREMENTS:
            self.distinct_numbers.add(found.value)

    def apply_overrides(self) -> None:
        """Infer the whole column's notation from the value that the user gave for one ambiguous
        cell.

        For example, 1,476=1476 makes the comma a thousands separator, even if this file does not
        contain that cell.
        """
        for cell, value in self.overrides.items():
            if (
                is_ambiguous_duration(cell)
                and value
                in (short := parse_duration(cell), long := parse_duration(cell, has_hours=True))
                and short != long
            ):
                self.has_clear_parts, self.has_hours = True, value == long
            if (found := parse_formatted_number(cell)) is not None and found.ambiguous:
                self.stated_marks[found.ambiguous] = value != found.value

    @property
    def flags(self) -> frozenset[str]:
        """The suffixes to ignore when parsing this column's numbers, such as H and L for high and
        low laboratory results.
        """
        stored = self.stored.is_flag
        settled = {suffix for suffix, is_flag in stored.items() if is_flag}
        return self._infer_flags().difference(stored) | settled

    def _infer_flags(self) -> frozenset[str]:
        if self.is_private:
            if self._most_frequent_unit in {"", *FLAGS} and not self._is_litres:
                return FLAGS
            return frozenset()
        letters = {suffix for suffix in self.units if LETTER_FLAG.fullmatch(suffix)}
        if (
            not letters
            or not self.units[""]
            or len(self.distinct_numbers) < MIN_MEASUREMENTS
            or self._is_litres
        ):
            return frozenset()
        if self._most_frequent_unit not in {"", *FLAGS}:
            return frozenset()
        is_named_code = CODE_NAME.search(self.name) or IDENTIFIER_NAME.search(self.name)
        if (
            is_named_code
            and not self.decimals
            and any(self.examples[suffix].isalnum() for suffix in letters)
        ):
            return frozenset()
        flags = {
            suffix
            for suffix in letters
            if suffix in FLAGS or len(suffix) == 1 or not looks_like_unit(suffix)
        }
        if len(flags - SCALE_SUFFIXES) < 2:
            flags -= SCALE_SUFFIXES
        return frozenset(flags)

    @property
    def _most_frequent_unit(self) -> str:
        return max(self.units, key=self.units.__getitem__, default="")

    @property
    def _is_litres(self) -> bool:
        return self._most_frequent_unit == "L" and "H" not in self.units

    @property
    def n_valid(self) -> int:
        """The count of numeric cells that have the column's usual unit of measurement or an
        ignorable suffix, such as H for "high".
        """
        return sum(self.units[suffix] for suffix in {self.unit, *self.flags})

    @property
    def unit(self) -> str:
        """The unit of the earlier rows, or else the most frequent one."""
        if self.stored.unit is not None:
            return self.stored.unit
        return "" if self.flags else self._most_frequent_unit

    @property
    def n_invalid(self) -> int:
        """The number of cells that are not numbers, or whose unit of measurement differs from the
        column's most frequent one.
        """
        return self.invalid.count + self.durations.count + self.units.total() - self.n_valid

    @property
    def has_letter_codes(self) -> bool:
        """True if the column is numeric apart from a few distinct words, such as NI or M, that
        stand in for missing measurements.
        """
        if (
            len(self.distinct_words) > MAX_LETTER_CODES
            or len(self.distinct_numbers) < MIN_MEASUREMENTS
            or self.is_code
        ):
            return False
        return not any(letter.isdigit() for word in self.distinct_words for letter in word)

    @property
    def has_code_suffix(self) -> bool:
        """True if the column's values are alphanumeric codes, such as 11AB or 384PP_AQ, rather than
        numbers followed by a unit of measurement.
        """
        unit = self.unit
        if (
            not unit[:1].isalpha()
            or looks_like_unit(unit)
            or not self.examples[unit].removesuffix(unit).isdecimal()
        ):
            return False
        return (
            "_" in unit
            or IDENTIFIER_NAME.search(self.name) is not None
            or len(self.distinct_numbers) == 1 < self.units[unit]
        )

    @property
    def has_dotted_codes(self) -> bool:
        """True if all cells are codes such as 1.SP. Measurements, which a meter may write as 5.MG,
        have a known unit, more values or a fraction.
        """
        numbers = self.distinct_numbers
        if self.n_invalid or len(numbers) >= MIN_MEASUREMENTS or any(n % 1 for n in numbers):
            return False
        cells = self.decimal_cells["."]
        are_all = cells.count == self.units.total() > 0 and lookup_unit(self.unit) is None
        return are_all and all(map(DOTTED_CODE.fullmatch, cells.texts))

    @property
    def is_number(self) -> bool:
        """True if nearly all non-missing cells are numbers with the same unit."""
        if self.is_declared_number:
            return True
        if self.stored.kind == "duration":
            return False
        if self.is_new and self.units.total() > self.durations.count:
            return BOOLEANS.keys().isdisjoint(map(str.lower, self.distinct_words))
        if (
            len(self.footnotes) > 1
            and len(self.distinct_numbers) < MIN_MEASUREMENTS
            and self.annotated.count > MIN_MEASUREMENTS
        ):
            return False  # The marks distinguish categories, such as 1 (a) and 1 (b).
        count = self.n_valid
        n_invalid = self.n_invalid - (self.invalid.count if self.has_letter_codes else 0)
        return (
            not self.is_text
            and self.limits.count * 2 <= count
            and n_invalid <= MAX_INVALID_FRACTION * (n_invalid + count)
        )

    @property
    def is_duration(self) -> bool:
        """True if nearly all non-missing cells are durations or times of day."""
        if self.is_new:
            return self.durations.count > self.units.total()
        if self.stored.kind == "number":
            return False
        others = self.invalid.count + self.units.total()
        return self.durations.count > 0 and others <= MAX_INVALID_FRACTION * (
            others + self.durations.count
        )

    @property
    def kind(self) -> ColumnKind | None:
        """The kind of these cells, or None if all are missing."""
        if self.is_duration:
            return "duration"
        if not self.is_number:
            return "text"
        return "number" if self.units.total() else None

    def _merge_values(self, file: FileConventions) -> MissingCodeDetector:
        """Return the range and the codes of all numbers, including those such as 1.476."""
        values = replace(self.values, codes=self.values.codes.copy())
        ambiguous = self.ambiguous_values
        if any(self._classify_separator(mark, file).is_thousands for mark in self.ambiguous):
            scale = 1000.0
        else:
            scale = 1.0
        ends = {ambiguous.low, ambiguous.inner_low, ambiguous.inner_high, ambiguous.high}
        for value in filter(math.isfinite, (*ends, *ambiguous.codes)):
            values.add(round(scale * value, 3), ambiguous.codes.get(value, 0))
        values.count = self.values.count + ambiguous.count
        return values

    def classify_codes(self, file: FileConventions) -> tuple[list[float], list[float]]:
        """Return two lists of the column's suspected missing-value codes, such as -999: those
        treated as missing and those only reported.

        Numbers whose meaning the user has specified are omitted.
        """
        values = self._merge_values(file)
        explained = {*self.overrides.values(), *self._find_declared_codes()}
        missing, doubtful = self._judge_codes(values, file)
        # Earlier rows keep their values, so a new verdict on one of their codes can only ask.
        suspected = {*missing, *doubtful, *self.stored.waiting}
        settled = {*set(missing).difference(self.stored.measured), *self.stored.missing}
        return sorted(settled - explained), sorted(suspected - settled - explained)

    def _judge_codes(
        self, values: MissingCodeDetector, file: FileConventions
    ) -> tuple[list[float], list[float]]:
        if self.training is None and self._is_evidence(self.codes, values.count):
            return [], []
        missing, doubtful = values.classify(file.codes)
        if not self.is_legacy:
            missing = sorted({*missing, *values.list_hidden_codes(file.codes)})
            doubtful = [code for code in doubtful if code not in missing]
        if self.training is not None:
            low, high = self.training.low, self.training.high
            settled = list_missing_codes(self.training).intersection(values.codes)
            missing = sorted(settled.union(code for code in missing if not low <= code <= high))
            doubtful = [code for code in doubtful if not (low <= code <= high or code in missing)]
        unusual = list_unusual_codes(values.codes, *self.values.plausible)
        doubtful = sorted({*doubtful, *unusual}.difference(missing))
        if IDENTIFIER_NAME.search(self.name):
            doubtful = []  # Identifiers have gaps.
        return missing, doubtful

    def list_questioned_codes(self, file: FileConventions) -> list[float]:
        """Return the numbers in this column about which the owner must be asked."""
        if self.is_duration or not self.is_number or self.has_dotted_codes:
            return []
        missing, doubtful = self.classify_codes(file)
        codes = [code for code in missing if code not in AUTOMATIC_CODES]
        n_distinct = len(self.distinct_numbers)
        codes += [
            c for c in doubtful if c in self.stored.waiting or not _is_ordinary(c, n_distinct)
        ]
        answered = set(map(parse_float, self.overrides))
        return [code for code in codes if self._count_code(code) and code not in answered]

    def list_waiting_codes(self, file: FileConventions) -> list[float]:
        """Return the numbers whose rows wait, because the owner has not said what they mean."""
        if not self.stored.waiting:
            return []
        return [code for code in self.list_questioned_codes(file) if code in self.stored.waiting]

    def _count_code(self, code: float) -> int:
        count = max(self.values.codes[code], self.stored_counts[code])
        is_settled = code in self.stored.missing or code in self.stored.waiting
        return count or (0 if is_settled else self.ambiguous_values.codes.total())

    def extend_reading(self, file: FileConventions, *, are_rows_new: bool) -> ColumnReading:
        """Return the stored entries, and one for each kind of cell that no earlier row has held.

        If `are_rows_new`, no work has read such cells yet, so those in question wait.
        """
        kind = self.stored.kind or self.kind
        words = tuple(sorted(self._list_words(file)))
        stored = msgspec.structs.replace(self.stored, kind=kind, words=words)
        if self.kind != "number":
            return stored
        missing, _ = self.classify_codes(file)
        present = {*self._merge_values(file).codes, *(+self.stored_counts)}
        questioned = set(self.list_questioned_codes(file))
        questioned.update({LOOSE_PROBE}.intersection(self._find_outliers(file, 1.0)))
        new = questioned.difference(stored.missing, stored.measured) if are_rows_new else ()
        # A small number such as 0 may have stood apart only while the log was short. Its rows were
        # never read otherwise, so admitting them changes no value.
        suspected = chain(*self._judge_codes(self._merge_values(file), file))
        cleared = set(stored.measured).difference(suspected, LARGE_CODES, [LOOSE_PROBE])
        marks = {mark: self._classify_separator(mark, file).is_thousands for mark in self.ambiguous}
        flags = self.flags
        return msgspec.structs.replace(
            stored,
            unit=self.unit,
            is_thousands=marks | stored.is_thousands,
            is_flag={suffix: suffix in flags for suffix in self.units if suffix} | stored.is_flag,
            missing=tuple(sorted({*stored.missing, *missing})),
            measured=tuple(
                sorted({*stored.measured, *present}.difference(stored.missing, missing))
            ),
            waiting=tuple(sorted({*stored.waiting, *new} - cleared)),
        )

    def drop_misfits(self, file: FileConventions) -> None:
        """Forget the stored entries that these cells contradict, because the file was replaced."""
        stored = self.stored
        self.stored = msgspec.structs.replace(stored, kind=None, words=())
        if self.kind not in (None, stored.kind):
            stored = self.stored
        marks = {}
        for mark, is_thousands in stored.is_thousands.items():
            inferred = self._infer_separator(mark, file)
            if not inferred.is_certain or inferred.is_thousands == is_thousands:
                marks[mark] = is_thousands
        values = self._merge_values(file)
        is_same_unit = not self.units.total() or self.units[stored.unit or ""] > 0
        apart = [code for code in self.watched_codes if not values.low <= code <= values.high]
        self.stored = msgspec.structs.replace(
            stored,
            unit=stored.unit if is_same_unit else None,
            is_thousands=marks,
            is_flag=stored.is_flag if is_same_unit else {},
            missing=tuple(code for code in stored.missing if code in apart),
            measured=tuple(
                code for code in stored.measured if not self._is_certain_code(code, file)
            ),
            waiting=tuple(code for code in stored.waiting if code in apart),
        )

    def _is_certain_code(self, code: float, file: FileConventions) -> bool:
        if code not in AUTOMATIC_CODES:
            return False
        return code in self._judge_codes(self._merge_values(file), file)[0]

    def _list_words(self, file: FileConventions) -> set[str]:
        """Return the words that are missing when the cells are read as categories.

        A column of text may have held any word as a category, so its list is never extended.
        """
        kind = self.stored.kind or self.kind
        if kind == "number":
            return self.missing_words.union(self.stored.words)
        return file.words if self.stored.kind is None and kind == "text" else set(self.stored.words)

    def _find_declared_codes(self) -> set[float]:
        """Return the numbers that the user declared to mean "missing" in this column.

        They are parsed, so declaring "0" also covers "0.0".
        """
        numbers = (
            parse_formatted_number(cell) for cell, value in self.overrides.items() if value != value
        )
        return {
            number.value
            for number in numbers
            if number and not number.ambiguous and not number.is_limit
        }

    def build_format(self, file: FileConventions, notes: list[str]) -> ColumnFormat:
        """Return the column's inferred number format, and append explanations of any ambiguous
        decisions to `notes` for the user.
        """
        declared = {cell for cell, value in self.overrides.items() if value != value}
        if self.is_duration:
            found = tuple(self._describe_durations())
            return ColumnFormat(
                self.has_semicolons,
                unit="s",
                overrides=self.overrides,
                is_duration=True,
                has_hours=self.has_hours,
                notes=found,
            )
        if not self.is_number:
            inferred = self._list_words(file) | {f"{code:.12g}" for code in self.stored.missing}
            words = frozenset((inferred - self.kept_words) | declared)
            return ColumnFormat(
                self.has_semicolons,
                sentinels=frozenset(self.stored.missing).difference(self.overrides.values()),
                overrides=self.overrides,
                missing_words=words,
            )
        thousands = ""
        inferred_example = ""
        for mark, example in self.ambiguous.items():
            is_certain, is_thousands, reason = self._classify_separator(mark, file)
            thousands += mark if is_thousands else ""
            digits = AMBIGUOUS.findall(example.translate(TO_ASCII))[0]
            as_integer = digits.replace(mark, "")
            as_decimal = digits.replace(mark, ".")
            taken, other = (as_integer, as_decimal) if is_thousands else (as_decimal, as_integer)
            if not is_certain:
                statement = f"{self.name}: {digits} was read as {taken}{reason}."
                # The decimal mark that goes with the file's delimiter needs no confirmation.
                is_usual = not is_thousands and mark == ("," if self.has_semicolons else ".")
                is_disputed = reason == AS_BEFORE
                reading = None if is_usual and not is_disputed else taken
                cause = DOUBTFUL_READING if reading and mark in self.stored.is_thousands else None
                notes.append(
                    self._offer(statement, f"is {other}", digits, other, reading, cause=cause)
                )
            if (
                is_thousands != (mark == "," and not self.has_semicolons)
                and mark not in self.stated_marks
            ):
                inferred_example = f"{digits}={taken}"
        codes = self._select_codes(file, [] if self.has_dotted_codes else notes)
        outliers = self._find_outliers(file, 1000.0 if thousands else 1.0)
        for value in outliers:
            text = f"{value:.15g}"
            start = f"{self.name}: {text} stands apart from all other values"
            statement = f"{start} but was read as a number."
            reading = text if value == LOOSE_PROBE else None
            cause = DOUBTFUL_READING if reading and value in self.stored.measured else None
            notes.append(self._offer(statement, "means missing", text, "NA", reading, cause=cause))
        notes += [
            UserMessage(note, column=self.card_name or self.name) for note in self._describe_words()
        ]
        has_comma = "," not in thousands and ("," in self.decimals or self.has_semicolons)
        sentinels = frozenset({*codes, *self._find_declared_codes()})
        if self.training is not None and not self.is_private:
            # A code is not counted while it lies between other values.
            sentinels |= set(self.training.codes).difference(self.overrides.values())
        inferred = {
            *(self.missing_words if self.units else ()),
            *self.stored.words,
            *(f"{code:.12g}" for code in codes),
        }
        if self.stored.kind == "text":
            inferred = set(self.stored.words)
        is_code = (self.is_code or self.has_code_suffix) and not self.decimals
        is_code = is_code or self.has_dotted_codes
        words = frozenset((inferred - self.kept_words) | declared)
        form = ColumnFormat(
            has_comma, True, is_code, thousands, self.unit, sentinels, self.overrides
        )
        return replace(
            form,
            missing_words=words,
            flags=self.flags,
            outliers=outliers,
            inferred_example=inferred_example,
            decimal=self._find_decimal_mark(file),
            value_range=self._find_range(file, sentinels),
        )

    def _find_decimal_mark(self, file: FileConventions) -> str:
        mark = next(iter(self.ambiguous), ",")
        reading = self._classify_separator(mark, file)
        if not (self.ambiguous or reading.is_certain):
            return ""
        return OTHER_MARK[mark] if reading.is_thousands else mark

    def _find_range(self, file: FileConventions, sentinels: frozenset[float]) -> tuple[float, ...]:
        values = self._merge_values(file)
        candidates = {values.low, values.high, *values.codes, *self.overrides.values()}
        measured = list(filter(math.isfinite, candidates - sentinels))
        return (min(measured), max(measured)) if measured else ()

    def _find_outliers(self, file: FileConventions, scale: float) -> tuple[float, ...]:
        """Return the values that lie far from all others and are neither suspected missing-value
        codes nor confirmed by the user.

        `scale` is the factor that converts values such as 1.476 to what they mean in this column.
        """
        if self.is_code or IDENTIFIER_NAME.search(self.name):
            return ()
        missing, doubtful = self.classify_codes(file)
        extremes = self.extremes.merge(self.ambiguous_extremes, scale)
        outliers = extremes.find_outliers({*missing, *doubtful, *self._find_declared_codes()})
        if self.is_new:  # A larger number counts as missing there.
            outliers = [value for value in outliers if abs(value) <= MAX_VALUE]
        return tuple(value for value in outliers if value not in self.overrides.values())

    def _select_codes(self, file: FileConventions, notes: list[str]) -> list[float]:
        """Return the numeric codes, such as -999, to treat as missing automatically, and append
        messages about them to `notes`.
        """
        codes, doubtful = self.classify_codes(file)
        if not self.is_private:
            notes += self._describe_codes(codes, doubtful, self.list_questioned_codes(file))
            return codes
        suspected = {*codes, *doubtful}
        others = sorted(suspected - NINES)
        questioned = [c for c in others if not _is_ordinary(c, len(self.distinct_numbers))]
        notes += self._describe_codes(sorted(suspected & NINES), others, questioned)
        return sorted(NINES - set(self.overrides.values()))

    def _describe_codes(
        self, missing: Sequence[float], doubtful: Sequence[float], questioned: Sequence[float]
    ) -> Iterator[str]:
        """Yield a note for the user on each suspected missing-value code, such as -999, with the
        command that changes how it is read.
        """
        for code in (*missing, *doubtful):
            text = f"{code:.12g}"
            count = self._count_code(code)
            if not count:
                continue
            cells = plural(count, "cell")
            start = f"{self.name}: {text} stands apart from all other values"
            cause = None
            if code in questioned and code in self.stored.waiting:
                cause = WAITING_ROWS
            elif code in questioned and code in (*self.stored.missing, *self.stored.measured):
                cause = DOUBTFUL_READING
            if code in missing:
                statement = f"{start} and counts as missing ({cells})."
            else:
                statement = f"{start} but was read as a number ({cells})."
            if cause == WAITING_ROWS and self.holds_back:
                statement = f"{start} ({cells}). Its rows wait for an answer."
            if code not in missing:
                if self.is_new:  # The user of a model file may have no task to map.
                    statement += " An empty cell would count as missing."
                reading = text if code in questioned else None
                yield self._offer(statement, "means missing", text, "NA", reading, cause=cause)
            elif code in questioned and not self.is_new:
                yield self._offer(statement, "was measured", text, text, "NA", True, cause=cause)
            else:
                yield self._offer(statement, "was measured", text, text)

    def _describe_words(self) -> Iterator[str]:
        """Yield notes on the cells of a numeric column that are not plain numbers."""
        flags = self.flags
        flagged = [cell for unit, cell in self.examples.items() if unit in flags]
        other_units = [
            cell for unit, cell in self.examples.items() if unit not in (self.unit, *flags)
        ]
        invalid = [*self.invalid.texts, *self.durations.texts, *other_units]
        n_flagged = sum(self.units[flag] for flag in flags) + self.annotated.count
        for texts, count, outcome in (
            (self.missing.texts, self.missing.count, "counts as missing"),
            (invalid, self.n_invalid, "does not match the number format and counts as missing"),
            (self.limits.texts, self.limits.count, "counts as the number at the limit"),
            ([*flagged, *self.annotated.texts], n_flagged, "counts as the number without its flag"),
        ):
            if texts:
                yield f"{self.name}: {_format_examples(texts)} {outcome} ({plural(count, 'cell')})."

    def _describe_durations(self) -> Iterator[str]:
        """Yield notes on ambiguous, missing and invalid durations."""
        if not self.has_clear_parts:
            cell = next(
                (text for text in self.durations.texts if parse_duration(text)),
                self.durations.texts[0],
            )
            short = f"{parse_duration(cell, has_hours=False):.0f}"
            long = f"{parse_duration(cell, has_hours=True):.0f}"
            yield self._offer(
                f"{self.name}: {cell} was read as {short} seconds.", f"is {long}", cell, long, short
            )
        if self.missing.count:
            yield f"{self.name}: {_format_examples(self.missing.texts)} counts as missing ({plural(self.missing.count, 'cell')})."
        if others := self.invalid.count + self.units.total():
            texts = [*self.invalid.texts, *self.examples.values()]
            yield f"{self.name}: {_format_examples(texts)} is not a duration and counts as missing ({plural(others, 'cell')})."

    def add_conventions(self, file: FileConventions) -> None:
        """Add the evidence of a numeric column to that of its file."""
        for mark, other in OTHER_MARK.items():
            file.decimals[mark].update(self.decimal_cells[mark])
            file.decimals[mark].update(self.grouped_cells[other])
        for mark, is_thousands in self.stated_marks.items():
            file.stated_decimals.add(OTHER_MARK[mark] if is_thousands else mark)
        file.words |= self.missing_words if self.units else set()
        n_ambiguous = self.ambiguous_values.count
        has_decimals = any(self._is_evidence(c, n_ambiguous) for c in self.decimal_cells.values())
        has_decimals = has_decimals or not all(self.stated_marks.values())
        min_ambiguous = min(MIN_EVIDENCE_CELLS, MIN_EVIDENCE_SHARE * self.hundreds.count)
        has_several = self.is_legacy or n_ambiguous >= min_ambiguous
        if self._continues_integers and has_several and not has_decimals:
            file.likely_groups |= dict.fromkeys(self.ambiguous, self.hundreds)

    def _is_evidence(self, cells: CellExamples, n_others: int) -> bool:
        return cells.outweighs(0 if self.is_legacy else n_others)

    @property
    def _continues_integers(self) -> bool:
        """True if the integers without a mark stop below 1,000, which suggests that a mark groups
        the digits of the larger ones.
        """
        n_ambiguous = self.ambiguous_values.count
        has_hundreds = self._is_evidence(self.hundreds, n_ambiguous)
        return has_hundreds and not self._is_evidence(self.thousands, n_ambiguous)

    def _classify_separator(self, mark: str, file: FileConventions) -> SeparatorReading:
        """Decide what the comma or point in a number such as 1,476 separates.

        The owner's answers take precedence, followed by the earlier rows of the dataset.
        """
        inferred = self._infer_separator(mark, file)
        is_thousands = self.stored.is_thousands.get(mark, inferred.is_thousands)
        decimal = OTHER_MARK[mark] if inferred.is_thousands else mark
        is_stated = mark in self.stated_marks or decimal in file.stated_decimals
        if is_stated or is_thousands == inferred.is_thousands:
            return inferred
        if inferred == SeparatorReading(False, mark == "," and not self.has_semicolons):
            return SeparatorReading(True, is_thousands)  # These cells hold no evidence.
        return SeparatorReading(False, is_thousands, AS_BEFORE)

    def _infer_separator(self, mark: str, file: FileConventions) -> SeparatorReading:
        """Infer the meaning of a mark from the training rows, or else from this column, the other
        columns and the convention for the file's delimiter.
        """
        if mark in self.stated_marks:
            return SeparatorReading(True, self.stated_marks[mark])
        if self.training is not None and self._follows_training(self.training, mark, file):
            return SeparatorReading(True, mark != self.training.decimal)
        is_usual = mark == "," and not self.has_semicolons
        other = OTHER_MARK[mark]
        n_ambiguous = self.ambiguous_values.count
        if self._is_evidence(self.grouped_cells[mark], n_ambiguous):
            return self._build_reading(self.grouped_cells[mark], True, is_usual=is_usual)
        for cells, stated in ((self.decimal_cells, set()), (file.decimals, file.stated_decimals)):
            n_others = n_ambiguous + cells[mark].count + cells[other].count
            decimals = stated | {each for each in cells if self._is_evidence(cells[each], n_others)}
            if len(decimals) == 1:
                [decimal] = decimals
                return self._build_reading(cells[decimal], decimal == other, is_usual=is_usual)
        integers = self.hundreds if self._continues_integers else file.likely_groups.get(mark)
        if integers is not None:
            reading = self._build_reading(integers, True, is_usual=is_usual)
            return reading._replace(is_certain=is_usual)
        return SeparatorReading(False, is_usual)

    def _follows_training(
        self, training: NumberConvention, mark: str, file: FileConventions
    ) -> bool:
        """Return True unless the file's delimiter or its clear cells show that `mark` has another
        meaning than in the training rows.
        """
        has_other_delimiter = training.has_semicolons != self.has_semicolons
        if training.decimal not in OTHER_MARK or (has_other_delimiter and mark != training.decimal):
            return False
        contrary = file.decimals[OTHER_MARK[training.decimal]]
        is_several = len(contrary.texts) >= MIN_EVIDENCE_CELLS
        is_evidence = is_several or contrary.count > self.ambiguous_values.count
        return not is_evidence or contrary.count <= file.decimals[training.decimal].count

    def _build_reading(
        self, evidence: CellExamples, is_thousands: bool, *, is_usual: bool
    ) -> SeparatorReading:
        """Return a reading, which is doubtful if a few cells overrule the convention for many."""
        is_few = 0 < len(evidence.texts) <= MAX_EXAMPLES < self.ambiguous_values.count
        if is_few and is_thousands != is_usual:
            return SeparatorReading(False, is_thousands, f" because of {evidence}")
        return SeparatorReading(True, is_thousands)

    def _offer(
        self,
        statement: str,
        alternative: str,
        cell: str,
        meaning: str,
        reading: str | None = None,
        likely: bool | None = None,
        *,
        cause: str | None = None,
    ) -> str:
        """Return a note with which the user can specify how a value in this column is
        interpreted. `offer_value` explains the arguments. A question about a stored entry has a
        `cause`, and is answered for the whole dataset.
        """
        note = offer_value(
            statement,
            alternative,
            self.command if cause is None else self.dataset_command,
            self.card_name or self.name,
            cell,
            meaning,
            reading,
            likely=likely,
            local_column=None if cause is None else self.name,
        )
        note.cause = cause
        return note


def _format_examples(texts: Sequence[str]) -> str:
    return ", ".join(repr(text[:40]) for text in texts[:MAX_EXAMPLES]) + (
        " …" if len(texts) > MAX_EXAMPLES else ""
    )


def _is_ordinary(code: float, n_distinct: int) -> bool:
    """Return True if a suspected code is so often a real value that it raises no doubt."""
    # On a scale of a few values, such as doses or visits, 0 is one more level.
    return code == USUAL_COUNT or (code == 0.0 and n_distinct < MIN_MEASUREMENTS)


def find_column_codes(values: Floats) -> list[float]:
    """Return the numbers that a file's reader would take for missing values, or ask about."""
    values = values[np.isfinite(values)]
    detector = MissingCodeDetector()
    detector.add_array(values)
    missing, doubtful = detector.classify()
    return missing + [code for code in doubtful if not _is_ordinary(code, len(np.unique(values)))]

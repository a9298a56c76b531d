"""Streaming statistics, type inference and warnings for a single column."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import takewhile
from shlex import quote
from typing import Final

import numpy as np
from numpy.typing import NDArray

from protocol.cards.tasks import MAX_CLASSES

from ...learning.encoded_dataset import MAX_VALUE
from ...learning.errors import DataError
from ...text.cell_text import MISSING, parse_float, unwrap_cell
from ...text.user_messages import UserMessage
from ..dates.date_coverage import Placeholders
from ..dates.date_formats import TIME_NAME, DateFormat, DateFormatDetector
from ..io.cells.cell_type_detection import SUMMARY_LABEL, TOTAL_LABEL
from ..io.cells.durations import DURATION_NAME
from ..io.cells.fast_numbers import count_cells
from ..io.cells.number_formats import ColumnFormat
from ..io.delimited.tokenizer import Block
from ..io.table import Table, quote_cell
from ..mapping.class_label_mapping import class_key
from .column_format_detector import MAX_INVALID_FRACTION
from .column_types import (
    CATEGORICAL_TYPES,
    CATEGORY,
    DATE,
    DURATION,
    IDENTIFIER,
    IDENTIFIER_NAME,
    MIN_CATEGORY_ROWS,
    NUMBER,
    NUMERIC_TYPES,
    TEXT,
    YES_NO,
    count_frequent_categories,
    group_spellings,
    infer_text_type,
)
from .high_cardinality_categories import select_tree_categories
from .override_notes import offer_kind
from .preview_histogram import StreamingHistogram

MAX_INTEGER_CLASSES: Final = 10
"""Maximum number of distinct integers treated as class labels. Ten covers the digits; more suggest
a count.
"""

ROWS_PER_CLASS: Final = 3
"""Minimum average rows per class. Three distinct numbers in five rows are more likely
measurements.
"""

MIN_INDEX_ROWS_FIRST: Final = 5
MIN_INDEX_ROWS_OTHER: Final = 61
"""Minimum rows for a sequence 0, 1, 2, … to be a row index, in the first column and in any other.

Shorter sequences may be measurements, hours, days or minutes.
"""

MAX_MEAN_TO_STD: Final = 1e4
"""Largest safe ratio of |mean| to standard deviation. At 1e4, sums of squares lose half of
float64's digits.
"""

COMPACT_DATE_RANGE: Final = (17_000_101, 20_991_231)
"""Range of integers that may be dates in YYYYMMDD format."""

EARLY_S: Final = 6 * 3600
"""Times that are all below this limit are durations if another column has timestamps, since few
events occur only at night.
"""

TOO_MANY_VALUES: Final = "too many values"

MIN_RECURRING_SHARE: Final = 1 / 3
"""Share of a column's different values that must recur for it not to be called free text. Even a
column of towns has many that occur once.
"""

MAX_NAMES: Final = 12
"""Maximum number of column names listed in a message."""

MAX_LISTED: Final = 3
"""Maximum number of categories whose alternative spellings are listed."""

MAP_COMMAND: Final = "chinwag task new NAME --map"
"""Command prefix suggested in notes for overriding the interpretation of a cell."""


@dataclass(frozen=True, slots=True)
class ColumnReport:
    """Summary statistics and the inferred type of one column.

    `kind` is "number", "text" or "counter" (a row index), and `holds` is the detailed type from
    `column_types.py`. `low`, `high` and `mean` are None unless the column has usable numbers.
    `distinct` saturates at MAX_CLASSES + 1. `texts` lists the categories for a task card, with ""
    for missing values, and `parts` lists the date features.
    """

    name: str
    kind: str
    missing: int
    low: float | None
    high: float | None
    mean: float | None
    distinct: int
    holds: str
    texts: tuple[str, ...]
    parts: tuple[str, ...]
    histogram: tuple[int, ...] = ()
    """Counts in equal-width bins from `low` to `high`; empty for non-numeric columns."""
    tree_categories: tuple[str, ...] = ()
    """The frequent values of a text column that has too many distinct ones for any model but
    boosted trees.
    """
    uncovered_parts: tuple[str, ...] = ()
    """The date features that are left out of `parts`, because the rows do not cover their cycle."""
    date_range: str = ""
    """The first and last date without placeholders, such as "2026-03-01 to 2026-03-14"."""
    has_placeholders: bool = False
    """True if some dates, such as 2999-12-31, seem to stand for missing values."""
    n_frequent: int = 0
    """For a column with `tree_categories`, the number of all its frequent values."""

    @property
    def is_usable(self) -> bool:
        """True if the column can be used as a feature."""
        return self.low is not None or len(self.texts) > 1 or bool(self.parts)

    @property
    def has_single_category(self) -> bool:
        """True if the column has exactly one frequent category on this device and is not named like
        an identifier.
        """
        return (
            len(self.texts) == 1
            and bool(self.texts[0])
            and IDENTIFIER_NAME.search(self.name) is None
        )


def category_sort_key(text: str) -> tuple[int, float, str]:
    """Return a sort key that orders numbers by value, then text, then the missing value."""
    try:
        return 0, float(text), text
    except ValueError:
        return (1 if text else 2), 0.0, text


@dataclass(eq=False)
class ColumnProfiler:
    """Accumulator for one column's statistics. `declared_type` is the user's override of the
    inferred type.
    """

    name: str
    form: ColumnFormat
    declared_type: str | None = None
    is_target: bool = False
    is_first: bool = False
    index_starts: tuple[float, ...] = (0.0, 1.0)
    """Start values for which the non-missing values so far are consistent with a row index."""
    numbers: int = 0
    missing: int = 0
    low: float = math.inf
    high: float = -math.inf
    mean: float = 0.0
    squares: float = 0.0
    histogram: StreamingHistogram = field(default_factory=StreamingHistogram)
    n_invalid: int = 0
    example: str = ""
    example_at: str = ""
    distinct: dict[str, int] = field(default_factory=dict)
    """Row count per distinct value. Only the first MAX_CLASSES + 1 values are tracked."""
    n_leading_empty: int = 0
    table_has_timestamps: bool = False
    """True if another column contains dates with a time of day."""
    stated_unit: str = ""
    """The unit of measurement in the file's units row."""
    has_folder_names: bool = False
    """True if the cells name folders of examples, so that 1.1 and 1.10 are different labels."""

    def __post_init__(self) -> None:
        self._has_time_name = TIME_NAME.search(self.name) is not None and not self.is_target
        self.dates = DateFormatDetector(
            allow_unix=self._has_time_name or self.declared_type == DATE, counts_days=True
        )
        self.missing_words: Counter[str] = Counter()
        self.extreme_counts: Counter[float] = Counter()

    def add(self, cells: Sequence[str], table: Table, block: Block) -> None:
        values, invalid = self.form.parse(cells, is_target=self.is_target)
        if self.n_leading_empty == self.rows and not self.form.is_number:
            self.n_leading_empty += sum(1 for _ in takewhile(lambda cell: not cell, cells))
        if invalid and not self.n_invalid:
            self.example = cells[invalid[0]]
            self.example_at = table.describe_line(block.lines[invalid[0]])
        indices = np.flatnonzero(~np.isnan(values))
        finite = values[indices]
        if self.index_starts:
            offsets = finite - (indices + self.rows)
            self.index_starts = tuple(
                start for start in self.index_starts if (offsets == start).all()
            )
        self.n_invalid += len(invalid)
        self.missing += len(cells) - len(finite) - len(invalid)
        self._update_moments(finite)
        first, last = COMPACT_DATE_RANGE
        may_be_date = first <= self.low and (self.high <= last or self._has_time_name)
        if not self.form.is_number or self.declared_type == DATE or may_be_date:
            self.dates.add(cells)
        if len(self.distinct) <= MAX_CLASSES:
            for cell, count in count_cells(cells).items():
                if cell.lower() in MISSING:
                    continue
                if cell in self.form.missing_words:
                    self.missing_words[cell] += count
                    continue
                if self.is_code or self._is_numbered_folder(cell):
                    key = unwrap_cell(cell)
                else:
                    key = class_key(cell, table.has_decimal_comma)
                if key in self.distinct or len(self.distinct) <= MAX_CLASSES:
                    self.distinct[key] = self.distinct.get(key, 0) + count
                elif self.form.is_number and not self.form.is_code:
                    break  # The counts of so many numbers are never used.

    def _is_numbered_folder(self, cell: str) -> bool:
        return self.has_folder_names and parse_float(cell) is not None

    def _update_moments(self, values: NDArray[np.float64]) -> None:
        """Update the column's running range, histogram, mean and variance with a batch of values
        (Chan, Golub and LeVeque).
        """
        if not len(values):
            return
        low, high = float(values.min()), float(values.max())
        self.low, self.high = min(self.low, low), max(self.high, high)
        for extreme in {low, high} & {self.low, self.high}:
            self.extreme_counts[extreme] += int(np.count_nonzero(values == extreme))
        if -MAX_VALUE < self.low <= self.high < MAX_VALUE:
            self.histogram.add(values)
        else:
            # Squares of larger values could overflow, and no task accepts them.
            values = values.clip(-MAX_VALUE, MAX_VALUE)
        n, mean = len(values), float(values.mean())
        squares = float(np.square(values - mean).sum())
        total, delta = self.numbers + n, mean - self.mean
        self.squares += squares + delta**2 * self.numbers * n / total
        self.mean += delta * n / total
        self.numbers = total

    # Results, valid after all cells have been added.

    @cached_property
    def spellings(self) -> dict[str, dict[str, int]]:
        """The row counts of each category's spelling variants, as {most frequent spelling:
        {spelling: rows}}.
        """
        counts = dict(self.distinct)
        numbered = {
            text: {text: counts.pop(text)}
            for text in self.distinct
            if self._is_numbered_folder(text)
        }
        return group_spellings(counts) | numbered

    @property
    def category_counts(self) -> dict[str, int]:
        """Row count per category, summed over its spellings."""
        return {text: sum(spellings.values()) for text, spellings in self.spellings.items()}

    @property
    def rows(self) -> int:
        """The number of cells added so far."""
        return self.numbers + self.missing + self.n_invalid

    @property
    def is_row_index(self) -> bool:
        """True if the column is a row index."""
        is_enough = self.numbers >= (
            MIN_INDEX_ROWS_FIRST if self.is_first else MIN_INDEX_ROWS_OTHER
        )
        is_free = self.declared_type is None and not self.is_target and not self.form.is_duration
        return bool(self.index_starts) and is_enough and not self.n_invalid and is_free

    @property
    def is_numeric_identifier(self) -> bool:
        """True if the column is named as an identifier and has too many distinct integers to be a
        code for a few groups.
        """
        is_named = (
            IDENTIFIER_NAME.search(self.name) is not None
            and self.declared_type is None
            and not self.is_target
        )
        return (
            is_named
            and not self.n_invalid
            and len(self.distinct) > MAX_INTEGER_CLASSES
            and all(map(str.isdecimal, self.distinct))
        )

    @property
    def n_empty(self) -> int:
        """The number of empty cells in the column, not counting placeholders such as `?`."""
        return self.rows - sum(self.distinct.values())

    @property
    def is_complete(self) -> bool:
        """True if the column has at most MAX_CLASSES distinct values, in which case all of them
        have been counted.
        """
        return len(self.distinct) <= MAX_CLASSES

    @cached_property
    def date_form(self) -> DateFormat | None:
        """The format of the column's dates or times, or None if it holds none. A few frequent
        months or quarters are categories.
        """
        form = self.dates.form if self.declared_type in (None, DATE) else None
        if form is not None and form.is_period and self.declared_type is None:
            text_type = infer_text_type(
                self.category_counts, self.n_empty, is_complete=self.is_complete
            )
            if self.is_target or text_type in CATEGORICAL_TYPES:
                return None
        return form

    @property
    def has_timestamps(self) -> bool:
        """True if the column contains dates with a time of day."""
        return self.date_form is not None and self.date_form.has_date and self.date_form.has_time

    @property
    def is_duration(self) -> bool:
        """True if the column contains durations rather than times of day.

        This holds if a value is not a valid clock time (75:10), if the name or unit suggests a
        duration, or if all values are small and another column has timestamps.
        """
        if not self.form.is_duration or self.n_invalid or not self.numbers:
            return False
        is_on_clocks = self.date_form is not None and self.dates.n_missing <= self.missing
        is_stated = DURATION_NAME.search(self.name) is not None or self.stated_unit in (
            "s",
            "min",
            "mm:ss",
        )
        return (
            not is_on_clocks
            or is_stated
            or (self.table_has_timestamps and self.dates.latest_s < EARLY_S)
        )

    @property
    def column_type(self) -> str:
        """The declared or inferred column type, one of COLUMN_TYPES."""
        if self.declared_type is not None:
            if self.declared_type == NUMBER and self.form.is_duration:
                return DURATION
            return self.declared_type
        if self.is_row_index or self.is_numeric_identifier:
            return IDENTIFIER
        if self.is_duration:
            return DURATION
        if self.date_form is not None:
            return DATE
        if not self.n_invalid and not self.is_code:
            return NUMBER
        return infer_text_type(self.category_counts, self.n_empty, is_complete=self.is_complete)

    @property
    def kind(self) -> str:
        """The coarse column type: "number", "text" or "counter" (a row index)."""
        if self.is_row_index:
            return "counter"
        if self.column_type in NUMERIC_TYPES:
            return "number"
        return "text"

    @property
    def is_code(self) -> bool:
        """True if the column is a feature whose digits are codes, such as the postcode 01067,
        rather than quantities.
        """
        return self.form.is_code and not self.is_target

    def check(self) -> None:
        """Raise DataError if the values contradict the column type that the user declared."""
        remedy = f"correct the file, or leave the column out: --drop {quote(self.name)} instead of --kind"
        if self.declared_type == NUMBER and self.n_invalid:
            raise DataError(
                f"{self.name} cannot be a number: it is {quote_cell(self.example)} in {self.example_at}.",
                remedy,
            )
        if self.declared_type == DURATION and (self.n_invalid or not self.form.is_duration):
            raise DataError(
                f"{self.name} cannot be a duration: too many cells are not in a format like 1:05 or 00:31:40.",
                remedy,
            )
        if self.declared_type == DATE and self.date_form is None:
            raise DataError(
                f"{self.name} cannot be a date: too many cells are not valid dates.", remedy
            )
        if self.declared_type == YES_NO and len(self.category_counts) > 2:
            raise DataError(
                f"{self.name} cannot be yes or no: it holds {', '.join(map(quote_cell, list(self.category_counts)[:3]))}.",
                remedy,
            )

    @property
    def is_integer(self) -> bool:
        return self.column_type != DURATION and all(
            "." not in key and "e" not in key for key in self.distinct
        )

    def report(self) -> ColumnReport:
        has_numbers = self.kind == "number" and self.numbers > 0
        low, high, mean = (self.low, self.high, self.mean) if has_numbers else (None, None, None)
        if has_numbers:
            bars = self.histogram.bars(
                self.low, self.high, len(self.distinct), is_integer=self.is_integer
            )
        else:
            bars = ()
        distinct = len(self.spellings) if self.is_complete else MAX_CLASSES + 1
        if self.column_type in CATEGORICAL_TYPES and not self.is_target:
            frequent = count_frequent_categories(self.category_counts, self.n_empty)
            texts = tuple(sorted(frequent, key=category_sort_key))
        else:
            texts = ()
        missing = self.dates.n_missing if self.column_type == DATE else self.missing
        for_trees = self._list_tree_categories()
        listed = count_frequent_categories(self.category_counts, self.n_empty) if for_trees else {}
        report = ColumnReport(
            self.name,
            self.kind,
            missing,
            low,
            high,
            mean,
            distinct,
            self.column_type,
            texts,
            (),
            bars,
            for_trees,
            n_frequent=len(listed),
        )
        if self.column_type != DATE or self.date_form is None:
            return report
        return replace(
            report,
            parts=self.dates.list_covered_parts(),
            uncovered_parts=self.dates.list_uncovered_parts(),
            date_range=str(self.dates.day_counts.find_range() or ""),
            has_placeholders=self.dates.day_counts.find_placeholders() != Placeholders(),
        )

    def _list_tree_categories(self) -> tuple[str, ...]:
        """Return the frequent values of a high-cardinality text column, which boosted trees can use
        as categories, or () for other columns.
        """
        is_text = self.column_type == TEXT and (self.is_code or self.numbers < self.n_invalid)
        if not is_text or self.declared_type or self.is_target or not self.is_complete:
            return ()
        selected = select_tree_categories(self.name, self.category_counts, self.n_empty)
        return tuple(sorted(selected, key=category_sort_key))

    def classes(self, rows: int) -> dict[str, int]:
        """Return the row count per label, or {} if the column does not look like a classification
        target.

        Text, two distinct values and a few frequent integers qualify.
        """
        count = len(self.distinct)
        if count > MAX_CLASSES or self.declared_type == NUMBER:
            return {}
        is_few = self.is_integer and count <= MAX_INTEGER_CLASSES and count * ROWS_PER_CLASS <= rows
        if self.kind == "text" or (count == 2 and rows > 2) or is_few:
            return dict(
                sorted(self.category_counts.items(), key=lambda item: category_sort_key(item[0]))
            )
        return {}

    # Messages for the user.

    def describe_target_ambiguity(self, classes: Collection[str]) -> list[str]:
        """Return a message that tells the user whether an integer target was taken as
        classification or regression, and how to change that.

        `classes` is empty for regression. The result is [] if the choice was clear.
        """
        count = len(self.distinct)
        if (
            self.declared_type
            or self.n_invalid
            or not self.is_integer
            or not 2 < count <= 2 * MAX_INTEGER_CLASSES
        ):
            return []
        taken, other = ("class labels", "number") if classes else ("numbers to predict", "category")
        statement = f"{self.name} has {count} distinct integers, treated as {taken}."
        return [offer_kind(statement, "If not", self.name, other)]

    def problems(self, rows: int) -> list[str]:
        """Return warnings about missing targets and empty, constant or badly conditioned
        features.
        """
        if self.is_target:
            few = f"The target {self.name} is missing in {self.missing:,} of {rows:,} rows; those are not used for training."
            return [few] if self.missing else []
        if self.column_type not in NUMERIC_TYPES:
            return self._describe_suspect_rows()
        if not self.numbers:
            return [f"{self.name} has no values at all: it is left out."]
        if self.low == self.high:
            return [
                f"{self.name} has the same value in every row, {self.low:g}, so it carries no information here."
            ]
        if abs(self.mean) > MAX_MEAN_TO_STD * math.sqrt(self.squares / self.numbers):
            return [
                f"{self.name} lies far from zero relative to its spread; set its range on the task card."
            ]
        return []

    def _describe_suspect_rows(self) -> list[str]:
        """Return a warning if this column suggests that the file has metadata or summary lines
        among its data rows.
        """
        count = self.n_leading_empty
        if self.has_timestamps and 1 < count == self.dates.n_missing < self.rows / 2:
            return [
                f"Only the first {count:,} rows have no {self.name}. If they hold settings rather than data, remove them."
            ]
        # "Average" is a common category.
        pattern = SUMMARY_LABEL if self.column_type in (IDENTIFIER, TEXT) else TOTAL_LABEL
        # Max may be a name.
        labels = [text for text in self.distinct if len(text) > 3 and pattern.fullmatch(text)]
        if labels:
            return [
                f"Rows whose {self.name} is {quote_cell(labels[0])} are read as data. If they summarize other rows, remove them."
            ]
        return []

    def find_exclusion_reason(self) -> tuple[str, str] | None:
        """Return why the column is not used as a feature, and the column type that the user could
        declare to include it.

        Return None if the column is used or the user declared it an identifier or free text.
        """
        if (
            self.is_target
            or self.column_type in NUMERIC_TYPES
            or self.report().is_usable
            or self.declared_type in (IDENTIFIER, TEXT)
        ):
            return None
        if self.is_row_index:
            return "row index", NUMBER
        if self.is_numeric_identifier:
            return "named as an identifier", NUMBER
        if len(self.distinct) == 1:
            return "only one distinct value", ""
        if self.column_type == DATE:
            return "the dates cover too short a period", ""
        if self.dates.has_mixed_orders:
            return "the order of day and month varies; write all dates alike", ""
        if self.column_type in CATEGORICAL_TYPES:
            return f"fewer than two categories with at least {MIN_CATEGORY_ROWS} rows", ""
        if self.is_code:
            return "numeric codes such as 01067", NUMBER
        n_recurring = sum(rows > 1 for rows in self.distinct.values())
        if (
            n_recurring >= MIN_RECURRING_SHARE * len(self.distinct)
            and self.numbers <= MAX_INVALID_FRACTION * self.n_invalid
        ):
            return (TOO_MANY_VALUES, CATEGORY)
        if self.numbers:
            texts = "one text" if self.n_invalid == 1 else f"{self.n_invalid:,} texts"
            return (
                f"numbers, but also {texts}, for instance {self.example!r} in {self.example_at}",
                CATEGORY,
            )
        if self.column_type == IDENTIFIER:
            return ("nearly all values are unique", "")
        return ("free text", CATEGORY)


def describe_excluded_columns(profilers: Iterable[ColumnProfiler]) -> list[str]:
    """Return one message per exclusion reason, listing the affected columns."""
    found: dict[tuple[str, str], list[str]] = {}
    extensible = []
    for profiler in profilers:
        if (exclusion := profiler.find_exclusion_reason()) is not None:
            found.setdefault(exclusion, []).append(profiler.name)
            if profiler.report().has_single_category:
                extensible.append(profiler.name)
    messages: list[str] = []
    for (reason, kind), names in found.items():
        more = f" and {len(names) - MAX_NAMES} more" if len(names) > MAX_NAMES else ""
        columns = f"{', '.join(names[:MAX_NAMES])}{more} ({reason})."
        text = f"Left out: {columns}"
        if kind and len(names) == 1:
            messages.append(offer_kind(text, f"To use it as a {kind}", names[0], kind))
            continue
        if kind:
            text += f" To use one as a {kind}: task new … --kind COLUMN={kind}"
        # The page lists these under a heading.
        messages.append(UserMessage(text, columns, cause="left-out"))
    if extensible:
        listed = ", ".join(extensible[:MAX_NAMES]) + (" …" if len(extensible) > MAX_NAMES else "")
        advice = f"To keep {listed}, let other devices add categories"
        messages.append(UserMessage(f"{advice}: task new … --propose", f"{advice}."))
    return messages

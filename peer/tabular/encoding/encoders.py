"""Encoders that turn categorical and date columns into numeric features (SPEC 7.1.9 to 7.1.11).

Unknown categories are encoded as *other*, which a model may impute, and invalid dates as missing.
Both produce a note for the user rather than an error.
"""

from __future__ import annotations

import shlex
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final, Protocol

import numpy as np
from numpy.typing import NDArray

from protocol.cards.tasks import DATE_PARTS, Column

from ...learning.encoded_dataset import InputConventions
from ...learning.errors import DataError
from ...learning.stats.sufficient_statistics import Floats
from ...text.cell_text import MISSING, remove_controls
from ...text.user_messages import UserMessage, add_hint
from ..dates.date_coverage import (
    PLAUSIBLE_DAYS,
    DateRange,
    DayCounts,
    describe_placeholders,
    format_day,
    format_rows,
    list_confirmed_days,
    list_missing_days,
    mark_placeholders,
)
from ..dates.date_formats import (
    LAST_SHORT_YEAR,
    LATEST_YEAR_KEY_SUFFIX,
    MIN_LATEST_YEAR,
    DateFormat,
    find_stated_order,
)
from ..dates.time_zones import (
    MAX_SUMMER_SHIFT_S,
    UTC,
    ZONE_KEY_SUFFIX,
    compute_shifts,
    describe_offsets,
    parse_offsets,
)
from ..io.cells.date_parsing import SERIAL
from ..io.cells.fast_numbers import count_cells, factorize
from ..io.cells.label_text import shorten_label
from ..io.cells.number_formats import NUMERIC_MISSING
from ..mapping.class_label_mapping import card_key, find_equal_number
from ..profiling.number_format_inference import CellExamples
from .training_reading import NO_TRAINING, OTHER, OTHER_OR_IMPUTED, TrainingReading

WEEKDAYS: Final = DATE_PARTS[:6]
HOURS: Final = ("day-sin", "day-cos", "half-day-sin", "half-day-cos")
"""Features that require a date and a time of day, respectively."""

DAY_S: Final = 86_400

DAYS_TO_2000: Final = 10_957
"""Days from 1970-01-01 to 2000-01-01."""

YEAR_DAYS: Final = 365.25


def build_encoders(
    columns: Sequence[Column],
    mapping: Mapping[str, str],
    forms: Sequence[DateFormat | None],
    *,
    has_decimal_comma: bool = False,
    training: TrainingReading = NO_TRAINING,
) -> list[BoundEncoder]:
    """Create an encoder for each categorical or date source column, paired with the indices of its
    output features.

    `mapping` holds user overrides as {"column:cell": "category or date"}. `forms` gives the source
    date format for each of `columns`.
    """
    found: list[BoundEncoder] = []
    for is_text in (True, False):
        for indices in group_by_source(columns, is_text=is_text):
            outputs = [columns[k] for k in indices]
            overrides = select_overrides(mapping, outputs[0].origin)
            if is_text:
                found.append(
                    (indices, CategoryEncoder(outputs, overrides, has_decimal_comma, training))
                )
            else:
                dates = training.date_ranges.get(outputs[0].origin, "")
                found.append((indices, DateEncoder(outputs, overrides, forms[indices[0]], dates)))
    return found


def collect_conventions(encoders: Iterable[ColumnEncoder]) -> InputConventions:
    """Return how the cells that the encoders have seen spell their categories, and the time zones,
    ranges and orders of their dates.
    """
    spellings: dict[str, dict[str, str]] = {}
    time_zones: dict[str, str] = {}
    date_ranges: dict[str, str] = {}
    date_orders: dict[str, str] = {}
    for encoder in encoders:
        source = encoder.columns[0].origin
        if isinstance(encoder, CategoryEncoder):
            spellings[source] = encoder.spellings
        elif isinstance(encoder, DateEncoder):
            if encoder.time_zone:
                time_zones[source] = encoder.time_zone
            date_range = encoder.day_counts.find_range()
            if date_range is not None:
                date_ranges[source] = str(date_range)
            if encoder.order_name:
                date_orders[source] = encoder.order_name
    return InputConventions(spellings, time_zones, date_ranges, date_orders)


def select_overrides(mapping: Mapping[str, str], column: str) -> dict[str, str]:
    """Return the entries of a mapping that give the meaning of a column's cells, as {cell:
    meaning}.
    """
    prefix = f"{column}:"
    return {
        key.removeprefix(prefix): meaning
        for key, meaning in mapping.items()
        if key.startswith(prefix)
    }


def group_by_source(columns: Sequence[Column], *, is_text: bool) -> list[list[int]]:
    """Group the indices of one-hot features (if `is_text`) or date features by source column."""
    found: dict[str, list[int]] = {}
    for k, column in enumerate(columns):
        if column.source is not None and (column.texts is not None) == is_text:
            found.setdefault(column.source, []).append(k)
    return list(found.values())


class ColumnEncoder(Protocol):
    """Interface for encoding one table column as one or more numeric features."""

    columns: Sequence[Column]
    is_doubtful: NDArray[np.bool_]
    """The cells of the last call of `encode` that are unlike those of the training rows."""

    def encode(self, cells: Sequence[str]) -> NDArray[Any]:
        """Encode cells as an array of shape (n, len(columns)), with NaN for missing values."""

    def notes(self, task: str | None, *, is_model: bool) -> list[str]:
        """Return warnings about the cells encoded so far, such as unknown categories or invalid
        dates, with commands to fix them if a task name is given.

        `is_model` is True if the cells were read for prediction rather than training.
        """


BoundEncoder = tuple[list[int], ColumnEncoder]
"""Indices of task columns and the encoder that produces them."""


class CategoryEncoder:
    """One-hot encodes a text column with the categories that a task defines.

    `overrides` holds the user's mapping from local values to those categories.
    """

    def __init__(
        self,
        columns: Sequence[Column],
        overrides: Mapping[str, str],
        has_decimal_comma: bool = False,
        training: TrainingReading = NO_TRAINING,
    ) -> None:
        self.columns = columns
        self._training = training
        self.unlisted: set[str] = set()
        """The keys of the unlisted categories encoded so far."""
        self.is_doubtful = np.zeros(0, dtype=bool)
        self._has_decimal_comma = has_decimal_comma
        self._overrides = {
            card_key(text, has_decimal_comma): card_key(meaning)
            for text, meaning in overrides.items()
        }
        self._listed = [{card_key(text) for text in column.texts or ()} for column in columns]
        self._texts = {card_key(text): text for column in columns for text in column.texts or ()}
        self._unknown = CellExamples()
        self._respelled = CellExamples()
        self._missing = CellExamples()
        self._renumbered = CellExamples()
        self.spellings: dict[str, str] = {}
        """The listed category of each cell value encoded so far that has one."""

    def encode(self, cells: Sequence[str]) -> NDArray[np.int8]:
        distinct = count_cells(cells)
        keys = [self._resolve_category(cell, rows) for cell, rows in distinct.items()]
        self.spellings.update(
            (cell, self._texts[key])
            for cell, key in zip(distinct, keys, strict=True)
            if key in self._texts
        )
        values = [
            [
                (key in texts) != bool(c.is_other)
                for c, texts in zip(self.columns, self._listed, strict=True)
            ]
            for key in keys
        ]
        encoded = np.array(values, dtype=np.int8).reshape(-1, len(self.columns))
        indices = factorize(cells).indices
        self.is_doubtful = np.array([key in self.unlisted for key in keys], dtype=bool)[indices]
        return encoded[indices]

    def _resolve_category(self, cell: str, rows: int) -> str:
        """Return the normalized category for a cell value.

        If it is missing, unknown or spelled differently, record it and its number of `rows` for
        later warnings.
        """
        key = card_key(cell, self._has_decimal_comma)
        key = self._overrides.get(key, key)
        if key not in self._texts and (equal := find_equal_number(key, self._texts)) is not None:
            self._renumbered.add(f"{cell} counts as {self._texts[equal]}", rows)
            return equal
        if key not in self._texts and key in MISSING:
            key = ""
            if key not in self._texts:
                self._missing.add(cell, rows)
        elif key not in self._texts:
            self._unknown.add(cell, rows)
            self.unlisted.add(key)
        elif shorten_label(remove_controls(cell)) != self._texts[key]:
            self._respelled.add(f"{cell} counts as {self._texts[key]}", rows)
        return key

    def notes(self, task: str | None, *, is_model: bool) -> list[str]:
        source, messages = self.columns[0].origin, []
        treatment = self._training.treatments.get(source, OTHER_OR_IMPUTED if is_model else OTHER)
        if self._respelled.count and not is_model:
            messages.append(f"{source}: {self._respelled}.")
        if self._renumbered.count:
            messages.append(f"{source}: {self._renumbered}, the same number in another spelling.")
        if self._missing.count:
            messages.append(
                f"{source}: a missing value {treatment} ({self._missing.format_count()})."
            )
        if rows := self._unknown.count:
            reader, first = "model" if is_model else "task", self._unknown.texts[0]
            message = (
                f"{self._unknown.format_count()} {'has' if rows == 1 else 'have'} a {source} that the {reader} doesn't "
                f"know ({self._unknown})"
            )
            condition = f"If {first} is another name for one"
            entry = f"{source}:{first}=TEXT"
            messages.append(_suggest_mapping(f"{message}: it {treatment}.", condition, task, entry))
        for text in self._unknown.texts:
            key = card_key(text, self._has_decimal_comma)
            # The option --category would split a name at its commas.
            if task and key in self._training.unlisted.get(source, ()) and "," not in text:
                messages.append(_suggest_category(task, source, text))
        return messages


class DateEncoder:
    """Encoder for weekday, time-of-day, season and year features.

    `overrides` maps local cell values to ISO dates, and may declare a time zone. `form` is the
    column's date format, or None if none was detected. `training_dates` is the range of the
    training rows, if these rows are new.

    A placeholder such as 2999-12-31 is reported, but is missing only once the owner maps it.
    Otherwise, rows that a task has already released would change, and a task that allows no missing
    values would lose the device.
    """

    def __init__(
        self,
        columns: Sequence[Column],
        overrides: Mapping[str, str],
        form: DateFormat | None,
        training_dates: str = "",
    ) -> None:
        self.columns = columns
        overrides = dict(overrides)
        self._zone = overrides.pop(ZONE_KEY_SUFFIX.removeprefix(":"), "")
        self._training_dates = training_dates
        self._trained: DateRange | None = None
        with suppress(ValueError):  # These are the training rows, or their dates are unknown.
            self._trained = DateRange.parse(self._training_dates)
        self.may_prove = False
        """True if the other rows may settle that a day is a placeholder. Noise rules that out."""
        self._missing_days = list_missing_days(overrides)
        self._confirmed_days = list_confirmed_days(overrides)
        self.day_counts = DayCounts()
        self._form = form and resolve_day_order(form, overrides)
        # An override that only settles the day order must not remove its cell's time of day.
        self._overrides = {
            text: day
            for text, day in overrides.items()
            if not self._form or self._form.format_day(text) != day
        }
        self._invalid = CellExamples()
        self.invalid_rows: list[int] = []
        """The positions of the cells that were no dates in the last call of `encode`."""
        self.placeholder_rows: dict[str, list[int]] = {}
        """The positions of each of its dates, such as 9999-12-31, that stands for no day."""
        self.is_doubtful = np.zeros(0, dtype=bool)
        self._example: tuple[str, str, str] | None = None
        """An ambiguous date as (original text, chosen date, alternative date)."""
        self._serial: tuple[str, str] | None = None
        """A spreadsheet serial number and the date it was read as."""
        self._offsets: Counter[float] = Counter()
        self._shifted: tuple[str, str] | None = None
        """A timestamp and the local time that it was converted to."""

    @property
    def time_zone(self) -> str:
        """The time zone of the features encoded so far, or "" if the cells state none."""
        return self._zone or describe_offsets(self._offsets)

    @property
    def order_name(self) -> str:
        """The name of the order in which the dates are read, or "" if they show none."""
        return self._form.order_name if self._form else ""

    def encode(self, cells: Sequence[str]) -> Floats:
        if self._overrides:
            cells = [self._overrides.get(cell, cell) for cell in cells]
        form = self._form or DateFormat(has_date=False, has_time=False)
        timestamps = form.parse(cells)
        unread = np.flatnonzero(np.isnat(timestamps)).tolist()
        self.invalid_rows = [k for k in unread if cells[k].lower() not in NUMERIC_MISSING]
        for k in self.invalid_rows:
            self._invalid.add(cells[k])
        self.is_doubtful = np.zeros(len(cells), dtype=bool)
        self.is_doubtful[self.invalid_rows] = True
        if self._serial is None:
            found = (
                (cell, str(moment)[:10])
                for cell, moment in zip(cells, timestamps, strict=True)
                if SERIAL.fullmatch(cell)
            )
            self._serial = next(found, ("", ""))
        if (form.is_unclear or form.decisive_cell) and self._example is None:
            swapped = form.alternative.parse(cells)
            for k in np.flatnonzero(
                (timestamps != swapped) & ~np.isnat(timestamps) & ~np.isnat(swapped)
            )[:1].tolist():
                self._example = cells[k], str(timestamps[k])[:10], str(swapped[k])[:10]
        if form.has_date:
            days = timestamps.astype("datetime64[D]").astype(np.int64)
            timestamps[np.isin(days, self._missing_days)] = np.datetime64("NaT", "s")
            self.day_counts.add(days[~np.isnat(timestamps)])
            is_suspect = ~np.isnat(timestamps) & ~np.isin(days, self._confirmed_days)
            is_placeholder = is_suspect & mark_placeholders(days, self._trained)
            self.is_doubtful |= is_placeholder
            if self._trained is not None:
                self.is_doubtful |= ~np.isnat(timestamps) & self._trained.is_far_from(days)
            self.placeholder_rows = {}
            for row in np.flatnonzero(is_placeholder).tolist():
                self.placeholder_rows.setdefault(format_day(int(days[row])), []).append(row)
        if form.has_date and form.has_clock:
            timestamps = self._convert_to_zone(cells, timestamps)
        seconds, indices = np.unique(timestamps.view(np.int64), return_inverse=True)
        distinct = seconds.view(timestamps.dtype)
        features = [compute_date_feature(column, distinct, form) for column in self.columns]
        encoded = np.stack(features, axis=1)[indices]
        # A cell such as 12.25.25 may have been read as a time, where the model needs a day.
        is_useless = np.isnan(encoded).all(axis=1) & ~np.isnat(timestamps)
        self.invalid_rows += np.flatnonzero(is_useless).tolist()
        return encoded

    def _convert_to_zone(
        self, cells: Sequence[str], timestamps: NDArray[np.datetime64]
    ) -> NDArray[np.datetime64]:
        """Express the timestamps that state a UTC offset in the declared time zone, if there is
        one.
        """
        offsets = parse_offsets(cells)
        offsets[np.isnat(timestamps)] = np.nan
        self._offsets.update(offsets[~np.isnan(offsets)].tolist())
        if not self._zone:
            return timestamps
        shifts = compute_shifts(timestamps.astype(np.int64).astype(np.float64), offsets, self._zone)
        converted: NDArray[np.datetime64] = timestamps + shifts.astype(np.int64).astype(
            "timedelta64[s]"
        )
        if self._shifted is None and shifts.any():
            first = int(np.flatnonzero(shifts)[0])
            self._shifted = cells[first], str(converted[first]).replace("T", " ")
        return converted

    def notes(self, task: str | None, *, is_model: bool) -> list[str]:
        source, messages = self.columns[0].origin, []
        if self._example is not None:
            written, taken, other = self._example
            reason = self._form.reason if self._form else ""
            statement = f"{source}: {written} was read as {taken}{reason}."
            entry = f"{source}:{written}={other}"
            messages.append(_suggest_mapping(statement, f"If it is {other}", task, entry))
        if self._form is not None and self._form.exchanged_cell:
            cell = self._form.exchanged_cell
            messages.append(
                f"{source}: {cell} was read as {self._form.format_day(cell)}, although the other dates are read {self.order_name}."
            )
        if self._serial is not None and self._serial[0]:
            messages.append(
                f"{source}: {self._serial[0]} was read as {self._serial[1]} (a spreadsheet date)."
            )
        if self._invalid.count:
            messages.append(
                f"{source}: {self._invalid} is not a date and counts as missing ({self._invalid.format_count()})."
            )
        return messages + self._describe_offsets(task) + self._describe_distant_dates(task)

    def _describe_distant_dates(self, task: str | None) -> list[str]:
        """Return warnings about suspected placeholders, and about other dates that lie far outside
        those of the training rows.
        """
        source = self.columns[0].origin
        placeholders = self.day_counts.find_placeholders(self._confirmed_days)
        command = shlex.join(["chinwag", "data", "map", task]) if task else ""
        suspects = (*placeholders.certain, *placeholders.doubtful)
        # A day such as 1970-01-01 can be real, however far it lies from the others.
        impossible = [day for day in placeholders.certain if day not in PLAUSIBLE_DAYS]
        proven = impossible if self.may_prove else []
        messages = describe_placeholders(source, self.day_counts, suspects, command, proven=proven)
        trained = self._trained
        if trained is None:
            return messages
        days = self.day_counts.list_ordinary_days()
        distant = days[trained.is_far_from(days)]
        if len(distant):
            messages.append(
                f"{source}: the dates of {format_rows(self.day_counts.count(distant))} lie far outside those of the training rows here "
                f"({self._training_dates}), by up to {trained.measure_distance(distant).max():,} days. "
                "These predictions may be much worse than the model's scores suggest."
            )
        return messages

    def _describe_offsets(self, task: str | None) -> list[str]:
        """Return a note if times were converted to another time zone, or if they were not although
        they may need it.
        """
        source = self.columns[0].origin
        if self._shifted is not None and not self._zone[0].isalpha():
            # A list of offsets cannot tell when summer time applies.
            written, local = self._shifted
            return [
                f"{source}: {written} was read as {local}, in the model's time zone (UTC{self._zone.split()[0]})."
            ]
        if self._zone or not self._offsets:
            return []
        if max(self._offsets) - min(self._offsets) > MAX_SUMMER_SHIFT_S:
            problem = f"{source} mixes the UTC offsets {', '.join(self.time_zone.split()[:4])}, and each time was read as written."
        elif (
            self.time_zone == UTC and task and any(column.part in HOURS for column in self.columns)
        ):
            problem = f"{source} is in UTC, so the time of day is that of UTC."
        else:
            return []
        entry = f"{source}: zone=REGION/CITY"
        return [_suggest_mapping(problem, "To convert it to local time", task, entry)]


def compute_date_feature(
    column: Column, timestamps: NDArray[np.datetime64], form: DateFormat
) -> Floats:
    """Compute the date feature that `column` defines, such as a weekday indicator or the sine of
    the time of day.

    The result has one value per timestamp and is NaN where unknown.
    """
    seconds = np.where(
        np.isnat(timestamps), np.nan, timestamps.astype("datetime64[s]").astype(np.int64)
    )
    days, name = seconds / DAY_S, str(column.part)
    if not (form.has_clock if name in HOURS else form.has_date):
        return np.full(len(timestamps), np.nan)
    if name in WEEKDAYS:
        # 1970-01-01 was a Thursday.
        return np.where(np.isnan(days), np.nan, (np.floor(days) + 3) % 7 == WEEKDAYS.index(name))
    if name == "years":
        return (days - DAYS_TO_2000) / YEAR_DAYS
    circle, _, function = name.rpartition("-")
    day = seconds % DAY_S / DAY_S
    cycles = {"day": day, "half-day": 2.0 * day, "year": (days - DAYS_TO_2000) / YEAR_DAYS}[circle]
    angle = 2.0 * np.pi * cycles
    values: Floats = np.sin(angle) if function == "sin" else np.cos(angle)
    return values


def resolve_day_order(form: DateFormat, overrides: Mapping[str, str]) -> DateFormat:
    """Return the date format with the order that a user's example in `overrides` shows, such as
    {"03/04/2026": "2026-04-03"}, and with the latest year that they state. Raises DataError.
    """
    year = overrides.get(LATEST_YEAR_KEY_SUFFIX.removeprefix(":"))
    if year:
        if not (year.isdecimal() and MIN_LATEST_YEAR <= int(year) <= LAST_SHORT_YEAR):
            raise DataError(
                f"The latest year must be from {MIN_LATEST_YEAR} to {LAST_SHORT_YEAR}, not {year}."
            )
        form = replace(form, latest_year=int(year))
    order = find_stated_order(overrides)
    return form if order is None else form.with_order(order)


def _suggest_mapping(statement: str, condition: str, task: str | None, entry: str) -> str:
    """Return a note with the command that adds `entry` to the mapping of a task, if there is a
    task.
    """
    if not task:
        return statement
    command = shlex.join(["chinwag", "data", "map", task, entry])
    return add_hint(statement, f"{condition}: {command}")


def _suggest_category(task: str, source: str, text: str) -> UserMessage:
    """Return a note on how a category of the training file can be added to a task."""
    statement = (
        f"This device's training file has the {source} {text} too, so the model could learn it. "
        "Adding it to the task shows its name to all members."
    )
    command = shlex.join(["chinwag", "task", "revise", task, "--category", f"{source}={text}"])
    return add_hint(statement, f"To add it, the author runs: {command}")

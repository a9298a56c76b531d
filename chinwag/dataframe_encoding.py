"""Numeric encoding of data frames (pandas, polars and others) that contain categories or dates.

Numeric and boolean columns pass through. Text is read as in a file: as numbers such as "<0.5" or
"1,250", as dates or as categories.
"""

from __future__ import annotations

import re
import unicodedata
from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

import numpy as np

from peer.learning.encoded_dataset import InputConventions
from peer.learning.fitted_models import Model
from peer.learning.stats.sufficient_statistics import Floats
from peer.tabular.dates.date_coverage import explain_uncovered_cycles
from peer.tabular.dates.date_doubts import describe_day_order
from peer.tabular.dates.date_formats import DateFormat, DateFormatDetector
from peer.tabular.dates.new_dates import NewDateDetector
from peer.tabular.dates.time_zones import add_time_zones
from peer.tabular.encoding.encoders import build_encoders, collect_conventions
from peer.tabular.encoding.training_reading import NO_TRAINING, TrainingReading, inherit_reading
from peer.tabular.io.cells.fast_numbers import NumberCells
from peer.tabular.io.cells.label_text import shorten_label
from peer.tabular.io.cells.number_formats import ColumnFormat
from peer.tabular.io.memory_source import MemorySource
from peer.tabular.io.table import Table
from peer.tabular.profiling.column_profile import category_sort_key
from peer.tabular.profiling.column_types import (
    IDENTIFIER_DISTINCT_RATIO,
    MAX_INFERRED_CATEGORIES,
    group_spellings,
    is_valid_category,
    make_date_columns,
    make_one_hot_columns,
)
from peer.tabular.profiling.number_format_inference import infer_column_formats
from peer.text.cell_text import remove_controls
from peer.text.reading_doubt import list_doubts
from peer.text.user_messages import UserMessage
from protocol.cards.tasks import MAX_TEXTS as MAX_LISTED
from protocol.cards.tasks import Column
from protocol.model_registry import ModelKind

MISSING_STRINGS: Final = frozenset({"", "nan", "None", "NaT", "<NA>"})
"""String forms of missing values."""


def find_non_numeric_column(X: Any) -> str | None:
    """Return the name of the first non-numeric column, or None if there is none or X is not a data
    frame.
    """
    return next((str(name) for name in getattr(X, "columns", ()) if not _is_numeric(X[name])), None)


def _is_numeric(column: Any) -> bool:
    if is_category_column(column) or str(getattr(column, "dtype", "")).lower().startswith(
        ("date", "timestamp")
    ):
        return False
    try:
        _to_floats(column)
    except TypeError, ValueError:
        return False
    return True


def is_category_column(column: Any) -> bool:
    """Return True if the column has a categorical dtype, in which case even numbers are treated as
    categories.
    """
    return str(getattr(column, "dtype", "")).lower().startswith(("categor", "enum"))


def _to_floats(column: Any) -> Floats:
    """Convert a column to floats, with NaN for missing values. Raises TypeError or ValueError if it
    is not numeric.
    """
    values = np.asarray(column)
    try:
        return values.astype(np.float64)
    except TypeError:  # pandas' NA
        return np.array(
            [np.nan if str(value) in MISSING_STRINGS else value for value in values.tolist()],
            dtype=np.float64,
        )


def _to_strings(column: Any) -> list[str]:
    """Convert a column to strings as they would appear in a CSV file."""
    # NumPy would convert polars' times to UTC.
    has_zone = getattr(getattr(column, "dtype", None), "time_zone", None) is not None
    values = np.array(column.to_list(), dtype=object) if has_zone else np.asarray(column)
    if values.dtype.kind == "M":
        values = np.datetime_as_string(values.astype("datetime64[s]"))
    return [
        "" if text in MISSING_STRINGS else text
        for text in (str(value).strip() for value in values.tolist())
    ]


def _add_raw_spellings(column: Any, spellings: Mapping[str, str]) -> dict[str, str]:
    """Extend the category of each cell to the column's own strings, which may be padded or stand
    for a missing value.
    """
    texts = [
        value for value in set(np.asarray(column, dtype=object).tolist()) if isinstance(value, str)
    ]
    cells = _to_strings(np.array(texts, dtype=object))
    return dict(spellings) | {
        text: spellings[cell] for text, cell in zip(texts, cells, strict=True) if cell in spellings
    }


def find_time_zone(column: Any) -> str | None:
    """Return the name of the time zone in a column's dtype, such as Europe/Berlin, or None if it
    has none or only a fixed offset.
    """
    dtype = getattr(column, "dtype", None)
    name = str(getattr(dtype, "tz", None) or getattr(dtype, "time_zone", None))
    if re.fullmatch(r"[A-Za-z]+(/[\w+-]+)+", name) and not name.startswith("dateutil"):
        return name
    return None


def _to_cells(column: Any) -> Sequence[str]:
    """Return a column as the cells that a file of the same values would have."""
    if is_category_column(column) or str(getattr(column, "dtype", "")).lower().startswith(
        ("date", "timestamp")
    ):
        return _to_strings(column)
    values = np.asarray(column)
    if values.dtype.kind == "f" and values.dtype.itemsize < 8:
        # Widening directly would turn 5.7 into 5.69999980927.
        return NumberCells(values.astype(str).astype(np.float64))
    if values.dtype.kind in "iu" and np.abs(values).max(initial=0) > 2**53:
        return _to_strings(column)
    if _is_numeric(column) and (
        values.dtype.kind in "fiubm" or not any(isinstance(value, str) for value in values.tolist())
    ):
        return NumberCells(_to_floats(column))
    return _to_strings(column)


def build_memory_source(X: Any, names: Collection[str], label: str) -> MemorySource:
    """Return those columns of a data frame that are among `names` as a source for the table reader.
    `label` names it in messages.
    """
    return MemorySource(
        label, columns={str(name): _to_cells(X[name]) for name in X.columns if str(name) in names}
    )


def require_clear_text(notes: Iterable[str]) -> None:
    """Raise ValueError if the notes on the text of a training frame carry a doubt."""
    for doubt in list_doubts(notes):
        raise ValueError(
            f"{doubt.statement} {doubt.question} To say what is meant, convert the column with "
            "pandas.to_datetime or pandas.to_numeric, with NaN for missing values."
        )


def _infer_text_formats(X: Any, names: Collection[str]) -> tuple[Table, dict[str, ColumnFormat]]:
    """Infer the number formats of text columns as for a file. Return the table, with its notes, and
    the format of each column.
    """
    table = infer_column_formats(build_memory_source(X, names, "X").open(), command="")
    return table, dict(zip(table.names, table.forms, strict=True))


@dataclass(frozen=True)
class FrameReader:
    """An encoder that converts a data frame's numeric, categorical and date columns to a feature
    matrix.

    `forms`, `number_forms` and `conventions` describe how the training frame wrote its dates,
    numbers, categories and time zones.
    """

    columns: tuple[Column, ...]
    forms: Mapping[str, DateFormat]
    number_forms: Mapping[str, ColumnFormat] | None = None
    conventions: InputConventions | None = None
    model: Model | None = None
    """The model that receives the features, so that notes can say how it treats them."""

    def __setstate__(self, state: Any) -> None:
        if isinstance(state, list):
            # Estimators that 0.3.0 and earlier pickled hold the first fields as a list.
            state = dict(zip(("columns", "forms"), state, strict=True))
        self.__dict__.update(state)

    def encode(self, X: Any, *, is_new: bool = True) -> tuple[Floats, list[str]]:
        """Encode a data frame as an (n, len(columns)) array with NaN for missing values, and return
        it with any warnings. `is_new` is False for training rows.

        Raises ValueError if a column is absent or a numeric column holds other values.
        """
        mapping, training = inherit_reading({}, self.conventions, self.model)
        encoded, notes, _ = self._encode(X, mapping, training, is_new=is_new)
        return encoded, notes

    def learn_conventions(self, X: Any) -> FrameReader:
        """Return a copy of this encoder that knows how the training frame X spells its categories,
        and its time zones.
        """
        named_zones = {
            remove_controls(str(name)): zone
            for name in getattr(X, "columns", ())
            if (zone := find_time_zone(X[name]))
        }
        conventions = self._encode(X, add_time_zones({}, named_zones), NO_TRAINING, is_new=False)[2]
        names = {remove_controls(str(name)): name for name in X.columns}
        spellings = {
            source: _add_raw_spellings(X[names[source]], known)
            for source, known in conventions.spellings.items()
        }
        return replace(self, conventions=conventions._replace(spellings=spellings))

    def _encode(
        self, X: Any, mapping: Mapping[str, str], training: TrainingReading, *, is_new: bool
    ) -> tuple[Floats, list[str], InputConventions]:
        names = {remove_controls(str(name)): name for name in getattr(X, "columns", ())}
        if missing := [c.origin for c in self.columns if c.origin not in names]:
            raise ValueError(
                f"X has no column {missing[0]}: give a frame with the columns that were learned from"
            )
        encoded = np.empty((len(X), len(self.columns)))
        for k, column in enumerate(self.columns):
            if column.source is None:
                encoded[:, k] = self._read_numbers(X, names[column.name])
        cells = {
            source: _to_strings(X[names[source]])
            for source in {c.source for c in self.columns}
            if source is not None
        }
        dated = {c.origin for c in self.columns if c.part is not None}
        forms = {}
        for source in dated:
            detector = DateFormatDetector()
            if is_new:
                order = training.date_orders.get(source, "")
                detector = NewDateDetector(order, allow_unix=False)
            detector.add(cells[source])
            form = forms[source] = self._choose_date_format(source, detector.form)
            if self.conventions is None and not is_new and form is not None and form.is_unclear:
                require_clear_text(describe_day_order(source, detector.ambiguous_cell, form, ""))
        encoders = build_encoders(
            self.columns, mapping, [forms.get(c.origin) for c in self.columns], training=training
        )
        notes: list[str] = []
        for indices, encoder in encoders:
            encoded[:, indices] = encoder.encode(cells[encoder.columns[0].origin])
            notes += encoder.notes(None, is_model=True)
        return encoded, notes, collect_conventions(encoder for _, encoder in encoders)

    def _read_numbers(self, X: Any, name: Any) -> Floats:
        """Convert a column to floats, reading text in the format of the training frame or else as
        in a file.
        """
        form = (self.number_forms or {}).get(str(name))
        if form is None:
            try:
                return _to_floats(X[name])
            except TypeError, ValueError:
                form = _infer_text_formats(X, [str(name)])[1][str(name)]
        cells = _to_cells(X[name])
        values, invalid = form.parse(cells)
        if invalid:
            raise ValueError(f"{name} is {cells[invalid[0]]!r} where a number is needed")
        return values

    def _choose_date_format(self, name: str, form: DateFormat | None) -> DateFormat | None:
        """Return the format detected in a column, or that of the training data if it is unclear."""
        return self.forms.get(name, form) if form is None or form.is_unclear else form


def build_frame_reader(X: Any, kind: ModelKind) -> tuple[FrameReader, list[str]]:
    """Infer how to encode a data frame's numeric, categorical and date columns as features.

    Return the encoder, and warnings about text that is read as numbers and about columns that are
    dropped.
    """
    taken = {str(name) for name in X.columns}
    columns: list[Column] = []
    forms: dict[str, DateFormat] = {}
    dropped: list[str] = []
    number_forms, notes = _find_formatted_numbers(X)
    for name in X.columns:
        column = X[name]
        source = remove_controls(str(name))
        if str(name) in number_forms or _is_numeric(column):
            columns.append(Column(source, False))
            continue
        cells = _to_strings(column)
        detector = DateFormatDetector(counts_days=True)
        detector.add(cells)
        form = None if is_category_column(column) else detector.form
        if (
            form is not None
            and form.is_period
            and (_find_categories(cells, is_category=False) is not None or not kind.has_negatives)
        ):
            form = None  # A few frequent months or quarters are categories, as in a file.
        if form is not None:
            forms[source] = form
            # Cyclical encodings take negative values.
            parts = [
                part
                for part in detector.list_covered_parts()
                if part == "weekday" or kind.has_negatives
            ]
            uncovered = detector.list_uncovered_parts()
            if uncovered:
                date_range = str(detector.day_counts.find_range() or "")
                dropped.append(
                    explain_uncovered_cycles(source, date_range, uncovered).removesuffix(".")
                )
            derived = make_date_columns(source, parts, taken, is_gappy=detector.n_missing > 0)
        elif (
            categories := _find_categories(cells, is_category=is_category_column(column))
        ) is not None:
            derived = make_one_hot_columns(source, categories, taken)
        else:
            dropped.append(
                f'{source} is left out, because its values rarely repeat; if they are categories: astype("category")'
            )
            continue
        columns += derived
        taken |= {c.name for c in derived}
    if not columns:
        raise ValueError(f"there is nothing to learn from in X: {dropped[0]}")
    return FrameReader(tuple(columns), forms, number_forms), [*notes, *dropped]


def _find_formatted_numbers(X: Any) -> tuple[dict[str, ColumnFormat], list[str]]:
    """Return the format of each text column that holds numbers, and notes on the cells that are not
    plain numbers.
    """
    names = [
        str(name)
        for name in X.columns
        if not _is_numeric(X[name]) and not is_category_column(X[name])
    ]
    if not names:
        return {}, []
    table, forms = _infer_text_formats(X, names)
    columns = next(table.blocks()).columns
    has_values = {name: any(cells) for name, cells in zip(table.names, columns, strict=True)}
    numeric = {
        name: form
        for name, form in forms.items()
        if form.is_number and not form.is_code and has_values[name]
    }
    used = [
        note for note in table.notes if isinstance(note, UserMessage) and note.column in numeric
    ]
    require_clear_text(used)
    # The commands that the notes suggest apply only to files.
    notes = [note.plain.removesuffix(".") for note in used]
    return numeric, notes


def _find_categories(cells: Sequence[str], *, is_category: bool) -> list[str] | None:
    """Return a column's sorted categories, with "" for missing values, or None if it has too many
    distinct values to be categorical.
    """
    rows: Counter[str] = Counter()
    for cell, count in Counter(cells).items():
        rows[shorten_label(remove_controls(unicodedata.normalize("NFC", cell)))] += count
    n_missing = rows.pop("", 0)
    categories = {
        text: sum(spellings.values())
        for text, spellings in group_spellings(rows).items()
        if is_valid_category(text)
    }
    if not is_category and (
        len(categories) > MAX_INFERRED_CATEGORIES
        or len(categories) > max(2, IDENTIFIER_DISTINCT_RATIO * len(cells))
    ):
        return None
    common = sorted(categories, key=lambda text: -categories[text])[: MAX_LISTED - 1]
    return sorted([*common, *[""] * (n_missing > 0)], key=category_sort_key)

"""Loading of a local table into validated feature and target arrays for a task.

Columns are matched by name and ordered as on the task card. The resulting arrays stay in the trainer process.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from shlex import join, quote
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from protocol.model_registry import KINDS
from protocol.tasks import DEFAULT_CATEGORIES, DEFAULT_MAX_ROWS, MAX_CATEGORY_BYTES, Column, Task
from protocol.wire import Text, WireError

from ..cell_text import MISSING, parse_float
from ..learning.encoded_dataset import MAX_VALUE, WEIGHT_KEY, InputConventions, Rows
from ..learning.errors import DataError
from ..learning.measurement_units import convert_values
from .class_label_mapping import card_key, class_key
from .clipping import clip_to_range
from .column_mapping import ABSENT, ColumnLocation, adapt_to_encoded_table, get_column_cells, locate_columns, match_ignoring_case
from .dates import DateFormat, DateFormatDetector
from .encoders import HOURS, build_encoders, collect_conventions, select_overrides
from .io.file_validation import source_label
from .io.number_formats import NUMERIC_MISSING
from .io.table import Table, capitalize_first, process_table, quote_cell, read_table
from .io.tokenizer import Block
from .number_format_inference import CellExamples, infer_column_formats, split_progress
from .private_reading import check_private_source, check_private_table, fix_private_date_format
from .sample_weights import add_sample_weights
from .target_columns import find_target_tasks
from .target_encoding import TargetBuilder
from .unit_conversion import (
    detect_unit,
    format_map_command,
    guess_unit_from_range,
    list_measured_columns,
    plan_conversions,
    written_unit,
)

_CATEGORY: Final = Text(MAX_CATEGORY_BYTES)
"""Validator for category names, which must be short and printable."""

BOOLEAN_CELLS: Final = {"true": 1.0, "false": 0.0} | dict.fromkeys(MISSING, np.nan)

DateFormats = Mapping[ColumnLocation, DateFormat | None]
"""Date formats by column location, with None for columns in which no dates were detected."""


def read_rows(
    task: Task, source: str, mapping: Mapping[str, str], *,
    is_growing: bool = False, allow_missing: bool = False, on_progress: Callable[[float], None] | None = None,
) -> Rows:  # fmt: skip
    """Load a task's features and targets from a file or `sklearn:NAME`.

    Parameters
    ----------
    mapping : mapping of str to str
        Maps task columns to file columns or constants, "target:label" to a class, and WEIGHT_KEY to a column of sample weights.
    is_growing : bool
        Ignore an unterminated last line, because the file is still being written.
    allow_missing : bool
        Allow missing values in any feature, as when scoring a trained model.
    on_progress : callable, optional
        Receives the fraction of the file read so far.

    Raises
    ------
    DataError
        If the data does not fit the task. Missing columns raise the subclass ColumnMismatch.
    """
    return read_rows_and_table(task, source, mapping, is_growing=is_growing, allow_missing=allow_missing, on_progress=on_progress)[0]


def read_rows_and_table(
    task: Task, source: str, mapping: Mapping[str, str], *,
    is_growing: bool = False, allow_missing: bool = False, on_progress: Callable[[float], None] | None = None,
) -> tuple[Rows, Table, NDArray[np.bool_]]:  # fmt: skip
    """Load a task's features and targets from a data file, with the same arguments as `read_rows`.

    Return the encoded dataset, the opened table and a boolean mask of the table rows that the dataset includes.
    """

    def load(table: Table) -> tuple[Rows, Table, NDArray[np.bool_]]:
        rows, table, is_kept = _load_rows(task, table, mapping, on_progress, allow_missing=allow_missing)
        if column := mapping.get(WEIGHT_KEY):
            rows, is_kept = add_sample_weights(task, table, column, rows, is_kept)
        return rows, table, is_kept

    if task.epsilon is not None and not allow_missing:
        check_private_source(source)
    return process_table(source, load, is_growing=is_growing)


def _load_rows(
    task: Task, table: Table, mapping: Mapping[str, str], on_progress: Callable[[float], None] | None, *, allow_missing: bool
) -> tuple[Rows, Table, NDArray[np.bool_]]:
    if task.extra_targets:
        return _load_several_targets(task, table, mapping, on_progress, allow_missing=allow_missing)
    mapping = match_ignoring_case(task, table, mapping) if allow_missing else mapping
    task = adapt_to_encoded_table(task, table, mapping)
    locations = locate_columns(task, table, mapping, needs_target=task.has_target)
    first, second = split_progress(on_progress)
    table, dates = _infer_formats(task, table, mapping, locations, first, is_training=not allow_missing)
    features = _FeatureBuilder(task, table, mapping, locations, dates, allow_missing=allow_missing)
    target = TargetBuilder(task, table, mapping, locations[-1], features.conversions.get(task.target.name))
    for block in table.blocks(second):
        features.add(block)
        if task.has_target:
            target.add(block)
    target.labels.check()
    X, notes = features.matrix(), (*table.notes, *features.notes(), *target.labels.notes())
    y, known = (target.y, target.is_known) if task.has_target else (np.zeros(len(X)), np.ones(len(X), dtype=bool))
    if not known.all():
        X, y, notes = X[known], y[known], (*notes, target.describe_missing(known))
    return (
        _apply_secagg_limits(
            task, table, Rows(X, y, notes, texts=features.texts(), conventions=features.conventions()), allow_missing=allow_missing
        ),
        table,
        known,
    )


def _load_several_targets(
    task: Task, table: Table, mapping: Mapping[str, str], on_progress: Callable[[float], None] | None, *, allow_missing: bool
) -> tuple[Rows, Table, NDArray[np.bool_]]:
    """Load the rows that have a label for any target. The table may lack some of the target columns."""
    names = [target.name for target in (task.target, *(task.extra_targets or ()))]
    tasks = {k: adapt_to_encoded_table(each, table, mapping) for k, each in find_target_tasks(task, table, mapping).items()}
    locations = {k: locate_columns(each, table, mapping, needs_target=True) for k, each in tasks.items()}
    first, (inferring, reading) = min(tasks), split_progress(on_progress)
    table, dates = _infer_formats(tasks[first], table, mapping, locations[first], inferring)
    features = _FeatureBuilder(tasks[first], table, mapping, locations[first], dates, allow_missing=allow_missing)
    targets = {
        k: TargetBuilder(each, table, mapping, locations[k][-1], plan_conversions(each, table, mapping, locations[k]).get(names[k]))
        for k, each in tasks.items()
    }
    for block in table.blocks(reading):
        features.add(block)
        for target in targets.values():
            target.add(block)
    X = features.matrix()
    labels, notes = np.full((len(X), len(names)), np.nan), [*table.notes, *features.notes()]
    for k, target in targets.items():
        target.labels.check()
        limited = _apply_secagg_limits(tasks[k], table, Rows(X[target.is_known], target.y[target.is_known]), allow_missing=allow_missing)
        labels[target.is_known, k] = limited.y
        notes += [*target.labels.notes(), *limited.notes]
    known = np.asarray(~np.isnan(labels).all(axis=1))
    if not known.any():
        raise DataError(f"No row of {source_label(table.source)} holds any of {', '.join(names)}.", "choose a file with labels")
    counts = ", ".join(f"{name} {count:,}" for name, count in zip(names, (~np.isnan(labels)).sum(axis=0), strict=True))
    notes.append(f"Labelled rows: {counts}." + (" If a target has another name here, use chinwag data map." * (len(tasks) < len(names))))
    y = np.nan_to_num(labels[known, 0]).astype(np.int64 if task.is_classification else np.float64)
    return Rows(X[known], y, tuple(notes), targets=labels[known], conventions=features.conventions()), table, known


def _apply_secagg_limits(task: Task, table: Table, rows: Rows, *, allow_missing: bool) -> Rows:
    """Apply the limits of secure aggregation: clip a regression target, and raise DataError if there are too many rows."""
    if not task.has_private_sums or allow_missing:
        return rows
    is_limited = task.thresholds.max_rows is not None or not task.uses_ledger
    if is_limited and len(rows) > (max_rows := task.thresholds.max_rows or DEFAULT_MAX_ROWS):
        raise DataError(
            f"{source_label(table.source)} has {len(rows):,} rows, and {task.name} allows at most {max_rows:,} per device.",
            f"use a smaller file; or ask for a task made with --max-rows {1 << (len(rows) - 1).bit_length()}",
        )
    if task.does != "estimates":
        return rows
    target = Column(task.target.name, is_gappy=False, low=task.target.low, high=task.target.high)
    return replace(rows, notes=(*rows.notes, *clip_to_range(task, target, rows.y)))


def _infer_formats(
    task: Task,
    table: Table,
    mapping: Mapping[str, str],
    locations: Sequence[ColumnLocation],
    on_progress: Callable[[float], None] | None = None,
    *,
    is_training: bool = False,
) -> tuple[Table, DateFormats]:
    """Infer column formats. Return the updated table and the formats of the date columns that the task uses."""
    in_file = [(column, place) for column, place in zip(list_measured_columns(task), locations, strict=False) if isinstance(place, int)]
    dated = {place: column.origin for column, place in in_file if column.part is not None}
    detectors = {place: DateFormatDetector(allow_unix=True) for place in dated}
    observers = {place: detector.add for place, detector in detectors.items()}
    command = f"chinwag data map {quote(task.name)}"
    is_private = task.epsilon is not None
    inferred = infer_column_formats(table, mapping, on_progress, observers, command=command, is_private=is_private)
    if inferred.dialect != table.dialect:  # A totals row was dropped after the detectors had seen it.
        detectors = {place: DateFormatDetector(allow_unix=True) for place in dated}
        for block in inferred.blocks():
            for place, detector in detectors.items():
                detector.add(block.columns[place])
    forms: dict[ColumnLocation, DateFormat | None] = {place: detector.form for place, detector in detectors.items()}
    if is_private and is_training:
        check_private_table(inferred, {column.name: place for column, place in in_file if column.source is None}, command)
        for place, name in dated.items():
            forms[place] = fix_private_date_format(name, forms[place], select_overrides(mapping, name), command)
    notes = _describe_durations(task, inferred, locations)
    return replace(inferred, notes=(*inferred.notes, *notes)), forms


def _describe_durations(task: Task, table: Table, locations: Sequence[ColumnLocation]) -> list[str]:
    """Return notes on numeric task columns that the file gives as durations, such as 00:31:40."""
    notes: list[str] = []
    for place, column in zip(locations, list_measured_columns(task), strict=False):
        is_number = isinstance(place, int) and column.source is None and not column.is_category
        if is_number and (form := table.forms[int(place)]).is_duration:
            is_known = detect_unit(column, table, place) is not None
            notes += [*([] if is_known else [f"{column.name} holds times here, which are read as seconds."]), *form.notes]
    return notes


def read_features(task: Task, source: str, mapping: Mapping[str, str], words: Sequence[Sequence[str]] = ()) -> NDArray[np.float64]:
    """Load features of shape (n, d) for prediction. No target is needed, and any value may be missing.

    `words` lists the categories that the model knows for each column. Categories are encoded as indices into these lists, or -1 if
    unknown.
    """
    return read_to_predict(task, source, mapping, words)[0]


def read_to_predict(
    task: Task, source: str, mapping: Mapping[str, str], words: Sequence[Sequence[str]] = (), *, is_growing: bool = False
) -> tuple[NDArray[np.float64], Table]:
    """Load features like `read_features`, and also return the table with its parsing notes.

    If `is_growing` is True, an unterminated last line is ignored.
    """
    origins = {column.origin for column in task.columns}
    only_column = next(mapping.get(name, name) for name in origins) if len(origins) == 1 else None
    table = read_table(source, is_growing=is_growing, only_column=only_column)
    mapping = match_ignoring_case(task, table, mapping)
    task = adapt_to_encoded_table(task, table, mapping)
    locations = locate_columns(task, table, mapping, needs_target=False)
    table, dates = _infer_formats(task, table, mapping, locations)
    features = _FeatureBuilder(task, table, mapping, locations, dates, words, allow_missing=True)
    for block in table.blocks():
        features.add(block)
    return features.matrix(), replace(table, notes=(*table.notes, *features.notes()))


def read_manual_row(
    task: Task, values: Mapping[str, str | float | None], words: Sequence[Sequence[str]] = (), mapping: Mapping[str, str] | None = None
) -> tuple[NDArray[np.float64], list[str]]:
    """Encode one manually entered row as features of shape (1, d), and return them with notes for the user.

    `values` is keyed by source column and uses the task's units; omitted columns are missing. `words` lists the model's known
    categories, and `mapping` may declare time zones. Raises DataError for an unknown column or an invalid value.
    """
    names = tuple(dict.fromkeys(column.origin for column in task.columns))
    if unknown := [name for name in values if name not in names]:
        raise DataError(f"The task {task.name} has no column {quote_cell(unknown[0])}.", "check the column's name")
    cells = [("" if (value := values.get(name)) is None else str(value).strip(),) for name in names]
    table = Table("the entered values", names, (), False, None)
    dates: dict[ColumnLocation, DateFormat | None] = {}
    for place, cell in enumerate(cells):
        detector = DateFormatDetector(allow_unix=True)
        detector.add(cell)
        dates[place] = detector.form
    locations = locate_columns(task, table, {}, needs_target=False)
    features = _FeatureBuilder(task, table, mapping or {}, locations, dates, words, allow_missing=True)
    features.add(Block((1,), tuple(cells)))
    return features.matrix(), features.notes()


def _map_missing_words(task: Task, table: Table, locations: Sequence[ColumnLocation]) -> dict[str, str]:
    """Return {"column:marker": ""} for the markers, such as "N/A", that denote missing values in a table's categorical columns.

    A marker that the task defines as a real category is left out. Differential privacy rules out all of them, because one cell of a
    numeric column makes a word such a marker.
    """
    if task.epsilon is not None:
        return {}
    listed = {(column.origin, card_key(text)) for column in task.columns for text in column.texts or ()}
    return {
        f"{column.origin}:{word}": ""
        for column, place in zip(task.columns, locations, strict=False)
        if column.texts is not None and isinstance(place, int) and table.forms
        for word in table.forms[place].missing_words
        if (column.origin, card_key(word)) not in listed
    }


class _FeatureBuilder:
    """Builder that validates and encodes a task's feature matrix one block at a time."""

    def __init__(
        self, task: Task, table: Table, mapping: Mapping[str, str], locations: Sequence[ColumnLocation], dates: DateFormats,
        words: Sequence[Sequence[str]] = (), *, allow_missing: bool = False,
    ) -> None:  # fmt: skip
        self._task, self._table, self._locations, self._allow_missing = task, table, locations, allow_missing
        self._values: list[list[NDArray[Any]]] = [[np.empty(0)] for _ in task.columns]
        self._texts = [{text: k for k, text in enumerate(known)} for known in words] or [{} for _ in task.columns]
        self._is_list_closed = bool(words)
        self._undated = (
            [] if allow_missing else [(k, c) for k, c in enumerate(task.columns) if c.part is not None and dates.get(locations[k]) is None]
        )
        self._absent = list(dict.fromkeys(c.origin for c, place in zip(task.columns, locations, strict=False) if place == ABSENT))
        mapping = {**_map_missing_words(task, table, locations), **mapping}
        self._encoders = build_encoders(
            task.columns, mapping, [dates.get(place) for place in locations], has_decimal_comma=table.has_decimal_comma
        )
        self.conversions = plan_conversions(task, table, mapping, locations)
        self._invalid: dict[str, CellExamples] = {}
        """Invalid cells that were tolerated as missing, per numeric column."""
        self._range_notes: list[str] = []
        """Notes on out-of-range values that were tolerated."""

    def matrix(self) -> NDArray[np.float64]:
        """Return all rows added so far as a feature matrix of shape (n, d). This frees the buffers, so call it only once."""
        X = np.empty((sum(map(len, self._values[0])), len(self._values)))
        for k, parts in enumerate(self._values):
            np.concatenate(parts, out=X[:, k])
            parts.clear()
        if self._task.has_private_sums:
            for k, column in enumerate(self._task.columns):
                has_unit = self._has_unit(column, self._locations[k])
                self._range_notes += clip_to_range(self._task, column, X[:, k], has_unit=has_unit, is_model=self._allow_missing)
        return X

    def texts(self) -> tuple[tuple[str, ...], ...]:
        """Return each column's category names in code order, or () if no column is categorical."""
        return tuple(map(tuple, self._texts)) if any(c.is_category for c in self._task.columns) else ()

    def conventions(self) -> InputConventions:
        """Return how the rows added so far write their categories and times."""
        return collect_conventions(encoder for _, encoder in self._encoders)

    def notes(self) -> list[str]:
        """Return notes for the user on converted, invalid and clipped values."""
        messages = [f"{name} was converted from {given.name} to {wanted.name}." for name, (given, wanted) in self.conversions.items()]
        messages += [
            f"{name}: {seen} is not a number and counts as missing ({seen.format_count()})." for name, seen in self._invalid.items()
        ]
        messages += self._range_notes
        messages += [f"{name} is declared missing in every row." for name in self._absent]
        return messages + [note for _, encoder in self._encoders for note in encoder.notes(self._task.name, is_model=self._allow_missing)]

    def add(self, block: Block) -> None:
        for k, column in enumerate(self._task.columns):
            if column.source is None:
                self._values[k].append(
                    self._parse_column(block, column, get_column_cells(block, self._locations[k]), self._locations[k], self._texts[k])
                )
        for k, column in self._undated:
            cells = get_column_cells(block, self._locations[k])
            if invalid := [i for i, cell in enumerate(cells) if cell.lower() not in NUMERIC_MISSING]:
                message = f"{column.origin} is {quote_cell(cells[invalid[0]])} where a date or time is needed"
                raise self._row_error(block, invalid[0], column, message)
        for outputs, encoder in self._encoders:
            cells = get_column_cells(block, self._locations[outputs[0]])
            for k, values in zip(outputs, encoder.encode(cells).T, strict=True):
                self._check_missing(block, self._task.columns[k], values, cells)
                self._values[k].append(values)

    def _parse_column(
        self, block: Block, column: Column, cells: Sequence[str], place: ColumnLocation, known: dict[str, int]
    ) -> NDArray[np.float64]:
        """Parse and validate a column that maps directly to a single feature."""
        if column.is_category:
            values = self._encode_categories(block, column, cells, known)
            self._check_missing(block, column, values, cells)
            return values
        found, invalid = self._table.parse_numbers(place, cells)
        if invalid and all(cells[k].lower() in BOOLEAN_CELLS for k in invalid):  # A data frame's boolean column is numeric.
            found[invalid] = [BOOLEAN_CELLS[cells[k].lower()] for k in invalid]
            invalid = []
        if invalid and not self._allow_missing:
            raise self._row_error(block, invalid[0], column, f"{column.name} is {quote_cell(cells[invalid[0]])} where a number is needed")
        for k in invalid:
            self._invalid.setdefault(column.name, CellExamples()).add(cells[k])
        values = np.asarray(found, dtype=np.float64)
        self._check_missing(block, column, values, cells)
        if column.name in self.conversions:
            values = convert_values(values, *self.conversions[column.name])
        self._check(block, column, values)
        return values

    def _check(self, block: Block, column: Column, values: NDArray[np.float64]) -> None:
        may_be_beyond = self._task.has_private_sums  # `clip_to_range` handles these values later.
        low = -MAX_VALUE if column.low is None or may_be_beyond else column.low
        high = MAX_VALUE if column.high is None or may_be_beyond else column.high
        if (outside := np.flatnonzero((values < low) | (values > high))).size:
            unit = f" {column.unit}" if column.unit else ""
            message = f"{column.name} is {values[outside[0]]:g}{unit}, outside the task's range {low:g} to {high:g}{unit}"
            error = self._row_error(block, int(outside[0]), column, message)
            has_unit = self._has_unit(column, self._locations[self._task.columns.index(column)])
            if not has_unit and (other := guess_unit_from_range(column, values)) is not None:
                error.next = f"{format_map_command(self._task.name, {column.name: other.name})}   if it is in {other.name}; or {error.next}"
            raise error
        if not KINDS[self._task.model].has_negatives and (below := np.flatnonzero(values < 0.0)).size:
            message = f"{column.name} is {values[below[0]]:g}, and {self._task.model} needs non-negative values"
            raise self._row_error(block, int(below[0]), column, message)

    def _has_unit(self, column: Column, place: ColumnLocation) -> bool:
        """Return True if the column's unit is declared by the user or written in the file."""
        return column.name in self.conversions or bool(written_unit(self._table, place))

    def _encode_categories(self, block: Block, column: Column, cells: Sequence[str], known: dict[str, int]) -> NDArray[np.float64]:
        """Encode categories as indices into `known`, with NaN for missing cells. Raises DataError beyond the task's category limit."""
        places: dict[str, float] = {}
        for row, cell in enumerate(cells):
            if cell in places:
                continue
            text = class_key(cell, self._table.has_decimal_comma)
            if cell.lower() in MISSING:
                places[cell] = np.nan
            elif self._is_list_closed:
                places[cell] = known.get(text, -1.0)
            else:
                self._check_text(block, row, column, text)
                places[cell] = known.setdefault(text, len(known))
                if len(known) > (size := self._task.setting("size", DEFAULT_CATEGORIES)):
                    raise DataError(
                        f"{capitalize_first(self._table.describe_line(block.lines[row]))}: {quote_cell(cell)} in {column.name} exceeds the "
                        f"{size} categories that the task allows.",
                        "merge rare categories in the file, or ask for a task with a larger size",
                    )
        return np.array([places[cell] for cell in cells], dtype=np.float64)

    def _check_text(self, block: Block, row: int, column: Column, text: str) -> None:
        try:
            _CATEGORY.check(text, column.name)
        except WireError as error:
            message = f"{column.name} is {quote_cell(text)}, which is not a valid category ({str(error).removeprefix(column.name + ': ')})"
            raise self._row_error(block, row, column, message) from None

    def _check_missing(self, block: Block, column: Column, values: NDArray[Any], cells: Sequence[str]) -> None:
        if not (column.is_gappy or self._allow_missing) and (missing := np.flatnonzero(np.isnan(values))).size:
            if column.origin in self._absent:
                sentence = f"{column.origin} is declared missing, but the task does not allow missing values in it."
                raise DataError(sentence, "ask for a task that allows missing values or leaves out this column")
            where, cell = self._table.describe_line(block.lines[missing[0]]), cells[missing[0]]
            remedy = "complete or remove such rows, or ask for a task that allows missing values in this column"
            taken = "missing"
            if column.part and cell.lower() not in NUMERIC_MISSING:
                taken = f"{quote_cell(cell)}, which has no {'time of day' if column.part in HOURS else 'date'}"
            elif cell.lower() not in MISSING:
                taken = f"{quote_cell(cell)}, which counts as missing"
                message = f"{column.name}:{cell}={cell if parse_float(cell) is not None else 'NUMBER'}"
                remedy = f"{join(['chinwag', 'data', 'map', self._task.name, message])}   if it was measured; or {remedy}"
            raise DataError(f"{capitalize_first(where)}: {column.origin} is {taken}, but the task does not allow missing values.", remedy)

    def _row_error(self, block: Block, row: int, column: Column, message: str) -> DataError:
        remedy = f"correct or remove the row; or make the task without the column: chinwag task new NAME --drop {quote(column.origin)}"
        return DataError(f"{capitalize_first(self._table.describe_line(block.lines[row]))}: {message}.", remedy)

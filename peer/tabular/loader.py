"""Loading of a local table into validated feature and target arrays for a task.

`mapped_table.py` decides what the cells mean. The features are ordered as on the task card, and the arrays stay in the trainer process.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace

import numpy as np
from numpy.typing import NDArray

from protocol.tasks import DEFAULT_MAX_ROWS, Column, Task

from ..learning.encoded_dataset import WEIGHT_KEY, Rows
from ..learning.errors import DataError
from .clipping import clip_to_range
from .column_mapping import adapt_to_encoded_table, check_distinct_columns, resolve_task_mapping
from .column_request import request_task_columns
from .dates import DateFormatDetector
from .feature_builder import FeatureBuilder
from .io.growing_file_reader import ProgressCallback
from .io.memory_source import MemorySource
from .io.source_spec import Source
from .io.table import Table, process_table, quote_cell, read_table
from .mapped_table import DateFormats, MappedTable, map_table
from .number_format_inference import split_progress
from .private_reading import check_private_source
from .sample_weights import add_sample_weights
from .target_columns import find_target_tasks
from .target_encoding import TargetBuilder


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
        check_private_source(Source.parse(source))
    return process_table(source, load, is_growing=is_growing)


def _map_task_columns(
    task: Task, table: Table, mapping: Mapping[str, str], on_progress: ProgressCallback | None, *, needs_target: bool, is_shared: bool
) -> tuple[Task, MappedTable]:
    """Map a table to a task's columns. Also return the task without the encodings that the table already holds."""
    mapping = resolve_task_mapping(task, table, mapping)
    task = adapt_to_encoded_table(task, table, mapping)
    request = request_task_columns(task, needs_target=needs_target)
    check_distinct_columns(request, table, mapping)
    return task, map_table(request, table, mapping, on_progress, is_shared=is_shared)


def _load_rows(
    task: Task, table: Table, mapping: Mapping[str, str], on_progress: ProgressCallback | None, *, allow_missing: bool
) -> tuple[Rows, Table, NDArray[np.bool_]]:
    if task.extra_targets:
        return _load_several_targets(task, table, mapping, on_progress, allow_missing=allow_missing)
    inferring, reading = split_progress(on_progress)
    task, mapped = _map_task_columns(task, table, mapping, inferring, needs_target=task.has_target, is_shared=not allow_missing)
    features = FeatureBuilder(task, mapped, allow_missing=allow_missing)
    target = TargetBuilder(task, mapped) if task.has_target else None
    for block in mapped.table.blocks(reading):
        features.add(block)
        if target is not None:
            target.add(block)
    if target is not None:
        target.labels.check()
    X = features.matrix()
    notes = [*mapped.describe(), *features.notes()]
    y = np.zeros(len(X))
    is_known = np.ones(len(X), dtype=bool)
    if target is not None:
        y = target.y
        is_known = target.is_known
        notes += target.labels.notes()
        if not is_known.all():
            notes.append(target.describe_missing(is_known))
            X = X[is_known]
            y = y[is_known]
    rows = Rows(X, y, tuple(notes), texts=features.texts(), conventions=features.conventions())
    return _apply_secagg_limits(task, mapped.table, rows, allow_missing=allow_missing), mapped.table, is_known


def _load_several_targets(
    task: Task, table: Table, mapping: Mapping[str, str], on_progress: ProgressCallback | None, *, allow_missing: bool
) -> tuple[Rows, Table, NDArray[np.bool_]]:
    """Load the rows that have a label for any target. The table may lack some of the target columns."""
    names = [target.name for target in (task.target, *(task.extra_targets or ()))]
    tasks = find_target_tasks(task, table, mapping)
    first, *others = (each.target for each in tasks.values())
    present = replace(task, target=first, extra_targets=tuple(others)) if others else next(iter(tasks.values()))
    inferring, reading = split_progress(on_progress)
    present, mapped = _map_task_columns(present, table, mapping, inferring, needs_target=True, is_shared=not allow_missing)
    table = mapped.table
    features = FeatureBuilder(present, mapped, allow_missing=allow_missing)
    targets = {k: TargetBuilder(each, mapped) for k, each in tasks.items()}
    for block in table.blocks(reading):
        features.add(block)
        for target in targets.values():
            target.add(block)
    X = features.matrix()
    labels = np.full((len(X), len(names)), np.nan)
    notes = [*mapped.describe(), *features.notes()]
    for k, target in targets.items():
        target.labels.check()
        limited = _apply_secagg_limits(tasks[k], table, Rows(X[target.is_known], target.y[target.is_known]), allow_missing=allow_missing)
        labels[target.is_known, k] = limited.y
        notes += [*target.labels.notes(), *limited.notes]
    known = np.asarray(~np.isnan(labels).all(axis=1))
    if not known.any():
        raise DataError(f"No row of {table.source.label} holds any of {', '.join(names)}.", "choose a file with labels")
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
            f"{table.source.label} has {len(rows):,} rows, and {task.name} allows at most {max_rows:,} per device.",
            f"use a smaller file; or ask for a task made with --max-rows {1 << (len(rows) - 1).bit_length()}",
        )
    if task.does != "estimates":
        return rows
    target = Column(task.target.name, is_gappy=False, low=task.target.low, high=task.target.high)
    return replace(rows, notes=(*rows.notes, *clip_to_range(task, target, rows.y)))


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
    task, mapped = _map_task_columns(task, table, mapping, None, needs_target=False, is_shared=False)
    features = FeatureBuilder(task, mapped, words, allow_missing=True)
    for block in mapped.table.blocks():
        features.add(block)
    return features.matrix(), replace(mapped.table, notes=(*mapped.describe(), *features.notes()))


def read_manual_row(
    task: Task, values: Mapping[str, str | float | None], words: Sequence[Sequence[str]] = (), mapping: Mapping[str, str] | None = None
) -> tuple[NDArray[np.float64], list[str]]:
    """Encode one manually entered row as features of shape (1, d), and return them with notes for the user.

    `values` is keyed by source column and uses the task's units; omitted columns are missing. `words` lists the model's known
    categories, and `mapping` may declare time zones. Raises DataError for an unknown column or an invalid value.
    """
    request = request_task_columns(task, needs_target=False)
    names = request.names
    unknown = [name for name in values if name not in names]
    if unknown:
        raise DataError(f"The task {task.name} has no column {quote_cell(unknown[0])}.", "check the column's name")
    cells = {}
    date_formats: DateFormats = {}
    for name in names:
        value = values.get(name)
        cells[name] = ("" if value is None else str(value).strip(),)
        detector = DateFormatDetector(allow_unix=True)
        detector.add(cells[name])
        date_formats[name] = detector.form
    # One row is too few to infer formats from, so its numbers are read as plain ones.
    table = MemorySource("the entered values", columns=cells).open()
    locations = {name: place for place, name in enumerate(names)}
    mapped = MappedTable(request, table, mapping or {}, locations, {}, date_formats)
    features = FeatureBuilder(task, mapped, words, allow_missing=True)
    features.add(next(table.blocks()))
    return features.matrix(), features.notes()

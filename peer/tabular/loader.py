"""Loading of a local table into validated feature and target arrays for a task.

`mapped_table.py` decides what the cells mean. The features are ordered as on the task card, and the
arrays stay in the trainer process.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Literal, Protocol

import numpy as np
from numpy.typing import NDArray

from protocol.cards.task_record import list_derived_names
from protocol.cards.tasks import DEFAULT_MAX_ROWS, Column, Task

from ..learning.contradicting_rows import note_contradiction
from ..learning.differential_privacy.adaptive_clipping import describe_clipped_tail
from ..learning.encoded_dataset import WEIGHT_KEY, Rows, keep_in_place
from ..learning.errors import DataError
from ..learning.unknown_labels import describe_unknown_labels, suggest_addition
from ..text.user_messages import add_hint
from .encoding.clipping import clip_to_range
from .encoding.derived_table import derive_table
from .encoding.feature_builder import FeatureBuilder
from .encoding.incomplete_rows import ends_in_left_out_rows, find_complete_rows
from .encoding.local_values import LocalValueReader
from .encoding.missing_inputs import MissingInputs
from .encoding.sample_weights import add_sample_weights
from .encoding.target_encoding import TargetBuilder
from .encoding.training_reading import NO_TRAINING, TrainingReading
from .encoding.winsorizing import Winsorizer
from .io.delimited.non_data_row_filter import IrregularLines
from .io.delimited.tokenizer import Block
from .io.growing_file_reader import ProgressCallback
from .io.source_spec import Source, SourceLike
from .io.table import Table, process_table, read_table
from .mapping.class_label_mapping import NO_CLASS
from .mapping.column_mapping import (
    adapt_to_encoded_table,
    check_distinct_columns,
    resolve_task_mapping,
)
from .mapping.column_names import match_ignoring_case
from .mapping.column_request import MapCommand, RequestedColumn, request_task_columns
from .mapping.mapped_table import MappedTable, map_table
from .mapping.target_columns import find_target_tasks
from .private_reading import check_private_source
from .profiling.column_types import MIN_CATEGORY_ROWS
from .profiling.number_conventions import mark_distant_codes
from .profiling.number_format_inference import split_progress
from .refused_rows import NO_INPUTS, RefusedRows
from .series.series_selection import map_first_series

Purpose = Literal["training", "scoring", "prediction"]
"""Why rows are read. Only training shares anything about them, and only a prediction needs neither
a target nor the population.
"""


class TableObserver(Protocol):
    """Reads a source table's blocks along with the loader, and so needs no pass of its own."""

    def start(self, table: Table) -> None:
        """Begin a table whose formats are known, and forget any earlier attempt to read it."""

    def add(self, block: Block) -> None: ...

    def end(self) -> None:
        """Follow the last block, before the loader needs most memory."""


def read_rows(
    task: Task,
    source: str,
    mapping: Mapping[str, str],
    *,
    is_growing: bool = False,
    allow_missing: bool = False,
    keep_outliers: bool = False,
    on_progress: Callable[[float], None] | None = None,
    training: TrainingReading = NO_TRAINING,
    local_columns: Collection[str] = (),
) -> Rows:
    """Load a task's features and targets from a file or `sklearn:NAME`.

    Parameters
    ----------
    mapping : mapping of str to str
        Maps task columns to file columns or constants, "target:label" to a class, and WEIGHT_KEY to
        a column of sample weights.
    is_growing : bool
        Ignore an unterminated last line, because the file is still being written.
    allow_missing : bool
        Allow missing values in any feature, as when scoring a trained model.
    keep_outliers : bool
        Leave gross outliers as they are instead of winsorizing them. `allow_missing` implies this.
    on_progress : callable, optional
        Receives the fraction of the file read so far.
    training : TrainingReading, optional
        The reading that a file of test rows inherits.
    local_columns : collection of str
        The columns whose hashed cells become `Rows.local_values`. The file need not have them.

    Raises
    ------
    DataError
        If the data does not fit the task. Missing columns raise the subclass ColumnMismatch.
    """
    return read_rows_and_table(
        task,
        source,
        mapping,
        is_growing=is_growing,
        allow_missing=allow_missing,
        keep_outliers=keep_outliers,
        on_progress=on_progress,
        training=training,
        local_columns=local_columns,
    )[0]


def read_rows_and_table(
    task: Task,
    source: SourceLike,
    mapping: Mapping[str, str],
    *,
    is_growing: bool = False,
    allow_missing: bool = False,
    keep_outliers: bool = False,
    skip_unknown_labels: bool = False,
    on_progress: Callable[[float], None] | None = None,
    observers: Sequence[TableObserver] = (),
    training: TrainingReading = NO_TRAINING,
    local_columns: Collection[str] = (),
) -> tuple[Rows, Table, NDArray[np.bool_]]:
    """Load a task's features and targets from a data file, with the same arguments as `read_rows`.

    Return the encoded dataset, the opened table and a boolean mask of the table rows that the
    dataset includes. With `skip_unknown_labels`, a label that the task lacks is no error.
    """

    def load(table: Table) -> tuple[Rows, Table, NDArray[np.bool_]]:
        local = LocalValueReader(local_columns)
        load_rows = _load_several_targets if task.extra_targets else _load_rows
        rows, table, is_kept = load_rows(
            task,
            table,
            mapping,
            on_progress,
            training,
            allow_missing=allow_missing,
            keep_outliers=keep_outliers,
            skip_unknown_labels=skip_unknown_labels,
            observers=[*observers, local] if local_columns else observers,
        )
        if column := mapping.get(WEIGHT_KEY):
            rows, is_kept = add_sample_weights(task, table, column, rows, is_kept)
        values = {name: local.values[name][is_kept] for name in local_columns}
        return replace(rows, local_values=values), table, is_kept

    if task.epsilon is not None and not allow_missing:
        check_private_source(Source.parse(source))
    return process_table(source, load, is_growing=is_growing)


def read_rows_to_join(
    task: Task, source: str, mapping: Mapping[str, str], on_progress: ProgressCallback | None = None
) -> tuple[Rows, Table, NDArray[np.bool_]]:
    """Do the same as `read_rows_and_table`, but skip rare unknown labels, as an acceptance does."""
    rows, table, is_kept = read_rows_and_table(
        task, source, mapping, skip_unknown_labels=True, on_progress=on_progress
    )
    check_skipped_labels(task, source, mapping, rows)
    if rows.unknown_labels:
        note = describe_unknown_labels(rows.unknown_labels, task.name)
        rows = replace(rows, notes=(*rows.notes, note))
    return rows, table, is_kept


def check_skipped_labels(task: Task, source: str, mapping: Mapping[str, str], rows: Rows) -> None:
    """Raise DataError if a file may not join without the rows that were skipped for their labels.

    A frequent unknown label, or a majority of rare ones, suggests another coding or a wrong column.
    """
    counts = [label.n_rows for label in rows.unknown_labels]
    if max(counts, default=0) >= MIN_CATEGORY_ROWS or sum(counts) > len(rows):
        # This raises the error that names the first such line and its repair.
        read_rows(task, source, mapping)


@dataclass(frozen=True, slots=True)
class PreparedTable:
    """A table from which a task's features can be encoded.

    Attributes
    ----------
    task : Task
        The task without the encodings that the table already holds.
    source : Table
        All rows of the source, with their inferred formats.
    mapped : MappedTable
        The rows of the task's population, with its derived columns.
    is_member : ndarray of bool, optional
        A mask of the source's rows that are in the population, if the task has one.
    """

    task: Task
    source: Table
    mapped: MappedTable
    is_member: NDArray[np.bool_] | None = None

    def read_blocks(
        self, on_progress: ProgressCallback | None, observers: Sequence[TableObserver]
    ) -> Iterator[Block]:
        """Yield the blocks of the mapped table, and show the source's blocks to the observers."""
        for observer in observers:
            observer.start(self.source)
        for block in self.mapped.table.blocks(on_progress):
            yield block
            if self.mapped.table is self.source:
                _show_block(block, observers)
        if observers and self.mapped.table is not self.source:
            for block in self.source.blocks():
                _show_block(block, observers)
        for observer in observers:
            observer.end()

    def expand(self, is_kept: NDArray[np.bool_]) -> NDArray[np.bool_]:
        """Convert a mask of the population's rows to a mask of the source's rows."""
        if self.is_member is None:
            return is_kept
        if len(is_kept) != self.is_member.sum():
            raise DataError(f"{self.source.source.label} changed while it was read.", "try again")
        expanded = self.is_member.copy()
        expanded[self.is_member] = is_kept
        return expanded


def _show_block(block: Block, observers: Sequence[TableObserver]) -> None:
    for observer in observers:
        observer.add(block)


def prepare_table(
    task: Task,
    table: Table,
    mapping: Mapping[str, str],
    on_progress: ProgressCallback | None = None,
    *,
    purpose: Purpose,
    absent_targets: Collection[str] = (),
    training: TrainingReading = NO_TRAINING,
) -> PreparedTable:
    """Map a table to a task's columns, and apply the task's definitions. Raises DataError."""
    for name in list_derived_names(task):
        if mapping.get(name):
            problem = f"The task {task.name} computes {name}, so it cannot be mapped. Map the columns in its definition instead."
            raise DataError(problem, MapCommand.for_task(task.name).format({name: ""}))
    if purpose != "training":
        # Nothing that is read for a local score or prediction reaches the shared model, so the
        # owner need not confirm a letter.
        names = request_task_columns(task, needs_target=task.has_target).names
        mapping = {
            **mapping,
            **match_ignoring_case(names, table.names, mapping, includes_letters=True),
        }
    mapping = map_first_series(task, table.names, mapping)
    mapping = resolve_task_mapping(task, table, mapping)
    task = adapt_to_encoded_table(task, table, mapping)
    is_prediction = purpose == "prediction"
    needs_target = task.has_target and not is_prediction
    request = request_task_columns(
        task,
        needs_target=needs_target,
        has_population=not is_prediction,
        absent_targets=absent_targets,
    )
    check_distinct_columns(request, table, mapping)
    is_shared = purpose == "training"
    # A file of test rows is read like training rows, but inherits their conventions. A
    # forecast has no new rows, because it learns from the log that it continues.
    is_test = task.epsilon is None and bool(training.numbers or training.date_orders)
    is_new = task.forecast is None and (is_test or not is_shared)
    mapped = map_table(
        request, table, mapping, on_progress, is_shared=is_shared, is_new=is_new, training=training
    )
    return _apply_definitions(task, mapped, is_shared=is_shared)


def _apply_definitions(task: Task, mapped: MappedTable, *, is_shared: bool) -> PreparedTable:
    definitions = mapped.request.definitions
    if definitions is None:
        return PreparedTable(task, mapped.table, mapped)
    used = {column.origin for column in task.columns} | {
        target.name for target in (task.target, *(task.extra_targets or ()))
    }
    names = [variable.name for variable in definitions.variables if variable.name in used]
    derived, is_member = derive_table(mapped, definitions, names, is_shared=is_shared)
    return PreparedTable(task, mapped.table, derived, is_member)


def _load_rows(
    task: Task,
    table: Table,
    mapping: Mapping[str, str],
    on_progress: ProgressCallback | None,
    training: TrainingReading,
    *,
    allow_missing: bool,
    keep_outliers: bool,
    skip_unknown_labels: bool = False,
    observers: Sequence[TableObserver] = (),
) -> tuple[Rows, Table, NDArray[np.bool_]]:
    inferring, reading = split_progress(on_progress)
    prepared = prepare_table(
        task,
        table,
        mapping,
        inferring,
        purpose="scoring" if allow_missing else "training",
        training=training,
    )
    task = prepared.task
    mapped = prepared.mapped
    features = FeatureBuilder(task, mapped, allow_missing=allow_missing)
    target = TargetBuilder(task, mapped) if task.has_target else None
    lines = []
    for block in prepared.read_blocks(reading, observers):
        lines.append(block.lines)
        features.add(block)
        if target is not None:
            target.add(block)
    unknown = [] if target is None else target.check_labels(skip_unknown=skip_unknown_labels)
    X = features.matrix()
    notes = list(dict.fromkeys([*mapped.describe(), *features.notes()]))
    y = np.zeros(len(X))
    is_known = np.ones(len(X), dtype=bool)
    is_labelled = is_known
    if target is not None:
        y = target.y
        is_known = target.is_known
        notes += target.notes()
        is_labelled = is_known | (y == NO_CLASS) if unknown else is_known
        if not is_labelled.all():
            notes.append(target.describe_missing(is_labelled))
    if features.first_blank is not None:
        is_known, blank_notes = find_complete_rows(task, X, is_known, features.first_blank)
        notes += blank_notes
    if not is_known.all():
        X = keep_in_place(X, is_known)
        y = y[is_known]
    is_kept = prepared.expand(is_known)
    rows = Rows(
        X,
        y,
        tuple(notes),
        texts=features.texts(),
        positions=np.flatnonzero(is_kept),
        conventions=features.conventions(X),
        unknown_labels=tuple(unknown),
        lacks_newest_rows=ends_in_left_out_rows(is_labelled, is_known),
    )
    rows = _apply_secagg_limits(task, mapped.table, rows, allow_missing=allow_missing)
    if not allow_missing:
        describe_row = partial(_describe_row, mapped.table, lines, is_known)
        rows = Winsorizer(mapped, describe_row, is_clipping=not keep_outliers).apply(task, rows)
        rows = note_contradiction(task, rows, describe_row)
    return rows, prepared.source, is_kept


def _describe_row(
    table: Table, lines: Sequence[Sequence[int]], is_kept: NDArray[np.bool_], row: int
) -> str:
    """Return the place of one of the kept rows. `lines` holds the line numbers of each block."""
    position = int(np.flatnonzero(is_kept)[row])
    for block_lines in lines:
        if position < len(block_lines):
            return table.describe_line(block_lines[position])
        position -= len(block_lines)
    raise AssertionError("every row belongs to a block")


def _load_several_targets(
    task: Task,
    table: Table,
    mapping: Mapping[str, str],
    on_progress: ProgressCallback | None,
    training: TrainingReading,
    *,
    allow_missing: bool,
    keep_outliers: bool,
    skip_unknown_labels: bool,
    observers: Sequence[TableObserver],
) -> tuple[Rows, Table, NDArray[np.bool_]]:
    """Load the rows that have a label for any target. The table may lack some of the target
    columns.
    """
    names = [target.name for target in (task.target, *(task.extra_targets or ()))]
    tasks = find_target_tasks(task, table, mapping)
    absent = [name for k, name in enumerate(names) if k not in tasks]
    inferring, reading = split_progress(on_progress)
    prepared = prepare_table(
        task,
        table,
        mapping,
        inferring,
        purpose="scoring" if allow_missing else "training",
        absent_targets=absent,
        training=training,
    )
    mapped = prepared.mapped
    table = mapped.table
    features = FeatureBuilder(prepared.task, mapped, allow_missing=allow_missing)
    targets = {k: TargetBuilder(each, mapped) for k, each in tasks.items()}
    lines = []
    for block in prepared.read_blocks(reading, observers):
        lines.append(block.lines)
        features.add(block)
        for target in targets.values():
            target.add(block)
    X = features.matrix()
    labels = np.full((len(X), len(names)), np.nan)
    notes = list(dict.fromkeys([*mapped.describe(), *features.notes()]))
    unknown = []
    is_labelled = np.zeros(len(X), dtype=bool)
    lacking = [label for target in targets.values() for label in target.list_unknown()]
    addition = suggest_addition(task, lacking)
    for k, target in targets.items():
        unknown += target.check_labels(skip_unknown=skip_unknown_labels, addition=addition)
        is_labelled |= target.is_known
        if tasks[k].is_classification:
            is_labelled |= target.y == NO_CLASS
        y = target.y[target.is_known]
        limited = _apply_secagg_limits(
            tasks[k],
            table,
            Rows(X[target.is_known], y),
            allow_missing=allow_missing,
        )
        labels[target.is_known, k] = limited.y
        notes += [*target.labels.notes(), *limited.notes]
    known = np.asarray(~np.isnan(labels).all(axis=1))
    if not known.any():
        raise DataError(
            f"No row of {table.source.label} holds any of {', '.join(names)}.",
            "choose a file with labels",
        )
    if features.first_blank is not None:
        known, blank_notes = find_complete_rows(prepared.task, X, known, features.first_blank)
        notes += blank_notes
    counts = ", ".join(
        f"{name} {count:,}"
        for name, count in zip(names, (~np.isnan(labels[known])).sum(axis=0), strict=True)
    )
    note = f"Labelled rows: {counts}."
    if len(tasks) < len(names):
        note = add_hint(note, "If a target has another name here, use chinwag data map.")
    notes.append(note)
    is_read = np.ones(len(X), dtype=bool)
    rows = Rows(
        X,
        np.nan_to_num(labels[:, 0]).astype(np.int64 if task.is_classification else np.float64),
        tuple(notes),
        targets=labels,
        positions=np.flatnonzero(prepared.expand(is_read)),
        conventions=features.conventions(X),
        unknown_labels=tuple(unknown),
        lacks_newest_rows=ends_in_left_out_rows(is_labelled, known),
    )
    if not allow_missing:
        describe_row = partial(_describe_row, table, lines, is_read)
        winsorizer = Winsorizer(mapped, describe_row, is_clipping=not keep_outliers)
        rows = winsorizer.apply(prepared.task, rows)
        rows.y[:] = np.nan_to_num(labels[:, 0])
        rows = note_contradiction(prepared.task, rows, describe_row)
    return rows.take(np.flatnonzero(known)), prepared.source, prepared.expand(known)


def _apply_secagg_limits(task: Task, table: Table, rows: Rows, *, allow_missing: bool) -> Rows:
    """Apply the limits of secure aggregation: clip a regression target, and raise DataError if
    there are too many rows.
    """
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
    notes = clip_to_range(task, target, rows.y)
    return replace(rows, notes=(*rows.notes, *notes, *describe_clipped_tail(task, rows.y)))


def open_to_predict(
    task: Task, source: SourceLike, mapping: Mapping[str, str], *, is_growing: bool = False
) -> Table:
    """Open a table of new rows, which may consist of one column if the task needs no more."""
    names = request_task_columns(task, needs_target=False, has_population=False).names
    only_column = mapping.get(names[0], names[0]) if len(names) == 1 else None
    return read_table(source, is_growing=is_growing, only_column=only_column)


class PredictionInput:
    """Maps, derives and encodes the features of an open table, one block at a time.

    `table` has the formats that were inferred from all its rows. With a record `refused`, each row
    gets its verdict there: it has no prediction if it lacks all inputs, or if a value is
    unreadable, outside the task's range or a code that is distant from the `training` rows.
    For the `purpose` of scoring, the table has a target, and only the task's population is read.
    """

    def __init__(
        self,
        task: Task,
        table: Table,
        mapping: Mapping[str, str],
        words: Sequence[Sequence[str]] = (),
        on_progress: ProgressCallback | None = None,
        refused: RefusedRows | None = None,
        *,
        training: TrainingReading = NO_TRAINING,
        purpose: Purpose = "prediction",
    ) -> None:
        inferring, self._on_progress = split_progress(on_progress)
        # The reader imputes only the automatic codes, and `_judge` refuses the others.
        automatic = training.accept_codes(training.numbers)
        prepared = prepare_table(
            task, table, mapping, inferring, purpose=purpose, training=automatic
        )
        self.table = prepared.source
        self.task = prepared.task
        self._mapped = prepared.mapped
        self.refused = refused
        self._conventions = training.numbers
        self._features = FeatureBuilder(
            prepared.task, self._mapped, words, allow_missing=True, refused=refused
        )
        self._irregular = IrregularLines()
        inputs: Sequence[RequestedColumn] = ()
        if purpose != "prediction":
            inputs = request_task_columns(
                self.task, needs_target=False, has_population=False
            ).columns
        self.inputs = MissingInputs(prepared.task, self._mapped, words, inputs)

    def encode(self, block: Block) -> NDArray[np.float64]:
        """Return the features of a block of the mapped table, with shape (n, d)."""
        self._features.add(block)
        X = self._features.matrix()
        if self.refused is not None:
            self._judge(block, X, self.refused)
        return X

    def _judge(self, block: Block, X: NDArray[np.float64], refused: RefusedRows) -> None:
        numbers = [column.name for column in self.inputs.columns if column.kind == "number"]
        features = {column.name: k for k, column in enumerate(self.task.columns)}
        for name in numbers:
            if name not in features:  # It is the source of a derived column.
                values, _ = self._mapped.parse_numbers(block, name)
                self._features.check_readable(block, name, values)
            if name not in self._conventions:
                continue
            if name in features and name not in self._mapped.conversions:
                values = X[:, features[name]]
            else:  # A code is recognized in the file's own unit.
                cells = self._mapped.get_cells(block, name)
                values, _ = self._mapped.table.parse_numbers(self._mapped.locations[name], cells)
            rows = np.flatnonzero(mark_distant_codes(self._conventions[name], values))
            refused.add_beyond_limits(name, "code", block.lines, rows, values)
        if self.task.model != "imputation":
            lacking = np.flatnonzero(self.inputs.mark_rows_without_inputs(block))
            refused.add(("", "no inputs"), block.lines, lacking, NO_INPUTS)

    def blocks(self) -> Iterator[Block]:
        """Yield the blocks of the mapped table. The rows before a gap only supply formats, and are
        left out.
        """
        last_known = self.table.dialect.gap.line if self.table.dialect else 0
        for block in self._mapped.table.blocks(self._on_progress, self._irregular):
            if block.lines and block.lines[0] <= last_known:
                block = block.select([line > last_known for line in block.lines])
            if block.lines:
                yield block

    def encode_blocks(self) -> Iterator[tuple[Block, NDArray[np.float64]]]:
        """Yield each block with its features of shape (n, d)."""
        for block in self.blocks():
            yield block, self.encode(block)

    def mark_doubtful(self, block: Block, X: NDArray[np.float64]) -> NDArray[np.bool_]:
        """Return a mask of the rows whose values draw a note, in the last encoded block."""
        return self._features.mark_doubtful(X) | self.inputs.mark_substitutes(block)

    def list_notes(self) -> tuple[str, ...]:
        """Return the notes on how the blocks so far were read."""
        omitted = self._irregular.describe_omitted()
        return (*self._mapped.describe(), *self._features.notes(), *omitted)

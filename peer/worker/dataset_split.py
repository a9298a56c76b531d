"""The train/test split of a local dataset, which all tasks on that dataset share.

A keyed hash of a row's values decides its side, so appending, deleting or reordering rows moves no
other row. The first task on a dataset fixes the key and the hashed columns in a `SplitPlan`. The
plan applies to every later table that has those columns, so a renamed file, a new column or a
changed export date keeps the split.
"""

from __future__ import annotations

import secrets
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Final

import msgspec
import numpy as np
from numpy.typing import NDArray

from protocol.cards.tasks import Task

from ..home.atomic_files import write_atomic
from ..learning import holdout
from ..learning.encoded_dataset import WEIGHT_KEY, Rows
from ..learning.errors import DataError
from ..learning.forecasting.methods import count_training_periods
from ..learning.models.forecast import to_keyed_rows, to_rows
from ..learning.multi_model_tasks.multi_target import select_target
from ..learning.variants.local_trees import can_have_trees
from ..tabular.encoding.training_reading import inherit_reading
from ..tabular.io.delimited.tokenizer import Block
from ..tabular.io.growing_file_reader import ProgressCallback
from ..tabular.io.reading import Reading, attach_reading, hold_back
from ..tabular.io.source_spec import Source, SourceLike
from ..tabular.io.table import Table, read_table
from ..tabular.loader import TableObserver, read_rows, read_rows_and_table
from ..tabular.mapping.column_request import MapCommand
from ..tabular.profiling.ignored_columns import describe_ignored_columns
from ..tabular.profiling.rare_categories import describe_rare_categories
from ..tabular.series.readings import Readings, read_readings
from ..tabular.series.series_logs import read_all_series
from ..tabular.series.series_selection import find_selection
from ..tabular.train_test_split_keys import (
    SplitColumnReader,
    SplitColumns,
    choose_hashed_columns,
    find_subject_column,
    format_split_advice,
    read_groups,
    read_split_columns,
)
from ..text.reading_doubt import list_doubts
from .free_memory import release_free_memory
from .live_logs import limit_to_newest_part
from .media_split import TAUGHT_COLUMN, Labels, Mask, find_burst_column, mark_taught, select_bursts
from .requests import ReadSettings

KEY_BITS: Final = 48
"""Size of a split key, small enough for any JSON tool to preserve it."""


class SplitPlan(msgspec.Struct):
    """The stored hash key and columns that keep a dataset's train/test split stable as its rows
    change.

    `cutoffs` maps each holdout fraction in use to the hash value below which rows are held out.
    """

    columns: list[str]
    is_grouped: bool
    key: int
    cutoffs: dict[float, float]


MAX_SERIES_NOTES = 6
"""Most notes that are shown when several series are opened. `chinwag forecast` gives all."""


@dataclass(frozen=True, slots=True, eq=False)
class DatasetSplit:
    """A dataset with its training and test subsets, and notes for the owner.

    If rows are not independent, `folds` holds the cross-validation fold of each training row and
    `test_groups` the group of each test row.
    """

    rows: Rows
    train: Rows
    test: Rows
    notes: tuple[str, ...] = ()
    folds: NDArray[np.intp] | None = None
    test_groups: NDArray[Any] | None = None
    suggested: dict[str, str] = field(default_factory=dict)
    """Split options that the data appears to need, with their columns."""
    ignored_columns: str | None = None
    """A note on the usable columns that the task does not read."""

    def select_target(self, task: Task, index: int) -> DatasetSplit:
        """Reduce a dataset with several targets to one of them, dropping the rows that have no
        label for it.
        """
        if self.train.targets is None or self.test.targets is None:
            return self
        folds = None if self.folds is None else self.folds[~np.isnan(self.train.targets[:, index])]
        if self.test_groups is None:
            groups = None
        else:
            groups = self.test_groups[~np.isnan(self.test.targets[:, index])]
        rows = select_target(task, self.rows, index)
        train = select_target(task, self.train, index)
        test = select_target(task, self.test, index)
        return replace(self, rows=rows, train=train, test=test, folds=folds, test_groups=groups)


class _SplitObserver:
    """Reads the columns of a stored split along with the values.

    `reader` stays None for a new split, whose columns are chosen from those values.
    """

    def __init__(self, task: Task, settings: ReadSettings) -> None:
        self._task = task
        self._settings = settings
        self.reader: SplitColumnReader | None = None

    def start(self, table: Table) -> None:
        settings = self._settings
        plans = settings.get("plans")
        if not plans or self._task.epsilon is not None:
            return
        by = settings.get("split_by")
        time = settings.get("split_time")
        holds_out = not settings.get("test") and settings.get("holdout", 0.2)
        if by or time or not holds_out or find_burst_column(self._task, table.names):
            self.reader = SplitColumnReader(table, [], by, time)
        elif plan := _find_plan(_load_plans(Path(plans)), table.names, None):
            self.reader = SplitColumnReader(table, plan.columns, None, None)

    def add(self, block: Block) -> None:
        if self.reader is not None:
            self.reader.add(block)

    def end(self) -> None:
        """Do nothing, because the reader is finished once the kept rows are known."""


def load_split(
    task: Task,
    settings: ReadSettings,
    on_progress: ProgressCallback | None = None,
    observers: Sequence[TableObserver] = (),
    *,
    is_trial: bool = False,
) -> DatasetSplit:
    """Read a task's data file and split it into training and test rows. Raises DataError if the
    data or split options are unusable. The `observers` see the file, unless it is a forecast's.

    A read that `is_trial` validates the owner's choice, so an unclear test file is a question.
    """
    if task.forecast is not None:
        return _split_readings(task, settings, on_progress)
    mapping, fraction = settings.get("map") or {}, float(settings.get("holdout", 0.2))
    is_growing = bool(settings.get("is_growing"))
    keep_outliers = bool(settings.get("keep_outliers"))
    split_observer = _SplitObserver(task, settings)
    # With noise, no row may decide whether another one is read.
    source = hold_back(settings["source"]) if task.epsilon is None else settings["source"]
    rows, table, is_kept = read_rows_and_table(
        task,
        source,
        mapping,
        is_growing=is_growing,
        keep_outliers=keep_outliers,
        skip_unknown_labels=True,
        on_progress=on_progress,
        observers=[split_observer, *observers],
        local_columns=settings.get("local_columns", ()),
    )
    release_free_memory()
    suggested: dict[str, str]
    plans = settings.get("plans")
    rows = _add_subjects(task, rows, table, is_kept, settings)
    test_source = settings.get("test")
    if task.epsilon is not None:
        train, test = _split_independently(rows, table, is_kept, settings)
        suggested, folds, groups = {}, None, None
    elif not plans:
        train, test = holdout.split(
            task, rows, 0.0 if settings.get("test") else fraction, int(settings.get("seed", 0))
        )
        suggested, folds, groups = {}, None, None
    else:
        path = Path(plans)
        by = settings.get("split_by")
        fraction = 0.0 if settings.get("test") else fraction
        plan = _find_plan(_load_plans(path), table.names, by)
        if plan is None and not by:
            plan = _follow_renamed_columns(path, table.names, mapping)
        if by:
            hashed = [by]
        elif plan:
            hashed = plan.columns
        else:
            hashed = choose_hashed_columns(task, rows, table, mapping)
        bursts = find_burst_column(task, table.names)
        if split_observer.reader is None:
            columns = read_split_columns(table, is_kept, hashed, None, None)
        else:
            columns = split_observer.reader.finish(is_kept)
        if bursts is not None and not by:
            columns = replace(columns, groups=read_groups(table, is_kept, bursts, columns.hashes))
        if not fraction or len(rows) < 2:
            is_test = np.zeros(len(rows), dtype=bool)
        elif columns.times is not None:
            is_test = holdout.select_latest(columns.times, fraction, columns.groups)
        elif bursts is not None:
            labels = rows.y if task.is_classification else None
            is_test = _select_media(path, bursts, by, columns, labels, fraction)
        else:
            is_test = _select_by_hash(
                path, plan, hashed, columns, rows.y if task.is_classification else None, fraction
            )
        if TAUGHT_COLUMN in table.names:
            is_test &= ~mark_taught(table, is_kept)
        if columns.times is not None:
            ranks = np.unique(columns.times, return_inverse=True)[1]
            sequence = ranks if rows.sequence is None else holdout.tie_groups(ranks, rows.sequence)
            rows = replace(rows, sequence=sequence)
        # With the training rows first, both parts are slices, and the table is in memory only once.
        rows = rows.move_to_end(is_test)
        n_train = np.count_nonzero(~is_test)
        train = rows.take(slice(n_train))
        test = rows.take(slice(n_train, None))
        suggested = columns.suggest_split(task.target.name) if task.has_target else {}
        if bursts is not None:
            suggested = {}
        order = columns.groups if columns.groups is not None else columns.times
        folds = holdout.assign_folds(order[~is_test]) if order is not None else None
        groups = columns.groups[is_test] if columns.groups is not None and fraction else None
    if test_source:
        unweighted = {key: name for key, name in mapping.items() if key != WEIGHT_KEY}
        test_mapping, training = inherit_reading(unweighted, rows.conventions)
        if not is_trial:
            # An empty reading lets the task go on if the test file's encoding is ambiguous.
            test_source = str(attach_reading(Source.parse(test_source), Reading()))
        test = read_rows(
            task,
            test_source,
            test_mapping,
            is_growing=is_growing,
            keep_outliers=True,
            on_progress=on_progress,
            training=training,
            local_columns=settings.get("local_columns", ()),
        )
        test = replace(test, positions=None)  # They would be taken for those of the training file.
    test.undo_clipping()
    # Scores are unweighted, so that they are comparable across tasks.
    test = replace(test, weight=None)
    train = replace(train, notes=tuple(describe_rare_categories(task, train)))
    if settings.get("share_rare_columns"):
        train = replace(train, share_rare_columns=True)
    split_columns = [settings.get("split_by"), settings.get("split_time")]
    return DatasetSplit(
        rows,
        train,
        test,
        (*rows.notes, *train.notes, *format_split_advice(task.name, suggested)),
        folds,
        groups,
        suggested,
        describe_ignored_columns(task, table, mapping, [*split_columns, *rows.local_values]),
    )


def read_related_rows(task: Task, source: SourceLike, mapping: Mapping[str, str]) -> Rows:
    """Read a task's rows with their `sequence`, and without splitting them. Raises DataError."""
    rows, table, is_kept = read_rows_and_table(task, source, mapping)
    return _add_subjects(task, rows, table, is_kept, {"map": mapping})


def _add_subjects(
    task: Task, rows: Rows, table: Table, is_kept: NDArray[np.bool_], settings: ReadSettings
) -> Rows:
    """Tie the rows of each subject together for the validation of local trees."""
    if not can_have_trees(task):
        return rows
    target = (settings.get("map") or {}).get(task.target.name, task.target.name)
    column = settings.get("split_by") or find_subject_column(table, target)
    if column is None:
        return rows
    subjects = read_groups(table, is_kept, column, np.arange(len(rows), dtype=np.uint64))
    return replace(rows, sequence=holdout.tie_groups(np.arange(len(rows)), subjects))


def _split_readings(
    task: Task, settings: ReadSettings, on_progress: ProgressCallback | None
) -> DatasetSplit:
    """Read the periods of a forecast task, and hold out the latest ones."""
    is_growing = bool(settings.get("is_growing"))
    mapping = settings.get("map") or {}
    source = settings["source"]
    if not task.has_private_sums:
        # A secure task would have to copy the whole log. It goes on with its last snapshot instead.
        source = limit_to_newest_part(source)
    if find_selection(task, read_table(source, is_growing=is_growing).names, mapping) is not None:
        return _split_series(read_all_series(task, source, mapping, is_growing=is_growing))
    readings = read_readings(task, source, mapping, is_growing=is_growing, on_progress=on_progress)
    rows = to_rows(readings.series)
    count = count_training_periods(readings.series)
    return DatasetSplit(
        rows,
        rows.take(np.arange(count)),
        rows.take(np.arange(count, len(rows))),
        (*readings.notes, *_describe_kind_doubts(task, readings)),
    )


def _describe_kind_doubts(task: Task, readings: Readings) -> list[str]:
    """Return the note on a series whose numbers contradict its kind. A forecast's report has its
    own warning, so the status does not select this one.
    """
    column = task.columns[1]
    command = MapCommand.for_task(task.name)
    notes = [
        doubt.describe(command.format) for doubt in readings.list_doubts(column.name, column.unit)
    ]
    for note in notes:
        note.cause = None
    return list(notes)


def _split_series(all_series: Iterable[tuple[Task, Readings]]) -> DatasetSplit:
    """Combine the periods of several series, and hold out the latest ones of each."""
    training = []
    held_out = []
    notes: dict[str, None] = {}
    for task, readings in all_series:
        X = to_keyed_rows(task.columns[1].name, readings.series)
        count = count_training_periods(readings.series)
        training.append(X[:count])
        held_out.append(X[count:])
        notes |= dict.fromkeys([*readings.notes, *_describe_kind_doubts(task, readings)])
    # In the order of time, new periods come last, as they do for one series.
    X = np.concatenate(training)
    n_train = len(X)
    X = np.concatenate([X[np.argsort(X[:, 0], kind="stable")], *held_out])
    rows = Rows(X, np.zeros(len(X)), positions=np.arange(len(X)))
    return DatasetSplit(
        rows,
        rows.take(slice(n_train)),
        rows.take(slice(n_train, None)),
        tuple(note for k, note in enumerate(notes) if k < MAX_SERIES_NOTES or list_doubts([note])),
    )


def _split_independently(
    rows: Rows, table: Table, is_kept: NDArray[np.bool_], settings: ReadSettings
) -> tuple[Rows, Rows]:
    """Return (train, test) rows, assigning each row or group by its own hash only.

    Differential privacy requires that no row influence which other rows are trained on.
    """
    if settings.get("split_time"):
        raise DataError(
            "A task with an epsilon cannot be split by time.",
            "put the latest rows into another file, and pass it with --test",
        )
    hashes = np.zeros(len(rows), np.uint64)
    for column in rows.X.T:
        hashes = holdout.mix_bits(hashes ^ column.view(np.uint64))
    hashes ^= rows.y.view(np.uint64)
    by = settings.get("split_by")
    groups = (
        read_groups(table, is_kept, by, hashes) if by else holdout.distinguish_duplicates(hashes)
    )
    positions = holdout.hash_to_unit(groups, 0)
    is_test = positions < (0.0 if settings.get("test") else float(settings.get("holdout", 0.2)))
    return rows.take(np.flatnonzero(~is_test)), rows.take(np.flatnonzero(is_test))


def _find_plan(plans: list[SplitPlan], names: tuple[str, ...], by: str | None) -> SplitPlan | None:
    """Return the first saved train/test split that fits a table, or None.

    If `by` is given, the split must group rows by that column. Otherwise, all columns that it uses
    must be in `names`.
    """
    if by:
        return next((plan for plan in plans if plan.is_grouped and plan.columns == [by]), None)
    return next(
        (plan for plan in plans if not plan.is_grouped and set(plan.columns) <= set(names)), None
    )


def _select_media(
    path: Path, bursts: str, by: str | None, columns: SplitColumns, labels: Labels, fraction: float
) -> Mask:
    """Return a mask of the test rows of pictures or sounds, grouped by `by` or else by burst."""
    name = f"{by} and {bursts}" if by else bursts  # Each dataset gets a plan of its own.

    def select(groups: holdout.Hashes, labels: Labels) -> Mask:
        plan = _find_plan(_load_plans(path), (), name)
        grouped = replace(columns, groups=groups)
        return _select_by_hash(path, plan, [name], grouped, labels, fraction)

    assert columns.groups is not None
    return select(columns.groups, labels) if by else select_bursts(columns.groups, labels, select)


def _select_by_hash(
    path: Path,
    plan: SplitPlan | None,
    hashed: list[str],
    columns: SplitColumns,
    labels: NDArray[Any] | None,
    fraction: float,
) -> NDArray[np.bool_]:
    """Return a mask of the test rows, chosen by a seeded hash of each row.

    The seed and threshold are saved to `path`, so rows keep their assignment as the data changes.
    """
    if columns.groups is not None:
        hashes = columns.groups
    else:
        hashes = holdout.distinguish_duplicates(columns.hashes)
    if plan is None:
        key = holdout.choose_key(hashes, labels, fraction, secrets.randbits(KEY_BITS))
        plan = SplitPlan(hashed, columns.groups is not None, key, {})
    positions = holdout.hash_to_unit(hashes, plan.key)
    if fraction not in plan.cutoffs:
        plan.cutoffs[fraction] = holdout.choose_cutoff(positions, fraction)
        _save_plan(path, plan)
    is_test = positions < plan.cutoffs[fraction]
    return ~is_test if is_test.all() else is_test


def _follow_renamed_columns(
    path: Path, names: tuple[str, ...], mapping: Mapping[str, str]
) -> SplitPlan | None:
    """Save and return a copy of the split whose columns the owner has mapped to new names, if any.

    A new split would exchange training and test rows, which the release rule counts as an edit.
    """
    renamed = [
        msgspec.structs.replace(plan, columns=[mapping.get(name, name) for name in plan.columns])
        for plan in _load_plans(path)
    ]
    plan = _find_plan(renamed, names, None)
    if plan is not None:
        _save_plan(path, plan)
    return plan


def _save_plan(path: Path, plan: SplitPlan) -> None:
    plans = {(stored.key, *stored.columns): stored for stored in (*_load_plans(path), plan)}
    try:
        write_atomic(path, msgspec.json.encode(list(plans.values())))
    except OSError as error:
        raise DataError(
            f"{path} cannot be written: {error.strerror}.", "free some disk space"
        ) from None


def _load_plans(path: Path) -> list[SplitPlan]:
    try:
        return msgspec.json.decode(path.read_bytes(), type=list[SplitPlan])
    except FileNotFoundError:
        return []
    except (OSError, msgspec.DecodeError) as error:
        raise DataError(
            f"{path} cannot be read: {error}.",
            "restore it from a backup, or delete it to draw new test rows",
        ) from None

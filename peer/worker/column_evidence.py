"""The evidence in an author's file that a text column of many values is worth keeping.

Trees are fitted without such columns. A column is *telling* if its values' mean errors in the other
folds explain a clear share of what the trees get wrong. The result is only shown to the author.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from protocol.cards.task_definitions import TaskDefinitions
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Task
from protocol.wire import WireError

from ..expressions.task_definitions import select_task_definitions
from ..learning.encoded_dataset import Rows
from ..learning.errors import DataError
from ..learning.holdout import N_FOLDS
from ..learning.stats.sufficient_statistics import Floats
from ..learning.trees.extra_trees import grow_trees
from ..learning.trees.privacy_limits import find_tree_alternative
from ..learning.variants.local_columns import predict_errors
from ..learning.variants.local_trees import MIN_SPLIT_ROWS, assign_blocks, sample_rows
from ..tabular.io.table import read_table
from ..tabular.mapping.column_names import UNIT_KEY_SUFFIX
from ..tabular.profiling.dataset_profile import DataReport, derive_card_fields
from ..tabular.profiling.high_cardinality_categories import MAX_TREE_CATEGORIES
from ..tabular.train_test_split_keys import find_subject_column, find_time_axis
from .dataset_split import read_related_rows
from .model_evidence import MAX_ROWS, MIN_ROWS, thin_source

N_TREES: Final = 8
"""Trees per fold. The author waits for them."""

MAX_DEVIATIONS: Final = 3.0
"""Errors are clipped at this many standard deviations, so that a few rows cannot make a gain."""

MIN_GAIN: Final = 0.01
STANDARD_ERRORS: Final = 2.0
"""A clear gain exceeds this share of the target's variance, and this many standard errors."""


class TellingColumn(NamedTuple):
    """A column with its frequent values, and the share of the target's variance that it adds."""

    name: str
    values: tuple[str, ...]
    gain: float

    def describe(self, target: str) -> str:
        return f"{self.name} has too many values to be used by default, but in this file it explains a further {100 * self.gain:.0f} % of the variation in {target}."


def find_telling_columns(
    profile: DataReport,
    mapping: Mapping[str, str],
    leave_out: Collection[str] = (),
    definitions: TaskDefinitions | None = None,
) -> list[TellingColumn]:
    """Return the columns of many values that clearly help to predict a profile's target.

    A log has none, and the column of the subjects is not tested.
    """
    many_valued = {column.name for column in profile.columns if column.tree_categories}
    candidates = {
        column.name: column.tree_categories
        for column in profile.columns
        if column.name in many_valued.difference(leave_out)
        and column.n_frequent <= MAX_TREE_CATEGORIES
    }
    if not candidates or profile.target is None:
        return []
    # Accepting the task reports a problem with the file, together with its remedy.
    with suppress(DataError, WireError):
        table = read_table(profile.source)
        candidates.pop(find_subject_column(table, profile.target) or "", None)
        if candidates and find_time_axis(table, profile.target) is None:
            skipped = many_valued.difference(candidates).union(leave_out)
            probe = _draft_probe(profile, mapping, skipped, definitions)
            rows = read_related_rows(probe, thin_source(profile.source), mapping)
            gains = _measure_gains(probe, sample_rows(rows, MAX_ROWS), candidates)
            return [TellingColumn(name, candidates[name], gain) for name, gain in gains.items()]
    return []


def _draft_probe(
    profile: DataReport,
    mapping: Mapping[str, str],
    leave_out: Collection[str],
    definitions: TaskDefinitions | None,
) -> Task:
    """Return a task that reads the columns which boosted trees would use, and allows blanks."""
    model = profile.suggested or "ridge"
    fields = derive_card_fields(profile, find_tree_alternative(model), leave_out=leave_out)
    columns = tuple(
        replace(
            column,
            is_gappy=not column.texts,
            unit=mapping.get(column.name + UNIT_KEY_SUFFIX, column.unit),
        )
        for column in fields.columns
    )
    used = [fields.target.name, *(column.origin for column in columns)]
    definitions = select_task_definitions(definitions, used, has_population=True)
    return draft_task(columns, fields.target, model, definitions=definitions)


def _measure_gains(probe: Task, rows: Rows, names: Collection[str]) -> dict[str, float]:
    """Return the gain of each of the columns `names` whose gain is clear."""
    folds = _assign_random_folds(rows)
    if len(rows) < MIN_ROWS or not np.ptp(rows.y) or not np.ptp(folds):
        return {}
    truth = rows.y[:, None]
    if probe.is_classification:
        truth = (truth == np.unique(rows.y)).astype(np.float64)
    origins = np.array([column.origin for column in probe.columns])
    errors = _compute_errors(rows.X[:, ~np.isin(origins, list(names))], truth, folds)
    gains = {}
    for name in names:
        offsets = predict_errors(rows.X[:, origins == name], errors, folds)
        by_row = (errors**2 - (errors - offsets) ** 2).sum(axis=1) / truth.var(axis=0).sum()
        if by_row.mean() > max(MIN_GAIN, STANDARD_ERRORS * by_row.std() / len(rows) ** 0.5):
            gains[name] = float(by_row.mean())
    return gains


def _assign_random_folds(rows: Rows) -> NDArray[np.intp]:
    """Return folds that keep related rows together. Stretches of the file would not do, because it
    may be sorted by the tested column.
    """
    subjects = np.arange(len(rows)) if rows.sequence is None else rows.sequence
    order = np.random.default_rng(0).permutation(subjects.max() + 1)
    return assign_blocks(replace(rows, sequence=order[subjects])) % N_FOLDS


def _compute_errors(X: Floats, truth: Floats, folds: NDArray[np.intp]) -> Floats:
    """Return the centred and clipped out-of-fold errors (n, outputs) of trees."""
    centred = np.ma.masked_invalid(X).anom(axis=0).filled(0.0)
    # The constant serves a file that has no other feature.
    inputs = np.column_stack([centred, np.isnan(X), np.zeros(len(X))])
    random = np.random.default_rng(0)
    errors = np.empty(truth.shape)
    for fold in np.unique(folds):
        is_out = folds == fold
        trees = grow_trees(inputs[~is_out], truth[~is_out], N_TREES, MIN_SPLIT_ROWS, random)
        errors[is_out] = truth[is_out] - trees.predict(inputs[is_out])
    limit = MAX_DEVIATIONS * np.linalg.norm(errors.std(axis=0))
    return np.asarray(np.clip(errors - errors.mean(axis=0), -limit, limit))

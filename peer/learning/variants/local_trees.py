"""The fit of the variant `auto`: local trees on what a base model gets wrong. Nothing is sent.

Half of the trees learn the base model's errors, and half learn the target itself, which helps where
the base model's form is wrong. Each tree leaves out one fold. Their out-of-fold predictions give
the weights of both halves, and show whether the gain is clear, so nothing is fitted twice.

Related rows would vouch for each other, so a fold consists of whole stretches of the table, and
holds all copies of a row and all rows of a subject.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import product
from typing import Final

import numpy as np
from numpy.typing import NDArray

from protocol.cards.tasks import Task

from ..embeddings import find_embedding
from ..encoded_dataset import Rows
from ..fitted_models import LOCAL_COLUMNS, Classifier, Model
from ..holdout import N_FOLDS, hash_columns, mark_common_rows, tie_groups
from ..learned_ranges import estimate_deviations
from ..stats.sufficient_statistics import Floats
from ..trees.extra_trees import combine_trees, grow_trees
from ..trees.forest import NO_THRESHOLD
from .adapted_models import (
    FADES,
    PLAIN_VARIANT,
    TINY,
    Adaptation,
    ColumnTrees,
    LocalTrees,
    build_tree_inputs,
)
from .local_columns import select_columns
from .personalization import find_seen_classes

MIN_ROWS: Final = 20
MAX_ROWS: Final = 5000
"""Bounds on the rows from which trees learn. A larger table is sampled."""

N_BLOCKS: Final = 2 * N_FOLDS
"""Number of stretches, whose gains count as independent observations."""

MIN_TREES: Final = 4
MAX_TREES: Final = 8
ROWS_TIMES_TREES: Final = 7000
"""Limits on the trees of one kind in one fold. Trees of few rows vary more, and cost less."""

MIN_SPLIT_ROWS: Final = 4
CELLS_PER_SPLIT_ROW: Final = 6000
"""A node needs this many rows for a split, or more if the rows times the outputs would otherwise
make the model larger than a few megabytes.
"""

N_STRATA: Final = 10
"""Number of quantile ranges of a numeric target, within which sample weights are averaged."""

MIN_SAMPLED_ROWS: Final = 100
"""Size below which a tree's sample does not shrink, however heavy the rows of a rare class are."""

MAX_TOTAL_WEIGHT: Final = 1.25
"""Limit on the sum of both weights. Averaging shrinks the trees' predictions, so it exceeds 1."""

STANDARD_ERRORS: Final = 1.0
"""Margin by which trees must lower the squared error, in standard errors over the stretches."""

LOG_CORRELATION: Final = 0.3
"""Correlation of consecutive errors from which that margin is halved. The base model has seen the
validation rows, which flatters it most in a log, whose rows are few independent observations.
"""

MIN_OWN_WEIGHT: Final = 0.25
"""Least weight of the trees that learn the target, at a site that differs from the others.
Validation flatters a neural network, which has seen its rows. Trees cannot follow the trend of a
log, so a log gets no such weight.
"""

EXACT_ERROR_SHARE: Final = 0.01
"""The unexplained share of a target's variance below which a regression is nearly exact. Trees
cannot be as precise, so a minimum weight would multiply its error.
"""

TIME_CORRELATION: Final = 0.8
"""Correlation of a feature's consecutive values from which the rows may be a log."""

MIN_SHIFT: Final = 0.2
"""Difference between the pooled and the own mean and deviation of a feature, in deviations, from
which other devices are taken to know more of its range.
"""

RANGE_MARGIN: Final = 0.1
"""Widening of the own range on each side, because a sample rarely has the most extreme values."""


def can_have_trees(task: Task) -> bool:
    """Return True if a task predicts a target from the columns of a table."""
    return task.has_target and task.forecast is None and find_embedding(task) is None


def sample_rows(rows: Rows, limit: int = MAX_ROWS) -> Rows:
    """Return at most `limit` random rows in their original order, without those of weight 0."""
    indices = np.flatnonzero(rows.weights)
    if len(indices) > limit:
        indices = np.sort(np.random.default_rng(0).choice(indices, limit, replace=False))
    return rows.take(indices)


def adapt_model(
    shared: Model,
    base: Model,
    train: Rows,
    *,
    site_differs: bool = False,
    local_columns: Sequence[str] = (),
) -> Model | None:
    """Return `base` with local trees and limited to the own range, or None if it needs neither.

    `site_differs` is True if personalization has found a correction. The trees may read those of
    the `local_columns` that `train` has.
    """
    if not can_have_trees(base.task):
        return None
    rows = sample_rows(train)
    trusts_own_trees = site_differs and base.task.is_auto_tuned and not _has_time_order(rows)
    min_own_weight = MIN_OWN_WEIGHT if trusts_own_trees else 0.0
    local, columns = _fit_trees(base, rows, min_own_weight, local_columns)
    own_range = _find_own_range(shared, rows)
    is_plain = local is None and (base is shared or (own_range[1] == NO_THRESHOLD).all())
    if is_plain and not columns:
        return None
    about = shared.about | {"variant": "auto", FADES: True}
    if columns:
        about[LOCAL_COLUMNS] = list(columns)
        about[PLAIN_VARIANT] = base.about.get("variant", "shared") if is_plain else "auto"
    return Adaptation(shared, base, own_range, local, tuple(columns.values())).build_model(about)


def assign_blocks(rows: Rows) -> NDArray[np.intp]:
    """Cut the rows into at most N_BLOCKS consecutive stretches that keep related rows together."""
    subjects = np.arange(len(rows)) if rows.sequence is None else rows.sequence
    hashes = hash_columns([*rows.X.T, rows.y], len(rows))
    copies = np.where(mark_common_rows(rows), np.arange(len(rows), dtype=np.uint64), hashes)
    if np.ptp(rows.weights) and len(np.unique(hashes)) == len(rows):
        # In a table of counts, a row with the same inputs always has another target, and misleads.
        copies = hash_columns(list(rows.X.T), len(rows))
    keys = tie_groups(tie_groups(subjects, copies), subjects)
    return np.sort(keys).searchsorted(keys) * N_BLOCKS // len(rows)


def _has_time_order(rows: Rows) -> bool:
    """Return True if some feature changes little from row to row, as a time or a reading does."""
    centred = np.ma.masked_invalid(rows.X).anom(axis=0).filled(0.0)
    products = (centred[1:] * centred[:-1]).sum(axis=0)
    return bool((products > TIME_CORRELATION * np.square(centred).sum(axis=0) + TINY).any())


def _find_own_range(shared: Model, rows: Rows) -> Floats:
    """Return the bounds (2, d) of the features of which other devices have other values.

    Any other feature, such as the date in logs of the same months, is not limited: beyond its range
    the shared model knows no more than this device.
    """
    X = np.where(np.isnan(rows.X), shared.fill, rows.X)
    mean = np.average(X, axis=0, weights=rows.weights)
    own = np.sqrt(np.average(np.square(X - mean), axis=0, weights=rows.weights))
    pooled = np.maximum(estimate_deviations(shared), own)
    shift = np.abs(shared.compute_column_means() - mean) + pooled - own
    margin = RANGE_MARGIN * np.ptp(X, axis=0)
    bounds = np.stack([X.min(axis=0) - margin, X.max(axis=0) + margin])
    return np.where(shift > MIN_SHIFT * pooled + TINY, bounds, [[-NO_THRESHOLD], [NO_THRESHOLD]])


def _fit_trees(
    base: Model, rows: Rows, min_own_weight: float, local_columns: Sequence[str]
) -> tuple[LocalTrees | None, dict[str, ColumnTrees]]:
    """Fit trees that improve `base`, or None if validation shows no clear gain. Also return the
    trees of each local column that is kept.
    """
    outputs: NDArray[np.int64] = np.arange(1)
    if isinstance(base, Classifier):
        outputs = np.flatnonzero(find_seen_classes(base, rows))
        rows = rows.take(np.flatnonzero(np.isin(rows.y, outputs)))
    if len(rows) < MIN_ROWS or not np.ptp(rows.y):
        return None, {}
    blocks = np.unique(assign_blocks(rows), return_inverse=True)[1]
    if blocks.max() + 1 < N_FOLDS:
        return None, {}
    if isinstance(base, Classifier):
        truth = (rows.y[:, None] == outputs).astype(np.float64)
        predicted = base.predict_proba(rows.X)[:, outputs] + TINY
        predicted /= predicted.sum(axis=1, keepdims=True)
        strata = rows.y
    else:
        truth = rows.y[:, None]
        predicted = base.predict(rows.X)[:, None]
        strata = np.sort(rows.y).searchsorted(rows.y) * N_STRATA // len(rows)
        if np.square(truth - predicted).mean() < EXACT_ERROR_SHARE * truth.var():
            min_own_weight = 0.0
    errors = truth - predicted

    features = build_tree_inputs(base, rows.X)
    n_trees = min(max(ROWS_TIMES_TREES // len(rows), MIN_TREES), MAX_TREES)
    min_split_rows = max(MIN_SPLIT_ROWS, truth.size // CELLS_PER_SPLIT_ROW)
    inclusion = _compute_inclusion(rows, strata)
    row_weights = rows.weights / inclusion
    scale = np.sqrt(rows.weights)[:, None]

    def grow(indicators: Floats) -> tuple[LocalTrees | None, Floats]:
        inputs = np.hstack([features, indicators])
        random = np.random.default_rng(0)
        changes = np.empty((2, *truth.shape))
        parts = []
        for (kind, target), fold in product(enumerate((errors, truth)), range(N_FOLDS)):
            is_out = blocks % N_FOLDS == fold
            X, Y = inputs[~is_out], target[~is_out]
            sample = inclusion[~is_out] if inclusion.min() < 1.0 else None
            parts.append(
                grow_trees(X, Y, n_trees, min_split_rows, random, row_weights[~is_out], sample)
            )
            changes[kind, is_out] = parts[-1].predict(inputs[is_out])
        changes[1] -= predicted

        weights = _choose_weights(scale * errors, scale * changes, blocks, min_own_weight)
        if weights is None:
            return None, scale * errors
        trees = combine_trees(parts, weights.repeat(N_FOLDS) / N_FOLDS)
        remaining = errors - np.tensordot(weights, changes, axes=1)
        return LocalTrees(trees, 1.0 - float(weights[1]), outputs), scale * remaining

    local, remaining = grow(np.empty((len(rows), 0)))
    candidates = {
        name: rows.local_values[name] for name in local_columns if name in rows.local_values
    }
    return local, select_columns(candidates, grow, remaining, blocks)


def _compute_inclusion(rows: Rows, strata: NDArray[np.int64]) -> Floats:
    """Return the probability of each row to enter a tree, in proportion to its stratum's weights.

    Small leaves hold one class, so a weight cannot move their means. If the weights depend on the
    target, the sample itself must therefore have the weighted shares of the classes.
    """
    inclusion = np.ones(len(rows))
    if not np.ptp(rows.weights):
        return inclusion
    thinned = np.arange(len(rows))
    if len(np.unique(hash_columns([*rows.X.T, rows.y], len(rows)))) == len(rows):
        # In a table of counts, rows with equal inputs share a leaf, which reflects their weights.
        inputs = hash_columns(list(rows.X.T), len(rows))
        _, first, n_copies = np.unique(inputs, return_index=True, return_counts=True)
        thinned = first[n_copies == 1]
    strata = strata[thinned]
    means = np.bincount(strata, rows.weights[thinned])[strata] / np.bincount(strata)[strata]
    unit = min(means.max(initial=0.0), rows.weights.sum() / MIN_SAMPLED_ROWS)
    inclusion[thinned] = np.minimum(means / unit, 1.0)
    return inclusion


def _choose_weights(
    errors: Floats, changes: Floats, blocks: NDArray[np.intp], min_own_weight: float
) -> Floats | None:
    """Return the weights of two `changes` (2, n, outputs) that best explain `errors` (n, outputs),
    or None if the gain is not clear. Except in a log, the second is at least `min_own_weight`.
    """
    grid = np.array(list(product(np.linspace(0.0, 1.0, 21), repeat=2)), dtype=np.float64)
    grid = grid[grid.sum(axis=1) <= MAX_TOTAL_WEIGHT]
    flat = changes.reshape(2, -1)
    losses = (grid @ (flat @ flat.T) * grid).sum(axis=1) - 2.0 * grid @ (flat @ errors.ravel())
    weights: Floats = grid[losses.argmin()]
    remaining = errors - np.tensordot(weights, changes, axes=1)
    gains = np.bincount(blocks, (errors**2 - remaining**2).sum(axis=1))
    is_log = (errors[1:] * errors[:-1]).sum() > LOG_CORRELATION * (errors**2).sum()
    margin = STANDARD_ERRORS / 2.0 if is_log else STANDARD_ERRORS
    least = 0.0 if is_log else min_own_weight
    if not gains.mean() > margin * gains.std() / len(gains) ** 0.5:
        return np.array([0.0, least]) if least else None
    return np.asarray(grid[np.where(grid[:, 1] >= least, losses, np.inf).argmin()])

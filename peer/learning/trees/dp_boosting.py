"""Differentially private boosting with random splits and noisy leaf sums, after Maddock et al.
(2022, arXiv:2210.02910).

All nodes of a level share one split, which is drawn from the task's seed and the noisy column
scales. Rows enter only the gradient and Hessian sums of the leaves. The core adds the noise to
every step and charges its cost.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

import numpy as np

from protocol.cards.tasks import Task
from protocol.cards.tree_settings import count_outputs, resolve_tree_settings
from protocol.secagg.masking import hash_arrays

from ...privacy.mechanism import UNIT, clip_rows
from ..differential_privacy.adaptive_clipping import (
    TAIL_FRACTION,
    compute_headroom,
    estimate_tail_factor,
)
from ..differential_privacy.feature_scaling import estimate_scales
from ..differential_privacy.noisy_sums import Allowance
from ..encoded_dataset import Rows
from ..learners.losses import softmax
from ..secagg.multi_step_algorithm import Algorithm, Interrupted, Step
from ..stats.sufficient_statistics import Floats
from .binning import Ints
from .boosting import Ensemble
from .features import Feature, list_features
from .forest import ROOT, Split, build_table, pack_codes
from .histograms import draw_uniform
from .objective import PooledTotals

SCALES_FRACTION: Final = 0.1
"""The fraction of the budget that locates the columns, so that thresholds fall where the rows
are.
"""

TREES_PER_SUM: Final = 5

THRESHOLD_SPREADS: Final = 1.5
"""Thresholds are uniform within this many standard deviations of a column's mean."""

MAX_STEP: Final = 2.0
"""Bound on a leaf's Newton step, which limits the effect of noise on a nearly empty leaf."""


class _Rule(NamedTuple):
    """A randomly drawn split condition that all nodes at one depth of a differentially private tree
    share.
    """

    feature: int
    threshold: float
    is_missing_right: bool
    right_codes: int


def boost_privately(
    task: Task, rows: Rows, ranges: Floats, allowance: Allowance
) -> Algorithm[Ensemble]:
    """Train differentially private boosted trees within the privacy budget `allowance`.

    `ranges` bounds each column and a numeric target. It must be public or itself differentially
    private.
    """
    features = list_features(task)
    settings = resolve_tree_settings(task)
    outputs = count_outputs(task)
    totals = yield from _estimate_totals(
        task, rows, features, ranges, allowance.take(SCALES_FRACTION)
    )
    _, mean, spread = totals.moments[:, : len(ranges)]
    windows = np.c_[
        np.maximum(mean - THRESHOLD_SPREADS * spread, ranges[:, 0]),
        np.minimum(mean + THRESHOLD_SPREADS * spread, ranges[:, 1]),
    ]
    offset, scale = (0.0, 1.0) if task.is_classification else (float(mean[-1]), float(spread[-1]))
    if task.has_adaptive_clipping and not task.is_classification:
        tail_allowance = allowance.take((1.0 - SCALES_FRACTION) * TAIL_FRACTION)
        factor = yield from estimate_tail_factor((rows.y - offset) / scale, tail_allowance)
        allowance = allowance.take(1.0 - TAIL_FRACTION)
        # Leaves have far fewer rows than a linear model, so their bound grows more slowly.
        headroom = compute_headroom(task, totals.moments[0, 0], allowance)
        scale *= max(factor, math.sqrt(headroom))
    values = [feature.extract(rows.X)[:, 0] for feature in features]
    margins = np.zeros((len(rows), outputs))
    splits: list[Split] = []
    for first in range(0, settings.size, TREES_PER_SUM):
        numbers = range(first, min(first + TREES_PER_SUM, settings.size))
        trees = [
            [
                _draw_rule(features, windows, f"{settings.seed}/{k}/{level}")
                for level in range(settings.depth)
            ]
            for k in numbers
        ]
        leaves = [_assign_leaves(rules, features, values) for rules in trees]
        contributions, units = _differentiate(
            task, margins, rows.y if task.is_classification else (rows.y - offset) / scale
        )
        share = allowance.take((1.0 - SCALES_FRACTION) * len(trees) / settings.size)
        local = _sum_by_leaf(contributions, leaves, settings.depth)
        progress = {"round": numbers.stop, "rounds": settings.size}
        try:
            total = yield Step(
                local.ravel(), hash_arrays({"windows": windows}), progress=progress, rho=share.rho
            )
        except Interrupted:
            if not splits:
                raise
            break
        units = units * math.sqrt(len(trees))
        for rules, leaf, sums in zip(
            trees, leaves, total.reshape(local.shape) / UNIT * units, strict=True
        ):
            gradients, hessians = sums[:, :outputs], sums[:, outputs:].clip(0.0)
            shrinkage = task.alpha + 3.0 * share.deviation * units[-1]
            steps = -settings.learning_rate * (gradients / (hessians + shrinkage)).clip(
                -MAX_STEP, MAX_STEP
            )
            margins += steps[leaf]
            for output in range(outputs):
                splits += _list_splits(
                    rules, output, steps[:, output] * scale, hessians[:, output], len(splits)
                )
    return Ensemble(totals, np.full(outputs, offset), build_table(splits, features))


def _estimate_totals(
    task: Task, rows: Rows, features: Sequence[Feature], ranges: Floats, allowance: Allowance
) -> Algorithm[PooledTotals]:
    """Estimate the total row count and each numeric column's mean and spread with differential
    privacy, to initialize boosting.

    Classes are assumed to be equally frequent, which saves privacy budget.
    """
    d, classes = len(task.columns), len(task.target.classes)
    numeric = [
        *(feature.columns[0] for feature in features if not feature.categories),
        *range(d, len(ranges)),
    ] or [0]
    scales = yield from estimate_scales(
        np.c_[rows.X, rows.y][:, numeric], ranges[numeric], allowance
    )
    moments, count = np.zeros((3, d + 1)), max(round(scales.rows), 1)
    moments[0], moments[1, numeric], moments[2, numeric] = count, scales.mean, scales.spread
    return PooledTotals(count, False, np.full(classes, count / max(classes, 1)), moments)


def _draw_rule(features: Sequence[Feature], windows: Floats, label: str) -> _Rule:
    choice, position, side = draw_uniform(label, 3).tolist()
    index = int(choice * len(features))
    feature = features[index]
    low, high = windows[feature.columns[0]].tolist()
    is_right = (
        draw_uniform(f"{label}/categories", len(feature.categories)).argsort(kind="stable") % 2 == 0
    )
    return _Rule(index, low + position * (high - low), side < 0.5, pack_codes(is_right))


def _assign_leaves(
    rules: Sequence[_Rule], features: Sequence[Feature], values: Sequence[Floats]
) -> Ints:
    leaves = np.zeros(len(values[0]), np.int64)
    for rule in rules:
        column, n_codes = values[rule.feature], features[rule.feature].n_codes
        if n_codes:
            goes_right = np.array([rule.right_codes >> code & 1 for code in range(n_codes)])
            leaves = 2 * leaves + goes_right[column.astype(np.intp)]
        else:
            leaves = 2 * leaves + np.where(
                np.isnan(column), rule.is_missing_right, column > rule.threshold
            )
    return leaves


def _differentiate(task: Task, margins: Floats, y: Floats) -> tuple[Floats, Floats]:
    """Compute each row's loss gradients and Hessians, scaled to roughly unit norm for
    differentially private clipping.

    Return them as an (n, 2 * outputs) array, together with the divisor applied to each column.
    """
    outputs = margins.shape[1]
    if not task.is_classification:
        gradients = (margins - y[:, None]).clip(-1.5, 1.5)
        hessians = np.ones_like(margins)
        units = [1.6, 3.0]
    else:
        probabilities = (
            softmax(margins) if outputs > 1 else softmax(np.c_[margins, np.zeros(len(y))])[:, :1]
        )
        gradients = probabilities - (y[:, None] == (np.arange(outputs) if outputs > 1 else 1))
        hessians = probabilities * (1.0 - probabilities)
        units = [math.sqrt(2.0) if outputs > 1 else 1.0, 0.7]
    divisors = np.repeat(units, outputs)
    return np.c_[gradients, hessians] / divisors, divisors


def _sum_by_leaf(contributions: Floats, leaves: Sequence[Ints], depth: int) -> Ints:
    """Sum the rows' clipped gradients and Hessians for each leaf of each tree, in fixed point.

    A row enters every tree, so it is divided by the square root of the number of trees to keep its
    L2 sensitivity at 1.
    """
    encoded = (clip_rows(contributions) / math.sqrt(len(leaves))).astype(np.int64)
    sums = np.zeros((len(leaves), encoded.shape[1], 1 << depth), np.int64)
    for tree, leaf in zip(sums, leaves, strict=True):
        for cells, column in zip(tree, encoded.T, strict=True):
            np.add.at(cells, leaf, column)
    return sums.transpose(0, 2, 1)


def _list_splits(
    rules: Sequence[_Rule], output: int, values: Floats, hessians: Floats, first_row: int
) -> Iterator[Split]:
    """Yield the splits of a differentially private tree in breadth-first order, given one split
    condition per level and the leaf values.

    Node sizes are approximated by the noisy Hessian sums, because the true row counts are private.
    """
    weights = np.rint(hessians).clip(1, 2**20).astype(np.int64)
    for level, (feature, threshold, is_missing_right, codes) in enumerate(rules):
        sizes = weights.reshape(2 << level, -1).sum(axis=1).tolist()
        weighted = (values * weights).reshape(2 << level, -1).tolist()
        means = [math.fsum(row) / size for row, size in zip(weighted, sizes, strict=True)]
        for node in range(1 << level):
            (left, right) = means[2 * node : 2 * node + 2]
            (n_left, n_right) = sizes[2 * node : 2 * node + 2]
            slot = 2 * first_row + (1 << level) - 2 + node if level else ROOT
            gain = (left - right) * (left - right) * n_left * n_right / (n_left + n_right)
            yield Split(
                slot,
                output,
                feature,
                threshold,
                is_missing_right,
                gain,
                left,
                right,
                n_left,
                n_right,
                codes,
            )

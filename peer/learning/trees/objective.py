"""Loss functions for gradient boosting, and the statistics over all devices that initialize them.

Margins are integers, and the exponential comes from a table. A row's gradient is therefore the same
on every machine, and the model does not depend on which device holds the row.
"""

from __future__ import annotations

from dataclasses import dataclass
from fractions import Fraction
from typing import Final

import numpy as np

from protocol.cards.tasks import Task

from ..encoded_dataset import Rows
from ..secagg.multi_step_algorithm import Algorithm, Step
from ..secagg.wide_range_sums import compute_power_sums, decode_wide, derive_moments, encode_wide
from ..stats.standardization import check_magnitude
from ..stats.sufficient_statistics import Floats
from .binning import Ints, round_to_scale

ONE: Final = 1 << 20
"""The fixed-point value of a margin of 1."""

EXP_SHIFT: Final = 10
EXP: Final = np.cumprod(np.r_[1.0, np.full(1 << 14, 0.9990239141819757)])
"""EXP[i] is exp(-i / 1024)."""


@dataclass(frozen=True, slots=True, eq=False)
class PooledTotals:
    """Summary statistics of all devices' rows, used to initialize gradient boosting.

    `class_weights` is the total sample weight per class, and `moments` holds each column's count,
    mean and standard deviation. Its last column describes the target, and is the only one that uses
    sample weights.
    """

    rows: int
    is_weighted: bool
    class_weights: Floats
    moments: Floats


def pool_totals(task: Task, rows: Rows) -> Algorithm[PooledTotals]:
    """Compute the row count, class weights and column moments over all devices in one secure sum,
    before boosting starts.
    """
    classes, ones = len(task.target.classes), np.ones(len(rows))
    power_sums: list[Fraction] = []
    for column, values in zip(task.columns, rows.X.T, strict=True):
        power_sums += compute_power_sums(check_magnitude(column.origin, values), ones)
    power_sums += compute_power_sums(
        ones if classes else check_magnitude(task.target.name, rows.y.astype(np.float64)),
        rows.weights,
    )
    by_class = np.bincount(rows.y, rows.weights, classes).tolist() if classes else []
    total = yield Step(
        encode_wide([len(rows), int((rows.weights != 1.0).any()), *by_class, *power_sums])
    )
    count, weighted, *rest = decode_wide(total)
    return PooledTotals(
        int(count),
        weighted > 0,
        np.array(rest[:classes], dtype=np.float64),
        derive_moments(rest[classes:]),
    )


class Objective:
    """The boosting loss on this device's rows: log loss for classification, or squared error on the
    standardized target for regression.

    Raw scores are fixed-point integers that start at `base`. In original units, they equal
    `offset + scale * score / ONE`.
    """

    def __init__(self, rows: Rows, totals: PooledTotals, *, is_balanced: bool) -> None:
        total_weight, mean, deviation = totals.moments[:, -1].tolist()
        self.classes = len(totals.class_weights)
        self.is_weighted = totals.is_weighted or is_balanced
        self.weights = rows.weights * (totals.rows / total_weight)
        self.offset, self.scale, self.base, self.outputs = 0.0, 1.0, np.zeros(1, np.int64), [0]
        if not self.classes:
            self.offset = round_to_scale(mean, deviation)
            self.scale = round_to_scale(deviation, deviation) or 1.0
            self._target = (rows.y[None] - self.offset) / self.scale
            return
        prior = totals.class_weights / total_weight
        if is_balanced:
            even = (prior > 0.0) / np.count_nonzero(prior)
            self.weights = self.weights * (even / np.where(prior > 0.0, prior, 1.0))[rows.y]
            prior = even
        log_prior = -np.searchsorted(-EXP, -prior) << EXP_SHIFT
        if self.classes > 2:
            self.base = log_prior
            self.outputs = np.flatnonzero(prior).tolist()
            self._target = rows.y == np.arange(self.classes)[:, None]
        else:
            self.base, self._target = log_prior[-1:] - log_prior[0], rows.y[None] == 1

    def differentiate(self, margins: Ints) -> tuple[Floats, Floats]:
        """Return each row's unweighted loss gradient and Hessian at the raw scores `margins`
        (outputs, n).

        A constant Hessian has shape (1, 1).
        """
        if not self.classes:
            return margins / ONE - self._target, np.ones((1, 1))
        logits = margins if self.classes > 2 else np.vstack([margins, np.zeros_like(margins)])
        odds = EXP.take((logits.max(axis=0) - logits) >> EXP_SHIFT, mode="clip")
        # The built-in sum fixes the order of the additions.
        probabilities = odds[: len(margins)] / sum(odds)
        return probabilities - self._target, probabilities * (1.0 - probabilities)

"""Pseudo-rehearsal (Robins 1995), which keeps what a model has learned from rows that are not here.

Inputs are drawn from the means and deviations of those rows, and an earlier model, the teacher,
labels them. Their gradient is zero at the teacher's weights, so the control variates stay valid. It
grows only in the directions that change predictions where those rows lie, so new rows elsewhere can
still be learned.
"""

from __future__ import annotations

from typing import Final, NamedTuple

import numpy as np

from protocol.cards.tasks import Task
from protocol.tensors import Arrays

from ..learners.layers import standardize
from ..learners.losses import softmax
from ..models import learner_of
from ..stats.pooled_moments import Scaling, compute_scaling
from ..stats.sufficient_statistics import Floats

CORRELATED_SHARE: Final = 0.8
"""The share of a drawn input's variance that follows the correlations of this device's own rows.
The statistics hold none, and independent columns would lie far from any real row.
"""

MIN_CLASS_SHARE: Final = 0.01
"""The share of the drawn inputs below which a class is not oversampled any further."""


class Rehearsal(NamedTuple):
    """The teacher's weights, the statistics of the rehearsed rows, and their weight relative to
    that of the own rows.
    """

    teacher: Arrays
    statistics: Arrays
    weight: float

    def draw(
        self, task: Task, scaling: Scaling, own: Floats, count: int, seed: int
    ) -> tuple[Floats, Floats]:
        """Return `count` standardized inputs, and the teacher's soft targets for them.

        `own` holds some of this device's rows, which are standardized with `scaling`.
        """
        random = np.random.default_rng([seed, 1])
        moments = compute_scaling(task, self.statistics)
        drawn = moments.mean + moments.deviation * _draw_noise(own, count, random)
        inputs = standardize(scaling, drawn)
        learner = learner_of(task)
        outputs = learner.outputs(self.teacher, inputs)
        targets = learner.loss.match(outputs)
        if not task.is_classification:
            return inputs, targets
        # Resampling gives the classes about the frequencies that they have in the rehearsed rows.
        labels = softmax(outputs)
        counts = np.maximum(self.statistics["counts"], 0.0)
        odds = labels @ (counts / np.maximum(labels.mean(axis=0), MIN_CLASS_SHARE))
        odds += np.finfo(float).tiny
        chosen = random.choice(count, count, p=odds / odds.sum())
        return inputs[chosen], targets[chosen]


def _draw_noise(own: Floats, count: int, random: np.random.Generator) -> Floats:
    """Draw rows whose columns have the mean 0 and the variance 1, and correlate like `own`."""
    first, second = own[random.integers(len(own), size=(2, count))]
    is_varied = np.ptp(own, axis=0) > 0.0
    correlated = (first - second) / np.sqrt(np.where(is_varied, 2.0 * own.var(axis=0), 1.0))
    share = CORRELATED_SHARE * is_varied
    independent = random.standard_normal(first.shape)
    return np.asarray(np.sqrt(share) * correlated + np.sqrt(1.0 - share) * independent)

"""A gossip-trained classifier that has also learned the classes which only this device has.

Shared weights change only in exchanges, so they lack a new class while all partners sleep. This
device's variants then start from a private copy that is trained on its rows. The copy rehearses the
pooled statistics, so that it keeps the classes of the others. Nothing is sent.
"""

from __future__ import annotations

from typing import Final

import numpy as np

from protocol.cards.tasks import Task
from protocol.tensors import Arrays

from ..encoded_dataset import Rows
from ..fitted_models import Model
from ..learners.losses import LogLoss
from ..models import fit, learner_of
from ..training import gossip_sgd
from ..training.rehearsal import Rehearsal
from .personalization import MIN_CLASS_ROWS

N_UPDATES: Final = 15
"""Local updates, which take about a tenth of a second for the default neural network."""

FIRST_UPDATE: Final = 80
"""The position in the schedule of learning rates. The initial rate would undo too much."""

REHEARSAL_WEIGHT: Final = 1.0


def learn_own_classes(task: Task, statistics: Arrays, weights: Arrays, rows: Rows) -> Model | None:
    """Return the shared model with the classes of `rows` that it lacks, or None if it has all."""
    if task.has_private_sums or not isinstance(learner_of(task).loss, LogLoss):
        return None
    own_counts = np.bincount(rows.y[rows.weights > 0.0], minlength=len(task.target.classes))
    is_new = (statistics["counts"] <= 0.0) & (own_counts >= MIN_CLASS_ROWS)
    if not is_new.any():
        return None
    rehearsal = Rehearsal(weights, statistics, REHEARSAL_WEIGHT)
    control = gossip_sgd.zero_control_variate(task)
    average = weights
    for number in range(FIRST_UPDATE, FIRST_UPDATE + N_UPDATES):
        weights = gossip_sgd.train(
            task, rows, statistics, weights, control, number, number, rehearsal=rehearsal
        )
        average = gossip_sgd.update_average(average, weights)
    # The statistics are means over the devices, whose number is the reciprocal of `starter`.
    counts = np.where(is_new, own_counts * statistics["starter"], statistics["counts"])
    return fit(task, {**statistics, "counts": counts}, average)

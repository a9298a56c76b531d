"""The settings with which a neural network learns well without tuning (SPEC 7.5.12).

A fixed penalty per row is too weak for a few hundred rows and too strong for many thousands. With
`auto_tune` it falls with the pooled rows, as a prior on the weights does. Gossip and secure
aggregation both know that number, so they minimize the same objective.
"""

from __future__ import annotations

from typing import Final

from protocol.cards.tasks import Task
from protocol.tensors import Arrays

from ..stats.pooled_moments import mean_row_count
from ..stats.sufficient_statistics import estimate_peer_count

CLASSIFIER_ROWS: Final = 4000.0
REGRESSOR_ROWS: Final = 9000.0
"""The pooled rows at which the penalty equals the task's `alpha`."""

MIN_ROWS: Final = 150.0
"""Rows below which the penalty grows no further, because it would leave only a constant."""

ROUNDS: Final = 150
"""Rounds of L-BFGS. The penalty prevents overfitting, so small tables need not stop early."""

GOSSIP_RATE_FACTOR: Final = 3.0
GOSSIP_BATCH: Final = 32
"""The factor on the learning rates of gossip SGD, and the batch size that keeps its noise in check.

At the plain rates, a run slows down before it has learned a rare class or a weak interaction.
"""


def count_rows(statistics: Arrays) -> float:
    """Return the pooled rows behind averaged statistics, or their mean if the devices are not
    counted yet.
    """
    return mean_row_count(statistics) * (estimate_peer_count(statistics) or 1.0)


def compute_penalty(task: Task, n_rows: float) -> float:
    """Return the penalty per row of a gradient-trained model on `n_rows` pooled rows."""
    if not task.is_auto_tuned:
        return task.alpha
    reference = CLASSIFIER_ROWS if task.is_classification else REGRESSOR_ROWS
    return task.alpha * reference / max(n_rows, MIN_ROWS)

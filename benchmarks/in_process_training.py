"""Training of tasks with several models, without a network."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from peer.learning.encoded_dataset import Rows
from peer.learning.local_statistics import compute_statistics
from peer.learning.models import kind_of
from peer.learning.models.base import CohortInfo
from peer.learning.secagg import training
from peer.learning.secagg.multi_step_algorithm import run_locally
from protocol.cards.tasks import Task
from protocol.tensors import Arrays


def train_in_process(task: Task, sites: Sequence[Rows]) -> Arrays:
    """Simulate federated training on the datasets `sites` without a network, and return the final
    aggregated statistics.
    """
    if task.has_private_sums:
        cohorts = (
            CohortInfo(len(sites), k, is_protected=task.updates == "batched")
            for k in range(len(sites))
        )
        return run_locally(
            [
                training.train(task, rows, cohort)
                for rows, cohort in zip(sites, cohorts, strict=True)
            ]
        )[0]["statistics"]
    given: Arrays | None = {}
    while given is not None:
        inputs = [compute_statistics(task, rows, given) for rows in sites]
        mean = {name: np.mean([each[name] for each in inputs], axis=0) for name in inputs[0]} | {
            "starter": np.array(1.0 / len(sites))
        }
        given = kind_of(task).next_step(task, mean)
    return mean

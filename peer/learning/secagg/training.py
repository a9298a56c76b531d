"""The training of a task's model as a sequence of secure sums (SPEC 7.8 and 11.3).

    moments       count, sum and sum of squares of the columns without a range
    statistics    the family's sufficient statistics; k-means repeats this step until it converges
    slopes        the loss and gradient for each L-BFGS iteration of a gradient-trained model

A family replaces this sequence by implementing `Kind.train`.
"""

from __future__ import annotations

import math
from dataclasses import dataclass

import numpy as np

from protocol.cards.tasks import Task
from protocol.model_registry import KINDS
from protocol.secagg import masking
from protocol.tensors import Arrays, BadTensor

from ..differential_privacy.training import train_privately
from ..encoded_dataset import Rows
from ..local_statistics import StateRefused, compute_statistics, secagg_layout, validate
from ..models import kind_of
from ..models.base import CohortInfo, TrainedParts
from ..stats.pooled_moments import NothingLearned
from ..stats.standardization import pool_column_moments
from ..stats.sufficient_statistics import MOMENTS, Floats
from ..variants.unsent_statistics import label_counted
from .carried_statistics import update_carried_total
from .lbfgs import FederatedLBFGS, initial_iterate, prepare_objective
from .leave_one_site_out import train_and_validate
from .multi_step_algorithm import (
    Algorithm,
    Interrupted,
    Step,
    StepFailed,
    tolerate_dropouts,
)
from .resumption import finish_early, resume
from .total_checks import check_total
from .training_plan import TrainingPlan


def run_training_job(
    task: Task, rows: Rows, plan: TrainingPlan, arrays: Arrays
) -> Algorithm[Arrays]:
    """Train a task's model by secure aggregation, with differential privacy if the task has an
    epsilon.

    `arrays` holds the job's input: a carried total, or the totals of an interrupted run. Return
    the model's arrays under names such as "weights/coef".
    """
    cohort = plan.cohort
    if plan.carry is not None:
        return (yield from update_carried_total(task, rows, plan.carry, arrays))
    algorithm = train(task, rows, cohort)
    if task.is_validated:
        peer = None if plan.is_interrupted else plan.peer
        algorithm = train_and_validate(train, task, rows, cohort, peer)
    if task.epsilon is not None:
        algorithm = train_privately(task, rows, cohort, plan.spent)
    if plan.resume is not None:
        parts = yield from resume(algorithm, cohort, plan.resume, arrays)
    elif plan.is_interrupted:
        parts = finish_early(algorithm, arrays)
    else:
        parts = yield from algorithm
    return {
        f"{part}/{name}": array for part, named in parts.items() for name, array in named.items()
    }


def train(task: Task, rows: Rows, cohort: CohortInfo) -> Algorithm[TrainedParts]:
    """Train a task's model by secure aggregation, and return its averaged sufficient statistics and
    any weights.
    """
    try:
        if (algorithm := kind_of(task).train(task, rows, cohort)) is None:
            return (yield from _train_from_statistics(task, rows, cohort))
        parts = yield from algorithm
        for part, arrays in parts.items():
            if part != "local":
                validate(task, part, arrays)
        return parts
    except (BadTensor, NothingLearned, StateRefused) as error:
        raise StepFailed(str(error)) from None


def _train_from_statistics(task: Task, rows: Rows, cohort: CohortInfo) -> Algorithm[TrainedParts]:
    kind = kind_of(task)
    total_weight, moments = yield from pool_column_moments(task, rows)
    scaling = {MOMENTS: moments}
    sums = FixedPointSums(task, cohort.size, max(math.ceil(total_weight), 1))
    statistics = yield from sums.average_statistics(
        compute_statistics(task, rows, scaling), scaling
    )
    while (iterate := kind.next_step(task, statistics)) is not None:
        try:
            statistics = yield from sums.average_statistics(
                compute_statistics(task, rows, scaling | iterate), scaling | iterate
            )
        except Interrupted:
            break
    if not KINDS[task.model].is_trained:
        return {"statistics": statistics}
    optimizer = FederatedLBFGS(task, initial_iterate(task, statistics))
    evaluate = prepare_objective(task, rows, statistics)
    while True:
        point = optimizer.point
        try:
            gradient = yield from tolerate_dropouts(sums.add("slopes", evaluate(point), point))
        except Interrupted:
            if not optimizer.has_moved:
                raise
            return {"statistics": statistics, "weights": optimizer.best}
        if not optimizer.update(gradient):
            return {"statistics": statistics, "weights": optimizer.best}


@dataclass(frozen=True, slots=True)
class FixedPointSums:
    """Securely sums named float arrays across devices in 64-bit fixed point.

    The precision is chosen so that sums over at most `max_rows` rows cannot overflow.
    """

    task: Task
    devices: int
    max_rows: int

    def add(
        self, part: str, local: Arrays, point: Arrays, divisor: int = 1
    ) -> Algorithm[dict[str, Floats]]:
        """Securely sum the `local` arrays over all devices, and return the totals divided by
        `divisor`.

        `part` is "statistics" or "slopes" (gradients). `point` holds the current model parameters,
        which must be equal on all devices.
        """
        manifest = secagg_layout(self.task, part)
        bits = masking.fractional_bits(part, 1, self.max_rows)
        values = masking.quantize(manifest, local, bits)
        keep = label_counted(self.task, local)
        total = yield Step(values, masking.hash_arrays(point), part, keep=keep)
        return masking.dequantize_mean(manifest, total, bits, divisor)

    def average_statistics(self, local: Arrays, point: Arrays) -> Algorithm[dict[str, Floats]]:
        """Securely average the devices' sufficient statistics, and return the validated result.

        `point` holds the shared parameters from which they were computed, such as k-means centres,
        and must be equal on all devices.
        """
        mean = yield from self.add("statistics", local, point, self.devices)
        statistics = {**local, **mean, "starter": np.array(1.0 / self.devices)}
        validate(self.task, "statistics", statistics)
        check_total(self.task, statistics)
        return statistics

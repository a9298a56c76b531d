"""Training for several targets. Each has its own sums, except that neural networks share their
hidden layers.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import replace
from itertools import accumulate
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from protocol.cards.multi_model_tasks import MIN_PATTERN_ROWS, list_target_tasks
from protocol.cards.tasks import Target, Task
from protocol.tensors import Arrays

from ..encoded_dataset import Rows
from ..fitted_models import Model
from ..learners.layers import input_change, layer_names
from ..local_statistics import compute_statistics
from ..models import kind_of, learner_of
from ..models.base import CohortInfo, TrainedParts
from ..secagg.lbfgs import FederatedLBFGS, prepare_objective
from ..secagg.lockstep import gather
from ..secagg.multi_step_algorithm import Algorithm, sum_within_group
from ..secagg.training import FixedPointSums
from ..stats.pooled_moments import Scaling, compute_scaling
from ..stats.standardization import pool_column_moments
from ..stats.sufficient_statistics import MOMENTS, Floats
from .device_partition import DevicePartition
from .device_subset_training import count_devices, get_quorum, train_subset
from .parameter_packing import Submodel


def select_target(task: Task, rows: Rows, index: int = 0) -> Rows:
    """Return the rows that are labelled for one target, with its labels as `y`. Rows with a single
    target are returned as they are.
    """
    if rows.targets is None:
        return rows
    labelled = replace(rows, y=rows.targets[:, index], targets=None).take(
        np.flatnonzero(~np.isnan(rows.targets[:, index]))
    )
    if list_target_tasks(task)[index].is_classification:
        return replace(labelled, y=labelled.y.astype(np.int64))
    return labelled


def fit_targets(task: Task, submodels: Sequence[Submodel]) -> dict[int, Model]:
    """Build the model of each target that was trained, keyed by the target's index."""
    return {
        k: each.fit(list_target_tasks(task)[k])
        for k, each in enumerate(submodels)
        if each.parts is not None
    }


def attach_targets(task: Task, rows: Rows, targets: Floats) -> Rows:
    """Return the rows with labels (n, targets), which are NaN where they are missing."""
    return replace(
        rows,
        y=np.nan_to_num(targets[:, 0]).astype(np.int64 if task.is_classification else np.float64),
        targets=targets,
    )


def is_partly_labelled(rows: Rows) -> bool:
    """Return True if some target is labelled in some of the rows but not in all.

    The totals of two targets then differ by the sums of a subset of this device's rows.
    """
    if rows.targets is None:
        return False
    is_missing = np.isnan(rows.targets)
    return bool(np.any(is_missing.any(axis=0) & ~is_missing.all(axis=0)))


def find_rare_patterns(rows: Rows) -> NDArray[np.bool_]:
    """Return a mask of the rows to withhold for privacy because too few local rows are labelled for
    the same combination of targets.
    """
    assert rows.targets is not None
    _, patterns, counts = np.unique(
        np.isnan(rows.targets), axis=0, return_inverse=True, return_counts=True
    )
    return np.asarray(counts[patterns.ravel()] < MIN_PATTERN_ROWS)


def list_lacking_targets(task: Task, rows: Rows) -> list[str]:
    """Return the names of the targets for which this device can contribute no labels."""
    if rows.targets is None:
        return []
    labels = _find_labels(rows)[~find_rare_patterns(rows)]
    return [
        each.target.name for k, each in enumerate(list_target_tasks(task)) if not labels[:, k].any()
    ]


def admit_targets(
    task: Task, rows: Rows, cohort: CohortInfo, partition: DevicePartition
) -> Algorithm[tuple[Rows, list[int]]]:
    """Remove the labels and rows that could be exposed by subtracting one target's secure sum from
    another's.

    Return the remaining rows and the number of devices that had labels for each target. If this
    device sits out, no rows remain, and `partition` records that. Keeping the target's earlier
    model instead would let it become outdated and retain deleted rows.
    """
    rows = rows.take(np.flatnonzero(~find_rare_patterns(rows)))
    is_labelled = [bool(column.any()) for column in _find_labels(rows).T]
    holders = yield from count_devices(is_labelled)
    if cohort.is_protected:
        if cohort.may_sit_out and _must_sit_out(is_labelled, holders, cohort.size, task):
            partition.is_left_out = True
            rows = rows.take(np.arange(0))
        # A target that stays local must not make rows look rare, and withholding rows may change
        # who holds a target.
        rows = yield from _remove_exposing_targets(rows, replace(partition))
        patterns = _find_labels(rows) @ 2 ** np.arange(len(holders))
        is_held = np.bincount(patterns, minlength=2 ** len(holders)) > 0
        is_common = (
            np.array((yield from sum_within_group(count_devices(is_held.tolist())))) >= task.quorum
        )
        rows = yield from _remove_exposing_targets(
            rows.take(np.flatnonzero(is_common[patterns])), partition
        )
        partition.row_kinds = tuple(is_held[is_common].tolist())
    return rows, holders


def _must_sit_out(is_labelled: list[bool], holders: list[int], size: int, task: Task) -> bool:
    """Return True if this device is among the few whose lack of a target would withhold it from
    all, and the task's minimum of devices is sure to remain without them.

    Each device decides for itself from the counts `holders`, so the others need not know this rule.
    """
    floor = max(task.quorum, task.thresholds.min_peers)
    n_left_out = 0  # This is an upper bound, because one device may lack several targets.
    for index in sorted(range(len(holders)), key=lambda k: -holders[k]):
        n_lacking = size - holders[index]
        if n_lacking - n_left_out < task.quorum and holders[index] - n_left_out >= floor:
            if not is_labelled[index]:
                return True
            n_left_out += n_lacking
    return False


def _find_labels(rows: Rows) -> NDArray[np.bool_]:
    assert rows.targets is not None
    return np.asarray(~np.isnan(rows.targets))


def _remove_exposing_targets(rows: Rows, partition: DevicePartition) -> Algorithm[Rows]:
    """Return the rows without the labels of any target whose sum, subtracted from other targets'
    sums, would isolate too few devices.
    """
    assert rows.targets is not None
    targets = rows.targets.copy()
    for index, is_labelled in enumerate(_find_labels(rows).T):
        if not (yield from partition.try_split(is_member=bool(is_labelled.any()))):
            targets[:, index] = np.nan
    return replace(rows, targets=targets)


def train_targets(task: Task, rows: Rows, cohort: CohortInfo) -> Algorithm[list[Submodel]]:
    """Train a model for every target that a quorum of devices has labels for."""
    tasks, learner = list_target_tasks(task), kind_of(list_target_tasks(task)[0]).learner
    labelled = [select_target(task, rows, k) for k in range(len(tasks))]
    counts = yield from count_devices([len(each) > 0 for each in labelled])
    shared = [k for k, count in enumerate(counts) if count >= get_quorum(task, cohort)]
    if learner is None or not learner.has_hidden or len(shared) < 2:
        trainings = [
            train_subset(tasks[k], labelled[k], cohort, count) for k, count in enumerate(counts)
        ]
        return (yield from gather(trainings))
    heads = yield from gather([_prepare_head(tasks[k], labelled[k], cohort) for k in shared])
    trained = dict(zip(shared, (yield from _train_network(tasks[0], heads, cohort)), strict=True))
    return [Submodel(count, trained.get(k)) for k, count in enumerate(counts)]


class _Head(NamedTuple):
    """The training data for one output head of a multi-task neural network: its local rows, pooled
    statistics and total row count.
    """

    task: Task
    rows: Rows
    statistics: dict[str, Floats]
    total_rows: int


def _prepare_head(task: Task, rows: Rows, cohort: CohortInfo) -> Algorithm[_Head]:
    weight, moments = yield from pool_column_moments(task, rows)
    sums, scaling = FixedPointSums(task, cohort.size, max(math.ceil(weight), 1)), {MOMENTS: moments}
    return _Head(
        task,
        rows,
        (yield from sums.average_statistics(compute_statistics(task, rows, scaling), scaling)),
        sums.max_rows,
    )


def _train_network(
    task: Task, heads: Sequence[_Head], cohort: CohortInfo
) -> Algorithm[list[TrainedParts]]:
    """Minimize the summed loss of all targets in one network, and return an ordinary network for
    each.
    """
    ends = list(accumulate(len(head.task.target.classes) or 1 for head in heads))
    outputs = [slice(start, end) for start, end in zip([0, *ends], ends, strict=False)]
    # The joint network has the shape of a classifier with one class for each output.
    joint = replace(
        task,
        model="mlp-classifier",
        target=Target(task.target.name, tuple(map(str, range(ends[-1])))),
    )
    scales = [compute_scaling(head.task, head.statistics) for head in heads]
    common = Scaling(
        np.median([each.mean for each in scales], axis=0),
        np.max([each.deviation for each in scales], axis=0),
    )
    views = [
        _HeadView(columns, *input_change(common, scale))
        for columns, scale in zip(outputs, scales, strict=True)
    ]
    objectives = [prepare_objective(head.task, head.rows, head.statistics) for head in heads]
    optimizer = FederatedLBFGS(joint, learner_of(joint).initial(joint))
    sums = FixedPointSums(joint, cohort.size, sum(head.total_rows for head in heads))
    while True:
        point = optimizer.point
        local = {"rows": np.zeros(()), "loss": np.zeros(())} | {
            f"slope/{name}": np.zeros(a.shape) for name, a in point.items()
        }
        for view, objective in zip(views, objectives, strict=True):
            view.add_gradient(local, objective(view.extract(point)))
        if not optimizer.update((yield from sums.add("slopes", local, point))):
            return [
                {"statistics": head.statistics, "weights": view.extract(optimizer.best)}
                for head, view in zip(heads, views, strict=True)
            ]


class _HeadView(NamedTuple):
    """Extracts the network for a single target from the weights of a multi-task neural network.

    `outputs` selects the target's output units, and `ratio` and `shift` adapt the first layer to
    its feature standardization.
    """

    outputs: slice
    ratio: Floats
    shift: Floats

    def extract(self, joint: Arrays) -> dict[str, Floats]:
        first = {
            "coef": joint["coef"] * self.ratio[:, None],
            "intercept": joint["intercept"] + self.shift @ joint["coef"],
        }
        return {
            **joint,
            **first,
            **{name: joint[name][..., self.outputs] for name in layer_names(len(joint) // 2)[-1]},
        }

    def add_gradient(self, total: dict[str, Floats], sums: dict[str, Floats]) -> None:
        """Add one target's row count, loss and gradient (`sums`) to the multi-task network's
        running `total`, in place.
        """
        sums["slope/coef"] = sums["slope/coef"] * self.ratio[:, None] + np.outer(
            self.shift, sums["slope/intercept"]
        )
        last_layer = list(total)[-2:]
        for name, value in sums.items():
            if name in last_layer:
                total[name][..., self.outputs] += value
            else:
                total[name] += value

"""Clustered federated learning over secure sums.

A device's signature is its mean gradient at the global model, followed by its feature means. The
cohort finds the principal axes of the signatures, sums a coarse histogram of the devices along
them, and clusters that histogram. No device changes cluster within a session: with iterative
reassignment, the difference of two totals would be the statistics of the device that moved.
"""

from __future__ import annotations

import math
from typing import Final

import numpy as np

from protocol.cards.tasks import Task

from ..encoded_dataset import Rows
from ..fitted_models import Model
from ..learners.layers import draw_uniform
from ..models.base import CohortInfo
from ..secagg.lockstep import gather
from ..secagg.multi_step_algorithm import Algorithm, StepFailed, sum_arrays
from ..secagg.wide_range_sums import pool_moments
from ..stats.sufficient_statistics import Floats
from . import cluster_criteria as criteria
from .device_partition import DevicePartition
from .device_subset_training import count_devices
from .multi_target import fit_targets, train_targets
from .parameter_packing import Submodel
from .ward_clustering import Cluster, build_hierarchy

GRID: Final = (32, 16, 8)
"""Histogram bins along the three principal axes."""

GRID_DEVIATIONS: Final = 6.0
"""Extent of each axis in standard deviations. Devices beyond it fall into the outer bins."""

POWER_ITERATIONS: Final = 5

FIXED_POINT_ONE: Final = 2.0**24

Partitions = list[list[Cluster]]
"""Nested partitions of the devices, coarsest first."""


def train_clusters(
    task: Task,
    rows: Rows,
    cohort: CohortInfo,
    overall: dict[int, Model],
    partition: DevicePartition,
) -> Algorithm[list[Submodel]]:
    """Cluster the devices by their gradients at the global models `overall`, and train a model per
    cluster and target.

    Return those models, or an empty list if the devices form a single cluster.
    """
    fitting, validation = criteria.split_validation_rows(task, rows)
    scales = yield from _pool_scales(overall, fitting)
    cell, cells = yield from _locate_devices(
        criteria.compute_signature(overall, fitting, scales), cohort
    )
    hierarchy = build_hierarchy(cells, task.clusters or 1, task.quorum)
    admitted = yield from _admit_levels(
        hierarchy if cohort.may_cluster else hierarchy[:1], cell, partition
    )
    levels = admitted
    if cohort.group_size is not None:
        # Each group admits the levels that its own totals can hide, and adds zeros to the clusters
        # of deeper ones.
        admissions = yield from count_devices(
            [depth < len(admitted) for depth in range(len(hierarchy))]
        )
        levels = hierarchy[: np.count_nonzero(admissions)]
    joined = [each for level in admitted for each in level if cell in each.cells]
    best = len(levels) - 1
    if task.prunes_clusters and best:
        candidates = yield from _fit_candidates(task, fitting, cohort, levels, cell, joined, scales)
        losses = [
            criteria.compute_validation_losses(overall | models, centroid, validation, scales)
            for models, centroid in candidates
        ]
        best = yield from _choose_level(losses, validation.weights, len(admitted))
    trained = yield from _train_each(task, rows, cohort, levels[best] if best else [], joined)
    return [submodel for cluster in trained for submodel in cluster]


def _train_each(
    task: Task, rows: Rows, cohort: CohortInfo, clusters: list[Cluster], joined: list[Cluster]
) -> Algorithm[list[list[Submodel]]]:
    return gather(
        [
            train_targets(task, rows if each in joined else rows.take(np.arange(0)), cohort)
            for each in clusters
        ]
    )


def _pool_scales(models: criteria.TargetModels, rows: Rows) -> Algorithm[criteria.PooledScales]:
    blocks = [
        rows.X,
        *(criteria.compute_residuals(model, rows, index) for index, model in models.items()),
    ]
    (_, mean, deviation), *errors = yield from gather(
        [pool_moments(block, rows.weights) for block in blocks]
    )
    return criteria.PooledScales(
        mean,
        deviation,
        {k: float(np.linalg.norm(each[2])) for k, each in zip(models, errors, strict=True)},
    )


def _locate_devices(signature: Floats, cohort: CohortInfo) -> Algorithm[tuple[int, list[Cluster]]]:
    """Project each device's clustering vector (`signature`) onto a PCA grid, and securely count the
    devices in each grid cell.

    Return the index of this device's cell, and one `Cluster` for each occupied cell.
    """
    centred = signature - (yield from _average(signature, cohort))
    axes = draw_uniform(0, "cluster axes", (len(signature), len(GRID)))
    for _ in range(POWER_ITERATIONS):
        axes = np.linalg.qr((yield from _average(np.outer(centred, centred @ axes), cohort)))[0]
    position, bins = centred @ axes, np.array(GRID)
    variances = yield from _average(position**2, cohort)
    widths = np.sqrt(np.maximum(variances, 1.0 / FIXED_POINT_ONE)) * GRID_DEVIATIONS / bins
    coordinates = np.rint(position / widths + bins / 2).astype(np.intp)
    cell = int(np.ravel_multi_index(tuple(coordinates), GRID, mode="clip"))
    counts = yield from count_devices([index == cell for index in range(math.prod(GRID))])
    if min(counts) < 0 or sum(counts) != cohort.size:
        raise StepFailed("the device counts do not add up to the cohort")
    occupied = ((index, count) for index, count in enumerate(counts) if count)
    return cell, [
        Cluster(frozenset([k]), count, tuple((widths * np.unravel_index(k, GRID)).tolist()))
        for k, count in occupied
    ]


def _average(values: Floats, cohort: CohortInfo) -> Algorithm[Floats]:
    [total] = yield from sum_arrays([np.rint(values * FIXED_POINT_ONE).astype(np.int64)])
    return total / (FIXED_POINT_ONE * cohort.size)


def _admit_levels(
    levels: Partitions, cell: int, partition: DevicePartition
) -> Algorithm[Partitions]:
    """Truncate a coarse-to-fine list of device clusterings before the first whose per-cluster sums
    would allow a differencing attack.
    """
    for depth in range(1, len(levels)):
        added = next(each for each in levels[depth] if each not in levels[depth - 1])
        if not (yield from partition.try_split(is_member=cell in added.cells)):
            return levels[:depth]
    return levels


def _fit_candidates(
    task: Task,
    rows: Rows,
    cohort: CohortInfo,
    levels: Partitions,
    cell: int,
    joined: list[Cluster],
    scales: criteria.PooledScales,
) -> Algorithm[list[tuple[dict[int, Model], Floats]]]:
    """Train models for every candidate cluster of devices.

    For each clustering in `levels`, return the models and the feature centroid of the cluster that
    contains this device.
    """
    clusters = list(dict.fromkeys(each for level in levels for each in level))
    trained = yield from _train_each(task, rows, cohort, clusters, joined)
    sums = np.append(rows.weights @ scales.standardize(rows.X), rows.weights.sum())
    totals = yield from _average(np.outer([each in joined for each in clusters], sums), cohort)
    own = [clusters.index(each) for level in levels for each in level if cell in each.cells]
    return [(fit_targets(task, trained[k]), totals[k, :-1] / (totals[k, -1] or 1.0)) for k in own]


def _choose_level(losses: list[Floats], weights: Floats, admitted_levels: int) -> Algorithm[int]:
    """Return the index of the best clustering, by paired comparisons of the validation losses from
    the coarsest to the finest.

    This device's rows count only for the first `admitted_levels` clusterings.
    """
    best = 0
    for level in range(1, len(losses)):
        level_weights = weights * (level < admitted_levels)
        if criteria.is_split_useful(
            (yield from pool_moments(losses[best] - losses[level], level_weights))
        ):
            best = level
    return best

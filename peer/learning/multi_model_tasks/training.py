"""Training by secure aggregation for tasks with clusters, several targets or optional columns
(SPEC 17).
"""

from __future__ import annotations

import numpy as np

from protocol.cards.multi_model_tasks import list_submodel_tasks
from protocol.cards.tasks import Task

from ..encoded_dataset import Rows
from ..models.base import CohortInfo, TrainedParts
from ..secagg.lockstep import gather
from ..secagg.multi_step_algorithm import Algorithm
from ..stats.sufficient_statistics import MOMENTS, Floats
from .clusters import train_clusters
from .device_partition import DevicePartition
from .missing_features import admit_columns
from .multi_target import admit_targets, fit_targets, train_targets
from .parameter_packing import Submodel, flatten_parts


def train_submodels(task: Task, rows: Rows, cohort: CohortInfo) -> Algorithm[TrainedParts]:
    """Train a model for each target and cluster by secure aggregation, and return all their arrays
    under the key "statistics".

    The key "local" is no part of the model. It tells the core whether this device sat out.
    """
    partition = DevicePartition(task.quorum if cohort.is_protected else 1)
    # `gather` names every sum after that part.
    [statistics] = yield from gather([_train(task, rows, cohort, partition)])
    if partition.is_left_out:
        return {"statistics": statistics, "local": {"is_left_out": np.ones(())}}
    return {"statistics": statistics}


def _train(
    task: Task, rows: Rows, cohort: CohortInfo, partition: DevicePartition
) -> Algorithm[dict[str, Floats]]:
    summed = {}
    holders: list[int] = []
    if task.extra_targets and cohort.size > 1:
        rows, holders = yield from admit_targets(task, rows, cohort, partition)
    if task.optional_columns:
        rows, summed["summed"] = yield from admit_columns(task, rows, cohort, partition)
    submodels = yield from train_targets(task, rows, cohort)
    for index, count in enumerate(holders):
        if submodels[index].parts is None:
            submodels[index] = Submodel(count, None)
    if (
        task.clusters
        and cohort.size >= 2 * task.quorum
        and (overall := fit_targets(task, submodels))
    ):
        submodels += yield from train_clusters(task, rows, cohort, overall, partition)
    return _pack(task, submodels, cohort) | summed


def _pack(task: Task, submodels: list[Submodel], cohort: CohortInfo) -> dict[str, Floats]:
    tasks = list_submodel_tasks(task)
    trained = {index: each.parts for index, each in enumerate(submodels) if each.parts is not None}
    # The moments serve the warning about units, which assumes that they include every device's
    # rows.
    is_complete = 0 in trained and not task.extra_targets
    if is_complete:
        moments = trained[0]["statistics"][MOMENTS]
    else:
        moments = np.zeros((3, len(task.columns) + 1))
    return {
        "rows": np.array(
            max((float(parts["statistics"]["rows"]) for parts in trained.values()), default=0.0)
        ),
        "starter": np.array(1.0 / cohort.size),
        MOMENTS: moments,
        "devices": np.pad(
            [float(each.devices) for each in submodels], (0, len(tasks) - len(submodels))
        ),
        "submodels": flatten_parts(tasks, trained),
        "trained": np.array([float(index in trained) for index in range(len(tasks))]),
    }

"""The families of tasks with submodels. They store several ordinary models in one `statistics`
part:

    devices (m,)       the number of devices behind each submodel or, in an open task, their
                       fraction
    submodels (s,)     the arrays of all submodels in wire order, with zeros for those that do not
                       exist
    trained (m,)       under secure aggregation, 1 if the submodel exists
    summed (d,)        under secure aggregation with optional columns, 1 for each feature that
                       entered the sums

Open tasks add the arrays of `multi_model_tasks/gossip_training.py`.
"""

from __future__ import annotations

from typing import Any

import numpy as np
from numpy.typing import NDArray

from protocol.cards.multi_model_tasks import list_submodel_tasks
from protocol.cards.tasks import Task
from protocol.secagg.group_run_messages import MAX_RUN_DEVICES
from protocol.tensors import Arrays

from ..encoded_dataset import Rows
from ..fitted_models import Model
from ..local_statistics import StateRefused, validate
from ..multi_model_tasks import gossip_training
from ..multi_model_tasks.gossip_clustering import list_input_shapes
from ..multi_model_tasks.parameter_packing import count_values
from ..multi_model_tasks.submodel_selection import select_models, unpack_submodels
from ..multi_model_tasks.training import train_submodels
from ..secagg.multi_step_algorithm import Algorithm
from ..stats.sufficient_statistics import Floats
from . import kind_of
from .base import CohortInfo, CompositeKind, Shapes, TrainedParts


class Composite(CompositeKind):
    """Base class for model families that bundle several models (submodels), one for each target
    column and cluster of devices.
    """

    def shapes(self, task: Task) -> Shapes:
        tasks = list_submodel_tasks(task)
        return {"devices": (len(tasks),), "submodels": (count_values(tasks),)}

    def add(
        self, task: Task, found: dict[str, Floats], z: Floats, y: NDArray[Any], weight: Floats
    ) -> None:
        raise NotImplementedError("submodels cannot be computed batch by batch")

    def objection(self, task: Task, arrays: Arrays) -> str | None:
        try:
            for each, submodel in zip(
                list_submodel_tasks(task), unpack_submodels(task, arrays), strict=True
            ):
                for part, values in (submodel.parts or {}).items():
                    validate(each, part, values)
        except StateRefused as error:
            return str(error)
        return None

    def notice(self, task: Task, statistics: Arrays) -> str | None:
        first, parts = list_submodel_tasks(task)[0], unpack_submodels(task, statistics)[0].parts
        if parts is not None and not task.optional_columns:
            return kind_of(first).notice(first, parts["statistics"])
        return None

    def fit(
        self, task: Task, statistics: Arrays, weights: Arrays | None, about: dict[str, Any]
    ) -> Model:
        return self.select(task, statistics, None)

    def select(self, task: Task, statistics: Arrays, rows: Rows | None) -> Model:
        return next(iter(select_models(task, statistics, rows).values()))


class SecureComposite(Composite):
    """A model family that trains one model per target and cluster of devices by secure
    aggregation.
    """

    def shapes(self, task: Task) -> Shapes:
        summed: Shapes = {"summed": (len(task.columns),)} if task.optional_columns else {}
        return {**super().shapes(task), "trained": (len(list_submodel_tasks(task)),), **summed}

    def train(self, task: Task, rows: Rows, cohort: CohortInfo) -> Algorithm[TrainedParts]:
        return train_submodels(task, rows, cohort)

    def objection(self, task: Task, arrays: Arrays) -> str | None:
        if (
            not np.isin(arrays["devices"], range(MAX_RUN_DEVICES + 1)).all()
            or not np.isin(arrays["trained"], (0, 1)).all()
        ):
            return "a device count or indicator is out of range"
        return super().objection(task, arrays)


class GossipComposite(Composite):
    """A model family that trains one model per target and cluster of devices by gossip averaging,
    without secure aggregation.
    """

    def compute_inputs(self, task: Task, rows: Rows, given: Arrays) -> dict[str, Floats]:
        return gossip_training.compute_inputs(task, rows, given)

    def shapes(self, task: Task) -> Shapes:
        shapes = super().shapes(task) | self.given(task)
        if task.clusters:
            shapes |= list_input_shapes(task)
        return shapes

    def given(self, task: Task) -> Shapes:
        return gossip_training.list_parameter_shapes(task)

    def next_step(self, task: Task, statistics: Arrays) -> dict[str, Floats] | None:
        return gossip_training.advance(task, statistics)

    def bounds(self, task: Task, value: float) -> dict[str, float]:
        return dict.fromkeys(("devices", "step", "buckets", "levels"), 1.0)

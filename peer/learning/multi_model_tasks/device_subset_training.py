"""Training on subsets of a cohort. Every device takes part in every sum, and adds zeros for a
subset that it is not in.
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from protocol.cards.tasks import Task

from ..encoded_dataset import Rows
from ..models.base import CohortInfo
from ..secagg.multi_step_algorithm import Algorithm, Step
from ..secagg.training import train
from .parameter_packing import Submodel


def get_quorum(task: Task, cohort: CohortInfo) -> int:
    """Return the minimum number of devices that must contribute to a secure sum, or 1 if this
    device trains alone.
    """
    return task.quorum if cohort.size > 1 else 1


def count_devices(flags: Sequence[bool]) -> Algorithm[list[int]]:
    """Securely sum a vector of booleans over all devices, and return the number of devices that
    passed True at each position.
    """
    total = yield Step(np.array(flags, dtype=np.int64))
    return [int(count) for count in total]


def train_subset(task: Task, rows: Rows, cohort: CohortInfo, devices: int) -> Algorithm[Submodel]:
    """Train a model by secure aggregation on a subset of the devices, or return an untrained one if
    the subset is too small.

    `devices` is the size of the subset. Devices outside it call this function with empty `rows`.
    """
    if devices < get_quorum(task, cohort):
        return Submodel(devices, None)
    return Submodel(devices, (yield from train(task, rows, cohort)))

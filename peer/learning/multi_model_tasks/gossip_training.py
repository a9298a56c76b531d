"""Submodels of an open task, which are averaged by gossip (SPEC 17.2).

A device adds its statistics to the global model and to its cluster's model of every target that it
has labels for, and zeros to the others. Gradient-trained models use federated averaging (McMahan et
al. 2017) with one gossip epoch per round, so their weights travel multiplied by the row count.
"""

from __future__ import annotations

from typing import Final

import numpy as np

from protocol.cards.multi_model_tasks import (
    get_min_cluster_size,
    list_submodel_tasks,
    list_target_tasks,
)
from protocol.cards.tasks import Task
from protocol.model_registry import KINDS
from protocol.tensors import Arrays

from ..encoded_dataset import Rows
from ..local_statistics import compute_statistics
from ..models import learner_of
from ..models.base import Shapes, TrainedParts
from ..stats.sufficient_statistics import Floats, estimate_peer_count
from ..training import gossip_sgd
from . import gossip_clustering
from .multi_target import select_target
from .parameter_packing import MIN_MEAN_ROWS, Submodel, count_values, flatten_parts, unflatten_parts

AVERAGING_ROUNDS: Final = 10

LOCAL_UPDATES: Final = 16
"""Local updates in each round of federated averaging. A round costs a whole gossip epoch, so there
are few rounds of many updates.
"""

RESTART_CHANGE: Final = 0.02
"""Relative change in the number of devices or rows that repeats the steps. Smaller changes wait for
the hourly restart.
"""


def list_parameter_shapes(task: Task) -> Shapes:
    """Return the names and shapes of the global arrays from which each training round starts.

    `population` holds the device and row counts of the first round, and `previous` the flattened
    models of the preceding round.
    """
    shapes: Shapes = {"step": (), "population": (2,)} if task.is_stepwise else {}
    if KINDS[task.model].is_trained:
        shapes["previous"] = (count_values(list_submodel_tasks(task)),)
    return shapes | (gossip_clustering.list_parameter_shapes(task) if task.clusters else {})


def compute_inputs(task: Task, rows: Rows, given: Arrays) -> dict[str, Floats]:
    """Compute the statistics and weights that this device contributes to the global models and to
    those of its cluster.

    `given` holds the parameters that all devices share in the current training round.
    """
    tasks, targets = list_submodel_tasks(task), len(list_target_tasks(task))
    cluster = gossip_clustering.assign_cluster(task, rows, given) if task.clusters else 0
    previous = _read_models(task, given["previous"]) if "previous" in given else {}
    models: dict[int, TrainedParts] = {}
    for target in range(targets):
        if labelled := select_target(task, rows, target):
            statistics = compute_statistics(tasks[target], labelled)
            for index in {target, cluster * targets + target}:
                models[index] = {"statistics": statistics}
                if "weights" in tasks[index].parts:
                    start = previous.get(index) or previous.get(target) or models[index]
                    models[index]["weights"] = _train_locally(
                        tasks[index], labelled, start, max(int(given["step"]), 0)
                    )
    inputs = {
        "devices": np.array([float(index in models) for index in range(len(tasks))]),
        "submodels": flatten_parts(tasks, models),
    }
    return inputs | (
        gossip_clustering.compute_search_inputs(task, rows, given) if task.clusters else {}
    )


def advance(task: Task, statistics: Arrays) -> dict[str, Floats] | None:
    """Compute the global parameters for the next training round from the gossip-averaged
    `statistics`, or return None if training is done.
    """
    if not task.is_stepwise:
        return None
    step = float(statistics["step"])
    population = np.array([1.0, statistics["rows"]]) * (estimate_peer_count(statistics) or 1.0)
    if not KINDS[task.model].is_trained and round(population[0]) < 2 * get_min_cluster_size(task):
        # No split is possible, and each step of a search would cost an epoch of large messages.
        return None
    is_last = (
        step
        >= gossip_clustering.SEARCH_STEPS * bool(task.clusters)
        + AVERAGING_ROUNDS * KINDS[task.model].is_trained
    )
    if is_last and np.allclose(population, statistics["population"], rtol=RESTART_CHANGE):
        return None
    given = {name: statistics[name] for name in list_parameter_shapes(task)} | {
        "step": np.array(1.0 if is_last else max(step // 1.0, 0.0) + 1.0)
    }
    if step <= 1.0:
        given["population"] = population
    if "previous" in given:
        given["previous"] = statistics["submodels"]
    return given | (gossip_clustering.advance_search(task, statistics) if task.clusters else {})


def unpack_average(task: Task, statistics: Arrays) -> list[Submodel]:
    """Split gossip-averaged arrays into one model per target and cluster. A cluster with too few
    devices counts as untrained.
    """
    models, targets = _read_models(task, statistics["submodels"]), len(list_target_tasks(task))
    for parts in models.values():
        parts["statistics"]["starter"] = statistics["starter"]
    counts = [
        max(round(share * (estimate_peer_count(statistics) or 1.0)), 0)
        for share in statistics["devices"].tolist()
    ]
    return [
        Submodel(
            count, models.get(k) if k < targets or count >= get_min_cluster_size(task) else None
        )
        for k, count in enumerate(counts)
    ]


def _read_models(task: Task, values: Floats) -> dict[int, TrainedParts]:
    """Split a gossip-averaged vector into {model index: statistics and weights}, omitting models
    without training rows.

    Devices send their weights multiplied by their row count, so the weights are divided by the mean
    row count here.
    """
    unflattened = enumerate(unflatten_parts(list_submodel_tasks(task), values))
    models = {
        index: parts for index, parts in unflattened if parts["statistics"]["rows"] > MIN_MEAN_ROWS
    }
    for parts in models.values():
        if "weights" in parts:
            parts["weights"] = {
                name: array / parts["statistics"]["rows"]
                for name, array in parts["weights"].items()
            }
    return models


def _train_locally(task: Task, rows: Rows, start: TrainedParts, step: int) -> dict[str, Floats]:
    """Train the model `start` by SGD on the local rows, and return its weights times the row count,
    for federated averaging.

    The weights are averaged over the second half of the SGD updates.
    """
    weights = start.get("weights") or learner_of(task).initial(task)
    control = gossip_sgd.zero_control_variate(task)
    iterates = []
    for update in range(step * LOCAL_UPDATES, (step + 1) * LOCAL_UPDATES):
        weights = gossip_sgd.train(
            task, rows, start["statistics"], weights, control, update, update
        )
        iterates.append(weights)
    return {
        name: rows.weights.sum()
        * np.mean([each[name] for each in iterates[LOCAL_UPDATES // 2 :]], axis=0)
        for name in weights
    }

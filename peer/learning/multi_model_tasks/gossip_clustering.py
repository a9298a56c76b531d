"""The search for clusters in an open task, in four rounds of gossip averaging (SPEC 17.2).

    step 0   Devices average the statistics of a linear proxy model.
    step 1   They hash their signatures into buckets. Ward clustering of the buckets yields nested
             candidate partitions.
    step 2   They average the proxy statistics of each candidate cluster.
    step 3   They average the validation losses of the partitions, and one is chosen.

A device then contributes to the cluster whose proxy fits its rows best, as in IFCA (Ghosh et al.
2020). That choice stays in force while a later search runs. The proxy is ridge regression or LDA,
whose statistics are additive, so a merged cluster needs no further round.

A proxy is used because a gossip epoch is far slower than a secure sum.
"""

from __future__ import annotations

from dataclasses import replace
from functools import lru_cache
from typing import Final

import numpy as np

from protocol.cards.multi_model_tasks import get_min_cluster_size, list_target_tasks
from protocol.cards.tasks import Task
from protocol.model_registry import KINDS
from protocol.tensors import Arrays

from ..encoded_dataset import Rows
from ..fitted_models import Model
from ..learners.layers import draw_uniform
from ..local_statistics import compute_statistics
from ..models.base import Shapes
from ..stats.pooled_moments import zero_small_variances
from ..stats.sufficient_statistics import Floats, estimate_peer_count
from . import cluster_criteria as criteria
from .multi_target import select_target
from .parameter_packing import MIN_MEAN_ROWS, Submodel, count_values, flatten_parts, unflatten_parts
from .ward_clustering import Cluster, build_hierarchy

SEARCH_STEPS: Final = 4

DIMENSIONS: Final = 16
"""Length of a signature after random projection."""

HASH_BITS: Final = 7
"""Number of random hyperplanes that assign a signature to a bucket. Devices in one bucket tend to
be similar.
"""

MAX_BUCKETS: Final = 40
"""Number of buckets that are clustered, fullest first. Ward clustering takes cubic time and runs in
the daemon's event loop.
"""


@lru_cache(maxsize=32)
def _list_proxy_tasks(task: Task) -> tuple[Task, ...]:
    pairs = (
        (each, "lda" if each.is_classification else "ridge") for each in list_target_tasks(task)
    )
    return tuple(
        replace(each, model=model, alpha=KINDS[model].alpha, settings=None) for each, model in pairs
    )


def _get_summary_shape(task: Task) -> tuple[int, int]:
    """Return the shape of the array that holds one row of sufficient statistics for each cluster of
    devices.
    """
    proxies = _list_proxy_tasks(task)
    return task.clusters or 1, count_values(proxies) + 3 * (len(task.columns) + len(proxies))


def list_parameter_shapes(task: Task) -> Shapes:
    """Return the names and shapes of the global arrays from which each round of device clustering
    starts.

    `centres` holds the centroids of the smallest candidate clusters, and `levels[i, k]` the 1-based
    cluster that contains candidate k in clustering i. `candidates` and `chosen` hold the sufficient
    statistics of the candidate and the adopted clusters. Unused entries are 0.
    """
    count, _ = summaries = _get_summary_shape(task)
    return {
        "centres": (count, DIMENSIONS),
        "levels": (count, count),
        "candidates": summaries,
        "chosen": summaries,
    }


def list_input_shapes(task: Task) -> Shapes:
    """Return the shapes of the arrays that devices average by gossip in order to find clusters."""
    count, _ = summaries = _get_summary_shape(task)
    return {
        "buckets": (2**HASH_BITS, 1 + DIMENSIONS),
        "summaries": summaries,
        "gains": (3, count, count, 2),
    }


def compute_search_inputs(task: Task, rows: Rows, given: Arrays) -> dict[str, Floats]:
    """Compute this device's arrays for one gossip round of device clustering, from its rows and the
    round's shared parameters `given`.
    """
    inputs, leaf = {name: np.zeros(shape) for name, shape in list_input_shapes(task).items()}, 0
    fitting, validation = criteria.split_validation_rows(task, rows)
    if overall := _fit_proxies(task, total := given["candidates"].sum(axis=0)):
        scales = _compute_scales(task, total, overall)
        signature = criteria.compute_signature(overall, fitting, scales)
        position = signature @ draw_uniform(0, "cluster axes", (len(signature), DIMENSIONS))
        sides = (
            np.append(position, 1.0)
            @ draw_uniform(0, "cluster buckets", (DIMENSIONS + 1, HASH_BITS))
            > 0.0
        )
        inputs["buckets"][sides @ 2 ** np.arange(HASH_BITS)] = [1.0, *position]
        distances = np.square(given["centres"] - position).sum(axis=1)
        is_occupied = given["levels"][0] > 0.0
        leaf = int(np.argmin(np.where(is_occupied, distances, np.inf)))
        if validation and given["step"] == SEARCH_STEPS - 1:
            summaries = [(level == level[leaf]) @ given["candidates"] for level in given["levels"]]
            losses = np.stack(
                [_validate(task, summary, overall, validation, scales) for summary in summaries],
                axis=1,
            )
            inputs["gains"] = _sum_powers(losses[:, :, None] - losses[:, None], validation.weights)
    inputs["summaries"][leaf] = _summarize(task, fitting)
    return inputs


def advance_search(task: Task, statistics: Arrays) -> dict[str, Floats]:
    """Return the updated parameters for the next round of device clustering, given this round's
    converged average `statistics`.
    """
    peers = estimate_peer_count(statistics) or 1.0
    if statistics["step"] == 1:
        return _propose_partitions(task, statistics["buckets"] * peers)
    if statistics["step"] != SEARCH_STEPS - 1:
        return {"candidates": statistics["summaries"]}
    levels, best = statistics["levels"], 0
    for level in np.flatnonzero(levels.max(axis=1) > 1.0).tolist():
        if not task.prunes_clusters or criteria.is_split_useful(
            _derive_moments(statistics["gains"][:, best, level] * peers)
        ):
            best = level
    membership = levels[best] == np.arange(1, len(levels) + 1)[:, None]
    return {"chosen": membership @ statistics["candidates"] * (best > 0)}


def assign_cluster(task: Task, rows: Rows, given: Arrays) -> int:
    """Return the 1-based number of the device cluster whose models best fit the local rows, or 0 if
    there are no clusters.
    """
    overall = _fit_proxies(task, given["chosen"].sum(axis=0))
    clusters = {
        k + 1: overall | models
        for k, summary in enumerate(given["chosen"])
        if (models := _fit_proxies(task, summary))
    }
    return criteria.choose_cluster(clusters, rows) if clusters else 0


def _propose_partitions(task: Task, buckets: Floats) -> dict[str, Floats]:
    state = {name: np.zeros(list_parameter_shapes(task)[name]) for name in ("centres", "levels")}
    fullest = [
        k
        for k in np.argsort(-buckets[:, 0].round(), kind="stable")[:MAX_BUCKETS].tolist()
        if buckets[k, 0] > 0.5
    ]
    cells = []
    for k in fullest:
        centre = buckets[k, 1:] / buckets[k, 0]
        cells.append(Cluster(frozenset([k]), round(buckets[k, 0]), tuple(centre.tolist())))
    if sum(cell.devices for cell in cells) >= get_min_cluster_size(task):
        levels = build_hierarchy(cells, task.clusters or 1, get_min_cluster_size(task))
        for k, leaf in enumerate(levels[-1]):
            state["centres"][k] = leaf.centre
            state["levels"][: len(levels), k] = [
                1 + [leaf.cells <= each.cells for each in level].index(True) for level in levels
            ]
    return state


def _summarize(task: Task, rows: Rows) -> Floats:
    proxies = _list_proxy_tasks(task)
    parts = {
        k: {"statistics": compute_statistics(each, select_target(task, rows, k))}
        for k, each in enumerate(proxies)
    }
    return np.append(
        flatten_parts(proxies, parts),
        _sum_powers(np.column_stack([rows.X, criteria.get_labels(rows)]), rows.weights),
    )


def _fit_proxies(task: Task, summary: Floats) -> dict[int, Model]:
    proxies = _list_proxy_tasks(task)
    parts = enumerate(unflatten_parts(proxies, summary))
    return {
        k: Submodel(1, each).fit(proxies[k])
        for k, each in parts
        if each["statistics"]["rows"] > MIN_MEAN_ROWS
    }


def _compute_scales(
    task: Task, summary: Floats, models: criteria.TargetModels
) -> criteria.PooledScales:
    (_, mean, deviation) = _derive_moments(
        summary[count_values(_list_proxy_tasks(task)) :].reshape(3, -1)
    )
    width = len(task.columns)
    errors = {
        k: 0.5 if model.task.is_classification else float(deviation[width + k])
        for k, model in models.items()
    }
    return criteria.PooledScales(mean[:width], deviation[:width], errors)


def _validate(
    task: Task,
    summary: Floats,
    overall: dict[int, Model],
    rows: Rows,
    scales: criteria.PooledScales,
) -> Floats:
    centroid = scales.standardize(_compute_scales(task, summary, {}).mean)
    return criteria.compute_validation_losses(
        overall | _fit_proxies(task, summary), centroid, rows, scales
    )


def _sum_powers(values: Floats, weights: Floats) -> Floats:
    """Return the weighted count, sum and sum of squares of the non-missing values along the first
    axis.
    """
    present = np.nan_to_num(values)
    return np.stack(
        [np.tensordot(weights, each, 1) for each in (~np.isnan(values), present, present**2)]
    )


def _derive_moments(power_sums: Floats) -> Floats:
    """Convert counts, sums and sums of squares to counts, means and standard deviations. The mean
    of no values is NaN.
    """
    mean, square = power_sums[1:] / np.where(power_sums[0] > MIN_MEAN_ROWS, power_sums[0], np.nan)
    return np.stack(
        [power_sums[0], mean, np.sqrt(zero_small_variances(square - mean**2, np.abs(square)))]
    )

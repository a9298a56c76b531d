"""FedAvg (McMahan 2017) and SCAFFOLD (Karimireddy 2020, option II), with the model and the
availability of a scenario's peers.

The rounds are spread evenly over the run. Each includes the peers that could reach a server at that
time, with the rows that they hold then, and weights them by their row counts. A client uploads its
weights once per round, in single precision.
"""

from __future__ import annotations

from collections.abc import Sequence
from statistics import fmean
from typing import Final

import numpy as np

from peer.learning.encoded_dataset import Rows

from ..experiments.local_training import Array, BuiltinTraining, LocalTraining, has_diverged
from ..sim.inputs_and_results import Fault, World

UNAVAILABLE_FAULTS: Final = (
    "crash",
    "restart",
    "stop",
    "leave",
    "full_disk",
    "partition",
    "one_way",
    "clog",
)
"""The fault kinds during which a peer could not send an update to a server."""

AVAILABILITY_SAMPLES: Final = 100
"""The number of times at which the share of available peers is measured."""

LearningCurve = tuple[tuple[int, int, float], ...]
"""A learning curve, as (round, bytes sent per peer, score) points."""

Cohort = dict[int, Rows]
"""The clients of one round, as the rows of each peer."""

Tests = dict[int, Rows]
"""The test rows on which a baseline is scored, by peer."""


def schedule_cohorts(world: World, updates: float, seconds: float) -> list[Cohort]:
    """Return the clients of each round, with enough rounds for the average peer to make `updates`
    local updates in `seconds`.
    """
    available = fmean(map(len, _list_cohorts(world, AVAILABILITY_SAMPLES, seconds)))
    if not available:
        return []
    n_clients = sum(plan.rows is not None for plan in world.peers)
    return _list_cohorts(world, max(round(updates * n_clients / available), 1), seconds)


def run_fedavg(training: LocalTraining, world: World, cohorts: Sequence[Cohort]) -> LearningCurve:
    """Run FedAvg and return its learning curve, which is empty if training diverges."""
    weights = training.initial
    tests = select_tests(training, world, range(len(world.peers)))
    scores = []
    for number, cohort in enumerate(cohorts, 1):
        if cohort:
            weights = _average(training.train(weights, cohort, number), cohort)
        if has_diverged(weights):
            return ()
        scores.append(score_on_tests(training, weights, tests))
    return _build_curve(world, cohorts, scores, 4 * weights.size)


def run_scaffold(
    training: BuiltinTraining, world: World, cohorts: Sequence[Cohort]
) -> LearningCurve:
    """Run SCAFFOLD and return its learning curve, which is empty if training diverges. Absent
    clients keep their control variates.
    """
    weights = training.initial
    controls = np.zeros((len(world.peers), weights.size))
    known: Cohort = {}
    tests = select_tests(training, world, range(len(world.peers)))
    scores = []
    for number, cohort in enumerate(cohorts, 1):
        if cohort:
            known |= cohort
            corrections = controls[list(cohort)] - _average(controls[list(known)], known)
            trained, gradients = training.train_with_corrections(
                weights, cohort, number, corrections
            )
            controls[list(cohort)] = gradients
            weights = _average(trained, cohort)
        if has_diverged(weights):
            return ()
        scores.append(score_on_tests(training, weights, tests))
    # A client also uploads its control variate, which is as large as the weights.
    return _build_curve(world, cohorts, scores, 8 * weights.size)


def select_tests(training: LocalTraining, world: World, peers: Sequence[int]) -> Tests:
    """Return the test rows of `peers`, or only of the first if all would get the same score."""
    tests = {peer: rows for peer in peers if (rows := world.peers[peer].test) is not None}
    return tests or dict.fromkeys(peers if training.scores_by_peer else peers[:1], world.test)


def score_on_tests(training: LocalTraining, weights: Array, tests: Tests) -> float:
    """Return the mean score of one model over some peers' test rows."""
    return round(
        fmean(training.score(weights, rows, peer).value for peer, rows in tests.items()), 9
    )


def _average(vectors: Array, cohort: Cohort) -> Array:
    return np.asarray(np.average(vectors, axis=0, weights=[len(rows) for rows in cohort.values()]))


def _build_curve(
    world: World, cohorts: Sequence[Cohort], scores: Sequence[float], upload_bytes: int
) -> LearningCurve:
    if not np.isfinite(scores).all():
        return ()
    n_clients = sum(plan.rows is not None for plan in world.peers)
    uploads = np.cumsum([len(cohort) for cohort in cohorts]).tolist()
    return tuple(
        (k + 1, uploads[k] * upload_bytes // n_clients, score) for k, score in enumerate(scores)
    )


def _list_cohorts(world: World, count: int, seconds: float) -> list[Cohort]:
    return [_find_cohort(world, (k + 0.5) * seconds / count) for k in range(count)]


def _find_cohort(world: World, at: float) -> Cohort:
    rows = {
        peer: plan.rows
        for peer, plan in enumerate(world.peers)
        if plan.rows is not None and plan.joins_at <= at
    }
    absent: set[int] = set()
    for fault in world.faults:
        if fault.at > at:
            continue
        absent |= _list_unavailable(fault, at, len(world.peers))
        if fault.kind == "rows_change":
            rows |= {peer: _change_rows(rows[peer], fault) for peer in fault.peers if peer in rows}
    return {
        peer: own for peer, own in rows.items() if peer not in absent and len(own) >= world.min_rows
    }


def _list_unavailable(fault: Fault, at: float, n_peers: int) -> set[int]:
    # A fault without an end is permanent, except that a restart is then immediate.
    is_over = fault.kind == "restart" if fault.until is None else fault.until <= at
    if is_over or fault.kind not in UNAVAILABLE_FAULTS:
        return set()
    if fault.kind == "partition" and 2 * len(fault.peers) > n_peers:
        return set(range(n_peers)).difference(fault.peers)  # The server is on the larger side.
    return set(fault.peers)


def _change_rows(rows: Rows, fault: Fault) -> Rows:
    if fault.rows is not None:
        return fault.rows
    share = 0.5 if fault.value is None else fault.value
    return rows.take(np.arange(max(round(len(rows) * share), 1)))

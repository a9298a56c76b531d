"""Vectorized gossip averaging for networks of 100,000 peers, which would take hours in
`sim/simulator.py`.

Only the arithmetic of an exchange is modelled: d = (x_b - x_a) / 2 is added on one side and
subtracted on the other, in the order given by `schedule.py`. There are no messages, latencies or
in-doubt exchanges. Replaying the simulator's exchanges reproduces its statistics bit for bit, and
an independent schedule gives the same convergence curve
(tests/benchmarks/vectorized/test_engine_matches_simulator.py).

Averaging is elementwise, so states are split into column slices that each run through all rounds.
One slice for 100,000 peers fits in the CPU cache, whereas complete states of 20 KB would exceed the
memory of many machines.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np

from peer.learning.encoded_dataset import Rows
from peer.learning.local_statistics import compute_statistics, layout
from peer.learning.stats.sufficient_statistics import Floats
from protocol.cards.tasks import Task
from protocol.tensors import Arrays

from .schedule import Peers, Round

SLICE_COLUMNS: Final = 16
"""The number of state columns processed together (two cache lines). This is a quarter faster than 8
or 32.
"""


@dataclass(frozen=True, slots=True, eq=False)
class AveragingHistory:
    """The history of an averaging run with N peers, recorded at the start and after each of R
    rounds.

    Attributes
    ----------
    exchanges : ndarray of shape (R + 1,)
        The mean cumulative number of exchanges per peer.
    error : ndarray of shape (R + 1, N)
        Each peer's distance from the pooled statistics: the Euclidean norm of the per-array errors
        |x - mean| / |mean|.
    watched : ndarray of shape (W,)
        The indices of the peers whose states were recorded.
    states : ndarray of shape (R + 1, W, P)
        The flattened states of the watched peers.
    """

    exchanges: Floats
    error: Floats
    watched: Peers
    states: Floats


def moments(task: Task, shares: Iterable[Rows], starter: int = 0) -> Floats:
    """Compute each peer's flattened sufficient statistics as an array of shape (n_peers, n_values).

    One column estimates the network size: it is 1 for the peer with index `starter` and 0
    elsewhere, so its mean is 1 / n_peers. Raise `ValueError` if the model merges any statistic by a
    rule other than the mean.
    """
    if other := [spec.name for spec in layout(task, "statistics").tensors if spec.rule != "mean"]:
        raise ValueError(
            f"{task.model} does not average its {other[0]}, and the vectorized engine supports only averaging"
        )
    own = np.array([flatten_statistics(task, compute_statistics(task, rows)) for rows in shares])
    own[starter, _compute_slices(task)["starter"]] = 1.0
    return own


def flatten_statistics(task: Task, statistics: Arrays) -> Floats:
    """Concatenate a task's named arrays of sufficient statistics into one vector, in the order in
    which the protocol serializes them.
    """
    return np.concatenate(
        [np.ravel(statistics[spec.name]) for spec in layout(task, "statistics").tensors]
    )


def unflatten_statistics(task: Task, vector: Floats) -> dict[str, Floats]:
    """Split a flat vector into the named arrays that `peer.learning.models.fit` expects."""
    return {
        spec.name: vector[_compute_slices(task)[spec.name]].reshape(spec.shape)
        for spec in layout(task, "statistics").tensors
    }


def average(task: Task, own: Floats, rounds: Sequence[Round], watched: Peers) -> AveragingHistory:
    """Run gossip averaging from the local statistics `own`, of shape (n_peers, n_values), and
    return the history.

    Errors are recorded for all peers, and complete states only for the peers in `watched`.
    """
    scale = _compute_error_scale(task, own)
    squares = np.zeros((len(rounds) + 1, len(own)))
    states = np.empty((len(rounds) + 1, len(watched), own.shape[1]))
    for start in range(0, own.shape[1], SLICE_COLUMNS):
        columns = slice(start, start + SLICE_COLUMNS)
        initial = np.ascontiguousarray(own[:, columns])
        mean, x = initial.mean(0), initial.copy()
        for number in range(len(rounds) + 1):
            if number:
                _apply_round(x, initial, rounds[number - 1])
            squares[number] += np.square((x - mean) * scale[columns]).sum(1)
            states[number, :, columns] = x[watched]
    done = np.cumsum([0] + [2 * sum(len(layer.a) for layer in layers) for layers in rounds])
    return AveragingHistory(done / len(own), np.sqrt(squares), watched, states)


def _apply_round(x: Floats, own: Floats, layers: Round) -> None:
    for layer in layers:
        if len(layer.restart):
            x[layer.restart] = own[layer.restart]
        state_a, state_b = x[layer.a], x[layer.b]
        delta = 0.5 * (state_b - state_a)
        x[layer.a] = state_a + delta
        x[layer.b] = state_b - delta


def _compute_slices(task: Task) -> dict[str, slice]:
    return {spec.name: slice(start, end) for spec, start, end in layout(task, "statistics").pieces}


def _compute_error_scale(task: Task, own: Floats) -> Floats:
    """Return the factors that convert absolute errors in a flattened statistics vector to relative
    errors.

    Each statistic's factor is 1 / the norm of its mean over all peers. It is 0 for a zero mean and
    for the network size estimate.
    """
    mean, scale = own.mean(0), np.zeros(own.shape[1])
    for name, columns in _compute_slices(task).items():
        length = float(np.linalg.norm(mean[columns]))
        scale[columns] = 0.0 if name == "starter" or length == 0.0 else 1.0 / length
    return scale

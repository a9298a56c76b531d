"""Baselines for a scenario, computed on the same data partition and with the same amount of local work.

    alone      The mean score of models that each peer trains on its own data only.
    pooled     The score of a centralised model trained on all training data, which is the target to reach.
    fedavg     Server-based federated averaging, weighted by row count, with full participation (McMahan 2017).
    scaffold   FedAvg with server and client control variates (Karimireddy 2020, option II).
    best       With the sites partition: the mean score of each site's choice among its local, personalized and pooled models.

One server round corresponds to one gossip exchange. Each client uses the step count, batch size and learning rate schedule of
`peer/learning/training/gossip_sgd.py` and uploads its weights once, as f32.

For a model fitted from sufficient statistics, a server could match `pooled` in one round. FedAvg and SCAFFOLD therefore train logistic
regression (linear regression for ridge), as is usual in practice. They receive the pooled feature scaling at no cost.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from statistics import fmean
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from peer.learning.encoded_dataset import Rows
from peer.learning.fitted_models import Model
from peer.learning.local_statistics import compute_statistics
from peer.learning.model_selection import ModelVariants
from peer.learning.stats.pooled_moments import compute_scaling
from peer.learning.training.gossip_sgd import BATCH, DECAY_UPDATES, RATE, STEPS, softmax, standardize
from peer.worker.jobs import fit_local_model
from protocol.tasks import Target, Task

from . import forecasts, heterogeneous_data
from .datasets import concatenate_rows
from .scenario import Cell, Split, derive_rng, partition_dataset

Floats = NDArray[np.float64]

MAX_ROUNDS: Final = 320
"""The maximum number of server rounds. No measured learning curve improved by more than its noise after this point."""

PENALTY: Final = 1e-3
"""The L2 penalty of the server baselines for tasks other than logistic regression. It equals the default for a logistic task."""

REGRESSION_RATE: Final = 0.03
"""The initial learning rate for regression. It is lower because squared error has larger gradients than log loss."""

LearningCurve = tuple[tuple[int, int, float], ...]
"""A learning curve, as (round, bytes sent per peer, score) points."""


@dataclass(frozen=True, slots=True)
class Baselines:
    """The baseline results for one experiment configuration and seed.

    `scores` maps baseline names to final scores, as in result.json. `each` holds the local baseline score of every peer (None for a peer
    without data), and `courses` the learning curves of FedAvg and SCAFFOLD.
    """

    scores: Mapping[str, float]
    each: tuple[float | None, ...]
    courses: Mapping[str, LearningCurve] = field(default_factory=dict)


def compute_baselines(cell: Cell, seed: int, exchanges: float) -> Baselines:
    """Compute the local, centralised, FedAvg and SCAFFOLD baselines for one experiment configuration and seed.

    FedAvg and SCAFFOLD run one round for each of the `exchanges` that a peer made in the gossip run. They are skipped for unsupervised
    tasks and under secure aggregation. A model without a score has no baselines.
    """
    data_split, rounds = partition_dataset(cell, seed), min(max(round(exchanges), 1), MAX_ROUNDS)
    if data_split.dataset.task.forecast is not None:
        return Baselines(*forecasts.score_baselines(data_split.dataset))
    if data_split.dataset.task.metric is None:
        return Baselines({}, (None,) * len(data_split.shares))
    if cell.data.partition in heterogeneous_data.PARTITIONS:
        alone, oracle = heterogeneous_data.score_alone(data_split.dataset), heterogeneous_data.score_oracle(data_split.dataset)
        return Baselines({"alone": round(fmean(alone), 9), "pooled": round(oracle, 9)}, alone)
    each = score_local_baselines(data_split)
    local_scores = [score for score in each if score is not None]
    courses = {
        name: run_server_baseline(data_split, rounds, derive_rng(seed, name), is_controlled=name == "scaffold")
        for name in ("fedavg", "scaffold")
        if data_split.dataset.task.has_target and cell.protocol.privacy == "open"
    }
    last = {name: course[-1][2] for name, course in courses.items()}
    if data_split.dataset.site_tests and data_split.dataset.task.has_target:
        last["best"] = score_best_per_site(data_split)
    return Baselines(
        {"alone": round(sum(local_scores) / len(local_scores), 9), "pooled": score_pooled_baseline(data_split), **last}, each, courses
    )


def score_local_baselines(data_split: Split) -> tuple[float | None, ...]:
    """Return each peer's test score when it trains on its own data only, or None for a peer without data."""
    dataset = data_split.dataset
    return tuple(
        None if rows is None else round(fit_local_model(dataset.task, rows).score(dataset.get_test_rows(k)), 9)
        for k, rows in enumerate(data_split.shares)
    )


def score_pooled_baseline(data_split: Split) -> float:
    """Return the test score of a centralised model trained on all peers' data. With per-site test sets, return the mean score."""
    return round(fmean(map(_fit_pooled(data_split).score, data_split.dataset.site_tests or [data_split.dataset.test])), 9)


def score_best_per_site(data_split: Split) -> float:
    """Return the mean test score when each site selects its local, personalized or centralised model by cross-validation."""
    pooled, fit_local = _fit_pooled(data_split), partial(fit_local_model, data_split.dataset.task)
    sites = zip(data_split.shares, data_split.dataset.site_tests, strict=True)
    return round(fmean(ModelVariants(pooled, train, fit_local).get("best").score(test) for train, test in sites if train), 9)


def _fit_pooled(data_split: Split) -> Model:
    return fit_local_model(data_split.dataset.task, concatenate_rows([rows for rows in data_split.shares if rows is not None]))


def run_server_baseline(data_split: Split, rounds: int, rng: np.random.Generator, *, is_controlled: bool) -> LearningCurve:
    """Run FedAvg, or SCAFFOLD if `is_controlled` is true, and return the learning curve."""
    client_rows = [rows for rows in data_split.shares if rows is not None]
    clients = _ClientBatch(data_split.dataset.task, client_rows, data_split.dataset.test)
    server = np.zeros(clients.shape)
    controls, server_control = np.zeros((len(client_rows), *clients.shape)), np.zeros(clients.shape)
    curve = []
    ends = np.cumsum([len(test) for test in data_split.dataset.site_tests or [data_split.dataset.test]]).tolist()
    sites = [slice(start, end) for start, end in zip([0, *ends], ends, strict=False)]
    for n in range(rounds):
        rate = clients.rate / np.sqrt(1.0 + n / DECAY_UPDATES)
        after = clients.train(server, controls - server_control, rate, rng)
        moved = server - after
        if is_controlled:
            controls = controls - server_control + moved / (rate * STEPS)
            server_control = np.tensordot(clients.share, controls, 1)
        server = np.tensordot(clients.share, after, 1)
        # SCAFFOLD uploads a control variate of the same size as the weights.
        sent = (n + 1) * server.size * 4 * (1 + is_controlled)
        curve.append((n + 1, sent, round(fmean(clients.score(server, site) for site in sites), 9)))
    return tuple(curve)


class _ClientBatch:
    """The data of all clients in one array, so that SGD steps can be vectorized across clients.

    Weights have shape (d + 1, K), with the intercept in the last row.
    """

    def __init__(self, task: Task, client_rows: list[Rows], test: Rows) -> None:
        rows = concatenate_rows(client_rows)
        self._is_regression = not task.is_classification
        if self._is_regression:
            mean, deviation = rows.y.mean(), rows.y.std() or 1.0
            target = ((rows.y - mean) / deviation)[:, None]
            self._truth: NDArray[Any] = (test.y - mean) / deviation
        else:
            target = np.eye(len(task.target.classes))[rows.y]
            self._truth = test.y
        scale = compute_scaling(*_compute_scaling_inputs(task, rows))
        x = standardize(scale, rows.X)
        self._x = np.hstack([x, np.ones((len(x), 1))])
        self._test = np.hstack([standardize(scale, test.X), np.ones((len(test), 1))])
        self._target = target
        self._sizes = np.array([len(r) for r in client_rows])
        self._starts = np.concatenate([[0], np.cumsum(self._sizes)[:-1]])
        self.share = self._sizes / self._sizes.sum()
        self.shape = (self._x.shape[1], target.shape[1])
        self.rate = REGRESSION_RATE if self._is_regression else RATE
        self._penalty = np.full(self.shape, task.alpha if task.model == "logistic" else PENALTY)
        self._penalty[-1] = 0.0

    def train(self, start: Floats, control: Floats, rate: float, rng: np.random.Generator) -> Floats:
        """Run one round of local SGD on every client from the global weights `start`.

        Return weights of shape (clients, features + 1, outputs).
        """
        w = np.broadcast_to(start, control.shape).copy()
        draws = rng.random((STEPS, len(self._sizes), BATCH))
        for draw in draws:
            batch = self._starts[:, None] + (draw * self._sizes[:, None]).astype(np.intp)
            x = self._x[batch]
            error = (self._predict(x @ w) - self._target[batch]) / BATCH
            w -= rate * (x.transpose(0, 2, 1) @ error + self._penalty * w - control)
        return w

    def score(self, w: Floats, rows: slice) -> float:
        """Return the accuracy or R² of the weights `w` on a range of the test rows."""
        outputs, truth = self._test[rows] @ w, self._truth[rows]
        if not self._is_regression:
            return float((outputs.argmax(axis=1) == truth).mean())
        total_squares = np.square(truth - truth.mean()).sum()
        return float(1.0 - np.square(truth - outputs[:, 0]).sum() / total_squares) if total_squares else 0.0

    def _predict(self, logits: Floats) -> Floats:
        if self._is_regression:
            return logits
        peers, rows, classes = logits.shape
        return softmax(logits.reshape(-1, classes)).reshape(peers, rows, classes)


def _compute_scaling_inputs(task: Task, rows: Rows) -> tuple[Task, dict[str, Floats]]:
    """Return the (task, sufficient statistics) pair from which the baselines compute how to standardize the features of `rows`.

    The returned task is a logistic regression stand-in for `task`, so that every model is standardized in the same way.
    """
    if task.is_classification:
        as_logistic = replace(task, model="logistic", settings=None)
        return as_logistic, compute_statistics(as_logistic, rows)
    as_logistic = replace(task, model="logistic", settings=None, target=Target(task.target.name, ("low", "high")))
    return as_logistic, compute_statistics(as_logistic, Rows(rows.X, np.zeros(len(rows), dtype=np.int64)))

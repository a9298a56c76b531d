"""Tests that gossip SGD converges to the pooled model for every learner and tolerates rescaling."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import numpy as np
import pytest
from sklearn import datasets
from sklearn.linear_model import LogisticRegression
from sklearn.model_selection import train_test_split
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import StandardScaler

from peer.learning.encoded_dataset import Rows
from peer.learning.fitted_models import Classifier
from peer.learning.learners.layers import standardize
from peer.learning.learners.losses import softmax
from peer.learning.local_statistics import compute_statistics, layout
from peer.learning.models import fit, learner_of
from peer.learning.stats.pooled_moments import compute_scaling
from peer.learning.training import gossip_sgd
from peer.learning.training.local_baseline import fit_local_baseline
from protocol.cards.tasks import Column, Task
from protocol.tensors import decode, encode


class Peers:
    """In-process peers that exchange int8 weights atomically in random pairs."""

    def __init__(
        self, task: Task, parts: list[Rows], statistics: Mapping[str, Any], seed: int
    ) -> None:
        self.task, self.parts, self.statistics = task, parts, statistics
        self.random = np.random.default_rng(seed)
        self.manifest = layout(task, "weights")
        self.weights, self.average = (
            [gossip_sgd.initial_weights(task) for _ in parts] for _ in range(2)
        )
        self.control = [gossip_sgd.zero_control_variate(task) for _ in parts]

    def turn(self, number: int, loss: float = 0.0) -> None:
        seeds = self.random.integers(0, 2**62, (2, len(self.parts))).tolist()
        for i, rows in enumerate(self.parts):
            given = self.statistics, self.weights[i], self.control[i]
            self.weights[i] = gossip_sgd.train(self.task, rows, *given, seeds[0][i], number)
        sent = [
            decode(self.manifest, encode(self.manifest, w, "int8", s), "int8")
            for w, s in zip(self.weights, seeds[1], strict=True)
        ]
        order = self.random.permutation(len(self.parts))
        for a, b in zip(order[::2], order[1::2], strict=False):
            if self.random.random() >= loss:
                self._move(a, b, sent)
                self._move(b, a, sent)

    def _move(self, i: int, j: int, sent: list[dict[str, Any]]) -> None:
        share = len(self.parts[j]) / (len(self.parts[i]) + len(self.parts[j]))
        delta = {n: share * (sent[j][n] - sent[i][n]) for n in sent[i]}
        gains = gossip_sgd.gains(self.task)
        self.weights[i] = {n: self.weights[i][n] + delta[n] for n in delta}
        self.control[i] = {n: self.control[i][n] + gains[n] * delta[n] for n in delta}
        self.average[i] = gossip_sgd.update_average(self.average[i], self.weights[i])

    def scores(self, test: Rows) -> list[float]:
        return [fit(self.task, self.statistics, w).score(test) for w in self.average]


def logistic(
    make_task: Any, X: Any, y: Any, alpha: float = 1e-3, gappy: tuple[int, ...] = ()
) -> Task:
    columns = [Column(f"x{j}", j in gappy) for j in range(X.shape[1])]
    return make_task(
        columns=columns,
        classes=[str(k) for k in range(int(y.max()) + 1)],
        model="logistic",
        alpha=alpha,
    )


def partition_dirichlet(y: Any, peers: int, seed: int) -> list[Any]:
    """Partition each class or target decile by Dirichlet(0.1), giving every peer at least two
    rows.
    """
    if y.dtype.kind == "f":
        y = np.searchsorted(np.quantile(y, np.arange(0.1, 1.0, 0.1)), y)
    random, parts = np.random.default_rng(seed), [[] for _ in range(peers)]
    for k in np.unique(y):
        rows, shares = (
            random.permutation(np.flatnonzero(y == k)),
            random.dirichlet(np.full(peers, 0.1)),
        )
        for part, some in zip(
            parts, np.split(rows, (np.cumsum(shares)[:-1] * len(rows)).astype(int)), strict=True
        ):
            part.extend(some)
    while len(smallest := min(parts, key=len)) < 2:
        smallest.append(max(parts, key=len).pop())
    return [np.array(p) for p in parts]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "peers", "loss"), [("digits", 3, 0.0), ("breast_cancer", 6, 0.0), ("wine", 4, 0.2)]
)
@pytest.mark.slow
def test_non_iid_peers_stay_within_one_point_of_pooled_accuracy(make_task, name, peers, loss):
    X, y = getattr(datasets, f"load_{name}")(return_X_y=True)
    X, test_X, y, test_y = train_test_split(X, y, test_size=0.25, random_state=1001, stratify=y)
    task, test = logistic(make_task, X, y), Rows(test_X, test_y)
    statistics = compute_statistics(task, Rows(X, y))
    pooled = (
        make_pipeline(StandardScaler(), LogisticRegression(max_iter=5000))
        .fit(X, y)
        .score(test_X, test_y)
    )
    group = Peers(
        task, [Rows(X[p], y[p]) for p in partition_dirichlet(y, peers, 2001)], statistics, 1
    )
    for number in range(320):
        group.turn(number, loss)
        if number + 1 in (160, 240, 320):
            assert np.mean(group.scores(test)) >= pooled - 0.0101, number
            assert min(group.scores(test)) >= pooled - 0.025, number
    rows = np.array([len(p) for p in group.parts])
    residue = sum(n * h["coef"] for n, h in zip(rows, group.control, strict=True)) / rows.sum()
    assert np.abs(residue).max() < 1e-9


def make_dataset(model: str) -> tuple[Any, Any]:
    """Return a dataset suited to the model."""
    if model == "poisson":
        random = np.random.default_rng(7)
        X = random.normal(size=(900, 8))
        return X, random.poisson(np.exp(0.7 + 0.35 * X @ random.normal(size=8))).astype(float)
    if model == "mlp-regressor":
        return datasets.make_friedman1(900, 6, noise=0.5, random_state=7)
    return (
        datasets.load_diabetes(return_X_y=True)
        if model == "linear-sgd"
        else datasets.load_wine(return_X_y=True)
    )


@pytest.mark.slow
@pytest.mark.parametrize(
    ("model", "solver", "turns", "above"),
    [
        ("linear-sgd", None, 120, 0.005),
        ("poisson", None, 60, 0.005),
        ("svm", None, 160, 0.02),
        ("mlp-classifier", None, 80, 0.05),
        ("mlp-regressor", None, 80, 0.05),
        ("mlp-classifier", "adam", 80, 0.05),
        ("mlp-regressor", "adam", 80, 0.05),
    ],
)
@pytest.mark.slow
def test_every_learner_approaches_pooled_loss_on_non_iid_data(
    make_task, model, solver, turns, above
):
    """The mean loss across peers may exceed the pooled loss by `above`, and the worst peer's by
    twice that.
    """
    X, y = make_dataset(model)
    classes = [str(k) for k in range(int(y.max()) + 1)] if y.dtype.kind == "i" else []
    settings = {"hidden": (16,), "solver": solver} if model.startswith("mlp") else {}
    task = make_task(
        columns=[Column(f"x{j}", False) for j in range(X.shape[1])],
        classes=classes,
        model=model,
        alpha=1e-2,
        **settings,
    )
    statistics = compute_statistics(task, Rows(X, y))
    x, target = (
        standardize(compute_scaling(task, statistics), X),
        learner_of(task).loss.target(task, statistics, y),
    )

    def loss(weights: Mapping[str, Any]) -> float:
        return learner_of(task).value_and_gradient(task, weights, x, target)[0]

    group = Peers(task, [Rows(X[p], y[p]) for p in partition_dirichlet(y, 8, 2001)], statistics, 1)
    for number in range(turns):
        group.turn(number)
    pooled, losses = (
        loss(fit_local_baseline(task, Rows(X, y), statistics)),
        [loss(w) for w in group.average],
    )
    assert np.mean(losses) < pooled + above
    assert max(losses) < pooled + 2 * above
    assert pooled < 0.8 * loss(gossip_sgd.initial_weights(task))
    rows = np.array([len(p) for p in group.parts])
    for name in group.control[0]:
        assert (
            np.abs(
                sum(n * h[name] for n, h in zip(rows, group.control, strict=True)) / rows.sum()
            ).max()
            < 1e-9
        ), name


def test_sampling_is_proportional_to_weights(make_task):
    X = np.arange(3.0)[:, None]
    drawn = gossip_sgd.sample_batches(
        Rows(X, np.zeros(3), weight=np.array([0.0, 3.0, 1.0])), 500, 7
    )
    assert drawn.shape == (500, gossip_sgd.BATCH)
    shares = np.bincount(drawn.ravel(), minlength=3) / drawn.size
    np.testing.assert_allclose(shares, [0.0, 0.75, 0.25], atol=0.02)
    assert not np.array_equal(drawn, gossip_sgd.sample_batches(Rows(X, np.zeros(3)), 500, 7))


@pytest.mark.slow
def test_control_variates_improve_non_iid_accuracy(make_task):
    X, y = datasets.load_digits(return_X_y=True)
    X, test_X, y, test_y = train_test_split(X, y, test_size=0.25, random_state=1001, stratify=y)
    task, test = logistic(make_task, X, y), Rows(test_X, test_y)
    statistics = compute_statistics(task, Rows(X, y))
    scores = []
    for has_control in (True, False):
        group = Peers(
            task, [Rows(X[p], y[p]) for p in partition_dirichlet(y, 12, 2001)], statistics, 1
        )
        for number in range(80):
            group.turn(number)
            if not has_control:
                group.control = [gossip_sgd.zero_control_variate(task) for _ in group.parts]
        scores.append(np.mean(group.scores(test)))
    assert scores[0] > 0.95
    assert scores[1] < scores[0] - 0.01


def test_local_update_is_deterministic_given_seed(make_task):
    X, y = datasets.load_iris(return_X_y=True)
    task = logistic(make_task, X, y)
    given = (
        compute_statistics(task, Rows(X, y)),
        gossip_sgd.initial_weights(task),
        gossip_sgd.zero_control_variate(task),
    )
    one, again, other = (gossip_sgd.train(task, Rows(X, y), *given, seed, 0) for seed in (5, 5, 6))
    assert np.array_equal(one["coef"], again["coef"])
    assert not np.array_equal(one["coef"], other["coef"])
    assert not given[1]["coef"].any()


def test_control_variate_gain_uses_initial_rate(make_task):
    gains = gossip_sgd.gains(make_task(model="logistic"))
    np.testing.assert_allclose(
        gains["coef"], gossip_sgd.GAIN / (gossip_sgd.RATE * gossip_sgd.STEPS)
    )


@pytest.mark.parametrize("name", ["iris", "breast_cancer", "gaps"])
def test_local_baseline_matches_sklearn(make_task, name):
    X, y = (
        datasets.load_breast_cancer(return_X_y=True)
        if name == "breast_cancer"
        else datasets.load_iris(return_X_y=True)
    )
    if name == "gaps":
        X[np.random.default_rng(1).random(X.shape) < [0.2, 0, 0.4, 0]] = np.nan
    task = logistic(make_task, X, y, gappy=(0, 2) if name == "gaps" else ())
    rows = Rows(X, y)
    statistics = compute_statistics(task, rows)
    model = fit(task, statistics, fit_local_baseline(task, rows, statistics))
    x = standardize(compute_scaling(task, statistics), X)
    columns = 1 if len(task.target.classes) > 2 else 2
    reference = LogisticRegression(
        alpha=task.alpha * len(y) / columns, max_iter=10_000, tol=1e-8
    ).fit(x, y)
    assert isinstance(model, Classifier)
    np.testing.assert_allclose(model.predict_proba(X), reference.predict_proba(x), atol=1e-4)


def test_scaling_matches_pooled_imputed_data(make_task):
    X, y = datasets.load_iris(return_X_y=True)
    X[np.random.default_rng(1).random(X.shape) < [0.2, 0, 0.4, 0]] = np.nan
    X = np.column_stack([X, np.full(150, 0.3)])
    task = logistic(make_task, X, y, gappy=(0, 2))
    parts = [compute_statistics(task, Rows(X[i], y[i])) for i in np.array_split(np.arange(150), 7)]
    found = compute_scaling(task, {n: sum(p[n] for p in parts) / 7 for n in parts[0]})
    filled = np.where(np.isnan(X), np.nanmean(X, axis=0), X)
    np.testing.assert_allclose(found.mean, filled.mean(0))
    np.testing.assert_allclose(found.deviation[:4], filled.std(0)[:4])
    assert found.deviation[4] == found.factor[4] == 0.0
    x = standardize(found, X)
    assert np.square(x).sum(1).mean() == pytest.approx(16.0)


def test_rescaling_preserves_predictions_and_zero_sum(make_task):
    X, y = datasets.load_wine(return_X_y=True)
    task, random = logistic(make_task, X, y), np.random.default_rng(2)
    old, new = (
        compute_statistics(task, Rows(X[:100], y[:100])),
        compute_statistics(task, Rows(X[40:], y[40:])),
    )
    new["counts"] = old["counts"]
    weights = {n: random.normal(size=a.shape) for n, a in gossip_sgd.initial_weights(task).items()}
    restated = gossip_sgd.rescale_weights(task, weights, old, new)
    before, after = fit(task, old, weights), fit(task, new, restated)
    assert isinstance(before, Classifier)
    assert isinstance(after, Classifier)
    np.testing.assert_allclose(before.decision(X), after.decision(X), rtol=1e-9)
    corrections = [{n: random.normal(size=a.shape) for n, a in weights.items()} for _ in range(3)]
    corrections.append({n: -sum(c[n] for c in corrections) for n in weights})
    changed = [gossip_sgd.rescale_control(task, c, old, new) for c in corrections]
    for name in weights:
        np.testing.assert_allclose(sum(c[name] for c in changed), 0.0, atol=1e-9)


def test_rescaled_control_variate_matches_recomputed_gradient(make_task):
    X, y = datasets.load_iris(return_X_y=True)
    task = logistic(make_task, X, y, alpha=0.0)
    old, new = (
        compute_statistics(task, Rows(X[:90], y[:90])),
        compute_statistics(task, Rows(X[30:], y[30:])),
    )
    weights = {"coef": np.random.default_rng(1).normal(size=(4, 3)), "intercept": np.zeros(3)}

    def gradient(statistics: Mapping[str, Any], w: Mapping[str, Any]) -> dict[str, Any]:
        x = standardize(compute_scaling(task, statistics), X)
        error = softmax(x @ w["coef"] + w["intercept"]) - np.eye(3)[y]
        return {"coef": x.T @ error, "intercept": error.sum(0)}

    changed = gossip_sgd.rescale_control(task, gradient(old, weights), old, new)
    expected = gradient(new, gossip_sgd.rescale_weights(task, weights, old, new))
    for name in expected:
        np.testing.assert_allclose(changed[name], expected[name], rtol=1e-9, atol=1e-9)

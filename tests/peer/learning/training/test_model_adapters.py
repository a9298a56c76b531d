"""Tests of gossip training for user-supplied scikit-learn estimators and torch modules.

torch (200 MB) is not installed in CI, so a minimal fake with analytic gradients replaces it. The
tests also run with torch if it is present.
"""

from __future__ import annotations

import importlib.util
from typing import Any

import numpy as np
import pytest
from sklearn import datasets
from sklearn.linear_model import LogisticRegression, SGDClassifier, SGDRegressor
from sklearn.model_selection import train_test_split
from sklearn.preprocessing import StandardScaler

from peer.learning.encoded_dataset import Rows
from peer.learning.training.model_adapters import (
    Adapter,
    LocalGossipTrainer,
    SklearnAdapter,
    TorchAdapter,
)

pytestmark = pytest.mark.slow_file


class Tensor:
    """A fake of the subset of torch.Tensor that the adapter uses."""

    def __init__(self, value: Any) -> None:
        self.value = np.array(
            value, dtype=np.float32 if np.asarray(value).dtype.kind == "f" else np.int64
        )
        self.grad: Any = None
        self.data = self

    def is_floating_point(self) -> bool:
        return self.value.dtype.kind == "f"

    def new_tensor(self, value: Any) -> Tensor:
        return Tensor(np.array(value, dtype=np.float32))

    def long(self) -> Tensor:
        return Tensor(self.value.astype(np.int64))

    def detach(self) -> Tensor:
        return self

    cpu = detach

    def numpy(self) -> Any:
        return self.value

    def copy_(self, other: Tensor) -> None:
        self.value[...] = other.value

    def add_(self, other: Tensor, alpha: float) -> None:
        self.value += np.float32(alpha) * other.value


class Softmax:
    """A fake logistic regression module with a running-mean buffer and an integer row counter."""

    def __init__(self, columns: int, classes: int) -> None:
        start = np.random.default_rng(0).normal(size=(columns, classes)) * 0.01
        self.weight, self.bias, self.seen = Tensor(start), Tensor(np.zeros(classes)), Tensor(0)
        self.mean = Tensor(np.zeros(columns))
        self.X: Any = None

    def named_parameters(self) -> Any:
        return iter([("weight", self.weight), ("bias", self.bias)])

    def parameters(self) -> Any:
        return iter([self.weight, self.bias])

    def state_dict(self) -> dict[str, Tensor]:
        return {"weight": self.weight, "bias": self.bias, "mean": self.mean, "seen": self.seen}

    def train(self) -> None:
        pass

    def __call__(self, X: Tensor) -> Softmax:
        self.X = X.value
        self.mean.value[...] = 0.9 * self.mean.value + 0.1 * self.X.mean(0)
        self.seen.value += len(self.X)
        return self


class CrossEntropy:
    def __init__(self, outputs: Softmax, y: Tensor) -> None:
        self.module, self.y = outputs, y.value

    def backward(self) -> None:
        m = self.module
        logits = m.X @ m.weight.value + m.bias.value
        p = np.exp(logits - logits.max(axis=1, keepdims=True))
        error = (p / p.sum(axis=1, keepdims=True) - np.eye(logits.shape[1])[self.y]) / len(self.y)
        m.weight.grad, m.bias.grad = Tensor(m.X.T @ error), Tensor(error.sum(0))


def digits() -> tuple[Any, Any, Any, Any]:
    X, y = datasets.load_digits(return_X_y=True)
    X, test_X, y, test_y = train_test_split(
        X / 16.0, y, test_size=0.25, random_state=1001, stratify=y
    )
    return X, y, test_X, test_y


def partition_by_class(y: Any, peers: int) -> list[Any]:
    """Partition row indices by class, so that each peer sees only a few classes."""
    return np.array_split(np.argsort(y, kind="stable"), peers)


def modules() -> dict[str, Any]:
    """Return, for each available library, a factory of adapters with 64 inputs and 10 classes."""
    found: dict[str, Any] = {
        "stand-in": lambda: TorchAdapter(Softmax(64, 10), CrossEntropy, rate=0.3)
    }
    if importlib.util.find_spec("torch") is not None:
        import torch

        def made() -> TorchAdapter:
            return TorchAdapter(
                torch.nn.Linear(64, 10), torch.nn.functional.cross_entropy, rate=0.3
            )

        found["torch"] = made
    return found


def scores(trainer: LocalGossipTrainer, X: Any, y: Any) -> list[float]:
    """Return the accuracy of each peer's single-layer module."""
    found = []
    for w in (peer.arrays() for peer in trainer.peers):
        weight = w["weight"] if w["weight"].shape == (64, 10) else w["weight"].T
        found.append(float(((X @ weight + w["bias"]).argmax(axis=1) == y).mean()))
    return found


def compute_residual_drift(trainer: LocalGossipTrainer) -> float:
    """Return the largest magnitude in the row-weighted mean of the control variates."""
    counts = [len(rows) for rows in trainer.parts]
    return max(
        float(
            np.abs(
                sum(n * h[name] for n, h in zip(counts, trainer.control, strict=True)) / sum(counts)
            ).max()
        )
        for name in trainer.control[0]
    )


def wine() -> tuple[Any, Any]:
    X, y = datasets.load_wine(return_X_y=True)
    return StandardScaler().fit_transform(X), y


def classifiers(peers: int) -> list[SklearnAdapter]:
    """Create one SGDClassifier adapter per peer, with few steps because `partial_fit` is slow."""
    return [
        SklearnAdapter(
            SGDClassifier(loss="log_loss", learning_rate="constant", alpha=1e-3),
            range(3),
            rate=0.3,
            steps=8,
        )
        for _ in range(peers)
    ]


@pytest.mark.slow
def test_non_iid_sgd_classifiers_learn_all_classes():
    X, y = wine()
    parts = [Rows(X[p], y[p]) for p in partition_by_class(y, 4)]
    trainer = LocalGossipTrainer(classifiers(4), parts, seed=1)
    trainer.run(40)
    for peer in trainer.peers:
        assert peer.estimator.score(X, y) > 0.98
    assert compute_residual_drift(trainer) < 1e-9
    assert trainer.bytes_sent == 40 * 4 * (4 + 39 + 4 + 3)


@pytest.mark.slow
def test_sgd_regressors_approach_pooled_fit():
    X, y = datasets.load_diabetes(return_X_y=True)
    x, target = StandardScaler().fit_transform(X), (y - y.mean()) / y.std()
    parts = [Rows(x[p], target[p]) for p in np.array_split(np.argsort(y), 4)]
    estimators = [SGDRegressor(learning_rate="constant", alpha=0.0) for _ in parts]
    trainer = LocalGossipTrainer(
        [SklearnAdapter(e, rate=0.03, steps=20) for e in estimators], parts, seed=2
    )
    trainer.run(60)
    best = 1 - np.square(target - x @ np.linalg.lstsq(x, target, rcond=None)[0]).mean()
    for estimator in estimators:
        assert estimator.score(x, target) > best - 0.03


@pytest.mark.parametrize("library", modules())
@pytest.mark.slow
def test_non_iid_torch_modules_learn_all_classes(library):
    X, y, test_X, test_y = digits()
    parts = [Rows(X[p], y[p]) for p in partition_by_class(y, 5)]
    trainer = LocalGossipTrainer([modules()[library]() for _ in parts], parts, seed=1)
    trainer.run(60)

    pooled = LogisticRegression(max_iter=3000).fit(X, y).score(test_X, test_y)
    assert min(scores(trainer, test_X, test_y)) > pooled - 0.03
    assert compute_residual_drift(trainer) < 1e-6


@pytest.mark.slow
def test_control_variates_improve_accuracy():
    X, y, test_X, test_y = digits()
    parts = [Rows(X[p], y[p]) for p in partition_by_class(y, 5)]
    with_it, without = (
        LocalGossipTrainer([modules()["stand-in"]() for _ in parts], parts, seed=1)
        for _ in range(2)
    )
    with_it.run(60)
    for _ in range(60):
        without.run(1)
        without.control = [
            {name: np.zeros_like(h) for name, h in control.items()} for control in without.control
        ]
    assert min(scores(with_it, test_X, test_y)) > max(scores(without, test_X, test_y)) + 0.01


def test_buffers_get_no_control_variate():
    X, y, _, _ = digits()
    parts = [Rows(X[p], y[p]) for p in partition_by_class(y, 4)]
    trainer = LocalGossipTrainer([modules()["stand-in"]() for _ in parts], parts, seed=1)
    trainer.run(20)
    assert [*trainer.control[0]] == ["weight", "bias", "mean"]
    assert all(not control["mean"].any() for control in trainer.control)
    assert all(control["weight"].any() for control in trainer.control)


def test_torch_step_matches_sgd_formula():
    adapter = TorchAdapter(Softmax(3, 2), CrossEntropy)
    before = adapter.arrays()
    adapter.step(np.eye(3), np.array([0, 1, 1]), 0.5)
    after = adapter.arrays()
    p = np.exp(before["weight"]) / np.exp(before["weight"]).sum(axis=1, keepdims=True)
    expected = before["weight"] - 0.5 * (p - np.array([[1, 0], [0, 1], [0, 1]])) / 3
    np.testing.assert_allclose(after["weight"], expected, atol=1e-6)


def test_zero_weight_rows_are_never_sampled():
    class Listening(Adapter):
        rate, steps = 0.1, 30

        def __init__(self) -> None:
            self.seen: set[float] = set()

        def arrays(self) -> dict[str, Any]:
            return {"w": np.zeros(1)}

        def put(self, arrays: Any) -> None:
            pass

        def step(self, X: Any, y: Any, rate: float) -> None:
            self.seen |= set(X[:, 0].tolist())

    rows = Rows(np.arange(4.0)[:, None], np.zeros(4), weight=np.array([0.0, 2.0, 0.0, 1.0]))
    peers = [Listening(), Listening()]
    LocalGossipTrainer(peers, [rows, rows]).run(2)
    assert peers[0].seen == peers[1].seen == {1.0, 3.0}


def test_self_averaging_estimator_is_rejected():
    with pytest.raises(ValueError, match="average=False"):
        SklearnAdapter(SGDClassifier(average=True))


def test_peer_and_partition_counts_must_match():
    with pytest.raises(ValueError, match="2 peers and rows for 1"):
        LocalGossipTrainer(
            [modules()["stand-in"]() for _ in range(2)],
            [Rows(np.zeros((2, 64)), np.zeros(2, dtype=int))],
        )


def test_single_peer_keeps_its_trained_weights():
    X, y = wine()
    trainer = LocalGossipTrainer(classifiers(1), [Rows(X, y)])
    trainer.run(1)
    assert trainer.peers[0].estimator.score(X, y) > 0.9

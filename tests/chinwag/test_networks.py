"""Tests that training across simulated peers matches the pooled baseline and reports its
progress.
"""

from __future__ import annotations

import io
import re
import sys
import warnings
from typing import Any

import numpy as np
import pytest
from sklearn.base import clone
from sklearn.datasets import load_diabetes, load_digits, load_iris, make_classification
from sklearn.linear_model import SGDClassifier, SGDRegressor
from sklearn.metrics import roc_auc_score
from sklearn.model_selection import cross_validate
from sklearn.naive_bayes import GaussianNB
from sklearn.neural_network import MLPClassifier
from sklearn.preprocessing import StandardScaler

import chinwag
from chinwag import (
    GossipClassifier,
    GossipClusterer,
    GossipRegressor,
    GossipTransformer,
    Network,
    NetworkWarning,
)
from chinwag.estimators.backend_interface import NetworkUnavailable, StoppingCriteria
from peer.learning.training.model_adapters import SklearnAdapter
from protocol.model_registry import TABLE_KINDS

pytestmark = pytest.mark.slow_file


@pytest.fixture
def rows() -> Any:
    return load_iris(return_X_y=True)


ESTIMATORS: dict[str, tuple[Any, str]] = {
    "classifies": (GossipClassifier, "predict_proba"),
    "estimates": (GossipRegressor, "predict"),
    "transforms": (GossipTransformer, "transform"),
    "clusters": (GossipClusterer, "predict"),
}


@pytest.mark.parametrize(
    "model",
    [name for name, kind in TABLE_KINDS.items() if not (kind.is_trained or kind.is_boosted)],
)
def test_non_iid_peers_match_pooled_model(model: str, rows: Any) -> None:
    make, method = ESTIMATORS[TABLE_KINDS[model].does]
    timeout_s = 600.0 if TABLE_KINDS[model].does == "clusters" else 60.0
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        fitted_model = make(
            model, timeout_s=timeout_s, network=Network.local(5, partition="dirichlet", alpha=0.1)
        ).fit(*rows)
    pooled = make(model).fit(*rows)
    assert np.allclose(
        getattr(fitted_model, method)(rows[0]), getattr(pooled, method)(rows[0]), atol=1e-6
    )
    assert fitted_model.peers_ == pytest.approx(5.0)


@pytest.mark.slow
def test_fit_records_traffic_and_history() -> None:
    rows = load_digits(return_X_y=True)  # Large states make the protocol overhead negligible.
    fitted_model = GossipClassifier(
        "lda", network=Network.local(8, partition="dirichlet", alpha=0.1)
    ).fit(*rows)
    assert fitted_model.bytes_sent_ > 1000
    assert fitted_model.bytes_received_ == pytest.approx(fitted_model.bytes_sent_, rel=0.2)
    last = fitted_model.history_[-1]
    assert last["exchanges"] == fitted_model.n_exchanges_
    assert last["worst"] <= last["mean"] <= 1.0
    assert [point["seconds"] for point in fitted_model.history_] == sorted(
        {point["seconds"] for point in fitted_model.history_}
    )


def test_simulation_supports_sample_weights_and_missing_values() -> None:
    X, y = load_diabetes(return_X_y=True)
    rng = np.random.default_rng(4)
    X = np.where(rng.random(X.shape) < 0.05, np.nan, X)
    weight = rng.integers(0, 3, len(X)).astype(float)
    fitted_model = GossipRegressor(network=Network.local(4)).fit(X, y, sample_weight=weight)
    pooled = GossipRegressor().fit(X, y, sample_weight=weight)
    assert np.allclose(fitted_model.predict(X), pooled.predict(X), rtol=1e-6)


@pytest.mark.slow
def test_gradient_model_approaches_pooled_score(rows: Any) -> None:
    fitted_model = GossipClassifier(
        "logistic", network=Network.local(4, partition="dirichlet")
    ).fit(*rows)
    assert fitted_model.score(*rows) > GossipClassifier("logistic").fit(*rows).score(*rows) - 0.02


@pytest.mark.slow
def test_custom_estimator_trains_by_gossip(rows: Any) -> None:
    X, y = StandardScaler().fit_transform(rows[0]), rows[1]
    own = SGDClassifier(loss="log_loss", alpha=1e-3, random_state=0)
    fitted_model = GossipClassifier(
        own, exchanges=16, network=Network.local(4, partition="dirichlet")
    ).fit(X, y)
    assert fitted_model.score(X, y) > clone(own).fit(X, y).score(X, y) - 0.05
    assert (fitted_model.n_exchanges_, fitted_model.peers_) == (16, 4.0)
    assert fitted_model.bytes_sent_ > 16 * 15
    assert fitted_model.history_[-1]["worst"] > fitted_model.history_[0]["worst"]
    few = GossipClassifier(own, exchanges=6, network=Network.local(4)).fit(X, y)
    assert few.n_exchanges_ == 6
    with pytest.raises(ValueError, match="all rows at once"):
        few.partial_fit(X, y)
    number = GossipRegressor(
        SGDRegressor(random_state=0), exchanges=8, network=Network.local(4)
    ).fit(X, X[:, 0] - X[:, 1])
    assert number.score(X, X[:, 0] - X[:, 1]) > 0.95


@pytest.mark.slow
def test_adapter_trains_on_partitioned_rows(rows: Any) -> None:
    X, y = StandardScaler().fit_transform(rows[0]), rows[1]

    def made() -> SklearnAdapter:
        return SklearnAdapter(
            SGDClassifier(loss="log_loss", learning_rate="constant", random_state=0), [0, 1, 2]
        )

    trainer = Network.local(4, partition="dirichlet").train(made, X, y, exchanges=12)
    assert [adapter.estimator.score(X, y) > 0.85 for adapter in trainer.peers] == [True] * 4
    assert trainer.exchanges == 12


@pytest.mark.slow
def test_simulation_is_deterministic_given_seed(rows: Any) -> None:
    def fitted(seed: int) -> GossipClassifier:
        return GossipClassifier("lda", exchanges=6, network=Network.local(4, seed=seed)).fit(*rows)

    assert fitted(1).history_ == fitted(1).history_
    assert fitted(1).history_ != fitted(2).history_


def test_fit_stops_after_requested_exchanges(rows: Any) -> None:
    fitted_model = GossipClassifier("lda", exchanges=6, network=Network.local(4)).fit(*rows)
    assert 6 <= fitted_model.n_exchanges_ < 20


@pytest.mark.slow
def test_fit_goes_on_while_only_the_majority_class_is_predicted() -> None:
    X = np.random.default_rng(0).normal(size=(5000, 8))
    y = X[:, 0] * X[:, 1] > 2.2
    model = GossipClassifier("mlp-classifier", network=Network.local(4)).fit(X[:2000], y[:2000])
    assert roc_auc_score(y[2000:], model.predict_proba(X[2000:])[:, 1]) > 0.85


@pytest.mark.slow
@pytest.mark.parametrize(("model", "timeout_s"), [("lda", 0.5), ("logistic", 0.1)])
def test_timeout_returns_no_partial_model(rows: Any, model: str, timeout_s: float) -> None:
    with pytest.raises(NetworkUnavailable, match=r"not done after .* Increase timeout_s"):
        GossipClassifier(model, timeout_s=timeout_s, network=Network.local(8)).fit(*rows)


@pytest.mark.slow
def test_secure_sum_holds_more_peers_than_connect_by_themselves() -> None:
    X = np.random.default_rng(0).normal(size=(640, 2))
    y = X[:, 0] > 0.0
    network = Network.local(32, updates="immediate")
    model = GossipClassifier("lda", timeout_s=10.0, network=network).fit(X, y)
    pooled = GossipClassifier("lda").fit(X, y)
    np.testing.assert_allclose(model.predict_proba(X), pooled.predict_proba(X), atol=1e-6)


@pytest.mark.slow
def test_linear_classifier_stops_once_its_loss_is_level() -> None:
    X, y = make_classification(1000, 6, flip_y=0.1, random_state=0)
    early = GossipClassifier("logistic", network=Network.local(4)).fit(X, y)
    late = GossipClassifier("logistic", exchanges=80, network=Network.local(4)).fit(X, y)
    assert early.n_exchanges_ < 0.7 * late.n_exchanges_
    assert early.score(X, y) > late.score(X, y) - 0.003


@pytest.mark.slow
def test_interrupt_returns_current_model(rows: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    messages: list[str] = []

    def interrupted(self: Any, sentence: str) -> None:
        messages.extend([sentence] if sentence else [])
        if sentence and len(messages) == 2:
            raise KeyboardInterrupt

    monkeypatch.setattr("chinwag.estimators.base.BaseGossipEstimator._report_progress", interrupted)
    with pytest.warns(
        NetworkWarning, match="Interrupted: using the simulated peers' current model"
    ):
        fitted_model = GossipClassifier("lda", network=Network.local(8)).fit(*rows)
    assert len(messages) == 2
    assert fitted_model.n_exchanges_ > 0
    assert fitted_model.score(*rows) > 0.5


def test_progress_line_is_shown_and_cleared(rows: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    class Terminal(io.StringIO):
        def isatty(self) -> bool:
            return True

    for verbose in (True, False):
        monkeypatch.setattr(sys, "stderr", Terminal())
        GossipClassifier("lda", exchanges=6, network=Network.local(4), verbose=verbose).fit(*rows)
        said = sys.stderr.getvalue()
        assert (
            re.search(r"4 simulated peers: \d+ exchanges, score 0\.\d+", said) is not None
        ) == verbose
        assert said.endswith("\r" + 78 * " " + "\r") == verbose
        assert "\n" not in said


def test_simulation_rejects_too_few_rows_and_partial_fit(rows: Any) -> None:
    fitted_model = GossipClassifier("lda", network=Network.local(100))
    with pytest.raises(ValueError, match="150 rows are too few for 100 peers"):
        fitted_model.fit(*rows)
    with pytest.raises(ValueError, match="do not support partial_fit"):
        fitted_model.partial_fit(*rows, classes=[0, 1, 2])


def test_interrupt_before_first_model_raises(rows: Any) -> None:
    from chinwag.estimators import task_from_arrays as inmemory

    given = inmemory.build_rows(*rows, None, is_categorical=False)
    card = inmemory.build_task(
        "lda", given, list("abcd"), "xyz", alpha=None, settings=None, allow_missing=False
    )

    def stop(sentence: str) -> None:
        raise KeyboardInterrupt

    with pytest.raises(NetworkUnavailable, match="stopped before they had a model"):
        Network.local(4).learn(card, given, StoppingCriteria(None, 0.001), stop, is_partial=False)


@pytest.mark.slow
def test_estimator_pickles_across_processes(rows: Any) -> None:
    fitted_model = GossipClassifier("lda", exchanges=4, network=Network.local(2), verbose=False)
    found = cross_validate(
        fitted_model, *rows, cv=2, n_jobs=2, return_estimator=True, error_score="raise"
    )
    assert [estimator.n_exchanges_ >= 4 for estimator in found["estimator"]] == [True, True]
    assert GossipClassifier.__module__ == "chinwag", (
        "from there every process learns who answers to a name"
    )


def test_all_public_names_resolve() -> None:
    assert all(getattr(chinwag, name) is not None for name in chinwag.__all__)
    with pytest.raises(AttributeError, match="GossipDreamer"):
        _ = chinwag.GossipDreamer


@pytest.mark.parametrize("estimator", [MLPClassifier(), GaussianNB()])
def test_estimator_without_coefficients_is_refused_with_advice(rows: Any, estimator: Any) -> None:
    with pytest.raises(ValueError, match="mlp-classifier"):
        GossipClassifier(estimator, network=Network.local(2), verbose=False).fit(*rows)

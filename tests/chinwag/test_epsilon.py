"""Tests of differential privacy in the estimators."""

from random import Random
from types import SimpleNamespace

import numpy as np
import pandas as pd
import pytest

from chinwag import GossipClassifier, GossipRegressor, Network
from chinwag.estimators.backend_interface import NetworkUnavailable
from chinwag.estimators.daemon_backend import TaskNetwork

X = pd.DataFrame({"age": np.random.default_rng(0).normal(60, 12, 900), "sex": ["F", "M"] * 450})
y = X["age"] > 60


@pytest.fixture(autouse=True)
def seeded_noise(monkeypatch):
    monkeypatch.setattr(
        "chinwag.estimators.differential_privacy.os", SimpleNamespace(urandom=Random(0).randbytes)
    )


def test_local_fit_is_noisy_and_its_task_does_not_depend_on_the_values():
    first, second = (GossipClassifier(epsilon=3).fit(X, y) for _ in range(2))
    assert first.score(X, y) > 0.9
    assert not np.allclose(first.predict_proba(X), second.predict_proba(X))
    assert (
        GossipClassifier(epsilon=3).fit(X.assign(age=[np.nan, 500.0, *X["age"][2:]]), y).task_
        == first.task_
    )
    assert not hasattr(first, "partial_fit")


def test_declared_ranges_reach_the_task():
    fitted = GossipRegressor(epsilon=3, ranges={"age": (18, 100), "target": (0, 200)}).fit(
        X, 2 * X["age"]
    )
    assert (fitted.task_.columns[0].low, fitted.task_.target.high) == (18, 200)
    assert fitted.score(X, 2 * X["age"]) > 0.9


@pytest.mark.slow
@pytest.mark.parametrize("model", ["lda", "logistic"])
def test_simulated_peers_train_a_private_model(model):
    fitted = GossipClassifier(model, epsilon=3, ranges=(18, 100), network=Network.local(3)).fit(
        X, y
    )
    assert (fitted.task_.epsilon, fitted.peers_) == (3, pytest.approx(3))
    assert fitted.score(X, y) > 0.9


@pytest.mark.parametrize("network", [None, pytest.param(Network.local(3), marks=pytest.mark.slow)])
def test_too_few_rows_raise_advice(network):
    with pytest.raises(ValueError, match="declare its range"):
        GossipClassifier(epsilon=1, network=network).fit(X[:12], y[:12])


def test_epsilon_never_falls_back_to_an_exact_task_or_a_local_fit(monkeypatch):
    def fail(_):
        raise NetworkUnavailable("The daemon is down.")

    monkeypatch.setattr(TaskNetwork, "card", lambda _: GossipClassifier().fit(X, y).task_)
    with pytest.raises(ValueError, match="not differentially private"):
        GossipClassifier(epsilon=1, network="risk").fit(X, y)
    monkeypatch.setattr(TaskNetwork, "card", fail)
    with pytest.raises(NetworkUnavailable):
        GossipClassifier(epsilon=1, network="risk").fit(X, y)


@pytest.mark.parametrize(
    ("parameters", "message"),
    [
        ({"epsilon": 0}, "from 0.1 to 100"),
        ({"epsilon": None, "ranges": (0, 1)}, "only together"),
        ({"model": "bernoulli-nb"}, "no differentially private variant"),
        ({"clusters": "auto"}, "epsilon cannot be combined with clusters"),
        ({"ranges": {"sex": (0, 1)}}, "numeric columns are age"),
        ({"ranges": 5}, "pair of numbers"),
        ({"network": Network.local(2)}, "needs 3 to"),
    ],
)
def test_unusable_parameters_are_refused(parameters, message):
    with pytest.raises(ValueError, match=message):
        GossipClassifier(**{"epsilon": 1} | parameters).fit(X, y)


@pytest.mark.parametrize("parameters", [{"personalize": True}, {"class_weights": "balanced"}])
def test_local_adjustments_warn_that_they_are_not_private(parameters):
    with pytest.warns(UserWarning, match="not differentially private"):
        GossipClassifier(epsilon=10, **parameters).fit(X, y)


def test_long_tail_of_the_target_gives_a_warning():
    costs = np.random.default_rng(0).lognormal(4, 1.5, len(X))
    with pytest.warns(UserWarning, match="long tail"):
        GossipRegressor(epsilon=3).fit(X, costs)

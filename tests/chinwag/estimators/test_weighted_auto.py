"""Tests that the variant `auto` predicts true risks under weights that depend on the target."""

import numpy as np
import pytest

from chinwag import GossipClassifier, GossipRegressor

pytestmark = pytest.mark.slow


def draw_sample(n_rows, healthy_share, fault_share, step=1e-9):
    """Return all inputs and their risks, and a sample with the weights that restore them."""
    random = np.random.default_rng(0)
    X = (random.normal(size=(n_rows + 3000, 3)) / step).round() * step
    risk = 0.03 + 0.5 / (1 + np.exp(-6 * (np.abs(X[:, 0]) - 1.45)))
    y = (random.random(len(X)) < risk).astype(int)
    share = np.where(y, fault_share, healthy_share)[:n_rows]
    kept = np.flatnonzero(random.random(n_rows) < share)
    return X[n_rows:], risk[n_rows:], (X[kept], y[kept], 1 / share[kept])


@pytest.mark.parametrize("sampling", [(12_000, 0.1, 1), (12_000, 0.1, 1, 0.5), (5000, 1, 0.2)])
def test_risk_is_that_of_the_population(sampling):
    test, risk, (X, y, weights) = draw_sample(*sampling)
    model = GossipClassifier(personalize="auto").fit(X, y, sample_weight=weights)
    predicted = model.predict_proba(test)[:, 1]
    assert predicted.mean() == pytest.approx(np.average(y, weights=weights), abs=0.015)
    assert np.corrcoef(predicted, risk)[0, 1] > 0.7


def test_expected_cost_is_that_of_the_population():
    test, risk, (X, y, weights) = draw_sample(12_000, 0.1, 1)
    cost = y + np.random.default_rng(1).normal(0, 0.1, len(y))
    predicted = (
        GossipRegressor(personalize="auto").fit(X, cost, sample_weight=weights).predict(test)
    )
    assert predicted.mean() == pytest.approx(risk.mean(), abs=0.025)
    assert np.corrcoef(predicted, risk)[0, 1] > 0.7

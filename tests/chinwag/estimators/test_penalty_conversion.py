"""Check the manual's conversion from `alpha` to the penalties of scikit-learn."""

import numpy as np
import pytest
from sklearn.linear_model import LogisticRegression, PoissonRegressor, Ridge, RidgeClassifier
from sklearn.preprocessing import scale

from chinwag import GossipClassifier, GossipRegressor

ALPHA, N, D = 0.3, 300, 5
X = np.random.default_rng(0).normal(size=(N, D)) * [1, 2, 5, 0.5, 1]
COUNTS = np.random.default_rng(1).poisson(np.exp(1 + X[:, 0] / 2))


@pytest.mark.parametrize(("n_classes", "factor"), [(2, 32), (3, 16)])
def test_logistic(n_classes, factor):
    y = np.minimum(COUNTS // 3, n_classes - 1)
    ours = GossipClassifier("logistic", alpha=ALPHA).fit(X, y)
    theirs = LogisticRegression(alpha=ALPHA * N * D / factor, tol=1e-8).fit(scale(X), y)
    np.testing.assert_allclose(ours.predict_proba(X), theirs.predict_proba(scale(X)), atol=1e-3)


@pytest.mark.parametrize(
    ("model", "reference", "inputs"),
    [
        ("ridge", Ridge(ALPHA * N), X),
        ("linear-sgd", Ridge(ALPHA * N * D / 16), scale(X)),
        ("poisson", PoissonRegressor(alpha=ALPHA * COUNTS.mean() * D / 16, tol=1e-8), scale(X)),
    ],
)
def test_regressions(model, reference, inputs):
    ours = GossipRegressor(model, alpha=ALPHA).fit(X, COUNTS).predict(X)
    np.testing.assert_allclose(ours, reference.fit(inputs, COUNTS).predict(inputs), atol=1e-2)


def test_ridge_classifier():
    ours = GossipClassifier("ridge-classifier", alpha=ALPHA).fit(X, COUNTS % 3)
    theirs = RidgeClassifier(ALPHA * N).fit(X, COUNTS % 3)
    np.testing.assert_allclose(ours.decision_function(X), theirs.decision_function(X), atol=1e-6)

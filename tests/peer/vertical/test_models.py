"""Tests of calibration and scoring against scikit-learn."""

import numpy as np
import pytest
from sklearn.linear_model import LogisticRegression
from sklearn.metrics import roc_auc_score

from peer.vertical import models


def test_calibration_and_auc_match_sklearn():
    random = np.random.default_rng(0)
    scores = random.normal(0, 5, (2000, 1)).round()
    y = (0.3 * scores[:, 0] - 1 > random.logistic(size=2000)).astype(int)
    calibrated = models.compute_probabilities(scores, models.fit_calibration(scores, np.eye(2)[y]))
    np.testing.assert_allclose(
        calibrated, LogisticRegression(alpha=1e-6).fit(scores, y).predict_proba(scores), atol=0.005
    )
    assert models.compute_score(scores, np.eye(2)[y]) == (
        "auc",
        pytest.approx(roc_auc_score(y, scores)),
    )


@pytest.mark.parametrize(("spread", "expected"), [(0.0, 0.5), (1e6, 21 / 22)])
def test_calibration_is_finite_for_constant_and_separable_scores(spread, expected):
    y = np.arange(40) % 2
    scores = spread * (y[:, None] - 0.5)
    assert models.compute_probabilities(scores, models.fit_calibration(scores, np.eye(2)[y]))[
        1, 1
    ] == pytest.approx(expected, 1e-3)

"""An owner's alternatives to Chinwag: scikit-learn's tree ensembles with their defaults."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

import numpy as np
from sklearn import ensemble

from peer.learning.encoded_dataset import Rows
from peer.learning.metrics import Predictions
from scenarios.datasets import concatenate_rows

BASELINES: Final = ("forest alone", "boosting alone", "forest pooled", "boosting pooled")

ESTIMATORS: Final = {
    "forest": (ensemble.RandomForestRegressor, ensemble.RandomForestClassifier),
    "boosting": (ensemble.HistGradientBoostingRegressor, ensemble.HistGradientBoostingClassifier),
}


def predict_baseline(
    name: str, n_classes: int, sites: Sequence[Rows], tests: Sequence[Rows]
) -> list[Predictions]:
    """Predict the test rows of the first sites with one of BASELINES."""
    family, scope = name.split()

    def fit(rows: Rows) -> Any:
        # Histogram boosting refuses a column without any value.
        X = np.where(np.isnan(rows.X).all(axis=0), 0.0, rows.X)
        return ESTIMATORS[family][n_classes > 0](random_state=0).fit(X, rows.y)

    if scope == "pooled":
        models = [fit(concatenate_rows(sites))] * len(tests)
    else:
        models = [fit(rows) for rows in sites[: len(tests)]]
    return [_predict(model, test, n_classes) for model, test in zip(models, tests, strict=True)]


def _predict(model: Any, test: Rows, n_classes: int) -> Predictions:
    if not n_classes:
        return Predictions(test.y, model.predict(test.X))
    probabilities = np.zeros((len(test), n_classes))
    probabilities[:, model.classes_] = model.predict_proba(test.X)[:, : len(model.classes_)]
    return Predictions(test.y, probabilities.argmax(axis=1), probabilities)

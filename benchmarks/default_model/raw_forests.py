"""scikit-learn's default random forest on the raw columns, without Chinwag's reader or encoding."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

import numpy as np
import pandas as pd
from sklearn.ensemble import RandomForestClassifier, RandomForestRegressor
from sklearn.metrics import accuracy_score, r2_score

from .site_tables import RawFiles

MAX_CATEGORIES: Final = 100
"""The most frequent values of a text column get an indicator each."""


def score_alone(files: RawFiles) -> float:
    """Score the forests that each tested site fits on its own file."""
    pairs = zip(files.sites, files.tests, strict=False)
    return _score(files, np.concatenate([_predict(frame, test) for frame, test in pairs]))


def score_pooled(files: RawFiles) -> float:
    """Score one forest on all files, with the site as a further column, as a server would."""
    return _score(files, _predict(_pool(files.sites), _pool(files.tests)))


def _pool(frames: Sequence[Any]) -> Any:
    return pd.concat([frame.assign(site_=f"s{number}") for number, frame in enumerate(frames)])


def _predict(train: Any, test: Any) -> Any:
    both = pd.concat([train, test]).drop(columns="y")
    for name in both:
        if not pd.api.types.is_numeric_dtype(both[name]):
            frequent = train[name].value_counts().index[:MAX_CATEGORIES]
            both[name] = both[name].where(both[name].isin(frequent))
    X = pd.get_dummies(both).astype(float).replace([np.inf, -np.inf], np.nan).to_numpy()
    is_regression = pd.api.types.is_numeric_dtype(train["y"])
    forest = RandomForestRegressor if is_regression else RandomForestClassifier
    return forest(random_state=0).fit(X[: len(train)], train["y"]).predict(X[len(train) :])


def _score(files: RawFiles, predicted: Any) -> float:
    truth = pd.concat(files.tests)["y"]
    metric = r2_score if pd.api.types.is_numeric_dtype(truth) else accuracy_score
    return 100 * max(float(metric(truth, predicted)), 0.0)

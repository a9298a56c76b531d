"""Model diagnostics: median error, per-class recall, coefficients and permutation importance.

They are computed on the local held-out rows and never leave the device.
"""

from __future__ import annotations

import time
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from .encoded_dataset import Rows
from .fitted_models import Classifier, Linear, Model, Regression
from .metrics import get_positive_class, predict_in_blocks
from .models.linear import LogLinear
from .score_fields import Coefficient, Detail
from .stats.sufficient_statistics import Floats
from .variants.adapted_models import AdaptedModel

MAX_ROWS: Final = 500
"""Maximum number of rows used for permutation importance, which is enough to rank the columns."""

N_REPEATS: Final = 5
"""Number of permutations per column. A single permutation is noisy on a small dataset."""

MAX_COEFFICIENTS: Final = 200
"""Number of coefficients listed for display. An exported model has all of them."""

ROUNDING_ERROR: Final = 1e-12
"""Differences between scores up to this size count as zero."""

LIMIT_S: Final = 1.0
"""CPU time budget for permutation importance, in seconds."""


def compute_error_metrics(
    model: Model, rows: Rows, predicted: NDArray[Any] | None = None
) -> Detail:
    """Return the median absolute `error` of a regressor or the per-class `recall` of a classifier.

    A metric that does not apply is None, as is the recall of a class without rows.
    `predicted` holds the model's predictions, if they are already made.
    """
    if not model.task.has_target or not len(rows):
        return Detail(error=None, recall=None)
    if predicted is None:
        predicted = predict_in_blocks(model, rows.X)
    if not model.task.is_classification:
        return Detail(error=float(np.median(np.abs(rows.y - predicted))), recall=None)
    hits_by_class = [predicted[rows.y == k] == k for k in range(len(model.task.target.classes))]
    recall = [float(hits.mean()) if len(hits) else None for hits in hits_by_class]
    return Detail(error=None, recall=dict(zip(model.task.target.classes, recall, strict=True)))


def list_coefficients(model: Model, train: Rows) -> list[Coefficient]:
    """List a linear model's coefficients for display, sorted by decreasing effect per standard
    deviation of the feature.

    Binary coefficients refer to the positive class. Multiclass coefficients are relative to their
    mean over the classes.
    """
    served = model
    if isinstance(model, AdaptedModel) and model.adaptation.local is None:
        model = model.adaptation.base
    outputs = model.task.target.classes or (model.task.target.name,)
    if type(model) is Linear and len(outputs) == 2:
        positive = get_positive_class(served, train.y)
        coef, outputs = model.coef[[positive]] - model.coef[1 - positive], (outputs[positive],)
    elif type(model) is Linear:
        coef = (model.coef - model.coef[model.is_known].mean(axis=0)) * model.is_known[:, None]
    elif type(model) is Regression or type(model) is LogLinear:
        coef = model.coef[None]
    else:
        return []
    effects = coef * model.filled(train.X).std(axis=0)
    largest = np.argsort(-np.abs(effects), axis=None, kind="stable")[:MAX_COEFFICIENTS]
    order = zip(*np.unravel_index(largest, coef.shape), strict=True)
    return [
        Coefficient(
            feature=model.task.columns[j].name,
            output=outputs[k],
            value=float(coef[k, j]),
            standardized=float(effects[k, j]),
        )
        for k, j in order
        if coef[k, j]
    ]


def compute_importance(model: Model, rows: Rows) -> dict[str, float] | None:
    """Compute the permutation importance of each source column (Breiman 2001, section 10),
    normalized to sum to 1.

    Return None if no column affects the score or the time budget ends before the first full pass.
    """
    if not model.task.has_target or len(rows) < 2:
        return None
    random, started = np.random.default_rng(0), time.process_time()
    rows = rows.take(np.sort(random.permutation(len(rows))[:MAX_ROWS]))
    features: dict[str, list[int]] = {}
    for k, column in enumerate(model.task.columns):
        features.setdefault(column.origin, []).append(k)
    baseline, drops = _score_model(model, rows), dict.fromkeys(features, 0.0)
    # Estimated time for one pass over all columns.
    needed_s = (time.process_time() - started) * len(features)
    if needed_s > LIMIT_S / 4:
        rows = rows.take(np.arange(max(int(len(rows) * LIMIT_S / 4 / needed_s), 2)))
        baseline = _score_model(model, rows)
    # Predicting a few rows costs as much as predicting hundreds, so the permuted copies of a small
    # table are scored together.
    names = list(features)
    batch_size = max(MAX_ROWS // len(rows), 1)
    for _ in range(N_REPEATS):
        scores: list[float] = []
        for start in range(0, len(names), batch_size):
            if time.process_time() - started > LIMIT_S:
                return _normalize(drops)
            copies = [
                _permute_columns(rows.X, features[name], random)
                for name in names[start : start + batch_size]
            ]
            scores += _score_copies(model, copies, rows)
        for name, score in zip(names, scores, strict=True):
            # A batch rounds differently from a single table, which must not make an unused column
            # seem important.
            if abs(baseline - score) > ROUNDING_ERROR:
                drops[name] += baseline - score
    return _normalize(drops)


def _permute_columns(X: Floats, columns: list[int], random: np.random.Generator) -> Floats:
    """Return a copy of `X` in which the rows of `columns` are shuffled together."""
    permuted = X.copy()
    permuted[:, columns] = X[random.permutation(len(X))[:, None], columns]
    return permuted


def _score_copies(model: Model, copies: list[Floats], rows: Rows) -> list[float]:
    """Return `_score_model` for each of the feature matrices `copies`, which have the labels of
    `rows`.
    """
    if not isinstance(model, Classifier):
        return [_score_model(model, Rows(X, rows.y)) for X in copies]
    probabilities = model.predict_proba(np.concatenate(copies))
    probabilities = probabilities.reshape(len(copies), len(rows), -1)
    scores: list[float] = probabilities[:, np.arange(len(rows)), rows.y].mean(axis=1).tolist()
    return scores


def _score_model(model: Model, rows: Rows) -> float:
    """Return a regressor's score, or a classifier's mean probability of the true class.

    The probability is more informative than accuracy when a class is rare.
    """
    if isinstance(model, Classifier):
        return float(model.predict_proba(rows.X)[np.arange(len(rows)), rows.y].mean())
    return model.score(rows)


def _normalize(drops: dict[str, float]) -> dict[str, float] | None:
    """Scale permutation importances to sum to 1, counting negative ones as 0. Return None if none
    is positive.
    """
    total = sum(max(drop, 0.0) for drop in drops.values())
    if 0.0 < total < np.inf:
        return {name: max(drop, 0.0) / total for name, drop in drops.items()}
    return None

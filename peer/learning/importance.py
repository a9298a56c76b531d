"""Permutation importance (Breiman 2001, section 10), with intervals.

It is the growth of the squared error, which for a classifier is the Brier score, when one column is
shuffled. Only rows that the model has not learned from can show it. It stays on the device.
"""

from __future__ import annotations

from statistics import NormalDist
from typing import Final

import numpy as np

from .encoded_dataset import Rows
from .fitted_models import Classifier, Model
from .score_fields import Importance
from .stats.sufficient_statistics import Floats
from .variants.local_trees import can_have_trees, sample_rows
from .verdict_limits import MIN_TEST_UNITS

MIN_SAMPLE_ROWS: Final = 50
MAX_SAMPLE_ROWS: Final = 500
MAX_REPEATS: Final = 5
MAX_EVALUATED_ROWS: Final = 10_000
"""Limits on the cost. A wide table gets fewer permutations of each column, and then fewer rows."""

ALPHA: Final = 0.05
"""The probability that any column's interval misses its true importance."""

ROUNDING_ERROR: Final = 1e-12
"""The share of the target's variance up to which a growth of the error counts as zero."""


def compute_importance(model: Model, rows: Rows) -> Importance | None:
    """Return each source column's share of the model's accuracy on held-out `rows`.

    A column whose interval includes zero has no share. Return None if no column has one, or if the
    model does no better than a constant.
    """
    if not can_have_trees(model.task):
        return None
    origins = np.array(model.list_origins())
    names = list(dict.fromkeys(origins.tolist()))
    n_affordable = MAX_EVALUATED_ROWS // len(names)
    rows = sample_rows(rows, min(max(n_affordable, MIN_SAMPLE_ROWS), MAX_SAMPLE_ROWS))
    subjects = np.arange(len(rows)) if rows.sequence is None else rows.sequence
    units = np.unique(subjects, return_inverse=True)[1]
    sizes = np.bincount(units)
    if len(sizes) < MIN_TEST_UNITS:
        return None
    X = model.build_inputs(rows.X, rows.local_values)
    truth = rows.y[:, None]
    if isinstance(model, Classifier):
        truth = (truth == np.arange(len(model.is_known))).astype(np.float64)
    errors = _compute_errors(model, X, truth)
    variance = truth.var(axis=0).sum()
    # Shuffling one of two correlated columns also harms a model that has learned only noise.
    if not errors.mean() < variance:
        return None

    random = np.random.default_rng(0)
    n_repeats = min(max(n_affordable // len(rows), 1), MAX_REPEATS)
    growths = np.empty((len(names), len(sizes)))
    for k, name in enumerate(names):
        donors = np.concatenate([random.permutation(len(X)) for _ in range(n_repeats)])
        shuffled = np.where(origins == name, X[donors], np.tile(X, (n_repeats, 1)))
        growths[k] = np.bincount(units, _compute_errors(model, shuffled, truth) - errors)
    means = growths.sum(axis=1) / len(rows)
    standard_errors = np.linalg.norm(growths - np.outer(means, sizes), axis=1) / len(rows)
    # Bonferroni's correction covers all columns, and the second term approximates Student's t.
    z = NormalDist().inv_cdf(1.0 - ALPHA / 2.0 / len(names))
    margins = (z + (z**3 + z) / (2.0 * len(sizes))) * standard_errors
    shares = np.where(means - margins > ROUNDING_ERROR * variance, means, 0.0)
    total = shares.sum()
    if not 0.0 < total < np.inf:
        return None
    intervals = np.column_stack([means - margins, means + margins]) / total
    return Importance(
        shares=dict(zip(names, (shares / total).tolist(), strict=True)),
        intervals=dict(zip(names, map(tuple, intervals.tolist()), strict=True)),
    )


def _compute_errors(model: Model, X: Floats, truth: Floats) -> Floats:
    """Return each row's mean squared error (n,), over the copies of the rows that X stacks."""
    predicted = model.predict_proba(X) if isinstance(model, Classifier) else model.predict(X)
    squares = np.square(predicted.reshape(-1, *truth.shape) - truth)
    return np.asarray(squares.sum(axis=2).mean(axis=0))

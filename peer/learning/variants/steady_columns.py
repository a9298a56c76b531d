"""Columns that hardly vary on this device, although they vary among the pooled rows.

A slope that is fitted to the noise in such a column is harmless on the device's rows, so validation
cannot reject it. It gives an absurd prediction for a value that is ordinary elsewhere. A correction
may therefore depend on a steady column only if the rows clearly show a slope in it.
"""

from __future__ import annotations

from typing import Final

import numpy as np
from numpy.typing import NDArray

from ..encoded_dataset import Rows
from ..fitted_models import Classifier, Model
from ..learned_ranges import estimate_deviations
from ..stats.sufficient_statistics import Floats
from .personalized_models import extract_features

MAX_SPREAD_RATIO: Final = 5.0
"""Ratio of the pooled to the own deviation above which a column is steady."""

MAX_CLASSIFIER_RATIO: Final = 100.0
"""The same for a classifier, if the two means are close. One extreme value on another device can
explain a smaller ratio, and probabilities stay bounded.
"""

MAX_CHANGE: Final = 2.0
"""The most that a direction of the correction may change over one pooled deviation of the steady
columns, in its deviations on the own rows. Random features cannot ignore a column altogether.
"""

N_PROBES: Final = 2000
"""Number of moved rows. With too few, a correction could be flat on them and wild between them."""

MIN_T_STATISTIC: Final = 3.5
"""The t statistic from which a slope is clear. Noise reaches it in one of 2,000 columns."""


def restrict_basis(shared: Model, sample: Rows, basis: Floats) -> Floats:
    """Return a basis (h, r) of a correction without the directions that follow a steady column.

    Without such directions, `basis` itself is returned. The rows are moved along the steady columns
    to find them, because a random feature or a hidden unit mixes all columns.
    """
    X = shared.filled(sample.X)
    # Trees and some open tasks lack pooled deviations, but their means still show a distance.
    distances = np.abs(shared.compute_column_means() - X.mean(axis=0))
    deviations = estimate_deviations(shared)
    spread = np.where(deviations > 0.0, deviations, distances)
    # An indicator has a floor of its own in the basis.
    is_steady = (spread > MAX_SPREAD_RATIO * X.std(axis=0)) & (np.ptp(X, axis=0) != 1.0)
    if isinstance(shared, Classifier):
        is_distant = distances > MAX_SPREAD_RATIO * X.std(axis=0)
        is_steady &= is_distant | (spread > MAX_CLASSIFIER_RATIO * X.std(axis=0))
    if is_steady.any():
        is_steady[is_steady] = ~_has_clear_slope(shared, sample, X, is_steady)
    if not is_steady.any():
        return basis
    random = np.random.default_rng(0)
    probes = X[np.arange(N_PROBES) * len(X) // N_PROBES]
    moved = probes + random.normal(size=probes.shape) * spread * is_steady
    changes = (extract_features(shared, moved) - extract_features(shared, probes)) @ basis
    components = extract_features(shared, X) @ basis
    scale = np.maximum(components.std(axis=0), 1e-6)
    ratios, axes = np.linalg.eigh((changes / scale).T @ (changes / scale) / N_PROBES)
    is_kept = ratios <= MAX_CHANGE**2
    if is_kept.all():
        return basis
    # Orthonormal combinations keep the meaning of the penalty, and uncorrelated ones converge fast.
    kept = np.linalg.qr(axes[:, is_kept] / scale[:, None])[0]
    rotation = np.linalg.eigh((kept.T * scale**2) @ kept)[1]
    return np.asarray(basis @ kept @ rotation)


def _has_clear_slope(
    shared: Model, rows: Rows, X: Floats, is_steady: NDArray[np.bool_]
) -> NDArray[np.bool_]:
    """Test each steady column's correlation with the errors, given the columns that vary."""
    if isinstance(shared, Classifier):
        errors = np.eye(len(shared.is_known))[rows.y] - shared.predict_proba(rows.X)
    else:
        errors = (rows.y - shared.predict(rows.X))[:, None]
    centred = X - X.mean(axis=0)
    varying = centred[:, ~is_steady] / np.maximum(X.std(axis=0)[~is_steady], 1e-300)
    tested = np.column_stack([centred[:, is_steady], errors - errors.mean(axis=0)])
    coef, _, rank, _ = np.linalg.lstsq(varying, tested, rcond=None)
    columns, errors = np.split(tested - varying @ coef, [is_steady.sum()], axis=1)
    explained = np.square(columns.T @ errors)
    total = np.outer(np.square(columns).sum(axis=0), np.square(errors).sum(axis=0))
    degrees_of_freedom = len(X) - rank - 2
    is_clear = explained * degrees_of_freedom > MIN_T_STATISTIC**2 * np.abs(total - explained)
    return np.asarray(is_clear.any(axis=1))

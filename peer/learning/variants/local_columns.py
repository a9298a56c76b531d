"""The choice of the local columns that the trees of `auto` read.

Columns are added one at a time, as indicators of the values that recur on this device. One is kept
only if trees with it clearly lower the out-of-fold error. Growing trees is costly, so only the
column whose values best explain the present errors gets that trial.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

import numpy as np
from numpy.typing import NDArray

from ..holdout import N_FOLDS
from ..stats.sufficient_statistics import Floats
from .adapted_models import ColumnTrees, LocalTrees

MAX_COLUMNS: Final = 3
MAX_VALUES: Final = 100
"""Limits on the kept columns and on the indicators of each, which bound the cost of the trees."""

MIN_GAIN: Final = 0.1
STANDARD_ERRORS: Final = 2.0
"""A kept column removes this share of the squared error, by so many standard errors over the
stretches.
"""

MIN_TRIAL_GAIN: Final = MIN_GAIN / 4
"""The share that the values' mean errors must remove for a trial. Trees also find interactions."""

PRIOR_ROWS: Final = 3
"""The number of imaginary rows without an error that shrink the mean error of each value."""


def select_columns(
    candidates: Mapping[str, Floats],
    grow: Callable[[Floats], tuple[LocalTrees | None, Floats]],
    errors: Floats,
    blocks: NDArray[np.intp],
) -> dict[str, ColumnTrees]:
    """Return the trees that add each kept column to the earlier ones.

    Parameters
    ----------
    candidates : mapping of str to ndarray of shape (n,)
        The hashed values of each column.
    grow : callable
        Fits trees with further inputs (n, k), and returns them with their out-of-fold errors.
    errors : ndarray of shape (n, outputs)
        The out-of-fold errors of the trees without any of these columns.
    blocks : ndarray of shape (n,)
        The stretch of each row, which keeps related rows together.
    """
    values = {name: _list_recurring(hashes) for name, hashes in candidates.items()}
    indicators = {name: 1.0 * (candidates[name][:, None] == values[name]) for name in values}
    kept: dict[str, ColumnTrees] = {}
    while len(kept) < min(len(candidates), MAX_COLUMNS):
        loss = np.square(errors).sum()
        estimates = {
            name: np.square(errors - predict_errors(each, errors, blocks % N_FOLDS)).sum()
            for name, each in indicators.items()
            if name not in kept and each.shape[1] > 1
        }
        if min(estimates.values(), default=loss) >= (1.0 - MIN_TRIAL_GAIN) * loss:
            break
        best = min(estimates, key=estimates.__getitem__)
        added = [indicators[name] for name in (*kept, best)]
        local, trial_errors = grow(np.hstack(added))
        # A row with an unknown value is predicted by the earlier trees.
        is_known = np.all([each.any(axis=1, keepdims=True) for each in added], axis=0)
        trial_errors = np.where(is_known, trial_errors, errors)
        gains = np.bincount(blocks, (errors**2 - trial_errors**2).sum(axis=1))
        margin = STANDARD_ERRORS * gains.std() / len(gains) ** 0.5
        if local is None or gains.sum() < MIN_GAIN * loss or gains.mean() <= margin:
            break
        kept[best] = ColumnTrees(values[best], local)
        errors = trial_errors
    return kept


def _list_recurring(hashes: Floats) -> Floats:
    """Return the most frequent of the values that occur at least twice."""
    values, counts = np.unique(hashes, return_counts=True, equal_nan=False)
    order = np.argsort(-counts, kind="stable")[:MAX_VALUES]
    return values[order[counts[order] > 1]]


def predict_errors(indicators: Floats, errors: Floats, folds: NDArray[np.intp]) -> Floats:
    """Return for each row the shrunken mean error of its value in the other folds."""
    # The rows without an indicator count as one more value.
    members = np.column_stack([1.0 - indicators.sum(axis=1), indicators])
    offsets = np.empty(errors.shape)
    for fold in np.unique(folds):
        is_out = folds == fold
        counts = members[~is_out].sum(axis=0) + PRIOR_ROWS
        means = members[~is_out].T @ errors[~is_out] / counts[:, None]
        offsets[is_out] = members[is_out] @ means
    return offsets

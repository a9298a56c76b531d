"""The ridge regression of a forecast: its training rows, their sum of products, and the coefficients (SPEC 22.3).

Each lead has its own regression of the change since the origin on the features. A training row belongs to the period that it predicts,
and uses only that period and earlier ones. Appending readings therefore adds rows and alters none.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

import numpy as np

from protocol.forecasts import DAY_S, Forecast

from ..stats.sufficient_statistics import Floats
from .features import N_FEATURES, PREVIOUS_TARGET, RESOLUTION, USUAL_ORIGIN, USUAL_TARGET, History, count_lookback_periods, gather
from .series import Integers, Series

ROW_SPACING_S: Final = 900
"""Shortest time between the targets of two training rows. Closer ones are nearly equal, and would only cost time."""

CHUNK_S: Final = 120 * DAY_S
MIN_CHUNK_PERIODS: Final = 10_000
"""A long series is processed in chunks of this length, which bounds the memory and skips long gaps."""

BATCH_TARGETS: Final = 256
"""Number of targets whose rows are built at a time. They take 800 kB, which fits a processor's cache."""

ROBUST_ERROR: Final = 0.1
"""The error, relative to a row's largest value, beyond which the row's weight falls as in Huber's loss."""


def build_training_rows(history: History, targets: Integers, leads: Integers) -> Floats:
    """Return the weighted rows (h, n, N_FEATURES + 1) that predict the positions `targets` (n,) from `leads` (h,) periods before.

    The last column is the change to predict. All values lie in [-1, 1], so a glitch cannot dominate, and the units of the devices do
    not matter. A row without an origin, or in which nothing changes, is zero.
    """
    origins = targets - leads[:, None]
    latest = gather(history.filled, origins)
    X = history.build_features(origins, leads[:, None])
    change = history.observed[targets] - latest
    rows = np.concatenate([X, change[..., None]], axis=-1)
    size = np.maximum(np.abs(rows).max(axis=-1), gather(history.scale, origins))
    is_usable = size > RESOLUTION * np.abs(latest)

    # Least absolute error would weight each row by its residual, but that takes several sums. The error of the best simple forecast
    # stands in for the residual.
    simple_forecasts = [np.zeros(change.shape), X[..., PREVIOUS_TARGET], X[..., USUAL_TARGET], X[..., USUAL_TARGET] - X[..., USUAL_ORIGIN]]
    error = np.abs(change - np.array(simple_forecasts)).min(axis=0)
    divisor = np.sqrt(size) * np.sqrt(np.maximum(size, error / ROBUST_ERROR))
    weighted = np.zeros(rows.shape)
    np.divide(rows, divisor[..., None], out=weighted, where=is_usable[..., None])
    return weighted


def sum_products(series: Series, settings: Forecast) -> Floats:
    """Return the sum of the outer products of the training rows, with shape (leads, N_FEATURES + 1, N_FEATURES + 1)."""
    leads = np.array(settings.leads)
    products = np.zeros((len(leads), N_FEATURES + 1, N_FEATURES + 1))
    for history, targets in _split_into_chunks(series, settings):
        for start in range(0, len(targets), BATCH_TARGETS):
            rows = build_training_rows(history, targets[start : start + BATCH_TARGETS], leads)
            products += rows.transpose(0, 2, 1) @ rows
    return products


def select_targets(series: Series) -> Integers:
    """Return the periods that training rows predict: the first of every `ROW_SPACING_S` that has a value."""
    _, firsts = np.unique(series.periods * series.step_s // ROW_SPACING_S, return_index=True)
    return series.periods[firsts]


def _split_into_chunks(series: Series, settings: Forecast) -> Iterator[tuple[History, Integers]]:
    """Yield the positions of some targets together with a history that reaches back far enough for them."""
    targets = select_targets(series)
    length = max(CHUNK_S // series.step_s, MIN_CHUNK_PERIODS)
    lookback = count_lookback_periods(series.step_s) + settings.horizon
    while len(targets):
        count = np.searchsorted(targets, targets[0] + length)
        history = History(series.between(targets[0] - lookback, targets[count - 1]))
        yield history, targets[:count] - history.first
        targets = targets[count:]


def solve_coefficients(products: Floats, alpha: float) -> Floats:
    """Return the coefficients (leads, N_FEATURES) that minimize the summed squared error + alpha |w|².

    The penalty does not grow with the rows, so it holds a young fleet's model near "no change" and fades as readings accumulate.
    """
    gram = products[:, :-1, :-1] + alpha * np.eye(N_FEATURES)
    return np.asarray(np.linalg.pinv(gram, hermitian=True) @ products[:, :-1, -1:])[:, :, 0]


def interpolate_leads(values: Floats, known_leads: Integers, leads: Integers) -> Floats:
    """Interpolate the rows of `values` (len(known_leads), k) linearly at `leads` (...), giving (..., k).

    Beyond the ends, the nearest row applies.
    """
    return np.stack([np.interp(leads, known_leads, column) for column in values.T], axis=-1)

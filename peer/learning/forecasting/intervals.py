"""Prediction intervals from the quantiles of a device's own recent errors. They never leave the device unless it publishes them."""

from __future__ import annotations

from typing import Final

import numpy as np

from ..stats.sufficient_statistics import Floats
from .features import History, gather
from .methods import Method, Predictor
from .regression import interpolate_leads
from .series import Integers

COVERAGE: Final = 0.9

ERROR_CYCLES: Final = 28
"""Number of recent cycles whose errors are used."""

MIN_ERRORS: Final = 5
"""Fewer errors give no interval."""

WIDENING_CYCLES: Final = 1.5
"""The errors of n cycles are widened by 1 + WIDENING_CYCLES / n. Errors within a cycle are correlated, so a short log understates them."""


def estimate_margins(predictor: Predictor, method: Method, leads: Integers) -> Floats:
    """Return the distances (n, 2) from the latest forecasts at `leads` (n,) to the ends of their intervals, or NaN if errors are lacking.

    The first column is not positive and the second not negative, so that an interval contains its forecast.
    """
    history = predictor.history
    targets = predictor.list_targets(len(history) - ERROR_CYCLES * history.cycle)
    scale = _compute_error_scale(history)
    known_leads = []
    quantiles = []
    for lead, errors in zip(predictor.leads, predictor.compute_errors(method, targets, predictor.leads), strict=True):
        scaled = errors / gather(scale, targets - lead)
        scaled = scaled[~np.isnan(scaled)]
        if len(scaled) >= MIN_ERRORS:
            known_leads.append(lead)
            quantiles.append(np.quantile(scaled, [(1 - COVERAGE) / 2, (1 + COVERAGE) / 2], method="weibull"))
    if not known_leads:
        return np.full((len(leads), 2), np.nan)

    margins = interpolate_leads(np.array(quantiles), np.array(known_leads), leads) * scale[-1]
    # Beyond the leads that the log is long enough to score, the errors are taken to grow like those of a random walk.
    margins *= np.sqrt(np.maximum(leads / known_leads[-1], 1.0))[:, None]
    n_cycles = max((targets[-1] - targets[0]) / history.cycle, 1.0)
    margins *= 1.0 + WIDENING_CYCLES / n_cycles
    return np.column_stack([np.minimum(margins[:, 0], 0.0), np.maximum(margins[:, 1], 0.0)])


def _compute_error_scale(history: History) -> Floats:
    """Return the expected size of the errors from each origin, up to a constant factor.

    It follows the volatility of the last cycle and of the last seven. The mean over the whole history keeps it away from zero, where a
    log starts or has been constant.
    """
    overall = float(np.nanmean(history.recent_scale)) or 1.0
    return (history.recent_scale + history.scale + overall) / 3.0

"""Conversion between zero-concentrated differential privacy (zCDP) and (epsilon, delta)-DP.

Budgets are kept as the zCDP parameter rho, because costs in rho add up under composition. Owners
see epsilon at the fixed `DELTA`. The conversion is the bound of Canonne, Kamath and Steinke (2020).
Neighbouring datasets differ by adding or removing one row.
"""

from __future__ import annotations

import math
from functools import lru_cache
from typing import Final

DELTA: Final = 1e-6

MIN_EPSILON: Final = 0.1
MAX_EPSILON: Final = 100.0
"""Limits on the epsilon of a task or study. Smaller values leave only noise, and larger ones give
no meaningful protection.
"""

MAX_CAP: Final = 1000.0
"""The largest total epsilon that an owner can allow for a dataset."""

MIN_PERCENT_LEFT: Final = 25
"""The smallest part of the budget with which training restarts after an interruption. It doubles
the noise.
"""

BUDGET_USED_UP: Final = "interrupted attempts have used up the task's privacy budget"


def rho_to_epsilon(rho: float) -> float:
    """Return the epsilon at which a rho-zCDP mechanism is (epsilon, DELTA)-differentially
    private.
    """
    if rho <= 0.0:
        return 0.0
    # Every Rényi order gives a valid bound. Bisect on the sign of the derivative to find the
    # tightest one.
    low, high = 1.0, 1.0 / DELTA
    for _ in range(64):
        order = (low + high) / 2
        low, high = (
            (order, high) if rho * (order - 1) ** 2 + math.log(DELTA * order) < 0 else (low, order)
        )
    return max(high * rho + math.log1p(-1 / high) - math.log(DELTA * high) / (high - 1), 0.0)


@lru_cache(maxsize=256)
def epsilon_to_rho(epsilon: float) -> float:
    """Return the largest rho whose epsilon does not exceed the given one, to within
    epsilon * 2**-32.

    The result lies on a coarse grid so that peers whose `log` differs in the last bit still derive
    the same noise scale.
    """
    low, high = 0.0, epsilon
    for _ in range(32):
        rho = (low + high) / 2
        low, high = (rho, high) if rho_to_epsilon(rho) <= epsilon else (low, rho)
    return low

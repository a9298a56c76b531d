"""Rounding to the decimal digits that a spreadsheet keeps when it saves a file."""

from __future__ import annotations

from typing import Final

import numpy as np

from .stats.sufficient_statistics import Floats

SAVED_DIGITS: Final = 15

_POWERS_OF_TEN: Final = np.array([float(10**exponent) for exponent in range(23)])
"""The powers that a float64 holds exactly."""


def round_to_saved_digits(values: Floats) -> Floats:
    """Return `float(f"{value:.15g}")` for each value, formatting only the doubtful ones."""
    with np.errstate(all="ignore"):
        shifts = SAVED_DIGITS - 1 - np.floor(np.log10(np.abs(values)))
        exponents = np.nan_to_num(shifts).clip(0, len(_POWERS_OF_TEN) - 1)
        powers = _POWERS_OF_TEN[exponents.astype(np.intp)]
        scaled = np.abs(values) * powers
        # A product is rounded correctly, so it lies on the true side of a tie unless it equals it.
        is_sure = scaled - np.floor(scaled) != 0.5
    is_sure &= (scaled >= 10.0 ** (SAVED_DIGITS - 1)) & (scaled < 10.0**SAVED_DIGITS)
    is_sure |= (values == 0.0) | np.isnan(values)
    rounded: Floats = np.copysign(np.rint(scaled) / powers, values)
    rounded[~is_sure] = [float(f"{value:.{SAVED_DIGITS}g}") for value in values[~is_sure].tolist()]
    return rounded

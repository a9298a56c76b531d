"""Secure sums of real numbers whose magnitude is not known in advance (SPEC 11.2).

A value is a fixed-point integer with 160 fractional bits, sent as seven limbs of 56 bits. The spare
bits of each 64-bit word hold the carries. Limbs are signed: in two's complement, the upper limbs of
a total would count the members whose value is negative.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from fractions import Fraction
from typing import Final

import numpy as np

from protocol.secagg.masking import FixedPointVector

from ..stats.sufficient_statistics import Floats
from .multi_step_algorithm import Algorithm, Step, StepFailed

LIMBS: Final = 7
LIMB_BITS: Final = 56
ONE: Final = 1 << 160

MIN_VARIANCE: Final = Fraction(1, 1 << 150)
"""Variance below which a column counts as constant, because rounding alone can produce it. Its
square root is 3e-23.
"""


def encode_wide(values: Iterable[float | Fraction]) -> FixedPointVector:
    """Encode real numbers for exact secure summation, each as a fixed-point integer in seven int64
    limbs, least significant first.

    Raises StepFailed if a number is not finite or exceeds about 2^231.
    """
    limbs, half = [], 1 << LIMB_BITS - 1
    for value in values:
        if not math.isfinite(value):
            raise StepFailed("a sum over this device's rows is not finite")
        rest = round(Fraction(value) * ONE)
        for _ in range(LIMBS):
            rest, limb = divmod(rest + half, 1 << LIMB_BITS)
            limbs.append(limb - half)
        if rest:
            raise StepFailed("a sum over this device's rows is too large for secure aggregation")
    return np.array(limbs, dtype=np.int64)


def decode_wide(total: FixedPointVector) -> list[Fraction]:
    """Convert securely summed multi-word fixed-point integers (see `encode_wide`) back to exact
    fractions.
    """
    return [
        Fraction(sum(limb << LIMB_BITS * k for k, limb in enumerate(limbs)), ONE)
        for limbs in total.reshape(-1, LIMBS).tolist()
    ]


def encode_wide_array(values: Floats) -> FixedPointVector:
    """Return the same words as `encode_wide` for finite floats below 2^231, about 50 times faster.

    Every operation on the floats is exact.
    """
    limbs = np.empty((len(values), LIMBS), np.int64)
    rest = np.rint(values * float(ONE))
    for position in range(LIMBS):
        shifted = np.ldexp(rest, -LIMB_BITS)
        rest = np.rint(shifted)
        rest += shifted - rest == 0.5  # The range of a limb excludes its upper end.
        limbs[:, position] = np.ldexp(shifted - rest, LIMB_BITS)
    return limbs.ravel()


def decode_wide_array(total: FixedPointVector) -> Floats:
    """Convert a sum of wide values to floats, adding the limbs from the most significant one."""
    limbs = total.reshape(-1, LIMBS)
    values = np.zeros(len(limbs))
    for position in reversed(range(LIMBS)):
        values = np.ldexp(values, LIMB_BITS) + limbs[:, position]
    return values / float(ONE)


def sum_floats(values: Floats) -> Algorithm[Floats]:
    """Sum a float array elementwise over all participating devices in one secure aggregation
    step.
    """
    total = yield Step(encode_wide(np.ravel(values).tolist()))
    return np.array(decode_wide(total), dtype=np.float64).reshape(np.shape(values))


def pool_moments(X: Floats, weights: Floats | None = None) -> Algorithm[Floats]:
    """Compute each column's count, mean and standard deviation over all devices in one secure sum,
    ignoring missing values.

    The result has shape (3, columns).
    """
    weights = np.ones(len(X)) if weights is None else weights
    total = yield Step(
        encode_wide(value for column in X.T for value in compute_power_sums(column, weights))
    )
    return derive_moments(decode_wide(total))


def compute_power_sums(values: Floats, weights: Floats) -> tuple[Fraction, Fraction, Fraction]:
    """Return the weighted count, sum and sum of squares of the non-missing values.

    The values are centred in floating point and expanded exactly, so that a large mean does not
    swamp the variance.
    """
    is_used = ~np.isnan(values) & (weights > 0.0)
    values, weights = values[is_used], weights[is_used]
    if not len(values):
        return Fraction(0), Fraction(0), Fraction(0)
    # This is exact for a constant column.
    mean = float(values[0] + weights @ (values - values[0]) / weights.sum())
    residuals = values - mean
    centre = Fraction(float(mean))
    count = Fraction(float(weights.sum()))
    first = Fraction(float(weights @ residuals))
    second = Fraction(float(weights @ residuals**2))
    return count, count * centre + first, (count * centre + 2 * first) * centre + second


def derive_moments(power_sums: list[Fraction]) -> Floats:
    """Convert each column's count, sum and sum of squares to its count, mean and standard
    deviation, with shape (3, columns).
    """
    moments = np.zeros((3, len(power_sums) // 3))
    for k, (count, first, second) in enumerate(
        zip(power_sums[::3], power_sums[1::3], power_sums[2::3], strict=True)
    ):
        if count > 0:
            variance = second / count - (first / count) ** 2
            moments[:, k] = (
                float(count),
                float(first / count),
                math.sqrt(variance) if variance > MIN_VARIANCE else 0.0,
            )
    return moments

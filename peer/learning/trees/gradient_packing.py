"""The packing of a row's gradient, Hessian and count into 64-bit words, so that one integer sum
adds all three.
"""

from __future__ import annotations

from typing import Any, Final

import numpy as np

from ..secagg.multi_step_algorithm import StepFailed
from ..stats.sufficient_statistics import Floats
from .binning import Ints

MIN_FRACTION_BITS: Final = 6
"""Fewest fractional bits of a gradient. Classification has this many in one word up to 131,071
rows, and takes two words beyond.
"""

MAX_BITS: Final = 20

RESIDUAL_BITS: Final = 4
"""Integer bits of a regression gradient. Residuals are clipped to 16 standard deviations of the
target.
"""


class Packing:
    """A codec that packs a row's gradient, Hessian and count into one or two 64-bit integers, to
    shrink gradient histograms.

    The bit fields can hold sums over `rows` rows whose sample weights average at most 1. Unweighted
    regression omits the Hessian, which equals the count.
    """

    def __init__(self, rows: int, *, is_classification: bool, is_weighted: bool) -> None:
        self._count_bits, has_hessian = rows.bit_length(), is_classification or is_weighted
        integer_bits = 0 if is_classification else RESIDUAL_BITS
        bits = (63 - 3 * self._count_bits) // 2 if has_hessian else 63 - 2 * self._count_bits
        self.words = 1 if bits >= MIN_FRACTION_BITS + integer_bits else 2
        bits = min(bits if self.words == 1 else 63 - 2 * self._count_bits, MAX_BITS)
        if bits < MIN_FRACTION_BITS + integer_bits:
            raise StepFailed(f"{rows:,} rows are too many for boosted trees")
        self._hessian_bits = self._count_bits + bits if has_hessian else 0
        self._max_gradient, largest = float(1 << integer_bits), (1 << bits) - 1.0
        self._gradient_unit = largest / self._max_gradient
        self._hessian_unit = largest * (4.0 if is_classification else 1.0)

    def pack(
        self, gradient: Floats, hessian: Floats | float, weight: Floats | float, dither: Floats
    ) -> Ints:
        """Quantize each row's gradient and Hessian and pack them into one or two 64-bit integers.

        `dither` is uniform noise in [0, 1) for unbiased rounding.
        """
        clipped = gradient.clip(-self._max_gradient, self._max_gradient)
        high = np.floor(clipped * (weight * self._gradient_unit) + dither).astype(np.int64)
        low = np.ones(len(high), np.int64)
        if self._hessian_bits:
            low += (hessian * (weight * self._hessian_unit) + dither).astype(
                np.int64
            ) << self._count_bits
        if self.words == 2:
            return np.stack([high, low])
        return np.asarray((high << self._hessian_bits + self._count_bits) + low)[None]

    def unpack(self, sums: Ints) -> tuple[Any, Any, Any]:
        """Decode sums of packed integers, with shape (words, ...), into gradient sums, Hessian sums
        and row counts.
        """
        counts, rest = sums[-1] & (1 << self._count_bits) - 1, sums[-1] >> self._count_bits
        gradients = (
            sums[0] if self.words == 2 else rest >> self._hessian_bits
        ) / self._gradient_unit
        if not self._hessian_bits:
            return gradients, counts, counts
        hessians = (rest & (1 << self._hessian_bits) - 1) / self._hessian_unit
        return gradients, hessians, counts

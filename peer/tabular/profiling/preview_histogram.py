"""A single-pass, fixed-memory histogram for previewing a column's distribution."""

from __future__ import annotations

import math
from typing import Final

import numpy as np
from numpy.typing import NDArray

BARS: Final = 18
"""Maximum number of bars in the thumbnail chart."""

INTERNAL_BINS: Final = 64 * BARS
"""Number of internal bins. Pairs merge when the range doubles, leaving at least 32 per bar."""


MIN_RELATIVE_WIDTH: Final = 2.0**-40
"""Initial range, relative to the first value, if all values in the first block are equal."""


class StreamingHistogram:
    """A histogram whose range grows as blocks of values are added."""

    def __init__(self) -> None:
        self._counts: NDArray[np.int64] = np.zeros(INTERNAL_BINS, dtype=np.int64)
        self._low = self._width = 0.0
        """Lower bound and width of the range, both 0 until values are added."""

    def add(self, values: NDArray[np.float64]) -> None:
        """Add a non-empty array of finite values."""
        low, high = float(values.min()), float(values.max())
        if not self._width:
            self._low, self._width = low, max(high - low, MIN_RELATIVE_WIDTH * max(abs(low), 1.0))
        while low < self._low or high > self._low + self._width:
            self._widen(is_below=low < self._low)
        bins = np.minimum(
            (values - self._low) * (INTERNAL_BINS / self._width), INTERNAL_BINS - 1
        ).astype(np.intp)
        self._counts += np.bincount(bins, minlength=INTERNAL_BINS)

    def bars(
        self, low: float, high: float, n_distinct: int, *, is_integer: bool
    ) -> tuple[int, ...]:
        """Return the bar heights for plotting the histogram, using at most BARS equal-width bins
        from `low` to `high`.

        For integers or few distinct values, the bins are aligned with the values to avoid spurious
        gaps.
        """
        count, width = BARS, (high - low) / BARS
        if is_integer:
            width = math.ceil((high - low + 1.0) / BARS)
            count, low = math.ceil((high - low + 1.0) / width), low - 0.5
        elif n_distinct <= BARS:
            width = (high - low) / max(n_distinct - 1, 1) or 1.0
            count, low = n_distinct, low - width / 2.0
        centres = self._low + (np.arange(INTERNAL_BINS) + 0.5) * (self._width / INTERNAL_BINS)
        at = np.clip((centres - low) / width, 0, count - 1).astype(np.intp)
        return tuple(np.bincount(at, weights=self._counts, minlength=count).astype(int).tolist())

    def _widen(self, *, is_below: bool) -> None:
        """Double the histogram's range downwards or upwards, merging adjacent bins in pairs to keep
        their number fixed.
        """
        pairs = self._counts.reshape(-1, 2).sum(axis=1)
        zeros = np.zeros(INTERNAL_BINS // 2, dtype=np.int64)
        self._counts = np.concatenate((zeros, pairs) if is_below else (pairs, zeros))
        self._low -= self._width if is_below else 0.0
        self._width *= 2.0

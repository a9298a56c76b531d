"""The test whether an estimated range cuts off a long tail, which would bias a private mean.

It uses only the noisy histogram of the range search, so it costs no budget. Each bin of that
histogram is twice as wide as the one before it.
"""

from __future__ import annotations

from typing import Final

import numpy as np

from ...expressions.local_table import Floats

MAX_PEAK_SHARE: Final = 0.4
"""Share of the values in the fullest bin below which they span many doublings. A log-normal
distribution with a sigma of 0.7 has about this share.
"""

NEIGHBOURING_BINS: Final = 3
"""The bins on either side of the fullest one that estimate the number of values. More add noise."""

MIN_CLIPPED_SHARE: Final = 0.01
"""Share of the sum that clipping must be expected to remove."""

END_SIGNAL: Final = 4.5
"""Standard deviations of the noise by which a bin must fall short of the trend to show an end."""


def has_long_tail(counts: Floats, first: int, last: int, noise_sd: float) -> bool:
    """Return True if widely spread values fade into the noise at the far end of their range.

    Parameters
    ----------
    counts : ndarray of shape (n_bins,)
        The noisy counts. The first half holds the negative values.
    first, last : int
        The bins at the two ends of the range.
    noise_sd : float
        The standard deviation of the noise in each count.
    """
    mirrored = len(counts) - 1 - first
    if mirrored > last:
        return has_long_tail(counts[::-1], len(counts) - 1 - last, mirrored, noise_sd)
    n_negative = len(counts) // 2
    # Two tails of about the same length offset each other. The first positive bin holds zero.
    if (last - mirrored <= 1 and first < n_negative) or not n_negative + 1 < last < len(counts) - 1:
        return False
    peak = n_negative + 1 + int(counts[n_negative + 1 : last + 1].argmax())
    bins = np.arange(max(peak - NEIGHBOURING_BINS, n_negative + 1), last + 2)
    if last - peak < 2 and counts[peak] + noise_sd > MAX_PEAK_SHARE * counts[bins].sum():
        return False
    expected = counts[last] * min(counts[last] / max(counts[last - 1], noise_sd), 1.0)
    if expected > counts[last + 1] + END_SIGNAL * noise_sd:
        return False
    # In units of the range's end, a value of the next bin loses about a half.
    total = 0.75 * (counts[bins] * 2.0 ** (bins - last))[:-1].sum()
    return bool(expected / 2 > MIN_CLIPPED_SHARE * total)

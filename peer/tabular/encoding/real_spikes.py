"""The test that tells a column's real spikes from its gross errors.

An error stands alone in its row, or happens once. A real event recurs, and another column responds
to it, as the temperature of water responds to a heater's power.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from ...learning.stats.sufficient_statistics import Floats

MIN_SPIKES: Final = 2

MIN_ROWS: Final = 100
"""Number of rows with which the spikes in the first rows are compared."""

MIN_RESPONSE: Final = 4.0
"""Smallest response, in median absolute deviations. The ends of a counter or a trend lie two of
them from the median, so errors in the newest rows gain no support from it.
"""

MAX_SAMPLE_ROWS: Final = 2000
"""Number of rows from which a median is estimated."""


def are_real_spikes(values: Floats, is_spike: NDArray[np.bool_], others: Sequence[Floats]) -> bool:
    """Return True if one of the `others` columns responds to the spikes among `values`.

    The test is repeated on ever longer beginnings of the table, and one success suffices. Appended
    rows thus cannot reverse it, which would restart training each time.
    """
    spike_rows = np.flatnonzero(is_spike)
    n_spikes = MIN_SPIKES
    while n_spikes <= len(spike_rows):
        rows = spike_rows[:n_spikes]
        n_rows = max(rows[-1] + 1, MIN_ROWS)
        ordinary_rows = np.flatnonzero(~is_spike[:n_rows])
        if any(_responds(other, values, rows, ordinary_rows) for other in others):
            return True
        n_spikes += (n_spikes + 1) // 2
    return False


def list_indicators(labels: NDArray[Any], is_spike: NDArray[np.bool_]) -> list[Floats]:
    """Return an indicator column for each of a column's labels that recurs among the spikes."""
    distinct, counts = np.unique(labels[is_spike], return_counts=True)
    return [(labels == label).astype(np.float64) for label in distinct[counts >= MIN_SPIKES]]


def _responds(
    other: Floats, values: Floats, spike_rows: NDArray[np.intp], ordinary_rows: NDArray[np.intp]
) -> bool:
    """Return True if `other` is extreme at most of the spikes, and if values as extreme occur
    mainly there.
    """
    sample = other[ordinary_rows[:: len(ordinary_rows) // MAX_SAMPLE_ROWS + 1]]
    sample = sample[~np.isnan(sample)]
    if not len(sample):
        return False
    median = np.median(sample)
    deviations = np.nan_to_num(np.abs(other[spike_rows] - median))
    n_responses = len(spike_rows) // 2 + 1
    response = np.sort(deviations)[-n_responses]
    if response <= MIN_RESPONSE * np.median(np.abs(sample - median)):
        return False
    rows = spike_rows[deviations >= response]
    if np.ptp(values[rows]) == 0.0 and np.ptp(other[rows]) == 0.0:
        return False  # A failing sensor repeats the same line of codes.
    n_ordinary = np.count_nonzero(np.abs(other[ordinary_rows] - median) >= response)
    return bool(n_ordinary <= len(rows))

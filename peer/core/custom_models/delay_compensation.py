"""Compensation for the exchanges that move a device's weights while its script trains.

A script that nearly converges in one epoch, as with momentum or many local steps, returns the way
from its starting weights to its own optimum. Added to weights that have since moved, that update
overshoots, and the control variates amplify the oscillation. To first order, the update from the
current weights would have been

    update - curvature * (weights - start)

The curvature is one number, the secant estimate from the device's successive updates. It is near 0
for a slow learner, and 1 for a script whose result does not depend on where it starts.
"""

from __future__ import annotations

from typing import Final

import numpy as np
from numpy.typing import NDArray

from ...learning.custom_models.weight_updates import Layout, Weights

MIN_CURVATURE: Final = 1 / 3
"""The estimate from which the compensation rises linearly. The noise of small batches alone gives
lower ones, and compensating for those only discards the others' progress.
"""

MEMORY: Final = 0.5
"""The factor by which the weight of earlier updates in the estimate falls with each new one."""

MAX_SAMPLED: Final = 16_384
"""The number of values on which the estimate rests, so that it needs no copy of a large model."""

GOLDEN_RATIO: Final = (1 + 5**0.5) / 2


class DelayCompensation:
    """The curvature of one device's updates. It is not stored, because two updates renew it."""

    def __init__(self, layout: Layout) -> None:
        self._positions = _sample_positions(layout)
        self._start: NDArray[np.float64] | None = None
        self._update = np.zeros(len(self._positions))
        self._contraction = 0.0
        self._distance = 0.0

    def record_update(self, start: Weights, update: Weights) -> None:
        """Take account of an update that the script has computed from `start`."""
        sampled_start = self._sample(start)
        sampled_update = self._sample(update)
        if self._start is not None:
            step = sampled_start - self._start
            response = sampled_update - self._update
            self._contraction = MEMORY * self._contraction - float(response @ step)
            self._distance = MEMORY * self._distance + float(step @ step)
        self._start = sampled_start
        self._update = sampled_update

    def compute_factor(self, weights: Weights) -> float:
        """Return the fraction of the move from the last update's start to `weights` to undo."""
        if self._start is None or not self._distance:
            return 0.0
        curvature = min(self._contraction / self._distance, 1.0)
        factor = (curvature - MIN_CURVATURE) / (1 - MIN_CURVATURE)
        moved = float(np.linalg.norm(self._sample(weights) - self._start))
        if factor <= 0 or not moved:
            return 0.0
        # The estimate holds only nearby. A device that has slept through an epoch of its own must
        # not take the model back to where it was, so the compensation never exceeds the update.
        return min(factor, float(np.linalg.norm(self._update)) / moved)

    def _sample(self, vector: Weights) -> NDArray[np.float64]:
        return vector[self._positions].astype(np.float64)


def _sample_positions(layout: Layout) -> NDArray[np.intp]:
    """Return evenly spread positions of trained weights. A fixed stride could hit only one column
    of a matrix.
    """
    fractions = np.arange(MAX_SAMPLED) * GOLDEN_RATIO % 1
    positions = np.unique((fractions * layout.size).astype(np.intp))
    is_trained = np.ones(len(positions), dtype=bool)
    for index, block in layout.iterate_blocks():
        if layout.tensors[index].role is not None:
            is_trained[(positions >= block.start) & (positions < block.stop)] = False
    return positions[is_trained]

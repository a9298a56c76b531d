"""The absence anchor of the built-in models, applied to the flat weights of a custom model.

A custom model can train for long, and a pull would hold it back for nothing if the devices' data is
alike. The pull is therefore weaker while the control variate is small beside the update.
"""

from __future__ import annotations

from typing import Final

import numpy as np

from ...learning.custom_models.weight_updates import Layout, Weights
from ..gossip.state.absence_anchor import PULL

SKEW_FACTOR: Final = 2.0
"""The pull has its full strength once this multiple of the control variate's squared norm reaches
that of the update.
"""


class WeightAnchor:
    """The weights at the last change in the share of absent devices."""

    def __init__(self, layout: Layout) -> None:
        self._layout = layout
        self.weights: Weights | None = None
        self._absent_share = 0.0

    def update(self, weights: Weights, present: int, contributors: int) -> None:
        """Set, move or release the anchor. `weights` must not change afterwards."""
        absent_share = max(1.0 - present / contributors, 0.0)
        if absent_share != self._absent_share:
            self.weights = weights if absent_share > 0.0 else None
        self._absent_share = absent_share

    def compute_pull(self, weights: Weights, update: Weights, control: Weights) -> Weights | None:
        """Return the step from `weights` towards the anchor, or None if no device is absent."""
        if self.weights is None:
            return None
        step = np.float32(PULL * self._absent_share) * (self.weights - weights)
        correction = SKEW_FACTOR * sum_squares(self._layout, control)
        progress = sum_squares(self._layout, update)
        if correction < progress:
            step *= np.float32(correction / progress)
        return step


def sum_squares(layout: Layout, vector: Weights) -> float:
    """Return the squared norm of a vector without its running statistics."""
    total = 0.0
    for index, block in layout.iterate_blocks():
        if layout.tensors[index].role is None:
            total += float(np.einsum("i,i", vector[block], vector[block], dtype=np.float64))
    return total

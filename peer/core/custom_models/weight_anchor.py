"""The absence anchor of the built-in models, applied to the flat weights of a custom model.

A custom model can train for long, and a pull would hold it back for nothing if the devices' data is
alike. The pull is therefore weaker while the control variate is small beside the update.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

import numpy as np

from ...learning.custom_models.weight_updates import Layout, Weights
from ..gossip.state.absence_anchor import PULL
from .contributor_table import SILENT_ROUNDS

SKEW_FACTOR: Final = 2.0
"""The pull has its full strength once this multiple of the control variate's squared norm reaches
that of the update.
"""


class WeightAnchor:
    """The weights from the start of an absence. They stay until all devices that were absent then
    have returned, because each move would keep the drift so far.
    """

    def __init__(self, layout: Layout) -> None:
        self._layout = layout
        self.weights: Weights | None = None
        self._awaited: set[bytes] = set()
        self._absent_share = 0.0
        self._n_blind_updates = 0

    def restore(self, weights: Weights) -> None:
        """Resume after a restart, when it takes some rounds to learn which devices are absent."""
        self.weights = weights
        self._n_blind_updates = SILENT_ROUNDS + 2

    def update(self, weights: Weights, absent: Collection[bytes], n_contributors: int) -> None:
        """Set, keep or release the anchor."""
        self._absent_share = len(absent) / n_contributors
        self._awaited.intersection_update(absent)
        if self._n_blind_updates:
            self._n_blind_updates -= 1
            self._awaited = set(absent)
        elif not self._awaited:
            self._awaited = set(absent)
            self.weights = weights.copy() if absent else None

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

"""A proximal term that keeps a trained neural network in place while some of its contributors are
switched off (SPEC 7.9.6).

The control variates stand in for an absent device with its last gradient. That approximates its
loss by a linear function, which has no minimum, and over hundreds of exchanges a network follows it
to a useless model. A pull towards the weights from the start of the absence supplies the missing
curvature. Linear models stay near their optimum without it.

The pull does not make up for rows that the others add meanwhile. That would take the absent
device's curvature in each direction, and a uniform pull of that strength would keep the new rows
from being learned.

The anchor is not persisted. After a restart, the current model takes its place.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from protocol.tensors import Arrays

PULL: Final = 0.08
"""Fraction of the distance to the anchor that a local update removes, before multiplication by the
share of absent devices.

A sixth of this does not hold a network whose only source of one class is absent. A stronger pull
hinders it more in following drift.
"""


@dataclass(slots=True)
class AbsenceAnchor:
    """The weights at the last change in the share of absent devices, or None while all are
    present.
    """

    weights: Arrays | None = None
    absent_share: float = 0.0

    def update(self, weights: Arrays, present: int, contributors: int) -> None:
        """Set, move or release the anchor if the share of absent contributors has changed."""
        absent_share = max(1.0 - present / contributors, 0.0)
        if absent_share == self.absent_share:
            return
        self.absent_share = absent_share
        self.weights = weights if absent_share > 0.0 else None

    def pull(self, weights: Arrays) -> Arrays:
        """Return `weights` after one step towards the anchor."""
        if self.weights is None:
            return weights
        fraction = PULL * self.absent_share
        return {
            name: value + fraction * (self.weights[name] - value) for name, value in weights.items()
        }

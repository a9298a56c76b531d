"""The control variate with which synchronous rounds stand in for absent devices (SPEC 14.9).

    input       u = update + h, or only the update while no contributor is absent
    afterwards  h += (mean - update - h) / 4

h estimates how the mean update differs from this device's. The sum of n h over all contributors is
zero, so the sum over those that are present is the absent devices' part of the total. Each device
derives h from the totals that it sees anyway, and adds it before masking.

Leaving h out while everybody is present changes no total. It also lets any error in that sum decay,
such as one from rounding, a crash or a device that was erased.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

import numpy as np

from protocol.custom_models.messages import MAX_CONTRIBUTORS, MAX_COUNTER, Progress, Roster

from ...learning.custom_models.weight_updates import Delta, Layout, Update, Weights, encode_delta
from .weight_anchor import WeightAnchor

GAIN: Final = 0.25
"""The fraction of a round's error that the control variate absorbs."""

QUICK_VALUES_PER_MS: Final = 20_000
QUICK_INTERVAL: Final = 5
"""A script that trains more values per millisecond than this is quick, and its control variate then
learns only at this interval of rounds. Learning takes 2.4 ms per million values, which would be
over a twentieth of its training time.
"""


class StandIn:
    """One device's control variate, and the absence anchor that limits its effect."""

    def __init__(self, layout: Layout, *, is_weighted: bool) -> None:
        self.control: Weights | None = None
        """The control variate, or None while it is zero."""
        self._layout = layout
        self._is_weighted = is_weighted
        self._examples = 0
        self.anchor = WeightAnchor(self._layout)

    def reset(self) -> None:
        self.control = None
        self.anchor = WeightAnchor(self._layout)

    def correct(self, update: Update, weights: Weights, roster: Roster) -> Update:
        """Return this device's input to the sum of `roster`, given the shared `weights`."""
        if not roster.absent or roster.departed:
            self.anchor = WeightAnchor(self._layout)
            return update
        if self.control is None:
            return update
        if self._is_weighted and self._examples not in (0, update.examples):
            # The product n h must not change when the data grows.
            self.control *= np.float32(self._examples / update.examples)
        self._examples = update.examples
        self.anchor.update(weights, roster.absent, len(roster.members) + len(roster.absent))
        change = update.delta.read_all(self._layout)
        pull = self.anchor.compute_pull(weights, change, self.control)
        assert pull is not None
        change += pull
        change += self.control
        try:
            delta = encode_delta(self._layout, change, 8 * update.delta.words.itemsize)
        except ValueError:  # Training has diverged, which the script reports by itself.
            return update
        return replace(update, delta=delta)

    def is_due(self, roster: Roster, round: int, took_ms: int) -> bool:
        """Return True if the control variate should learn from a round."""
        is_quick = self._layout.size > QUICK_VALUES_PER_MS * (took_ms + 1)
        return not is_quick or bool(roster.absent) or round % QUICK_INTERVAL == 0

    def learn(self, summed: Update, mean: Delta, roster: Roster) -> None:
        """Update the control variate after a round in which this device's input was `summed`."""
        if self.control is None:
            self.control = np.zeros(self._layout.size, np.float32)
        is_corrected = bool(roster.absent) and not roster.departed
        self._examples = summed.examples
        gained_mean = Delta(mean.words, GAIN * mean.scales)
        gained_input = Delta(summed.delta.words, GAIN * summed.delta.scales)
        for index, block in self._layout.iterate_blocks():
            if self._layout.tensors[index].role is not None:
                continue
            control = self.control[block]
            if not is_corrected:
                control *= np.float32(1.0 - GAIN)
            control += gained_mean.read_block(index, block)
            control -= gained_input.read_block(index, block)


def record_contributors(progress: Progress, roster: Roster) -> Progress:
    """Return `progress` with the contributors after the round of `roster`, most recent first."""
    gone = {*roster.members, *(roster.departed or ())}
    earlier = [peer for peer in progress.contributors or () if peer not in gone]
    contributors = (*roster.members, *earlier)[:MAX_CONTRIBUTORS]
    resets = min((progress.resets or 0) + bool(roster.departed), MAX_COUNTER)
    return replace(progress, contributors=contributors, resets=resets)

"""One device's copy of a gossip-trained model, and the rule that updates it (SPEC 7.9.6).

The problem
-----------
Local training pulls each copy towards the optimum of its own rows, and averaging pulls the copies
together. If the devices' rows differ, these two forces balance away from the optimum of the pooled
rows. Each device therefore learns a *control variate*, which cancels its own pull.

The states
----------
A device holds its weights w, its control variate h, and a moving average of w, which it serves. It
has n rows and the averaging weight v. From the initial weights and h = 0, two steps alternate:

    local update   w += the change from K steps of SGD, each of which subtracts h from the gradient
    exchange       d = v_j / (v_i + v_j) (w_j - w_i); then w += d and h += gain d v_i / n_i

The invariants
--------------
Conserved weights
    The partner applies the converse step, so an exchange preserves the sum of v w over all devices.
Zero sum
    It also preserves the sum of n h, which therefore stays zero. The weights can thus rest only
    where the gradient of the pooled rows vanishes. The variates of the other devices also stand in
    for the gradient of one that is switched off, which keeps its rows in the model.

Both sums are exact only while no exchange is in doubt. If the feature scaling has changed since an
exchange began, only the second is kept.
"""

from __future__ import annotations

import numpy as np

from protocol.cards.tasks import Task
from protocol.tensors import Array, Arrays

from ....learning.local_statistics import MAX_WEIGHT_NORM
from ....learning.models import learner_of
from ....learning.training import gossip_sgd
from ....learning.training.shared_scaling import keep_target_unit, limit_amplification


class SgdReplica:
    """The weights, their control variate and their moving average, which is the served model."""

    def __init__(self, task: Task) -> None:
        self._task = task
        self.control_rows = 0
        """The row count n to which the control variate refers. It outlasts a restart or a pause."""
        self.reset()

    def reset(self) -> None:
        """Return to the state in which every device begins a run, so that n h sums to zero."""
        self.weights = gossip_sgd.initial_weights(self._task)
        self.average = dict(self.weights)
        self.control = gossip_sgd.zero_control_variate(self._task)

    def add_local_update(self, start: Arrays, trained: Arrays) -> None:
        """Add the change from `start` to `trained`."""
        # Conserved weights: replacing them would undo an exchange that has been settled meanwhile.
        self.weights = {n: self.weights[n] + (trained[n] - start[n]) for n in self.weights}

    def apply_exchange(self, delta: Arrays, terms: Arrays, scaling: Arrays, rows: int) -> None:
        """Add an exchange's step `delta` to the weights, and its share to the control variate.

        `terms` holds the averaging weight and the feature scaling with which the exchange began,
        and `scaling` is the present one.
        """
        # Zero sum: the factor v / n makes this device's change of n h cancel its partner's.
        share = int(terms["weight"]) / (self.control_rows or rows)
        gains = gossip_sgd.gains(self._task, learner_of(self._task).run_steps)
        control_change = {name: share * gain * delta[name] for name, gain in gains.items()}
        earlier = select_prefix(terms, "scaling/")
        if all(np.array_equal(earlier[name], scaling[name]) for name in earlier):
            self.weights = {name: value + delta[name] for name, value in self.weights.items()}
        else:
            # Zero sum: training makes up for a lost update of the weights, but never for one of
            # the control variate, which is therefore converted to the new scaling.
            control_change = gossip_sgd.rescale_control(
                self._task, control_change, earlier, scaling
            )
        self.control = {name: value + control_change[name] for name, value in self.control.items()}

    def update_average(self) -> None:
        """Move the average towards the weights, which smooths out the noise of SGD."""
        self.average = gossip_sgd.update_average(self.average, self.weights)

    def scale_control(self, factor: float) -> None:
        """Multiply the control variate, so that n h stays the same when n changes."""
        self.control = {name: value * factor for name, value in self.control.items()}

    def rescale(self, before: Arrays, after: Arrays, *, is_young: bool) -> None:
        """Convert everything to another feature scaling. Predictions stay the same, except that a
        young model shrinks the coefficients of columns that prove to be much wider, and does not
        follow a target that proves to be much narrower.
        """
        task = self._task
        # Zero sum: all devices must convert h alike, so a young model's limits do not apply to it.
        self.control = gossip_sgd.rescale_control(task, self.control, before, after)
        if is_young:
            before = keep_target_unit(before, after)
            self.weights = limit_amplification(task, self.weights, before, after)
            self.average = limit_amplification(task, self.average, before, after)
        self.weights = gossip_sgd.rescale_weights(task, self.weights, before, after)
        self.average = gossip_sgd.rescale_weights(task, self.average, before, after)

    @property
    def is_oversized(self) -> bool:
        """True if the weights are beyond the norm that partners accept."""
        return gossip_sgd.compute_norm(self.weights) > MAX_WEIGHT_NORM

    def to_arrays(self) -> dict[str, Array]:
        """Return the state for storage."""
        return {
            **add_prefix("weights/", self.weights),
            **add_prefix("control/", self.control),
            **add_prefix("average/", self.average),
        }

    def restore(self, arrays: Arrays) -> None:
        """Resume from the result of `to_arrays`."""
        self.control = select_prefix(arrays, "control/")
        weights = select_prefix(arrays, "weights/")
        # Older releases stored diverged weights, which no neighbour accepts.
        if gossip_sgd.compute_norm(weights) <= MAX_WEIGHT_NORM:
            self.weights = weights
            self.average = select_prefix(arrays, "average/")


def add_prefix(prefix: str, arrays: Arrays) -> dict[str, Array]:
    """Return copies of the arrays, with `prefix` before each name."""
    return {prefix + name: np.array(value) for name, value in arrays.items()}


def select_prefix(arrays: Arrays, prefix: str) -> dict[str, Array]:
    """Return the arrays whose names start with `prefix`, without it."""
    return {
        name.removeprefix(prefix): value
        for name, value in arrays.items()
        if name.startswith(prefix)
    }

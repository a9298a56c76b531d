"""The models that keep what absent contributors have taught (SPEC 7.9.6).

The control variates stand in for an absent device with its last gradient. That approximates its
loss by a linear function, which has no minimum. A network follows it to a useless model, and new
rows move a linear model freely wherever only the absent device has rows. An anchor, the model from
the start of the absence, supplies the missing curvature in two ways. Each local update of a network
ends with a weak pull towards it. It also labels rows that are drawn from the statistics of the
absent device.

An anchor has learned never to predict a class without rows. The pull leaves the output weights of
such a class alone, because it would keep the other devices from teaching it.

Devices that fall asleep at different times have different anchors, because an older one lacks what
the later sleeper has taught since. An anchor holds the rows of all contributors, so it ends with
its run.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace
from random import Random
from typing import Final

import numpy as np

from protocol.exchange import Epoch
from protocol.membership.identity import PeerId
from protocol.tensors import Array, Arrays

from ....learning.learners.layers import layer_names
from ....learning.models import learner_of
from ....learning.training import gossip_sgd
from ....learning.training.rehearsal import Rehearsal
from ...model_state.base import TaskContext
from ...persisted_records import HoldState
from .sgd_replica import add_prefix, select_prefix

ANCHOR_STORAGE_NAME: Final = "absence anchors"

PULL: Final = 0.08
"""Fraction of the distance to the anchor that a local update removes, before multiplication by the
share of absent devices.

A sixth of this does not hold a network whose only source of one class is absent. A stronger pull
hinders it more in following drift.
"""

MAX_ANCHORS: Final = 4
"""The number of stored models. Further sleepers share the newest, which then moves."""

REHEARSAL_FACTOR: Final = 3.0
"""The weight of a network's drawn rows, as a multiple of that of the rows for which they stand.

Fewer of them lie near the boundaries between classes. A linear model gets no such factor, which
would keep it from converging while devices take turns to be absent.
"""

MAX_REHEARSAL_WEIGHT: Final = 2.0
"""Limit on the weight of drawn rows beside real ones. It multiplies the learning rate."""


@dataclass(frozen=True, slots=True)
class Anchor:
    """The weights and their feature scaling at the time when `devices` were found absent."""

    devices: frozenset[PeerId]
    weights: Arrays
    scaling: Arrays
    learned: Array
    """For each output of the network, 1.0 if it had rows at that time, and otherwise 0.0."""


class AbsenceAnchors:
    """The anchors of one run, oldest first."""

    def __init__(self, context: TaskContext) -> None:
        self._context = context
        self._anchors: list[Anchor] = []
        self._is_changed = False

    @property
    def devices(self) -> frozenset[PeerId]:
        return frozenset(peer for anchor in self._anchors for peer in anchor.devices)

    def keep_only(self, devices: Collection[PeerId]) -> None:
        """Release the anchors of all other devices."""
        self._is_changed |= not self.devices.issubset(devices)
        kept = [replace(each, devices=each.devices.intersection(devices)) for each in self._anchors]
        self._anchors = [anchor for anchor in kept if anchor.devices]

    def add(self, absent: frozenset[PeerId], weights: Arrays, scaling: Arrays) -> None:
        """Make `weights` the anchor of the `absent` devices that have none yet."""
        devices = absent - self.devices
        if not devices:
            return
        if len(self._anchors) == MAX_ANCHORS:
            devices |= self._anchors.pop().devices
        counts = scaling.get("counts", np.ones(1))
        self._anchors.append(Anchor(devices, weights, scaling, np.where(counts > 0.0, 1.0, 0.0)))
        self._is_changed = True

    def pull(
        self, weights: Arrays, scaling: Arrays, n_contributors: int, strength: float
    ) -> Arrays:
        """Return `weights` after one step towards each anchor. `strength` multiplies `PULL`."""
        for anchor in self._convert(scaling):
            fraction = strength * PULL * len(anchor.devices) / n_contributors
            steps = {name: fraction * (anchor.weights[name] - weights[name]) for name in weights}
            for name in layer_names(len(weights) // 2)[-1]:
                steps[name] *= anchor.learned
            weights = {name: weights[name] + steps[name] for name in weights}
        return weights

    def plan_rehearsal(
        self,
        stored: Mapping[PeerId, Arrays],
        n_present_rows: float,
        scaling: Arrays,
        random: Random,
    ) -> Rehearsal | None:
        """Return the rehearsal for one local update, given the `stored` statistics of the absent
        devices. One absent device stands for all, and is chosen in proportion to its rows.
        """
        rows = {peer: float(statistics["rows"]) for peer, statistics in stored.items()}
        absent = sorted(peer for peer in self.devices if rows.get(peer, 0.0) > 0.0)
        if not absent:
            return None
        absent_rows = [rows[peer] for peer in absent]
        [chosen] = random.choices(absent, absent_rows)
        teacher = next(each.weights for each in self._convert(scaling) if chosen in each.devices)
        factor = REHEARSAL_FACTOR if learner_of(self._context.task).has_hidden else 1.0
        weight = factor * sum(absent_rows) / max(n_present_rows, 1.0)
        return Rehearsal(teacher, stored[chosen], min(weight, MAX_REHEARSAL_WEIGHT))

    def _convert(self, scaling: Arrays) -> list[Anchor]:
        """Return the anchors in the present scaling. The stored ones stay valid in theirs."""
        for index, anchor in enumerate(self._anchors):
            if anchor.scaling is not scaling:
                task = self._context.task
                weights = gossip_sgd.rescale_weights(task, anchor.weights, anchor.scaling, scaling)
                self._anchors[index] = replace(anchor, weights=weights, scaling=scaling)
        return self._anchors

    def take_records(self, run: int) -> list[HoldState]:
        """Return the record to persist, if the anchors have changed since the last call."""
        if not self._is_changed:
            return []
        self._is_changed = False
        arrays: dict[str, Array] = {}
        for index, anchor in enumerate(self._anchors):
            arrays |= add_prefix(f"{index}/weights/", anchor.weights)
            arrays |= add_prefix(f"{index}/scaling/", anchor.scaling)
            arrays[f"{index}/learned"] = anchor.learned
        facts = {"devices": [sorted(peer.hex() for peer in each.devices) for each in self._anchors]}
        epoch = Epoch(run, self._context.me)
        return [HoldState(self._context.task_id, ANCHOR_STORAGE_NAME, epoch, arrays, facts)]

    def restore(self, saved: HoldState, run: int) -> None:
        for index, names in enumerate(saved.facts["devices"]):
            devices = frozenset(PeerId(bytes.fromhex(name)) for name in names)
            weights = select_prefix(saved.arrays, f"{index}/weights/")
            scaling = select_prefix(saved.arrays, f"{index}/scaling/")
            learned = saved.arrays[f"{index}/learned"]
            self._anchors.append(Anchor(devices, weights, scaling, learned))
        if saved.epoch.number != run:
            self.keep_only(())  # An earlier release has begun another run in this home folder.

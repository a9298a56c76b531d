"""Base class for parts whose state converges to the network mean through pairwise averaging.

The local input (`own`) is stored beside the running average (`mixed`), so that later changes can be
applied as a difference. Every device averages with weight 1. The scalar `starter` is 1 at the
device that began the epoch and 0 elsewhere, so it converges to 1 / N and converts means to totals.
"""

from __future__ import annotations

import math
from random import Random
from typing import Any, ClassVar, Final

import numpy as np

from protocol.exchange import Epoch, Refusal
from protocol.merge_rules import apply_increments, measure_relative_change, replace_contribution
from protocol.tensors import Arrays

from ...model_state.base import Part, Snapshot, TaskContext
from ...persisted_records import HoldState

CONVERGENCE_TOLERANCE: Final = 1e-12
"""Relative change below which an exchange counts as converged. Rounding alone contributes 1e-16 per
exchange.
"""

SCALING_TOLERANCE: Final = 1e-7
"""Looser tolerance for statistics that only standardize features. It saves a third of their
exchanges.
"""

EPOCH_S: Final = 3600.0
"""Maximum epoch length in seconds. Periodic restarts bound the lifetime of any undetected error."""


class AveragedPart(Part):
    """Base class for task state that converges to the network mean by gossip averaging.

    `tolerance` is the relative change per exchange below which the average counts as converged.
    """

    storage_name: ClassVar[str]
    """Storage name of this peer's local input."""

    encoding: ClassVar = "f64"

    def __init__(self, context: TaskContext, period_s: float | None, random: Random) -> None:
        super().__init__(context, period_s, random)
        saved, own = context.states.get(self.name), context.states.get(self.storage_name)
        self.own: Arrays | None = dict(own.arrays) if own else None
        self.mixed: Arrays | None = dict(saved.arrays) if saved else None
        self._epoch = saved.epoch if saved else Epoch(0, context.me)
        self.exchanges_in_epoch = int(saved.facts["exchanges_in_epoch"]) if saved else 0
        self.began = float(saved.facts["began"]) if saved else 0.0
        self.disturbed = 0
        """Number of times that convergence had to restart because a converged average moved or
        local data changed.
        """
        self.last_change = math.inf
        """Relative change of the average in the last exchange."""
        self.tolerance = (
            SCALING_TOLERANCE if "weights" in context.task.parts else CONVERGENCE_TOLERANCE
        )

    @property
    def epoch(self) -> Epoch | None:
        return self._epoch if self.is_taking_part else None

    @property
    def is_taking_part(self) -> bool:
        return self.mixed is not None

    @property
    def wants_exchange(self) -> bool:
        return self.is_taking_part

    @property
    def is_unmixed(self) -> bool:
        return self.exchanges_in_epoch == 0

    def withdraw(self) -> None:
        self.mixed = self.own = None

    def enter(self, epoch: Epoch, now: float) -> list[Any]:
        """Start a new averaging period (epoch) by resetting the running average to this device's
        input. Return the records to persist.
        """
        assert self.own is not None
        self._epoch, self.began, self.exchanges_in_epoch = epoch, now, 0
        self.mixed = {**self.own, "starter": np.array(float(epoch.starter == self._me))}
        self.rounds.start(now)
        return [self._make_state_record()]

    def set_local_input(self, own: Arrays, now: float) -> list[Any]:
        """Replace this device's input, add the difference to the running average, and return the
        records to persist.

        A running minimum, maximum or set union cannot be narrowed this way. If one has to be, a
        restart of averaging becomes due.
        """
        before, self.own = self.own, dict(own)
        if self.mixed is None or before is None:
            return [*self.enter(self._epoch, now), self._make_input_record()]
        if all(np.array_equal(own[name], before[name]) for name in own):
            return []
        self.mixed, is_too_wide = replace_contribution(self.manifest, self.mixed, before, own)
        self.disturbed += 1
        if is_too_wide:
            self.began = now - EPOCH_S
        self.rounds.start(now)
        return [self._make_state_record(), self._make_input_record()]

    def snapshot(self) -> Snapshot | Refusal:
        if self.mixed is None:
            return Refusal("not-taking-part", 60_000)
        return Snapshot(self._epoch, self.mixed, self.encoding)

    def apply_exchange(self, delta: Arrays, took_s: float, now: float) -> list[Any]:
        assert self.mixed is not None
        self.last_change = self._measure_change(delta)
        is_still = self.last_change <= self.tolerance
        self.mixed = apply_increments(self.manifest, self.mixed, delta)
        self.exchanges_in_epoch += 1
        self.disturbed += self.rounds.is_settled and not is_still
        self.rounds.committed(took_s, is_still, now)
        return [self._make_state_record()]

    def _measure_change(self, delta: Arrays) -> float:
        """Return the size of an update relative to the running average."""
        assert self.mixed is not None
        return measure_relative_change(self.manifest, delta, self.mixed)

    def _make_state_record(self) -> HoldState:
        assert self.mixed is not None
        facts = {"exchanges_in_epoch": self.exchanges_in_epoch, "began": self.began}
        return HoldState(self._task_id, self.name, self._epoch, dict(self.mixed), facts)

    def _make_input_record(self) -> HoldState:
        assert self.own is not None
        return HoldState(self._task_id, self.storage_name, self._epoch, dict(self.own), {})

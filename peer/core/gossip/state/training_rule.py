"""The decisions in which the rules of gossip training differ.

`run_rule.py` holds for a `gossip` task, and `robust_rule.py` for a `robust` one.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping
from typing import Any, ClassVar, Final, NamedTuple

from protocol.exchange import Epoch
from protocol.tensors import Arrays

from ...model_state.base import Scaling
from .device_sketch import DeviceSketch
from .local_updates import UpdatePlan
from .run_state import RunState

MAX_SOLO_UPDATES: Final = 40
"""Local updates before meeting any peer: enough for a usable model, but few enough to limit
divergence.
"""


class ExchangeOffer(NamedTuple):
    """A peer's averaging weight in one exchange, and the terms that it stores with the update."""

    weight: int
    terms: Arrays | None = None


class TrainingRule(ABC):
    """A rule by which the weights in `state` are scaled, updated, exchanged and finished."""

    may_rest: ClassVar[bool]
    """True if the exchanges end. Otherwise they only slow down, and each update is stored."""

    def __init__(self, state: RunState) -> None:
        self._state = state

    # Data and scaling

    @abstractmethod
    def note_rows(self, earlier_rows: int) -> bool:
        """Adapt to a new read of the rows. Return True if a local update should follow."""

    @abstractmethod
    def choose_slowdown(self) -> float:
        """Return the minimum period of the statistics, as a multiple of that of the weights."""

    @abstractmethod
    def takes_scaling(self, converged: Scaling) -> bool:
        """Return True if converged statistics become the scaling at once."""

    @abstractmethod
    def convert(self, before: Scaling, after: Scaling) -> Mapping[str, Any]:
        """Convert the weights to another scaling. Return the facts that change in the result."""

    @abstractmethod
    def update_pace(self, now: float) -> None:
        """Decide whether the weights are stale, or should await news."""

    def must_restart(self, scaling: Scaling) -> bool:
        """Return True if this device discards its weights instead of training on in `scaling`."""
        return False

    def forget_partners(self) -> None:  # noqa: B027
        """Drop what is known of the partners' weights, because the scaling or the run changes."""

    # Updates and exchanges

    @abstractmethod
    def count_solo_updates(self, *, has_partners: bool) -> int:
        """Return the number of local updates that may precede the first exchange."""

    @abstractmethod
    def plan_update(self) -> UpdatePlan: ...

    @abstractmethod
    def offer(self) -> ExchangeOffer: ...

    @abstractmethod
    def check_weight(self, weight: int) -> str | None:
        """Return the rejection reason "weight" if a neighbour claims too many rows, or None."""

    @abstractmethod
    def mix(self, delta: Arrays) -> None:
        """Apply the step of an exchange."""

    @abstractmethod
    def review_exchange(self, delta: Arrays) -> None:
        """Learn from the step of an exchange whether the devices still disagree."""

    # The published result

    @abstractmethod
    def count_devices(self, sketch: DeviceSketch) -> Mapping[str, Any]:
        """Return the facts of a result that count its devices, as JSON values."""

    @abstractmethod
    def get_evaluation_epoch(self) -> Epoch | None:
        """Return the epoch in which the scores of the model are averaged."""

    @property
    def has_finished(self) -> bool:
        """True if further exchanges would hardly change the model."""
        return self._state.pace.is_resting if self.may_rest else self._state.has_plateaued

    @property
    def rest_at(self) -> float | None:
        """The time at which training ends unless a partner goes on, or None."""
        return self._state.pace.find_rest_time(self._state.age) if self.may_rest else None

"""Interface of round protocols: exchange timing, partner selection and convergence detection."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Sequence
from random import Random
from typing import ClassVar, Final

from protocol.membership.identity import PeerId

USUAL_PERIOD_S: Final = 0.25
"""Default interval between exchanges in seconds, used when none is configured or measured."""


class Rounds(ABC):
    """Interface of schedulers that decide when a peer averages, with which neighbour, and whether
    the average has converged.
    """

    due: float
    """Time at which to start the next exchange."""

    follows_plans: ClassVar = False
    """True if an all-reduce schedule (`allreduce.py`) may override partner selection when all
    members know each other.
    """

    @abstractmethod
    def __init__(self, period_s: float | None, random: Random) -> None: ...

    @property
    @abstractmethod
    def is_settled(self) -> bool:
        """True if the average has converged, so that exchanges with any partner barely change
        it.
        """

    @abstractmethod
    def start(self, now: float) -> None:
        """Reset convergence detection and schedule the next averaging step soon, because the values
        being averaged have changed.
        """

    @abstractmethod
    def began(self, now: float) -> None:
        """Schedule the next gossip round. This is called at the start of each round, even if no
        partner is available.
        """

    def slow_down(self, factor: float) -> None:
        """Keep exchanges at least `factor` usual periods apart, in favour of another part. A
        scheduler may ignore this request.
        """
        return None

    def hurry(self, now: float) -> None:
        """Bring the next exchange forward to `now`, because a partner in an all-reduce schedule is
        waiting.
        """
        self.due = min(self.due, now)

    @abstractmethod
    def partner(self, neighbours: Sequence[PeerId]) -> PeerId | None:
        """Choose a partner from the available neighbours, or return None."""

    @abstractmethod
    def meets(self, partner: PeerId, company: int) -> None:
        """Record the partner of the current averaging step, for convergence detection. `company` is
        the number of available partners.
        """

    @abstractmethod
    def committed(self, took_s: float, is_still: bool, now: float) -> None:
        """Record a completed averaging step that took `took_s` seconds. `is_still` is true if it
        changed the values only negligibly.
        """

    @abstractmethod
    def failed(self, now: float) -> None:
        """Record that an attempt to average with a neighbour failed, and schedule a retry."""

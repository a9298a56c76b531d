"""Tracking of whether other peers have unlearned this device's data after it leaves a task.

An exact model is free of the data once an epoch that started without this device has converged. The
device polls its neighbours' results, with exponential backoff, until the epoch number is high
enough. For a gossip-trained model, it learns only that a participant has heard of the departure.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from protocol.exchange import Epoch
from protocol.membership.identity import PeerId

from ...overlay.neighbour import Neighbour

FIRST_POLL_S: Final = 4.0
"""Seconds from the poll that follows a departure to the next. No new epoch converges sooner."""

MAX_POLL_INTERVAL_S: Final = 3600.0


class UnlearningTracker:
    """Detects when the federated model no longer includes local data. `is_exact` says whether the
    model unlearns exactly.
    """

    def __init__(self, *, is_exact: bool) -> None:
        self._is_exact = is_exact
        self._free_from: int | None = None
        """Number of the first epoch that excludes this device's data."""
        self._wait_s = FIRST_POLL_S
        self.is_unlearned: bool | None = None
        """True once local data is unlearned and False until then. None if this is unknowable or the
        device still participates.
        """
        self.is_heard: bool | None = None
        """True once another participant knows that this device has left, and None while the device
        participates.
        """
        self._polled: PeerId | None = None
        self._polled_at = 0.0

    @property
    def is_polling(self) -> bool:
        """True while an answer from a participant could tell the owner something new."""
        return self.is_heard is False or self.is_unlearned is False

    def record_withdrawal(self, epoch: int, *, has_exchanged: bool) -> None:
        """Record the averaging period (epoch) in which this device stopped contributing, to
        recognize later results without its data.
        """
        self._free_from, self._wait_s = epoch + has_exchanged, FIRST_POLL_S

    def start_tracking(self) -> None:
        """Start waiting for confirmation that this device's data has left the federated model, if
        the model supports exact unlearning.
        """
        self.is_unlearned = False if self._is_exact and self._free_from is not None else None
        self.is_heard = False

    def stop_tracking(self) -> None:
        self.is_unlearned = None
        self.is_heard = None
        self._polled = None

    def note_poll(self, partner: PeerId, now: float) -> None:
        """Record that a participant is being asked for its result."""
        if self.is_heard is False:
            self._polled = partner
            self._polled_at = now

    def check_for_answer(self, neighbours: Mapping[PeerId, Neighbour]) -> None:
        """Note whether the polled participant has answered. The record that announces the departure
        precedes the poll on the same connection.
        """
        partner = neighbours.get(self._polled) if self._polled is not None else None
        if partner is not None and (partner.last_heard or 0.0) > self._polled_at:
            self.is_heard = True
            self._polled = None

    def confirm_removal(self) -> bool:
        """Record that a participant's model is free of this device's rows. Return True if that is
        new.
        """
        if self.is_unlearned is not False:
            return False
        self.is_unlearned = True
        self.is_heard = True
        return True

    def schedule_poll(self, now: float) -> float:
        """Return the time at which to next ask a neighbour whether the model still includes this
        device's data.

        Each call doubles the wait.
        """
        wait_s, self._wait_s = self._wait_s, min(2.0 * self._wait_s, MAX_POLL_INTERVAL_S)
        return now + wait_s

    def observe_epoch(self, epoch: Epoch) -> bool:
        """Return True the first time that a neighbour's result comes from an averaging period
        (epoch) that excludes this device's data.
        """
        if self._free_from is not None and epoch.number >= self._free_from:
            return self.confirm_removal()
        return False

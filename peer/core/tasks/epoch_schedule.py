"""The times at which a peer restarts the average of a task's statistics (SPEC 5.1).

An average keeps the share of a peer that has gone, so only a new epoch removes it.
"""

from __future__ import annotations

from random import Random
from typing import Final

from protocol.exchange import Epoch
from protocol.membership.identity import PeerId

from ..gossip.state.gossip_average import EPOCH_S
from ..gossip.state.statistics import StatisticsPart

DEBOUNCE_S: Final = 2.0
"""Seconds between noticing a departure and starting a new epoch, so that concurrent departures and
detections are merged.
"""

EPOCH_SKIP_RANGE: Final = 256
"""Range of the random increment added to the epoch number when a clone may also start an epoch.

An epoch is identified by its number and initiator, so clones' epochs could collide. Hundreds of
increments fit in EPOCH_SLACK_S.
"""


class EpochSchedule:
    """The pending request for a new epoch of one task."""

    def __init__(self, statistics: StatisticsPart, random: Random) -> None:
        self._statistics = statistics
        self._random = random
        self.restart_at: float | None = None
        self._is_own = False
        """True if this peer must start the pending epoch itself, even if another peer starts one
        first.
        """
        self.partners: set[PeerId] = set()
        """The peers with which this one has averaged its statistics in the current epoch."""

    def request_own(self, now: float) -> None:
        """Schedule a restart that no other peer's epoch can replace."""
        self.request(now)
        self._is_own = self.restart_at is not None

    def request(self, now: float, heard: float | None = None) -> None:
        """Schedule a restart of gossip averaging to remove a departed peer's data.

        Do nothing if averaging has already restarted since `heard`, the time of the last contact
        with that peer.
        """
        is_mended = self._statistics.is_taking_part and self._statistics.begins_epochs
        if is_mended and (heard is None or heard >= self._statistics.began):
            soon = now + DEBOUNCE_S * (1 + self._random.random())
            self.restart_at = min(self.restart_at or soon, soon)

    def cancel(self) -> None:
        """Cancel the scheduled restart of averaging."""
        self.restart_at, self._is_own = None, False

    def on_entered(self) -> None:
        """Note that an epoch has begun, which satisfies a request unless it had to be our own."""
        self.partners.clear()
        if not self._is_own:
            self.restart_at = None

    def take_next(self) -> Epoch:
        """Return the identifier of the next averaging period (epoch), and clear the scheduled
        restart.
        """
        epoch = self._statistics.next_epoch()
        skipped = self._random.randrange(EPOCH_SKIP_RANGE) if self._is_own else 0
        self.cancel()
        return Epoch(epoch.number + skipped, epoch.starter)

    def is_due(self, partners: int, now: float, *, is_cut_off: bool) -> bool:
        """Return True if averaging should restart now, either on request or because the periodic
        restart is due.

        A peer that can reach no partner never restarts. It is probably the one that is offline, and
        it would lose the federated model.
        """
        if not (self._statistics.is_taking_part and self._statistics.begins_epochs):
            return False
        if is_cut_off:
            self.restart_at = self.restart_at and max(self.restart_at, now + DEBOUNCE_S)
            return False
        if (
            self.restart_at is not None
            and self.restart_at <= now
            and partners > 0
            and self._statistics.is_protected(now)
        ):
            self.restart_at = now + DEBOUNCE_S
        is_old = partners > 0 and now - self._statistics.began >= EPOCH_S
        return is_old or (self.restart_at is not None and self.restart_at <= now)

"""The choice of a round's roster without a fixed leader (SPEC 14.3).

Any ready device may propose the roster. The one with the lowest id goes first, and the others
follow at intervals if it stays silent.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from typing import Final

from protocol.custom_models.messages import MAX_ROSTER, Roster, RunStatus
from protocol.membership.identity import PeerId

from ...learning.custom_models.weight_updates import Update
from ..events import Seconds
from .peer_messaging import Channel

PROPOSAL_STAGGER_S: Final = 1.0
"""Seconds that a device leaves to each ready device with a lower id before it proposes a roster
itself.
"""

RETRY_S: Final = 0.25
"""Seconds before another proposal after a failed attempt, in which the other members' announcements
arrive.
"""


class RosterAgreement:
    """The rosters that this device may join or propose, and the time of its next proposal.

    In all methods, `ready` holds the peers that have trained from this device's checkpoint, and
    `fixed` holds the members of the first round if the task admits no others.
    """

    def __init__(self, channel: Channel) -> None:
        self._channel = channel
        self._me = channel.context.me
        self._abandoned: deque[bytes] = deque(maxlen=2 * MAX_ROSTER)
        """The nonces of recent rosters that must be neither joined nor waited for."""
        self._complete_since: float | None = None
        self._retry_at = 0.0

    def list_proposals(self, ready: Mapping[PeerId, RunStatus]) -> list[Roster]:
        rosters = [status.roster for status in ready.values() if status.roster]
        return sorted(
            (roster for roster in rosters if roster.nonce not in self._abandoned),
            key=lambda roster: roster.nonce,
        )

    def find_invitation(
        self,
        ready: Mapping[PeerId, RunStatus],
        update: Update,
        quorum: int,
        fixed: tuple[bytes, ...] | None,
    ) -> Roster | None:
        """Return the first cohort proposed by a peer that includes this device, is reachable and
        meets the quorum, or None.
        """
        for roster in self.list_proposals(ready):
            is_reachable = set(roster.members) - self._channel.peers.keys() == {self._me}
            is_private = len(roster.members) >= quorum and fixed in (None, roster.members)
            if is_reachable and is_private and update.metrics.keys() >= set(roster.metrics):
                return roster
        return None

    def select_members(
        self, ready: Mapping[PeerId, RunStatus], fixed: tuple[bytes, ...] | None
    ) -> list[PeerId]:
        """Return this device and the ready peers that can all reach each other, in ascending
        order.
        """
        members = [self._me]
        for peer in sorted(ready, key=lambda peer: -len(ready[peer].peers)):
            if set(members) <= set(ready[peer].peers) and peer in (fixed or ready):
                members.append(peer)
        return sorted(members[:MAX_ROSTER])

    def schedule_proposal(self, members: list[PeerId], now: Seconds) -> float:
        """Return the time at which this device may propose `members`, which are all ready."""
        self._complete_since = self._complete_since or max(now, self._retry_at)
        return self._complete_since + PROPOSAL_STAGGER_S * members.index(self._me)

    def cancel_proposal(self) -> None:
        self._complete_since = None

    def build_roster(
        self, ready: Mapping[PeerId, RunStatus], members: list[PeerId], update: Update
    ) -> Roster:
        # A metric that only some members report would be summed over fewer devices than the quorum.
        reported = [ready[peer].metrics for peer in members if peer != self._me]
        metrics = set(update.metrics).intersection(*reported)
        nonce = self._channel.context.random.randbytes(16)
        return Roster(nonce, tuple(members), tuple(sorted(metrics)))

    def abandon(self, roster: Roster, now: Seconds) -> None:
        self._abandoned.append(roster.nonce)
        self._retry_at = now + RETRY_S

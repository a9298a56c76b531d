"""The choice of the partner for the next exchange (SPEC 5.2 and 23.2.3).

The partner is drawn uniformly from the task's participants that are reachable and have not asked
this peer to wait. For weights, connected peers are preferred. A peer that is reached through
another member, its forwarder, is skipped while that member itself exchanges.

While all participants follow an all-reduce schedule, that names the partner instead. The choice
affects only the speed of convergence, because every exchange preserves the network's mean.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from protocol.exchange import (
    BUSY_RETRY_MS,
    TOO_SLOW,
    ExchangeDropped,
    Subject,
)
from protocol.membership.identity import PeerId
from protocol.training_runs import TRAINING_RUNS

from ..events import Seconds, TaskId
from ..model_state import Part
from ..overlay.connection_table import Link
from ..protocol_extension import NodeContext
from ..tasks.participation import Participation
from .allreduce_scheduler import AllReduceScheduler

BYPASS_AFTER_S: Final = 5.0
"""Seconds of failed exchanges with a forwarder after which gossip goes to the peers behind it. A
forwarder that is merely busy completes one sooner.
"""


def is_left_out(participation: Participation, part: Part, links: Iterable[Link]) -> bool:
    """Return True if `part` needs training runs, and the peer of these connections lacks them."""
    weights = participation.gossip_weights
    needs_runs = part is weights and weights.has_runs
    return needs_runs and not all(link.supports(TRAINING_RUNS) for link in links)


class PartnerSelector:
    """Chooses exchange partners, and remembers which of them have refused."""

    def __init__(self, context: NodeContext) -> None:
        self._links = context.links
        self._view = context.view
        self.scheduler = AllReduceScheduler(context.me, context.links, context.view)
        self._asked_to_wait: dict[tuple[PeerId, Subject], float] = {}
        self._failing_since: dict[Subject, dict[PeerId, float]] = {}
        """The time of the first failed exchange with each partner since its last completed one."""

    def choose(
        self, participation: Participation, part: Part, now: Seconds, *, may_dial: bool
    ) -> PeerId | None:
        """Return a partner for `part`, which need not be connected yet, or None if none is free."""
        subject = Subject(participation.task_id, part.name)
        self._asked_to_wait = {
            key: until for key, until in self._asked_to_wait.items() if until > now
        }
        partners = [
            n
            for n in self._view.partners(participation.task_id)
            if not is_left_out(participation, part, self._links.get_established(n.peer))
        ]
        reachable = [
            n.peer
            for n in partners
            if now >= n.backoff_until and (n.links or (may_dial and n.dialling.is_ready(now)))
        ]
        free = [peer for peer in reachable if (peer, subject) not in self._asked_to_wait]
        if part is participation.gossip_weights and any(n.links for n in partners):
            # On a sparse graph most members are unreachable, and each attempt to dial one would
            # cost a round of training.
            free = [peer for peer in free if self._view.is_linked(peer)]
        candidates = self.scheduler.filter_partners(participation, part, free, now)
        if candidates is None:
            candidates = self._keep_gossip_neighbours(subject, free, now)
        return part.rounds.partner(candidates)

    def count_available(self, subject: Subject, now: Seconds) -> int:
        """Count the connected peers that are available for pairwise averaging, excluding those that
        are busy or recently timed out.
        """
        soon = now + BUSY_RETRY_MS / 1000
        partners = [
            n.peer
            for n in self._view.partners(TaskId(subject.task))
            if n.links and n.backoff_until <= now
        ]
        neighbours = self._keep_gossip_neighbours(subject, partners, now)
        return sum(self._asked_to_wait.get((peer, subject), now) <= soon for peer in neighbours)

    def record_exchange(self, subject: Subject, partner: PeerId, now: Seconds) -> bool:
        """Note a completed exchange. Return True if a schedule calls for another at once."""
        self._failing_since.get(subject, {}).pop(partner, None)
        return self.scheduler.record_exchange(subject, partner, now)

    def record_failure(self, dropped: ExchangeDropped, now: Seconds) -> None:
        """Note that an exchange was refused or cut off, so that its partner is left alone."""
        self._failing_since.setdefault(dropped.subject, {}).setdefault(dropped.partner, now)
        if dropped.reason == TOO_SLOW:
            self._view.record_stall(dropped.partner, now)
        self._asked_to_wait[dropped.partner, dropped.subject] = now + dropped.retry_ms / 1000

    def _keep_gossip_neighbours(
        self, subject: Subject, peers: Sequence[PeerId], now: float
    ) -> Sequence[PeerId]:
        """Remove the peers that are connected only through a participant that passes gossip on.

        A forwarder stays a participant while it rests or is stuck, but its exchanges fail.
        """
        if self._links.count_unforwarded() == len(self._links):
            return peers
        failing_since = self._failing_since.get(subject, {})
        active = {
            partner.peer
            for partner in self._view.partners(subject.task)
            if now < failing_since.get(partner.peer, now) + BYPASS_AFTER_S
        }
        return [
            peer for peer in peers if self._links.is_gossip_neighbour(peer, active.__contains__)
        ]

"""The attempts to complete a round with a roster of devices, which the `synchronous` and the `app`
protocol share (SPEC 14.3).

A device has at most one attempt at a time. An update that may have left in one attempt never enters
another, because the difference between the two sums could reveal it.
"""

from __future__ import annotations

import hashlib
import math
from abc import abstractmethod
from dataclasses import replace

from protocol.custom_models.messages import MAX_ROSTER, Roster, RunStatus
from protocol.membership.identity import PeerId

from ...status.waits import Wait, WaitCause
from ..events import Action, Seconds
from ..notifications import RoundAborted, RoundMissed
from .aggregation import Aggregation
from .base import RoundProtocol
from .peer_messaging import Channel
from .roster_agreement import RosterAgreement
from .training_run import CustomRun


class RosterProtocol(RoundProtocol):
    """Base class of the protocols that run one secure aggregation per round. A subclass decides
    what is summed, what becomes of the total, and how a device catches up.
    """

    def __init__(self, run: CustomRun, channel: Channel) -> None:
        super().__init__(run, channel)
        self._attempt: Aggregation | None = None
        self._agreement = RosterAgreement(channel)
        self._is_away = False
        """True if the grant's interval outlasts the round's deadline, so that waiting is futile."""

    @abstractmethod
    def _create_attempt(self, roster: Roster, now: Seconds) -> Aggregation: ...

    @abstractmethod
    def _apply_result(self, attempt: Aggregation, now: Seconds) -> list[Action]: ...

    @abstractmethod
    def _list_sources(self) -> list[PeerId]: ...

    @abstractmethod
    def _catch_up(self, peer: PeerId, now: Seconds) -> list[Action]: ...

    def _finish_if_spent(self) -> bool:
        """Return True if this device must join no further round."""
        return False

    @property
    def _roster(self) -> Roster | None:
        return self._attempt.roster if self._attempt else None

    @property
    def _is_between_noisy_rounds(self) -> bool:
        return self.settings.is_private and self._attempt is None and not self._is_finished

    def on_chunk(self, peer: PeerId, xid: bytes, data: bytes, now: Seconds) -> list[Action] | None:
        actions = self._attempt.on_chunk(peer, xid, data, now) if self._attempt else None
        return super().on_chunk(peer, xid, data, now) if actions is None else actions

    def _advance_round(self, now: Seconds) -> list[Action]:
        actions = self._check_attempt(self._attempt, now) if self._attempt else []
        if self._attempt is None:
            self._apply_interval(now)
        if self._attempt or self.transfers.downloads:
            return actions
        sources = self._list_sources()
        if self.update is not None and (sources or self.update.base != self._digest):
            self.update = None
            self.run.notice = (
                "a round closed without this device; if that recurs, train fewer steps per round"
            )
            actions.append(RoundMissed(self.task.name))
        if sources:
            return actions + (
                self._catch_up(self.random.choice(sources), now) if self._take_slot(now) else []
            )
        if self._finish_if_spent():
            return actions
        if (roster := self._find_invitation() or self._propose(now)) is None:
            return actions
        self._attempt = self._create_attempt(roster, now)
        self._agreement.cancel_proposal()
        # New terms stop an unmasked step at once, because its replies can hold raw rows.
        if self._attempt.is_masked:
            self.channel.admit_round(self._attempt.members, now)
        # The first input leaves as soon as all keys have come, and so before the attempt expires.
        actions += self.channel.store_sending_time(self._attempt.expires_at)
        return actions + self._attempt.open(now) + self._check_attempt(self._attempt, now)

    def _apply_interval(self, now: Seconds) -> None:
        """Stay out of rosters until the grant allows the next update.

        The egress gate would refuse the update only after the other members have spent theirs.
        """
        allowed_at = self.channel.next_update_at
        # Training begins only once the interval has passed, and must end within the deadline too.
        slack_s = max(self.settings.deadline - self._took_ms / 1000, 0.0)
        self._is_away = not self._has_reached(allowed_at - slack_s, now)
        if now < allowed_at:
            self.update = None

    def _build_status(self) -> RunStatus:
        status = super()._build_status()
        if self._is_away and status.phase in ("standby", "training"):
            return replace(status, phase="idle")
        return status

    # Agreeing on a roster

    @property
    def _fixed_members(self) -> tuple[bytes, ...] | None:
        return self.run.checkpoint.progress.members if self.run.checkpoint else None

    @property
    def _quorum(self) -> int:
        return len(self._fixed_members) if self._fixed_members else super()._quorum

    @property
    def _is_sampled(self) -> bool:
        return self.me in self._draw_sample()

    def _draw_sample(self) -> list[PeerId]:
        """Sample the devices that should train in this round. Devices with the same peers and
        checkpoint draw the same sample.
        """
        if self._fixed_members:
            return [PeerId(member) for member in self._fixed_members]
        candidates = [self.me, *self._list_awaited()]
        size = min(
            max(self._quorum, math.ceil(self.settings.fraction * len(candidates))), MAX_ROSTER
        )
        if size < len(candidates):
            candidates.sort(key=lambda peer: hashlib.sha256((self._digest or b"") + peer).digest())
        return candidates[:size]

    def _find_ready_peers(self) -> dict[PeerId, RunStatus]:
        peers = self.channel.peers.items()
        return {
            peer: s
            for peer, s in peers
            if (s.phase, s.digest) == ("ready", self._digest)
            and self._stragglers.turns.get(peer) != s.turn
        }

    def _find_invitation(self) -> Roster | None:
        if self.update is None:
            return None
        ready = self._find_ready_peers()
        return self._agreement.find_invitation(
            ready, self.update, self._quorum, self._fixed_members
        )

    def _propose(self, now: Seconds) -> Roster | None:
        """Propose the cohort for this round's aggregation, or return None if it is too early."""
        ready = self._find_ready_peers()
        members = self._agreement.select_members(ready, self._fixed_members)
        if (
            not self._can_close(ready, members, now)
            or self.update is None
            or self._agreement.list_proposals(ready)
        ):
            self._agreement.cancel_proposal()
            return None
        if not self._has_reached(self._agreement.schedule_proposal(members, now), now):
            return None
        return self._agreement.build_roster(ready, members, self.update)

    def _can_close(
        self, ready: dict[PeerId, RunStatus], members: list[PeerId], now: Seconds
    ) -> bool:
        """Return True if aggregation can start: a quorum has trained, and the other sampled devices
        are ready or past the deadline.

        Devices that miss the deadline are marked as stragglers.
        """
        if (self.script == "absent" and self.update is None) or not (ready or self.update):
            self._deadline = None
            return False
        has_quorum = len(members) - (self.update is None) >= self._quorum
        outstanding = self._list_outstanding(ready)
        # Without a quorum, giving up on a device helps only if another can take its place in the
        # sample.
        if self._has_deadline_passed(has_quorum, now) and (
            has_quorum or len(self._draw_sample()) <= len(self._list_awaited())
        ):
            self._stragglers.mark(
                [*outstanding, *(peer for peer, status in ready.items() if status.roster)]
            )
            self.due, outstanding = now, []
        self._explain_wait(len(members), outstanding)
        return has_quorum and not outstanding

    def _list_outstanding(self, ready: dict[PeerId, RunStatus]) -> list[PeerId]:
        resting = [
            peer
            for peer, status in self.channel.peers.items()
            if (status.phase, status.digest) == ("standby", self._digest)
        ]
        return [peer for peer in self._draw_sample() if peer not in (self.me, *ready, *resting)]

    # Completing a round

    def _check_attempt(self, attempt: Aggregation, now: Seconds) -> list[Action]:
        if attempt.is_complete:
            self.channel.admit_round((), now)
            return self._apply_result(attempt, now)
        reason = attempt.failure
        if departed := attempt.list_departed():
            reason = f"{self.channel.format_names(departed)} dropped out"
        elif self._has_reached(attempt.expires_at, now):
            reason = f"{self.channel.format_names(attempt.list_slowest())} did not answer"
        elif not attempt.is_spent and any(
            r.nonce < attempt.roster.nonce and {*r.members} & {*attempt.members}
            for r in self._agreement.list_proposals(self._find_ready_peers())
        ):
            reason = "another roster was proposed at the same time"
        if reason is None:
            self._waiting_for = Wait(
                WaitCause.AGGREGATING, n_devices=len(attempt.members), detail=self._round_label
            )
            return []
        if attempt.is_spent:
            self.run.notice = f"{self._round_label} was abandoned, because {reason}"
        # Members that are alive announce a new turn when they give up, which leaves only the silent
        # ones marked.
        peers = self.channel.peers
        self._stragglers.mark(
            p
            for p in attempt.members
            if p in peers and (peers[p].roster == attempt.roster or now >= attempt.expires_at)
        )
        return [
            *self._cancel_round(now),
            RoundAborted(self.task.name, round=self._round + 1, reason=reason),
        ]

    def _cancel_round(self, now: Seconds) -> list[Action]:
        attempt, self._attempt = self._attempt, None
        if attempt is None:
            return []
        self.channel.admit_round((), now)
        if attempt.is_spent:
            self.update = None
        self._agreement.abandon(attempt.roster, now)
        self._deadline = None
        self._turn += 1
        return attempt.close(now)

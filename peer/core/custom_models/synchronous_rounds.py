"""The `synchronous` protocol: one secure sum of updates per round, followed by the same outer step
on every device (SPEC 14.3).

There is no fixed leader. Any ready device may propose the roster; the one with the lowest id goes
first, and the others follow at intervals if it stays silent. A device that misses a round downloads
the most advanced checkpoint, which also ends a fork after a partition.
"""

from __future__ import annotations

import hashlib
import math
from collections import deque
from dataclasses import replace
from typing import Final

from protocol.custom_models.messages import MAX_ROSTER, Roster, RunStatus
from protocol.custom_models.task_definition import MAX_8_BIT_ROSTER, OPTIMIZER_SLOTS
from protocol.membership.identity import PeerId

from ...learning.custom_models.optimizers import apply_outer_step
from ...learning.custom_models.weight_updates import Weights
from ...status.waits import Wait, WaitCause
from ..events import Action, Seconds
from ..notifications import RoundAborted, RoundMissed
from .aggregation import Aggregation
from .base import RoundProtocol
from .checkpoints import Checkpoint
from .peer_messaging import Channel
from .stand_in import StandIn
from .training_run import CustomRun, DeviceShare

PROPOSAL_STAGGER_S: Final = 1.0
"""Seconds that a device leaves to each ready device with a lower id before it proposes a roster
itself.
"""

RETRY_S: Final = 0.25
"""Seconds before another proposal after a failed attempt, in which the other members' announcements
arrive.
"""

SHORT_TURN_S: Final = 0.1
"""Seconds of training below which only the end of a turn is announced. Every announcement wakes
every other daemon.
"""


class SynchronousProtocol(RoundProtocol):
    """Synchronous federated averaging: devices agree on each round's cohort, securely aggregate
    their updates and apply the mean.
    """

    def __init__(self, run: CustomRun, channel: Channel) -> None:
        super().__init__(run, channel)
        self._attempt: Aggregation | None = None
        self._abandoned: deque[bytes] = deque(maxlen=2 * MAX_ROSTER)
        """The nonces of recent rosters that must be neither joined nor waited for."""
        self._complete_since: float | None = None
        self._retry_at = 0.0
        self._stand_in = StandIn(self.layout, is_weighted=self.settings.weighting == "examples")
        n_rows = 1 + OPTIMIZER_SLOTS[self.settings.optimizer]
        stored = run.checkpoint
        if self.settings.control_variates and stored is not None and len(stored.state) > n_rows:
            # The control variate must not stay in the checkpoint, which neighbours download.
            self._stand_in.control = stored.state[n_rows].copy()
            run.checkpoint = Checkpoint(stored.progress, stored.state[:n_rows].copy())

    def _list_private_rows(self) -> list[Weights]:
        if self._stand_in.control is None or self._is_finished:
            return []
        return [self._stand_in.control]

    def _set_checkpoint(self, checkpoint: Checkpoint) -> None:
        before = self.run.checkpoint
        if before is None or (before.progress.resets or 0) != (checkpoint.progress.resets or 0):
            self._stand_in.reset()
        super()._set_checkpoint(checkpoint)

    def list_devices(self) -> list[DeviceShare]:
        devices = super().list_devices()
        for peer in self._list_contributors():
            if peer != self.me and peer not in self.channel.peers:
                state = "left" if self.channel.has_left(peer) else "absent"
                devices.append(DeviceShare(self.channel.context.view.name(peer), state))
        return devices

    def _list_contributors(self) -> list[PeerId]:
        contributors = self.run.checkpoint.progress.contributors if self.run.checkpoint else None
        return [PeerId(peer) for peer in contributors or ()]

    @property
    def _roster(self) -> Roster | None:
        return self._attempt.roster if self._attempt else None

    def on_chunk(self, peer: PeerId, xid: bytes, data: bytes, now: Seconds) -> list[Action] | None:
        actions = self._attempt.on_chunk(peer, xid, data, now) if self._attempt else None
        return super().on_chunk(peer, xid, data, now) if actions is None else actions

    def _advance_round(self, now: Seconds) -> list[Action]:
        actions = self._check_attempt(self._attempt, now) if self._attempt else []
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
        if not self._may_train:
            self._finish_early()
            return actions
        if (roster := self._find_invitation() or self._propose(now)) is None:
            return actions
        self._attempt = self._create_attempt(roster, now)
        self._complete_since = None
        return actions + self._attempt.open(now) + self._check_attempt(self._attempt, now)

    def _finish_early(self) -> None:
        """Make the current model final, because repeated rounds have used up this device's privacy
        budget.

        The others adopt a final model in place of any unfinished one. This device therefore waits
        until a quorum shows that no later round is complete or under way.
        """
        checkpoint = self.run.checkpoint
        if checkpoint is None or self._is_finished:
            return
        peers = self.channel.peers
        ahead = [
            peer
            for peer, status in peers.items()
            if status.round > self._round or status.roster is not None
        ]
        if ahead or len(peers) + 1 < self.task.quorum:
            self._explain_wait(len(peers) + 1, ahead)
            return
        self._set_checkpoint(
            Checkpoint(replace(checkpoint.progress, stopped="rounds"), checkpoint.state)
        )

    def _create_attempt(self, roster: Roster, now: Seconds) -> Aggregation:
        assert self.update is not None
        assert self.run.checkpoint is not None
        update = self.update
        if self.settings.control_variates:
            update = self._stand_in.correct(update, self.run.checkpoint.state[0], roster)
        return Aggregation(self, roster, update, now)

    # Catching up

    def _catch_up(self, peer: PeerId, now: Seconds) -> list[Action]:
        return self.transfers.request(peer, "checkpoint", now)

    @property
    def _rank(self) -> tuple[bool, int, bytes]:
        return self._is_finished, self._round, self._digest or b""

    def _list_sources(self) -> list[PeerId]:
        """Return the peers with the most advanced checkpoint, if it is ahead of the local one."""
        peers = self.channel.peers.items()
        usable = {
            peer: status
            for peer, status in peers
            if self.transfers.is_available(peer) and self._wants_checkpoint(status)
        }
        ranks = {
            peer: (status.phase == "finished", status.round, status.digest)
            for peer, status in usable.items()
            if status.digest
        }
        return [
            peer
            for peer, rank in ranks.items()
            if rank > self._rank and rank == max(ranks.values())
        ]

    def _on_model(self, peer: PeerId, part: str, model: Checkpoint) -> bool:
        if (
            model.progress.stopped is not None,
            model.progress.round,
            model.progress.digest,
        ) <= self._rank:
            return False
        self._counted_examples = 0
        self._set_checkpoint(model)
        return True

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
            if (s.phase, s.digest) == ("ready", self._digest) and self._missed.get(peer) != s.turn
        }

    def _list_proposals(self) -> list[Roster]:
        rosters = [status.roster for status in self._find_ready_peers().values() if status.roster]
        return sorted(
            (roster for roster in rosters if roster.nonce not in self._abandoned),
            key=lambda roster: roster.nonce,
        )

    def _find_invitation(self) -> Roster | None:
        """Return the first cohort proposed by a peer that includes this device, is reachable and
        meets the quorum, or None.
        """
        for roster in self._list_proposals() if self.update else ():
            assert self.update is not None
            is_reachable = set(roster.members) - self.channel.peers.keys() == {self.me}
            is_private = len(roster.members) >= self._quorum and self._fixed_members in (
                None,
                roster.members,
            )
            if is_reachable and is_private and self.update.metrics.keys() >= set(roster.metrics):
                return roster
        return None

    def _propose(self, now: Seconds) -> Roster | None:
        """Propose the cohort for this round's aggregation, or return None if it is too early.
        Devices with lower ids propose first.
        """
        ready = self._find_ready_peers()
        members = self._select_members(ready)
        if (
            not self._can_close(ready, members, now)
            or self.update is None
            or self._list_proposals()
        ):
            self._complete_since = None
            return None
        self._complete_since = self._complete_since or max(now, self._retry_at)
        if not self._has_reached(
            self._complete_since + PROPOSAL_STAGGER_S * members.index(self.me), now
        ):
            return None
        # A metric that only some members report would be summed over fewer devices than the quorum.
        metrics = set(self.update.metrics).intersection(
            *(ready[peer].metrics for peer in members if peer != self.me)
        )
        roster = Roster(self.random.randbytes(16), tuple(members), tuple(sorted(metrics)))
        return self._add_missing_contributors(roster)

    def _add_missing_contributors(self, roster: Roster) -> Roster:
        """Name the earlier contributors that a roster lacks, except those outside the sample."""
        candidates = [self.me, *self._list_awaited()]
        unsampled = set(candidates) - set(self._draw_sample())
        missing = [peer for peer in self._list_contributors() if peer not in roster.members]
        departed = tuple(peer for peer in missing if self.channel.has_left(peer))
        absent = tuple(peer for peer in missing if peer not in departed and peer not in unsampled)
        return replace(roster, absent=absent or None, departed=departed or None)

    def _select_members(self, ready: dict[PeerId, RunStatus]) -> list[PeerId]:
        """Return this device and the ready peers that can all reach each other, in ascending
        order.
        """
        members = [self.me]
        for peer in sorted(ready, key=lambda peer: -len(ready[peer].peers)):
            if set(members) <= set(ready[peer].peers) and peer in (self._fixed_members or ready):
                members.append(peer)
        return sorted(members[:MAX_ROSTER])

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
            self._mark_stragglers(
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
            return self._apply_result(attempt, now)
        reason = attempt.failure
        if departed := attempt.list_departed():
            reason = f"{self.channel.format_names(departed)} dropped out"
        elif self._has_reached(attempt.expires_at, now):
            reason = f"{self.channel.format_names(attempt.list_slowest())} did not answer"
        elif not attempt.is_spent and any(
            r.nonce < attempt.roster.nonce and {*r.members} & {*attempt.members}
            for r in self._list_proposals()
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
        self._mark_stragglers(
            p
            for p in attempt.members
            if p in peers and (peers[p].roster == attempt.roster or now >= attempt.expires_at)
        )
        return [
            *self._cancel_round(now),
            RoundAborted(self.task.name, round=self._round + 1, reason=reason),
        ]

    def _apply_result(self, attempt: Aggregation, now: Seconds) -> list[Action]:
        assert attempt.result is not None
        assert self.run.checkpoint is not None
        (progress, mean), before = attempt.result, self.run.checkpoint
        state = before.state.copy() if before.readers else before.state
        apply_outer_step(self.layout, self.settings, state, mean, before.progress.round)
        self._mark_stragglers(self._list_outstanding(self._find_ready_peers()))
        self._attempt = self.update = self.run.notice = None
        for member in attempt.members:
            self.channel.context.view.record_exchange(member)
        self._counted_examples = attempt.summed.examples
        is_due = self._stand_in.is_due(attempt.roster, before.progress.round, self._took_ms)
        if self.settings.control_variates and is_due:
            self._stand_in.learn(attempt.summed, mean, attempt.roster)
        if self.settings.bits == 8 and len(attempt.members) > MAX_8_BIT_ROSTER:
            self.run.notice = (
                f"8-bit sums are too coarse for more than {MAX_8_BIT_ROSTER} devices, and the last "
                f"round had {len(attempt.members)}; start a task with bits=16"
            )
        if self._took_ms < 1000 * SHORT_TURN_S:
            self._announce_training_at = now + SHORT_TURN_S
        return attempt.close(now) + self._complete_round(
            Checkpoint(progress, state), attempt.members
        )

    def _cancel_round(self, now: Seconds) -> list[Action]:
        attempt, self._attempt = self._attempt, None
        if attempt is None:
            return []
        if attempt.is_spent:
            self.update = None
        self._abandoned.append(attempt.roster.nonce)
        self._retry_at, self._deadline = now + RETRY_S, None
        self._turn += 1
        return attempt.close(now)

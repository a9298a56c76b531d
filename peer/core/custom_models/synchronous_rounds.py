"""The `synchronous` protocol: one secure sum of updates per round, followed by the same outer step
on every device (SPEC 14.3).

A device that misses a round downloads the most advanced checkpoint, which also ends a fork after a
partition.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from protocol.custom_models.messages import MAX_CONTRIBUTORS, Roster
from protocol.custom_models.task_definition import MAX_8_BIT_ROSTER, OPTIMIZER_SLOTS
from protocol.membership.identity import PeerId

from ...learning.custom_models.optimizers import apply_precise_step
from ...learning.custom_models.weight_updates import Weights
from ...status.task_records import DeviceShare, DeviceState
from ..events import Action, Seconds
from .aggregation import Aggregation
from .checkpoints import Checkpoint
from .peer_messaging import Channel
from .roster_protocol import RosterProtocol
from .stand_in import StandIn
from .training_run import CustomRun
from .weight_anchor import WeightAnchor

SHORT_TURN_S: Final = 0.1
"""Seconds of training below which only the end of a turn is announced. Every announcement wakes
every other daemon.
"""


class SynchronousProtocol(RosterProtocol):
    """Synchronous federated averaging: devices agree on each round's cohort, securely aggregate
    their updates and apply the mean.
    """

    def __init__(self, run: CustomRun, channel: Channel) -> None:
        super().__init__(run, channel)
        self._stand_in = StandIn(self.layout, is_weighted=self.settings.weighting == "examples")
        self._resume()

    def _resume(self) -> None:
        super()._resume()
        self._stand_in.reset()
        n_rows = 1 + OPTIMIZER_SLOTS[self.settings.optimizer]
        stored = self.run.checkpoint
        if self.settings.control_variates and stored is not None and len(stored.state) > n_rows:
            # The control variate must not stay in the checkpoint, which neighbours download.
            self._stand_in.control = stored.state[n_rows].copy()
            self.run.checkpoint = Checkpoint(stored.progress, stored.state[:n_rows].copy())

    def _list_private_rows(self) -> list[Weights]:
        if self._stand_in.control is None or self._is_finished:
            return []
        return [self._stand_in.control]

    def _get_anchor(self) -> WeightAnchor | None:
        return None if self._is_finished else self._stand_in.anchor

    def _set_checkpoint(self, checkpoint: Checkpoint) -> None:
        before = self.run.checkpoint
        if before is None or (before.progress.resets or 0) != (checkpoint.progress.resets or 0):
            self._stand_in.reset()
        super()._set_checkpoint(checkpoint)

    def list_devices(self) -> list[DeviceShare]:
        devices = super().list_devices()
        for peer in self._list_contributors():
            if peer != self.me and peer not in self.channel.peers:
                state: DeviceState = "left" if self.channel.has_left(peer) else "absent"
                name = self.channel.context.view.name(peer)
                devices.append(DeviceShare(name, state, None, None, None, None))
        return devices

    def _list_contributors(self) -> list[PeerId]:
        contributors = self.run.checkpoint.progress.contributors if self.run.checkpoint else None
        return [PeerId(peer) for peer in contributors or ()]

    def _list_omitted(self, participants: set[PeerId]) -> set[PeerId]:
        included = self._list_contributors() or self._fixed_members or ()
        if not 0 < len(included) < MAX_CONTRIBUTORS:
            return set()
        return participants.difference(included)

    def _finish_if_spent(self) -> bool:
        """Make the current model final if repeated rounds have used up this device's privacy
        budget, and return True if they have.

        The others adopt a final model in place of any unfinished one. This device therefore waits
        until a quorum shows that no later round is complete or under way.
        """
        if self._may_train:
            return False
        checkpoint = self.run.checkpoint
        if checkpoint is None or self._is_finished:
            return True
        peers = self.channel.peers
        ahead = [
            peer
            for peer, status in peers.items()
            if status.round > self._round or status.roster is not None
        ]
        if ahead or len(peers) + 1 < self.task.quorum:
            self._explain_wait(len(peers) + 1, ahead)
            return True
        self._set_checkpoint(
            Checkpoint(replace(checkpoint.progress, stopped="rounds"), checkpoint.state)
        )
        return True

    def _create_attempt(self, roster: Roster, now: Seconds) -> Aggregation:
        assert self.update is not None
        assert self.run.checkpoint is not None
        update = self.update
        if self.settings.control_variates:
            update = self._stand_in.correct(update, self.run.checkpoint.state[0], roster)
        return Aggregation(self, roster, update, now, is_precise=True)

    # Catching up

    def _catch_up(self, peer: PeerId, now: Seconds) -> list[Action]:
        return self.transfers.request(peer, "checkpoint", now)

    @property
    def _rank(self) -> tuple[bool, int, bytes]:
        return self._is_finished, self._round, self._digest or b""

    def _list_sources(self) -> list[PeerId]:
        """Return the peers with the most advanced checkpoint, if it is ahead of the local one."""
        ranks = {
            peer: (status.phase == "finished", status.round, status.digest)
            for peer, status in self.channel.peers.items()
            if status.digest
            and self.transfers.is_available(peer)
            and self._wants_checkpoint(status)
        }
        return [
            peer
            for peer, rank in ranks.items()
            if rank > self._rank and rank == max(ranks.values())
        ]

    def _on_model(self, peer: PeerId, part: str, model: Checkpoint) -> bool:
        progress = model.progress
        if (progress.stopped is not None, progress.round, progress.digest) <= self._rank:
            return False
        self._counted_examples = 0
        self._set_checkpoint(model)
        return True

    # Agreeing on a roster

    def _propose(self, now: Seconds) -> Roster | None:
        """Also name the earlier contributors that the roster lacks, unless they are unsampled."""
        roster = super()._propose(now)
        if roster is None:
            return None
        candidates = [self.me, *self._list_awaited()]
        unsampled = set(candidates) - set(self._draw_sample())
        missing = [peer for peer in self._list_contributors() if peer not in roster.members]
        departed = tuple(peer for peer in missing if self.channel.has_left(peer))
        absent = tuple(peer for peer in missing if peer not in departed and peer not in unsampled)
        return replace(roster, absent=absent or None, departed=departed or None)

    # Completing a round

    def _apply_result(self, attempt: Aggregation, now: Seconds) -> list[Action]:
        assert attempt.result is not None
        assert self.run.checkpoint is not None
        (progress, mean), before = attempt.result, self.run.checkpoint
        self._best.keep_if_best(progress)
        state = before.state.copy() if before.readers else before.state
        apply_precise_step(self.layout, self.settings, state, mean, progress)
        self._stragglers.mark(self._list_outstanding(self._find_ready_peers()))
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

"""The `app` protocol, which agrees on the steps of a program that runs on every device (SPEC 14.7).

A step is scheduled like a synchronous round, but its outcome is appended to a log instead of being
applied to weights. The checkpoint holds only the number and digest of the last step. A device that
is behind downloads the steps that it lacks, in order.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

import numpy as np

from protocol.custom_models.app_steps import Buffer, StepRecord, StepRequest, pack_step, unpack_step
from protocol.custom_models.messages import (
    MAX_HISTORY,
    Progress,
    Roster,
    RoundSummary,
    RunStatus,
    StepOffer,
)
from protocol.membership.identity import PeerId
from protocol.messages import Message
from protocol.wire import WireError

from ...learning.custom_models.weight_updates import Update
from ...status.waits import Wait, WaitCause
from ..events import Action, Persist, Seconds
from ..notifications import StepCompleted, StepRefused
from ..overlay.connection_table import Link
from .aggregation import Aggregation
from .checkpoints import Checkpoint, StoreStep
from .peer_messaging import Channel
from .roster_protocol import RosterProtocol
from .step_aggregation import StepAggregation, StepUpdate, hash_contributors
from .step_offers import LocalStep, StepOffers
from .step_transfers import LENGTH_BYTES, StepTransfers
from .training_run import CustomRun

ROLL_CALL_S: Final = 120.0
"""The longest wait for further devices before the first step. The task's deadline is meant for
training and can be hours.
"""


class AppProtocol(RosterProtocol):
    """Agrees with the other devices on the outcome of each step, and keeps the log of steps
    complete.
    """

    def __init__(self, run: CustomRun, channel: Channel) -> None:
        super().__init__(run, channel)
        self.step_transfers = StepTransfers(run, channel, self._on_data)
        self.transfers = self.step_transfers
        self.offers = StepOffers(
            run, channel, lambda: LocalStep(self._round_label, self._digest, self._offer)
        )
        self._spent_with: bytes | None = None
        self._has_withheld_reply = False
        self._writes: list[Action] = []
        self._previous_attempt: Aggregation | None = None
        if run.checkpoint is not None:
            # An app's checkpoint holds no weights, so there is nothing to load.
            run.checkpoint.state = np.zeros((1, 1), np.float32)

    # The script

    def set_attached(self, is_attached: bool) -> None:
        super().set_attached(is_attached)
        if not is_attached:
            return
        if self.offers.conflict is not None:
            self.update = None
            self.offers.conflict = None
            if self._attempt is not None:
                self._attempt.failure = "the replies could not be averaged"
        if self.run.checkpoint is None:
            self._restart_log()

    def submit(self, update: Update, now: Seconds) -> None:
        """Accept the script's input to the next step, unless that step has been completed in the
        meantime.
        """
        assert isinstance(update, StepUpdate)
        if update.base != self._digest or self._is_ready or self._is_finished:
            return
        if self.script == "training":
            self.script = "waiting"
        self._took_ms = round(1000 * (now - (self._turn_started_at or now)))
        self._turn += 1
        if update.offer.values and self.run.is_budget_spent:
            # The app goes on without this device's reply, so that it can still evaluate and save
            # its model.
            update = replace(update, offer=StepOffer(update.offer.request, 0, 0, 0, 0), reply=None)
            self._has_withheld_reply = True
        self.update = replace(update, offer=replace(update.offer, spent_with=self._spent_with))

    def report(self, summaries: Sequence[RoundSummary], *, is_final: bool) -> None:
        """Show the script's rounds and metrics in the task's status. `is_final` means that its
        program has ended.
        """
        checkpoint = self.run.checkpoint
        if checkpoint is None or self._is_finished:
            return
        by_round = {
            summary.round: summary for summary in (*checkpoint.progress.history, *summaries)
        }
        history = tuple(by_round[number] for number in sorted(by_round)[-MAX_HISTORY:])
        checkpoint.progress = replace(
            checkpoint.progress, history=history, stopped="rounds" if is_final else None
        )
        if is_final:
            self._set_checkpoint(checkpoint)

    def find_wait(self) -> Wait | None:
        if self.offers.conflict is not None:
            return Wait(WaitCause.ERROR, detail=self.offers.conflict)
        peers = self.channel.peers
        ahead = [peer for peer, status in peers.items() if status.round > self._round + 1]
        if self._attempt is None and ahead:
            if not any(self.transfers.is_available(peer) for peer in ahead):
                return Wait(WaitCause.STEP_LOST, detail=self._round_label)
            return Wait(WaitCause.CATCHING_UP, self.channel.list_names(ahead))
        if self.script == "training":
            return Wait(WaitCause.APP_RUNNING)
        dissenters = self.offers.list_dissenters()
        if dissenters and self._waiting_for is not None:
            return self._waiting_for._replace(others=self.channel.list_names(dissenters))
        return self._waiting_for

    def record_release(self, contributors: list[PeerId]) -> list[Action]:
        self._spent_with = hash_contributors(contributors)
        return super().record_release(contributors) if self._offer and self._offer.values else []

    # The network

    def on_message(self, link: Link, message: Message, now: Seconds) -> list[Action]:
        if not isinstance(message, StepRequest):
            return super().on_message(link, message, now)
        self.channel.refresh(now)
        if message.step:
            return self.step_transfers.serve_step(link, message, self._round)
        reply = self.update.reply if isinstance(self.update, StepUpdate) else None
        return self.step_transfers.serve_reply(link, message, reply, self._digest, now)

    def _build_status(self) -> RunStatus:
        return replace(super()._build_status(), offer=self._offer)

    def _advance_round(self, now: Seconds) -> list[Action]:
        actions = self._attempt.advance(now) if isinstance(self._attempt, StepAggregation) else []
        conflict = self.offers.check(self._attempt, self._list_awaited)
        if conflict is not None:
            self._writes.append(StepRefused(self.task.name, reason=conflict))
        actions += super()._advance_round(now)
        return actions

    def _save(self, now: Seconds) -> list[Action]:
        writes = self._writes
        self._writes = []
        return writes + (super()._save(now) if self._is_finished else [])

    def _unload(self, now: Seconds) -> list[Action]:
        return self._close_previous_attempt(now)

    def _close_previous_attempt(self, now: Seconds) -> list[Action]:
        attempt = self._previous_attempt
        self._previous_attempt = None
        return attempt.close(now) if attempt else []

    def _start_turn(self, now: Seconds) -> list[Action]:
        return [] if self._list_sources() else super()._start_turn(now)

    # Agreeing on a step

    @property
    def _offer(self) -> StepOffer | None:
        return self.update.offer if isinstance(self.update, StepUpdate) else None

    @property
    def _may_train(self) -> bool:
        # A step without an update costs no privacy budget, and `submit` withholds the others.
        return True

    @property
    def _quorum(self) -> int:
        assert self.task.app is not None
        return self.task.app.min_nodes if self._round else self.settings.min_devices

    @property
    def _deadline_s(self) -> float:
        return self.settings.deadline if self._round else min(self.settings.deadline, ROLL_CALL_S)

    @property
    def _round_label(self) -> str:
        return f"step {self._round + 1}"

    def _find_invitation(self) -> Roster | None:
        roster = super()._find_invitation()
        if (
            roster is None
            or self.offers.conflict is not None
            or not set(roster.members) <= self.offers.collect_matching().keys()
        ):
            return None
        return roster

    def _find_ready_peers(self) -> dict[PeerId, RunStatus]:
        matching = self.offers.collect_matching()
        return {
            peer: status for peer, status in super()._find_ready_peers().items() if peer in matching
        }

    def _list_outstanding(self, ready: dict[PeerId, RunStatus]) -> list[PeerId]:
        dissenters = self.offers.list_dissenters()
        return [peer for peer in super()._list_outstanding(ready) if peer not in dissenters]

    def _propose(self, now: Seconds) -> Roster | None:
        return super()._propose(now) if self.offers.conflict is None else None

    def _create_attempt(self, roster: Roster, now: Seconds) -> Aggregation:
        assert isinstance(self.update, StepUpdate)
        offers = {
            peer: offer for peer, offer in self.offers.collect().items() if peer in roster.members
        }
        return StepAggregation(self, self.step_transfers, roster, self.update, offers, now)

    def _apply_result(self, attempt: Aggregation, now: Seconds) -> list[Action]:
        assert isinstance(attempt, StepAggregation)
        # Slower members may still ask for this device's input to the secure sum, so each session is
        # kept for one more step.
        actions = self._close_previous_attempt(now)
        self._previous_attempt = attempt
        self._stragglers.mark(self._list_outstanding(self._find_ready_peers()))
        self._stragglers.clear(attempt.members)
        self._attempt = None
        self.run.notice = None
        if self._has_withheld_reply:
            self.run.notice = "repeated rounds have used up the stated privacy loss, so this device's last updates were left out"
        record, parts = attempt.build_step()
        self._append_step(record, pack_step(record, parts))
        return actions

    # The log

    def _wants_checkpoint(self, status: RunStatus) -> bool:
        return self.script != "absent" and not self._is_finished

    def _list_sources(self) -> list[PeerId]:
        """Return the peers with the longest log, if it is ahead of the local one. Equally long logs
        are ranked by their digests.
        """
        ranks = {}
        for peer, status in self.channel.peers.items():
            if (
                status.digest not in (None, self._digest)
                and self._wants_checkpoint(status)
                and self.transfers.is_available(peer)
            ):
                ranks[peer] = (status.round, status.phase == "finished", status.digest or b"")
        best = max(ranks.values(), default=None)
        if best is None or best < (self._round, False, self._digest or b""):
            return []
        return [peer for peer, rank in ranks.items() if rank == best]

    def _catch_up(self, peer: PeerId, now: Seconds) -> list[Action]:
        if self.channel.peers[peer].round == self._round:
            self._restart_log()
        return self.step_transfers.request_step(peer, self._round + 1, now)

    def _on_model(self, peer: PeerId, part: str, model: Checkpoint) -> bool:
        return False  # An app downloads steps instead of models.

    def _on_data(self, step: int, stream: bytearray) -> bool:
        if step == 0:
            return isinstance(self._attempt, StepAggregation) and self._attempt.add_reply(
                bytes(memoryview(stream)[LENGTH_BYTES:])
            )
        try:
            record, _ = unpack_step(memoryview(stream))
        except WireError:
            return False
        if record.number != self._round + 1 or self._attempt is not None or self._is_finished:
            return False
        if record.previous != self._digest:
            # This device completed a step that the others abandoned. Their log is longer, so it
            # replaces the local one.
            is_forked = self._round > 0
            self._restart_log()
            return is_forked
        self._append_step(record, [memoryview(stream)])
        return True

    def _append_step(self, record: StepRecord, pieces: Sequence[Buffer]) -> None:
        assert self.run.checkpoint is not None
        self._move_to(
            replace(self.run.checkpoint.progress, round=record.number, digest=record.digest)
        )
        self._writes.append(Persist((StoreStep(self.run.task_id, record.number, pieces),)))
        self._writes.append(
            StepCompleted(self.task.name, step=record.number, devices=len(record.members))
        )

    def _restart_log(self) -> None:
        self._move_to(Progress(0, self.run.task_id, ()))

    def _move_to(self, progress: Progress) -> None:
        self._set_checkpoint(Checkpoint(progress, np.zeros((1, 1), np.float32)))
        self.update = None
        self.offers.conflict = None
        self._spent_with = None
        if self.script == "training":
            self.script = "waiting"

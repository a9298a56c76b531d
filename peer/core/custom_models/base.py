"""The base class of the training protocols for user-defined models, which handles scheduling,
deadlines and checkpoints (SPEC 14.2).

A script is absent, waiting for its turn or training. A protocol consumes the submitted update and
produces the next checkpoint, after which the script gets another turn. Handlers only record
changes; `advance` makes all decisions.
"""

from __future__ import annotations

import hashlib
import math
from abc import ABC, abstractmethod
from collections.abc import Iterable
from dataclasses import dataclass
from typing import ClassVar, Final, Literal

import numpy as np

from protocol.custom_models.app_steps import StepRequest
from protocol.custom_models.gossip_messages import PayloadRequest
from protocol.custom_models.messages import (
    CUSTOM,
    ModelRefusal,
    ModelRequest,
    Progress,
    Roster,
    RunStatus,
    RunWithdrawal,
)
from protocol.membership.identity import PeerId
from protocol.messages import Message

from ...consent.grants import Grant
from ...learning.custom_models.weight_updates import Layout, Update, Weights
from ...status.task_records import DeviceShare
from ...status.waits import Remedy, RemedyKind, Wait, WaitCause
from ..events import Action, Persist, Seconds, Train
from ..jobs import ReadCheckpoint, ReleaseMemory
from ..notifications import RoundCompleted, RoundsFinished, RoundStarted
from ..overlay.connection_table import Link
from ..persisted_records import StoreValue
from ..tasks.owner_decision import OwnerDecision
from .best_model import BestModel
from .checkpoints import Checkpoint, SaveSchedule, StoreCheckpoint, make_best_checkpoint
from .missing_devices import MissingDevices
from .model_transfers import Transfers
from .peer_messaging import Channel
from .round_status import describe_own_share, describe_peers, explain_round_wait
from .stragglers import Stragglers
from .training_run import CustomRun
from .weight_anchor import WeightAnchor
from .weight_loading import WeightLoading

MIN_TURN_S: Final = 0.03
"""Minimum seconds between turns. A round takes up to nine messages per link, of which four are
refunded; a peer accepts 200 a second.
"""


@dataclass(frozen=True, slots=True)
class Turn:
    """The identity of the weights from which a script trains.

    The script fetches them again whenever `version` changes, and names `base` in its update.
    """

    version: str
    base: bytes


class RoundProtocol(ABC):
    """Base state machine that runs the training rounds of a user-defined model on one device."""

    min_turn_s: ClassVar[float] = MIN_TURN_S

    def __init__(self, run: CustomRun, channel: Channel) -> None:
        self.run = run
        self.channel = channel
        self.task = run.definition
        self.settings = run.definition.training
        self.me, self.random = channel.context.me, channel.context.random
        self.layout = Layout(self.task.tensors)
        self.transfers = Transfers(run, channel, self._on_download)
        self.script: Literal["absent", "waiting", "training"] = "absent"
        self.update: Update | None = None
        self.published: Checkpoint | None = None
        """The locally trained model that neighbours may download in the gossip and robust
        protocols.
        """
        self.due = 0.0
        self._grant: Grant | None = None
        self._turn = self.random.getrandbits(32)
        self._turn_started_at: float | None = None
        self._took_ms = 0
        self._counted_examples = 0
        """This device's examples in the last round, if that was an exact weighted mean of all."""
        self._not_before = 0.0
        self._saves = SaveSchedule()
        self._best = BestModel(run, self.settings.attackers)
        self._replaced: Checkpoint | None = None
        """The final model that another has replaced, until it is stored."""
        self._may_keep_replaced = self.task.app is None
        """False once such a model has been kept. Only the first is this device's own."""
        self._has_completed_round = False
        self._is_saved = True
        self._is_stopping = False
        self._loading = WeightLoading()
        self._too_few_examples_in: int | None = None
        """The round in which the last submission was discarded, if it was."""
        self._missing = MissingDevices(run, channel)
        self._stragglers = Stragglers(channel)
        self._deadline: tuple[object, float] | None = None
        self._waiting_for: Wait | None = None
        self._announce_training_at = 0.0
        """The time until which the start of a turn is not announced, because the turn is expected
        to end before.
        """

    # Hooks

    @abstractmethod
    def _advance_round(self, now: Seconds) -> list[Action]:
        """Take the next step in the current training round, or download a newer checkpoint if this
        device is behind.
        """

    @abstractmethod
    def _cancel_round(self, now: Seconds) -> list[Action]:
        """Abandon the round in progress."""

    @abstractmethod
    def _on_model(self, peer: PeerId, part: str, model: Checkpoint) -> bool:
        """Handle model weights downloaded from `peer`, and return False if they are unusable.
        `part` is "checkpoint" or "update".
        """

    @property
    def _is_ready(self) -> bool:
        """True if this device has trained and waits for the round to complete."""
        return self.update is not None

    @property
    def _is_sampled(self) -> bool:
        return True

    @property
    def _may_train(self) -> bool:
        return not self.run.is_budget_spent

    @property
    def _roster(self) -> Roster | None:
        return None

    @property
    def _is_between_noisy_rounds(self) -> bool:
        """True if this device's next step would begin a round that costs privacy budget."""
        return False

    @property
    def _deadline_s(self) -> float:
        return self.settings.deadline

    @property
    def _round_label(self) -> str:
        return f"round {(self.settings.earlier_rounds or 0) + self._round + 1}"

    def _resume(self) -> None:
        """Rebuild the protocol's arrays from the run's checkpoint as it was stored, and remove the
        private rows from that checkpoint. All earlier arrays are dropped.
        """
        self.published = None
        self._best.model = None
        self._best.forget_answers()

    def _list_private_rows(self) -> list[Weights]:
        """Return the arrays that are stored with the latest checkpoint and never sent."""
        return []

    def _get_anchor(self) -> WeightAnchor | None:
        return None

    def _list_private_values(self) -> list[StoreValue]:
        """Return the other records that are stored with the latest checkpoint."""
        return []

    def _take_unsaved_best(self) -> Checkpoint | None:
        """Return the best model if it has changed since the last call."""
        return self._best.take_unsaved()

    def _list_best_sources(self) -> list[PeerId]:
        """Return the peers to ask for the best model, if this device has missed it (SPEC 14.4.3).

        It asks after a restart and at the end. In between, a slow device would double its
        downloads for models that are soon surpassed.
        """
        is_due = self._is_finished or not self._has_completed_round
        if not is_due or not self.run.is_active:
            return []
        return self._best.list_sources(self.channel.links, self.transfers)

    def _accept_best(self, peer: PeerId, model: Checkpoint) -> bool:
        """Keep a downloaded best model, or return False if it is not the one that is missing."""
        return self._best.accept(peer, model)

    def _list_omitted(self, participants: set[PeerId]) -> set[PeerId]:
        """Return those of the `participants` whose updates the checkpoint is known to lack."""
        return set()

    # The script

    @property
    def turn(self) -> Turn:
        assert self._digest is not None
        return Turn(f"{self._round}.{self._digest.hex()}", self._digest)

    @property
    def has_results(self) -> bool:
        """False while a finished task still fetches a model that the script may want to load."""
        is_fetching = any(each.part == "best" for each in self.transfers.downloads.values())
        return not self._is_finished or not (is_fetching or self._list_best_sources())

    def list_devices(self) -> list[DeviceShare]:
        """Describe this device and the connected participants. Only its own share is known."""
        own = describe_own_share(
            self.run, self.channel, self._build_status(), self._counted_examples
        )
        return [own, *describe_peers(self.channel, self._stragglers.turns)]

    @property
    def may_seed(self) -> bool:
        """True if this device may initialize the model weights itself, because it may be in a
        different cluster from the task's author.
        """
        links = self.channel.context.links.get_established(PeerId(self.task.author))
        return bool(self.run.cluster) or any(
            self.channel.received[link.id].cluster
            for link in links
            if link.id in self.channel.received
        )

    def seed(self, state: Weights) -> None:
        """Store the training script's initial weights as the round 0 checkpoint, if there is none
        and the task permits these weights.
        """
        digest = hashlib.sha256(state[0].data).digest()
        if self.run.checkpoint is None and (digest == self.task.initial or self.may_seed):
            self._set_checkpoint(Checkpoint(Progress(0, digest, ()), state))

    def set_attached(self, is_attached: bool) -> None:
        """Record that the user's training script has connected or disconnected. A model update that
        it already submitted is kept.
        """
        self.script, self._too_few_examples_in = "waiting" if is_attached else "absent", None
        self._turn += 1
        self._saves = SaveSchedule()

    def submit(self, update: Update, now: Seconds) -> None:
        """Accept the training script's update for the current round. It is discarded if it has
        fewer examples than the task requires.
        """
        if self.script == "training":
            self.script = "waiting"
        self._took_ms = round(1000 * (now - (self._turn_started_at or now)))
        self._turn += 1
        self._too_few_examples_in = (
            self._round if update.examples < self.task.thresholds.min_rows else None
        )
        if self._too_few_examples_in is None and not (
            self._is_ready or self._is_finished or self.run.is_budget_spent
        ):
            self.update = update

    def request_save(self) -> None:
        """Make `advance` write any unsaved checkpoint, because its file is about to be read."""
        self._saves.due = 0.0

    def prepare_to_stop(self, now: Seconds) -> None:
        """Save every checkpoint without delay from now on, because the daemon is about to stop."""
        self._is_stopping = True
        self.due = now

    def record_release(self, contributors: list[PeerId]) -> list[Action]:
        """Count an update that is about to be added to those of `contributors` towards the privacy
        loss. The count is stored first.
        """
        if not self.settings.is_private:
            return []
        assert not self.run.is_budget_spent, "`submit` accepts no update beyond the stated epsilon"
        self.run.releases += 1
        key = f"releases/{self.run.task_id.hex()}"
        return [Persist((StoreValue(CUSTOM, key, str(self.run.releases).encode()),))]

    def find_wait(self) -> Wait | None:
        """Return the reason why training waits, or None if there is nothing to report."""
        if self._too_few_examples_in is not None:
            return Wait(WaitCause.FEW_EXAMPLES, n_rows=self.task.thresholds.min_rows)
        if self.transfers.downloads:
            return Wait(WaitCause.DOWNLOADING, self.channel.list_names(self.transfers.downloads))
        if self.run.checkpoint is None and self.task.author == self.me:
            return Wait(WaitCause.WEIGHTS_LOST, action=Remedy(RemedyKind.CLOSE))
        if self.run.checkpoint is None:
            return Wait(WaitCause.INITIAL_WEIGHTS, self.channel.list_names([self.task.author]))
        if self.script == "training":
            return Wait(WaitCause.LOCAL_TRAINING, detail=self._round_label)
        return self._waiting_for

    # The network

    def receive(self, link: Link, message: Message, now: Seconds) -> list[Action]:
        """Handle a message, or defer a participant's request until the weights are loaded."""
        assert link.peer is not None
        if self.run.is_unloaded and isinstance(message, ModelRequest | PayloadRequest):
            self.channel.refresh(now)
            if message.offset == 0 and self.channel.is_usable(link):
                self._loading.deferred[link.peer, message.part] = (link, message)
                self.due = now
                return []
        return self.on_message(link, message, now)

    def on_message(self, link: Link, message: Message, now: Seconds) -> list[Action]:
        assert link.peer is not None
        self.due = now
        match message:
            case RunStatus():
                self.channel.received[link.id] = message
            case RunWithdrawal():
                self.channel.received.pop(link.id, None)
            case ModelRefusal():
                self.transfers.on_refusal(link.peer, message, now)
            case StepRequest() | PayloadRequest():
                return [self.channel.refuse(link, message.xid)]
            case ModelRequest():
                self.channel.refresh(now)
                return self.transfers.serve(link, message, self._get_model(message.part), now)
        return []

    def _get_model(self, part: str) -> Checkpoint | None:
        """Return the model that a neighbour's request for `part` downloads, if there is one."""
        models = {
            "checkpoint": self.run.checkpoint,
            "update": self.published,
            "best": self._best.model,
        }
        return models.get(part)

    def on_chunk(self, peer: PeerId, xid: bytes, data: bytes, now: Seconds) -> list[Action] | None:
        """Handle a received chunk of model data, or return None if it does not belong to this
        task.
        """
        actions = self.transfers.on_chunk(peer, xid, data, now)
        if actions is not None and peer not in self.transfers.downloads:
            self.due = now
        return actions

    def _on_download(self, peer: PeerId, part: str, model: Checkpoint) -> bool:
        if part == "best":
            is_accepted = self._accept_best(peer, model)
            if is_accepted:
                self._is_saved = False
            return is_accepted
        if model.progress.round == 0:
            digest = hashlib.sha256(model.state[0].data).digest()
            expected = [Progress(0, digest, ())]
            if self.settings.is_private:
                # Abandoned attempts can use up the privacy budget before the first round completes.
                expected.append(Progress(0, digest, (), stopped="rounds"))
            if model.progress not in expected or not (digest == self.task.initial or self.may_seed):
                return False
        return self._on_model(peer, part, model)

    def advance(self, now: Seconds) -> list[Action]:
        """Advance the training round after a timer, a message or a change of consent, and return
        the resulting actions.
        """
        run, gate = self.run, self.channel.context.gate
        grant = gate.grant(run)
        denial = None
        if run.decision == OwnerDecision.ACCEPTED:
            is_noisy = self._is_between_noisy_rounds
            denial = gate.find_task_denial(run, now, begins_noisy_session=is_noisy)
        permissions = grant, denial, run.task_id in self.channel.context.table.closed
        if now < self.due and permissions == (self._grant, run.denial, run.is_closed):
            return []
        self._grant, run.denial, run.is_closed = permissions
        self.due, self._waiting_for = math.inf, None
        self.channel.refresh(now)
        self.transfers.expire(now)
        if run.is_active and not run.is_unloaded:
            actions = self._advance_round(now) + self._fetch_best(now) + self._start_turn(now)
        else:
            actions = self._cancel_round(now)
        if not run.is_active:
            self.update = self.published = None
        self.due = min(self.due, self.transfers.next_deadline)
        # The status goes first, because a peer serves only the participants that it knows.
        status = self._announce(now)
        finals = self._missing.compare_finals() if self._is_finished else []
        actions = status + finals + self._save(now) + actions
        return actions + self._load_or_unload(now)

    def _fetch_best(self, now: Seconds) -> list[Action]:
        sources = [] if self.transfers.downloads else self._list_best_sources()
        if not sources:
            return []
        peer = self.random.choice(sources)
        self._best.note_request(peer)
        return self.transfers.request(peer, "best", now)

    def _announce(self, now: Seconds) -> list[Action]:
        is_training = (
            self.script != "absent"
            and self.run.is_active
            and not self._is_ready
            and not self._is_finished
        )
        if (
            is_training
            and self.channel.has_same_audience
            and not self._has_reached(self._announce_training_at, now)
        ):
            return []
        return self.channel.announce(self._build_status())

    def _build_status(self) -> RunStatus:
        if self._is_finished or self._is_ready:
            phase = "finished" if self._is_finished else "ready"
        elif self.script == "absent" or self._too_few_examples_in is not None:
            phase = "idle"
        else:
            phase = "training" if self.script == "training" or self._is_sampled else "standby"
        return RunStatus(
            task=self.run.task_id,
            cluster=self.run.cluster,
            phase=phase,
            round=self._round,
            turn=self._turn,
            took_ms=self._took_ms,
            published=self.published.progress.round if self.published else 0,
            peers=tuple(self.channel.peers),
            metrics=tuple(sorted(self.update.metrics)) if self.update else (),
            digest=self._digest,
            roster=self._roster,
        )

    # Turns and deadlines

    def _start_turn(self, now: Seconds) -> list[Action]:
        is_busy = (
            self._is_ready
            or self._is_finished
            or self.transfers.downloads
            or self._too_few_examples_in == self._round
        )
        if (
            self.script != "waiting"
            or self.run.checkpoint is None
            or is_busy
            or not self._may_train
        ):
            return []
        if not self._is_sampled:
            self._waiting_for = Wait(WaitCause.NOT_SAMPLED, detail=self._round_label)
        elif not self._has_reached(self.channel.next_update_at, now):
            self._waiting_for = Wait(WaitCause.GRANT_INTERVAL, deadline=self.channel.next_update_at)
        elif self._take_slot(now):
            self.script, self._turn_started_at = "training", now
            return [RoundStarted(self.task.name, round=self._round + 1)]
        return []

    def _take_slot(self, now: Seconds) -> bool:
        """Return True if the rate limit allows local training or a model download to start now, and
        if so restart its timer.

        The minimum interval grows with the number of tasks in training, because they share each
        connection's message limit.
        """
        if not self._has_reached(self._not_before, now):
            return False
        runs = self.channel.context.table.custom.values()
        self._not_before = now + self.min_turn_s * sum(
            run.protocol is not None and run.protocol.script != "absent" for run in runs
        )
        return True

    def _has_reached(self, time: float, now: Seconds) -> bool:
        """Return True if the timestamp `time` has passed. Otherwise schedule a wake-up for it and
        return False.
        """
        if now < time:
            self.due = min(self.due, time)
        return now >= time

    def _has_deadline_passed(self, stage: object, now: Seconds) -> bool:
        """Return True if this device has waited for its peers for longer than the task's round
        deadline.

        `stage` identifies what it is waiting for. The timer restarts when `stage` changes and after
        each expiry.
        """
        has_passed = (
            self._deadline is not None and self._deadline[0] == stage and now >= self._deadline[1]
        )
        if self._deadline is None or self._deadline[0] != stage or has_passed:
            self._deadline = stage, now + self._deadline_s
        # Show the others that this device is not the one that hangs.
        self._turn += has_passed and self._is_ready
        self.due = min(self.due, self._deadline[1])
        return has_passed

    def _list_awaited(self) -> list[PeerId]:
        """Return the peers whose updates the round should wait for."""
        return self._stragglers.list_awaited(self._took_ms, self.settings.deadline, self._round)

    def _explain_wait(self, n_ready: int, outstanding: Iterable[bytes]) -> None:
        self._waiting_for = explain_round_wait(
            self.run, self.channel, n_ready, self._quorum, outstanding, self._round_label
        )

    # Weights in memory

    @property
    def _needs_weights(self) -> bool:
        """True if a script, a transfer or the training of a neighbour may use the weights."""
        if self.script != "absent" or self.update:
            return True
        if self._loading.deferred or self.transfers.downloads:
            return True
        return self.run.is_active and any(map(self._has_work_with, self.channel.peers.values()))

    def _has_work_with(self, status: RunStatus) -> bool:
        """Return True if a participant trains, or has a final model that this device lacks."""
        if status.phase == "finished":
            return not self._is_finished or status.digest != self._digest
        return status.phase != "idle"

    def _load_or_unload(self, now: Seconds) -> list[Action]:
        step = self._loading.advance(self._needs_weights, self.run.is_unloaded, now)
        if step == "load":
            return [Train(self.run.task_id, ReadCheckpoint())]
        if step != "unload":
            self.due = min(self.due, step)
            return []
        # Unloading can change the status.
        self.due = now
        return [*self._unload(now), Train(self.run.task_id, ReleaseMemory())]

    def _unload(self, now: Seconds) -> list[Action]:
        """Save the checkpoint if it has changed, and drop all weights from memory."""
        self.request_save()
        actions = self._cancel_round(now) + self._save(now)
        checkpoint = self.run.checkpoint
        if checkpoint is not None:
            n_rows = len(checkpoint.state) + len(self._list_private_rows())
            self.run.checkpoint = Checkpoint(checkpoint.progress, np.empty((n_rows, 0), np.float32))
        self._resume()
        return actions

    def on_load_failed(self, now: Seconds) -> None:
        """Try again later. The file may be intact, as when memory was short."""
        self.run.notice = "the checkpoint could not be read; see the daemon's log"
        self._loading.on_failed(now)
        self.due = now

    def on_loaded(
        self, state: Weights | None, best: Weights | None, anchored: Weights | None, now: Seconds
    ) -> list[Action]:
        """Resume from the rows of the checkpoint file, and answer the deferred requests.

        `state` is None if the file is lost. The model is then fetched from a neighbour. `best` is
        the stored best model and `anchored` the absence anchor, unless they are missing or old.
        """
        self.run.notice = None
        requests = self._loading.on_loaded(now)
        self.due = now
        checkpoint = self.run.checkpoint
        # The owner may have erased the model in the meantime.
        if checkpoint is not None and self.run.is_unloaded:
            progress = checkpoint.progress
            self.run.checkpoint = None if state is None else Checkpoint(progress, state)
            self._resume()
            if anchored is not None and (anchor := self._get_anchor()):
                anchor.restore(anchored)
            # Asynchronous gossip names its best model, and stores it among the private rows.
            if best is not None and progress.best is not None and progress.best_digest is None:
                self._best.model = make_best_checkpoint(progress.best, progress.digest, best)
        actions = []
        for link, request in requests:
            if link.id in self.channel.extension.links:
                actions += self.on_message(link, request, now)
        return actions

    # Checkpoints

    @property
    def _round(self) -> int:
        return self.run.checkpoint.progress.round if self.run.checkpoint else 0

    @property
    def _digest(self) -> bytes | None:
        return self.run.checkpoint.progress.digest if self.run.checkpoint else None

    @property
    def _is_finished(self) -> bool:
        return self.run.is_finished

    @property
    def _quorum(self) -> int:
        return self.task.quorum if self._round else self.settings.min_devices

    def _wants_checkpoint(self, status: RunStatus) -> bool:
        """Return True if a peer's newer checkpoint is worth downloading: it is final, or the local
        script is waiting to train.
        """
        return self.script == "waiting" or status.phase == "finished"

    def _set_checkpoint(self, checkpoint: Checkpoint) -> None:
        if self.run.checkpoint is None:
            # The owner may have erased the model from which it came.
            self._best.model = None
        elif self._is_finished and self._may_keep_replaced:
            self._may_keep_replaced = False
            self._replaced = Checkpoint(self.run.checkpoint.progress, self.run.checkpoint.state[:1])
        self._best.forget_answers()
        self.run.checkpoint, self._is_saved, self._deadline = checkpoint, False, None
        self._turn += 1
        if self._is_finished:
            self.update = None

    def _save(self, now: Seconds) -> list[Action]:
        checkpoint = self.run.checkpoint
        is_urgent = self._is_finished or self._is_stopping or not self.run.is_active
        if (
            self._is_saved
            or checkpoint is None
            or not (is_urgent or self._has_reached(self._saves.due, now))
        ):
            return []
        assert not self.run.is_unloaded, "an unloaded checkpoint never changes"
        private_rows = self._list_private_rows()
        size_bytes = checkpoint.state.nbytes + sum(row.nbytes for row in private_rows)
        self._is_saved = True
        self._saves.record_save(size_bytes, now)
        state = checkpoint.state[:1] if self._is_finished else checkpoint.state
        stored = Checkpoint(checkpoint.progress, state)
        files = [StoreCheckpoint(self.run.task_id, "latest", stored, private_rows)]
        anchor = self._get_anchor()
        if anchor is not None and anchor.weights is not None:
            # Earlier releases would take a further private row for the best model.
            anchored = Checkpoint(checkpoint.progress, anchor.weights[None])
            files.append(StoreCheckpoint(self.run.task_id, "anchor", anchored))
        best = self._take_unsaved_best()
        if best is not None:
            # A crash between the two files must not leave a history whose best model is missing.
            files.insert(0, StoreCheckpoint(self.run.task_id, "best", best))
        if self._replaced is not None:
            files.insert(0, StoreCheckpoint(self.run.task_id, "replaced", self._replaced))
            self._replaced = None
        omitted = self._list_omitted(self._missing.list_participants())
        write = Persist((*files, *self._list_private_values(), *self._missing.record(omitted)))
        if self._is_finished:
            return [write, RoundsFinished(self.task.name, round=self._round)]
        return [write]

    def _complete_round(self, checkpoint: Checkpoint, punctual: Iterable[PeerId]) -> list[Action]:
        self._stragglers.clear(punctual)
        if self._round == 0:
            # The wait for the other devices does not count as time trained.
            self._saves = SaveSchedule()
        self._has_completed_round = True
        self._set_checkpoint(checkpoint)
        summary = checkpoint.progress.history[-1]
        return [RoundCompleted(self.task.name, summary.round, summary.devices, summary.metrics)]

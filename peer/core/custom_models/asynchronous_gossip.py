"""The `gossip` protocol with control variates (SPEC 14.10).

A device alternates between training and one exchange with a neighbour, and answers other exchanges
at any time. No device waits for another's training, except in the first round and for the final
average. The fastest devices set the round number, and slower ones skip numbers. While only two
devices train, they form a *pair* and wait for each other in every round.

This module schedules the rounds. `gossip_replica.py` has the arithmetic, `pairwise_exchanges.py`
the exchanges, `common_models.py` the average of all devices, and `gossip_checkpoints.py` the
models that are stored or downloaded whole.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from protocol.custom_models.gossip_messages import GossipContributor, PayloadRequest
from protocol.custom_models.messages import (
    CUSTOM,
    MAX_CONTRIBUTORS,
    MAX_EXAMPLES,
    ModelRefusal,
    RunStatus,
)
from protocol.membership.identity import PeerId
from protocol.messages import Message

from ...learning.custom_models.weight_updates import Update, Weights
from ...status.task_records import DeviceShare, DeviceState
from ...status.waits import Wait, WaitCause
from ..events import Action, Persist, Seconds
from ..overlay.connection_table import Link
from ..persisted_records import StoreValue
from .base import RoundProtocol, Turn
from .checkpoints import Checkpoint, record_round
from .common_models import CommonModel, CommonModelServer, LocalTraining
from .final_merging import can_merge, merge_finals
from .gossip_checkpoints import GossipCheckpoints, Training
from .gossip_replica import STALE_ROUNDS, Replica
from .metric_averages import merge_metrics, summarize
from .peer_messaging import Channel
from .round_status import describe_phase
from .training_run import CustomRun
from .weight_anchor import WeightAnchor

MAX_LAG: Final = 2
"""The rounds by which a device may trail its neighbours before it skips to their round. Equally
fast devices therefore train every round.
"""

MAX_SOLO_ROUNDS: Final = 3
"""The rounds after which a device waits for an update of any other one. A device that is much
faster than all others would otherwise use up the task's rounds on its own data.
"""

ANNOUNCED_ROUNDS: Final = 4
"""The interval of the rounds that a status announces. It goes to every neighbour, whereas the
exchanges carry the exact round anyway.
"""


class AsynchronousGossip(RoundProtocol):
    """Gossip learning in which each device counts by its examples, whatever its speed."""

    min_turn_s = 0.05
    """A round takes up to nine messages per link, and a peer accepts 200 a second."""

    def __init__(self, run: CustomRun, channel: Channel) -> None:
        super().__init__(run, channel)
        self._server = CommonModelServer(channel)
        self._reset()
        self._resume()
        self._trained_round = self._round

    def _reset(self) -> None:
        self._models = GossipCheckpoints(self.run, self.channel, self.layout)
        self._trained_round = 0
        self._scoring: CommonModel | None = None
        """The common model from which the script's current turn started, if it did."""
        self._started_alone = False
        """True if the script's current turn started before any exchange, as after a restart."""
        self._needs_exchange_since: float | None = None
        self._is_impatient = False
        """True if this round has already waited a deadline for other devices' training."""
        self._listed: set[bytes] = set()
        """The contributors whose signed record has named this task."""
        self._present: set[bytes] = set()
        self._seen_training: set[PeerId] = set()
        """The participants that have announced a round while they trained."""

    def _resume(self) -> None:
        self._models = GossipCheckpoints(self.run, self.channel, self.layout)
        self._scoring = None
        if self.run.checkpoint is not None:
            self.run.checkpoint = self._models.restore(self.run.checkpoint)

    def _begin(self, initial: Checkpoint) -> None:
        self._reset()
        self._models.begin(initial.progress.digest, initial.state[0])

    # The script

    def seed(self, state: Weights) -> None:
        super().seed(state)
        if self.run.checkpoint is not None and self.run.checkpoint.state is state:
            self._begin(self.run.checkpoint)

    @property
    def turn(self) -> Turn:
        turn = super().turn
        if self._models.training is None or self.script != "training":
            return turn
        base = self._scoring.progress.digest if self._scoring else turn.base
        return Turn(f"{turn.version}.{self._turn_started_at}", base)

    def list_devices(self) -> list[DeviceShare]:
        if self.run.checkpoint is not None and self.run.checkpoint.progress.contributors:
            return []  # The shares in a merged model are unknown.
        contributors = self._models.table.list_contributors()
        total = sum(max(contributor.mass, 0.0) for contributor in contributors)
        devices = []
        for contributor in contributors:
            state = self._describe_contributor(contributor)
            device = DeviceShare(
                name=self.channel.context.view.name(PeerId(contributor.peer)),
                state=state,
                seconds_per_round=contributor.took_ms / 1000,
                rounds=contributor.updates,
                examples=contributor.examples,
                share=max(contributor.mass, 0.0) / total if total else None,
            )
            devices.append(device)
        return devices

    def _list_omitted(self, participants: set[PeerId]) -> set[PeerId]:
        assert self.run.checkpoint is not None
        history = self.run.checkpoint.progress.history
        n_averaged = history[-1].devices if history else 0
        if not 0 < n_averaged < len(participants):
            return set()
        included = {contributor.peer for contributor in self._models.table.list_contributors()}
        omitted = {peer for peer in participants if peer not in included}
        if n_averaged <= len(included) < MAX_CONTRIBUTORS:
            # A device that lost contact early may have gone on to finish a model of its own.
            absent = self._models.table.list_underrepresented() - self._present
            return omitted | participants.intersection(absent)
        # After missed exchanges, the others' announcements count only if their number fits.
        silent = omitted - self._seen_training
        return silent if len(silent) == len(participants) - n_averaged else omitted & {self.me}

    def _describe_contributor(self, contributor: GossipContributor) -> DeviceState:
        status = self.channel.peers.get(PeerId(contributor.peer))
        if contributor.peer == self.me:
            status = self._build_status()
        if status is not None:
            return describe_phase(status)
        if contributor.has_left:
            return "left"
        if contributor.peer not in self._present:
            return "absent"
        return "finished" if self._is_finished else "training"

    @property
    def _is_ready(self) -> bool:
        return self.update is not None or self._trained_round > self._round

    @property
    def _may_train(self) -> bool:
        return self._needs_exchange_since is None

    def _start_turn(self, now: Seconds) -> list[Action]:
        actions = super()._start_turn(now)
        if not actions:
            return []
        assert self._models.training is not None
        assert self.run.checkpoint is not None
        self._started_alone = not self._models.training.exchanges.reports
        self._scoring = None
        if self._models.common is not None and self._models.common.scores is None:
            self._scoring = self._models.common
            weights = self._models.training.commons.codec.decode(self._models.common.payload)
            self._set_checkpoint(Checkpoint(self.run.checkpoint.progress, weights[None]))
        return actions

    def _apply_update(self, training: Training, update: Update, now: Seconds) -> None:
        assert self.run.checkpoint is not None
        replica = training.replica
        scoring = self._scoring
        if update.base == replica.digest:
            scoring = None
        elif scoring is None or update.base != scoring.progress.digest:
            return
        if self._started_alone and replica.round - self._round > STALE_ROUNDS:
            # The others have already made this progress, and adding it again would overshoot.
            return
        start = self.run.checkpoint.state[0]
        self._trained_round = self._round + 1
        replica.apply_update(update, start, self._took_ms, self._trained_round, now)
        if scoring is not None:
            scoring.scores = replica.metrics
        self._is_saved = False
        if self._leading_round >= self.settings.rounds > self._trained_round + MAX_LAG:
            self._trained_round = self.settings.rounds
        self._needs_exchange_since = now if self._trained_round < self.settings.rounds else None

    # The network

    def on_message(self, link: Link, message: Message, now: Seconds) -> list[Action]:
        assert link.peer is not None
        self.due = now
        if isinstance(message, PayloadRequest):
            self.channel.refresh(now)
            return self._serve_payload(link, message, now)
        actions = super().on_message(link, message, now)
        if isinstance(message, ModelRefusal) and self._models.training is not None:
            # Refusals are frequent, and must not displace the transfers that are still expected.
            self.channel.extension.expected_bytes.pop((link.id, message.xid), None)
            actions += self._models.training.exchanges.on_refusal(link.peer, message.xid, now)
            for download in self._models.training.commons.list_downloads():
                download.is_refused |= (download.peer, download.xid) == (link.peer, message.xid)
        return actions

    def _serve_payload(self, link: Link, request: PayloadRequest, now: Seconds) -> list[Action]:
        training = self._models.training
        if not self.run.is_active or not self.channel.is_usable(link):
            return [self.channel.refuse(link, request.xid)]
        offer = None
        if request.part == "common" and self._models.common is not None:
            offer = (self._models.common.header.encode(), self._models.common.payload)
        elif request.part == "average" and training is not None:
            tree = training.commons.tree
            if tree.current is not None and tree.current.parent == link.peer:
                offer = tree.offer
        elif request.part == "update" and training is not None:
            self._is_saved = False
            return training.exchanges.on_request(link, request, now)
        return self._server.serve(link, request, offer, now)

    def on_chunk(self, peer: PeerId, xid: bytes, data: bytes, now: Seconds) -> list[Action] | None:
        training = self._models.training
        for download in training.list_downloads() if training else ():
            if (download.peer, download.xid) != (peer, xid) or download.is_complete:
                continue
            assert training is not None
            actions = download.receive(data, now)
            if download.is_complete or download.is_refused:
                self.due = now
            if download.is_complete and download in training.exchanges.list_downloads():
                self._is_saved = False
                actions += training.exchanges.on_download(download, now)
            return actions
        return super().on_chunk(peer, xid, data, now)

    def _build_status(self) -> RunStatus:
        status = super()._build_status()
        state = self._models.describe()
        phase = "training" if self._is_training else "idle"
        if self._is_finished:
            phase = "finished"
        number = max(self._trained_round, self._round)
        is_exact = self._is_finished or self._find_pair_partner() is not None
        if number < self.settings.rounds and not is_exact:
            number = max(number - number % ANNOUNCED_ROUNDS, min(number, 2))
        if self._is_awaiting_scripts():
            number = 0
        return replace(
            status, phase=phase, round=number, turn=0, took_ms=0, metrics=(), gossip=state
        )

    def _is_awaiting_scripts(self) -> bool:
        """Return True if the first exchange waits for a participant whose script has not started.

        The other neighbours count that participant towards their quorum without knowing its state,
        so they must not yet learn that this device has trained.
        """
        if self._round or self._is_impatient or self._needs_exchange_since is None:
            return False
        statuses = self.channel.peers.values()
        has_idle = any(status.phase == "idle" and not status.round for status in statuses)
        return has_idle and self._leading_round <= 1

    @property
    def _is_training(self) -> bool:
        return self.script != "absent" and self._too_few_examples_in is None

    def _list_trainers(self) -> dict[PeerId, RunStatus]:
        """Return the unfinished participants that started from the same weights."""
        peers = self.channel.peers.items()
        return {peer: status for peer, status in peers if status.digest == self._digest}

    def _find_pair_partner(self) -> PeerId | None:
        """Return the only other device that trains, unless there may be more beyond the
        neighbours.
        """
        trainers = self._list_trainers()
        active = [peer for peer, status in trainers.items() if status.phase != "idle"]
        if len(active) != 1:
            return None
        if any(self._list_distant(status) for status in trainers.values()):
            return None
        return active[0]

    def _list_distant(self, status: RunStatus) -> set[bytes]:
        """Return the participants that a neighbour reaches and this device does not."""
        return set(status.peers) - self.channel.peers.keys() - {self.me}

    def _list_lagging_partner(self) -> list[PeerId]:
        """Return the partner in a pair if it has yet to train the round that this device has."""
        partner = self._find_pair_partner()
        if partner is None or self.channel.peers[partner].round >= self._trained_round:
            return []
        return [partner]

    @property
    def _leading_round(self) -> int:
        """The latest round that a device is known to have trained."""
        rounds = [status.round for status in self._list_trainers().values()]
        if self._models.training is not None:
            rounds.append(self._models.training.replica.round)
        return min(max(rounds, default=0), self.settings.rounds)

    # Rounds

    def advance(self, now: Seconds) -> list[Action]:
        actions = self._discard_erased_state(now)
        return actions + super().advance(now)

    def _discard_erased_state(self, now: Seconds) -> list[Action]:
        """Discard the state that belongs to the checkpoint, if the owner has erased that.

        This cannot wait for a timer or a change of consent, because the owner may have left before.
        """
        has_state = self._models.training is not None or self.run.gossip_record is not None
        if self.run.checkpoint is not None or not has_state:
            return []
        actions = self._cancel_round(now)
        self._reset()
        self.run.gossip_record = None
        return [*actions, Persist((StoreValue(CUSTOM, self.run.gossip_key, None),))]

    def _advance_round(self, now: Seconds) -> list[Action]:
        self._server.expire(now)
        actions = self._fetch_checkpoint(now)
        update, self.update = self.update, None
        training = self._models.training
        if training is None:
            return actions
        self._note_departures(training.replica)
        if update is not None:
            self._apply_update(training, update, now)
        if not self._is_training:
            training.replica.become_relay()
        actions += training.exchanges.expire(now)
        actions += self._advance_exchange(training, now)
        actions += self._advance_commons(training, now)
        deadlines = (training.exchanges.find_deadline(now), training.commons.find_deadline(now))
        self.due = min(self.due, *deadlines)
        return actions

    def _cancel_round(self, now: Seconds) -> list[Action]:
        self._server.expire(now)
        actions = []
        if self._models.training is not None:
            actions = self._models.training.exchanges.cancel(now)
            self._models.training.commons.cancel()
        return actions

    def _note_departures(self, replica: Replica) -> None:
        # A distant device's record can be older than its consent, so only a change counts.
        for member in self._models.table.list_members():
            if not self.channel.has_left(PeerId(member.peer)):
                if self.channel.is_listed(PeerId(member.peer)):
                    self._listed.add(member.peer)
            elif member.peer in self._listed:
                self._listed.remove(member.peer)
                replica.remove_contributor(member)
                self._is_saved = False

    def _advance_exchange(self, training: Training, now: Seconds) -> list[Action]:
        """Seek the exchange that follows an update or an absence, and then end the round."""
        is_behind = min(self._leading_round, self.settings.rounds - 1) > self._round + MAX_LAG
        if self._needs_exchange_since is None:
            if not is_behind or self.script != "waiting" or self._is_ready:
                return []
            self._needs_exchange_since = now
        if not self._is_ready and not is_behind:
            self._needs_exchange_since = None
            return []
        if training.exchanges.shared_at >= self._needs_exchange_since:
            return self._end_round(training, now)
        return training.exchanges.seek(self._select_partners(now), now)

    def _select_partners(self, now: Seconds) -> list[PeerId]:
        """Return the neighbours with which to exchange, or [] while this device must wait."""
        peers = self.channel.peers
        trainers = self._list_trainers()
        distant: set[bytes] = set()
        partners = []
        for peer, status in trainers.items():
            beyond = self._list_distant(status)
            distant |= beyond
            # A device without a script is useful only as a way to other devices.
            if status.phase != "idle" or beyond:
                partners.append(peer)
        n_training = sum(status.phase != "idle" for status in trainers.values())
        n_devices = 1 + n_training + len(distant)
        has_quorum = n_devices >= self._quorum
        outstanding = []
        if self._round == 0 and self._leading_round <= 1:
            outstanding = [peer for peer in peers if peer not in trainers or not peers[peer].round]
        elif (
            self._is_ready and self._models.table.count_solo_rounds(self._round) >= MAX_SOLO_ROUNDS
        ):
            # The next device that finishes its training asks for an exchange.
            unfinished = [peer for peer in partners if peers[peer].round < self.settings.rounds]
            outstanding = [peer for peer in unfinished if peers[peer].phase != "idle"]
        if outstanding and not self._is_impatient:
            self._is_impatient = self._has_deadline_passed(has_quorum, now) and has_quorum
        if self._is_impatient:
            outstanding = []
        if self._is_ready and not outstanding:
            # The deadline does not apply, because this device alone is no quorum.
            outstanding = self._list_lagging_partner()
        self._explain_wait(n_devices, outstanding)
        if not has_quorum or outstanding:
            return []
        neighbours = [peer for peer in partners if self.channel.is_gossip_neighbour(peer)]
        return neighbours or partners

    def _end_round(self, training: Training, now: Seconds) -> list[Action]:
        assert self.run.checkpoint is not None
        replica = training.replica
        progress = self.run.checkpoint.progress
        number = max(self._trained_round, self._round)
        if self._leading_round > number + MAX_LAG:
            number = min(self._leading_round, self.settings.rounds - 1)
        self._trained_round = number
        self._needs_exchange_since = None
        self._is_impatient = False
        present = self._models.table.list_present(replica.round, now)
        self._present = {member.peer for member in present}
        reports = training.exchanges.reports
        active = self._present & set(filter(self.channel.is_training, reports))
        recent = [report for peer, report in reports.items() if peer in active]
        average = merge_metrics([replica.metrics, *recent])
        state = replica.weights[None].copy()
        if average is None or not present:
            self._set_checkpoint(Checkpoint(replace(progress, round=number), state))
            return []
        examples = min(sum(member.examples for member in present), MAX_EXAMPLES)
        summary = replace(summarize(number, average), devices=len(present), examples=examples)
        summary = training.commons.show_score(summary, training.commons.get_shown(progress))
        progress = record_round(progress, summary, self.settings, is_comparable=False)
        return self._complete_round(Checkpoint(progress, state), ())

    def _advance_commons(self, training: Training, now: Seconds) -> list[Action]:
        assert self.run.checkpoint is not None
        states = {}
        for peer, status in self.channel.peers.items():
            if status.gossip is not None and status.gossip.reference == training.replica.digest:
                states[peer] = status.gossip
                if status.round:
                    self._seen_training.add(peer)
        has_trained_last_round = self._trained_round >= self.settings.rounds
        lagging = self._list_lagging_partner()
        local = LocalTraining(
            progress=self.run.checkpoint.progress,
            leading_round=self._leading_round,
            is_awaited=self._is_training and not self._is_straggler(),
            has_trained_last_round=has_trained_last_round and not lagging,
        )
        commons = training.commons
        actions = commons.advance(states, local, now)
        if commons.newest is not None and commons.newest is not self._models.common:
            self.due = now
            actions += self._adopt_common(training, commons.newest, now)
        elif has_trained_last_round and commons.download is not None:
            names = self.channel.list_names([commons.download.peer])
            self._waiting_for = Wait(WaitCause.DOWNLOADING, names)
        elif has_trained_last_round:
            self._explain_wait(1 + len(states), lagging or commons.tree.awaited)
            self._waiting_for = self._waiting_for or Wait(WaitCause.ROUND, detail=self._round_label)
        return actions

    def _adopt_common(self, training: Training, common: CommonModel, now: Seconds) -> list[Action]:
        checkpoint = self._models.adopt_common(common)
        if not checkpoint.progress.stopped:
            self._set_checkpoint(checkpoint)
            return []
        return training.exchanges.cancel(now) + self._complete_round(checkpoint, ())

    def _is_straggler(self) -> bool:
        """Return True if this device trains for over a deadline longer than the fastest one."""
        fastest_ms = min(
            (member.took_ms for member in self._models.table.list_members()), default=0
        )
        return self._took_ms > fastest_ms + 1000 * self.settings.deadline

    # Whole models

    def _get_model(self, part: str) -> Checkpoint | None:
        return self._models.get_model(part)

    def _has_work_with(self, status: RunStatus) -> bool:
        """Also return True for an averaging pass, and while the best model can be fetched."""
        is_averaging = status.gossip is not None and status.gossip.averaging is not None
        return is_averaging or not self.has_results or super()._has_work_with(status)

    def _list_available(self) -> list[PeerId]:
        return [peer for peer in self.channel.peers if self.transfers.is_available(peer)]

    def _fetch_checkpoint(self, now: Seconds) -> list[Action]:
        if self.transfers.downloads:
            return []
        sources = self._list_sources()
        if not sources:
            return []
        return self.transfers.request(self.random.choice(sources), "checkpoint", now)

    def _list_best_sources(self) -> list[PeerId]:
        return self._models.list_best_holders(self._list_available())

    def _accept_best(self, peer: PeerId, model: Checkpoint) -> bool:
        return self._models.accept_best(model)

    def _list_sources(self) -> list[PeerId]:
        """Return the peers with a final model or initial weights that this device must adopt."""
        available = self._list_available()
        finals = self._models.list_final_holders(available)
        if finals or self._is_finished:
            return finals
        starts = self._models.list_initial_holders(available, self._trained_round)
        if self.script != "absent":
            return starts
        # A device without a script needs them only to connect neighbours that have no link.
        peers = self.channel.peers
        return [peer for peer in starts if peers.keys() - {peer, *peers[peer].peers}]

    def _on_model(self, peer: PeerId, part: str, model: Checkpoint) -> bool:
        own = self.run.checkpoint
        n_participants = len(self._missing.list_participants())
        # The devices of a cluster may have started from different weights.
        if own and not self.may_seed and can_merge(own.progress, model.progress, n_participants):
            model = merge_finals(own, model, self.settings.weighting)
        progress = model.progress
        if not self._models.accept_final(progress):
            if progress.round > 0 or self._is_finished or progress.digest == self._digest:
                return False
            self._begin(model)
        self._set_checkpoint(model)
        return True

    def _take_unsaved_best(self) -> Checkpoint | None:
        return self._models.take_unsaved_best()

    def _list_private_rows(self) -> list[Weights]:
        return self._models.list_private_rows()

    def _get_anchor(self) -> WeightAnchor | None:
        return None if self._models.training is None else self._models.training.replica.anchor

    def _list_private_values(self) -> list[StoreValue]:
        return [self._models.save_record()]

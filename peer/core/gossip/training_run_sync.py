"""Agreement on the training run and feature scaling of gossip-trained models (SPEC 7.9).

A peer proposes a scaling as soon as it has a rough average of the statistics, and revises it when
that proves inadequate. Two peers that cannot exchange weights send each other their scalings, and
both keep the higher one. A resting peer proposes no exchange, so it sends its scaling once to each
neighbour instead. The list of contributors accompanies the weights.

A peer that learns of a contributor's departure starts the next run. This is a condition on its
state, not a reaction to an event, so it also holds for a peer that was asleep at the time.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final

import numpy as np

from protocol.exchange import Epoch
from protocol.membership.identity import PeerId
from protocol.membership.peer_records import open_record
from protocol.messages import Message
from protocol.tensors import Arrays, BadTensor, decode
from protocol.training_runs import (
    MAX_LISTED_CONTRIBUTORS,
    TRAINING_RUNS,
    Contributor,
    SharedScaling,
    TrainingState,
    derive_epoch,
)

from ...learning.stats.sufficient_statistics import estimate_peer_count, has_several_peers
from ...learning.training import shared_scaling
from ..events import Action, LinkId, Notify, Persist, Seconds, TaskId
from ..model_state.base import Scaling
from ..notifications import TrainingRestarted
from ..overlay.connection_table import Link
from ..persisted_records import Saved
from ..protocol_extension import Extension, NodeContext
from ..tasks.participation import Participation
from .earlier_model import EarlierModelWait
from .state.served_weights import HANDOVER_EXCHANGES
from .state.training_pace import FULL_RATE_EXCHANGES
from .state.weights import WeightsPart

REVIEW_EVERY_S: Final = 1.0
"""Minimum interval between routine checks of the contributors and the scaling. It also limits a
peer's rate of revisions.
"""

REFRESH_AFTER_S: Final = 10.0
REFRESH_TOLERANCE: Final = 1e-4
"""The age from which a scaling is revised even for this small a change, because an exported model
takes its row count from it.
"""

MIN_SLEEPER_SPREAD: Final = 0.5
"""The share of its deviation below which a column keeps its scaling while a contributor sleeps."""

RESTART_DELAY_S: Final = 5.0
"""Seconds from noticing a departure to the next run. By then the statistics have begun an epoch
without the departed device.
"""

MIN_RUN_EXCHANGES: Final = 2 * HANDOVER_EXCHANGES
"""Exchanges for which a later run lasts at least, so that its model comes into use however often
devices leave.
"""


@dataclass(slots=True)
class RunTracker:
    """The volatile state with which one task's run is kept up to date."""

    participation: Participation
    weights: WeightsPart
    earlier_model: EarlierModelWait
    shown: dict[LinkId, Epoch | None] = field(default_factory=dict)
    """The last scaling that each neighbour has seen this peer use."""
    told: dict[LinkId, set[Contributor]] = field(default_factory=dict)
    """The contributors that each neighbour already knows."""
    reviewed_at: float = 0.0
    n_reviewed_departures: int = 0
    adopted_at: float = 0.0
    restart_at: float | None = None


class TrainingRunSync(Extension):
    """The extension that starts training runs, revises their scaling and tracks their
    contributors.
    """

    name = TRAINING_RUNS
    messages = (TrainingState,)

    def __init__(self, context: NodeContext, saved: Saved) -> None:
        super().__init__(context, saved)
        self._trackers: dict[TaskId, RunTracker] = {}
        self._wake_at: float | None = None
        context.table.subscribe(self._add_task)

    def on_link_up(self, link: Link, now: Seconds) -> list[Action]:
        is_only_link = len(self.links) == 1
        for tracker in self._trackers.values():
            state = tracker.weights.state
            if is_only_link and state.age >= FULL_RATE_EXCHANGES:
                state.pace.await_news(now)
        return []

    def on_link_down(self, link: Link, now: Seconds) -> list[Action]:
        for tracker in self._trackers.values():
            tracker.told.pop(link.id, None)
            tracker.shown.pop(link.id, None)
        return []

    def advance(self, now: Seconds) -> list[Action]:
        actions: list[Action] = []
        for tracker in self._trackers.values():
            if not _is_training(tracker, now):
                tracker.restart_at = None
                continue
            # Until a departure is reviewed, the model counts as free of withdrawn rows.
            has_news = tracker.participation.n_departures > tracker.n_reviewed_departures
            if has_news or abs(now - tracker.reviewed_at) >= REVIEW_EVERY_S:
                tracker.reviewed_at = now
                tracker.n_reviewed_departures = tracker.participation.n_departures
                if records := tracker.earlier_model.review(tracker.weights, now):
                    actions.append(Persist(tuple(records)))
                actions += self._review(tracker, now)
                actions += self._show_scaling(tracker, now)
            actions += self._propose_first_scaling(tracker, now)
        # The next event makes the task train in its new scaling.
        self._wake_at = now if actions else None
        return actions

    def next_deadline(self) -> float | None:
        return self._wake_at

    def _add_task(self, participation: Participation) -> None:
        weights = participation.gossip_weights
        if weights is not None and weights.has_runs:
            wait = EarlierModelWait(self.context, participation)
            self._trackers[participation.task_id] = RunTracker(participation, weights, wait)

    def _get_tracker(self, task: bytes, now: Seconds) -> RunTracker | None:
        tracker = self._trackers.get(TaskId(task))
        return tracker if tracker is not None and _is_training(tracker, now) else None

    # Calls from the exchange coordinator

    def before_payload(self, task: bytes, part: str, link: Link, now: Seconds) -> list[Action]:
        """Record the contributors to an exchange. The partner learns of them before it can apply
        their weights.
        """
        tracker = self._get_tracker(task, now)
        if tracker is None or link.id not in self.links or part != tracker.weights.name:
            return []
        tracker.shown[link.id] = tracker.weights.epoch
        actions = self._add_self(tracker)
        told = tracker.told.setdefault(link.id, set())
        news = tuple(entry for entry in self._list_contributors(tracker, link) if entry not in told)
        if news:
            told.update(news)
            actions.append(
                self.send(link, TrainingState(task, tracker.weights.state.run.number, news))
            )
        return actions

    def on_other_scaling(self, task: bytes, link: Link, now: Seconds) -> list[Action]:
        """Send this peer's scaling to a neighbour whose weights have another one, or none."""
        tracker = self._get_tracker(task, now)
        if tracker is None or link.peer is None or link.id not in self.links:
            return []
        run = tracker.weights.state.run
        if run.revision == 0 or tracker.weights.scale is None:
            return []
        gate = self.context.gate
        values = gate.encode_scaling(tracker.participation, tracker.weights.scale.arrays)
        consent = gate.get_consent(tracker.participation)
        if gate.release_payload(consent, "scaling", link.peer, values, now) is not None:
            return []
        scaling = SharedScaling(run.revision, run.is_converged, values)
        contributors = self._list_contributors(tracker, link)
        return [self.send(link, TrainingState(task, run.number, contributors, scaling))]

    def _show_scaling(self, tracker: RunTracker, now: Seconds) -> list[Action]:
        """Send a resting peer's run and scaling to the participants that have not seen them."""
        task = tracker.participation.task_id
        if (
            not tracker.weights.state.pace.is_resting
            or not tracker.participation.sharing.is_allowed
        ):
            return []
        actions: list[Action] = []
        for link in self.links.values():
            is_new = tracker.shown.get(link.id) != tracker.weights.epoch
            if is_new and link.peer in self.context.view.list_participants(task):
                tracker.shown[link.id] = tracker.weights.epoch
                actions += self.on_other_scaling(task, link, now)
        return actions

    # Receiving

    def on_message(self, link: Link, message: Message, now: Seconds) -> list[Action]:
        assert isinstance(message, TrainingState)
        tracker = self._get_tracker(message.task, now)
        if tracker is None or message.run < tracker.weights.state.run.number:
            return []
        actions: list[Action] = []
        if message.scaling is not None:
            actions += self._receive_scaling(tracker, message.run, message.scaling, now)
        run = tracker.weights.state.run
        if message.run != run.number:
            return actions
        if self.context.me not in run.contributors:
            own_entries = [entry for entry in message.contributors if entry.peer == self.context.me]
            # This device has announced itself in the run but does not remember it, so its state was
            # erased or restored.
            if any(map(_is_self_announced, own_entries)):
                self._replace_lost_state(tracker, now)
        if run.add_contributors(message.contributors):
            actions += self._save_contributors(tracker)
        told = tracker.told.setdefault(link.id, set())
        told.update(message.contributors)
        told.intersection_update(run.contributors.values())
        return actions

    def _replace_lost_state(self, tracker: RunTracker, now: Seconds) -> None:
        """Ask for the next run. An erasure has withdrawn rows, but a restore can wait."""
        if self.context.membership.restored_at is not None:
            tracker.participation.refit.on_run_forgotten(now)
        else:
            tracker.weights.served.request_refit()

    def _receive_scaling(
        self, tracker: RunTracker, number: int, scaling: SharedScaling, now: Seconds
    ) -> list[Action]:
        weights = tracker.weights
        run = weights.state.run
        current = weights.scale if number == run.number and run.revision > 0 else None
        if current is not None and (scaling.revision, derive_epoch(number, scaling)) <= (
            run.revision,
            current.epoch,
        ):
            return []
        statistics = self._decode_scaling(tracker.participation, number, scaling, now)
        if statistics is None:
            return []
        revision = scaling.revision
        if current is not None:
            task = tracker.participation.task
            filled = shared_scaling.fill_gaps(task, statistics, current.arrays)
            if filled is not statistics:
                statistics = filled
                revision += 1
        return self._adopt(
            tracker, number, revision, statistics, now, is_converged=scaling.is_converged
        )

    def _decode_scaling(
        self, participation: Participation, number: int, scaling: SharedScaling, now: Seconds
    ) -> Arrays | None:
        """Return the statistics of a neighbour's scaling, or None if it is invalid."""
        # The bound on epoch numbers ensures that runs and revisions always have a successor, too.
        if not participation.is_plausible_epoch(
            Epoch(max(number, scaling.revision), self.context.me), now
        ):
            return None
        part = participation.statistics
        try:
            statistics = decode(part.manifest, scaling.values, part.encoding)
        except BadTensor:
            return None
        if participation.check_state(
            part.name, statistics, 1
        ) is not None or not shared_scaling.is_usable(statistics):
            return None
        return statistics if has_several_peers(estimate_peer_count(statistics)) else None

    # Contributors

    def _add_self(self, tracker: RunTracker) -> list[Action]:
        run = tracker.weights.state.run
        known = run.contributors.get(self.context.me)
        if known is not None and _is_self_announced(known):
            return []
        _, record = open_record(self.context.membership.record)
        is_changed = run.add_contributors([Contributor(self.context.me, record.sequence, False)])
        return self._save_contributors(tracker) if is_changed else []

    def _save_contributors(self, tracker: RunTracker) -> list[Action]:
        return [Persist((tracker.weights.state.make_run_record(),))]

    def _list_contributors(self, tracker: RunTracker, link: Link) -> tuple[Contributor, ...]:
        """Return all contributors or, if they do not fit a message, those that the neighbour has to
        know.
        """
        entries = tuple(tracker.weights.state.run.contributors.values())
        if len(entries) <= MAX_LISTED_CONTRIBUTORS:
            return entries
        return tuple(entry for entry in entries if entry.peer in (self.context.me, link.peer))

    def _has_departed(self, tracker: RunTracker, entry: Contributor) -> bool:
        """Return True if a contributor has left, paused or been revoked. One that is merely
        unreachable has not.
        """
        peer = PeerId(entry.peer)
        if peer == self.context.me:
            return False
        if self.context.membership.is_barred(peer):
            return True
        # A sequence number is at least the time at which its record was signed.
        if tracker.participation.statistics.withdrawals.get(peer, 0) > entry.sequence:
            return True
        neighbour = self.context.view.neighbours.get(peer)
        if neighbour is None or neighbour.record is None:
            return False
        return neighbour.record.sequence > entry.sequence and neighbour.has_left(
            tracker.participation.task_id
        )

    def _is_absent(self, tracker: RunTracker, peer: PeerId) -> bool:
        """Return True if a device is switched off or out of reach.

        The running average of the statistics covers the whole network, but takes a minute to drop
        such a device. Its neighbours know sooner.
        """
        statistics = tracker.participation.statistics
        is_conclusive = statistics.rounds.is_settled or peer in tracker.weights.sleepers.absent
        if is_conclusive and statistics.devices.lacks(peer):
            return True
        neighbour = self.context.view.neighbours.get(peer)
        if neighbour is None or neighbour.silent_since is None:
            return False  # On a sparse graph, most devices never meet.
        if neighbour.links:
            return neighbour.stalls > 0
        is_unheard = neighbour.last_heard is None and neighbour.dialling.is_under_way
        return is_unheard or neighbour.dialling.failures > 0

    # Runs and revisions

    def _review(self, tracker: RunTracker, now: Seconds) -> list[Action]:
        """Start the next run or revise the scaling, if either is due."""
        run = tracker.weights.state.run
        if run.revision == 0 or _follows_epochs(tracker.weights):
            return []
        devices = {*run.contributors, *tracker.participation.statistics.stored}
        absent = [peer for peer in devices if self._is_absent(tracker, peer)]
        tracker.weights.sleepers.note_absent(absent)
        entries = run.contributors.values()
        has_departures = any(self._has_departed(tracker, entry) for entry in entries)
        tracker.weights.served.note_departures(has_departures=has_departures)
        if not (run.is_damaged or has_departures):
            tracker.restart_at = None
        elif tracker.restart_at is None:
            tracker.restart_at = now + RESTART_DELAY_S
        elif now >= tracker.restart_at:
            return self._restart(tracker, now) or self._revise(tracker, now)
        return self._revise(tracker, now)

    def _propose_first_scaling(self, tracker: RunTracker, now: Seconds) -> list[Action]:
        weights = tracker.weights
        run = weights.state.run
        if weights.scale is not None and _follows_epochs(weights):
            return self._leave_epochs(tracker, weights.scale.arrays, now)
        if run.revision > 0:
            return []
        return self._begin_run(tracker, run.number, now)

    def _leave_epochs(self, tracker: RunTracker, statistics: Arrays, now: Seconds) -> list[Action]:
        """Move weights that an earlier release has trained under the epochs into a run. Any
        participant may have contributed to them.
        """
        run = tracker.weights.state.run
        peers = self.context.view.list_participants(tracker.participation.task_id)
        result = tracker.participation.statistics.result
        if result is not None:
            peers += [PeerId(bytes.fromhex(peer)) for peer in result.facts.get("devices", ())]
        run.add_contributors(Contributor(peer, 0, False) for peer in peers)
        run.revision += 1
        return self._adopt(tracker, run.number, run.revision, statistics, now, is_converged=True)

    def _restart(self, tracker: RunTracker, now: Seconds) -> list[Action]:
        weights = tracker.weights
        participation = tracker.participation
        if participation.is_alone and not participation.statistics.is_shared:
            return self._restart_alone(tracker, now)
        is_recent = weights.state.run.number > 0 and weights.state.age < MIN_RUN_EXCHANGES
        if is_recent and not weights.state.is_stalled:
            return []
        return self._begin_run(tracker, weights.state.run.number + 1, now)

    def _restart_alone(self, tracker: RunTracker, now: Seconds) -> list[Action]:
        """Train afresh on the local rows, because all other devices have left."""
        weights = tracker.weights
        statistics = tracker.participation.statistics.result
        assert statistics is not None
        weights.begin_run(weights.state.run.number + 1)
        weights.served.schedule_takeover(0)
        records = weights.adopt_scaling(Scaling.of(statistics), now)
        return [Persist((*records, weights.state.make_run_record())), self._note_restart(tracker)]

    def _begin_run(self, tracker: RunTracker, number: int, now: Seconds) -> list[Action]:
        estimate = tracker.participation.statistics.estimate_pooled()
        if estimate is None or not shared_scaling.is_usable(estimate.arrays):
            return []
        statistics = dict(estimate.arrays)
        if not estimate.is_converged:
            # The number of devices is not known yet, but there are at least two.
            statistics["starter"] = np.array(0.5)
        return self._adopt(tracker, number, 1, statistics, now, is_converged=estimate.is_converged)

    def _revise(self, tracker: RunTracker, now: Seconds) -> list[Action]:
        task = tracker.participation.task
        run = tracker.weights.state.run
        current = tracker.weights.scale
        estimate = tracker.participation.statistics.estimate_pooled()
        if current is None or estimate is None or not shared_scaling.is_usable(estimate.arrays):
            return []
        if not any(n.links for n in self.context.view.partners(tracker.participation.task_id)):
            return []  # A new class would count as known, although no exchange can teach it.
        tolerance = shared_scaling.REVISION_TOLERANCE
        if now >= tracker.adopted_at + REFRESH_AFTER_S:
            tolerance = REFRESH_TOLERANCE
        pooled = estimate.arrays
        if (
            tracker.weights.sleepers.lacks_contributor
            and not tracker.participation.statistics.stored
        ):
            # An average lacks the sleeper. In a column that only its rows vary, a narrow scaling
            # would let the noise of the others' steps overwrite what it has taught.
            pooled = shared_scaling.fill_gaps(task, pooled, current.arrays, MIN_SLEEPER_SPREAD)
        if not estimate.is_converged:
            revised = shared_scaling.widen(task, current.arrays, pooled)
        elif not run.is_converged or shared_scaling.is_outdated(
            task, current.arrays, pooled, tolerance
        ):
            revised = shared_scaling.fill_gaps(task, pooled, current.arrays)
        else:
            return []
        if revised is current.arrays:
            return []
        return self._adopt(
            tracker, run.number, run.revision + 1, revised, now, is_converged=estimate.is_converged
        )

    def _adopt(
        self,
        tracker: RunTracker,
        number: int,
        revision: int,
        statistics: Arrays,
        now: Seconds,
        *,
        is_converged: bool,
    ) -> list[Action]:
        """Train in the given run and scaling from now on."""
        participation = tracker.participation
        weights = tracker.weights
        is_restart = number > weights.state.run.number
        if is_restart or weights.state.run.revision == 0:
            weights.begin_run(number)
        tracker.adopted_at = now
        weights.state.run.note_scaling(revision, is_converged=is_converged)
        values = self.context.gate.encode_scaling(participation, statistics)
        epoch = derive_epoch(number, SharedScaling(revision, is_converged, values))
        peers = estimate_peer_count(statistics) or 1.0
        records = weights.adopt_scaling(Scaling(epoch, dict(statistics), peers), now)
        actions: list[Action] = [Persist((*records, weights.state.make_run_record()))]
        if is_restart:
            actions.append(self._note_restart(tracker))
        return actions

    def _note_restart(self, tracker: RunTracker) -> Notify:
        tracker.told.clear()
        tracker.restart_at = None
        return TrainingRestarted(tracker.participation.task.name, tracker.weights.state.run.number)


def _is_training(tracker: RunTracker, now: Seconds) -> bool:
    return tracker.weights.state.rows > 0 and not tracker.participation.sharing.has_ended(now)


def _follows_epochs(weights: WeightsPart) -> bool:
    """Return True if the weights are in the scaling of an epoch, and not in that of a run."""
    return weights.scale is not None and weights.scale.epoch.number > 0


def _is_self_announced(entry: Contributor) -> bool:
    """Return True if an entry was made by the device itself, rather than inferred by another."""
    return entry.sequence > 0 and not entry.follows_epochs

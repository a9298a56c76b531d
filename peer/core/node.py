"""The sans-I/O state machine of a peer: it consumes events and returns ordered actions.

`Node.handle` passes each event to the part that it concerns, and then starts the work that has
become due. The caller executes the actions in order, so state is durable before any message that
depends on it is sent. Time is an argument and the random generator is injected, so the simulator
and the daemon run the same code. `node_parts.py` creates the parts.
"""

from __future__ import annotations

from collections.abc import Mapping
from random import Random
from typing import Any, Final

from protocol.cards.tasks import Task
from protocol.forwarding.addresses import is_forwarded
from protocol.membership.identity import Identity, PeerId
from protocol.tensors import Arrays

from ..consent.grants import Grant
from ..learning.variants.unsent_statistics import Total
from ..local_api.response_model import expand_records
from ..status.task_records import ClassCoverage, Served
from . import events as ev
from .connections import MAX_ANSWERED, MAX_LINKS, TARGET_LINKS
from .events import (
    Action,
    Event,
    LinkId,
    Seconds,
    TaskId,
    Trained,
)
from .housekeeping import HOUSEKEEPING_S, Housekeeping
from .jobs import LoadRows, TrainSecurely
from .local_events import route_local_event
from .message_dispatch import MessageDispatcher
from .node_config import NodeConfig, utc_minute
from .node_parts import create_context, create_parts
from .overlay.member_fields import NeighbourFields
from .persisted_records import KeepGuest, Saved, StoredRecord
from .sharing_report import ActivitySharing, SharingReporter
from .signed_document_sync import MAX_TASKS
from .studies.coordinator import Studies
from .tasks.lifecycle import TaskLifecycle
from .tasks.participation import Participation
from .tasks.reporting.class_coverage import ClassSummary, describe_classes, list_classes
from .tasks.serving.latest_total import find_latest_total
from .tasks.serving.serving_revision import (
    RevisionState,
    find_serving_revision,
    list_live_revisions,
)
from .tasks.task_visits import TaskVisits
from .vertical.coordinator import VerticalCoordinator

__all__ = [
    "HOUSEKEEPING_S",
    "MAX_ANSWERED",
    "MAX_DIALS",
    "MAX_LINKS",
    "MAX_TASKS",
    "TARGET_LINKS",
    "Node",
    "NodeConfig",
    "utc_minute",
]

MAX_DIALS: Final = 8
"""Maximum number of concurrent dials."""


MAX_DEFERRED_READS: Final = 64
MAX_DEFERRAL_S: Final = 0.05
"""The number of reads and the time for which a backlog can delay due work. The number allows one
read on every connection.
"""


class Node:
    """The sans-I/O state machine of one peer. It turns network, timer and user events into actions
    for the caller to execute.
    """

    def __init__(
        self, identity: Identity, config: NodeConfig, saved: Saved, random: Random
    ) -> None:
        context = create_context(identity, config, saved, random)
        parts = create_parts(context, saved)
        self._context = context
        self._parts = parts
        self._dispatcher = MessageDispatcher(context, parts)
        self._housekeeping = Housekeeping(context, parts, saved)
        self._view = context.view
        self._links = context.links
        self._table = context.table
        self._tasks = context.table.supported
        self._gate = context.gate
        self._connections = parts.connections
        self._exchanges = parts.exchanges
        self.membership = context.membership
        """This peer's invites, certificates and revocations. Callers must only read from it."""
        self.reputation = context.reputation
        self.lineage = context.table.lineage
        self.budgets = context.gate.budgets
        self.extensions = parts.extensions
        self.ledger = parts.ledger
        self.forwarding = parts.forwarding
        self.pacer = parts.pacer
        self._is_started = False
        self._visits = TaskVisits(self._tasks)
        self._partner_counts: dict[TaskId, int] = {}
        """Number of partners in each task as of the last event."""
        self._now = Seconds(0.0)
        self._deadline: Seconds | None = None
        """The last result of `next_deadline`, until an event may have changed it."""
        self._deferred_reads = 0
        """The number of reads since work was last scheduled."""

    # Interface for the daemon and the simulator

    def handle(self, event: Event, now: Seconds, *, has_backlog: bool = False) -> list[Action]:
        """Process one event and return the actions to execute, in order.

        `has_backlog` tells that further events are waiting. The work that received data makes due
        is then scheduled once for several reads, as it is for several messages in one read. Any
        other event is handled with that work up to date.
        """
        self._now = now
        if isinstance(event, ev.FromStreamEnd):
            # Passing data on makes no other work due.
            return self._route(event, now)
        if (
            isinstance(event, ev.Received)
            and (link := self._links.get(event.link))
            and link.connection.is_fragment(event.data)
        ):
            # Most reads of a large transfer complete no frame, so no work is due.
            return self._dispatcher.receive(event.link, event.data, now)
        actions = [] if self._is_started else self._housekeeping.start(now)
        self._is_started = True
        if self._deferred_reads and not isinstance(event, ev.Received | ev.Tick):
            actions += self._schedule_work(now)
        may_defer = (
            has_backlog
            and isinstance(event, ev.Received)
            and self._deferred_reads < MAX_DEFERRED_READS
        )
        if may_defer and not self._deferred_reads:
            # The backlog may hold only fragments, or be discarded with its connection. A timer then
            # ends the deferral.
            self._deadline = Seconds(min(self.next_deadline(), now + MAX_DEFERRAL_S))
        link_changes = self._links.changes
        actions += self._route(event, now)
        is_mid_transfer = isinstance(event, ev.Received) and self._dispatcher.is_mid_transfer
        if is_mid_transfer and not self._deferred_reads:
            return self._gate.attach_audit_entries(actions)
        # The extensions learn of a new or closed connection when work is scheduled, so that cannot
        # wait.
        if may_defer and link_changes == self._links.changes:
            self._deferred_reads += 1
        else:
            actions += self._schedule_work(now)
        return self._gate.attach_audit_entries(actions)

    def _schedule_work(self, now: Seconds) -> list[Action]:
        self._deadline = None
        self._deferred_reads = 0
        return [] if self._is_silent else self._advance(now)

    def take_pending_writes(self) -> tuple[StoredRecord, ...]:
        """Remove and return the audit entries and the neighbours' records and certificates that
        must still be persisted at shutdown.
        """
        return (*self._context.deferred.flush(()), *self._gate.take_audit_entries())

    def next_deadline(self) -> Seconds:
        """Return the time of the earliest pending timer, at which the caller must pass a Tick event
        to `handle`.
        """
        if self._deadline is not None:
            return self._deadline
        due = min(self._housekeeping.due, self._connections.due, self._context.dissemination.due)
        waits: list[float | None] = [self._exchanges.next_deadline()]
        if not self._is_silent:
            if self._count_dial_slots() > 0:
                waits.append(self._find_next_dial_time(self._now))
            waits += self.extensions.list_deadlines()
            waits += self._visits.list_deadlines(self._partner_counts)
        for wait in waits:
            if wait is not None and wait < due:
                due = wait
        self._deadline = Seconds(due)
        return self._deadline

    def is_awaited(self, link: LinkId) -> bool:
        """Return True if an averaging exchange is in progress on this connection. The caller should
        process its input first.
        """
        return self._exchanges.gossip.is_awaited(link)

    def count_missing_bytes(self, link_id: LinkId) -> int:
        """Return the number of bytes that complete the frame that is arriving on a connection, or 0
        between frames.
        """
        link = self._links.get(link_id)
        return 0 if link is None else link.connection.missing_bytes

    @property
    def _is_silent(self) -> bool:
        return self.membership.is_silent(self._now)

    def _route(self, event: Event, now: Seconds) -> list[Action]:
        match event:
            case ev.Candidate(address, source, fallbacks):
                self._view.add_candidate(address, now, source, fallbacks)
            case ev.Connected():
                return self._connections.on_connected(event, now)
            case ev.FromStreamEnd(message):
                return self.forwarding.on_local_message(message, now)
            case ev.DialFailed(address) if is_forwarded(address[0]):
                self.forwarding.on_dial_failed()
            case ev.DialFailed():
                return self._connections.on_dial_failed(event, now)
            case ev.Received(link, data):
                return self._dispatcher.receive(link, data, now)
            case ev.Disconnected(link, reason):
                return self._connections.drop(link, reason, now, is_cut=True)
            case ev.Tick():
                actions = self._exchanges.tick(now) + self._context.dissemination.flush(now)
                return actions + self._connections.tick(now) + self._housekeeping.tick(now)
            case ev.ExtensionCommand():
                return self.extensions.on_command(event, now)
            case Trained() if self.extensions.has_started(event.job):
                return self.extensions.on_job_done(event, now)
            case Trained(job=TrainSecurely()):
                return self._exchanges.secagg.on_step_computed(event, now)
            case Trained():
                if isinstance(event.job, LoadRows):
                    self.pacer.on_rows_read(event.task)
                participation = self._tasks.get(event.task)
                return participation.on_job_done(event, now) if participation else []
            case ev.RowsChanged(task):
                participation = self._tasks.get(task)
                return participation.request_data_load() if participation else []
            case ev.RowsAppended():
                self.pacer.on_rows_appended(event, now)
                return []
            case _:
                return route_local_event(self._context, self._parts, event, now)
        return []

    # Scheduling

    def _advance(self, now: Seconds) -> list[Action]:
        """Return the actions that start each task's due training and averaging, and that open any
        connections needed.
        """
        # Consent is enforced first, so that no work starts under a grant that has just ended.
        actions = self._parts.commands.enforce_grants(now) + self._connections.announce_record(now)
        room = self._count_dial_slots()
        for participation in self._visits.begin(now):
            is_alone = not self._view.partners(participation.task_id, with_lost=True)
            partners = self._partner_counts[participation.task_id] = self._view.count_present(
                participation.task_id
            )
            if participation.is_epoch_due(partners, now, is_cut_off=partners == 0 and not is_alone):
                actions += self._exchanges.enter(
                    participation, participation.epochs.take_next(), now
                )
            # Weights that are trained alone would displace the joint model of an earlier revision.
            awaits_partners = partners == 0 and self._serves_earlier_weights(participation)
            # A local update and an exchange alternate. Each starts only when the other has ended.
            actions += participation.advance(
                partners, now, is_alone=is_alone, awaits_partners=awaits_partners
            )
            actions += self._exchanges.advance(participation, now, may_dial=room > 0)
        actions += self.extensions.advance(now)
        actions += self.pacer.advance(now)
        dial_at = self._find_next_dial_time(now) if room > 0 else None
        if dial_at is not None and dial_at <= now:
            dials = self._view.select_dials(
                now, self._wanted, room, only_wanted=self._has_enough_links
            )
            actions += [ev.Dial(address, peer) for address, peer in dials]
        return actions

    @property
    def _wanted(self) -> set[PeerId]:
        return self._exchanges.wanted | self.extensions.wanted

    @property
    def _has_enough_links(self) -> bool:
        # Forwarded connections do not count, so that direct ones can still replace them.
        return self._links.count_unforwarded() >= TARGET_LINKS

    def _find_next_dial_time(self, now: Seconds) -> float | None:
        # Collecting the wanted peers asks every subprotocol, so it is avoided while any neighbour
        # may be dialled.
        if self._has_enough_links:
            return self._view.next_deadline(now, self._wanted, only_wanted=True)
        return self._view.next_deadline(now)

    def _serves_earlier_weights(self, participation: Participation) -> bool:
        """Return True if an earlier revision still answers for a gossip-trained task."""
        if participation.gossip_weights is None or not participation.sharing.is_allowed:
            return False
        revisions = list_live_revisions(self._context, participation.task_id)
        return find_serving_revision(revisions).task_id != participation.task_id

    def _count_dial_slots(self) -> int:
        return min(MAX_DIALS, MAX_LINKS - len(self._links)) - self._view.dials_under_way

    # Read-only queries

    def status(self, now: Seconds) -> dict[str, Any]:
        """Return the peer and task status shown by `chinwag status`, as JSON values."""
        status: dict[str, Any] = expand_records(self.describe_status(now))
        return status

    def describe_status(self, now: Seconds) -> dict[str, Any]:
        """Return the same status with typed records in the place of its nested dictionaries."""
        return self._parts.status.describe_node(now)

    def peers(self, now: Seconds) -> list[NeighbourFields]:
        """Return the neighbour list shown by `chinwag peers`, as JSON values."""
        return self._parts.status.describe_peers()

    def find_task_limit(self, now: Seconds) -> str | None:
        """Return the reason why this device can store no further task, or None if it can."""
        return self._parts.cards.find_task_limit(now)

    def guests(self) -> list[KeepGuest]:
        """Return the newly joined devices whose identity this device's owner has yet to confirm, in
        order of arrival.
        """
        return list(self.membership.guests.values())

    def tasks(self) -> list[dict[str, Any]]:
        """Return each known task's definition and consent terms as JSON values, for
        `chinwag task list` and `chinwag task show`.
        """
        lifecycle = self.extensions.get(TaskLifecycle)
        return [
            task | lifecycle.describe_maintainer(TaskId(bytes.fromhex(task["id"])))
            for task in self._parts.status.describe_tasks()
        ]

    @property
    def participations(self) -> Mapping[TaskId, Participation]:
        """The state of each task with a built-in model. Callers must only read from it."""
        return self._tasks

    def list_revisions(self, task: TaskId) -> list[RevisionState]:
        """Return a built-in task and its earlier revisions with their results, newest first."""
        return list_live_revisions(self._context, task)

    def find_latest_total(self, task: TaskId) -> Total | None:
        """Return the latest total of a summed classifier with this device's part, or None."""
        return find_latest_total(self._table, task)

    def list_classes(
        self, task: TaskId, served: Served | None, *, has_partners: bool
    ) -> list[ClassSummary]:
        """Return the classes that this device's rows or the `served` model hold."""
        return list_classes(self._table, task, served, has_partners=has_partners)

    def describe_classes(self, task: TaskId, served: Served | None) -> ClassCoverage | None:
        """Return the entry `classes` of a task's status, or None without a joint classifier."""
        return describe_classes(self._table, task, served, self.ledger.find_approval(task))

    def list_partners(self, task: TaskId) -> list[PeerId]:
        """Return the other devices that take part in a task, including those that are away."""
        return [partner.peer for partner in self._view.partners(task, with_lost=True)]

    def list_cohort(self, task: TaskId) -> set[PeerId]:
        """Return the other devices that a session of a secure task may include."""
        return self._exchanges.secagg.terms.list_cohort(task)

    def describe_sharing(self, now: Seconds) -> list[ActivitySharing]:
        """Say for each task and study whether this device shares anything now, and with whom."""
        reporter = SharingReporter(self._context, now)
        records = []
        for known in self._table.list_newest():
            task = self._table.get_runnable(known.task_id)
            if task is not None:
                records.append(reporter.describe_task(task, self.list_cohort(task.task_id)))
        vertical_tasks = self.extensions.get(VerticalCoordinator).tasks.values()
        records += map(reporter.describe_vertical, vertical_tasks)
        records += map(reporter.describe_study, self.extensions.get(Studies).members.values())
        return records

    def get_terms(self, task: TaskId) -> Grant:
        """Return the terms that the owner last set for a task, even if it is not accepted now.
        A custom task begins with those of the task that it continues.
        """
        run = self._table.custom.get(task)
        earlier = run.list_predecessors() if run is not None else []
        return self._gate.get_terms(task, *(each.task_id for each in earlier))

    def get_name(self, peer: PeerId) -> str:
        """Return the name under which a member is shown."""
        return self._view.name(peer)

    def get_model_arrays(self, task: TaskId) -> Arrays | None:
        """Return the arrays of a task's current model for local prediction, or None if there is no
        model yet.
        """
        return self._tasks[task].get_model_arrays() if task in self._tasks else None

    @property
    def record(self) -> bytes:
        """The signed record that advertises this peer's name, addresses and tasks. It is empty
        before the first event.
        """
        return self.membership.record

    def is_linked(self, peer: PeerId) -> bool:
        """Return True if there is a connection to a peer that does not need other members."""
        return any(not link.is_forwarded for link in self._links if link.peer == peer)

    def card(self, task: TaskId) -> bytes:
        """Return a task's signed definition, or raise KeyError if the task is unknown."""
        known = self._table.get(task)
        if known is None:
            raise KeyError(task)
        return known.card

    @property
    def built_in_tasks(self) -> dict[TaskId, Task]:
        """The definitions of the tasks with built-in models, including earlier revisions."""
        return {task_id: participation.task for task_id, participation in self._tasks.items()}

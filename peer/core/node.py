"""The sans-I/O state machine of a peer: it consumes events and returns ordered actions.

`Node` dispatches events and messages and runs the timers. It delegates to `connections.py`
(admission and handshakes), `signed_document_sync.py` (signed data), `owner_commands.py`,
`exchange_coordinator.py`, `tasks/participation.py` (one task) and `status.py`. Time is an argument
and the random generator is injected, so the simulator and the daemon run the same code.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from random import Random
from typing import Any, Final, assert_never

from protocol.cards.tasks import TASK, Task
from protocol.connection import ChunkReceived, Closed, HelloReceived, MessageReceived
from protocol.forwarding.addresses import is_forwarded
from protocol.forwarding.messages import STREAM_MESSAGES
from protocol.light_dataclasses import dataclass
from protocol.membership.identity import Identity, PeerId
from protocol.membership.joining import JoinRefused
from protocol.membership.peer_records import RECORD, format_address
from protocol.membership.revocations import REVOCATION
from protocol.messages import (
    Aborted,
    Accept,
    CloseCode,
    Collect,
    Commit,
    Done,
    Entry,
    Fetch,
    Join,
    Message,
    Propose,
    Records,
    Refuse,
    Renew,
    Renewed,
    Resolve,
    Result,
    Revocation,
    Share,
    TaskCard,
    Total,
    Witness,
)
from protocol.secagg.cohort import MAX_COHORT_SIZE
from protocol.secagg.fixed_cohort_sessions import SumKey
from protocol.tensors import Arrays
from protocol.wire import WireError

from ..consent.grants import DeviceConditions
from . import events as ev
from .audit_witnesses import AuditWitnesses
from .connections import MAX_ANSWERED, MAX_LINKS, TARGET_LINKS, ConnectionManager
from .egress import EgressGate
from .events import (
    Action,
    Address,
    Disconnect,
    Event,
    LinkId,
    Persist,
    Seconds,
    Send,
    TaskId,
    Trained,
)
from .exchange_coordinator import ExchangeCoordinator
from .extension_registry import ExtensionRouter, create_extensions
from .forwarding.coordinator import Forwarding
from .jobs import LoadRows, TrainSecurely
from .notifications import CardRefused, CommandRejected, DialFailure, JoinRejected, PeerLost
from .overlay.connection_table import Link, Links
from .overlay.dissemination import Dissemination
from .overlay.member_fields import NeighbourFields
from .overlay.membership import Membership
from .overlay.partial_view import MAX_NEIGHBOURS, View
from .overlay.record_offers import RecordOffers
from .overlay.reputation import Reputation
from .owner_commands import OwnerCommands
from .persisted_records import DeferredWrites, KeepGuest, Saved
from .protocol_extension import NodeContext
from .release_rule.coordinator import LedgerCoordinator
from .signed_document_sync import MAX_TASKS, CardSync
from .status import StatusReporter
from .tasks.lifecycle import TaskLifecycle
from .tasks.table import TaskTable, decode_stored_task
from .update_pacing import UpdatePacer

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

FETCH_RETRY_MS: Final = 5_000
"""Retry delay in milliseconds given to a member that exceeds the fetch rate limit."""

PONG_BYTES: Final = 5
"""Size of a PONG frame. Connections answer PINGs themselves, so the node counts them from the size
of the reply.
"""

HOUSEKEEPING_S: Final = 5.0
"""Seconds between checks for expired certificates, expired invites and lost neighbours."""

RENEWAL_GRACE_S: Final = 10.0
"""Seconds that a peer with an expired certificate has to request renewal. A slow device needs one
or two.
"""

MAX_DEFERRED_READS: Final = 64
MAX_DEFERRAL_S: Final = 0.05
"""The number of reads and the time for which a backlog can delay due work. The number allows one
read on every connection.
"""


def utc_minute(at: float) -> int:
    """Convert a Unix timestamp to minutes since midnight UTC."""
    return int(at // 60 % 1440)


@dataclass(frozen=True, slots=True)
class NodeConfig:
    """A peer's settings, such as its name, static neighbour addresses and timeouts.

    `period_s` is the interval between averaging steps, or None to adapt it. `minute_of` converts a
    timestamp to minutes since local midnight. `around` is the initial power and network state, and
    `most_together` is the maximum size of a secure aggregation cohort. `forwards` lets other
    members connect through this one, and `searches_routes` lets this one connect through them.
    """

    name: str
    period_s: float | None = None
    lost_after_s: float = 60.0
    static: tuple[Address, ...] = ()
    agent: str = "chinwag"
    max_neighbours: int = MAX_NEIGHBOURS
    minute_of: Callable[[float], int] = utc_minute
    around: DeviceConditions = DeviceConditions()
    most_together: int = MAX_COHORT_SIZE
    forwards: bool = True
    searches_routes: bool = True


class Node:
    """The sans-I/O state machine of one peer. It turns network, timer and user events into actions
    for the caller to execute.
    """

    def __init__(
        self, identity: Identity, config: NodeConfig, saved: Saved, random: Random
    ) -> None:
        self._config = config
        self._me = identity.peer
        self._membership = Membership(identity, config.name, saved)
        self._view = View(
            self._me,
            config.name,
            Random(random.getrandbits(64)),
            config.lost_after_s,
            config.max_neighbours,
        )
        self._view.display_names.update(saved.names)
        self._links = Links(self._membership.guests)
        self._dissemination = Dissemination(self._links, Random(random.getrandbits(64)))
        self.reputation = Reputation()
        self._table = TaskTable(self._me, config.period_s, random, saved)
        self.lineage = self._table.lineage
        self._tasks = self._table.supported
        for record in saved.tasks.values():
            if (task := decode_stored_task(record.card)) is not None:
                self._table.add(record, task, saved)
        self._gate = EgressGate(
            saved, config.minute_of, identity.key, lambda peer: self._view.name(PeerId(peer))
        )
        self._gate.conditions = config.around
        self.budgets = self._gate.budgets
        self._gate.waiting = self._membership.guests
        self._exchanges = ExchangeCoordinator(
            self._me,
            self._tasks,
            self._links,
            self._view,
            self.reputation,
            self._gate,
            random,
            saved,
        )
        self._exchanges.secagg.grouping.max_cohort_size = config.most_together
        self._deferred = DeferredWrites()
        self._witnesses = AuditWitnesses(self._me, identity.key, saved)
        shared = (self._membership, self._view, self._links, self._table, self._gate)
        self._connections = ConnectionManager(
            *shared, self._exchanges, self.reputation, self._witnesses, self._deferred, config.agent
        )
        self._cards = CardSync(
            *shared, self._connections, self.reputation, self._dissemination, self._deferred
        )
        self._commands = OwnerCommands(*shared, self._connections, self._exchanges, self._cards)
        self._status = StatusReporter(*shared, self._connections, self._exchanges, config.name)
        self._saved_records = dict(saved.records)
        grouping = self._exchanges.secagg.grouping
        context = NodeContext(
            self._me, *shared, self._exchanges.sums, grouping, self.reputation, random
        )
        self.extensions = ExtensionRouter(
            context, create_extensions(context, saved, self._exchanges, self._commands)
        )
        self.ledger = self.extensions.get(LedgerCoordinator)
        self.forwarding = self.extensions.get(Forwarding)
        self.forwarding.is_enabled = config.forwards
        self.forwarding.searches_routes = config.searches_routes
        self._status.is_forwarding = lambda: self.forwarding.state == "on"
        self._connections.forwards_renewals = self.forwarding.forwards_renewals
        self.forwarding.get_wanted = lambda: self._wanted
        self.extensions.get(RecordOffers).attach(self._dissemination)
        self.pacer = UpdatePacer(self._tasks, self.ledger)
        self._exchanges.is_pinned = self.extensions.is_pinned
        self._connections.extension_capabilities = self.extensions.capabilities
        self._is_started = False
        self._housekeeping_at = 0.0
        self._partner_counts: dict[TaskId, int] = {}
        """Number of partners in each task as of the last event."""
        self._now = Seconds(0.0)
        self._deadline: Seconds | None = None
        """The last result of `next_deadline`, until an event may have changed it."""
        self._deferred_reads = 0
        """The number of reads since work was last scheduled."""
        self._is_mid_transfer = False
        """True if the current event has only brought more data of transfers that are still
        incomplete.
        """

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
            return self._on_data(event.link, event.data, now)
        actions = [] if self._is_started else self._start(now)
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
        self._is_mid_transfer = False
        actions += self._route(event, now)
        if self._is_mid_transfer and not self._deferred_reads:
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

    def take_pending_writes(self) -> tuple[Any, ...]:
        """Remove and return the audit entries and the neighbours' records and certificates that
        must still be persisted at shutdown.
        """
        return (*self._deferred.flush(()), *self._gate.take_audit_entries())

    def next_deadline(self) -> Seconds:
        """Return the time of the earliest pending timer, at which the caller must pass a Tick event
        to `handle`.
        """
        if self._deadline is not None:
            return self._deadline
        due = min(self._housekeeping_at, self._connections.due, self._dissemination.due)
        waits: list[float | None] = [self._exchanges.next_deadline()]
        if not self._is_silent:
            if self._count_dial_slots() > 0:
                waits.append(self._find_next_dial_time(self._now))
            waits += self.extensions.list_deadlines()
            waits += [
                p.next_deadline(self._partner_counts.get(p.task_id, 0))
                for p in self._tasks.values()
            ]
        for wait in waits:
            if wait is not None and wait < due:
                due = wait
        self._deadline = Seconds(due)
        return self._deadline

    def is_awaited(self, link: LinkId) -> bool:
        """Return True if an averaging exchange is in progress on this connection. The caller should
        process its input first.
        """
        return self._exchanges.is_awaited(link)

    def count_missing_bytes(self, link_id: LinkId) -> int:
        """Return the number of bytes that complete the frame that is arriving on a connection, or 0
        between frames.
        """
        link = self._links.get(link_id)
        return 0 if link is None else link.connection.missing_bytes

    @property
    def _is_silent(self) -> bool:
        return self._membership.is_silent(self._now)

    def _start(self, now: Seconds) -> list[Action]:
        self._is_started, self._connections.alone_since = True, now
        self._view.load(self._saved_records, self._membership.certificates, now)
        for peer in [peer for peer in self._view.neighbours if self._membership.is_barred(peer)]:
            self._view.forget(peer)
        for address in self._config.static:
            self._view.add_candidate(address, now, ev.AddressSource.SETTINGS)
        self._gate.started_at = now
        signed = self._gate.sign_unsigned_grants(
            [*self._tasks.values(), *self._table.custom.values()], now
        )
        actions: list[Action] = [Persist(tuple(signed))] if signed else []
        actions += [self._membership.make_join_window(), *self._commands.enforce_grants(now)]
        for participation in self._tasks.values():
            actions += participation.request_data_load()
        return actions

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
            case ev.DialFailed(address, reason):
                self._connections.last_error = f"{format_address(address)}: {reason}"
                peer = self._view.dial_failed(
                    address, now, reason, is_other_peer=event.is_other_peer
                )
                if peer is not None and not self._view.is_linked(peer):
                    self._exchanges.on_unreachable(peer, now)
                return [DialFailure(format_address(address), reason)]
            case ev.Received(link, data):
                return self._on_data(link, data, now)
            case ev.Disconnected(link, reason):
                return self._connections.drop(link, reason, now, is_cut=True)
            case ev.Tick():
                return self._tick(now)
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
            case ev.AddTask(card):
                if self._gate.paused_since is not None:
                    return [
                        CommandRejected(
                            "sharing is paused, and a new task would be announced to all devices"
                        )
                    ]
                return self._cards.add_task(card, None, now)
            case ev.AcceptTask(task, at_once, grant):
                approval = self._exchanges.secagg.approve_in_advance(task, now) if at_once else []
                return [*approval, *self._commands.accept(task, now, at_once=at_once, grant=grant)]
            case ev.Approve(task):
                return self.ledger.approve(task, now)
            case ev.DeleteSnapshots(task):
                return self.ledger.delete_copies(task)
            case ev.LeaveTask(task, erase, at_once):
                close_frame = self._exchanges.secagg.leave(task, now) if at_once else []
                return [*close_frame, *self._commands.leave(task, erase, now)]
            case ev.PauseSharing():
                return self._commands.pause(now)
            case ev.ResumeSharing():
                return self._commands.resume(now)
            case ev.MergeBudgets(aliases):
                return [ev.Persist(self.budgets.merge(aliases))]
            case ev.SetBudgetCap():
                return [
                    ev.Persist((self.budgets.set_cap(event.dataset, event.epsilon, event.label),))
                ]
            case ev.SetGrant(task, grant):
                return self._commands.set_grant(task, grant, now)
            case ev.Publish(task, part, facts):
                participation = self._tasks.get(task)
                messages = (
                    self._gate.publish(participation, part, facts, now) if participation else None
                )
                if isinstance(messages, dict):
                    return [
                        ev.PublishToBroker(task, topic, message)
                        for topic, message in messages.items()
                    ]
                return []
            case ev.OpenInvite(token, expires, may_invite, is_compared, devices):
                return self._membership.open_invite(
                    token, expires, may_invite=may_invite, is_compared=is_compared, devices=devices
                )
            case ev.ConfirmMember(peer, is_same):
                return self._commands.confirm_member(peer, is_same, now)
            case ev.RevokePeer(peer):
                return self._commands.revoke(peer, now)
            case ev.NamePeer(peer, name):
                return self._commands.name_peer(peer, name)
            case ev.AddressesChanged(addresses):
                if self._membership.addresses:
                    self._view.reset_backoffs(now)
                self._membership.addresses = addresses
            case ev.ConditionsChanged(around):
                self._gate.conditions = around
            case ev.LogGrew(number, hash):
                self._witnesses.set_latest_line(number, hash)
            case _:
                assert_never(event)
        return []

    # Incoming data

    def _on_data(self, link_id: LinkId, data: bytes, now: Seconds) -> list[Action]:
        link = self._links.get(link_id)
        if link is None:
            return []
        events, answer = link.connection.receive(data, now)
        actions: list[Action] = [Send(link_id, answer)] if answer else []
        if link.certificate is not None:
            self._view.record_activity(link.certificate.peer, now)
            messages = [event.message for event in events if isinstance(event, MessageReceived)]
            if not self.reputation.may_send(
                link.certificate.peer, messages, len(answer) // PONG_BYTES, now
            ):
                return self._connections.refuse_frame(
                    link, CloseCode.LIMIT, "it exceeds the rate limit", now
                )
        n_uneventful_chunks = 0
        for event in events:
            if link_id not in self._links:
                break
            match event:
                case HelloReceived(hello):
                    actions += self._connections.on_hello(link, hello, now)
                    actions += self.extensions.update_links(now)
                case MessageReceived(message) if isinstance(message, STREAM_MESSAGES):
                    actions += self.forwarding.on_stream_message(link, message, now)
                    n_uneventful_chunks += 1
                case MessageReceived(message):
                    actions += self._on_message(link, message, now)
                case ChunkReceived(xid, piece) if extension := self.extensions.find_receiver(
                    link, xid, len(piece)
                ):
                    try:
                        actions += extension.on_chunk(link, xid, piece, now)
                        n_uneventful_chunks += extension.is_idle(now)
                    except WireError as error:
                        actions += self._connections.refuse_frame(
                            link, CloseCode.PROTOCOL, f"CHUNK: {error}", now
                        )
                case ChunkReceived(xid, piece):
                    link.credit_bytes -= len(piece)
                    if link.credit_bytes >= 0:
                        actions += self._exchanges.receive_chunk(link, xid, piece, now)
                    else:
                        actions += self._connections.refuse_frame(
                            link, CloseCode.LIMIT, "CHUNK: more data than was agreed", now
                        )
                case Closed(code, by_us, reason):
                    if by_us:
                        self.reputation.record_close(link.peer, link.host, code, now)
                        actions += self._connections.report_refusal(link, reason)
                    actions += [
                        *self._connections.drop(link_id, reason or f"closed with code {code}", now),
                        Disconnect(link_id),
                    ]
        for reason in link.connection.take_skip_reasons():
            actions += self._connections.report_refusal(link, reason)
        if events:
            self._is_mid_transfer = n_uneventful_chunks == len(events)
        else:
            self._is_mid_transfer = link.connection.missing_bytes > 0
        return actions

    # Messages

    def _on_message(self, link: Link, message: Message, now: Seconds) -> list[Action]:
        if isinstance(message, Join):
            return self._join(link, message, now)
        if link.certificate is None:
            return []
        peer, has_ended = link.certificate.peer, link.certificate.not_after <= now
        if has_ended and not isinstance(message, Renew):
            return []
        try:
            match message:
                case Fetch() if not self.reputation.may_fetch(peer, now):
                    return [
                        self._links.send_message(
                            link, Refuse(xid=message.xid, reason="busy", retry_ms=FETCH_RETRY_MS)
                        )
                    ]
                case Revocation(card):
                    return self._cards.receive(REVOCATION, card, link, now)
                case TaskCard(card):
                    return self._cards.receive(TASK, card, link, now)
                case Records(cards):
                    return [
                        a for card in cards for a in self._cards.receive(RECORD, card, link, now)
                    ] + self._connections.notify_connected(link)
                case (
                    Propose()
                    | Accept()
                    | Refuse()
                    | Commit()
                    | Done()
                    | Aborted()
                    | Resolve()
                    | Fetch()
                    | Result()
                    | Entry()
                    | Collect()
                    | Share()
                    | Total()
                    | SumKey()
                ):
                    return self._exchanges.receive(link, message, now)
                case Renew() if self.reputation.may_renew(peer, now):
                    renewed = self._membership.renew_other(link.certificate, now)
                    answer: list[Action] = (
                        [self._links.send_message(link, renewed)] if renewed else []
                    )
                    if has_ended:
                        return [*answer, *self._connections.close(link, CloseCode.NORMAL, now)]
                    return answer
                case Renewed():
                    return self._connections.on_renewed(message, now)
                case Witness(card):
                    record = self._witnesses.receive_checkpoint(
                        card, peer, self._view.name(peer), now
                    )
                    return self._deferred.defer(Persist((record,))) if record is not None else []
                case _:
                    return self.extensions.on_message(link, message, now)
        except WireError as error:
            return [
                CardRefused(peer.hex(), str(error)),
                *self._connections.close_for_offense(link, CloseCode.PROTOCOL, now),
            ]
        return []

    def _join(self, link: Link, join: Join, now: Seconds) -> list[Action]:
        if link.certificate is not None:
            return self._connections.close(link, CloseCode.BAD_STATE, now)
        try:
            joined, actions = self._membership.admit(join, now)
        except (JoinRefused, WireError) as error:
            return [
                JoinRejected(str(error)),
                *self._connections.close_for_offense(link, CloseCode.INVITE_REFUSED, now),
            ]
        return [
            *actions,
            self._links.send_message(link, joined),
            *self._connections.close(link, CloseCode.NORMAL, now),
        ]

    # Timers

    def _tick(self, now: Seconds) -> list[Action]:
        actions = self._exchanges.tick(now) + self._dissemination.flush(now)
        if now >= self._connections.due:
            for link in self._links:
                events, out = link.connection.tick(now)
                actions += [Send(link.id, out)] if out else []
                for event in events:
                    if isinstance(event, Closed):
                        self.reputation.count_rejection(event.code)
                        actions += [
                            *self._connections.drop(link.id, event.reason, now, is_cut=True),
                            Disconnect(link.id),
                        ]
            self._connections.due = min(
                (k.connection.next_deadline() for k in self._links), default=math.inf
            )
        if now >= self._housekeeping_at:
            self._housekeeping_at = now + HOUSEKEEPING_S
            actions += self._housekeeping(now)
        return actions

    def _housekeeping(self, now: Seconds) -> list[Action]:
        self._view.forget_idle(now)
        hints = (
            *self._deferred.flush(self._view.take_forgotten()),
            *self._gate.take_audit_entries(),
        )
        actions: list[Action] = [Persist(hints)] if hints else []
        actions += (
            self._membership.expire_invites(now)
            + self._membership.renew_self(now)
            + self._exchanges.retry_requests(now)
        )
        for link in [
            k
            for k in self._links
            if k.certificate is not None
            and max(k.certificate.not_after, k.opened_at + RENEWAL_GRACE_S) <= now
        ]:
            actions += self._connections.close(link, CloseCode.NOT_MEMBER, now)
        for neighbour in self._view.mark_lost(now):
            actions.append(PeerLost(neighbour.peer.hex(), self._view.name(neighbour.peer)))
            for participation in self._tasks.values():
                if neighbour.takes_part_in(participation.task_id):
                    participation.request_epoch(now, neighbour.silent_since)
        actions += self._cards.retry_held_records(now)
        actions += self._connections.maintain(now)
        return actions

    def _advance(self, now: Seconds) -> list[Action]:
        """Return the actions that start each task's due training and averaging, and that open any
        connections needed.
        """
        actions = self._commands.enforce_grants(now) + self._connections.announce_record(now)
        room = self._count_dial_slots()
        for participation in self._tasks.values():
            is_alone = not self._view.partners(participation.task_id, with_lost=True)
            partners = self._partner_counts[participation.task_id] = self._view.count_present(
                participation.task_id
            )
            if participation.is_epoch_due(partners, now, is_cut_off=partners == 0 and not is_alone):
                actions += self._exchanges.enter(participation, participation.next_epoch(), now)
            actions += participation.advance(partners, now, is_alone=is_alone)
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

    def _count_dial_slots(self) -> int:
        return min(MAX_DIALS, MAX_LINKS - len(self._links)) - self._view.dials_under_way

    # Read-only queries

    def status(self, now: Seconds) -> dict[str, Any]:
        """Return the peer and task status shown by `chinwag status`, as JSON values."""
        return self._status.describe_node(now)

    def peers(self, now: Seconds) -> list[NeighbourFields]:
        """Return the neighbour list shown by `chinwag peers`, as JSON values."""
        return self._status.describe_peers()

    def guests(self) -> list[KeepGuest]:
        """Return the newly joined devices whose identity this device's owner has yet to confirm, in
        order of arrival.
        """
        return list(self._membership.guests.values())

    def tasks(self) -> list[dict[str, Any]]:
        """Return each known task's definition and consent terms as JSON values, for
        `chinwag task list` and `chinwag task show`.
        """
        lifecycle = self.extensions.get(TaskLifecycle)
        return [
            task | lifecycle.describe_maintainer(TaskId(bytes.fromhex(task["id"])))
            for task in self._status.describe_tasks()
        ]

    def get_model_arrays(self, task: TaskId) -> Arrays | None:
        """Return the arrays of a task's current model for local prediction, or None if there is no
        model yet.
        """
        return self._tasks[task].get_model_arrays() if task in self._tasks else None

    @property
    def membership(self) -> Membership:
        """This peer's invites, and the certificates and revocations that it knows. Callers must
        only read from it.
        """
        return self._membership

    @property
    def record(self) -> bytes:
        """The signed record that advertises this peer's name, addresses and tasks. It is empty
        before the first event.
        """
        return self._membership.record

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

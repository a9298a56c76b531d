"""Coordination of pairwise exchanges, result fetches and secure aggregation across all tasks.

This module chooses partners and translates protocol effects into actions. It preserves their order,
so state is persisted before the corresponding message is sent.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from random import Random
from typing import Final, assert_never

from protocol.exchange import (
    BUSY_RETRY_MS,
    TOO_SLOW,
    Epoch,
    ExchangeDropped,
    Exchanges,
    Offer,
    Prepared,
    Refusal,
    SendMessage,
    SendPayload,
    Subject,
    UpdateCommitted,
)
from protocol.frames import encode_frame, message_frame
from protocol.membership.identity import PeerId
from protocol.messages import CHUNK_TYPE, Accept, Fetch, Message, Propose, Refuse, Total
from protocol.result_download import RESULT_ENCODING, Fetched, Fetches
from protocol.subprotocol import Effect, Subprotocol
from protocol.tensors import Arrays, NotFiniteValue, chunks, digest

from ..consent.audit_log import AuditEntry
from .allreduce_scheduler import AllReduceScheduler
from .device_count_sync import DeviceCountSync
from .egress import EgressGate
from .events import Action, LinkId, Persist, Seconds, Send, TaskId, merge_persists
from .model_state import Part, Snapshot
from .notifications import ExchangeAbandoned, ExchangeCommitted
from .overlay.connection_table import Link, Links
from .overlay.partial_view import STALL_BACKOFF_S, View
from .overlay.reputation import Reputation
from .persisted_records import Apply, Prepare, Saved, Settle
from .secagg.groups.aggregate_dissemination import GroupSync
from .secagg.sessions import SecAggCoordinator
from .secagg.statistics import SecureStatistics
from .secagg.sum_runner import SumRunner
from .tasks.participation import Participation
from .training_run_sync import TrainingRunSync

NO_RESULT_RETRY_MS: Final = 2_000
"""Retry delay in milliseconds given to a neighbour that requests a result before one exists."""

AWAY_RETRY_MS: Final = 60_000
"""Retry delay in milliseconds while this device is away. It proposes by itself when it returns."""


class ExchangeCoordinator:
    """Runs a peer's pairwise averaging, result downloads and secure aggregation for all of its
    tasks.

    It chooses partners and turns the protocols' output into messages and database writes. The node
    may add to `tasks` at any time.
    """

    def __init__(
        self,
        me: PeerId,
        tasks: dict[TaskId, Participation],
        links: Links,
        view: View,
        reputation: Reputation,
        gate: EgressGate,
        random: Random,
        saved: Saved,
    ) -> None:
        self._me = me
        self._tasks = tasks
        self._links = links
        self._view = view
        self._reputation = reputation
        self._random = random
        self._gate = gate
        self._current_partner = me
        """Partner in the exchange or fetch currently being processed."""
        prepared = {
            p.xid: Prepared(p.xid, Subject(p.task, p.part), p.partner, p.epoch, p.delta)
            for p in saved.prepared.values()
            if p.task in tasks
        }
        applied = {
            (partner, bytes(task), part): xid
            for (partner, task, part), xid in saved.applied.items()
        }
        self._exchanges = Exchanges(me, self, prepared, applied)
        self._fetches = Fetches(self)
        self._scheduler = AllReduceScheduler(me, links, view)
        self.secagg = SecAggCoordinator(me, tasks, links, view, gate, random)
        self.group_sync = GroupSync(tasks, links, random, self._fetch_total)
        self.sums = SumRunner(me, links, random, reputation)
        self.is_pinned: Callable[[PeerId | None], bool] = lambda peer: False
        """Tells whether a protocol extension needs its connection to a peer."""
        self.training_runs: TrainingRunSync
        """The extension that agrees on the scaling of weights. It is attached when the extensions
        are created.
        """
        self.device_counts: DeviceCountSync
        """The extension that counts the devices in an average. It is attached likewise."""
        self._subprotocols: tuple[Subprotocol, ...] = (self._exchanges, self._fetches)
        self._began: dict[Subject, float] = {}
        self._bytes: dict[Subject, int] = {}
        """Size in bytes of the state last sent for each part. An exchange sends one state."""
        self._asked_to_wait: dict[tuple[PeerId, Subject], float] = {}
        self._now = Seconds(0.0)
        self._pending_partners: dict[Subject, PeerId] = {}
        """Selected partners that are not yet connected. Each exchange starts after the partner's
        HELLO.
        """
        self._answer: Offer | None = None
        """Result most recently encoded for a neighbour, used to distinguish results from state in
        the audit log.
        """
        self.last: tuple[float, PeerId] | None = None
        """Time and partner of the last committed exchange."""

    # Interface for the node

    def receive(self, link: Link, message: Message, now: Seconds) -> list[Action]:
        """Route a peer's message to pairwise averaging, result download or secure aggregation, and
        return the resulting actions.
        """
        assert link.peer is not None
        self._now, self._current_partner, partner = now, link.peer, link.peer
        if isinstance(message, Total):
            return self.group_sync.receive_announcement(link, message, now)
        if (handled := self.sums.receive(link, message, now)) is not None:
            return handled
        self._count_received(link, message)
        actions: list[Action] = self.secagg.receive(link, message, now)
        if isinstance(message, Propose):
            link.used_at = now
            actions += self._before_proposal(link, message, now)
            if self._view.is_in_backoff(partner, now):
                refuse = Refuse(
                    xid=message.xid, reason="busy", retry_ms=int(STALL_BACKOFF_S * 1000)
                )
                return [*actions, self._links.send_message(link, refuse)]
            participation = self._tasks.get(TaskId(message.task))
            if (
                participation is not None
                and (
                    wait := self._scheduler.refuse_if_out_of_turn(
                        participation, message, partner, now
                    )
                )
                is not None
            ):
                return [*actions, self._links.send_message(link, wait)]
        actions += self._dispatch(
            lambda conversation: conversation.receive(link.id, partner, message, now), now
        )
        if isinstance(message, Propose) and self._exchanges.is_busy(
            subject := Subject(message.task, message.part)
        ):
            self._began.setdefault(subject, now)  # Rejected proposals must not allocate state.
        return actions

    def _count_received(self, link: Link, message: Message) -> None:
        """Add a message to its task's received bytes, as its sender adds it to the sent ones."""
        task = getattr(message, "task", None)
        subject = self._exchanges.subject_on(link.id)
        if task is None and subject is not None:
            task = subject.task
        if task in self._tasks:
            self._tasks[TaskId(task)].bytes_received += len(message_frame(message))

    def receive_chunk(self, link: Link, xid: bytes, piece: bytes, now: Seconds) -> list[Action]:
        """Pass one received chunk of statistics, weights or masked values to the protocol that is
        waiting for transfer `xid`.
        """
        self._now = now
        subject = self._exchanges.subject_on(link.id)
        if subject is not None and (participation := self._tasks.get(TaskId(subject.task))):
            participation.bytes_received += len(piece)
        actions = self._dispatch(
            lambda conversation: conversation.receive_chunk(link.id, xid, piece, now), now
        )
        return (
            actions
            + self.secagg.receive_chunk(link, xid, piece, now)
            + self.sums.receive_chunk(link, xid, piece, now)
        )

    def _dispatch(
        self, handler: Callable[[Subprotocol], Sequence[Effect]], now: Seconds
    ) -> list[Action]:
        """Call `handler` on the pairwise averaging and result download protocols, and return the
        messages and writes that they request.
        """
        return [
            action
            for conversation in self._subprotocols
            for action in self._apply_effects(handler(conversation), now)
        ]

    @property
    def wanted(self) -> set[PeerId]:
        """The peers to connect to first, because pairwise averaging or secure aggregation is
        waiting for them.
        """
        return set(self._pending_partners.values()) | self.secagg.wanted | self.sums.wanted

    def on_hello(self, link: Link, now: Seconds) -> list[Action]:
        """Resume work with a newly connected neighbour: resolve interrupted averaging exchanges and
        start those that were waiting.
        """
        assert link.peer is not None
        self._now = now
        actions = (
            self._resolve_in_doubt(link, now)
            + self.secagg.on_hello(link, now)
            + self.group_sync.on_hello(link)
        )
        actions += self.sums.on_hello(link, now)
        for subject in [s for s, partner in self._pending_partners.items() if partner == link.peer]:
            del self._pending_partners[subject]
            participation = self._tasks[TaskId(subject.task)]
            if self._may_begin(participation, subject, now):
                actions += self._begin_with(link, participation, subject, now)
        return actions

    def on_unreachable(self, peer: PeerId, now: Seconds) -> None:
        """Reschedule the exchanges that were waiting for a neighbour that is now unreachable."""
        for subject in [s for s, partner in self._pending_partners.items() if partner == peer]:
            del self._pending_partners[subject]
            self._tasks[TaskId(subject.task)].parts[subject.part].rounds.failed(now)

    def _resolve_in_doubt(self, link: Link, now: Seconds) -> list[Action]:
        assert link.peer is not None
        return self._apply_effects(self._exchanges.resolve(link.id, link.peer), now)

    def retry_requests(self, now: Seconds) -> list[Action]:
        """Resend unanswered requests to neighbours.

        These ask whether an interrupted averaging step was applied, or for the sum that a secure
        aggregation group computed.
        """
        partners = dict.fromkeys(update.partner for update in self._exchanges.in_doubt)
        links = [link for link in map(self.link_to, partners) if link is not None]
        return [
            action for link in links for action in self._resolve_in_doubt(link, now)
        ] + self.group_sync.retry_requests(now)

    def link_lost(self, link: LinkId, now: Seconds) -> list[Action]:
        self.group_sync.link_lost(link)
        actions = self._dispatch(lambda conversation: conversation.link_lost(link), now)
        return actions + self.secagg.link_lost(link, now) + self.sums.link_lost(link, now)

    def tick(self, now: Seconds) -> list[Action]:
        self._now = now
        actions = self._dispatch(lambda conversation: conversation.tick(now), now)
        return actions + self.secagg.tick(now) + self.group_sync.tick(now) + self.sums.tick(now)

    def next_deadline(self) -> float | None:
        waits = [
            self.secagg.next_deadline(),
            self.sums.next_deadline(),
            self.group_sync.next_deadline(),
            *(conversation.next_deadline() for conversation in self._subprotocols),
        ]
        return min((due for due in waits if due is not None), default=None)

    def is_busy(self, link: Link) -> bool:
        return self.is_awaited(link.id)

    def is_needed(self, link: Link) -> bool:
        """Return True if an exchange or an aggregation group needs this connection, so that it must
        not be evicted.
        """
        is_group_member = link.peer is not None and self.secagg.needs_link(link.peer)
        return (
            self.is_busy(link)
            or is_group_member
            or link.peer in self.sums.members
            or self.is_pinned(link.peer)
        )

    def is_awaited(self, link: LinkId) -> bool:
        return self._exchanges.subject_on(link) is not None

    def in_doubt(self, task: TaskId) -> int:
        """Count a task's interrupted averaging exchanges, for which this peer does not know whether
        its partner applied the update.
        """
        return sum(1 for update in self._exchanges.in_doubt if update.subject.task == task)

    def forget(self, task: TaskId) -> None:
        self._exchanges.forget(task)

    def advance(
        self, participation: Participation, now: Seconds, *, may_dial: bool
    ) -> list[Action]:
        """Start any pairwise averaging, secure aggregation or model download that is due for a
        task, and return the resulting actions.
        """
        self._now = now
        actions = self._restart_ready_parts(participation, now) + self.secagg.advance(
            participation, now
        )
        self.group_sync.advance(participation, now)
        if (part := participation.due_part(now)) is not None:
            actions += self._begin(participation, part, now, may_dial=may_dial)
        participation.unlearning.check_for_answer(self._view.neighbours)
        if participation.wants_to_fetch(now):
            links = [
                k
                for n in self._view.partners(participation.task_id)
                if (k := self.link_to(n.peer)) is not None
            ]
            link = self._random.choice(links) if links else None
            if link is not None and link.peer is not None:
                participation.unlearning.note_poll(link.peer, now)
            for subject in participation.plan_fetches(now, can_ask=link is not None):
                actions += (
                    self.fetch(participation, subject.part, link, now) if link is not None else []
                )
        return actions

    def _restart_ready_parts(self, participation: Participation, now: Seconds) -> list[Action]:
        """Restart gossip averaging for any of a task's statistics that were just recomputed
        locally, as in a new k-means iteration.
        """
        actions: list[Action] = []
        for part in participation.parts.values():
            if (ready := part.take_ready()) is not None:
                dropped = (
                    self.abandon(participation, (part.name,), now) if ready[0] != part.epoch else []
                )
                actions += merge_persists([*dropped, *participation.restart(part, *ready, now)])
        return actions

    def abandon(
        self, participation: Participation, parts: Iterable[str], now: Seconds
    ) -> list[Action]:
        """Discard the running and unresolved averaging exchanges for the named components of a
        task's state, such as "weights".
        """
        return [
            a
            for part in parts
            for a in self._apply_effects(
                self._exchanges.abandon(Subject(participation.task_id, part)), now
            )
        ]

    def interrupt(self, participation: Participation, now: Seconds) -> list[Action]:
        """Abort a task's running exchanges, as a lost connection would."""
        actions: list[Action] = []
        for part in participation.parts:
            effects = self._exchanges.interrupt(Subject(participation.task_id, part))
            actions += self._apply_effects(effects, now)
        return actions

    def enter(self, participation: Participation, epoch: Epoch, now: Seconds) -> list[Action]:
        """Restart the averaging of a task's statistics in a new epoch (averaging period),
        discarding unfinished exchanges.

        Both changes are persisted in one transaction. Otherwise a crash could leave the peer in the
        old epoch without its prepared updates.
        """
        return merge_persists(
            [*self.abandon(participation, ("statistics",), now), *participation.enter(epoch, now)]
        )

    def link_to(self, peer: PeerId) -> Link | None:
        """Return a connection to the neighbour, preferring idle and then direct ones, or None if
        there is none.
        """
        return min(
            self._links.get_established(peer),
            key=lambda k: (self.is_busy(k), k.is_relayed, k.id),
            default=None,
        )

    # Callbacks for protocol.exchange and protocol.result_download

    def offer(self, subject: Subject) -> Offer | Refusal:
        """Return a task's serialized statistics or weights for pairwise averaging, or a refusal if
        this peer cannot contribute them now.
        """
        participation = self._tasks.get(TaskId(subject.task))
        if participation is None:
            return Refusal("unknown-task", 60_000)
        if participation.has_ended(self._now):
            return Refusal("ended", 3_600_000)
        if participation.is_away:
            return Refusal("not-taking-part", AWAY_RETRY_MS)
        if not participation.is_contributing(
            self._view.count_present(participation.task_id), self._now
        ):
            return Refusal("not-taking-part", 5_000)
        part = participation.parts.get(subject.part)
        if part is None:
            return Refusal("schema")
        snapshot = part.snapshot()
        if isinstance(snapshot, Refusal):
            return snapshot
        partner = self._current_partner
        try:
            offer = self._gate.release(participation, part, snapshot, partner, self._now)
        except NotFiniteValue as error:
            participation.stop(error)
            return Refusal("not-taking-part", 60_000)
        if isinstance(offer, Offer) and snapshot.terms is not None:
            return replace(offer, terms=snapshot.terms)
        return offer

    def result(self, subject: Subject) -> Offer | Refusal:
        """Answer a neighbour's request for a task's converged statistics or weights with the
        serialized result, or with a refusal.
        """
        participation, part = self._tasks.get(TaskId(subject.task)), self._part(subject)
        result = part.published if part is not None else None
        return self._release_result(
            participation, part, (result.epoch, result.arrays) if result is not None else None
        )

    def total(self, subject: Subject, group: str) -> Offer | Refusal:
        """Answer a neighbour's request for the sum computed by one secure aggregation group, or
        return a refusal.
        """
        participation, part = self._tasks.get(TaskId(subject.task)), self._part(subject)
        return self._release_result(
            participation,
            part,
            part.group_totals.get_total(group) if isinstance(part, SecureStatistics) else None,
        )

    def _release_result(
        self,
        participation: Participation | None,
        part: Part | None,
        result: tuple[Epoch, Arrays] | None,
    ) -> Offer | Refusal:
        if participation is None or part is None or result is None:
            return Refusal("nothing-yet", NO_RESULT_RETRY_MS)
        snapshot = Snapshot(*result, RESULT_ENCODING[part.name])
        offer = self._gate.release(participation, part, snapshot, self._current_partner, self._now)
        self._answer = offer if isinstance(offer, Offer) else None
        return offer

    def epoch(self, subject: Subject) -> Epoch | None:
        """Return the current averaging period (epoch) of a task's statistics or weights, or None if
        averaging has not started.
        """
        part = self._part(subject)
        return part.epoch if part is not None else None

    def objection(self, subject: Subject, arrays: Arrays, weight: int) -> str | None:
        """Return the reason for rejecting the statistics or weights that a neighbour sent for
        averaging, or None if they are valid.
        """
        participation = self._tasks.get(TaskId(subject.task))
        if participation:
            return participation.check_state(subject.part, arrays, weight)
        return "unknown-task"

    def _part(self, subject: Subject) -> Part | None:
        participation = self._tasks.get(TaskId(subject.task))
        return participation.parts.get(subject.part) if participation is not None else None

    # Protocol effects

    def _apply_effects(self, effects: Sequence[Effect], now: Seconds) -> list[Action]:
        """Convert the averaging and download protocols' output into sends and database writes,
        keeping each write before its message.
        """
        actions: list[Action] = []
        for effect in effects:
            match effect:
                case SendMessage(link, message, subject):
                    if (to := self._links.get(LinkId(link))) is not None:
                        to.credit_bytes += self._answer_bytes(message)
                    actions += self._send(link, [message_frame(message)], subject)
                case SendPayload(link, xid, payload, subject):
                    if (to := self._links.get(LinkId(link))) is not None and to.peer is not None:
                        if self._answer is None or self._answer.payload is not payload:
                            actions += self.training_runs.before_payload(
                                subject.task, subject.part, to, now
                            )
                            actions += self.device_counts.before_payload(subject, to)
                        self._log_disclosure(to.peer, payload, subject, now)
                    actions += self._send(
                        link, (encode_frame(CHUNK_TYPE, c) for c in chunks(xid, payload)), subject
                    )
                case Prepared(xid, subject, partner, epoch, delta):
                    actions.append(
                        Persist(
                            (
                                Prepare(
                                    xid, TaskId(subject.task), subject.part, partner, epoch, delta
                                ),
                            )
                        )
                    )
                case UpdateCommitted():
                    actions += self._on_committed(effect, now)
                case ExchangeDropped():
                    actions += self._on_dropped(effect, now)
                case Fetched(subject, _, epoch, arrays, group):
                    if participation := self._tasks.get(TaskId(subject.task)):
                        actions += participation.on_fetched(subject.part, epoch, arrays, now, group)
                case _:
                    assert_never(effect)
        return actions

    def _log_disclosure(self, to: PeerId, payload: bytes, subject: Subject, now: Seconds) -> None:
        """Record in the audit log that a task's statistics or weights were sent to the peer
        `to`.
        """
        participation = self._tasks[TaskId(subject.task)]
        answer, self._answer = self._answer, None
        is_result = answer is not None and answer.payload is payload
        part = participation.parts[subject.part]
        epoch = answer.epoch if is_result and answer is not None else part.epoch
        fields = (
            subject.task,
            participation.task.name,
            subject.part,
            to,
            self._view.name(to),
            len(payload),
            digest(payload),
        )
        is_own = part.is_unmixed and not is_result
        self._gate.log_disclosure(
            AuditEntry(now, *fields, epoch.number if epoch is not None else 0, is_result, is_own)
        )
        if not is_result:
            self._bytes[subject] = len(payload)

    def _answer_bytes(self, message: Message) -> int:
        """Return the number of payload bytes that the remote peer may send in reply to this
        message.
        """
        match message:
            case Propose() | Accept():
                return message.size
            case Fetch():
                part = self._part(Subject(message.task, message.part))
                return part.manifest.size(RESULT_ENCODING[message.part]) if part is not None else 0
        return 0

    def _on_committed(self, moved: UpdateCommitted, now: Seconds) -> list[Action]:
        task, part = TaskId(moved.subject.task), moved.subject.part
        participation = self._tasks[task]
        took = now - self._began.pop(moved.subject, now)
        participation.parts[part].rounds.meets(
            moved.partner, max(self._count_available_partners(moved.subject, now), 1)
        )
        self.device_counts.on_committed(moved.subject, moved.partner)
        records = participation.apply_exchange(part, moved.delta, took, now)
        if part == participation.statistics.name:
            participation.epoch_partners.add(moved.partner)
        if self._scheduler.record_exchange(moved.subject, moved.partner, now):
            participation.parts[part].rounds.hurry(now)
        outcome = (
            Settle(moved.xid) if moved.is_initiator else Apply(moved.xid, task, part, moved.partner)
        )
        self._view.record_exchange(moved.partner)
        self._reputation.credit_exchange(moved.partner, now)
        self.last = (now, moved.partner)
        name = self._view.name(moved.partner)
        records += participation.scoring.history.record_peer(moved.partner, name, now)
        notice = ExchangeCommitted(
            task=participation.task.name,
            part=part,
            peer=moved.partner.hex(),
            name=name,
            xid=moved.xid.hex(),
            began_here=moved.is_initiator,
            seconds=round(took, 4),
            size_bytes=self._bytes.pop(moved.subject, 0),
        )
        return [Persist((*records, outcome)), notice]

    def _count_available_partners(self, subject: Subject, now: Seconds) -> int:
        """Count the connected peers that are available for pairwise averaging, excluding those that
        are busy or recently timed out.
        """
        soon = now + BUSY_RETRY_MS / 1000
        partners = [
            n.peer
            for n in self._view.partners(TaskId(subject.task))
            if n.links and n.backoff_until <= now
        ]
        neighbours = self._scheduler.keep_gossip_neighbours(subject, partners, now)
        return sum(self._asked_to_wait.get((peer, subject), now) <= soon for peer in neighbours)

    def _on_dropped(self, dropped: ExchangeDropped, now: Seconds) -> list[Action]:
        actions: list[Action] = [Persist((Settle(dropped.xid),))] if dropped.xid is not None else []
        participation = self._tasks.get(TaskId(dropped.subject.task))
        self._began.pop(dropped.subject, None)
        if participation is None:
            return actions
        self._scheduler.record_failure(dropped.subject, dropped.partner, now)
        if dropped.reason == TOO_SLOW:
            self._view.record_stall(dropped.partner, now)
        self._asked_to_wait[dropped.partner, dropped.subject] = now + dropped.retry_ms / 1000
        participation.parts[dropped.subject.part].rounds.failed(now)
        if dropped.reason == "not-taking-part" and dropped.partner in participation.epoch_partners:
            # The partner holds a share of the running average, like one that was switched off.
            participation.request_epoch(now)
        link = self.link_to(dropped.partner)
        if link is not None and (dropped.theirs is not None or dropped.reason == "nothing-yet"):
            actions += self._compare_scalings(dropped.subject, dropped.theirs, link, now)
        if dropped.theirs is not None and dropped.reason == "epoch":
            actions += self._handle_remote_epoch(
                participation, dropped.subject.part, dropped.theirs, link, now
            )
        notice = ExchangeAbandoned(
            participation.task.name, dropped.subject.part, dropped.partner.hex(), dropped.reason
        )
        return [*actions, notice]

    def _send(self, link: int, frames: Iterable[bytes], subject: Subject) -> list[Action]:
        if LinkId(link) not in self._links:
            return []
        sends: list[Action] = [Send(LinkId(link), data) for data in frames]
        if participation := self._tasks.get(TaskId(subject.task)):
            participation.bytes_sent += sum(len(s.data) for s in sends if isinstance(s, Send))
        return sends

    # Epochs, proposals and fetches

    def _before_proposal(self, link: Link, message: Propose, now: Seconds) -> list[Action]:
        """Catch up if a neighbour's request to average shows that the network has restarted
        averaging without this peer.

        This peer either joins the newer averaging period (epoch), or first downloads the result
        that it needs to do so.
        """
        participation = self._tasks.get(TaskId(message.task))
        if participation is None or self._exchanges.subject_on(link.id) is not None:
            return []
        theirs = Epoch(message.epoch, PeerId(message.starter))
        actions = self._compare_scalings(Subject(message.task, message.part), theirs, link, now)
        return actions + self._handle_remote_epoch(participation, message.part, theirs, link, now)

    def _compare_scalings(
        self, subject: Subject, theirs: Epoch | None, link: Link, now: Seconds
    ) -> list[Action]:
        """Start to agree on a feature scaling if a neighbour's weights are not in this peer's."""
        if subject.part != "weights" or theirs == self.epoch(subject):
            return []
        return self.training_runs.on_other_scaling(subject.task, link, now)

    def _handle_remote_epoch(
        self,
        participation: Participation,
        name: str,
        theirs: Epoch,
        link: Link | None,
        now: Seconds,
    ) -> list[Action]:
        part = participation.parts.get(name)
        if part is None:
            return []
        if part is not participation.statistics and participation.is_in_training_run:
            return []
        is_of_this_id = theirs.starter == self._me and part is participation.statistics
        theirs = part.resolve_epoch(theirs)
        if (
            part.epoch is not None and theirs <= part.epoch
        ) or not participation.is_plausible_epoch(theirs, now):
            return []
        is_contributing = participation.is_contributing(
            self._view.count_present(participation.task_id), now
        )
        if part.has_own_epochs and (part.epoch is None or not is_contributing):
            return []
        if (needed := part.get_prerequisite(theirs)) is not None:
            return self.fetch(participation, needed, link, now) if link else []
        actions = self.enter(participation, theirs, now)
        if is_of_this_id:
            # An unknown epoch with this peer's id was started by a clone, or before a restore from
            # backup.
            participation.request_own_epoch(now)
        return actions

    def _begin(
        self, participation: Participation, part: Part, now: Seconds, *, may_dial: bool
    ) -> list[Action]:
        """Choose a neighbour and start pairwise averaging with it. If it is not connected yet,
        averaging starts once it is.
        """
        subject = Subject(participation.task_id, part.name)
        part.rounds.began(now)
        self._pending_partners.pop(subject, None)
        if not self._may_begin(participation, subject, now):
            return []
        self._asked_to_wait = {
            key: until for key, until in self._asked_to_wait.items() if until > now
        }
        partners = self._view.partners(participation.task_id)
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
        partner = part.rounds.partner(
            self._scheduler.filter_partners(participation, part, free, now)
        )
        if partner is None:
            return []
        link = self.link_to(partner)
        if link is None:
            self._pending_partners[subject] = partner
            return []
        return self._begin_with(link, participation, subject, now)

    def _may_begin(self, participation: Participation, subject: Subject, now: Seconds) -> bool:
        is_free = not self._exchanges.is_busy(subject)
        return is_free and participation.is_contributing(
            self._view.count_present(participation.task_id), now
        )

    def _begin_with(
        self, link: Link, participation: Participation, subject: Subject, now: Seconds
    ) -> list[Action]:
        assert link.peer is not None
        if self._exchanges.is_in_doubt(link.peer, subject):
            return self._apply_effects(self._exchanges.resolve(link.id, link.peer), now)
        if not self._exchanges.may_propose(link.id, link.peer, subject):
            participation.parts[subject.part].rounds.failed(now)
            return []
        link.used_at = self._began[subject] = now
        self._now, self._current_partner = now, link.peer
        planned = self._scheduler.get_proposal_fields(
            participation, participation.parts[subject.part], link, now
        )
        return self._apply_effects(
            self._exchanges.propose(link.id, link.peer, subject, self._xid(), now, planned), now
        )

    def fetch(
        self,
        participation: Participation,
        name: str,
        link: Link,
        now: Seconds,
        group: str | None = None,
    ) -> list[Action]:
        """Ask a neighbour for a task's aggregated arrays called `name`, such as "statistics" or
        "weights".

        If `group` is given, request only the sum computed by that secure aggregation group.
        """
        part = participation.parts.get(name)
        if part is None or link.peer is None:
            return []
        subject = Subject(participation.task_id, name)
        return self._apply_effects(
            self._fetches.request(
                link.id, link.peer, subject, part.manifest, self._xid(), now, group
            ),
            now,
        )

    def _fetch_total(
        self, participation: Participation, group: str, link: Link, now: Seconds
    ) -> list[Action]:
        return self.fetch(participation, participation.statistics.name, link, now, group)

    def _xid(self) -> bytes:
        return self._random.getrandbits(128).to_bytes(16, "big")

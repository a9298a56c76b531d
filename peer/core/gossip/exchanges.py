"""The pairwise exchanges of all tasks, from the choice of a partner to the stored result.

The problem
-----------
`protocol/exchange.py` decides what is sent and when an update counts, but knows nothing of tasks,
neighbours or storage. This module finds a partner for a part that is due, and turns the protocol's
effects into actions without breaking its guarantees.

The states
----------
Each part of a task, such as its statistics or its weights, goes through these states:

    state      kept in               ends when
    waiting    the part's `rounds`   the part is due, and `begin` chooses a partner
    dialling   `pending_partners`    the partner's HELLO arrives, or it proves unreachable
    active     the protocol          the exchange is committed, dropped or left in doubt

A connected partner needs no dialling, and a partner's proposal makes a waiting part active at once.
An exchange in doubt is a stored `Prepare` record. It blocks only that part with that partner.

The invariants
--------------
Write first
    Actions keep the order of the effects, so a record is durable before the message that needs it.
One transaction
    A part's new state and the exchange's outcome are stored together. After a crash, the update is
    either applied and known to be, or not applied at all.
Progress
    Every attempt schedules the next, and no partner can keep a part active for long.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from random import Random
from typing import assert_never

from protocol.exchange import (
    ExchangeDropped,
    Exchanges,
    Prepared,
    SendMessage,
    SendPayload,
    Subject,
    UpdateCommitted,
)
from protocol.exchange_interface import Effect as ExchangeEffect
from protocol.membership.identity import PeerId
from protocol.messages import Message, Propose, Refuse

from ..events import Action, LinkId, Persist, Seconds, TaskId
from ..model_state import Part
from ..notifications import ExchangeAbandoned, ExchangeCommitted
from ..overlay.connection_table import Link
from ..overlay.partial_view import STALL_BACKOFF_S
from ..persisted_records import Apply, Prepare, Saved, Settle
from ..protocol_extension import NodeContext
from ..state_disclosure import StateDisclosure
from ..tasks.participation import Participation
from .device_count_sync import DeviceCountSync
from .partner_selection import PartnerSelector


class GossipExchanges:
    """Starts, answers and concludes this peer's exchanges.

    `catch_up` is called after a failed one, whose partner may be in a later epoch.
    """

    def __init__(
        self,
        context: NodeContext,
        saved: Saved,
        disclosure: StateDisclosure,
        device_counts: DeviceCountSync,
        catch_up: Callable[[Participation, ExchangeDropped, Seconds], list[Action]],
    ) -> None:
        self._tasks = context.table.supported
        self._links = context.links
        self._view = context.view
        self._reputation = context.reputation
        self._random = context.random
        self._disclosure = disclosure
        self._device_counts = device_counts
        self._catch_up = catch_up
        # These records let an exchange that a crash has cut off end the same way on both sides.
        prepared = {
            p.xid: Prepared(p.xid, Subject(p.task, p.part), p.partner, p.epoch, p.delta)
            for p in saved.prepared.values()
            # Earlier releases also exchanged a part that no longer exists.
            if p.task in self._tasks and p.part in self._tasks[p.task].parts
        }
        applied = {
            (partner, bytes(task), part): xid
            for (partner, task, part), xid in saved.applied.items()
        }
        self.protocol = Exchanges(context.me, disclosure, prepared, applied)
        self.partners = PartnerSelector(context)
        self._began: dict[Subject, float] = {}
        self.pending_partners: dict[Subject, PeerId] = {}
        """Selected partners that are not yet connected. Each exchange starts after their HELLO."""
        self.last: tuple[float, PeerId] | None = None
        """Time and partner of the last committed exchange."""

    # Starting

    def begin(
        self, participation: Participation, part: Part, now: Seconds, *, may_dial: bool
    ) -> list[Action]:
        """Choose a partner for a part that is due, and propose an exchange once it is connected."""
        subject = Subject(participation.task_id, part.name)
        # Progress: the next attempt is scheduled first, so a part without a partner does not spin.
        part.rounds.began(now)
        self.pending_partners.pop(subject, None)
        if not self._may_begin(participation, subject, now):
            return []
        partner = self.partners.choose(participation, part, now, may_dial=may_dial)
        if partner is None:
            return []
        link = self.link_to(partner)
        if link is None:
            self.pending_partners[subject] = partner
            return []
        return self._begin_with(link, participation, subject, now)

    def begin_pending(self, link: Link, now: Seconds) -> list[Action]:
        """Propose the exchanges that were waiting for this connection."""
        actions: list[Action] = []
        for subject in [s for s, partner in self.pending_partners.items() if partner == link.peer]:
            del self.pending_partners[subject]
            participation = self._tasks[TaskId(subject.task)]
            if self._may_begin(participation, subject, now):
                actions += self._begin_with(link, participation, subject, now)
        return actions

    def _may_begin(self, participation: Participation, subject: Subject, now: Seconds) -> bool:
        # A part is in one exchange at a time, so an update fits the state that it was made from.
        is_free = not self.protocol.is_busy(subject)
        return is_free and participation.is_contributing(
            self._view.count_present(participation.task_id), now
        )

    def _begin_with(
        self, link: Link, participation: Participation, subject: Subject, now: Seconds
    ) -> list[Action]:
        assert link.peer is not None
        if self.protocol.is_in_doubt(link.peer, subject):
            # The partner remembers only its last exchange, so the open one must be settled first.
            return self.resolve(link, now)
        if not self.protocol.may_propose(link.id, link.peer, subject):
            participation.parts[subject.part].rounds.failed(now)
            return []
        link.used_at = self._began[subject] = now
        self._disclosure.set_recipient(link.peer, now)
        planned = self.partners.scheduler.get_proposal_fields(
            participation, participation.parts[subject.part], link, now
        )
        xid = draw_xid(self._random)
        return self.apply(
            self.protocol.propose(link.id, link.peer, subject, xid, now, planned), now
        )

    # Answering

    def receive(self, link: Link, message: Message, now: Seconds) -> list[Action]:
        """Pass a message to the exchange protocol, unless it is a proposal that must wait."""
        assert link.peer is not None
        if isinstance(message, Propose) and (
            refusal := self._find_refusal(link.peer, message, now)
        ):
            return [self._links.send_message(link, refusal)]
        actions = self.apply(self.protocol.receive(link.id, link.peer, message, now), now)
        if isinstance(message, Propose):
            subject = Subject(message.task, message.part)
            if self.protocol.is_busy(subject):  # Rejected proposals must not allocate state.
                self._began.setdefault(subject, now)
        return actions

    def _find_refusal(self, partner: PeerId, message: Propose, now: Seconds) -> Refuse | None:
        if self._view.is_in_backoff(partner, now):
            # Progress: a partner that stalls exchanges must not keep the state locked.
            return Refuse(xid=message.xid, reason="busy", retry_ms=int(STALL_BACKOFF_S * 1000))
        participation = self._tasks.get(TaskId(message.task))
        if participation is None:
            return None
        return self.partners.scheduler.refuse_if_out_of_turn(participation, message, partner, now)

    # Concluding

    def apply(self, effects: Sequence[ExchangeEffect], now: Seconds) -> list[Action]:
        """Convert the protocol's effects into actions, keeping each write before its message."""
        actions: list[Action] = []
        for effect in effects:
            match effect:
                case SendMessage() | SendPayload():
                    actions += self._disclosure.send(effect, now)
                case Prepared(xid, subject, partner, epoch, delta):
                    # Write first: once COMMIT is sent, the partner may apply its half.
                    record = Prepare(xid, TaskId(subject.task), subject.part, partner, epoch, delta)
                    actions.append(Persist((record,)))
                case UpdateCommitted():
                    actions += self._on_committed(effect, now)
                case ExchangeDropped():
                    actions += self._on_dropped(effect, now)
                case _:
                    assert_never(effect)
        return actions

    def _on_committed(self, moved: UpdateCommitted, now: Seconds) -> list[Action]:
        task, part = TaskId(moved.subject.task), moved.subject.part
        participation = self._tasks[task]
        took = now - self._began.pop(moved.subject, now)
        participation.parts[part].rounds.meets(
            moved.partner, max(self.partners.count_available(moved.subject, now), 1)
        )
        self._device_counts.on_committed(moved.subject, moved.partner)
        records = participation.apply_exchange(part, moved.delta, took, now)
        if part == participation.statistics.name:
            participation.epochs.partners.add(moved.partner)
        if self.partners.record_exchange(moved.subject, moved.partner, now):
            participation.parts[part].rounds.hurry(now)
        # An initiator deletes its prepared update. A responder keeps the xid, to answer RESOLVE.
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
            size_bytes=self._disclosure.payload_sizes.pop(moved.subject, 0),
        )
        # One transaction: the state alone would let an initiator apply its update again after a
        # crash, and a responder deny the update that it has applied.
        return [Persist((*records, outcome)), notice]

    def _on_dropped(self, dropped: ExchangeDropped, now: Seconds) -> list[Action]:
        # This peer applies nothing. Its partner can have done so only in an epoch that this peer
        # has left, and the new epoch starts from every peer's own rows.
        actions: list[Action] = [Persist((Settle(dropped.xid),))] if dropped.xid is not None else []
        participation = self._tasks.get(TaskId(dropped.subject.task))
        self._began.pop(dropped.subject, None)
        if participation is None:
            return actions
        self.partners.record_failure(dropped, now)
        participation.parts[dropped.subject.part].rounds.failed(now)
        actions += self._catch_up(participation, dropped, now)
        notice = ExchangeAbandoned(
            participation.task.name, dropped.subject.part, dropped.partner.hex(), dropped.reason
        )
        return [*actions, notice]

    def resolve(self, link: Link, now: Seconds) -> list[Action]:
        """Ask a neighbour whether it has applied the exchanges that were cut off after COMMIT."""
        assert link.peer is not None
        return self.apply(self.protocol.resolve(link.id, link.peer), now)

    def on_unreachable(self, peer: PeerId, now: Seconds) -> None:
        """Reschedule the exchanges that were waiting for a neighbour that is now unreachable."""
        for subject in [s for s, partner in self.pending_partners.items() if partner == peer]:
            del self.pending_partners[subject]
            self._tasks[TaskId(subject.task)].parts[subject.part].rounds.failed(now)

    def is_awaited(self, link: LinkId) -> bool:
        return self.protocol.subject_on(link) is not None

    def in_doubt(self, task: TaskId) -> int:
        """Count a task's interrupted averaging exchanges, for which this peer does not know whether
        its partner applied the update.
        """
        return sum(1 for update in self.protocol.in_doubt if update.subject.task == task)

    def forget(self, task: TaskId) -> None:
        self.protocol.forget(task)

    def abandon(
        self, participation: Participation, parts: Iterable[str], now: Seconds
    ) -> list[Action]:
        """Discard the running and unresolved averaging exchanges for the named components of a
        task's state, such as "weights".
        """
        return [
            a
            for part in parts
            for a in self.apply(self.protocol.abandon(Subject(participation.task_id, part)), now)
        ]

    def interrupt(self, participation: Participation, now: Seconds) -> list[Action]:
        """Abort a task's running exchanges, as a lost connection would."""
        actions: list[Action] = []
        for part in participation.parts:
            effects = self.protocol.interrupt(Subject(participation.task_id, part))
            actions += self.apply(effects, now)
        return actions

    def link_to(self, peer: PeerId) -> Link | None:
        """Return a connection to the neighbour, preferring idle and then direct ones, or None if
        there is none.
        """
        return min(
            self._links.get_established(peer),
            key=lambda k: (self.is_awaited(k.id), k.is_relayed, k.id),
            default=None,
        )


def draw_xid(random: Random) -> bytes:
    """Return a new id for an exchange or a download."""
    return random.getrandbits(128).to_bytes(16, "big")

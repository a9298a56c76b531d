"""Atomic pairwise averaging (SPEC 5).

The problem
-----------
Gossip reaches the network's mean only if no exchange changes that mean. Two peers must therefore
apply opposite updates, or neither may, although messages get lost and either peer can crash. A
one-way merge, or a reply that can be lost, lets the mean drift by 10% or more. An exchange is thus
a two-phase commit, which the responder decides:

    initiator                                  responder
    PROPOSE xid, digest of x_i       ->        REFUSE if busy, or if the epoch or schema differs
                                     <-        ACCEPT digest of x_j, then chunks of x_j
    chunks of x_i                    ->
    validate x_j; persist {xid, d_i}
    COMMIT xid, digest of both       ->        require xid pending on this connection, a valid x_i
                                               and an equal digest
    persist {x += d_i, delete xid}   <- DONE   persist {x += d_j, store xid}; reply ABORTED if a
                                               check fails

The update d_i = n_j / (n_i + n_j) * (x_j - x_i) is computed from the transmitted bytes, so n_i
d_i + n_j d_j = 0. If both weights are 1, the proposal may set a mixing coefficient other than 1/2.
For arrays that are not averaged, d_i = x_j and the array's merge rule replaces the addition
(`merge_rules.py`).

The states
----------
A peer keeps its `ActiveExchange` in memory. Only an initiator's `Prepared` update and a responder's
last applied xid are durable.

    role        state          event                      next state
    initiator   idle           propose()                  OFFERED
                OFFERED        ACCEPT                     TRANSFERRING
                TRANSFERRING   last chunk of x_j          COMMITTING, with the update stored
                COMMITTING     DONE or ABORTED            idle, with the update applied or dropped
                COMMITTING     timeout, lost link, crash  in doubt
                in doubt       DONE or ABORTED            idle, with the update applied or dropped
    responder   idle           PROPOSE                    TRANSFERRING
                TRANSFERRING   COMMIT                     idle, with the update applied

In OFFERED and TRANSFERRING, any failure returns a peer to idle, and nothing has changed. An
initiator in doubt sends RESOLVE at the next contact, on any connection. Updates are additive, so it
can train and exchange with other partners meanwhile. If the partner never returns, any error that
this leaves in the mean ends when the averaging restarts (SPEC 5.6.2).

The invariants
--------------
Same bytes
    Both updates are computed from the same two snapshots, so they cancel exactly.
One decision
    The responder's durable write decides. An initiator that has sent COMMIT never decides for
    itself, and a responder that has answered ABORTED never applies that exchange.
At most once
    No update is applied twice, however often a message is repeated.
Write first
    State is durable before the message that depends on it is sent. This module performs no I/O and
    reads no clock, so its caller must execute the effects in order.
"""

from __future__ import annotations

import hashlib
import math
from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum, auto
from typing import Final

from .exchange_interface import Effect as Effect
from .exchange_interface import Epoch as Epoch
from .exchange_interface import ExchangeDropped as ExchangeDropped
from .exchange_interface import Offer as Offer
from .exchange_interface import Prepared as Prepared
from .exchange_interface import Refusal as Refusal
from .exchange_interface import ScheduleParameters as ScheduleParameters
from .exchange_interface import SendMessage as SendMessage
from .exchange_interface import SendPayload as SendPayload
from .exchange_interface import StateProvider as StateProvider
from .exchange_interface import Subject as Subject
from .exchange_interface import UpdateCommitted as UpdateCommitted
from .membership.identity import PeerId
from .merge_rules import compute_increments
from .messages import Aborted, Accept, Commit, Done, Message, Propose, Refuse, Resolve
from .tensors import Arrays, BadTensor, ChunkAssembler, decode

ANSWER_S: Final = 3.0
"""Seconds to wait for ACCEPT or DONE.

The responder needs at most one durable write. The timeout is short because a waiting peer cannot
exchange with other neighbours.
"""

PIECE_S: Final = 8.0
"""Seconds to wait for the next chunk, which bounds the delay a stalled partner can cause.

The largest chunk takes 4 s at SLOWEST_BYTES_PER_S.
"""

TRANSFER_S: Final = 30.0
"""Base time limit in seconds for an entire transfer. It grows with the payload size but is not
extended by incoming chunks.
"""

SLOWEST_BYTES_PER_S: Final = 64 * 1024
"""Minimum required throughput, at which a 64 MiB model takes 17 minutes. A slower link would block
both peers for too long.
"""

TOO_SLOW: Final = "too slow"
"""Abort reason for an exchange in which the partner missed a deadline."""

MAX_STRAY_BYTES: Final = 256 * 1024
"""Unsolicited chunk bytes tolerated per connection, equal to one chunk of the maximum size
(SPEC 5.6.6).
"""

BUSY_RETRY_MS: Final = 100
"""Retry delay in milliseconds that a busy peer requests. Exchanging a small model takes a few
milliseconds.
"""


SHARE_SCALE: Final = 2**53
"""Fixed-point scale of the mixing coefficient in PROPOSE. It represents the coefficients of an
all-reduce schedule exactly.
"""

TERMS_PREFIX: Final = "terms/"
"""Prefix of the names under which an update holds the `terms` of its offer."""

PLANS: Final = "plans"
"""HELLO capability of peers that accept proposals with an explicit mixing coefficient."""


class ExchangeState(Enum):
    """The phase of a pairwise averaging exchange in progress."""

    OFFERED = auto()
    """The initiator has sent PROPOSE."""
    TRANSFERRING = auto()
    """The peers are transferring their snapshots."""
    COMMITTING = auto()
    """The initiator has persisted its update and sent COMMIT. It is in doubt until it learns the
    outcome.
    """


@dataclass(slots=True)
class ActiveExchange:
    """The in-memory state of a pairwise averaging exchange in progress: the partner, protocol
    phase, deadline and both peers' arrays.
    """

    xid: bytes
    link: int
    partner: PeerId
    subject: Subject
    mine: Offer
    is_initiator: bool
    state: ExchangeState
    deadline: float
    share: float | None = None
    """Mixing coefficient for both peers, or None to derive it from their weights."""
    until: float = math.inf
    """Deadline for the entire transfer."""
    their_weight: int = 0
    their_digest: bytes = b""
    assembly: ChunkAssembler | None = None
    arrived: Arrays | None = None


class Exchanges:
    """The state machine for all atomic pairwise averaging exchanges of one peer.

    At most one exchange is active per connection and per set of arrays, such as a task's weights.
    Any number may be in doubt, meaning that COMMIT was sent but the outcome is unknown.
    """

    def __init__(
        self,
        me: PeerId,
        holdings: StateProvider,
        prepared: Mapping[bytes, Prepared],
        applied: Mapping[tuple[PeerId, bytes, str], bytes],
    ) -> None:
        self._me = me
        self._provider = holdings
        self._prepared = dict(prepared)
        self._applied = dict(applied)
        self._active: dict[Subject, ActiveExchange] = {}

    # Local commands

    def propose(
        self,
        link: int,
        partner: PeerId,
        subject: Subject,
        xid: bytes,
        now: float,
        planned: ScheduleParameters | None = None,
    ) -> list[Effect]:
        """Start a pairwise averaging exchange with `partner`, and return the actions for the caller
        to execute.

        `xid`, its id, must be 16 random bytes that have never been used before.
        """
        assert self.may_propose(link, partner, subject)
        offer = self._provider.offer(subject)
        if isinstance(offer, Refusal):
            return [ExchangeDropped(subject, partner, offer.reason, offer.retry_ms, None)]
        share = planned.share if planned else None
        self._active[subject] = ActiveExchange(
            xid, link, partner, subject, offer, True, ExchangeState.OFFERED, now + ANSWER_S, share
        )
        message = Propose(
            xid=xid,
            task=subject.task,
            part=subject.part,
            epoch=offer.epoch.number,
            starter=offer.epoch.starter,
            schema=offer.schema,
            encoding=offer.encoding,
            weight=offer.weight,
            size=len(offer.payload),
            digest=offer.digest,
            plan=planned.plan if planned else None,
            share=int(share * SHARE_SCALE) if share else None,
        )
        return [SendMessage(link, message, subject)]

    def may_propose(self, link: int, partner: PeerId, subject: Subject) -> bool:
        """Return True if this peer can start averaging the arrays `subject` with `partner` on the
        connection `link`.

        Neither the arrays nor the connection may be in another exchange, and no earlier exchange of
        these arrays with this partner may have an unknown outcome.
        """
        # One decision: the partner remembers only its last applied exchange. A second one would
        # make it answer ABORTED for the first, which it may have applied.
        return (
            subject not in self._active
            and not self._active_on(link)
            and not self.is_in_doubt(partner, subject)
        )

    def is_in_doubt(self, partner: PeerId, subject: Subject | None = None) -> bool:
        """Return True if this peer asked `partner` to commit an averaging exchange and has not yet
        learned the outcome.
        """
        return any(
            p.partner == partner and subject in (None, p.subject) for p in self._prepared.values()
        )

    @property
    def in_doubt(self) -> tuple[Prepared, ...]:
        return tuple(self._prepared.values())

    def is_busy(self, subject: Subject) -> bool:
        return subject in self._active

    def subject_on(self, link: int) -> Subject | None:
        """Return the task id and state component (such as "weights") being averaged on a
        connection, or None if it is idle.
        """
        active = self._active_on(link)
        return active.subject if active else None

    def resolve(self, link: int, partner: PeerId) -> list[Effect]:
        """Return the messages that ask `partner` whether it applied the averaging exchanges whose
        commit requests went unanswered.
        """
        deciding = {f.xid for f in self._active.values()}
        return [
            SendMessage(link, Resolve(xid=p.xid, task=p.subject.task), p.subject)
            for p in self._prepared.values()
            if p.partner == partner and p.xid not in deciding
        ]

    def abandon(self, subject: Subject) -> list[Effect]:
        """Cancel all active and unresolved exchanges of the arrays `subject`, and return the
        actions for the caller to execute.

        This is called when averaging restarts or this peer leaves the task.
        """
        effects: list[Effect] = []
        if active := self._active.pop(subject, None):
            effects += self._abort(active, "epoch")
        for xid in [x for x, p in self._prepared.items() if p.subject == subject]:
            prepared = self._prepared.pop(xid)
            effects.append(ExchangeDropped(subject, prepared.partner, "epoch", 0, xid))
        return effects

    def interrupt(self, subject: Subject) -> list[Effect]:
        """Abort the active exchange of `subject`, unless it only awaits the partner's outcome.

        Unresolved exchanges are kept, so the network's mean is preserved.
        """
        active = self._active.get(subject)
        if active is None or active.state is ExchangeState.COMMITTING:
            return []
        del self._active[subject]
        return self._abort(active, "policy")

    def forget(self, task: bytes) -> None:
        """Discard the record of which averaging exchanges were committed for a task that has been
        deleted.
        """
        self._applied = {key: xid for key, xid in self._applied.items() if key[1] != task}

    def link_lost(self, link: int) -> list[Effect]:
        """End the averaging exchange on a lost connection, and return the actions for the caller to
        execute.

        If COMMIT was already sent, the pending update is kept until the partner reports the
        outcome.
        """
        active = self._active_on(link)
        if active is None:
            return []
        del self._active[active.subject]
        # One decision: COMMIT may have arrived, so the prepared update stays in doubt.
        if active.state is ExchangeState.COMMITTING:
            return []
        return [ExchangeDropped(active.subject, active.partner, "link lost", 0, None)]

    def tick(self, now: float) -> list[Effect]:
        """Abort averaging exchanges that have timed out, and return the actions for the caller to
        execute.

        An initiator that has already sent COMMIT cannot abort, so it asks its partner for the
        outcome instead.
        """
        effects: list[Effect] = []
        for active in [f for f in self._active.values() if f.deadline <= now]:
            del self._active[active.subject]
            if active.state is ExchangeState.COMMITTING:
                effects.append(
                    SendMessage(
                        active.link,
                        Resolve(xid=active.xid, task=active.subject.task),
                        active.subject,
                    )
                )
            else:
                effects += self._abort(active, TOO_SLOW)
        return effects

    def next_deadline(self) -> float | None:
        return min([f.deadline for f in self._active.values()]) if self._active else None

    # Incoming messages

    def receive(self, link: int, partner: PeerId, message: Message, now: float) -> list[Effect]:
        """Process a message of the pairwise averaging protocol, and return the actions for the
        caller to execute.

        An unexpected message is ignored or answered with ABORTED or REFUSE; it never raises.
        """
        match message:
            case Propose():
                return self._handle_propose(link, partner, message, now)
            case Accept():
                return self._handle_accept(link, message, now)
            case Refuse():
                return self._handle_refuse(link, message)
            case Commit():
                return self._handle_commit(link, partner, message)
            case Resolve():
                return self._handle_resolve(link, partner, message)
            case Done() | Aborted():
                return self._handle_outcome(link, partner, message)
        return []

    def receive_chunk(self, link: int, xid: bytes, data: bytes, now: float) -> list[Effect]:
        """Process a chunk of the partner's arrays in averaging exchange `xid`, and return the
        resulting actions.

        Late chunks of an aborted exchange are ignored.
        """
        active = self._active_on(link)
        if active is None or active.xid != xid or active.assembly is None:
            return []
        self._set_deadline(active, PIECE_S, now)
        try:
            if not active.assembly.add(data):
                return []
            assembly, active.assembly = active.assembly, None
            problem = self._validate_snapshot(active, assembly)
        except BadTensor as error:
            problem = str(error)
        if problem is not None:
            del self._active[active.subject]
            return self._abort(active, problem)
        if active.is_initiator:
            return self._prepare(active, now)
        self._set_deadline(active, PIECE_S + len(active.mine.payload) / SLOWEST_BYTES_PER_S, now)
        return []

    # Initiator

    def _handle_accept(self, link: int, message: Accept, now: float) -> list[Effect]:
        active = self._active_on(link)
        if active is None or active.xid != message.xid or active.state is not ExchangeState.OFFERED:
            return []
        if message.size != len(active.mine.payload):
            del self._active[active.subject]
            return self._abort(active, "schema")
        self._start_transfer(active, message.weight, message.size, message.digest, now)
        return [SendPayload(link, active.xid, active.mine.payload, active.subject)]

    def _handle_refuse(self, link: int, message: Refuse) -> list[Effect]:
        active = self._active_on(link)
        if active is None or active.xid != message.xid or active.state is not ExchangeState.OFFERED:
            return []
        del self._active[active.subject]
        if message.epoch is not None and message.starter is not None:
            theirs = Epoch(message.epoch, PeerId(message.starter))
        else:
            theirs = None
        return [
            ExchangeDropped(
                active.subject, active.partner, message.reason, message.retry_ms, None, theirs
            )
        ]

    def _prepare(self, active: ActiveExchange, now: float) -> list[Effect]:
        prepared = Prepared(
            active.xid,
            active.subject,
            active.partner,
            active.mine.epoch,
            self._compute_delta(active),
        )
        self._prepared[active.xid] = prepared
        active.state, active.deadline = ExchangeState.COMMITTING, now + ANSWER_S
        commit = Commit(
            xid=active.xid, digest=combine_digests(active.mine.digest, active.their_digest)
        )
        # Write first: the update is stored before COMMIT leaves, so a crash cannot lose it.
        return [prepared, SendMessage(active.link, commit, active.subject)]

    def _handle_outcome(self, link: int, partner: PeerId, message: Done | Aborted) -> list[Effect]:
        active = self._active_on(link)
        if active is not None and active.xid == message.xid:
            del self._active[active.subject]
            if active.state is not ExchangeState.COMMITTING:
                return [ExchangeDropped(active.subject, partner, "aborted by the partner", 0, None)]
        prepared = self._prepared.get(message.xid)
        if prepared is None or prepared.partner != partner:
            return []
        # At most once: the record goes with the first answer, so a repeated DONE applies nothing.
        del self._prepared[message.xid]
        # An update with terms belongs to a run of training, which outlasts the epoch.
        has_terms = any(name.startswith(TERMS_PREFIX) for name in prepared.delta)
        if isinstance(message, Done) and (
            has_terms or self._provider.epoch(prepared.subject) == prepared.epoch
        ):
            return [UpdateCommitted(prepared.xid, prepared.subject, partner, prepared.delta, True)]
        reason = "the epoch has changed" if isinstance(message, Done) else "aborted by the partner"
        return [ExchangeDropped(prepared.subject, partner, reason, 0, prepared.xid)]

    # Responder

    def _handle_propose(
        self, link: int, partner: PeerId, message: Propose, now: float
    ) -> list[Effect]:
        subject = Subject(message.task, message.part)
        effects = self._break_tie(partner, subject)
        offer: Offer | Refusal
        # With one exchange per part at a time, no other exchange moves the state that is offered.
        if self.is_busy(subject) or self._active_on(link):
            offer = Refusal("busy", BUSY_RETRY_MS)
        elif self._is_xid_used(message.xid):
            # One decision: RESOLVE could not tell two exchanges with the same xid apart.
            offer = Refusal("policy")
        else:
            offer = self._provider.offer(subject)
        reason = offer.reason if isinstance(offer, Refusal) else _find_mismatch(message, offer)
        if reason is not None or isinstance(offer, Refusal):
            ours = self._provider.epoch(subject)
            refuse = Refuse(
                xid=message.xid,
                reason=reason or "policy",
                retry_ms=offer.retry_ms if isinstance(offer, Refusal) else 0,
                epoch=ours.number if ours else None,
                starter=ours.starter if ours else None,
            )
            return [*effects, SendMessage(link, refuse, subject)]
        active = ActiveExchange(
            message.xid,
            link,
            partner,
            subject,
            offer,
            False,
            ExchangeState.OFFERED,
            now,
            _decode_share(message),
        )
        self._start_transfer(active, message.weight, message.size, message.digest, now)
        self._active[subject] = active
        accept = Accept(
            xid=message.xid, weight=offer.weight, size=len(offer.payload), digest=offer.digest
        )
        return [
            *effects,
            SendMessage(link, accept, subject),
            SendPayload(link, message.xid, offer.payload, subject),
        ]

    def _break_tie(self, partner: PeerId, subject: Subject) -> list[Effect]:
        """Withdraw this peer's averaging proposal if `partner` proposed the same exchange
        simultaneously and has the lower peer id.
        """
        own = self._active.get(subject)
        if (
            own is None
            or own.partner != partner
            or own.state is not ExchangeState.OFFERED
            or not own.is_initiator
            or self._me < partner
        ):
            return []
        del self._active[subject]
        return [ExchangeDropped(subject, partner, "crossed", 0, None)]

    def _handle_commit(self, link: int, partner: PeerId, message: Commit) -> list[Effect]:
        # At most once: COMMIT counts only while its exchange is pending on this very connection.
        active = self._active_on(link)
        if active is None or active.is_initiator or active.xid != message.xid:
            return [
                SendMessage(
                    link, Aborted(xid=message.xid), active.subject if active else Subject(b"", "")
                )
            ]
        del self._active[active.subject]
        # Same bytes: equal digests show that both sides hold the same two snapshots.
        is_valid = active.arrived is not None and message.digest == combine_digests(
            active.their_digest, active.mine.digest
        )
        if not is_valid or self._provider.epoch(active.subject) != active.mine.epoch:
            return self._abort(active, "commit without agreement")
        self._applied[partner, active.subject.task, active.subject.part] = active.xid
        moved = UpdateCommitted(
            active.xid, active.subject, partner, self._compute_delta(active), False
        )
        # Write first: this is the commit point, and DONE must never announce a lost update.
        return [moved, SendMessage(link, Done(xid=active.xid), active.subject)]

    def _handle_resolve(self, link: int, partner: PeerId, message: Resolve) -> list[Effect]:
        subject = Subject(message.task, "")
        if any(
            xid == message.xid and key[0] == partner and key[1] == message.task
            for key, xid in self._applied.items()
        ):
            return [SendMessage(link, Done(xid=message.xid), subject)]
        # One decision: RESOLVE never applies an update. The exchange ends before ABORTED is sent,
        # so a COMMIT that is still in an old socket cannot contradict that answer.
        effects: list[Effect] = []
        for active in [
            f
            for f in self._active.values()
            if f.xid == message.xid and f.partner == partner and not f.is_initiator
        ]:
            del self._active[active.subject]
            effects.append(
                ExchangeDropped(active.subject, partner, "aborted by the partner", 0, None)
            )
        return [*effects, SendMessage(link, Aborted(xid=message.xid), subject)]

    # Helpers for both roles

    def _active_on(self, link: int) -> ActiveExchange | None:
        for active in self._active.values():
            if active.link == link:
                return active
        return None

    def _start_transfer(
        self, active: ActiveExchange, weight: int, size: int, digest: bytes, now: float
    ) -> None:
        active.state = ExchangeState.TRANSFERRING
        active.their_weight = weight
        active.their_digest = digest
        active.assembly = ChunkAssembler(active.xid, size)
        active.until = now + TRANSFER_S + 2 * size / SLOWEST_BYTES_PER_S
        self._set_deadline(active, PIECE_S, now)

    def _set_deadline(self, active: ActiveExchange, seconds: float, now: float) -> None:
        active.deadline = min(now + seconds, active.until)

    def _validate_snapshot(self, active: ActiveExchange, assembly: ChunkAssembler) -> str | None:
        if assembly.digest() != active.their_digest:
            return "digest"
        arrays = decode(active.mine.manifest, assembly.payload(), active.mine.encoding)
        problem = self._provider.objection(active.subject, arrays, active.their_weight)
        if problem is None:
            active.arrived = arrays
        return problem

    def _is_xid_used(self, xid: bytes) -> bool:
        return xid in self._applied.values() or xid in self._prepared

    def _compute_delta(self, active: ActiveExchange) -> Arrays:
        assert active.arrived is not None, "an update requires a complete, validated snapshot"
        share = active.share or active.their_weight / (active.mine.weight + active.their_weight)
        # Same bytes: the partner has seen only the rounded payload, so it replaces the own state.
        own = decode(active.mine.manifest, active.mine.payload, active.mine.encoding)
        increments = compute_increments(active.mine.manifest, own, active.arrived, share)
        terms = {TERMS_PREFIX + name: value for name, value in (active.mine.terms or {}).items()}
        return {**increments, **terms}

    def _abort(self, active: ActiveExchange, reason: str) -> list[Effect]:
        send = SendMessage(active.link, Aborted(xid=active.xid), active.subject)
        if active.state is ExchangeState.COMMITTING:
            return []
        return [send, ExchangeDropped(active.subject, active.partner, reason, 0, None)]


def combine_digests(initiator_digest: bytes, responder_digest: bytes) -> bytes:
    """Hash the digests of both peers' arrays in an averaging exchange into the single digest that
    the COMMIT message carries.
    """
    return hashlib.sha256(initiator_digest + responder_digest).digest()


def _decode_share(message: Propose) -> float | None:
    return message.share / SHARE_SCALE if message.share is not None else None


def _find_mismatch(message: Propose, offer: Offer) -> str | None:
    if (message.epoch, message.starter) != offer.epoch:
        return "epoch"
    if message.schema != offer.schema or message.size != len(offer.payload):
        return "schema"
    if message.encoding != offer.encoding:
        return "encoding"
    if message.share is not None and (message.weight, offer.weight) != (1, 1):
        return "policy"
    return None

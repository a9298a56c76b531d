"""Declarations of all protocol messages, with their type numbers, fields and bounds (SPEC 4).

Each message is the payload of one frame (`frames.py`) and is encoded by `wire.py`. Messages contain
no floating-point numbers, so that all languages encode them identically: weights are row counts and
times are integer milliseconds.
"""

from __future__ import annotations

import itertools
from enum import IntEnum
from typing import ClassVar, Final

from .light_dataclasses import dataclass
from .secagg.groups import MAX_BITS
from .wire import (
    Bool,
    Bytes,
    Choice,
    Many,
    Nested,
    OutOfBounds,
    Structure,
    Text,
    UInt,
    decode,
    optional,
    wire,
)

VERSION: Final = 1
"""The protocol version, currently the only one."""

MAX_CONTROL_BYTES: Final = 64 * 1024
"""Maximum payload of a control message. The largest is a task card with 1,024 columns, about 50
KiB; memberlist allows 20 MiB.
"""

MAX_PAYLOAD_BYTES: Final = 64 * 1024 * 1024
"""Default limit on the state transferred in one exchange. 64 MiB holds 16 million f32
parameters.
"""

MAX_TASK_CARD_BYTES: Final = 62 * 1024
"""Maximum size of a task card. It fits `signed.MAX_BODY_BYTES` plus the signature, so every signed
card can be sent.
"""

DIGEST: Final = Bytes(32, 32)
PEER: Final = Bytes(32, 32)
XID: Final = Bytes(16, 16)

PARTS: Final = ("statistics", "centres", "weights", "drift", "evaluation")
ENCODINGS: Final = ("f64", "f32", "f16", "int8")
REASONS: Final = (
    "busy",
    "unknown-task",
    "not-taking-part",
    "epoch",
    "schema",
    "encoding",
    "nothing-yet",
    "ended",
    "policy",
)


SECAGG_PARTS: Final = ("statistics", "slopes", "evaluation")
"""Names of the parts that can be securely aggregated."""

MAX_MEMBERS: Final = 64
"""Maximum cohort size on the wire. Every member collects the inputs of all other members."""

GROUP: Final = Text(MAX_BITS, low=0)
"""Field type of a group's peer id prefix, written as zeros and ones. The empty prefix covers all
peers.
"""


class CloseCode(IntEnum):
    """Reasons for closing a connection (SPEC 3.8). A rejected joiner receives only INVITE_REFUSED,
    without details.
    """

    NORMAL = 0
    PROTOCOL = 1
    VERSION = 2
    FRAME_TOO_LARGE = 3
    UNKNOWN_TYPE = 4
    BAD_STATE = 5
    NOT_MEMBER = 6
    REVOKED = 7
    SELF_CONNECT = 8
    DUPLICATE_CONNECTION = 9
    TIMEOUT = 10
    LIMIT = 11
    INVITE_REFUSED = 12
    SHUTDOWN = 13
    INTERNAL = 14
    UNCONFIRMED = 15


class Message(Structure):
    """Base class of all protocol messages. `TYPE` is the frame type."""

    __slots__ = ()
    TYPE: ClassVar[int]


@dataclass(frozen=True, slots=True)
class Hello(Message):
    """The handshake message, which lists the sender's protocol versions and capabilities
    (SPEC 3.3).

    The side that accepted the connection sends it first. `revocations` and `tasks` are hashes that
    let peers detect whether they know the same membership revocations and tasks.
    """

    TYPE: ClassVar[int] = 0x01
    versions: tuple[int, ...] = wire(Many(UInt(1, 255), 16, low=1))
    agent: str = wire(Text(64))
    capabilities: tuple[str, ...] = wire(Many(Text(32), 32))
    revocations: bytes = wire(DIGEST)
    tasks: bytes = wire(DIGEST)


@dataclass(frozen=True, slots=True)
class Close(Message):
    """The final message from the side that closes the connection. `code` is a CloseCode."""

    TYPE: ClassVar[int] = 0x02
    code: int = wire(UInt(0, 255))


@dataclass(frozen=True, slots=True)
class Ping(Message):
    """A keepalive message, which the receiver answers with PONG."""

    TYPE: ClassVar[int] = 0x03


@dataclass(frozen=True, slots=True)
class Pong(Message):
    """The reply to a PING keepalive."""

    TYPE: ClassVar[int] = 0x04


@dataclass(frozen=True, slots=True)
class Revocation(Message):
    """A message that gossips a signed revocation of a peer's network membership. It is sent before
    all other gossip.
    """

    TYPE: ClassVar[int] = 0x05
    card: bytes = wire(Bytes(1, 4096))


@dataclass(frozen=True, slots=True)
class TaskCard(Message):
    """A message that gossips a signed task definition (`tasks.py`) to a peer that may lack it."""

    TYPE: ClassVar[int] = 0x06
    card: bytes = wire(Bytes(1, MAX_TASK_CARD_BYTES))


MAX_CARDS: Final = 16
"""Maximum number of peer records per message. Sixteen records of 500 bytes make a small frame."""


@dataclass(frozen=True, slots=True)
class Records(Message):
    """A message with signed peer records (names, addresses and tasks): the sender's own, then those
    of a sample of the peers it knows.
    """

    TYPE: ClassVar[int] = 0x07
    cards: tuple[bytes, ...] = wire(Many(Bytes(1, 2048), MAX_CARDS, low=1))


@dataclass(frozen=True, slots=True)
class Propose(Message):
    """A message that proposes pairwise averaging of a task's statistics or weights (SPEC 5.2).

    `schema` is the hash of the arrays' layout. `weight` is 1 for statistics and the number of
    training rows for model weights. `plan` identifies an all-reduce schedule, and `share` is the
    mixing coefficient in units of 2^-53. These two fields are sent only to peers with the `plans`
    capability (SPEC 5.2.8).
    """

    TYPE: ClassVar[int] = 0x10
    xid: bytes = wire(XID)
    task: bytes = wire(DIGEST)
    part: str = wire(Choice(PARTS))
    epoch: int = wire(UInt(0, 2**53))
    starter: bytes = wire(PEER)
    schema: bytes = wire(DIGEST)
    encoding: str = wire(Choice(ENCODINGS))
    weight: int = wire(UInt(1, 2**40))
    size: int = wire(UInt(0, 2**40))
    digest: bytes = wire(DIGEST)
    plan: bytes | None = optional(Bytes(16, 16))
    share: int | None = optional(UInt(1, 2**53))


@dataclass(frozen=True, slots=True)
class Accept(Message):
    """A message that accepts a proposed averaging exchange and announces the weight, byte size and
    digest of the responder's arrays.
    """

    TYPE: ClassVar[int] = 0x11
    xid: bytes = wire(XID)
    weight: int = wire(UInt(1, 2**40))
    size: int = wire(UInt(0, 2**40))
    digest: bytes = wire(DIGEST)


@dataclass(frozen=True, slots=True)
class Refuse(Message):
    """A message that declines the request with id `xid`, giving a reason and a retry delay in
    milliseconds.

    If the peers are in different averaging runs, `epoch` and `starter` give the number and the
    initiator of the sender's run.
    """

    TYPE: ClassVar[int] = 0x12
    xid: bytes = wire(XID)
    reason: str = wire(Choice(REASONS))
    retry_ms: int = wire(UInt(0, 3_600_000))
    epoch: int | None = optional(UInt(0, 2**53))
    starter: bytes | None = optional(PEER)


@dataclass(frozen=True, slots=True)
class Commit(Message):
    """A message that asks the responder to apply an averaging exchange, sent once the initiator has
    persisted its pending update.

    `digest` covers both peers' arrays (SPEC 5.4).
    """

    TYPE: ClassVar[int] = 0x13
    xid: bytes = wire(XID)
    digest: bytes = wire(DIGEST)


@dataclass(frozen=True, slots=True)
class Done(Message):
    """A message confirming that the responder has applied its update in an averaging exchange. The
    initiator must now apply its own.
    """

    TYPE: ClassVar[int] = 0x14
    xid: bytes = wire(XID)


@dataclass(frozen=True, slots=True)
class Aborted(Message):
    """A message stating that the pairwise averaging exchange with id `xid` is cancelled and changes
    neither peer.

    Either side may send it.
    """

    TYPE: ClassVar[int] = 0x15
    xid: bytes = wire(XID)


@dataclass(frozen=True, slots=True)
class Resolve(Message):
    """A message that asks whether an averaging exchange was applied, after its COMMIT went
    unanswered.

    It is valid on any connection (SPEC 5.5).
    """

    TYPE: ClassVar[int] = 0x16
    xid: bytes = wire(XID)
    task: bytes = wire(DIGEST)


@dataclass(frozen=True, slots=True)
class Fetch(Message):
    """A message that requests a neighbour's latest converged statistics or weights for a task.

    `xid` identifies the response and its chunks.
    """

    TYPE: ClassVar[int] = 0x18
    xid: bytes = wire(XID)
    task: bytes = wire(DIGEST)
    part: str = wire(Choice(PARTS))
    group: str | None = optional(GROUP)
    """The secure aggregation group whose aggregate is requested, or None for the neighbour's
    overall result.
    """


@dataclass(frozen=True, slots=True)
class Result(Message):
    """The reply to FETCH, which announces a task's converged statistics or weights.

    `size` bytes follow in chunks tagged with the request id `xid`.
    """

    TYPE: ClassVar[int] = 0x19
    xid: bytes = wire(XID)
    epoch: int = wire(UInt(0, 2**53))
    starter: bytes = wire(PEER)
    encoding: str = wire(Choice(ENCODINGS))
    size: int = wire(UInt(0, 2**40))
    digest: bytes = wire(DIGEST)


MAX_FORMER_MEMBERSHIPS: Final = 4
"""Number of former memberships that a peer proves in a recovery. Four chains of the maximum size
fit the handshake's byte limit.
"""


@dataclass(frozen=True, slots=True)
class CertificateChain(Structure):
    """A member's DER certificate (`leaf`) and the intermediate CA certificate that signed it
    (`inviter`).
    """

    inviter: bytes = wire(Bytes(1, 1536))
    leaf: bytes = wire(Bytes(1, 1536))


@dataclass(frozen=True, slots=True)
class Join(Message):
    """Requests membership with an invite token. An unauthenticated client sends it in reply to
    HELLO (SPEC 6.3).

    `key` and `inviter_key` are raw Ed25519 public keys. `proof` is a signature by `key` over the
    token and the listener's peer id. `former` answers a recovery link with the certificates that
    `key` had before (SPEC 21.2).
    """

    TYPE: ClassVar[int] = 0x20
    token: bytes = wire(Bytes(16, 16))
    name: str = wire(Text(64))
    key: bytes = wire(Bytes(32, 32))
    proof: bytes = wire(Bytes(64, 64))
    inviter_key: bytes | None = optional(Bytes(32, 32))
    former: tuple[CertificateChain, ...] | None = optional(
        Many(Nested(CertificateChain), MAX_FORMER_MEMBERSHIPS, low=1)
    )


@dataclass(frozen=True, slots=True)
class Joined(Message):
    """A message that admits a peer to the network by delivering its DER certificates.

    `leaf` is its membership certificate, and `inviter` the intermediate CA certificate that signed
    it. `authority` is its own CA certificate, present if it may invite others. In a recovery,
    `former` holds the certificates that the sender had before.
    """

    TYPE: ClassVar[int] = 0x21
    root: bytes = wire(Bytes(1, 4096))
    inviter: bytes = wire(Bytes(1, 4096))
    leaf: bytes = wire(Bytes(1, 4096))
    authority: bytes | None = optional(Bytes(1, 4096))
    former: tuple[CertificateChain, ...] | None = optional(
        Many(Nested(CertificateChain), MAX_FORMER_MEMBERSHIPS, low=1)
    )


@dataclass(frozen=True, slots=True)
class Renew(Message):
    """Asks an inviter to renew the membership certificate of the key that authenticated this
    connection.
    """

    TYPE: ClassVar[int] = 0x22


@dataclass(frozen=True, slots=True)
class Renewed(Message):
    """A message that delivers a renewed membership certificate and its issuer's CA certificate,
    both in DER form.
    """

    TYPE: ClassVar[int] = 0x23
    inviter: bytes = wire(Bytes(1, 4096))
    leaf: bytes = wire(Bytes(1, 4096))


@dataclass(frozen=True, slots=True)
class Witness(Message):
    """A message with the signed latest hash of an audit log, which neighbours store for each other
    to make tampering detectable.

    It is either the sender's own hash or its stored copy of the receiver's.
    """

    TYPE: ClassVar[int] = 0x81
    card: bytes = wire(Bytes(1, 512))


@dataclass(frozen=True, slots=True)
class Entry(Message):
    """A message with which a peer joins a secure aggregation session, or lets the others continue
    without it (SPEC 5.9).

    `key` is an X25519 public key for this session only. `last`, `at_once` and `is_again` belong to
    tasks without an update policy, and are ignored.
    `group` is the peer id prefix that the participants share when a large network aggregates in
    groups.
    """

    TYPE: ClassVar[int] = 0x82
    task: bytes = wire(DIGEST)
    number: int = wire(UInt(0, 2**53))
    starter: bytes = wire(PEER)
    members: tuple[bytes, ...] = wire(Many(PEER, MAX_MEMBERS, low=3))
    key: bytes = wire(Bytes(32, 32))
    last: bytes | None = optional(Bytes(64, 64))
    at_once: bool | None = optional(Bool())
    is_again: bool | None = optional(Bool())
    group: str | None = optional(Text(MAX_BITS))
    permit: bytes | None = optional(DIGEST)
    """The digest of the sender's permit, in a task with an update policy (SPEC 10.2)."""

    def validate(self) -> None:
        if any(a >= b for a, b in itertools.pairwise(self.members)):
            raise OutOfBounds("Entry.members: not ascending")
        if self.starter not in self.members:
            raise OutOfBounds("Entry.starter: not among the members")


@dataclass(frozen=True, slots=True)
class Collect(Message):
    """A message that requests a peer's masked input for one secure aggregation round.

    The reply and its data chunks repeat the request id `xid`.
    """

    TYPE: ClassVar[int] = 0x83
    xid: bytes = wire(XID)
    task: bytes = wire(DIGEST)
    roster: bytes = wire(DIGEST)
    part: str = wire(Choice(SECAGG_PARTS))
    step: int = wire(UInt(0, 2**32))
    point: bytes = wire(DIGEST)
    block: int | None = optional(UInt(1, 6))
    """If set, requests the partial sum over the member's block of 2^block members instead of its
    own masked input.
    """


@dataclass(frozen=True, slots=True)
class Share(Message):
    """A message announcing that a requested masked input or partial sum follows, as `size` bytes in
    chunks with the request id `xid`.

    Despite the name, this is not a Shamir share.
    """

    TYPE: ClassVar[int] = 0x84
    xid: bytes = wire(XID)
    size: int = wire(UInt(0, 2**40))
    digest: bytes = wire(DIGEST)


@dataclass(frozen=True, slots=True)
class Total(Message):
    """A message announcing that the securely aggregated result of one group of peers can be
    downloaded from the sender.

    Networks that are too large for a single secure aggregation are split into such groups
    (SPEC 5.10).
    """

    TYPE: ClassVar[int] = 0x85
    task: bytes = wire(DIGEST)
    group: str = wire(GROUP)
    number: int = wire(UInt(0, 2**53))
    starter: bytes = wire(PEER)


CHUNK_TYPE: Final = 0x30
"""Frame type of a chunk. Its payload is not msgpack but a 16-byte xid followed by the next raw
bytes of the state (SPEC 5.3).
"""

_CONNECTION: Final = (Hello, Close, Ping, Pong, Revocation, TaskCard, Records)
_EXCHANGE: Final = (Propose, Accept, Refuse, Commit, Done, Aborted, Resolve, Fetch, Result)
_MEMBERSHIP: Final = (Join, Joined, Renew, Renewed)

MESSAGES: Final[dict[int, type[Message]]] = {
    m.TYPE: m for m in (*_CONNECTION, *_EXCHANGE, *_MEMBERSHIP)
}

OPTIONAL: Final[dict[int, type[Message]]] = {
    m.TYPE: m for m in (Witness, Entry, Collect, Share, Total)
}
"""Optional messages by frame type. A receiver skips those that are unknown to it or malformed."""

EXTENSION_MESSAGES: Final[dict[int, type[Message]]] = {}
"""Optional messages that other modules declare with `register_message`, by frame type."""


def register_message[M: Message](kind: type[M]) -> type[M]:
    """Register an optional message class, so that connections can send and decode it. Use this as
    the outermost class decorator.
    """
    if not 0x80 <= kind.TYPE <= 0xFF or is_known_optional(kind.TYPE):
        raise ValueError(
            f"{kind.__name__} needs an unused frame type from 0x80 to 0xff, not 0x{kind.TYPE:02x}"
        )
    EXTENSION_MESSAGES[kind.TYPE] = kind
    return kind


def is_known_optional(number: int) -> bool:
    """Return True if the frame type belongs to an optional message that this peer can decode."""
    return number in OPTIONAL or number in EXTENSION_MESSAGES


def decode_message(number: int, payload: bytes) -> Message:
    """Decode the payload of a frame of type `number`. Raises WireError if it is invalid, or
    KeyError for an unknown type.
    """
    return decode(
        MESSAGES.get(number) or OPTIONAL.get(number) or EXTENSION_MESSAGES[number], payload
    )

"""The messages between a study's analyst and the other devices (SPEC 13.3).

STUDY_STATE and STUDY_REPORT carry the sender's whole state. They are sent on every change and on
every new connection.
"""

from __future__ import annotations

import hashlib
from itertools import pairwise
from typing import ClassVar, Final

from ..light_dataclasses import dataclass
from ..messages import DIGEST, MAX_TASK_CARD_BYTES, PEER, XID, Message, register_message
from ..wire import (
    Bool,
    Bytes,
    Choice,
    Many,
    Nested,
    OutOfBounds,
    Structure,
    Text,
    UInt,
    optional,
    wire,
)
from .queries import LABEL, MAX_COLUMNS, NAME
from .study_definition import MAX_QUESTIONS, MAX_SITES

STUDIES: Final = "studies"
"""The HELLO capability."""

STUDIES_2: Final = "studies-2"
"""The HELLO capability of a peer that answers questions of revision 2 (SPEC 13.6)."""

STUDIES_3: Final = "studies-3"
"""The HELLO capability of a peer that answers questions of revision 3 and can decode
`StudyState.unreadable` (SPEC 13.10).
"""

STUDIES_4: Final = "studies-4"
"""The HELLO capability of a peer that answers questions of revision 4 (SPEC 13.11)."""

STUDY_UNITS: Final = "study-units"
"""The HELLO capability of a peer that knows `StudyCard.checks_units` (SPEC 13.12)."""

CIRCUIT_ID_PREFIX: Final = b"rev3"
"""The start of the circuit ids of an analyst that knows revision 3. A circuit has no HELLO that
could carry the capability.
"""

LARGE_STUDIES: Final = "large-studies"
"""The HELLO capability of a peer that relays circuits and takes part in studies of more than 32
sites (SPEC 13.7).
"""

MAX_QUEUED: Final = 32

MAX_SPELLINGS: Final = 24
"""Maximum number of labels that the analyst shows per column. Longer lists are rarely a matter of
spelling.
"""

MAX_ANSWER_BYTES: Final = 3 * 1024 * 1024
"""Maximum size of an answer as JSON. Survival curves with 8,192 exact times take about 1 MB."""

NUMBER: Final = UInt(1, 2 * MAX_QUESTIONS)
MEMBERS: Final = Many(PEER, MAX_SITES)
SIGNED: Final = Bytes(1, MAX_TASK_CARD_BYTES)


@register_message
@dataclass(frozen=True, slots=True)
class StudyOffer(Message):
    """Invites a device to a study by sending it the definition that the analyst has signed."""

    TYPE: ClassVar[int] = 0xC8
    card: bytes = wire(SIGNED)


@dataclass(frozen=True, slots=True)
class ColumnSpellings(Structure):
    """The frequent labels of one categorical column in the analyst's file."""

    name: str = wire(NAME)
    labels: tuple[str, ...] = wire(Many(LABEL, MAX_SPELLINGS, low=1))


@register_message
@dataclass(frozen=True, slots=True)
class StudySpellings(Message):
    """Shows a device how the analyst's file spells its categories, so that the owner can map other
    spellings before accepting.
    """

    TYPE: ClassVar[int] = 0xE5
    study: bytes = wire(DIGEST)
    columns: tuple[ColumnSpellings, ...] = wire(Many(Nested(ColumnSpellings), MAX_COLUMNS))


@dataclass(frozen=True, slots=True)
class Attempt(Structure):
    """One attempt to answer an analyst's query `number` by secure aggregation among the devices
    `members`.

    `basis` identifies the data snapshot to query, or the agreed plan for taking a new one.
    `replayed` is the number of differentially private sums reused from an interrupted attempt,
    which spend no further privacy budget. In a per-site discovery, `held_back` lists the devices
    whose current rows are not used. Those among `members` contribute earlier rows, and the others
    none. An exact discovery of a large study has several `permits` instead of one `basis`.
    """

    number: int = wire(NUMBER)
    nonce: bytes = wire(XID)
    members: tuple[bytes, ...] = wire(MEMBERS)
    basis: bytes | None = optional(DIGEST)
    replayed: int | None = optional(UInt(1, 4096))
    held_back: tuple[bytes, ...] | None = optional(MEMBERS)
    permits: tuple[bytes, ...] | None = optional(Many(DIGEST, MAX_SITES, low=1))

    def validate(self) -> None:
        if any(a >= b for a, b in pairwise(self.members)):
            raise OutOfBounds("Attempt.members: not ascending")

    def derive_session(self, question: bytes) -> bytes:
        """Return the secure aggregation session id for this attempt to answer a query, by hashing
        the attempt and the signed query `question`.
        """
        return hashlib.sha256(
            b"chinwag question\0" + hashlib.sha256(question).digest() + self.encode()
        ).digest()


@register_message
@dataclass(frozen=True, slots=True)
class StudyState(Message):
    """A message in which the analyst of a federated study announces the queued queries and the one
    that is running.

    `version` identifies the data snapshot being queried. `is_forming` asks devices to check whether
    their current data may be used for a new snapshot. In a large study with batched updates, they
    form groups for that check from the list `enrolled`. `unreadable` lists the devices for whose
    data file the queued discovery waits.
    """

    TYPE: ClassVar[int] = 0xC9
    study: bytes = wire(DIGEST)
    is_closed: bool = wire(Bool())
    is_forming: bool = wire(Bool())
    queue: tuple[int, ...] = wire(Many(NUMBER, MAX_QUEUED))
    version: bytes | None = optional(DIGEST)
    attempt: Attempt | None = optional(Nested(Attempt))
    enrolled: tuple[bytes, ...] | None = optional(MEMBERS)
    unreadable: tuple[bytes, ...] | None = optional(Many(PEER, MAX_SITES, low=1))


@dataclass(frozen=True, slots=True)
class Readiness(Structure):
    """A device's status for one of the analyst's queued queries: ready to answer, or the reason why
    not.
    """

    number: int = wire(NUMBER)
    state: str = wire(
        Choice(("ready", "loading", "unreadable", "paused", "held", "denied", "budget"))
    )


@register_message
@dataclass(frozen=True, slots=True)
class StudyReport(Message):
    """A message that tells a study's analyst whether a device's owner has consented and whether it
    is ready for each queued query.

    `known` counts the queries received, and `missing` is the first finished one whose answer the
    device lacks. `ended` identifies the last aggregation attempt that it finished or gave up.
    `permit` is the hash of the aggregation plan that its privacy checks allow, and `members` lists
    that plan's devices. `rows` says what the device can contribute to a per-site discovery if it
    holds back a small change. On a circuit, `revision` is the newest revision of questions that the
    device answers.
    """

    TYPE: ClassVar[int] = 0xCA
    study: bytes = wire(DIGEST)
    decision: str = wire(Choice(("offered", "accepted", "optional", "left")))
    known: int = wire(UInt(0, NUMBER.high))
    queue: tuple[Readiness, ...] = wire(Many(Nested(Readiness), MAX_QUEUED))
    has_failed: bool = wire(Bool())
    missing: int | None = optional(NUMBER)
    ended: bytes | None = optional(XID)
    permit: bytes | None = optional(DIGEST)
    members: tuple[bytes, ...] | None = optional(MEMBERS)
    rows: str | None = optional(Choice(("earlier", "none")))
    revision: int | None = optional(UInt(3, 255))


@register_message
@dataclass(frozen=True, slots=True)
class StudyAsk(Message):
    """A message that delivers the analyst's next signed statistical query to a device in a
    federated study.
    """

    TYPE: ClassVar[int] = 0xCB
    question: bytes = wire(SIGNED)


@register_message
@dataclass(frozen=True, slots=True)
class StudyAnswer(Message):
    """A message that gives a device the outcome of a statistical query that it missed.

    It holds an error, or announces `size` bytes of JSON that follow in chunks with the transfer id
    `xid`.
    """

    TYPE: ClassVar[int] = 0xCC
    study: bytes = wire(DIGEST)
    number: int = wire(NUMBER)
    members: tuple[bytes, ...] = wire(MEMBERS)
    xid: bytes = wire(XID)
    size: int = wire(UInt(0, MAX_ANSWER_BYTES))
    error: str | None = optional(Text(4096))

    def validate(self) -> None:
        if (self.size == 0) == (self.error is None):
            raise OutOfBounds("StudyAnswer: exactly one of an answer and an error is needed")

"""The signed statements from which every device applies the release rule (SPEC 10.1).

A newer statement replaces an older one about the same dataset or task, and any member may relay it.
A *scope* is the id of a task or study. No statement holds a value or hash of any row.
"""

from __future__ import annotations

import hashlib
from enum import StrEnum
from functools import lru_cache
from itertools import pairwise
from typing import ClassVar, Final

from ..light_dataclasses import dataclass
from ..membership.identity import PeerId
from ..messages import DIGEST, MAX_MEMBERS, MAX_TASK_CARD_BYTES, PEER, Message, register_message
from ..secagg.attendance import Attendance
from ..signed_envelopes import open_card
from ..wire import (
    Bool,
    Bytes,
    Choice,
    Many,
    Nested,
    OutOfBounds,
    Structure,
    UInt,
    decode,
    optional,
    wire,
)

STATEMENT: Final = "statement"
"""The kind of a statement's signed envelope."""

MAX_LISTED: Final = 128
"""Maximum number of inputs or versions in one list."""

MAX_SCOPES: Final = 384
MAX_BATCH: Final = 16
MAX_NUMBER: Final = 2**53

Input = bytes
"""One device's dataset, written as the peer id followed by any scope that reads the dataset."""

INPUTS: Final = Many(Bytes(64, 64), MAX_LISTED)
VERSION_IDS: Final = Many(Bytes(16, 16), MAX_LISTED)


class Stage(StrEnum):
    """The progress of a dataset's waiver (SPEC 10.3.1)."""

    PROTECTED = "protected"
    # The owner permits a waiver. This is announced but not stored, and it can expire.
    APPROVED = "approved"
    WAIVING = "waiving"  # The waiver has begun for good, and waits for its witnesses.
    WAIVED = "waived"


class Status(StrEnum):
    """A device's readiness for the next aggregate of a task or study."""

    LOADING = "loading"
    READY = "ready"
    RUNNING = "running"
    PAUSED = "paused"
    FROZEN = "frozen"  # The task has ended, or the study is between two refreshes.
    LEFT = "left"


def get_owner(input_: Input) -> PeerId:
    """Extract the owning device's peer id from a dataset id."""
    return PeerId(input_[:32])


def get_scope(input_: Input) -> bytes:
    """Extract the scope from a dataset id."""
    return input_[32:]


@dataclass(frozen=True, slots=True)
class Version(Structure):
    """A set of dataset snapshots, one per device, that are only ever summed together so that none
    can be isolated by subtracting sums.

    `fresh` holds the indices of the members that supplied new data. For sums made under the older
    rules of SPEC 5.9, that is unknown, and `cohort` identifies the aggregation session instead.
    """

    scope: bytes = wire(DIGEST)
    number: int = wire(UInt(0, MAX_NUMBER))
    quorum: int = wire(UInt(3, 2**11))
    members: tuple[PeerId, ...] = wire(Many(PEER, MAX_MEMBERS, low=1))
    fresh: bytes = wire(Bytes(0, MAX_MEMBERS))
    cohort: bytes | None = optional(DIGEST)

    def validate(self) -> None:
        if any(a >= b for a, b in pairwise(self.members)):
            raise OutOfBounds("Version.members: not ascending")
        if any(a >= b for a, b in pairwise((*self.fresh, len(self.members)))):
            raise OutOfBounds("Version.fresh: not ascending indices of members")

    @property
    def id(self) -> bytes:
        return _hash_version(self)

    @property
    def fresh_members(self) -> list[PeerId]:
        return [self.members[index] for index in self.fresh]


@lru_cache(4096)
def _hash_version(version: Version) -> bytes:
    return hashlib.sha256(b"chinwag version\0" + version.encode()).digest()[:16]


@dataclass(frozen=True, slots=True)
class Account(Structure):
    """A device's report on one dataset: the versions that it has entered, and the state of its
    waiver.
    """

    scopes: tuple[bytes, ...] = wire(Many(DIGEST, MAX_SCOPES, low=1))
    stage: Stage = wire(Choice(tuple(Stage)))
    highest: int = wire(UInt(0, MAX_NUMBER))
    versions: tuple[Version, ...] = wire(Many(Nested(Version), MAX_LISTED))
    acknowledged: tuple[Input, ...] | None = optional(INPUTS)
    abandoned: tuple[Input, ...] | None = optional(INPUTS)
    renounced: tuple[bytes, ...] | None = optional(VERSION_IDS)
    exposed_through: int | None = optional(UInt(0, MAX_NUMBER))
    is_truncated: bool | None = optional(Bool())

    @property
    def row_facts(self) -> frozenset[bytes]:
        """The task, study and aggregation ids in this report that reveal how the device's data was
        used.

        Sending them to another peer must be recorded in the audit log.
        """
        return frozenset(
            (*self.scopes[1:], *(version.id for version in self.versions if version.fresh))
        )


@dataclass(frozen=True, slots=True)
class Request(Structure):
    """A request for data owners to accept the privacy risks that block a secure aggregation.

    It lists the datasets that could be exposed entirely (`waivers`) or in their edited rows
    (`corrections`), those of vanished devices (`lost`), and those whose owners' consent should now
    take effect (`activate`).
    """

    waivers: tuple[Input, ...] = wire(INPUTS)
    corrections: tuple[Input, ...] = wire(INPUTS)
    lost: tuple[Input, ...] = wire(INPUTS)
    activate: tuple[Input, ...] = wire(INPUTS)


@dataclass(frozen=True, slots=True)
class Offer(Structure):
    """A device's report on one scope: its last completed aggregate, and what it can contribute to
    the next.
    """

    scope: bytes = wire(DIGEST)
    status: Status = wire(Choice(tuple(Status)))
    number: int = wire(UInt(0, MAX_NUMBER))
    members: tuple[PeerId, ...] = wire(Many(PEER, MAX_MEMBERS))
    is_current: bool | None = optional(Bool())
    is_fresh: bool | None = optional(Bool())
    unchanged: tuple[bytes, ...] | None = optional(VERSION_IDS)
    copies: tuple[bytes, ...] | None = optional(VERSION_IDS)
    correctable: tuple[bytes, ...] | None = optional(VERSION_IDS)
    may_correct: bool | None = optional(Bool())
    permit: bytes | None = optional(DIGEST)
    request: Request | None = optional(Nested(Request))
    attendance: Attendance | None = optional(Nested(Attendance))

    @property
    def is_away(self) -> bool:
        """True if the device may not share for now, but stands by the rows that it has contributed.

        Released peers refuse a statement with an unknown field or status, so this combines two
        known ones.
        """
        return self.status == Status.PAUSED and bool(self.is_current)

    @property
    def is_suspended(self) -> bool:
        """True if the device has left only until its owner resumes sharing."""
        return self.status == Status.LEFT and bool(self.is_current)

    @property
    def data_change_fields(self) -> tuple[object, ...]:
        """The values of the fields that reveal whether the device's data has changed since earlier
        secure aggregations.

        Sending a tuple that differs from the previous one is a new disclosure.
        """
        return self.is_current, self.is_fresh, self.unchanged, self.copies, self.correctable


@dataclass(frozen=True, slots=True)
class Statement(Structure):
    """A signed account or offer."""

    sequence: int = wire(UInt(0, MAX_NUMBER))
    account: Account | None = optional(Nested(Account))
    offer: Offer | None = optional(Nested(Offer))

    def validate(self) -> None:
        if (self.account is None) == (self.offer is None):
            raise OutOfBounds("Statement: needs exactly one of account and offer")

    @property
    def content(self) -> Account | Offer:
        content = self.account or self.offer
        assert content is not None
        return content


def get_subject(content: Account | Offer) -> bytes:
    """Return a key for the dataset or task that a device's report describes. Only the device's
    newest report per key is kept.
    """
    if isinstance(content, Account):
        return b"a" + content.scopes[0]
    return b"o" + content.scope


@register_message
@dataclass(frozen=True, slots=True)
class Statements(Message):
    """A message that gossips devices' signed reports of their secure aggregation history and
    readiness.
    """

    TYPE: ClassVar[int] = 0xA4
    cards: tuple[bytes, ...] = wire(Many(Bytes(1, MAX_TASK_CARD_BYTES), MAX_BATCH, low=1))


@lru_cache(64)
def open_statement(card: bytes) -> tuple[PeerId, Statement]:
    """Verify a device's signed report of its aggregation history or readiness, and return the
    signer and contents. Raises WireError.

    Results are cached, because several peers relay each report.
    """
    signer, body = open_card(STATEMENT, card)
    return signer, decode(Statement, body)

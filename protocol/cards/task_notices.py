"""Signed status updates (notices) about a task whose definition is immutable, such as closing it or
proposing new classes (SPEC 12.1).

Each member has at most one notice per task, and a higher sequence number replaces it. Notices can
therefore arrive in any order, any number of times and through any member.

Notices are separate from the card, so that a task keeps its id when they change.
"""

from __future__ import annotations

from typing import ClassVar, Final

from ..forward_compat import decode_known
from ..light_dataclasses import dataclass
from ..membership.identity import PeerId
from ..messages import DIGEST, Message, register_message
from ..signed_envelopes import open_card
from ..wire import Bool, Bytes, Many, Nested, Structure, Text, UInt, build, optional, wire
from .task_record import MAX_COLUMNS
from .tasks import MAX_CATEGORY_BYTES, MAX_CLASSES, MAX_TEXTS

NOTICE: Final = "notice"
"""The kind of the signed envelope."""

NOTICES: Final = "task-notices"
"""HELLO capability of peers that store and forward notices."""

MAX_NOTICE_BYTES: Final = 7 * 1024
"""Maximum size of a signed notice, which is enough for about 500 category names."""

MAX_NOTICES_PER_MESSAGE: Final = 8
"""Eight notices of the maximum size fit in one control message."""


@dataclass(frozen=True, slots=True)
class ProposedCategories(Structure):
    """Categories to add to the one-hot encoding of the table column `source`. An empty text stands
    for missing values.
    """

    source: str = wire(Text(128))
    texts: tuple[str, ...] = wire(Many(Text(MAX_CATEGORY_BYTES, low=0), MAX_TEXTS, low=1))


@dataclass(frozen=True, slots=True)
class TaskNotice(Structure):
    """A member's status update about the task with id `task`.

    `is_excused` asks the others not to wait for this member. `classes` and `categories` propose new
    labels and feature values. Only the task's author can mark it as started or closed, or name the
    task that replaces it (`successor`). `cluster` names the group of members with which this member
    trains. `is_unreadable` says that its data file is short, missing or unreadable for now. With
    `is_taken_over`, the member acts in place of an author that was revoked.
    """

    task: bytes = wire(DIGEST)
    sequence: int = wire(UInt(0, 2**53))
    is_excused: bool | None = optional(Bool())
    classes: tuple[str, ...] | None = optional(Many(Text(64), MAX_CLASSES, low=1))
    categories: tuple[ProposedCategories, ...] | None = optional(
        Many(Nested(ProposedCategories), MAX_COLUMNS, low=1)
    )
    is_started: bool | None = optional(Bool())
    is_closed: bool | None = optional(Bool())
    successor: bytes | None = optional(DIGEST)
    cluster: str | None = optional(Text(64))
    is_unreadable: bool | None = optional(Bool())
    is_taken_over: bool | None = optional(Bool())


@register_message
@dataclass(frozen=True, slots=True)
class Notices(Message):
    """A message that gossips members' signed task status updates, such as a task's closure or
    proposed new classes.
    """

    TYPE: ClassVar[int] = 0xC0
    cards: tuple[bytes, ...] = wire(
        Many(Bytes(1, MAX_NOTICE_BYTES), MAX_NOTICES_PER_MESSAGE, low=1)
    )


def open_notice(card: bytes) -> tuple[PeerId, TaskNotice]:
    """Verify a member's signed task status update and return its signer and contents. Raises
    BadSignature or another WireError.
    """
    signer, body = open_card(NOTICE, card)
    return signer, build(TaskNotice, decode_known(TaskNotice, body).fields)

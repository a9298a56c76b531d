"""Messages of vertical federated learning, in which devices hold different columns about the same
entities (SPEC 15).

The label holder drives the protocol with requests, and the other parties answer only that device.
The messages are neither signed nor gossiped, because they travel only on the authenticated
connection between these two devices.

A vertical task shares no state with gossip, so its statistics cannot be fetched and other members
never see it.
"""

from __future__ import annotations

from hashlib import sha256
from typing import ClassVar, Final

from .light_dataclasses import dataclass
from .messages import DIGEST, PEER, XID, Message, register_message
from .wire import Bool, Choice, Many, Nested, OutOfBounds, Structure, Text, UInt, wire

VERTICAL: Final = "vertical"
"""The capability of peers that understand these messages."""

MAX_PARTIES: Final = 4
MAX_FEATURES: Final = 128
MAX_ROWS: Final = 131_072
"""Limits on a task. The work grows with the number of pairs of parties, the product of their
widths, and the rows.
"""

MAX_OUTPUTS: Final = 15
"""Maximum number of scores per row: the classes minus one, or the components."""

MAX_EVALUATION_ROWS: Final = 2_000
"""Maximum number of held-out rows that a partner scores per batch. Each score is a disclosure, and
more rows add little precision.
"""

MAX_STEP_BYTES: Final = 3 * 1024 * 1024
"""Maximum payload of a request or reply. The largest holds a 16-byte token for each row."""

SLOTS: Final = 8192
"""The degree of the BFV polynomial modulus, which is also the number of values in a ciphertext."""

MODELS: Final = ("ridge", "ridge-classifier", "lda", "pca")
IDENTIFIER_KINDS: Final = ("text", "exact", "integer", "time")

ALIGNMENT_STEPS: Final = ("open", "tokens", "blind", "match")
PRODUCT_STEPS: Final = ("key", "encrypt", "prepare", "spool", "multiply", "product", "decrypt")
SCORE_STEPS: Final = ("evaluate", "score")
STEPS: Final = (*ALIGNMENT_STEPS, *PRODUCT_STEPS, "summary", "weights", *SCORE_STEPS)

STATUSES: Final = (
    "ok", "working", "interrupted", "no-consent", "failed", "too-few-rows", "rare-features",
    "reused", "no-predictions", "needs-approval",
)  # fmt: skip
"""Outcomes of a request. A refusal carries no text, because a local error message may quote private
data.
"""


@dataclass(frozen=True, slots=True)
class JoinRule(Structure):
    """The rule by which all parties normalize row identifiers before joining their tables.

    `bucket_s` is the bucket width in seconds for timestamps, and otherwise 0.
    """

    kind: str = wire(Choice(IDENTIFIER_KINDS))
    bucket_s: int = wire(UInt(0, 2**25))

    def validate(self) -> None:
        if (self.kind == "time") != (self.bucket_s > 0):
            raise OutOfBounds("JoinRule.bucket_s: required for times, and only for them")


@dataclass(frozen=True, slots=True)
class VerticalParty(Structure):
    """A participant in vertical federated learning: its peer id, its column names and the estimated
    number of features after encoding.
    """

    peer: bytes = wire(PEER)
    columns: tuple[str, ...] = wire(Many(Text(128), MAX_FEATURES))
    width: int = wire(UInt(0, MAX_FEATURES))


@register_message
@dataclass(frozen=True, slots=True)
class TableOffer(Message):
    """A message that tells the label holder which feature columns the sender can contribute to
    vertical federated learning.

    It replaces the sender's previous such message.
    """

    TYPE: ClassVar[int] = 0xE0
    join: JoinRule = wire(Nested(JoinRule))
    columns: tuple[str, ...] = wire(Many(Text(128), MAX_FEATURES, low=1))
    width: int = wire(UInt(1, MAX_FEATURES))
    spline_width: int = wire(UInt(1, 4 * MAX_FEATURES))


@register_message
@dataclass(frozen=True, slots=True)
class VerticalCard(Message):
    """A message that proposes a vertical learning task.

    The first listed party holds the target and coordinates, and `rows` is the size of its table.
    """

    TYPE: ClassVar[int] = 0xE1
    nonce: bytes = wire(XID)
    name: str = wire(Text(64))
    about: str = wire(Text(512, low=0))
    model: str = wire(Choice(MODELS))
    target: str = wire(Text(128, low=0))
    outputs: int = wire(UInt(1, MAX_OUTPUTS))
    splines: bool = wire(Bool())
    join: JoinRule = wire(Nested(JoinRule))
    rows: int = wire(UInt(1, MAX_ROWS))
    parties: tuple[VerticalParty, ...] = wire(Many(Nested(VerticalParty), MAX_PARTIES, low=2))

    def validate(self) -> None:
        if len({party.peer for party in self.parties}) < len(self.parties):
            raise OutOfBounds("VerticalCard.parties: a device is named twice")
        if sum(party.width for party in self.parties) > MAX_FEATURES:
            raise OutOfBounds(f"VerticalCard.parties: more than {MAX_FEATURES} features")

    @property
    def id(self) -> bytes:
        return sha256(b"chinwag/1 vertical\0" + self.encode()).digest()

    @property
    def target_width(self) -> int:
        """The number of columns that encode the prediction target: one per class, one for
        regression or zero for PCA.
        """
        return {"pca": 0, "ridge": 1}.get(self.model, self.outputs + 1)


@register_message
@dataclass(frozen=True, slots=True)
class VerticalConsent(Message):
    """A message that reports whether the sender participates in a vertical learning task.

    `revision` increases with each decision by its owner.
    """

    TYPE: ClassVar[int] = 0xE2
    task: bytes = wire(DIGEST)
    state: str = wire(Choice(("offered", "accepted", "paused", "left")))
    revision: int = wire(UInt(0, 2**32))


@register_message
@dataclass(frozen=True, slots=True)
class VerticalRequest(Message):
    """A message that asks a party to run one step of vertical federated learning, such as matching
    ids or encrypting a batch of rows.

    `number` is a step-specific integer argument. A payload of `size` bytes follows in chunks.
    """

    TYPE: ClassVar[int] = 0xE3
    xid: bytes = wire(XID)
    task: bytes = wire(DIGEST)
    step: str = wire(Choice(STEPS))
    batch: int = wire(UInt(0, 2**16))
    number: int = wire(UInt(0, 2**16))
    size: int = wire(UInt(0, MAX_STEP_BYTES))


@register_message
@dataclass(frozen=True, slots=True)
class VerticalReply(Message):
    """A message that answers a vertical learning request or reports that it is still in progress.
    `size` bytes follow in chunks.
    """

    TYPE: ClassVar[int] = 0xE4
    xid: bytes = wire(XID)
    status: str = wire(Choice(STATUSES))
    size: int = wire(UInt(0, MAX_STEP_BYTES))

    def validate(self) -> None:
        if self.size and self.status != "ok":
            raise OutOfBounds("VerticalReply.size: only a successful reply has a payload")


def count_blocks(rows: int, width: int) -> int:
    """Return the number of BFV ciphertexts needed for a matrix of shape (rows, width), if no row is
    split between two.
    """
    return -(-rows // (SLOTS // width))

"""The messages with which devices coordinate the rounds of a custom model and transfer its weights
(SPEC 14.2 and 14.4).
"""

from __future__ import annotations

import itertools
from typing import ClassVar, Final

from ..light_dataclasses import dataclass
from ..messages import DIGEST, PEER, XID, Message, register_message
from ..wire import (
    Bool,
    Choice,
    Float,
    Many,
    Nested,
    OutOfBounds,
    Structure,
    Text,
    UInt,
    optional,
    wire,
)

CUSTOM: Final = "custom"
"""The model name on a task card, and the HELLO capability."""

CONTROL_VARIATES: Final = "control-variates"
"""The HELLO capability of peers that can decode a card with control variates or 8-bit words."""

PACED_GOSSIP: Final = "paced-gossip"
"""The HELLO capability of peers that weight an exchange by the age of each update, wait for their
partner in a pair, and can decode a card with `exact_parts`.
"""

PRECISE_ROUNDS: Final = "precise-rounds"
"""The HELLO capability of peers that sum small running statistics without rounding, and leave the
momentum out of a task's first and last round. A roster does so only if all of its members have it.
"""

MAX_ROSTER: Final = 32
"""Maximum number of devices in one round. They need a full mesh, and a peer keeps 32 inbound
connections.
"""

MAX_CONTRIBUTORS: Final = 64
"""Maximum number of devices for which the others keep track of presence, pace and share. The list
travels with every model.
"""

MAX_DEVICES: Final = 2**16
MAX_COUNTER: Final = 2**53

MAX_ROUNDS: Final = 1_000_000
"""Maximum number of rounds. A task with this many is shown as having no end."""

MAX_METRICS: Final = 16
MAX_HISTORY: Final = 256
"""Limits on the metrics per round and on the rounds in a history, which together keep `Progress`
within one chunk.
"""

MAX_EXAMPLES: Final = 2**40

MAX_MAGNITUDE: Final = 1e15
"""Maximum magnitude of a weight, an update or a metric. Its square is still finite in single
precision.
"""

MAX_STEP_BYTES: Final = 2**30
"""Maximum size of all replies in one step of a replicated app, or of their masked sum. Every member
holds them in memory.
"""

MAX_STEP_NUMBERS: Final = 16_384
"""Maximum number of tensors, and of metric values, in a masked reply. Each takes 56 bytes or more
in the step's first secure sum.
"""

METRIC_NAME: Final = Text(40)
CLUSTER_NAME: Final = Text(32, low=0)


@dataclass(frozen=True, slots=True)
class Roster(Structure):
    """A proposal of which devices take part in a synchronous training round and which metrics they
    average.

    With control variates, the members stand in for the `absent` contributors, and stop doing so for
    the `departed` ones.
    """

    nonce: bytes = wire(XID)
    members: tuple[bytes, ...] = wire(Many(PEER, MAX_ROSTER, low=2))
    metrics: tuple[str, ...] = wire(Many(METRIC_NAME, MAX_METRICS))
    absent: tuple[bytes, ...] | None = optional(Many(PEER, MAX_CONTRIBUTORS, low=1))
    departed: tuple[bytes, ...] | None = optional(Many(PEER, MAX_CONTRIBUTORS, low=1))

    def validate(self) -> None:
        if any(a >= b for a, b in itertools.pairwise(self.members)):
            raise OutOfBounds("Roster.members: not ascending")


@dataclass(frozen=True, slots=True)
class StepOffer(Structure):
    """A device's prepared input to the next step of a replicated app (SPEC 14.7).

    `request` is a digest of the step's messages, on which all devices must agree. `reply` is the
    SHA-256 of the `size` bytes that the others may download, and is absent if the device has no
    reply. A masked reply also has `numbers`, `tensors` and `values` to be summed. `spent_with` is a
    digest of the contributors of an abandoned attempt in which the reply may already have left.
    """

    request: bytes = wire(DIGEST)
    size: int = wire(UInt(0, MAX_STEP_BYTES))
    numbers: int = wire(UInt(0, MAX_STEP_NUMBERS))
    tensors: int = wire(UInt(0, MAX_STEP_NUMBERS))
    values: int = wire(UInt(0, MAX_STEP_BYTES // 4))
    reply: bytes | None = optional(DIGEST)
    spent_with: bytes | None = optional(DIGEST)

    @property
    def is_masked(self) -> bool:
        """True if the reply is to be summed. Its first number is then its weight."""
        return self.numbers > 0


@dataclass(frozen=True, slots=True)
class AveragingPass(Structure):
    """A device's place in a spanning tree over which all models are averaged (SPEC 14.10).

    `is_gathered` means that its `parent` can download the average of its subtree. `scored` is the
    digest of the common model whose metrics the pass collects.
    """

    number: int = wire(UInt(1, MAX_COUNTER))
    root: bytes = wire(PEER)
    is_final: bool = wire(Bool())
    is_gathered: bool = wire(Bool())
    parent: bytes | None = optional(PEER)
    scored: bytes | None = optional(DIGEST)


@dataclass(frozen=True, slots=True)
class GossipState(Structure):
    """The models that a device can supply under asynchronous gossip (SPEC 14.10).

    `common` is the number of its newest common model, and `reference` the digest of the initial
    weights against which its payloads are encoded. `devices` is set once it has a final model, and
    counts the devices in it. `best` is the digest of its best checkpoint.
    """

    common: int = wire(UInt(0, MAX_COUNTER))
    reference: bytes | None = optional(DIGEST)
    devices: int | None = optional(UInt(0, MAX_DEVICES))
    best: bytes | None = optional(DIGEST)
    averaging: AveragingPass | None = optional(Nested(AveragingPass))


@register_message
@dataclass(frozen=True, slots=True)
class RunStatus(Message):
    """A message that reports the sender's current progress in training a user-defined model.

    `round` and `digest` identify its checkpoint, if any. `turn` changes whenever it makes progress,
    and `took_ms` is the duration of its last local training. `peers` lists the participants that it
    can reach, and `metrics` names the metrics of its pending update. Without secure aggregation,
    `published` is the round of the locally trained weights that others can download.
    """

    TYPE: ClassVar[int] = 0xD0
    task: bytes = wire(DIGEST)
    cluster: str = wire(CLUSTER_NAME)
    phase: str = wire(Choice(("idle", "standby", "training", "ready", "finished")))
    round: int = wire(UInt(0, MAX_ROUNDS))
    turn: int = wire(UInt(0, 2**53))
    took_ms: int = wire(UInt(0, 2**53))
    published: int = wire(UInt(0, MAX_ROUNDS))
    peers: tuple[bytes, ...] = wire(Many(PEER, 64))
    metrics: tuple[str, ...] = wire(Many(METRIC_NAME, MAX_METRICS))
    digest: bytes | None = optional(DIGEST)
    roster: Roster | None = optional(Nested(Roster))
    offer: StepOffer | None = optional(Nested(StepOffer))
    gossip: GossipState | None = optional(Nested(GossipState))


@register_message
@dataclass(frozen=True, slots=True)
class RunWithdrawal(Message):
    """A message announcing that the sender has stopped training a user-defined model, because its
    owner paused sharing or left the task.
    """

    TYPE: ClassVar[int] = 0xD1
    task: bytes = wire(DIGEST)


@register_message
@dataclass(frozen=True, slots=True)
class ModelRequest(Message):
    """A message that requests the next block of a peer's model weights, starting at index `offset`.

    `part` selects the last completed round's weights ("checkpoint"), the peer's locally trained
    ones ("update") or those with the best monitored metric ("best").
    """

    TYPE: ClassVar[int] = 0xD2
    xid: bytes = wire(XID)
    task: bytes = wire(DIGEST)
    part: str = wire(Choice(("checkpoint", "update", "best")))
    offset: int = wire(UInt(0, 2**40))


@register_message
@dataclass(frozen=True, slots=True)
class ModelRefusal(Message):
    """Declines a request for model weights that the sender does not have or is not allowed to
    share.
    """

    TYPE: ClassVar[int] = 0xD3
    xid: bytes = wire(XID)
    task: bytes = wire(DIGEST)


@dataclass(frozen=True, slots=True)
class RoundSummary(Structure):
    """The number of devices and examples in one federated training round, and its averaged
    metrics.
    """

    round: int = wire(UInt(1, MAX_ROUNDS))
    devices: int = wire(UInt(1, MAX_DEVICES))
    examples: int = wire(UInt(1, MAX_EXAMPLES))
    names: tuple[str, ...] = wire(Many(METRIC_NAME, MAX_METRICS))
    values: tuple[float, ...] = wire(Many(Float(-MAX_MAGNITUDE, MAX_MAGNITUDE), MAX_METRICS))

    def validate(self) -> None:
        if len(self.names) != len(self.values):
            raise OutOfBounds("RoundSummary: every metric needs one value")

    @property
    def metrics(self) -> dict[str, float]:
        return dict(zip(self.names, self.values, strict=True))


@dataclass(frozen=True, slots=True)
class Progress(Structure):
    """The training progress stored with a model checkpoint: the round number and the metrics of
    past rounds.

    `digest` identifies the training history that led to it. `best` is the round with the best
    monitored metric, `stopped` the reason why training ended, and `members` the participants if
    they are fixed for all rounds.

    The other fields need control variates. Synchronous rounds list their `contributors`, and count
    the `resets` that departures have caused. Gossip names its best model in `best_digest`.
    """

    round: int = wire(UInt(0, MAX_ROUNDS))
    digest: bytes = wire(DIGEST)
    history: tuple[RoundSummary, ...] = wire(Many(Nested(RoundSummary), MAX_HISTORY))
    best: RoundSummary | None = optional(Nested(RoundSummary))
    stopped: str | None = optional(Choice(("rounds", "plateau", "target")))
    members: tuple[bytes, ...] | None = optional(Many(PEER, MAX_ROSTER))
    contributors: tuple[bytes, ...] | None = optional(Many(PEER, MAX_CONTRIBUTORS))
    resets: int | None = optional(UInt(0, MAX_COUNTER))
    best_digest: bytes | None = optional(DIGEST)

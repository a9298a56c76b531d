"""The request and the payload headers of asynchronous gossip for custom models (SPEC 14.10)."""

from __future__ import annotations

from typing import ClassVar, Final

from ..light_dataclasses import dataclass
from ..messages import DIGEST, PEER, XID, Message, register_message
from ..wire import Bool, Choice, Float, Many, Nested, OutOfBounds, Structure, UInt, optional, wire
from .messages import (
    MAX_CONTRIBUTORS,
    MAX_COUNTER,
    MAX_DEVICES,
    MAX_EXAMPLES,
    MAX_MAGNITUDE,
    MAX_METRICS,
    MAX_ROUNDS,
    METRIC_NAME,
    Progress,
    RoundSummary,
)

MAX_EXCHANGES: Final = 4
"""Maximum number of a peer's exchanges in progress. Each holds two encoded models."""

NUMBER: Final = Float(-MAX_MAGNITUDE, MAX_MAGNITUDE)


@register_message
@dataclass(frozen=True, slots=True)
class PayloadRequest(Message):
    """A message that requests the next block of an encoded model, starting at byte `offset`.

    `part` selects the peer's own weights for an exchange ("update"), the average of its subtree
    ("average") or the newest common model ("common"). An offset at the end acknowledges the
    payload.
    """

    TYPE: ClassVar[int] = 0xD4
    xid: bytes = wire(XID)
    task: bytes = wire(DIGEST)
    part: str = wire(Choice(("update", "average", "common")))
    offset: int = wire(UInt(0, 2**40))


@dataclass(frozen=True, slots=True)
class MetricAverage(Structure):
    """The mean metrics of some devices. `counts` holds the number of examples behind each value."""

    devices: int = wire(UInt(1, MAX_DEVICES))
    examples: int = wire(UInt(1, MAX_EXAMPLES))
    names: tuple[str, ...] = wire(Many(METRIC_NAME, MAX_METRICS))
    values: tuple[float, ...] = wire(Many(NUMBER, MAX_METRICS))
    counts: tuple[int, ...] = wire(Many(UInt(1, MAX_EXAMPLES), MAX_METRICS))

    def validate(self) -> None:
        if not len(set(self.names)) == len(self.names) == len(self.values) == len(self.counts):
            raise OutOfBounds("MetricAverage: every metric needs one name, value and count")


@dataclass(frozen=True, slots=True)
class GossipContributor(Structure):
    """A device that has trained a model by gossip.

    It has submitted `updates` updates, the last of which took `took_ms`. `mass` is the number of
    them that the sender's weights contain after all averaging and corrections.
    """

    peer: bytes = wire(PEER)
    updates: int = wire(UInt(1, MAX_COUNTER))
    examples: int = wire(UInt(1, MAX_EXAMPLES))
    took_ms: int = wire(UInt(0, MAX_COUNTER))
    mass: float = wire(NUMBER)
    has_left: bool = wire(Bool())


@dataclass(frozen=True, slots=True)
class ExchangeHeader(Structure):
    """The facts from which both sides of an exchange derive the same opposite steps.

    `round` is the latest round that the weights reflect, and `weight` is 0 until the sender has
    trained. `exchanges` counts its exchanges since its last update, and `concurrent` those in
    progress that are as fast as this one. `resets` counts the resets of the control variates.

    `age` is 0 until the last update has been exchanged, and then its age in rounds. A missing age
    counts as 0.
    """

    reference: bytes = wire(DIGEST)
    round: int = wire(UInt(0, MAX_ROUNDS))
    weight: int = wire(UInt(0, MAX_EXAMPLES))
    exchanges: int = wire(UInt(0, MAX_COUNTER))
    concurrent: int = wire(UInt(1, MAX_EXCHANGES))
    resets: int = wire(UInt(0, MAX_COUNTER))
    contributors: tuple[GossipContributor, ...] = wire(
        Many(Nested(GossipContributor), MAX_CONTRIBUTORS)
    )
    metrics: MetricAverage | None = optional(Nested(MetricAverage))
    age: int | None = optional(UInt(0, MAX_ROUNDS))


@dataclass(frozen=True, slots=True)
class AverageHeader(Structure):
    """The total `weight` of the models in the average of a subtree.

    `latest` averages the devices' last metrics, and `scores` those that they measured on the common
    model that the pass names.
    """

    number: int = wire(UInt(1, MAX_COUNTER))
    root: bytes = wire(PEER)
    weight: int = wire(UInt(0, MAX_EXAMPLES))
    latest: MetricAverage | None = optional(Nested(MetricAverage))
    scores: MetricAverage | None = optional(Nested(MetricAverage))


@dataclass(frozen=True, slots=True)
class CommonHeader(Structure):
    """The result of the averaging pass `number`. `score` describes the previous common model."""

    number: int = wire(UInt(1, MAX_COUNTER))
    reference: bytes = wire(DIGEST)
    progress: Progress = wire(Nested(Progress))
    score: RoundSummary | None = optional(Nested(RoundSummary))

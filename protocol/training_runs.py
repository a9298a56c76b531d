"""The message with which peers agree on the feature scaling of gossip training, and on when to
train afresh (SPEC 7.9).

A training run starts from the initial weights and lasts until one of its contributors leaves. It is
independent of the epochs of the statistics. Within a run, any peer may revise the feature scaling,
and the highest revision wins.
"""

from __future__ import annotations

from hashlib import sha256
from typing import ClassVar, Final

from .exchange_interface import Epoch
from .light_dataclasses import dataclass
from .membership.identity import PeerId
from .messages import DIGEST, PEER, Message, register_message
from .wire import Bool, Bytes, Many, Nested, Structure, UInt, optional, wire

TRAINING_RUNS: Final = "training-runs"
"""The HELLO capability of peers that understand `TrainingState`."""

MAX_LISTED_CONTRIBUTORS: Final = 64
"""Maximum number of contributors in a message, which then take about 5 KiB. Larger networks do not
pass on complete lists.
"""

MAX_SCALING_BYTES: Final = 56 * 1024
"""Maximum size of a scaling's statistics, so that the message fits one frame. Those of 1,024
nullable columns take 24 KiB.
"""


@dataclass(frozen=True, slots=True)
class Contributor(Structure):
    """A device whose rows may have influenced the weights of a run.

    `sequence` is that of its peer record when it began to contribute, or 0 if that is unknown. A
    later record without the task shows that it has left. `follows_epochs` is sent as false.
    Earlier releases set it for a device without the capability.
    """

    peer: bytes = wire(PEER)
    sequence: int = wire(UInt(0, 2**64 - 1))
    follows_epochs: bool = wire(Bool())


@dataclass(frozen=True, slots=True)
class SharedScaling(Structure):
    """The encoded statistics with which a run standardizes features. `is_converged` is false if
    they are only an estimate.
    """

    revision: int = wire(UInt(1, 2**40))
    is_converged: bool = wire(Bool())
    values: bytes = wire(Bytes(8, MAX_SCALING_BYTES))


@register_message
@dataclass(frozen=True, slots=True)
class TrainingState(Message):
    """A message that names the sender's run of a task and some of its contributors, with its
    scaling if the receiver uses another.
    """

    TYPE: ClassVar[int] = 0xF3
    task: bytes = wire(DIGEST)
    run: int = wire(UInt(0, 2**40))
    contributors: tuple[Contributor, ...] = wire(Many(Nested(Contributor), MAX_LISTED_CONTRIBUTORS))
    scaling: SharedScaling | None = optional(Nested(SharedScaling))


def derive_epoch(run: int, scaling: SharedScaling) -> Epoch:
    """Return the epoch under which weights in a scaling are exchanged. Its number is 0, in which no
    statistics are ever exchanged.
    """
    header = (
        run.to_bytes(8, "big") + scaling.revision.to_bytes(8, "big") + bytes([scaling.is_converged])
    )
    return Epoch(0, PeerId(sha256(b"chinwag scaling\0" + header + scaling.values).digest()))

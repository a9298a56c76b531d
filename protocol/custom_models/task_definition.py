"""The signed definition of a task that trains a user-defined model, which lists tensors and
training settings (SPEC 14.1).

It starts with the required fields of an ordinary task. A peer that does not support such models
therefore still stores and forwards it, and tells its owner to upgrade.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Final

from ..cards.task_record import PRIVACY
from ..cards.tasks import TASK, Column, Target, Thresholds
from ..messages import DIGEST
from ..signed_envelopes import open_card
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
    WireError,
    decode,
    optional,
    wire,
)
from .messages import CUSTOM, MAX_ROSTER, MAX_ROUNDS, METRIC_NAME

PROTOCOLS: Final = ("gossip", "synchronous", "robust")

APP: Final = "app"
"""The protocol of a replicated app, whose own code decides what is sent and how it is aggregated
(SPEC 14.7).
"""

OPTIMIZER_SLOTS: Final = {"fedavg": 0, "momentum": 1, "fedadam": 2, "damped-momentum": 1}
"""The number of state values that each outer optimizer keeps per parameter."""

MAX_PARAMETERS: Final = 250_000_000
"""Maximum number of shared values. They take 1 GB in single precision, so a daemon and a script fit
on a laptop together.
"""

MAX_8_BIT_ROSTER: Final = 16
"""The number of devices up to which 8-bit masked sums are precise enough. The members divide the
word's range between them, which leaves each of 16 about six steps in either direction.
"""

MAX_ROBUST_PARTNERS: Final = 9
"""Maximum number of other models in one robust aggregate. All of them are in memory at the same
time.
"""


@dataclass(frozen=True, slots=True)
class SharedTensor(Structure):
    """The name, dtype and shape of one tensor of a user-defined model.

    `role` is set for running statistics, such as batch normalization buffers, which are simply
    averaged rather than optimized.
    """

    name: str = wire(Text(200))
    dtype: str = wire(Choice(("F16", "BF16", "F32", "F64")))
    shape: tuple[int, ...] = wire(Many(UInt(1, 2**40), 8))
    role: str | None = optional(Choice(("buffer", "variance")))

    @property
    def size(self) -> int:
        return math.prod(self.shape)


@dataclass(frozen=True, slots=True)
class RoundSettings(Structure):
    """The federated training settings of a user-defined model, such as rounds, device sampling,
    optimizer and early stopping.

    `docs/reference/custom-models.md` explains each field but `exact_parts`, with which gossip sends
    small tensors without rounding, and the averages of all devices in words of twice the size.
    """

    rounds: int = wire(UInt(1, MAX_ROUNDS))
    min_devices: int = wire(UInt(2, MAX_ROSTER))
    deadline: float = wire(Float(0.1, 7 * 86_400.0))
    fraction: float = wire(Float(0.001, 1.0))
    weighting: str = wire(Choice(("examples", "device")))
    optimizer: str = wire(Choice(tuple(OPTIMIZER_SLOTS)))
    learning_rate: float = wire(Float(1e-9, 100.0))
    momentum: float = wire(Float(0.0, 0.999))
    decay: float = wire(Float(0.0, 100.0))
    bits: int = wire(UInt())
    fixed_roster: bool = wire(Bool())
    attackers: int = wire(UInt(0, MAX_ROBUST_PARTNERS // 2))
    mode: str = wire(Choice(("min", "max")))
    monitor: str | None = optional(METRIC_NAME)
    patience: int | None = optional(UInt(1, MAX_ROUNDS))
    target: float | None = optional(Float())
    clip_norm: float | None = optional(Float(1e-9, 1e9))
    noise_multiplier: float | None = optional(Float(0.001, 20.0))
    earlier_rounds: int | None = optional(UInt(1, MAX_ROUNDS))
    control_variates: bool | None = optional(Bool())
    exact_parts: bool | None = optional(Bool())

    @property
    def update_bits(self) -> int:
        """The word size in which a script hands its update to the daemon. Coarser words are rounded
        only when they are sent.
        """
        return max(self.bits, 16)

    @property
    def is_endless(self) -> bool:
        return self.rounds == MAX_ROUNDS

    @property
    def is_private(self) -> bool:
        """True if updates are clipped and noised for differential privacy."""
        return self.noise_multiplier is not None

    def validate(self) -> None:
        if self.is_private != (self.clip_norm is not None):
            raise OutOfBounds("differential privacy needs both clip_norm and noise_multiplier")
        if self.is_private and (self.weighting, self.bits) != ("device", 32):
            raise OutOfBounds(
                "differential privacy needs 32-bit words, and weighting by device to bound each device's influence"
            )
        if self.bits not in (8, 16, 32):
            raise OutOfBounds("bits must be 8, 16 or 32")
        if self.control_variates and self.is_private:
            raise OutOfBounds("control variates are not covered by differential privacy")
        if self.monitor is None and (self.patience, self.target) != (None, None):
            raise OutOfBounds("patience and target need monitor, the name of a submitted metric")
        if self.fixed_roster and self.fraction < 1.0:
            raise OutOfBounds("a fixed roster cannot be sampled")


@dataclass(frozen=True, slots=True)
class AppSettings(Structure):
    """The settings of a replicated app. `seed` seeds every copy of its coordinating program, and
    each step needs `min_nodes` devices.

    With `open_metrics`, only the arrays of a reply are masked. Releases that lack this field cannot
    decode the card, so their owners cannot accept it under a consent text that promises masked
    metrics.
    """

    seed: int = wire(UInt(0, 2**32 - 1))
    min_nodes: int = wire(UInt(2, MAX_ROSTER))
    open_metrics: bool | None = optional(Bool())


@dataclass(frozen=True, slots=True, kw_only=True)
class CustomTask(Structure):
    """The definition of a federated task that trains a user-defined model.

    `initial` is the SHA-256 of the initial weights, and `frozen` a hash of the values that must be
    equal on all devices but are never sent. `thresholds` holds the minimum numbers of examples and
    devices. `columns`, `target`, `alpha` and `encoding` are placeholders that let older peers parse
    the task.
    """

    name: str = wire(Text(64))
    about: str = wire(Text(512, low=0))
    columns: tuple[Column, ...] = wire(Many(Nested(Column), 1, low=1))
    target: Target = wire(Nested(Target))
    model: str = wire(Choice((CUSTOM,)))
    alpha: float = wire(Float(0.0, 0.0))
    protocol: str = wire(Choice((*PROTOCOLS, APP)))
    encoding: str = wire(Choice(("f32",)))
    privacy: str = wire(Choice(PRIVACY))
    thresholds: Thresholds = wire(Nested(Thresholds))
    network: bytes = wire(DIGEST)
    author: bytes = wire(DIGEST)
    created: int = wire(UInt(0, 2**40))
    ends: int | None = optional(UInt(0, 2**40))
    tensors: tuple[SharedTensor, ...] = wire(Many(Nested(SharedTensor), 1024, low=1))
    initial: bytes = wire(DIGEST)
    frozen: bytes = wire(DIGEST)
    training: RoundSettings = wire(Nested(RoundSettings))
    app: AppSettings | None = optional(Nested(AppSettings))

    def validate(self) -> None:
        if len({tensor.name for tensor in self.tensors}) < len(self.tensors):
            raise OutOfBounds("a tensor is named twice")
        if self.size > MAX_PARAMETERS:
            raise OutOfBounds(
                f"the model shares {self.size:,} values, and the limit is {MAX_PARAMETERS:,}; freeze some layers"
            )
        if self.training.min_devices < self.quorum:
            raise OutOfBounds("min_devices is below the quorum")
        self._check_protocol()
        self._check_words_and_control_variates()

    def _check_words_and_control_variates(self) -> None:
        settings = self.training
        if settings.control_variates and self.protocol not in ("synchronous", "gossip"):
            raise OutOfBounds("control variates need the synchronous or the gossip protocol")
        if settings.exact_parts and not (self.protocol == "gossip" and settings.control_variates):
            raise OutOfBounds("exact parts need gossip with control variates")
        if settings.bits != 8:
            return
        if self.protocol != "synchronous" and not settings.control_variates:
            raise OutOfBounds(
                "8-bit words need the synchronous protocol, or gossip with control variates"
            )
        if self.is_masked and settings.min_devices > MAX_8_BIT_ROSTER:
            raise OutOfBounds(
                f"8-bit sums are too coarse for more than {MAX_8_BIT_ROSTER} devices; use bits=16"
            )

    def _check_protocol(self) -> None:
        settings, is_synchronous = self.training, self.protocol == "synchronous"
        if (self.protocol == APP) != (self.app is not None):
            raise OutOfBounds("the app protocol and its settings belong together")
        if self.is_masked != (self.thresholds.colluders is not None) or (
            self.app is None and is_synchronous != self.is_masked
        ):
            raise OutOfBounds("secure aggregation and colluders belong to the synchronous protocol")
        if settings.is_private and not self.is_masked:
            raise OutOfBounds(
                "differential privacy needs secure aggregation, and therefore the synchronous protocol"
            )
        if self.has_open_metrics and (settings.is_private or not self.is_masked):
            raise OutOfBounds("open metrics need masked weights without differential privacy")
        if self.app is not None and not self.quorum <= self.app.min_nodes <= settings.min_devices:
            raise OutOfBounds(
                f"the app needs {self.app.min_nodes} devices, which must lie between quorum and min_devices"
            )
        outer_step = (settings.optimizer, settings.learning_rate, settings.decay)
        if not is_synchronous and outer_step != ("fedavg", 1.0, 0.0):
            raise OutOfBounds("optimizer, learning_rate and decay need the synchronous protocol")
        if not is_synchronous and (settings.fraction < 1.0 or settings.fixed_roster):
            raise OutOfBounds("fraction and fixed_roster need the synchronous protocol")
        if (self.protocol == "robust") != (settings.attackers > 0):
            raise OutOfBounds(
                "attackers must be positive for the robust protocol and zero for the others"
            )
        if self.protocol == "robust" and settings.weighting != "device":
            raise OutOfBounds(
                "the robust protocol weights by device, because an attacker can claim any number of examples"
            )
        needed = compute_min_quorum(self.thresholds.colluders, settings.attackers)
        if self.quorum < needed:
            raise OutOfBounds(
                f"the {self.protocol} protocol needs a quorum of at least {needed} with these settings"
            )

    @property
    def size(self) -> int:
        """The total number of model parameters and buffer values that devices exchange."""
        return sum(tensor.size for tensor in self.tensors)

    @property
    def is_masked(self) -> bool:
        """True if the devices' updates are combined by secure aggregation."""
        return self.privacy == "sums"

    @property
    def has_open_metrics(self) -> bool:
        """True if each device's metrics and number of examples are sent unmasked beside its masked
        arrays.
        """
        return self.app is not None and bool(self.app.open_metrics)

    @property
    def frozen_checksums(self) -> tuple[str, ...]:
        """Checksums of the author's frozen tensors. They occupy a placeholder, because a new field
        would exclude released peers.
        """
        return self.target.classes

    @property
    def quorum(self) -> int:
        return self.thresholds.min_peers


def compute_min_quorum(colluders: int | None, attackers: int) -> int:
    """Return the minimum number of devices in a training round.

    Secure aggregation needs two more than the tolerated `colluders`, and robust aggregation needs a
    majority over the `attackers`.
    """
    return max((colluders or 0) + 2, 2 * attackers + 1)


def open_custom_task(card: bytes) -> CustomTask | None:
    """Verify and decode the signed definition of a task with a user-defined model.

    Return None if it is invalid, of another kind or too new.
    """
    try:
        return decode(CustomTask, open_card(TASK, card)[1])
    except WireError:
        return None

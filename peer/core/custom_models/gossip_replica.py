"""One device's weights and control variate under asynchronous gossip (SPEC 14.10).

    update      w += update + h
    exchange    d = m_j / (m_i + m_j) (w_j - w_i); then w += d and h += 0.4 d m / n, on both devices

This is the rule of the built-in models (`sgd_replica.py`), applied outside the user's optimizer.
The weight m starts at the device's n examples and fades until its next update. The changes of n h
in an exchange are opposite, so their sum over all devices stays zero. The weights can therefore
rest only where the sum of n times the update is zero, however often each device trains.

The others' control variates stand in for a device that is switched off, and the absence anchor
keeps them from following that estimate too far. `delay_compensation.py` corrects an update for the
exchanges that took place while it was computed.

A crash returns a device to its last checkpoint, while its partners keep their side of the later
exchanges. The sum of n h is then no longer zero, so all control variates start again.

Running statistics have no control variate. They only move between values that devices measured, so
a variance stays positive.

A script starts each round from the device's actual weights. Adding part of h beforehand would help
a little on skewed data, but the script would then validate or save weights that are no device's
model. The averaged updates get neither momentum nor extrapolation, which speed up slow learners but
harm scripts whose optimizer already has momentum.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Final

import numpy as np

from protocol.custom_models.gossip_messages import (
    NUMBER,
    ExchangeHeader,
    GossipContributor,
    MetricAverage,
)
from protocol.custom_models.messages import MAX_CONTRIBUTORS, MAX_COUNTER
from protocol.custom_models.task_definition import RoundSettings
from protocol.wire import Many, Nested, Structure, optional, wire

from ...learning.custom_models.weight_codec import SMALL_TENSOR_SIZE, WeightCodec
from ...learning.custom_models.weight_updates import Layout, Update, Weights
from .contributor_table import SILENT_ROUNDS, ContributorTable
from .delay_compensation import DelayCompensation
from .metric_averages import read_metrics
from .weight_anchor import WeightAnchor, sum_squares

GAIN: Final = 0.4
"""The fraction of an exchange's step that the control variate absorbs."""

WARM_UP_ROUNDS: Final = 6
"""The rounds over which the gain rises to its full value. Early updates shrink quickly, so their
differences reflect timing rather than data, and would outlast a device that is then switched off.
"""

FADE: Final = 1 / 3
"""The factor by which a device's weight falls in each round after the first since its update.

By then it has passed the update on. At full weight, a slow device would hold the others back, and
their control variates would learn to cancel their lead.
"""

FREE_LAG: Final = 2
"""The rounds by which weights with a new update may trail at full weight. Beyond that, the weight
falls so that the partner loses no more progress than at this lag.
"""

RELAY_AGE: Final = 32
"""The age of its update from which a device only passes the model on between its neighbours."""

MAX_CORRECTION: Final = 1.3
"""The largest multiple of an update's norm that the control variate adds to it.

At rest the two norms are equal. When a schedule lowers the learning rate, the control variate still
has the size of the earlier updates, and would lead the model to the data of the other devices.
"""

INITIAL_EXCHANGES: Final = 8
"""The exchanges that a device without an update reports. It is not 0, which means that an update
has yet to be exchanged.
"""

STALE_ROUNDS: Final = 5
STALE_ROUNDS_WITH_UPDATE: Final = 30
"""The lag beyond which a device adopts its partner's weights instead of averaging with them. The
second applies if that discards an update, as it would in every exchange over a slow link.
"""


@dataclass(frozen=True, slots=True)
class GossipRecord(Structure):
    """The state that is stored beside a checkpoint. A finished task has no `header`."""

    contributors: tuple[GossipContributor, ...] = wire(
        Many(Nested(GossipContributor), MAX_CONTRIBUTORS)
    )
    controls: tuple[float, ...] = wire(Many(NUMBER, MAX_CONTRIBUTORS))
    header: ExchangeHeader | None = optional(Nested(ExchangeHeader))


class Replica:
    """The model of one device. `digest` identifies the initial weights `reference`."""

    def __init__(
        self,
        layout: Layout,
        settings: RoundSettings,
        digest: bytes,
        reference: Weights,
        table: ContributorTable,
    ) -> None:
        self.digest = digest
        exact_size = SMALL_TENSOR_SIZE if settings.exact_parts else 0
        self.codec = WeightCodec(layout, settings.bits, reference, exact_size)
        self.average_codec = self.codec
        """The codec of the averages of all devices, one of which becomes the final model. Twice
        the bits make its error negligible beside that of an exchange.
        """
        if settings.exact_parts:
            self.average_codec = WeightCodec(
                layout, min(2 * settings.bits, 32), reference, exact_size
            )
        self.weights = reference.copy()
        self.control = np.zeros_like(reference)
        self.table = table
        self.round = 0
        """The latest round that the weights reflect."""
        self.weight = 0
        self.metrics: MetricAverage | None = None
        self._layout = layout
        self._is_weighted = settings.weighting == "examples"
        self._exchanges = INITIAL_EXCHANGES
        self._age = RELAY_AGE
        self._resets = 0
        self._reset_after_round = math.inf
        """The round after which the control variates must start again, because of a crash."""
        self.anchor = WeightAnchor(layout)
        self._delay = DelayCompensation(layout)

    def restore(self, header: ExchangeHeader) -> None:
        """Resume from a header that `describe` has returned."""
        self.round = header.round
        self.weight = header.weight
        self.metrics = header.metrics
        self._exchanges = header.exchanges
        self._age = min(header.exchanges, RELAY_AGE) if header.age is None else header.age
        self._resets = header.resets

    def describe(self, concurrent: int = 1) -> ExchangeHeader:
        return ExchangeHeader(
            reference=self.digest,
            round=self.round,
            weight=self.weight,
            exchanges=self._exchanges,
            concurrent=concurrent,
            resets=self._resets,
            contributors=self.table.list_contributors(),
            metrics=self.metrics,
            age=self._age,
        )

    def become_relay(self) -> None:
        """Only pass the model on until the next update, provided that the last one was exchanged.

        With a fading weight, a device whose script has stopped would separate its neighbours. Its
        metrics describe an earlier model, so only its count of examples remains.
        """
        if self._age:
            self._age = RELAY_AGE
        if self._age and self.metrics is not None:
            self.metrics = MetricAverage(1, self.metrics.examples, (), (), ())

    def apply_update(
        self, update: Update, start: Weights, took_ms: int, round: int, now: float
    ) -> None:
        """Add the update of a round. The script has trained from the weights `start`."""
        weight = update.examples if self._is_weighted else 1
        if self.weight and weight != self.weight:
            # The product n h must not change when the data grows.
            self._scale_control(self.weight / weight)
        self.weight = weight
        self.metrics = read_metrics(update)
        self.round = max(self.round, round)
        self._exchanges = 0
        self._age = 0
        change = update.delta.read_all(self._layout)
        factor = self._limit_correction(change)
        self.table.record_update(update.examples, took_ms, factor, round, now)
        self._delay.record_update(start, change)
        undone = np.float32(self._delay.compute_factor(self.weights))
        for index, block in self._layout.iterate_blocks():
            role = self._layout.tensors[index].role
            if role is None:
                if undone:
                    self.weights[block] -= undone * (self.weights[block] - start[block])
                self.weights[block] += change[block] + np.float32(factor) * self.control[block]
                continue
            self.weights[block] = start[block] + change[block]
            if role == "variance":
                np.maximum(self.weights[block], 0.0, out=self.weights[block])
        members = {member.peer for member in self.table.list_members()}
        absent = members - {member.peer for member in self.table.list_present(round, now)}
        self.anchor.update(start, absent, len(members))
        pull = self.anchor.compute_pull(self.weights, change, self.control)
        if pull is not None:
            self.weights += pull
        # A reset would also discard the stand-in for an absent device, which matters more.
        if round > self._reset_after_round and not absent:
            self._reset_controls()

    def apply_exchange(
        self,
        own: ExchangeHeader,
        other: ExchangeHeader,
        sent: Weights,
        received: Weights,
        now: float,
    ) -> None:
        """Apply this device's side of an exchange.

        `sent` holds its own weights as the partner decoded them, so both use the same difference.
        The steps are additive, and remain valid if the weights have changed in the meantime.
        """
        if other.resets > self._resets:
            self._resets = other.resets
            self.anchor = WeightAnchor(self._layout)
            self._scale_control(0.0)
        fraction = _compute_fraction(own, other)
        gain = 0.0
        if _is_corrected(own, other) and own.resets == self._resets:
            gain = _compute_gain(own, other) * _fade_weight(own, other) / self.weight
        for index, block in self._layout.iterate_blocks():
            if self._layout.tensors[index].role is None:
                step = received[block] - sent[block]
                step *= np.float32(fraction)
                self.weights[block] += step
                step *= np.float32(gain)
                self.control[block] += step
            else:
                step = received[block] - self.weights[block]
                self.weights[block] += np.float32(fraction) * step
        age = self._age + max(other.round - self.round, 0)
        self._age = min(max(age, 1), RELAY_AGE)
        self.round = max(self.round, other.round)
        self._exchanges = min(self._exchanges + 1, MAX_COUNTER)
        if self.table.count_forgotten_updates(other.contributors) > STALE_ROUNDS:
            # It takes some rounds to learn which devices are absent.
            self._reset_after_round = self.round + SILENT_ROUNDS + 1
        self.table.merge(other.contributors, self.round, now)
        self.table.mix(own.contributors, other.contributors, fraction, gain)

    def remove_contributor(self, contributor: GossipContributor) -> None:
        """Stop standing in for a device whose owner has left.

        Its part of the control variates cannot be isolated, so every device starts again from zero.
        The others do so when an exchange shows them the higher count.
        """
        self.table.mark_left(contributor.peer)
        self._reset_controls()

    def _reset_controls(self) -> None:
        self._reset_after_round = math.inf
        self._resets = min(self._resets + 1, MAX_COUNTER)
        self.anchor = WeightAnchor(self._layout)  # It may hold the rows of a device that has left.
        self._scale_control(0.0)

    def _scale_control(self, factor: float) -> None:
        self.control *= np.float32(factor)
        self.table.scale_controls(factor)

    def _limit_correction(self, change: Weights) -> float:
        """Return the factor with which the control variate is added to the update `change`."""
        if len(self.table.list_members()) <= 2:
            # A pair trains in step, so its two control variates cancel unless one is shortened.
            return 1.0
        limit = MAX_CORRECTION * math.sqrt(sum_squares(self._layout, change))
        norm = math.sqrt(sum_squares(self._layout, self.control))
        return limit / norm if norm > limit else 1.0


def _is_stale(own: ExchangeHeader, other: ExchangeHeader) -> bool:
    if own.round == 0:
        return other.round > 0
    limit = STALE_ROUNDS if own.exchanges else STALE_ROUNDS_WITH_UPDATE
    return other.round - own.round > limit


def _fade_weight(own: ExchangeHeader, other: ExchangeHeader) -> float:
    """Return the weight of `own` in an exchange with `other`."""
    age = own.age or 0
    if age >= RELAY_AGE:
        return 0.0
    lag = max(other.round - own.round, 0)
    if age == 0:
        return own.weight * FREE_LAG / max(lag, FREE_LAG)
    return own.weight * FADE ** (min(age + lag, RELAY_AGE) - 1)


def _compute_fraction(own: ExchangeHeader, other: ExchangeHeader) -> float:
    """Return the fraction of the difference by which `own` moves towards `other`."""
    if _is_stale(own, other):
        # Two such steps at once would overshoot.
        return 1.0 / own.concurrent
    if _is_stale(other, own):
        return 0.0
    # A device without updates passes the model on between its neighbours.
    fraction = 0.5
    own_weight = _fade_weight(own, other)
    other_weight = _fade_weight(other, own)
    if own_weight and other_weight:
        fraction = other_weight / (own_weight + other_weight)
    return fraction / max(own.concurrent, other.concurrent)


def _compute_gain(own: ExchangeHeader, other: ExchangeHeader) -> float:
    return GAIN * min(1, min(own.round, other.round) / WARM_UP_ROUNDS)


def _is_corrected(own: ExchangeHeader, other: ExchangeHeader) -> bool:
    """Return True if an exchange changes the control variates. Both sides get the same answer."""
    if _is_stale(own, other) or _is_stale(other, own) or own.resets != other.resets:
        return False
    return _fade_weight(own, other) > 0 and _fade_weight(other, own) > 0

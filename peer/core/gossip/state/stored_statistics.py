"""The `statistics` part of an open task whose members store each other's signed statistics
(SPEC 19).

The result is the mean of every device's newest card, so a device that is switched off stays in the
model. Pairwise averaging runs as in any open task, and supplies the result whenever the cards
cannot: with one contributor, too many, or one that restricts its recipients.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from hashlib import sha256
from random import Random
from typing import Any

import numpy as np

from protocol.exchange import Epoch
from protocol.light_dataclasses import dataclass
from protocol.membership.identity import PeerId
from protocol.merge_rules import apply_increments
from protocol.stored_statistics import (
    MAX_CARDS,
    MAX_CONTRIBUTORS,
    RESTRICTED,
    WITHDRAWN,
    DeviceStatistics,
)
from protocol.tensors import Array, Arrays, decode

from ...model_state.base import TaskContext
from ...persisted_records import KeepResult
from .statistics import PooledEstimate, StatisticsPart


@dataclass(frozen=True, slots=True)
class StoredCard:
    """A verified card: its signed bytes and their content."""

    encoded: bytes
    content: DeviceStatistics


class StoredStatistics(StatisticsPart):
    """Computes a task's pooled statistics from the newest card of each device.
    `peer.core.gossip.statistics_forwarding` supplies the cards.
    """

    def __init__(self, context: TaskContext, period_s: float | None, random: Random) -> None:
        super().__init__(context, period_s, random)
        self.uses_cards = self.result is not None and "devices" in self.result.facts
        """True if the result comes from the cards rather than from pairwise averaging."""
        self.contributions: dict[PeerId, Arrays] = {}
        """Each device's statistics in the latest result that came from the cards."""
        self._outdated_epoch: Epoch | None = None
        self.paused_values: bytes | None = None
        """The values of this device's last shared card, from a pause until it signs another."""
        self.is_forwarding: Callable[[], bool] = lambda: False
        """Tells whether a card has yet to be signed, received or combined."""

    @property
    def stored(self) -> Mapping[PeerId, Arrays]:
        return self.contributions if self.uses_cards else {}

    @property
    def has_work(self) -> bool:
        return self.is_forwarding() or (not self.uses_cards and super().has_work)

    @property
    def holds_departed(self) -> bool:
        # Cards number their results otherwise, and a withdrawal changes them at once.
        return (
            not self.uses_cards and self._outdated_epoch != self._epoch and super().holds_departed
        )

    @property
    def has_own_card(self) -> bool:
        return self._me in self.contributions

    @property
    def omits_own_card(self) -> bool:
        """True if the result holds only the cards of others, and no paused copy will return."""
        return bool(self.stored) and not self.has_own_card and self.paused_values is None

    @property
    def lacks_own_rows(self) -> bool:
        signed = self.stored.get(self._me)
        if signed is None or self.own is None:
            return super().lacks_own_rows
        return not all(np.array_equal(array, self.own[name]) for name, array in signed.items())

    @property
    def number(self) -> int:
        if self.uses_cards and self.result is not None:
            return self.result.epoch.number
        return super().number

    @property
    def has_contributed(self) -> bool:
        return self.uses_cards or super().has_contributed

    def combine(self, cards: Mapping[PeerId, StoredCard]) -> KeepResult | None:
        """Adopt and return the result that `cards` imply. Return None if it is unchanged, or if
        pairwise averaging must supply it.
        """
        shared = {
            peer: cards[peer].content
            for peer in sorted(cards)
            if cards[peer].content.values is not None
        }
        self.withdrawals = {
            peer: card.content.signed
            for peer, card in cards.items()
            if card.content.state == WITHDRAWN
        }
        self.holds_blank_card = len(shared) < len(cards)
        is_restricted = any(card.content.state == RESTRICTED for card in cards.values())
        self.uses_cards = (
            2 <= len(shared) <= MAX_CONTRIBUTORS and len(cards) < MAX_CARDS and not is_restricted
        )
        if not self.uses_cards:
            return self._drop_departed(cards)
        inputs = {
            peer: decode(self.manifest, content.values or b"", self.encoding)
            for peer, content in shared.items()
        }
        self.contributions = dict(inputs)
        # Peers with the same cards derive the same epoch, so they standardize features identically
        # and can exchange weights.
        fingerprint = sha256()
        for peer, content in shared.items():
            fingerprint.update(
                peer + content.number.to_bytes(8, "big") + content.signed.to_bytes(8, "big")
            )
        epoch = Epoch(
            max(card.content.number for card in cards.values()), PeerId(fingerprint.digest())
        )
        if (
            self.result is not None
            and self.result.epoch == epoch
            and "devices" in self.result.facts
        ):
            return None
        devices = {
            peer.hex(): [float(inputs[peer]["rows"]), content.signed]
            for peer, content in shared.items()
        }
        facts = {
            "is_settled": True,
            "exchanges": 0,
            "peers": float(len(shared)),
            "devices": devices,
            **self.counted.describe_input(inputs.get(self._me)),
        }
        result = KeepResult(
            self._task_id, self.name, epoch, self._compute_mean(list(inputs.values())), facts
        )
        self._use(result)
        return result

    def _drop_departed(self, cards: Mapping[PeerId, StoredCard]) -> KeepResult | None:
        """Stop serving a merge of cards once one of them has been deleted or withdrawn. If no other
        device remains, adopt and return this one's own statistics.
        """
        remaining = {peer.hex() for peer in cards if peer not in self.withdrawals}
        if self.result is None or remaining.issuperset(self.result.facts.get("devices", ())):
            return None
        self._shared = None
        if self.own is None or remaining - {self._me.hex()}:
            return None
        # The running average holds the departed rows until the next epoch, if there is one.
        self._outdated_epoch = self._epoch if self.exchanges_in_epoch else None
        epoch = Epoch(max(self.result.epoch.number, 1), self._me)
        arrays = {**self.own, "starter": np.array(1.0)}
        facts = {"is_settled": True, "exchanges": 0, "peers": 1.0}
        result = KeepResult(self._task_id, self.name, epoch, arrays, facts)
        self._use(result)
        return result

    def _compute_mean(self, inputs: list[dict[str, Array]]) -> dict[str, Array]:
        """Return the arrays to which pairwise averaging of `inputs` would converge."""
        total = inputs[0]
        for arrays in inputs[1:]:
            total = apply_increments(self.manifest, total, arrays)
        total["starter"] = np.array(1.0)
        for spec in self.manifest.tensors:
            if spec.rule == "mean":
                total[spec.name] = np.asarray(total[spec.name] / len(inputs))
        return total

    def estimate_pooled(self) -> PooledEstimate | None:
        if self.uses_cards and self.result is not None:
            return PooledEstimate(self.result.arrays, is_converged=True)
        return super().estimate_pooled()

    def _publish_rough_average(self) -> list[Any]:
        return [] if self.uses_cards else super()._publish_rough_average()

    def publish(self, *, is_alone: bool) -> KeepResult | None:
        if self.uses_cards or self._epoch == self._outdated_epoch:
            return None
        return super().publish(is_alone=is_alone)

    def on_fetched(
        self, epoch: Epoch, arrays: Arrays, now: float, *, is_listening: bool
    ) -> list[Any]:
        if self.uses_cards and not is_listening:
            return []
        return super().on_fetched(epoch, arrays, now, is_listening=is_listening)

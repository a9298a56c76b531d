"""One attempt to complete a step of a replicated app (SPEC 14.7).

Every member first downloads the replies that it lacks, and then contributes to a small secure sum.
That sum is a barrier: no member completes the step before all have the same replies. In a masked
step, it also carries the weights, metrics and scales, and a masked reduce-scatter of the tensors
follows. Members without a reply contribute zeros.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass, field, replace

import numpy as np
from numpy.typing import NDArray

from protocol.custom_models.app_steps import Buffer, StepRecord
from protocol.custom_models.messages import Roster, StepOffer
from protocol.custom_models.reply_descriptions import Description, merge_descriptions
from protocol.membership.identity import PeerId
from protocol.secagg.masking import FixedPointVector
from protocol.wire import OutOfBounds, WireError

from ...learning.custom_models.weight_updates import Delta, Layout, Update
from ...learning.secagg.wide_range_sums import decode_wide, encode_wide
from ..events import Action, Seconds
from .aggregation import Aggregation
from .base import RoundProtocol
from .step_transfers import StepTransfers


@dataclass(frozen=True, slots=True, kw_only=True)
class StepUpdate(Update):
    """A device's input to a step. `reply` is what others may download. A masked reply's `numbers`
    start with its weight.
    """

    offer: StepOffer
    reply: bytes | None = None
    numbers: NDArray[np.float64] = field(default_factory=lambda: np.zeros(0))
    layout: Layout = field(default_factory=lambda: Layout(()))


def hash_contributors(contributors: list[PeerId]) -> bytes:
    return hashlib.sha256(b"".join(contributors)).digest()


def select_contributors(offers: Mapping[PeerId, StepOffer], quorum: int) -> list[PeerId]:
    """Return the members whose replies enter the step.

    Masked replies are all left out if they are fewer than the quorum. They are also left out if one
    has already entered an attempt with other contributors, because the difference between the two
    sums would reveal a single reply.
    """
    contributors = [member for member in sorted(offers) if offers[member].reply is not None]
    if not any(offers[member].is_masked for member in contributors):
        return contributors
    allowed = (None, hash_contributors(contributors))
    if len(contributors) < quorum or any(
        offers[member].spent_with not in allowed for member in contributors
    ):
        return []
    return contributors


class StepAggregation(Aggregation):
    """One device's state in an attempt to complete a step. `offers` holds the offer of every
    member.
    """

    def __init__(
        self,
        owner: RoundProtocol,
        transfers: StepTransfers,
        roster: Roster,
        update: StepUpdate,
        offers: Mapping[PeerId, StepOffer],
        now: Seconds,
    ) -> None:
        self.contributors = select_contributors(offers, owner.task.quorum)
        self._transfers = transfers
        self._offers = [offers[member] for member in self.contributors]
        self._shape = (
            self._offers[0] if self._offers else StepOffer(update.offer.request, 0, 0, 0, 0)
        )
        self.is_contributing = self._shape.is_masked and owner.me in self.contributors
        if not self.is_contributing:
            zeros = Delta(
                np.zeros(self._shape.values, f"<i{owner.settings.bits // 8}"),
                np.zeros(self._shape.tensors),
            )
            update = replace(update, delta=zeros, numbers=np.zeros(self._shape.numbers))
        self._input = update
        self._replies = {update.offer.reply: update.reply}
        self._description = b""
        self._totals: list[Buffer] = []
        self.is_incompatible = False
        """True if the descriptions have shown that the masked replies cannot be summed."""
        self._has_keys = False
        context = b"".join(offers[member].encode() for member in sorted(offers))
        super().__init__(owner, roster, update, now, context)

    @property
    def is_masked(self) -> bool:
        return self._shape.is_masked

    def build_step(self) -> tuple[StepRecord, list[Buffer]]:
        """Return the record and the parts of the completed step."""
        parts: list[Buffer] = [self._replies[offer.reply] or b"" for offer in self._offers]
        if self._shape.is_masked:
            parts = [self._description, *self._totals, self._input.delta.words.view(np.uint8).data]
        record = StepRecord(
            number=self._before.round + 1,
            previous=self._before.digest,
            digest=self.session,
            request=self._input.offer.request,
            members=self.roster.members,
            contributors=tuple(self.contributors),
            sizes=tuple(len(part) for part in parts),
        )
        return record, parts

    def add_reply(self, reply: bytes) -> bool:
        """Store a downloaded reply, and return False if no contributor has offered it."""
        digest = hashlib.sha256(reply).digest()
        if all(offer.reply != digest for offer in self._offers):
            return False
        self._replies[digest] = reply
        return True

    def advance(self, now: Seconds) -> list[Action]:
        """Request the missing replies, and contribute to the secure sum once none is missing."""
        transfers = self._transfers
        missing = {
            offer.reply: member
            for member, offer in zip(self.contributors, self._offers, strict=True)
            if offer.reply not in self._replies
        }
        actions: list[Action] = []
        for member in missing.values():
            if (
                member in self._channel.peers
                and member not in transfers.downloads
                and transfers.is_available(member)
            ):
                actions += transfers.request_step(member, 0, now)
        if missing or not self._has_keys or self.is_spent or self.failure is not None:
            return actions
        try:
            self._merge_descriptions()
        except WireError:
            self.is_incompatible = True
            return actions
        self.is_spent = True
        self.expires_at = now + self._owner.settings.deadline
        if self.is_contributing:
            actions += self._owner.record_release(self.contributors)
        # The leading zero gives an unmasked step something to sum.
        values = [
            0.0,
            *self._input.numbers.tolist(),
            *(self._weight * self._input.delta.scales).tolist(),
        ]
        return actions + self._sums.contribute(self.session, encode_wide(values), now)

    def _merge_descriptions(self) -> None:
        """Describe the sum, and reduce this device's numbers to the metrics that all contributors
        report. Raises WireError.
        """
        if not self._shape.is_masked:
            return
        encoded = [self._replies[offer.reply] or b"" for offer in self._offers]
        is_uniform = len({(offer.reply, offer.numbers) for offer in self._offers}) == 1
        if is_uniform and not self._owner.task.has_open_metrics:
            self._description = encoded[0]
            return
        descriptions = [Description.decode(data) for data in encoded]
        for description, offer in zip(descriptions, self._offers, strict=True):
            if description.n_numbers != offer.numbers or len(description.open_metrics) != int(
                self._owner.task.has_open_metrics
            ):
                raise OutOfBounds("a description does not match its offer")
        merged = merge_descriptions(descriptions)
        numbers = np.zeros(merged.n_numbers)
        if self.is_contributing:
            own = descriptions[self.contributors.index(self._owner.me)]
            numbers = self._input.numbers[own.locate_numbers(merged.metrics)]
        self._input = replace(self._input, numbers=numbers)
        self._description = merged.encode()

    def on_ready(self, now: Seconds) -> list[Action]:
        self._has_keys = True
        self.expires_at = now + self._owner.settings.deadline
        return self.advance(now)

    def on_total(self, total: FixedPointVector, now: Seconds) -> list[Action]:
        self._has_total = True
        self._owner.due = now
        if not self._shape.is_masked:
            return self._sums.close(self.session, now)
        values = np.array(decode_wide(total), np.float64)
        numbers, scales = np.split(values[1:], [len(self._input.numbers)])
        units = self._compute_units(scales, numbers[0], len(self.contributors))
        if units is None:
            return self.on_abort("a member contributed impossible values", now)
        self._totals = [numbers.tobytes(), units.tobytes()]
        return self._start_reduction(
            self._input.layout if self.is_contributing else None, units, now
        )

    def _needs(self, member: PeerId, has_moved_on: bool) -> bool:
        if self._has_total:
            return self._reduction.needs(member)
        # A member that has completed the step keeps its input to the secure sum available.
        return not (has_moved_on and self.is_spent)

    @property
    def _weight(self) -> float:
        return float(self._input.numbers[0]) if self.is_contributing else 0.0

"""The comparison of the devices' offers for the next step of an app (SPEC 14.7).

A step is combined only among devices whose programs have sent the same messages.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection
from typing import NamedTuple

from protocol.custom_models.messages import (
    MAX_STEP_BYTES,
    StepOffer,
)
from protocol.membership.identity import PeerId

from .aggregation import Aggregation
from .peer_messaging import Channel
from .step_aggregation import StepAggregation
from .training_run import CustomRun


class LocalStep(NamedTuple):
    """This device's next step: its name for the owner, the digest of the previous one, and the
    script's offer, if it has made one.
    """

    label: str
    digest: bytes | None
    offer: StepOffer | None


class StepOffers:
    """Finds the devices that agree with this one, and remembers why its script must stop."""

    def __init__(self, run: CustomRun, channel: Channel, get_step: Callable[[], LocalStep]) -> None:
        self._channel = channel
        self._me = channel.context.me
        self._author = run.task.author
        self._get_step = get_step
        self.conflict: str | None = None
        """The reason why this device's script must stop, if its step cannot be combined with the
        other devices' steps.
        """

    def check(
        self, attempt: Aggregation | None, list_awaited: Callable[[], Collection[PeerId]]
    ) -> str | None:
        """Update `conflict`, and return it if it is new. The offer stays, so that the other devices
        can name the cause.
        """
        if self._get_step().offer is None:
            return None
        if attempt is None:
            conflict = self._find_request_conflict(list_awaited) or self._find_reply_conflict()
        elif isinstance(attempt, StepAggregation) and attempt.is_incompatible:
            conflict = self._describe_tensor_conflict()
        else:
            return None
        is_new = self.conflict is None
        self.conflict = conflict
        return conflict if is_new else None

    def collect(self) -> dict[PeerId, StepOffer]:
        """Return the offers of all devices that are at the same step, including this one."""
        own = self._get_step().offer
        offers = {
            peer: status.offer
            for peer, status in self._channel.peers.items()
            if status.offer and status.digest == self._get_step().digest
        }
        if own is not None:
            offers[self._me] = own
        return offers

    def list_dissenters(self) -> list[PeerId]:
        """Return the peers whose apps have sent other messages in this step than the local one."""
        own = self._get_step().offer
        if own is None:
            return []
        return [peer for peer, offer in self.collect().items() if offer.request != own.request]

    def collect_matching(self) -> dict[PeerId, StepOffer]:
        """Return the offers that can be combined with this device's."""
        dissenters = self.list_dissenters()
        return {peer: offer for peer, offer in self.collect().items() if peer not in dissenters}

    def _find_request_conflict(self, list_awaited: Callable[[], Collection[PeerId]]) -> str | None:
        """Compare this device's messages with the author's or, while the author takes no part, with
        those of the other devices.
        """
        dissenters = self.list_dissenters()
        author = PeerId(self._author)
        if not dissenters or author == self._me:
            return None
        problem = f"in {self._get_step().label}, the app sends other messages here than on"
        if author in dissenters:
            return f"{problem} {self._channel.format_names([author])}, the task's author"
        offers = self.collect()
        if author in offers or author in list_awaited():
            return None
        counts = Counter(offer.request for offer in offers.values())
        n_agreeing = counts.pop(offers[self._me].request)
        if n_agreeing > max(counts.values()):
            return None
        return f"{problem} {self._channel.format_names(dissenters)}"

    def _find_reply_conflict(self) -> str | None:
        replies = [offer for offer in self.collect_matching().values() if offer.reply is not None]
        if len({(offer.is_masked, offer.tensors, offer.values) for offer in replies}) > 1:
            return self._describe_tensor_conflict()
        if sum(offer.size for offer in replies) > MAX_STEP_BYTES:
            return f"the replies in {self._get_step().label} exceed the limit of {MAX_STEP_BYTES >> 20:,} MiB"
        return None

    def _describe_tensor_conflict(self) -> str:
        return f"in {self._get_step().label}, the devices' replies have different tensors, so they cannot be averaged"

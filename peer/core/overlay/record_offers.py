"""Lazy push of peer records: a peer offers their tags, and its neighbour requests those that it
lacks (SPEC 6.5.10).

A record is requested from one neighbour at a time. If it has not arrived after a timeout, the next
neighbour that offered it is asked, so that a lost connection hides no record.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final

from protocol.membership.peer_records import RECORD
from protocol.messages import Message
from protocol.record_offers import (
    MAX_TAGS,
    RECORD_OFFERS,
    RecordOffer,
    RecordRequest,
    compute_tag,
    split_tags,
)

from ..events import Action, LinkId, Seconds
from ..persisted_records import Saved
from ..protocol_extension import Extension, NodeContext
from .connection_table import Link

REQUEST_TIMEOUT_S: Final = 1.0
"""Least time for which a requested record is awaited. Deadlines are rounded up to whole seconds, so
that requests share a timer.
"""

MAX_FALLBACKS: Final = 3
"""Number of further neighbours that are remembered as sources of a requested record."""

MAX_REQUESTS: Final = 4 * MAX_TAGS
"""Maximum number of requests that are remembered. Further records are requested from everybody who
offers them.
"""


@dataclass(slots=True)
class PendingRequest:
    """A requested record, with the other connections on which it was offered."""

    retry_at: float
    fallbacks: list[LinkId] = field(default_factory=list)


class RecordOffers(Extension):
    """The extension that offers records to neighbours, and requests and serves them."""

    name = RECORD_OFFERS
    messages = (RecordOffer, RecordRequest)

    def __init__(self, context: NodeContext, saved: Saved) -> None:
        super().__init__(context, saved)
        self._offered: dict[LinkId, dict[bytes, bytes]] = {}
        """The records that each neighbour may still request, by tag and from oldest to newest."""
        self._requests: dict[bytes, PendingRequest] = {}
        self._retry_at = math.inf
        self._dissemination = context.dissemination
        # Batches of records are offered, instead of being sent.
        context.dissemination.share = self.share

    def share(self, link: Link, cards: Iterable[bytes]) -> list[Action]:
        """Offer records to a neighbour, or send them if it lacks the capability."""
        if link.id not in self.links:
            return self.context.links.send_cards(link, RECORD, cards)
        by_tag = {compute_tag(card): card for card in cards}
        offered = self._offered.setdefault(link.id, {})
        offered.update(by_tag)
        for tag in list(offered)[:-MAX_TAGS]:
            del offered[tag]
        if not by_tag:
            return []
        return [self.send(link, RecordOffer(b"".join(list(by_tag)[-MAX_TAGS:])))]

    def on_link_up(self, link: Link, now: Seconds) -> list[Action]:
        assert link.peer is not None
        sample = self.context.view.sample(link.peer)
        # Queued records are about to be disseminated, unless their authors replace them first.
        # The neighbour's own record cannot wait, because it may reveal a clone.
        settled = [card for card in sample if not self._dissemination.is_queued(card)]
        own = self.context.view.neighbours.get(link.peer)
        if own is not None and own.card in sample:
            settled.append(own.card)
        return self.share(link, settled)

    def on_link_down(self, link: Link, now: Seconds) -> list[Action]:
        self._offered.pop(link.id, None)
        return []

    def on_message(self, link: Link, message: Message, now: Seconds) -> list[Action]:
        if isinstance(message, RecordOffer):
            return self._receive_offer(link, split_tags(message.tags), now)
        assert isinstance(message, RecordRequest)
        # Each offer is answered once, so that a short request cannot cause unbounded traffic.
        offered = self._offered.get(link.id, {})
        cards = [offered.pop(tag) for tag in split_tags(message.tags) if tag in offered]
        return self.context.links.send_cards(link, RECORD, cards)

    def advance(self, now: Seconds) -> list[Action]:
        """Request the overdue records from their next source."""
        if now < self._retry_at:
            return []
        held = self._list_held_tags()
        retries: dict[LinkId, list[bytes]] = defaultdict(list)
        for tag, request in list(self._requests.items()):
            if request.retry_at > now:
                continue
            sources = [link_id for link_id in request.fallbacks if link_id in self.links]
            if tag in held or not sources:
                del self._requests[tag]
                continue
            retries[sources[0]].append(tag)
            self._requests[tag] = PendingRequest(_compute_deadline(now), sources[1:])
        deadlines = [request.retry_at for request in self._requests.values()]
        self._retry_at = min(deadlines, default=math.inf)
        actions: list[Action] = []
        for link_id, tags in retries.items():
            actions += self._request(self.links[link_id], tags)
        return actions

    def next_deadline(self) -> float | None:
        return self._retry_at if self._requests else None

    def _receive_offer(self, link: Link, tags: list[bytes], now: Seconds) -> list[Action]:
        held = self._list_held_tags()
        wanted = []
        for tag in tags:
            if tag in held:
                continue
            request = self._requests.get(tag)
            if request is None:
                wanted.append(tag)
                self._remember_request(tag, now)
            elif link.id not in request.fallbacks and len(request.fallbacks) < MAX_FALLBACKS:
                request.fallbacks.append(link.id)
        return self._request(link, wanted)

    def _remember_request(self, tag: bytes, now: Seconds) -> None:
        if len(self._requests) < MAX_REQUESTS:
            deadline = _compute_deadline(now)
            self._requests[tag] = PendingRequest(deadline)
            self._retry_at = min(self._retry_at, deadline)

    def _request(self, link: Link, tags: list[bytes]) -> list[Action]:
        starts = range(0, len(tags), MAX_TAGS)
        batches = [b"".join(tags[start : start + MAX_TAGS]) for start in starts]
        return [self.send(link, RecordRequest(batch)) for batch in batches]

    def _list_held_tags(self) -> set[bytes]:
        """Return the tags of the view's records and of this peer's own. Any other record about
        this peer is requested, because it may reveal a clone.
        """
        cards = [neighbour.card for neighbour in self.context.view.neighbours.values()]
        cards.append(self.context.membership.record)
        return {compute_tag(card) for card in cards if card}


def _compute_deadline(now: Seconds) -> float:
    return float(math.ceil(now + REQUEST_TIMEOUT_S))

"""Table of a peer's open connections, with duplicate resolution, eviction and broadcast of signed
documents.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable, Iterator
from dataclasses import dataclass
from typing import Final

from protocol.capabilities import Greeting
from protocol.cards.tasks import TASK
from protocol.connection import Connection
from protocol.exchange import MAX_STRAY_BYTES
from protocol.forwarding.addresses import is_forwarded, parse_forwarders
from protocol.forwarding.messages import NO_REPORT, Neighbours
from protocol.membership.identity import MemberCertificate, PeerId
from protocol.membership.peer_records import RECORD
from protocol.membership.revocations import REVOCATION
from protocol.messages import MAX_CARDS, Message, Records, Revocation, TaskCard

from ..events import Action, LinkId, Send, is_relayed

KEPT_LINKS: Final = 48
"""Number of connections above which the least recently used one is evicted.

Frequent partners stay connected, and there is always room for a new peer.
"""

KEPT_INBOUND_LINKS: Final = 32
"""Number of inbound connections above which one is evicted.

This is 8 below the hard limit in `connections.py`. Every member knows its inviter, and new devices
must still be able to reach it.
"""

SIMULTANEOUS_DIAL_S: Final = 10.0
"""Window in seconds within which two connections count as a simultaneous dial. A handshake takes at
most 5 s on each side.
"""


@dataclass(slots=True)
class Link:
    """State of one connection. `certificate` is None for an unauthenticated client, and `hello` is
    None until HELLO is exchanged.
    """

    id: LinkId
    connection: Connection
    certificate: MemberCertificate | None
    is_dialled: bool
    used_at: float
    opened_at: float
    """Time at which the connection was established."""
    host: str
    """Remote host, without the port."""
    hello: Greeting | None = None
    is_introduced: bool = False
    credit_bytes: int = MAX_STRAY_BYTES
    """Payload bytes that the remote peer may still send: everything proposed, accepted or
    requested, plus a small allowance.
    """
    report: Neighbours = NO_REPORT
    """The remote peer's latest report of its own connections."""
    serves_renewal: bool = False
    """True if a certificate has expired, and the link may carry one stream to an inviter."""

    @property
    def peer(self) -> PeerId | None:
        return self.certificate.peer if self.certificate is not None else None

    @property
    def is_relayed(self) -> bool:
        """True if the connection passes through a broker or through other members."""
        return is_relayed(self.host)

    @property
    def is_forwarded(self) -> bool:
        """True if the connection passes through other members."""
        return is_forwarded(self.host)

    @property
    def forwarders(self) -> tuple[PeerId, ...]:
        """The members through which the connection passes, nearest first."""
        return parse_forwarders(self.host)

    def supports(self, capability: str) -> bool:
        """Return True if the remote peer has advertised a capability."""
        return self.hello is not None and capability in self.hello.capabilities


class Links:
    """Open connections, indexed by link id and by peer, in order of creation."""

    def __init__(self, guests: Container[PeerId] = ()) -> None:
        """Create an empty connection table.

        `guests` are unconfirmed members, who receive no task definitions because those reveal
        column and class names.
        """
        self._guests = guests
        self._links: dict[LinkId, Link] = {}
        self._by_peer: dict[PeerId | None, dict[LinkId, Link]] = {}
        self._n_forwarded = 0
        self.changes = 0
        """Counter for cache invalidation, incremented whenever a connection opens, completes HELLO
        or closes.
        """

    def __len__(self) -> int:
        return len(self._links)

    def __iter__(self) -> Iterator[Link]:
        return iter(list(self._links.values()))

    def __contains__(self, link: object) -> bool:
        return link in self._links

    @property
    def peers(self) -> Iterable[PeerId | None]:
        """The peers with at least one open connection. None stands for clients that have not joined
        yet.
        """
        return self._by_peer.keys()

    def add(self, link: Link) -> None:
        assert link.id not in self._links, "a driver never uses a link's number twice"
        self._links[link.id] = link
        self._n_forwarded += link.is_forwarded
        self.changes += 1
        self._by_peer.setdefault(link.peer, {})[link.id] = link

    def get(self, link: LinkId) -> Link | None:
        return self._links.get(link)

    def pop(self, link: LinkId) -> Link | None:
        self.changes += 1
        removed = self._links.pop(link, None)
        if removed is not None:
            self._n_forwarded -= removed.is_forwarded
            peer_links = self._by_peer[removed.peer]
            del peer_links[link]
            if not peer_links:
                del self._by_peer[removed.peer]
        return removed

    def mark_established(self, link: Link, hello: Greeting) -> None:
        """Mark the link as established and store the remote peer's HELLO."""
        link.hello = hello
        self.changes += 1

    def mark_for_renewal(self, link: Link) -> None:
        link.serves_renewal = True
        self.changes += 1

    def get_established(self, peer: PeerId | None = None) -> list[Link]:
        """Return the connections that have completed HELLO, optionally only those to `peer`."""
        links = self._links if peer is None else self._by_peer.get(peer)
        return [k for k in links.values() if k.hello is not None] if links else []

    def is_gossip_neighbour(self, peer: PeerId, takes_part: Callable[[PeerId], bool]) -> bool:
        """Return False if `peer` is connected only through a member that takes part in the task.

        Gossip reaches it by way of that member, at less cost. Where all members take part, gossip
        therefore follows the physical graph, and it still crosses a hub that does not take part.
        """
        links = self._by_peer.get(peer)
        if not links:
            return True
        return any(not any(map(takes_part, link.forwarders)) for link in links.values())

    def count_unforwarded(self) -> int:
        """Count the connections that do not pass through other members."""
        return len(self._links) - self._n_forwarded

    def find_duplicates(
        self, peer: PeerId, me: PeerId, is_busy: Callable[[Link], bool]
    ) -> list[Link]:
        """Return the redundant connections to `peer`, which should be closed.

        After a simultaneous dial, the connection opened by the lower peer id survives. Otherwise
        the newest survives, because a peer only dials again after losing its old connection. The
        exception is an upgrade to a direct connection, or from a forwarded one to a broker, where
        active exchanges finish on the old connection first.
        """
        greeted = self.get_established(peer)
        direct = [k for k in greeted if not k.is_relayed]
        if direct and len(direct) < len(greeted):
            return [k for k in greeted if k.is_relayed and not is_busy(k)]
        forwarded = [k for k in greeted if k.is_forwarded]
        if 0 < len(forwarded) < len(greeted):
            return [k for k in forwarded if not is_busy(k)]
        if len(greeted) < 2:
            return []
        newest = max(greeted, key=lambda k: k.id)
        simultaneous = [k for k in greeted if k.opened_at > newest.opened_at - SIMULTANEOUS_DIAL_S]
        lower_dialled = [k for k in simultaneous if k.is_dialled == (me < peer)]
        keep = max(lower_dialled or simultaneous, key=lambda k: k.id)
        is_crossing = keep is not newest or any(
            k.is_dialled != keep.is_dialled for k in simultaneous
        )
        return [
            k
            for k in greeted
            if k is not keep and not (is_crossing and k in simultaneous and is_busy(k))
        ]

    def choose_eviction(
        self, newest: Link, is_busy: Callable[[Link], bool], has_exchanged: Callable[[PeerId], bool]
    ) -> Link | None:
        """Choose an idle connection to evict if the total or inbound limit is exceeded, or return
        None.
        """
        is_crowded = sum(not k.is_dialled for k in self) > KEPT_INBOUND_LINKS
        if not is_crowded and len(self) <= KEPT_LINKS:
            return None
        idle = [
            k
            for k in self.get_established()
            if k is not newest and not is_busy(k) and not (is_crowded and k.is_dialled)
        ]
        if not idle:
            return None
        # Evict peers that never exchanged first, so that idle connections cannot displace active
        # partners.
        return min(idle, key=lambda k: (k.peer is not None and has_exchanged(k.peer), k.used_at))

    def is_guest(self, link: Link) -> bool:
        return link.peer in self._guests

    def send_message(self, link: Link, message: Message) -> Send:
        return Send(link.id, link.connection.send(message))

    def send_cards(self, link: Link, kind: str, cards: Iterable[bytes]) -> list[Action]:
        """Send signed peer records, revocations or task definitions to a peer, unless it may
        not see them.
        """
        if kind == TASK and self.is_guest(link):
            return []
        cards = tuple(cards)
        if kind == RECORD:
            return [
                self.send_message(link, Records(cards=cards[k : k + MAX_CARDS]))
                for k in range(0, len(cards), MAX_CARDS)
            ]
        return [
            self.send_message(
                link, Revocation(card=card) if kind == REVOCATION else TaskCard(card=card)
            )
            for card in cards
        ]

    def broadcast_card(self, kind: str, card: bytes, *, but: Link | None = None) -> list[Action]:
        """Send a signed peer record, revocation or task definition on every established connection
        except `but`.
        """
        return [
            action
            for k in self.get_established()
            if k is not but
            for action in self.send_cards(k, kind, (card,))
        ]

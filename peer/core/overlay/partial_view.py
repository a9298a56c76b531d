"""Partial view of the network: known neighbours, their reachability and dial scheduling.

Gossip needs a live neighbour rather than an exact member list, so there is no separate failure
detector. A neighbour is alive if it was heard from recently, and after a failed dial another is
tried.
Candidate addresses (mDNS or static) become neighbours only after authentication.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import field
from random import Random
from typing import Final

from protocol.light_dataclasses import dataclass
from protocol.membership.identity import PeerId, format_short_id
from protocol.membership.peer_records import is_newer, open_record, parse_address
from protocol.messages import MAX_CARDS
from protocol.wire import WireError

from ..events import Address, AddressSource, TaskId, is_relayed
from .member_fields import NeighbourFields
from .neighbour import LOST_AFTER_DIALS as LOST_AFTER_DIALS
from .neighbour import MAX_BACKOFF_S as MAX_BACKOFF_S
from .neighbour import MIN_BACKOFF_S as MIN_BACKOFF_S
from .neighbour import DialBackoff as DialBackoff
from .neighbour import Neighbour as Neighbour
from .neighbour import is_unresponsive as is_unresponsive

MAX_NEIGHBOURS: Final = 512
"""Maximum number of peer records (about 0.5 MiB). This covers a whole LAN; in larger networks a
random subset suffices.
"""

MAX_EXTRA_NEIGHBOURS: Final = 64
"""Extra neighbours kept temporarily, one per possible connection, until it is known whether
disconnected ones are lost.
"""

NEAREST: Final = 64
"""Number of neighbours preferred for having the closest ids. Aggregation groups, of at most 32
peers, are drawn from them.
"""

MAX_CANDIDATES: Final = 256
"""Maximum number of candidate addresses whose peer is still unknown."""

SAMPLE: Final = MAX_CARDS - 1
"""Number of other records sent with this peer's own, so that discovery extends beyond multicast
range.
"""

STALL_BACKOFF_S: Final = 15.0
"""Initial backoff in seconds after a partner stalls an exchange. It doubles with each consecutive
stall, up to MAX_BACKOFF_S.

By then a broken connection has been detected or a busy partner is free. A Byzantine peer can waste
an eighth of the time by stalling.
"""

OUTAGE_S: Final = 20.0
"""Seconds of silence that imply a broken connection or a sleeping host, given that PING is sent
after 15.
"""


@dataclass(slots=True)
class _Candidate:
    """The state of an address whose peer is still unknown."""

    source: AddressSource
    fallbacks: tuple[Address, ...] = ()
    dialling: DialBackoff = field(default_factory=DialBackoff)

    @property
    def is_static(self) -> bool:
        return self.source == AddressSource.SETTINGS

    def assign(self, address: Address, neighbour: Neighbour) -> None:
        """Add the candidate's address and its fallbacks to a neighbour's address book."""
        for known in (address, *self.fallbacks):
            neighbour.address_book.add(known, self.source)


class View:
    """Bounded table of a peer's neighbours and candidate addresses."""

    def __init__(
        self,
        me: PeerId,
        name: str,
        random: Random,
        lost_after_s: float,
        max_neighbours: int = MAX_NEIGHBOURS,
    ) -> None:
        self._me, self._name = me, name
        self._place = int.from_bytes(me[:8], "big")
        self._furthest: int | None = None
        """Cached result of `_get_nearest_radius`, cleared when a neighbour is added or removed."""
        self._random = random
        self._lost_after_s = lost_after_s
        self._max_neighbours = max_neighbours
        self.neighbours: dict[PeerId, Neighbour] = {}
        self._candidates: dict[Address, _Candidate] = {}
        self._dialled: dict[Address, PeerId | None] = {}
        self._may_be_silent = True
        """True if a neighbour may have become unresponsive since the last scan."""
        self._partners: dict[tuple[bytes, bool], list[Neighbour]] = {}
        self._present: dict[bytes, int] = {}
        """Cached results of `partners` and `count_present`, which the node calls on every event."""
        self._dial_at: float | None = None
        """Cached time of the next due dial, or None if it must be recomputed."""
        self._forgotten: dict[PeerId, None] = {}
        """Ordered set of the peers removed since the last call to `take_forgotten`."""
        self.display_names: dict[PeerId, str] = {}
        """Display names assigned by the owner."""

    # Updates

    def add_candidate(
        self,
        address: Address,
        now: float,
        source: AddressSource = AddressSource.MDNS,
        fallbacks: tuple[Address, ...] = (),
    ) -> None:
        """Add a discovered or configured address to connect to. If it belongs to a known neighbour,
        allow an immediate reconnection.

        `fallbacks` are further addresses of the same peer.
        """
        self._dial_at = None
        candidate = _Candidate(source, fallbacks)
        owners = [n for n in self.neighbours.values() if address in n.addresses]
        if is_relayed(address[0]):
            # A broker is offered only if it is better than the current connection, if there is one.
            owners = [n for n in owners if not n.links]
        # After two devices have swapped addresses, both are listed under each of them.
        connected = [n for n in owners if n.direct_links]
        for neighbour in connected or owners:
            candidate.assign(address, neighbour)
            neighbour.allow_dial(now)
        if not owners:
            self._store_candidate(address, candidate)

    def _store_candidate(self, address: Address, candidate: _Candidate) -> None:
        if address in self._candidates:
            if candidate.is_static:
                self._candidates[address].source = candidate.source
            return
        if len(self._candidates) >= MAX_CANDIDATES:
            discovered = (a for a, known in self._candidates.items() if not known.is_static)
            self._candidates.pop(next(discovered, address), None)
        self._candidates[address] = candidate

    def _claim_candidate(self, address: Address, neighbour: Neighbour) -> None:
        """Move a candidate to the neighbour to which its address has turned out to belong."""
        candidate = self._candidates.pop(address, None)
        if candidate is not None:
            candidate.assign(address, neighbour)

    def _release_address(self, address: Address, neighbour: Neighbour) -> None:
        """Dial a neighbour's configured or announced address for whichever member answers there.

        The neighbour keeps the address itself, because failed dials are how it becomes lost.
        """
        for source in (AddressSource.SETTINGS, AddressSource.MDNS):
            if neighbour.address_book.remove_source(address, source):
                self._store_candidate(address, _Candidate(source))

    def reset_backoffs(self, now: float) -> None:
        """Dial everything again without delay, because this device has changed its network."""
        self._dial_at = None
        for neighbour in self.neighbours.values():
            neighbour.address_book.restart_round()
            neighbour.allow_dial(now)
        for candidate in self._candidates.values():
            candidate.dialling.succeeded()

    def add_record(
        self, card: bytes, now: float, may_change: Callable[[PeerId, float], bool] | None = None
    ) -> Neighbour | None:
        """Store a signed peer record and return the updated neighbour, or None if the record is
        ignored.

        `may_change` rate-limits new records per author. Raises WireError if the record is invalid.
        """
        peer, record = open_record(card)
        if peer == self._me or record.expires < now:
            return None
        known = self.neighbours.get(peer)
        if (
            known is not None
            and known.card is not None
            and (known.card == card or not is_newer(card, known.card))
        ):
            return None
        if known is None and not self._make_room(peer):
            return None
        if may_change is not None and not may_change(peer, now):
            return None
        neighbour = known or self._add(peer)
        neighbour.former, neighbour.record, neighbour.card = neighbour.record, record, card
        self._forgotten.pop(peer, None)
        if known is None:
            for (task, _), partners in self._partners.items():
                if task in record.tasks:
                    partners.append(neighbour)
            self._dial_at = None
        else:
            self._invalidate_caches()
        addresses = [parse_address(text) for text in record.addresses]
        if neighbour.address_book.set_advertised(addresses):
            neighbour.allow_dial(now)
        for address in addresses:
            self._claim_candidate(address, neighbour)
        return neighbour

    def load(self, cards: Mapping[PeerId, bytes], met: Collection[PeerId], now: float) -> None:
        """Restore the neighbour table from saved peer advertisements (`cards`), dropping invalid
        and expired ones.

        Previously connected peers (`met`) are listed even without a valid advertisement, so that
        the owner can still revoke them.
        """
        for peer, card in cards.items():
            try:
                neighbour = self.add_record(card, now)
            except WireError:
                neighbour = None
            if neighbour is None:
                self._forgotten[peer] = None
            elif peer in met:
                neighbour.silent_since = now
        for peer in met:
            if peer != self._me and peer not in self.neighbours and not self.is_full:
                self._add_absent(peer, cards.get(peer))

    def _add_absent(self, peer: PeerId, card: bytes | None) -> None:
        """Add a known member to the neighbour table as unreachable. `card` is its expired signed
        advertisement, which supplies its name.
        """
        neighbour = self._add(peer)
        neighbour.is_lost = True
        with suppress(WireError):
            neighbour.last_name = open_record(card or b"")[1].name
            self._forgotten.pop(peer, None)

    def on_connected(
        self,
        peer: PeerId,
        link: int,
        dialled: Address | None,
        *,
        is_direct: bool = True,
        is_forwarded: bool = False,
    ) -> Neighbour:
        neighbour = self.neighbours.get(peer) or self._add(peer)
        neighbour.links.append(link)
        if is_direct:
            neighbour.direct_links.add(link)
        if is_forwarded:
            neighbour.forwarded_links.add(link)
        if len(self.neighbours) > self._max_neighbours + MAX_EXTRA_NEIGHBOURS:
            self._evict([n for n in self.neighbours.values() if not n.links], 1)
        if dialled is not None:
            self._dialled.pop(dialled, None)
            self._claim_candidate(dialled, neighbour)
            neighbour.address_book.record_success(dialled)
        neighbour.dialling.is_under_way = False
        self._dial_at = None
        return neighbour

    def on_hello(self, peer: PeerId, agent: str | None = None) -> bool:
        """Record a completed handshake with a neighbour and reset its reconnection backoff.

        Return True if its previous connection broke without an orderly close.
        """
        neighbour = self.neighbours[peer]
        neighbour.agent, neighbour.last_error = agent, None
        neighbour.dialling.succeeded()
        was_cut, neighbour.was_cut = neighbour.was_cut, False
        return was_cut

    def record_activity(self, peer: PeerId, now: float) -> None:
        neighbour = self.neighbours[peer]
        if neighbour.is_lost:
            self._invalidate_caches()
        elif neighbour.last_heard is None:
            self._present.clear()
        if neighbour.last_heard is not None and now - neighbour.last_heard >= OUTAGE_S:
            # An outage explains the stall, and a peer that fakes outages is silent most of the
            # time.
            neighbour.backoff_until = 0.0
        neighbour.last_heard, neighbour.silent_since, neighbour.is_lost = now, now, False

    def record_stall(self, peer: PeerId, now: float) -> None:
        """Record that a peer left an averaging exchange unfinished, and avoid it as a partner for
        an exponentially growing time.
        """
        if (neighbour := self.neighbours.get(peer)) is not None:
            neighbour.backoff_until = now + min(
                STALL_BACKOFF_S * 2.0**neighbour.stalls, MAX_BACKOFF_S
            )
            neighbour.stalls = min(neighbour.stalls + 1, 16)

    def record_exchange(self, peer: PeerId) -> None:
        """Count a successful averaging exchange with a peer, and clear any penalty for exchanges
        that it left unfinished.
        """
        if (neighbour := self.neighbours.get(peer)) is not None:
            neighbour.exchanges += 1
            neighbour.stalls, neighbour.backoff_until = 0, 0.0

    def is_in_backoff(self, peer: PeerId, now: float) -> bool:
        neighbour = self.neighbours.get(peer)
        return neighbour is not None and now < neighbour.backoff_until

    def on_disconnected(self, peer: PeerId, link: int, now: float, *, is_cut: bool = False) -> None:
        self._may_be_silent = True
        neighbour = self.neighbours.get(peer)
        if neighbour is not None and link in neighbour.links:
            neighbour.links.remove(link)
            neighbour.forwarded_links.discard(link)
            if link in neighbour.direct_links:
                neighbour.direct_links.remove(link)
                neighbour.address_book.restart_round()
            neighbour.was_cut |= is_cut and not neighbour.links
            self._dial_at = None
            if not neighbour.links and not neighbour.dialling.is_under_way:
                neighbour.dialling.failed(now, self._random)

    def dial_failed(
        self,
        address: Address,
        now: float,
        reason: str | None = None,
        *,
        is_other_peer: bool = False,
        keeps_candidate: bool = False,
    ) -> PeerId | None:
        """Record a failed dial and return the id of the intended neighbour, if there was one.

        A discovered address is given up after several failures, unless `keeps_candidate` is true.
        """
        self._dial_at, self._may_be_silent = None, True
        peer = self._dialled.pop(address, None)
        neighbour = self.neighbours.get(peer) if peer else None
        if neighbour is not None:
            neighbour.record_failed_dial(address, now, self._random)
            neighbour.last_error = reason
            if is_other_peer:
                self._release_address(address, neighbour)
        elif address in self._candidates:
            self._fail_candidate(address, now, is_kept=keeps_candidate)
        return peer

    def _fail_candidate(self, address: Address, now: float, *, is_kept: bool) -> None:
        candidate = self._candidates[address]
        candidate.dialling.failed(now, self._random)
        if candidate.dialling.failures >= LOST_AFTER_DIALS and not (is_kept or candidate.is_static):
            del self._candidates[address]
        fallbacks = candidate.fallbacks
        candidate.fallbacks = ()
        if fallbacks:
            self.add_candidate(fallbacks[0], now, candidate.source, fallbacks[1:])

    def discard_own_address(self, address: Address) -> None:
        """Stop dialling an address that turned out to be this peer's own."""
        self._dialled.pop(address, None)
        self._candidates.pop(address, None)
        self._dial_at = None

    def forget(self, peer: PeerId) -> None:
        self._furthest = None
        neighbour = self.neighbours.pop(peer, None)
        if neighbour is not None:
            self._forgotten[peer] = None
            for address in neighbour.addresses:
                if AddressSource.SETTINGS in neighbour.address_book.get_sources(address):
                    self._release_address(address, neighbour)
        self._invalidate_caches()

    def forget_idle(self, now: float) -> None:
        """Remove disconnected neighbours while the neighbour table exceeds its size limit.

        Recently seen ones are kept long enough for their departure to be detected.
        """
        if (excess := len(self.neighbours) - self._max_neighbours) > 0:
            known_s = 2 * self._lost_after_s
            idle = [
                n
                for n in self.neighbours.values()
                if not n.links and (n.silent_since is None or now - n.silent_since >= known_s)
            ]
            self._evict(idle, excess)

    def take_forgotten(self) -> list[PeerId]:
        """Return the peers removed since the last call, so that their stored records can be
        deleted.
        """
        removed, self._forgotten = list(self._forgotten), {}
        return removed

    # Queries

    def select_dials(
        self, now: float, wanted: set[PeerId], room: int, *, only_wanted: bool
    ) -> list[tuple[Address, PeerId | None]]:
        """Choose up to `room` addresses to connect to now, mark them as in progress, and return
        (address, expected peer) pairs.

        The peers in `wanted` come first. Newly discovered addresses and other neighbours follow
        unless `only_wanted` is true.
        """
        due = self.next_deadline(now, wanted, only_wanted=only_wanted) if room > 0 else None
        if due is None or due > now:
            return []
        unlinked = [
            n for n in self.neighbours.values() if n.dialable_addresses and n.dialling.is_ready(now)
        ]
        self._random.shuffle(unlinked)
        dials: list[tuple[Address, PeerId | None]] = [
            self._next_address(n) for n in unlinked if n.peer in wanted
        ]
        if not only_wanted:
            dials += [(a, None) for a, c in self._candidates.items() if c.dialling.is_ready(now)]
            dials += [self._next_address(n) for n in unlinked if n.peer not in wanted]
        by_address: dict[Address, PeerId | None] = {}
        # Neighbours can share an address, and a failed dial is reported by address only.
        for address, peer in dials:
            by_address.setdefault(address, peer)
        dials = [d for d in by_address.items() if d[0] not in self._dialled][:room]
        self._dial_at = None
        for address, peer in dials:
            self._dialled[address] = peer
            target = self.neighbours[peer] if peer else self._candidates[address]
            target.dialling.is_under_way = True
        return dials

    def mark_lost(self, now: float) -> list[Neighbour]:
        """Mark and return the neighbours that are newly lost, meaning silent for too long and
        repeatedly unreachable.
        """
        lost = [
            n
            for n in self.neighbours.values()
            if not n.is_lost
            and not n.links
            and not n.has_route
            and n.silent_since is not None
            and now - n.silent_since >= self._lost_after_s
            and n.dialling.failures >= LOST_AFTER_DIALS
        ]
        for neighbour in lost:
            neighbour.is_lost = True
        if lost:
            self._invalidate_caches()
        return lost

    @property
    def is_full(self) -> bool:
        """True if the network may have members for which the neighbour table has no room."""
        return len(self.neighbours) >= self._max_neighbours

    @property
    def dials_under_way(self) -> int:
        return len(self._dialled)

    def partners(self, task: bytes, *, with_lost: bool = False) -> list[Neighbour]:
        """Return the neighbours that participate in a task, excluding lost ones unless `with_lost`
        is true.

        The list is cached and extended in place when new neighbours appear.
        """
        if (task, with_lost) not in self._partners:
            partners = [
                n
                for n in self.neighbours.values()
                if n.takes_part_in(task) and (with_lost or not n.is_lost)
            ]
            self._partners[task, with_lost] = partners
        return self._partners[task, with_lost]

    def list_participants(self, task: bytes) -> list[PeerId]:
        """Return the ids of the other participants in a task, including lost ones."""
        return [partner.peer for partner in self.partners(task, with_lost=True)]

    def sample(self, peer: PeerId) -> list[bytes]:
        """Return a random sample of live neighbours' signed advertisements, from which `peer` can
        discover other members.
        """
        heard = [
            n
            for n in self.neighbours.values()
            if n.last_heard is not None and n.card and not n.is_lost
        ]
        chosen = self._random.sample(heard, min(SAMPLE, len(heard))) if heard else []
        own = self.neighbours.get(peer)
        if own is not None and own.card and own not in chosen:
            chosen[SAMPLE - 1 :] = [own]
        return [n.card for n in chosen if n.card]

    def count_present(self, task: bytes) -> int:
        """Count the neighbours that take part in a task, are not considered lost and have been
        heard from since startup.
        """
        if task not in self._present:
            self._present[task] = sum(1 for n in self.partners(task) if n.last_heard is not None)
        return self._present[task]

    def is_linked(self, peer: PeerId) -> bool:
        neighbour = self.neighbours.get(peer)
        return neighbour is not None and bool(neighbour.links)

    def has_exchanged(self, peer: PeerId) -> bool:
        neighbour = self.neighbours.get(peer)
        return neighbour is not None and neighbour.exchanges > 0

    def name(self, peer: PeerId) -> str:
        """Return a peer's display name: the owner's label, else its advertised name, else its short
        id.
        """
        if peer == self._me:
            return self._name
        if peer in self.display_names:
            return self.display_names[peer]
        neighbour = self.neighbours.get(peer)
        return (neighbour.name if neighbour else None) or format_short_id(peer)

    def list_names(self, peers: Iterable[PeerId]) -> list[str]:
        """Return the sorted display names of some peers. An absent namesake of this device also
        gets its id, so that it is not taken for this device.
        """
        return sorted(map(self._name_distinctly, peers))

    def _name_distinctly(self, peer: PeerId) -> str:
        name = self.name(peer)
        if peer != self._me and name == self._name and not self.is_linked(peer):
            return f"{name} {format_short_id(peer)}"
        return name

    def describe(
        self, tasks: Mapping[TaskId, str], revoked: Iterable[PeerId]
    ) -> list[NeighbourFields]:
        """Describe all neighbours and revoked peers as JSON values. `tasks` maps known task ids to
        names.
        """
        others = {**self.neighbours, **dict.fromkeys(sorted(revoked))}
        known = [
            self.neighbours.get(peer) or Neighbour(peer) for peer in others if peer != self._me
        ]
        known.sort(key=lambda neighbour: (self.name(neighbour.peer), neighbour.peer))
        return [
            n.describe(self.name(n.peer), tasks, is_revoked=n.peer not in self.neighbours)
            for n in known
        ]

    def next_deadline(
        self, now: float, wanted: Iterable[PeerId] = (), *, only_wanted: bool = False
    ) -> float | None:
        """Return the time of the next possible dial, or None. If `only_wanted` is true, consider
        only the `wanted` peers.
        """
        if only_wanted:
            waits = [
                self._may_dial_at(n)
                for peer in wanted
                if (n := self.neighbours.get(peer)) is not None
            ]
            due = min(waits, default=math.inf)
        else:
            if self._dial_at is None:
                waits = [self._may_dial_at(n) for n in self.neighbours.values()]
                waits += [
                    candidate.dialling.not_before
                    for address, candidate in self._candidates.items()
                    if address not in self._dialled
                ]
                self._dial_at = min(waits, default=math.inf)
            due = self._dial_at
        return max(due, now) if due < math.inf else None

    def _may_dial_at(self, neighbour: Neighbour) -> float:
        """Return the earliest time to dial a neighbour, or infinity if it is directly linked, being
        dialled or has no address.
        """
        if not neighbour.dialable_addresses or neighbour.dialling.is_under_way:
            return math.inf
        if self._next_address(neighbour)[0] in self._dialled:
            return math.inf
        return neighbour.dialling.not_before

    def _invalidate_caches(self) -> None:
        """Clear the caches after the set of neighbours or their tasks changes."""
        self._partners.clear()
        self._present.clear()
        self._dial_at = None

    def _next_address(self, neighbour: Neighbour) -> tuple[Address, PeerId | None]:
        return neighbour.address_book.choose(neighbour.dialable_addresses), neighbour.peer

    def _add(self, peer: PeerId) -> Neighbour:
        self.neighbours[peer], self._furthest = Neighbour(peer), None
        return self.neighbours[peer]

    def _make_room(self, newcomer: PeerId) -> bool:
        """Return True if the neighbour table has room for `newcomer`, evicting an unresponsive or
        XOR-distant peer if necessary.
        """
        if (excess := len(self.neighbours) + 1 - self._max_neighbours) > 0 and self._may_be_silent:
            silent = [n for n in self.neighbours.values() if not n.links and is_unresponsive(n)]
            self._evict(silent, excess)
            self._may_be_silent = len(silent) > excess
        if self.is_full:
            radius = self._get_nearest_radius()
            if self._distance(newcomer) < radius:
                unlinked = [n for n in self.neighbours.values() if not n.links]
                self._evict([n for n in unlinked if self._distance(n.peer) > radius], 1)
        return not self.is_full

    def _distance(self, peer: PeerId) -> int:
        """Return the XOR distance between the first 64 bits of this peer's id and another's."""
        return int.from_bytes(peer[:8], "big") ^ self._place

    def _get_nearest_radius(self) -> int:
        """Return the XOR distance from this peer's id within which its `NEAREST` closest neighbours
        lie.
        """
        if self._furthest is None:
            self._furthest = sorted(map(self._distance, self.neighbours))[:NEAREST][-1]
        return self._furthest

    def _evict(self, idle: list[Neighbour], count: int) -> None:
        """Evict `count` neighbours: unresponsive ones first, then those without exchanges, then the
        least recently heard.
        """
        idle.sort(
            key=lambda n: (not is_unresponsive(n), n.exchanges > 0, n.last_heard or 0.0, n.peer)
        )
        for neighbour in idle[:count]:
            self.forget(neighbour.peer)

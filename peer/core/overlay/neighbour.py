"""The state of one neighbour: its record, its connections and the backoff of dials to it.

The backoff doubles from one second to one minute, with jitter, to avoid a reconnection storm.
`partial_view.py` holds the table of neighbours.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field
from random import Random
from typing import Final

from protocol.light_dataclasses import dataclass
from protocol.membership.identity import PeerId, format_short_id
from protocol.membership.peer_records import PeerRecord, format_address

from ..events import Address, TaskId, is_relayed
from .address_book import AddressBook
from .member_fields import NeighbourFields

MIN_BACKOFF_S: Final = 1.0
MAX_BACKOFF_S: Final = 60.0
"""Bounds on dial backoff in seconds. The maximum also limits the backoff after stalled
exchanges.
"""

LOST_AFTER_DIALS: Final = 3
"""Consecutive failed rounds of dials before a neighbour can count as lost. A single one may fail
while a laptop sleeps.
"""


@dataclass(slots=True)
class DialBackoff:
    """Exponential dial backoff for one address or neighbour."""

    failures: int = 0
    not_before: float = 0.0
    is_under_way: bool = False

    def failed(self, now: float, random: Random) -> None:
        self.is_under_way = False
        self.not_before = now + random.uniform(0.5, 1.0) * min(
            MIN_BACKOFF_S * 2.0**self.failures, MAX_BACKOFF_S
        )
        self.failures = min(self.failures + 1, 16)

    def succeeded(self) -> None:
        self.failures, self.not_before = 0, 0.0

    def is_ready(self, now: float) -> bool:
        return not self.is_under_way and now >= self.not_before


@dataclass(slots=True)
class Neighbour:
    """A peer known from its signed record or from a connection. `links` holds its open
    connections.
    """

    peer: PeerId
    record: PeerRecord | None = None
    former: PeerRecord | None = None
    """The record that `record` replaced."""
    card: bytes | None = None
    greeted_at: float = 0.0
    """Time of the peer's last HELLO."""
    greeted_card: bytes | None = None
    """The value of `card` at that time."""
    address_book: AddressBook = field(default_factory=AddressBook)
    last_heard: float | None = None
    silent_since: float | None = None
    """Time of last contact, or the startup time for a peer last met before startup. None if the
    peer was never met.
    """
    links: list[int] = field(default_factory=list)
    direct_links: set[int] = field(default_factory=set)
    """Open connections that use no relay. While there are none, the peer's direct addresses are
    still dialled.
    """
    forwarded_links: set[int] = field(default_factory=set)
    """Open connections through other members. With only these, brokers are dialled too."""
    dialling: DialBackoff = field(default_factory=DialBackoff)
    exchanges: int = 0
    stalls: int = 0
    """Number of consecutive exchanges that the peer left unfinished."""
    backoff_until: float = 0.0
    is_lost: bool = False
    has_route: bool = False
    """True if a member that forwards reports a connection to the peer."""
    last_route: tuple[PeerId, ...] = ()
    """The forwarders of the latest connection, nearest first. It is empty if that needed none."""
    was_cut: bool = False
    """True if the last connection ended without CLOSE and the peer has not reconnected."""
    last_error: str | None = None
    """Error from the last failed dial since the peer was connected."""
    agent: str | None = None
    """Software name and version from the peer's last HELLO."""
    last_name: str | None = None
    """Name from a record that had expired at startup."""

    @property
    def name(self) -> str | None:
        return self.record.name if self.record else self.last_name

    @property
    def addresses(self) -> list[Address]:
        """All known addresses, the most promising first."""
        return self.address_book.ranked

    @property
    def dialable_addresses(self) -> list[Address]:
        """The addresses at which to try connecting to this neighbour.

        There are none if it is directly connected. If it is connected through a broker, only direct
        addresses are listed.
        """
        if self.direct_links:
            return []
        if self.forwarded_links.issuperset(self.links):
            return self.addresses
        return [a for a in self.addresses if not is_relayed(a[0])]

    def allow_dial(self, now: float) -> None:
        """End the current wait between dials, because there is news of the neighbour."""
        self.dialling.not_before = min(self.dialling.not_before, now)

    def record_failed_dial(self, address: Address, now: float, random: Random) -> None:
        """Go on to the next address at once, or back off if the round has none left."""
        if self.address_book.record_failure(address, self.dialable_addresses):
            self.dialling.is_under_way = False
        else:
            self.dialling.failed(now, random)

    def takes_part_in(self, task: bytes) -> bool:
        return self.record is not None and task in self.record.tasks

    def has_left(self, task: bytes) -> bool:
        """Return True if the neighbour's record shows that it takes no part in a task."""
        return self.record is not None and self.record.excludes(task)

    def describe(
        self, name: str, tasks: Mapping[TaskId, str], *, is_revoked: bool
    ) -> NeighbourFields:
        """Describe the neighbour as JSON values, under its display name. `tasks` maps known task
        ids to names.
        """
        if self.links:
            state = "live"
        elif self.is_lost:
            state = "lost"
        elif is_revoked:
            state = "revoked"
        else:
            state = "quiet"
        task_ids = [TaskId(task) for task in self.record.tasks] if self.record else []
        return {
            "id": self.peer.hex(),
            "short": format_short_id(self.peer),
            "name": name,
            "own_name": self.name,
            "agent": self.agent,
            "trouble": self.last_error if not self.links else None,
            "addresses": [format_address(address) for address in self.addresses],
            "address_sources": {
                format_address(address): list(map(str, self.address_book.get_sources(address)))
                for address in self.addresses
            },
            "state": state,
            "last_heard": self.last_heard,
            "exchanges": self.exchanges,
            "tasks": [tasks[task] for task in task_ids if task in tasks],
        }


def is_unresponsive(neighbour: Neighbour) -> bool:
    """Return True if the neighbour is lost or has failed several consecutive dials, and no other
    member could forward to it.
    """
    if neighbour.has_route:
        return False
    return neighbour.is_lost or neighbour.dialling.failures >= LOST_AFTER_DIALS

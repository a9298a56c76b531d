"""The mDNS service record format and a bounded cache of discovered peers.

mDNS is unauthenticated, so any record may be forged. A forged record costs one dial that fails in
the TLS handshake, and the limits below bound the cost of a flood. This module uses no sockets and
reads no clock.
"""

from __future__ import annotations

import re
import secrets
import string
from collections import Counter, OrderedDict
from dataclasses import dataclass
from typing import TYPE_CHECKING

from protocol.messages import VERSION

if TYPE_CHECKING:
    from ..core.events import Address

SERVICE = "_chinwag._tcp.local."
NAME_ALPHABET = string.ascii_lowercase + string.digits
NAME_LENGTH = 32
"""Characters in an instance name, which give 165 random bits. A DNS label allows 63 bytes."""

MAX_TXT_BYTES = 200
"""Maximum size of an accepted TXT record. Chinwag's has 75 bytes, and RFC 6763 section 6.2
recommends staying within one packet.
"""

MAX_CANDIDATES = 256
"""Maximum cached candidates, four times the connection limit. The least recently seen is evicted
first.
"""

MAX_CANDIDATES_PER_HOST = 16
"""Maximum candidates per IP address. It allows several daemons per computer but stops a forger from
directing all dials at one host.
"""

MAX_OFFERS = MAX_CANDIDATES
"""Maximum candidates offered for dialing per OFFER_INTERVAL_S.

Each IP address gets at most MAX_CANDIDATES_PER_HOST of these offers, so a flood of names for one
host cannot starve the others.
"""

OFFER_INTERVAL_S = 10.0
"""Minimum seconds between offers of the same candidate. Every announcement is sent three times on
every interface.
"""


def generate_instance_name() -> str:
    """Generate a random DNS-SD instance name."""
    return "".join(secrets.choice(NAME_ALPHABET) for _ in range(NAME_LENGTH))


def write_txt(tag: str, instance: str) -> dict[str, str]:
    """Return this peer's mDNS TXT entries: the protocol version, the `tag` that identifies its
    network, and its instance name.
    """
    return {"v": str(VERSION), "n": tag, "i": instance}


def is_matching_txt(text: bytes, tag: str | None, instance: str) -> bool:
    """Return True if a TXT record is well formed and matches the network tag, instance name and
    protocol version. A `tag` of None matches every network.

    `text` is a sequence of length-prefixed strings. Keys are case-insensitive, and the first of any
    duplicates wins (RFC 6763 section 6.4).
    """
    if len(text) > MAX_TXT_BYTES:
        return False
    entries: dict[str, str] = {}
    position = 0
    while position < len(text):
        size = text[position]
        entry = text[position + 1 : position + 1 + size]
        if len(entry) != size:
            return False
        # An unknown key may have any value (RFC 6763 section 6.5).
        key, separator, value = entry.decode("ascii", "replace").partition("=")
        if separator:
            entries.setdefault(key.lower(), value)
        position += 1 + size
    versions = entries.get("v", "").split(",")
    if not all(re.fullmatch("[1-9][0-9]{0,2}", version) for version in versions):
        return False
    if tag is None:
        tag = entries.get("n")
    return str(VERSION) in versions and entries.get("n") == tag and entries.get("i") == instance


def parse_instance_name(name: str) -> str | None:
    """Extract the instance label from a full service name, or return None if it is not a Chinwag
    instance.
    """
    label = name.lower().removesuffix("." + SERVICE)
    return label if re.fullmatch("[a-z0-9]{32}", label) else None


@dataclass(slots=True)
class _Candidate:
    address: Address
    offered: float
    seen: float


class Candidates:
    """An LRU cache of the peers discovered by mDNS, which rate-limits the connection attempts to
    each.
    """

    def __init__(self) -> None:
        self._known: OrderedDict[str, _Candidate] = OrderedDict()
        self._on_host: Counter[str] = Counter()
        self._window = float("-inf")
        self._offers: Counter[str] = Counter()

    def observe(self, instance: str, address: Address, now: float) -> bool:
        """Record that mDNS announced a peer (`instance`) at an address, and return True if a
        connection should be attempted.

        Within the rate limits, a peer is dialed if it is new, has changed its address or has not
        been dialed recently.
        """
        candidate = self._known.get(instance)
        if candidate is not None and candidate.address != address:
            self.forget(instance)
            candidate = None
        if candidate is None:
            if self._on_host[address[0]] >= MAX_CANDIDATES_PER_HOST:
                # The older instances on this host have probably crashed, so evict the oldest.
                self.forget(
                    next(
                        name
                        for name, entry in self._known.items()
                        if entry.address[0] == address[0]
                    )
                )
            elif len(self._known) >= MAX_CANDIDATES:
                self.forget(next(iter(self._known)))
            self._known[instance] = candidate = _Candidate(address, float("-inf"), now)
            self._on_host[address[0]] += 1
        candidate.seen = now
        self._known.move_to_end(instance)
        if now - candidate.offered < OFFER_INTERVAL_S or not self._may_offer(address[0], now):
            return False
        candidate.offered = now
        return True

    def forget(self, instance: str) -> None:
        """Remove a discovered peer from the cache, given its mDNS instance name."""
        entry = self._known.pop(instance, None)
        if entry is not None:
            self._on_host[entry.address[0]] -= 1
            if not self._on_host[entry.address[0]]:
                del self._on_host[entry.address[0]]

    def count_seen_since(self, moment: float) -> int:
        """Count the discovered peers whose latest mDNS announcement arrived after the time
        `moment`.
        """
        return sum(entry.seen > moment for entry in self._known.values())

    def _may_offer(self, host: str, now: float) -> bool:
        if now - self._window >= OFFER_INTERVAL_S:
            self._window = now
            self._offers.clear()
        if self._offers[host] >= MAX_CANDIDATES_PER_HOST or self._offers.total() >= MAX_OFFERS:
            return False
        self._offers[host] += 1
        return True

    @property
    def addresses(self) -> tuple[Address, ...]:
        return tuple(entry.address for entry in self._known.values())

    def __len__(self) -> int:
        return len(self._known)

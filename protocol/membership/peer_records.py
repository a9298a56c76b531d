"""Self-signed peer records, which advertise a peer's addresses and tasks through gossip (SPEC 6.5).

A record with a higher sequence number replaces the previous one, regardless of who forwards it.
Records are only dialing hints; TLS authenticates the peer that answers.
"""

from __future__ import annotations

import ipaddress
import re
from functools import lru_cache
from typing import Any, Final

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from ..forward_compat import decode_known
from ..light_dataclasses import dataclass
from ..messages import DIGEST
from ..signed_envelopes import Signed, open_card, sign_card
from ..wire import U64, Many, OutOfBounds, Structure, Text, UInt, build, decode, wire
from .identity import PeerId

MAX_ADDRESSES: Final = 8
"""Maximum addresses per record. This covers wired, wireless and tunnel interfaces in both IP
families and limits wasted dials.
"""

MAX_TASKS: Final = 32
"""Maximum tasks per record. A device with more lists those with the lowest ids."""

ADDRESS: Final = Text(80)
"""Field type of an address. An IPv6 literal needs 47 bytes, and LAN host names do not exceed 74."""

RECORD_CACHE_SIZE: Final = 2048
"""Number of verified records to cache, about 3 MiB. Every neighbour forwards the same records, and
verification takes 0.1 ms.
"""

ADDRESS_CACHE_SIZE: Final = 2048
"""Number of parsed addresses to cache, about 0.5 MiB. Addresses are parsed when a record is
validated and again when it is stored.
"""

SCHEME_ADDRESS: Final = re.compile(r"[a-z][a-z0-9+.-]*://.+")
"""Pattern for "scheme://..." addresses, which newer versions may use instead of a host and port."""

RECORD: Final = "record"

IPAddress = ipaddress.IPv4Address | ipaddress.IPv6Address


class BadAddress(OutOfBounds):
    """An address is malformed or cannot be dialed. The message describes the expected format."""


@dataclass(frozen=True, slots=True)
class PeerRecord(Structure):
    """A peer's advertisement of its name, addresses and the ids of the tasks in which it
    participates.

    `addresses` are in the canonical form of `format_address`. The record is discarded at `expires`,
    a Unix time in seconds.
    """

    sequence: int = wire(UInt(0, U64))
    name: str = wire(Text(64))
    addresses: tuple[str, ...] = wire(Many(ADDRESS, MAX_ADDRESSES))
    tasks: tuple[bytes, ...] = wire(Many(DIGEST, MAX_TASKS))
    expires: int = wire(UInt(0, 2**40))

    def is_too_full_for(self, task: bytes) -> bool:
        """Return True if the record cannot tell whether its peer takes part in a task."""
        return len(self.tasks) == MAX_TASKS and task > max(self.tasks)

    def excludes(self, task: bytes) -> bool:
        """Return True if the record shows that its peer takes no part in a task."""
        return task not in self.tasks and not self.is_too_full_for(task)

    def validate(self) -> None:
        for text in self.addresses:
            if format_address(parse_address(text)) != text:
                raise BadAddress(f"{text}: the address is not in canonical form")
            if "%" in text:
                raise BadAddress(f"{text}: other devices cannot use an IPv6 zone (after %)")


def sign_record(record: PeerRecord, key: Ed25519PrivateKey) -> bytes:
    """Sign a peer's advertisement of its name, addresses and tasks, and return the signed document
    as bytes.
    """
    return sign_card(RECORD, record.encode(), key)


@lru_cache(RECORD_CACHE_SIZE)
def open_record(card: bytes) -> tuple[PeerId, PeerRecord]:
    """Verify a signed peer record and return its signer and contents, omitting addresses with
    unknown schemes.

    Raises BadSignature or another WireError.
    """
    peer, body = open_card(RECORD, card)
    fields = decode_known(PeerRecord, body).fields
    drop_unknown_schemes(fields)
    return peer, build(PeerRecord, fields)


def drop_unknown_schemes(fields: dict[str, Any]) -> bool:
    """Remove addresses of the form "scheme://…", which this version cannot dial, from a decoded
    peer record in place.

    Return True if any were removed.
    """
    addresses = fields.get("addresses", [])
    known = [text for text in addresses if not SCHEME_ADDRESS.fullmatch(text)]
    if len(known) == len(addresses):
        return False
    fields["addresses"] = known
    return True


def is_newer(card: bytes, known: bytes) -> bool:
    """Return True if a peer's signed address advertisement `card` is newer than the stored one,
    `known`. Both must be valid.

    The higher sequence number wins. Ties, which can follow a restore from backup, are broken by
    comparing the contents.
    """
    new, old = open_record(card)[1].sequence, open_record(known)[1].sequence
    return new > old or (new == old and decode(Signed, card).body > decode(Signed, known).body)


@lru_cache(ADDRESS_CACHE_SIZE)
def parse_address(text: str, default_port: int | None = None) -> tuple[str, int]:
    """Parse "host:port", "1.2.3.4:port" or "[v6]:port" into a host and port. The port is optional
    if `default_port` is given.

    IP literals are canonicalized and names are lowercased. Raises BadAddress for malformed text,
    port 0, and multicast, broadcast or unspecified addresses.
    """
    bracketed = re.fullmatch(r"\[([^\[\]]+)\](?::([0-9]{1,5}))?", text, re.ASCII)
    plain = re.fullmatch(r"([^\[\]:]+)(?::([0-9]{1,5}))?", text, re.ASCII)
    if bracketed:
        host, port = _parse_ip_literal(bracketed[1], text), bracketed[2]
        if ":" not in bracketed[1]:
            raise BadAddress(f"{text!r}: brackets are only allowed around IPv6 addresses")
    elif plain:
        host, port = _parse_host(plain[1], text), plain[2]
    elif default_port is not None and text.count(":") > 1:
        host, port = _parse_ip_literal(text, text), None
    else:
        raise BadAddress(
            f"{text!r}: an address looks like 192.168.1.7:8786, [fd00::7]:8786 or host.local:8786"
        )
    number = default_port if port is None else int(port)
    if number is None:
        raise BadAddress(f"{text!r}: the port is missing, as in {text}:8786")
    if not 1 <= number <= 65_535 or (port or "").startswith("0"):
        raise BadAddress(f"{text!r}: a port is a number from 1 to 65535")
    return host, number


def format_address(address: tuple[str, int]) -> str:
    """Format an address as "host:port", with IPv6 hosts in brackets. A "scheme://..." address is
    returned unchanged.
    """
    host, port = address
    if "://" in host:
        return host
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


@lru_cache(1024)
def select_advertised_addresses(addresses: tuple[tuple[str, int], ...]) -> tuple[str, ...]:
    """Return up to eight unique, canonical addresses to advertise in a record or an invite.

    Scoped IPv6 addresses are omitted, because the zone names a local interface and neighbours on
    that link use mDNS instead.
    """
    selected = []
    for address in addresses:
        try:
            text = format_address(parse_address(format_address(address)))
        except BadAddress:
            continue
        if "%" not in text and text not in selected and len(text) <= ADDRESS.high:
            selected.append(text)
    return tuple(selected[:MAX_ADDRESSES])


def _parse_host(host: str, text: str) -> str:
    labels = host.lower().removesuffix(".").split(".")
    # A name that ends in a number must be a valid IPv4 literal, because resolvers treat "127.1" and
    # "0x7f.1" as addresses.
    if re.fullmatch(r"0x[0-9a-f]*|[0-9]+", labels[-1]):
        return _parse_ip_literal(host, text)
    if len(host) > 253 or not all(
        re.fullmatch(r"[a-z0-9_]([a-z0-9_-]{0,61}[a-z0-9_])?", label) for label in labels
    ):
        raise BadAddress(f"{text!r}: invalid host name")
    return ".".join(labels)


def _parse_ip_literal(host: str, text: str) -> str:
    try:
        ip: IPAddress = ipaddress.ip_address(host)
    except ValueError:
        raise BadAddress(f"{text!r}: not an IP address") from None
    if isinstance(ip, ipaddress.IPv6Address):
        if ip.scope_id is not None and not re.fullmatch(r"[A-Za-z0-9._-]{1,32}", ip.scope_id):
            raise BadAddress(f"{text!r}: invalid interface name")
        ip = ip.ipv4_mapped or ip
    if ip.is_multicast or ip.is_unspecified or ip == ipaddress.IPv4Address("255.255.255.255"):
        raise BadAddress(f"{text!r}: not a unicast address")
    return str(ip)

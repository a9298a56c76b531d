"""Cases for announced addresses, mDNS discovery and redialling (SPEC 3.9, 6.5.1)."""

from __future__ import annotations

import socket
import ssl
from collections.abc import Sequence
from contextlib import suppress
from itertools import pairwise
from typing import Final

from zeroconf import ServiceInfo

from protocol.membership.identity import Identity, MemberCertificate
from protocol.messages import Hello, Records

from ..case import Role, case
from ..peer_test_harness import Trial, Wire
from ..transports import (
    ListeningConnector,
    Mdns,
    Socket,
    TcpConnector,
    get_peer_certificate,
    make_tls_context,
)
from ..verdicts import Failed, Unclean, Unimplemented
from .peer_records import receive_target_record
from .tls import require_tcp

RECORDS: Final = "records"

MAX_TXT_BYTES: Final = 200

DISCOVERY_TIMEOUT_S: Final = 5.0
"""Timeout for discovering the target by mDNS."""

DIALS: Final = 5
"""Number of failed dials to observe. With backoff doubling from about 1 s, they take about 15 s."""


def discover_target(t: Trial) -> tuple[Mdns, ServiceInfo]:
    """Find the tested peer by mDNS, and return the mDNS client with the peer's announcement."""
    if not isinstance(t.connector, TcpConnector):
        raise Unimplemented("this transport does not support mDNS")
    lan = Mdns.towards(t.connector)
    found = lan.discover(t.kit.founder.tag, t.connector.port, max(DISCOVERY_TIMEOUT_S, t.timeout_s))
    if found is None:
        raise Unimplemented("the target does not announce itself by mDNS where the kit reaches it")
    return lan, found


def expect_reachable(t: Trial, addresses: Sequence[str], source: str) -> None:
    """Check that the tested peer answers at one of the addresses that it has announced."""
    for address in addresses:
        host, _, port = address.rpartition(":")
        with suppress(Unclean):
            wire = t.attach(TcpConnector(host.strip("[]"), int(port)).open(t.borrow_member()))
            leaf = get_peer_certificate(wire.link)
            if leaf is not None and MemberCertificate.from_der(leaf).peer == t.kit.target.peer:
                return
    actual = require_tcp(t)
    raise Failed(
        f"{source} gives {', '.join(addresses) or 'no address'}, but the target listens at {actual.host}:{actual.port}"
    )


@case(
    "3.9.1", "the target is reached at the address that it announces", profile=RECORDS, is_slow=True
)
def announced_address(t: Trial) -> None:
    _, info = discover_target(t)
    addresses = [f"{host}:{info.port}" for host in info.parsed_scoped_addresses()]
    expect_reachable(t, addresses, "the mDNS announcement")


@case("6.5.1", "the target is reached at an address of its record", profile=RECORDS)
def recorded_address(t: Trial) -> None:
    require_tcp(t)
    addresses = receive_target_record(t.handshake(), t).addresses
    if addresses:  # A peer that only dials lists none.
        expect_reachable(t, addresses, "the target's record")


@case("3.9.2", "the target's mDNS TXT record is valid", profile=RECORDS, is_slow=True)
def txt_record(t: Trial) -> None:
    _, info = discover_target(t)
    name = info.get_name()
    text = bytes(info.text)
    properties: dict[str, str] = {}
    rest = text
    while rest:
        entry, rest = rest[1 : 1 + rest[0]].decode(errors="replace"), rest[1 + rest[0] :]
        properties[entry.partition("=")[0]] = entry.partition("=")[2]
    if len(text) > MAX_TXT_BYTES:
        raise Failed(f"the TXT record has {len(text)} bytes")
    if "1" not in properties.get("v", "").split(","):
        raise Failed(f"v is {properties.get('v')!r}, without version 1")
    for key, wanted in {"n": t.kit.founder.tag, "i": name}.items():
        if properties.get(key) != wanted:
            raise Failed(f"{key} is {properties.get(key)!r}, not {wanted!r}")


@case(
    "3.9.2",
    "neighbours with a wrong network, version or name are not dialled",
    profile=RECORDS,
    is_slow=True,
)
def dial_filter(t: Trial) -> None:
    lan, _ = discover_target(t)
    tag = t.kit.founder.tag
    texts = [
        {"v": "1", "n": tag},
        {"v": "1", "n": "0" * len(tag)},
        {"v": "2,9", "n": tag},
        {"v": "1", "n": tag, "i": "x" * 32},
    ]
    right, *wrong = lan.advertise_and_watch(texts, 15.0)
    if not right:
        raise Failed("a neighbour that announces itself is not dialled")
    if any(wrong):
        raise Failed("the target dialled a neighbour that it must ignore")


def require_listening(t: Trial) -> ListeningConnector:
    if not isinstance(t.connector, ListeningConnector):
        raise Unimplemented("the target does not dial the kit")
    return t.connector


def expect_dial(t: Trial, listener: socket.socket, member: Identity, what: str) -> Wire:
    """Wait until the tested peer dials `listener`, and complete the handshake as `member`."""
    tls = make_tls_context(member, ssl.PROTOCOL_TLS_SERVER)
    try:
        wire = t.attach(require_listening(t).accept_tls(listener, tls))
    except Unclean as error:
        raise Failed(f"{what}: {error}") from None
    wire.send_messages(t.kit.hello())
    wire.expect(Hello)
    wire.expect_alive()
    return wire


@case("3.9.3", "the target dials again after a connection is cut", role=Role.DIALER)
def redial(t: Trial) -> None:
    member = t.kit.new_member()
    with require_listening(t).listeners.pop(0) as listener:
        expect_dial(t, listener, member, "at first").link.close()
        expect_dial(t, listener, member, "after the connection was cut")


@case("3.9.3", "the target dials a member that it knows only from a record", role=Role.DIALER)
def dial_from_record(t: Trial) -> None:
    member = t.kit.new_member()
    with require_listening(t).listeners.pop(0) as known:
        wire = expect_dial(t, known, t.kit.new_member(), "at first")
    assert isinstance(wire.link, Socket)
    host = wire.link.socket.getsockname()[0]
    with socket.create_server((host, 0)) as listener:
        address = f"{host}:{listener.getsockname()[1]}"
        wire.send_messages(Records(cards=(t.kit.record(member, addresses=(address,)),)))
        expect_dial(t, listener, member, f"after a record with the address {address}")


@case("3.9.3", "the target backs off after failed dials", role=Role.DIALER)
def dial_backoff(t: Trial) -> None:
    times = require_listening(t).record_failed_dials(DIALS)
    delays = [after - before for before, after in pairwise(times)]
    if delays[-1] < 2 * delays[0]:
        raise Failed(
            "between its dials it waited " + ", ".join(f"{gap:.1f}" for gap in delays) + " s"
        )

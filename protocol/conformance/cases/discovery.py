"""Cases for announced addresses, mDNS discovery and redialling (SPEC 3.9, 6.5.1)."""

from __future__ import annotations

import re
import select
import socket
import ssl
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from dataclasses import replace
from itertools import pairwise
from random import Random
from typing import Final

from zeroconf import ServiceInfo

from protocol.membership.identity import Identity, MemberCertificate
from protocol.membership.joining import invite_link, read_link
from protocol.messages import Close, CloseCode, Hello, Ping, Pong, Records, Revocation

from ..case import Level, Role, case
from ..live_network import LiveNetwork, wait_until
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
from .dissemination import expect_forwarded, revoke_by_root
from .joiner import joiner_case, start_joiner
from .peer_records import receive_target_record
from .restarts.fixtures import restart_case, restart_target
from .tls import require_tcp

RECORDS: Final = "records"

MAX_TXT_BYTES: Final = 200

Text = dict[bytes, bytes | None]
"""The entries of a TXT record. An entry without `=` has the value None."""

DISCOVERY_TIMEOUT_S: Final = 5.0
"""Timeout for discovering the target by mDNS."""

DIAL_PATIENCE_S: Final = 15.0
"""Time allowed for dialling a neighbour that has announced itself."""

MAX_WAITS: Final = 16
MIN_GROWTH: Final = 3.0
LONG_WAIT_RANGE_S: Final = (1.0, 30.0)
"""The least backoff that SPEC 3.9.3 permits: within so many waits, one is so many times the first,
clamped to this range.
"""


OUTAGE_S: Final = 45.0
"""Time for which an address stays unreachable, about as long as a neighbour takes to reboot."""

MAX_REDIAL_S: Final = 90.0
"""The longest wait between two dials: the 60 s of SPEC 3.9.3, and half of that for jitter."""


def discover_target(t: Trial) -> tuple[Mdns, ServiceInfo]:
    """Find the tested peer by mDNS, and return the mDNS client with the peer's announcement."""
    connector = t.connector
    if isinstance(connector, LiveNetwork):
        connector = TcpConnector(connector.target.host, connector.target.port)
    if not isinstance(connector, TcpConnector):
        raise Unimplemented("this transport does not support mDNS")
    lan = Mdns.towards(connector)
    found = lan.discover(t.kit.founder.tag, connector.port, max(DISCOVERY_TIMEOUT_S, t.timeout_s))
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


@restart_case(
    "3.9.1", "the mDNS instance name is random, and new after a restart", level=Level.SHOULD
)
def instance_name(t: Trial) -> None:
    before = discover_target(t)[1].get_name()
    restart_target(t)
    after = discover_target(t)[1].get_name()
    if before == after or not re.fullmatch("[a-z0-9]{32}", after):
        raise Failed(f"the names are {before} and {after}, not two of 32 letters and digits")


@case(
    "3.9.1",
    "beside daemons: a daemon that knows no address meets the target by mDNS",
    profile="network",
    role=Role.PARTICIPANT,
)
def meets_daemon(t: Trial) -> None:
    assert isinstance(t.connector, LiveNetwork)
    discover_target(t)
    newcomer = t.connector.launch_newcomer(t.kit.inviter(t.kit.fresh_name()))

    def check() -> None:
        if not any(member["is_online"] for member in newcomer.status()["members"]):
            raise Failed("the daemon is connected to nobody")

    wait_until(check, "the target and a daemon to find each other")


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
    tag = t.kit.founder.tag.encode()
    changes: list[Text] = [
        {b"n": b"0" * len(tag)},
        {b"n": tag[:-1]},
        {b"n": tag + b"\xff"},
        {b"n": None},
        {b"v": b"2,9"},
        {b"v": b"11,21"},
        {b"v": b""},
        {b"i": b"x" * 32},
        {b"i": b""},
    ]
    valid: Text = {b"v": b"1", b"n": tag}
    check_dials(t, [valid], [{b"v": b"1"}, {b"n": tag}, *(valid | each for each in changes)])


@case(
    "3.9.2",
    "a neighbour is dialled whatever its other TXT entries and versions are",
    profile=RECORDS,
    is_last=True,
)
def other_entries(t: Trial) -> None:
    tag = t.kit.founder.tag.encode()
    valid: Text = {b"v": b"1", b"n": tag}
    # The required entries take 58 bytes, and the key and length of the filler three.
    filler = Random(t.seed).randbytes(MAX_TXT_BYTES - 58 - 3)
    texts: list[Text] = [
        valid | {b"x": b"\xde\xad\xbe\xef", b"\xff\x00": b"=\x00=", b"flag": None, b"empty": b""},
        {b"x": filler} | valid,
        {b"nn": b"0", b"x": b"v=2", b"n": tag, b"v": b"255,1,2"},
    ]
    check_dials(t, texts, [])


def check_dials(t: Trial, valid: Sequence[Text], invalid: Sequence[Text]) -> None:
    """Announce a neighbour for each TXT record, and check that only the valid ones are dialled."""
    lan, _ = discover_target(t)
    texts = [*valid, *invalid]
    dials = lan.advertise_and_watch(texts, len(valid), DIAL_PATIENCE_S)
    for text, is_dialled in zip(texts, dials, strict=True):
        if is_dialled != (text in valid):
            verb = "ignore" if is_dialled else "dial"
            raise Failed(f"the target must {verb} a neighbour with the TXT entries {text}")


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
        wire = expect_dial(t, listener, member, "after the connection was cut")
        wire.send_messages(Close(code=int(CloseCode.SHUTDOWN)))
        wire.link.close()
        expect_dial(t, listener, member, "after the listener had shut down")


def list_hosts(wire: Wire) -> list[str]:
    """Return three hosts at which the tested peer reaches the kit. On the same computer, they are
    an IPv4 address, an IPv6 address if there is one, and a name.
    """
    assert isinstance(wire.link, Socket)
    host = wire.link.socket.getsockname()[0]
    if host != "127.0.0.1":
        return [host] * 3
    with suppress(OSError), socket.create_server(("::1", 0), family=socket.AF_INET6):
        return [host, "[::1]", "localhost"]
    return [host, host, "localhost"]


def expect_dial_from_record(
    t: Trial, wire: Wire, member: Identity, position: int, sequence: int = 1
) -> Wire:
    """Send a record with three new addresses, of which only that at `position` answers."""
    with ExitStack() as stack:
        listeners = []
        addresses = []
        for host in list_hosts(wire):
            family = socket.AF_INET6 if ":" in host else socket.AF_INET
            listener = stack.enter_context(socket.socket(family))
            listener.bind((host.strip("[]"), 0))
            listeners.append(listener)
            addresses.append(f"{host}:{listener.getsockname()[1]}")
        listeners[position].listen()
        record = t.kit.record(member, addresses=tuple(addresses), sequence=sequence)
        wire.send_messages(Records(cards=(record,)))
        what = f"of the addresses {', '.join(addresses)} in a member's record, only {addresses[position]} answers"
        if sequence > 1 and position == 0:
            what = "the target dialled the address in a member's first record, but a newer record names another port of the same host"
        return expect_dial(t, listeners[position], member, what)


@case("3.9.3", "the target dials a member that it knows only from a record", role=Role.DIALER)
def dial_from_record(t: Trial) -> None:
    member = t.kit.new_member()
    with require_listening(t).listeners.pop(0) as known:
        wire = expect_dial(t, known, t.kit.new_member(), "at first")
    # The first move changes only the port, so that a failure there has a single cause.
    for sequence, position in enumerate((0, 0, 1, 2), 1):
        expect_dial_from_record(t, wire, member, position, sequence).link.close()


@case(
    "6.6.9",
    "a revocation is forwarded and applied on connections that the target dialled",
    role=Role.DIALER,
)
def dialled_peer_revoked(t: Trial) -> None:
    member = t.kit.new_member()
    with require_listening(t).listeners.pop(0) as listener:
        revoked = expect_dial(t, listener, member, "at first")
        observer = expect_dial_from_record(t, revoked, t.kit.new_member(), 0)
        card = revoke_by_root(t, member.peer)
        revoked.expect_rejection(Revocation(card=card), CloseCode.REVOKED)
        expect_forwarded(observer, card)
        # The target cannot know who answers at its owner's address, so it may dial once more.
        connector = ListeningConnector([listener], DISCOVERY_TIMEOUT_S)
        with suppress(Unclean):
            wire = t.attach(connector.open(member))
            wire.send_messages(t.kit.hello(), Ping())
            while (message := wire.next()) is not None:
                if isinstance(message, Pong):
                    raise Failed("the target has dialled a revoked peer and keeps the connection")


@case("3.9.3", "the target backs off after failed dials", role=Role.DIALER)
def dial_backoff(t: Trial) -> None:
    connector = require_listening(t)
    shortest_s, longest_s = LONG_WAIT_RANGE_S
    with connector.listeners.pop(0) as listener:
        times = [connector.drop_dial(listener)]
        for _ in range(MAX_WAITS):
            times.append(connector.drop_dial(listener))
            waits = [after - before for before, after in pairwise(times)]
            goal_s = min(max(MIN_GROWTH * waits[0], shortest_s), longest_s)
            if waits[-1] >= goal_s:
                return
    listed = ", ".join(f"{wait:.1f}" for wait in waits)
    raise Failed(f"the target waited {listed} s between dials; one wait must reach {goal_s:.1f} s")


@case("3.9.3", "the target keeps dialling an address that fails", role=Role.DIALER, is_slow=True)
def dial_persistence(t: Trial) -> None:
    connector = require_listening(t)
    with connector.listeners.pop(0) as listener:
        times = [connector.drop_dial(listener)]
        while (elapsed_s := times[-1] - times[0]) < OUTAGE_S:
            if not select.select([listener], [], [], MAX_REDIAL_S)[0]:
                raise Failed(
                    f"the target gave an address up after {len(times)} failed dials in {elapsed_s:.0f} s: none followed for {MAX_REDIAL_S:g} s"
                )
            times.append(connector.drop_dial(listener))


@joiner_case("3.9.3", "a joiner tries each address of the invite")
def several_addresses(t: Trial) -> None:
    def add_closed_ports(link: str) -> str:
        invite = read_link(link)
        host = invite.addresses[0].rpartition(":")[0]
        first, last = (f"{host}:{each.getsockname()[1]}" for each in (before, after))
        addresses = (first, *invite.addresses, last)
        return invite_link(replace(invite, addresses=addresses))

    # A socket that is bound but does not listen refuses connections.
    with socket.socket() as before, socket.socket() as after:
        before.bind(("", 0))
        after.bind(("", 0))
        start_joiner(t, add_closed_ports).receive_join()

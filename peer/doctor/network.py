"""The probes and checks of this device's interfaces, port and multicast.

The daemon checks its interfaces at the start, and should not hold the other checks in memory.
"""

from __future__ import annotations

import errno
import json
import os
import secrets
import socket
import sys
import time
from collections.abc import Sequence
from contextlib import closing

from ..discovery.interfaces import (
    MULTICAST_GROUP,
    InterfaceChoice,
    list_skipped_bridges,
)
from .check_result import Check

MDNS_PORT = 5353

MULTICAST_TIMEOUT_S = 1.0
"""Timeout for a multicast packet to loop back to its sender, which normally takes 0.1 ms."""


def try_port(port: int) -> OSError | None:
    """Listen briefly on a TCP port and return the error, or None on success."""
    try:
        with socket.socket(socket.AF_INET, socket.SOCK_STREAM) as probe:
            if os.name == "posix":
                # Match the daemon, so that its connections in TIME_WAIT are not mistaken for
                # another program.
                probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            probe.bind(("", port))
            probe.listen(1)
    except OSError as error:
        return error
    return None


def probe_multicast(address: str) -> OSError | None:
    """Test multicast loopback on the interface with this IPv4 address and return the error, or None
    on success.

    The probe is an mDNS query for a random name, so no other device responds.
    """
    token = secrets.token_hex(16).encode()
    name = b"".join(
        bytes([len(label)]) + label for label in (token, b"_chinwag", b"_tcp", b"local", b"")
    )
    query = bytes([0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0]) + name + bytes([0, 16, 0, 1])
    try:
        with (
            closing(socket.socket(socket.AF_INET, socket.SOCK_DGRAM)) as receiver,
            closing(socket.socket(socket.AF_INET, socket.SOCK_DGRAM)) as sender,
        ):
            receiver.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            if hasattr(socket, "SO_REUSEPORT"):
                receiver.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
            receiver.bind(("", MDNS_PORT))
            group = socket.inet_aton(MULTICAST_GROUP) + socket.inet_aton(address)
            receiver.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, group)
            sender.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_IF, socket.inet_aton(address))
            sender.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_LOOP, 1)
            sender.sendto(query, (MULTICAST_GROUP, MDNS_PORT))
            deadline = time.monotonic() + MULTICAST_TIMEOUT_S
            while (remaining_s := deadline - time.monotonic()) > 0:
                receiver.settimeout(remaining_s)
                if token in receiver.recv(9000):
                    return None
    except TimeoutError:
        pass
    except OSError as error:
        return error
    return TimeoutError("the test packet was not received")


def check_interfaces(choices: Sequence[InterfaceChoice], missing: Sequence[str]) -> list[Check]:
    """Return diagnostic results that explain why each network interface is or is not used for peer
    discovery.

    A check fails if a configured interface does not exist (`missing`) or if no network is usable.
    """
    checks = []
    for choice in choices:
        networks = ", ".join(
            str(network) for network in choice.networks or choice.interface.networks
        )
        if choice.interface.title == choice.interface.name:
            title = ""
        else:
            title = f" ({choice.interface.title})"
        checks.append(
            Check(f"interface {choice.interface.name}{title}", True, f"{networks}: {choice.why}.")
        )
    fix = 'set interfaces = "auto" under [peer] in config.toml'
    checks += [
        Check(
            f"interface {name}",
            False,
            f"The configuration names {name}, which this device does not have.",
            fix,
        )
        for name in missing
    ]
    has_tunnel = any(choice.reachable_networks and not choice.is_used for choice in choices)
    if (excluded := list_skipped_bridges(choices)) and not has_tunnel:
        message = f"Only this computer is searched. Left out as a bridge for containers or virtual machines: {', '.join(excluded)}."
        remedy = f"connect to a network, or use the bridge: set interfaces = {json.dumps(excluded[:1])} under [peer] in config.toml"
        checks.append(Check("interfaces", False, message, remedy))
    if not any(choice.is_used for choice in choices):
        checks.append(
            Check(
                "interfaces",
                False,
                "No interface is in use, so no neighbour can be found.",
                "connect this device to a network",
            )
        )
    return checks


def check_port(port: int, error: OSError | None, daemon: int | None) -> Check:
    """Report whether the peer's TCP port is free or held by its own daemon, given the outcome of an
    attempt to listen on it.
    """
    if port == 0:
        return Check(
            "port",
            True,
            "A free TCP port is chosen at each start, so this device has no stable address.",
        )
    if error is None:
        if daemon is not None:
            return Check(
                "port",
                False,
                f"The daemon runs (process {daemon}) but does not hold TCP port {port}.",
                "chinwag stop, then chinwag start",
            )
        return Check("port", True, f"TCP port {port} is free.")
    if daemon is not None:
        return Check(
            "port", True, f"TCP port {port} is held by this peer's daemon (process {daemon})."
        )
    remedy = "set port = 0 under [peer] in config.toml, to use any free port"
    if isinstance(error, PermissionError):
        return Check("port", False, f"TCP port {port} may not be used by this user.", remedy)
    return Check(
        "port", False, f"TCP port {port} is held by another program ({error.strerror}).", remedy
    )


def check_multicast(
    address: str, error: OSError | None, port: int, platform: str = sys.platform
) -> Check:
    """Convert the outcome of a multicast loopback test on the interface with `address` to a
    diagnostic result.

    `error` is None on success.
    """
    name = f"multicast {address}"
    if error is None:
        return Check(name, True, f"Multicast loopback on {MULTICAST_GROUP} works.")
    reason = error.strerror or str(error)
    if error.errno in (errno.EADDRINUSE, errno.EACCES):
        commands = {
            "win32": "netstat -ano -p udp | findstr :5353",
            "darwin": f"sudo lsof -nP -iUDP:{MDNS_PORT}",
        }
        return Check(
            name,
            False,
            f"UDP port {MDNS_PORT} cannot be shared ({reason}).",
            commands.get(platform, f"sudo ss -ulpn sport = :{MDNS_PORT}"),
        )
    if platform == "darwin" and error.errno == errno.EHOSTUNREACH:
        message = f"macOS may be denying access to the local network ({reason})."
        return Check(
            name,
            False,
            message,
            "allow Python or your terminal under System Settings > Privacy & Security > Local Network",
        )
    # Static addresses can fully replace mDNS, so this advice always works.
    return Check(
        name,
        False,
        f"Multicast does not work here ({reason}); use static addresses.",
        f'on the other devices: static = ["{address}:{port}"]',
    )

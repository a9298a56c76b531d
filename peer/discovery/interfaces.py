"""Selection of the network interfaces and addresses used for mDNS discovery.

Not every interface leads to other peers. A container bridge has the same address on every computer,
so dialing it reaches the local host. A tunnel carries no multicast, but its address is advertised
in records and invites. Each decision includes a reason that `chinwag doctor` displays.

Interface names are only a heuristic, because routers (`br-lan`) and virtual machine hosts attach
their LAN to a bridge. A bridge that holds the default route is therefore used regardless of its
name.

`read_interfaces`, `read_choices` and `check_multicast_join` query the operating system. The other
public functions are pure.
"""

from __future__ import annotations

import ipaddress
import re
import socket
import struct
import sys
from collections.abc import Iterable, Sequence
from typing import Literal

import ifaddr

from protocol.light_dataclasses import dataclass

IPAddress = ipaddress.IPv4Address | ipaddress.IPv6Address
IPNetwork = ipaddress.IPv4Interface | ipaddress.IPv6Interface
InterfaceSetting = Literal["auto"] | Sequence[str]
"""The configured interfaces: "auto", or a sequence of interface names and IP addresses."""

MULTICAST_GROUP = "224.0.0.251"
"""The IPv4 multicast address of mDNS (RFC 6762 section 3)."""

MAX_ADDRESSES = 8
"""Maximum advertised addresses, as in a peer record.

Few computers have eight networks, but many have dozens of temporary IPv6 addresses.
"""

ROUTE_PROBE_ADDRESSES = ("203.0.113.1", "2001:db8::1")
"""Reserved documentation addresses (RFC 5737, RFC 3849). A route lookup for them gives the local
address on the default route.
"""

VIRTUAL = re.compile(
    r"docker|br-[0-9a-f]{12}$|virbr|veth|vnet|lxc|lxd|incus|podman|cni|flannel|cali|kube|vmnet|vboxnet|bridge\d|anpi|hyper-v|vmware|virtualbox",
    re.IGNORECASE,
)
"""Pattern for container and virtual machine bridges.

It matches names on Linux (Docker uses `br-` and twelve hexadecimal digits) and macOS (`bridge100`),
and adapter descriptions on Windows.
"""

TUNNEL = re.compile(
    r"tun|tap|utun|wg|ppp|tailscale|ipsec|gpd|nordlynx|awdl|llw|wireguard|openvpn", re.IGNORECASE
)
"""Pattern for tunnel interface names. It includes Apple's device-to-device links `awdl` and `llw`,
which have only link-local addresses and are therefore not advertised either.
"""

SIOCGIFFLAGS = 0x8913
IFF_RUNNING = 0x40
"""The Linux request for an interface's flags, and the flag of a working link (netdevice(7))."""

TUNNEL_REASON = "a tunnel: multicast does not pass, but invites and records include its address"
LOOPBACK_ONLY_REASON = "no other interface is in use, so only this computer is searched"
BRIDGE_REASON = (
    "a bridge for containers or virtual machines: its addresses repeat on every computer"
)


@dataclass(frozen=True, slots=True)
class Interface:
    """A network interface and its addresses, as reported by the operating system.

    `title` is the user-visible name, such as "Wi-Fi". `kind` is the Windows adapter description,
    such as "Hyper-V Virtual Ethernet Adapter". `has_default_route` is True if outgoing traffic uses
    this interface by default. `is_up` is False if it is switched off or its cable is unplugged.
    """

    name: str
    title: str
    index: int
    networks: tuple[IPNetwork, ...]
    kind: str = ""
    has_default_route: bool = False
    is_up: bool = True


@dataclass(frozen=True, slots=True)
class InterfaceChoice:
    """The addresses of an interface that discovery uses (none if it is skipped), with a user-facing
    reason.
    """

    interface: Interface
    networks: tuple[IPNetwork, ...]
    why: str

    @property
    def is_used(self) -> bool:
        return bool(self.networks)

    @property
    def reachable_networks(self) -> tuple[IPNetwork, ...]:
        """The addresses of the interface at which other devices may reach this one."""
        if self.why == TUNNEL_REASON:
            return tuple(
                network for network in self.interface.networks if not network.is_link_local
            )
        return self.networks


def read_interfaces() -> list[Interface]:
    """List the interfaces that have an address, in the operating system's order."""
    found = []
    route_addresses = _find_default_route_addresses()
    for adapter in ifaddr.get_adapters():
        networks: list[IPNetwork] = []
        for ip in adapter.ips:
            # IPv6 comes as (address, flow, zone); the zone is the interface itself.
            text = ip.ip if isinstance(ip.ip, str) else ip.ip[0].partition("%")[0]
            networks.append(ipaddress.ip_interface(f"{text}/{ip.network_prefix}"))
        if networks:
            if isinstance(adapter.name, bytes):
                name = adapter.name.decode(errors="replace")
            else:
                name = adapter.name
            has_default_route = any(str(network.ip) in route_addresses for network in networks)
            # ifaddr stores the Windows display name on each address, not on the adapter.
            found.append(
                Interface(
                    name,
                    adapter.ips[0].nice_name,
                    adapter.index or 0,
                    tuple(networks),
                    adapter.nice_name,
                    has_default_route,
                    _is_up(name),
                )
            )
    return found


def read_choices(configured: InterfaceSetting) -> list[InterfaceChoice]:
    """Read the interfaces and choose among them. Return [] if the system cannot list them."""
    try:
        return choose_interfaces(read_interfaces(), configured)
    except OSError:
        return []


def _is_up(name: str) -> bool:
    """Return False if Linux reports that an interface has no link. Unlike other systems, Linux
    keeps the addresses of such an interface.
    """
    if sys.platform != "linux":
        return True
    import fcntl

    try:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
            reply = fcntl.ioctl(probe, SIOCGIFFLAGS, struct.pack("16s24x", name.encode()))
    except OSError:
        return True
    return bool(struct.unpack_from("16xH", reply)[0] & IFF_RUNNING)


def _find_default_route_addresses() -> set[str]:
    """Return the local addresses on the default routes, falling back to the multicast route for
    IPv4.

    No packet is sent, because connecting a UDP socket only performs a route lookup.
    """
    found = set()
    for destinations in ((ROUTE_PROBE_ADDRESSES[0], MULTICAST_GROUP), (ROUTE_PROBE_ADDRESSES[1],)):
        for destination in destinations:
            try:
                with socket.socket(
                    socket.AF_INET6 if ":" in destination else socket.AF_INET, socket.SOCK_DGRAM
                ) as probe:
                    probe.connect((destination, 9))
                    found.add(probe.getsockname()[0])
                    break
            except OSError:
                continue  # There is no route to this destination.
    return found


def choose_interfaces(
    interfaces: Iterable[Interface], configured: InterfaceSetting
) -> list[InterfaceChoice]:
    """Decide which addresses of each interface to use for discovery.

    With "auto", loopback is used only if no other interface is usable, so that peers on this
    computer still find each other.
    """
    if configured == "auto":
        choices = [_choose_automatically(interface) for interface in interfaces]
    else:
        choices = [_choose_from_config(interface, configured) for interface in interfaces]
    if configured == "auto" and not any(choice.is_used for choice in choices):
        for index, choice in enumerate(choices):
            loopback = _loopback(choice.interface)
            if loopback:
                choices[index] = InterfaceChoice(choice.interface, loopback, LOOPBACK_ONLY_REASON)
    return choices


def find_unknown_interfaces(
    interfaces: Iterable[Interface], configured: InterfaceSetting
) -> list[str]:
    """Return the configured interface names and addresses that this device does not have."""
    if configured == "auto":
        return []
    known = {name for interface in interfaces for name in _names_and_addresses(interface)}
    return [name for name in configured if name.lower() not in known]


def list_skipped_bridges(choices: Iterable[InterfaceChoice]) -> list[str]:
    """Return the names of the network bridges that peer discovery ignores, or [] unless discovery
    has fallen back to loopback.
    """
    choices = list(choices)
    is_loopback_only = any(choice.why == LOOPBACK_ONLY_REASON for choice in choices)
    return [
        choice.interface.title
        for choice in choices
        if is_loopback_only and choice.why == BRIDGE_REASON
    ]


def networks_of(choices: Iterable[InterfaceChoice]) -> tuple[IPNetwork, ...]:
    """Return the IP addresses, with their subnets, of all interfaces selected for discovery."""
    return tuple(network for choice in choices for network in choice.networks)


def list_advertised_addresses(choices: Iterable[InterfaceChoice]) -> tuple[str, ...]:
    """Return the local IP addresses to advertise to other peers, IPv4 first, omitting IPv6
    link-local addresses.

    The interfaces take turns, so that the temporary IPv6 addresses of one cannot displace the only
    address of another.
    """
    turns: list[tuple[int, IPAddress]] = []
    for choice in sorted(choices, key=lambda choice: not choice.is_used):
        for version in (4, 6):
            addresses = [
                network.ip
                for network in choice.reachable_networks
                if network.version == version and not _needs_zone(network.ip)
            ]
            turns += enumerate(addresses)
    turns.sort(key=lambda turn: (turn[0], turn[1].version))
    chosen = [ip for _, ip in turns[:MAX_ADDRESSES]]
    chosen.sort(key=lambda ip: (ip.is_loopback, ip.version))
    return tuple(map(str, chosen))


def list_link_local_addresses(choices: Iterable[InterfaceChoice]) -> tuple[str, ...]:
    """Return the local IPv6 link-local addresses, without their zones."""
    return tuple(str(network.ip) for network in networks_of(choices) if _needs_zone(network.ip))


def list_local_addresses(choices: Iterable[InterfaceChoice]) -> frozenset[str]:
    """Return the addresses of all working interfaces, whether or not discovery uses them."""
    interfaces = [choice.interface for choice in choices if choice.interface.is_up]
    return frozenset(str(network.ip) for interface in interfaces for network in interface.networks)


def add_zones(host: str, choices: Iterable[InterfaceChoice]) -> list[str]:
    """Return the forms in which another device's address can be dialled.

    An IPv6 link-local address needs a zone, which names a local interface. The other device cannot
    know it, so there is one form for each interface on which the address could be.
    """
    try:
        ip = ipaddress.ip_address(host)
    except ValueError:
        return [host]
    if "%" in host or not _needs_zone(ip):
        return [host]
    return [
        f"{host}%{choice.interface.index}"
        for choice in choices
        if list_link_local_addresses([choice])
    ]


def list_multicast_sources(choices: Iterable[InterfaceChoice]) -> list[str]:
    """Return the multicast source addresses: one IPv4 and one IPv6 link-local address per
    interface.

    A second address of the same family would duplicate every packet. The link-local address has
    the interface's index as its zone, because a VLAN interface has the address of its parent.
    """
    chosen = []
    for choice in choices:
        ipv4 = [network for network in choice.networks if network.version == 4]
        ipv6 = [
            network for network in choice.networks if network.version == 6 and network.is_link_local
        ]
        chosen += [str(network.ip) for network in ipv4[:1]]
        chosen += [f"{network.ip}%{choice.interface.index}" for network in ipv6[:1]]
    return chosen


def rank_dial_addresses(addresses: Iterable[str], choices: Sequence[InterfaceChoice]) -> list[str]:
    """Return up to eight of a neighbour's announced addresses, the most promising first.

    Addresses on a local subnet come first. Those on other subnets follow, because a router may
    reflect announcements between VLANs. This device's own addresses come last but are allowed, for
    peers on the same computer. IPv4 is preferred to IPv6, and ties keep the given order. Only
    addresses that cannot lead to the neighbour are omitted.

    Discarding implausible addresses would lose the only working one on some VPNs and VLANs. The
    price is that a forged announcement can make a peer dial any unicast address, at a limited rate.
    """
    own = list_local_addresses(choices)
    ranks: dict[str, tuple[bool, bool, bool, int]] = {}
    for text in addresses:
        try:
            ip = ipaddress.ip_address(text)
        except ValueError:
            continue
        is_on_link = _is_on_link(ip, choices)
        is_own = text.partition("%")[0] in own
        if is_on_link or (_is_routable(ip, choices) and not is_own):
            ranks[text] = (
                is_own and not ip.is_loopback,
                not is_on_link,
                ip.is_link_local,
                ip.version,
            )
    return sorted(ranks, key=ranks.__getitem__)[:MAX_ADDRESSES]


def _needs_zone(ip: IPAddress) -> bool:
    return ip.version == 6 and ip.is_link_local


def _is_routable(ip: IPAddress, choices: Sequence[InterfaceChoice]) -> bool:
    """Return True for a unicast address that only a router could lead to."""
    if ip.is_unspecified or ip.is_multicast or ip.is_loopback or ip.is_link_local or ip.is_reserved:
        return False
    if isinstance(ip, ipaddress.IPv6Address) and ip.ipv4_mapped is not None:
        return False
    return not any(ip in network.network for network in networks_of(choices))


def _is_on_link(ip: IPAddress, choices: Sequence[InterfaceChoice]) -> bool:
    if isinstance(ip, ipaddress.IPv6Address) and ip.is_link_local:
        return ip.scope_id is not None and any(
            choice.is_used and ip.scope_id in (str(choice.interface.index), choice.interface.name)
            for choice in choices
        )
    for network in networks_of(choices):
        subnet = network.network
        if ip.version == network.version and ip in subnet:
            is_host = (
                subnet.version == 6
                or subnet.prefixlen >= 31
                or ip not in (subnet.network_address, subnet.broadcast_address)
            )
            return is_host
    return False


def _choose_automatically(interface: Interface) -> InterfaceChoice:
    if _is_loopback(interface):
        return InterfaceChoice(interface, (), "loopback reaches this computer only")
    names = (interface.name, interface.kind)
    if any(VIRTUAL.match(name) for name in names) and not interface.has_default_route:
        return InterfaceChoice(interface, (), BRIDGE_REASON)
    if any(TUNNEL.match(name) for name in names) and interface.is_up:
        return InterfaceChoice(interface, (), TUNNEL_REASON)
    return _make_choice(interface, interface.networks, "in use")


def _choose_from_config(interface: Interface, configured: Sequence[str]) -> InterfaceChoice:
    names = {name.lower() for name in configured}
    if names & _names(interface):
        networks = _loopback(interface) if _is_loopback(interface) else interface.networks
        return _make_choice(interface, networks, "in use: the configuration names it")
    networks = tuple(network for network in interface.networks if str(network.ip) in names)
    if networks:
        return _make_choice(
            interface, networks, f"in use: the configuration names {networks[0].ip}"
        )
    return InterfaceChoice(interface, (), "not in use: not listed in the configuration")


def _make_choice(
    interface: Interface, networks: tuple[IPNetwork, ...], reason: str
) -> InterfaceChoice:
    if not interface.is_up:
        return InterfaceChoice(interface, (), "switched off or unplugged")
    if not networks:
        return InterfaceChoice(interface, (), "has no address that peers could use")
    return InterfaceChoice(interface, networks, reason)


def _names(interface: Interface) -> set[str]:
    return {name.lower() for name in (interface.name, interface.title, interface.kind) if name}


def _names_and_addresses(interface: Interface) -> set[str]:
    return _names(interface) | {str(network.ip) for network in interface.networks}


def _is_loopback(interface: Interface) -> bool:
    return any(network.is_loopback for network in interface.networks)


def _loopback(interface: Interface) -> tuple[IPNetwork, ...]:
    # Use IPv4 only: no system supports multicast on ::1, and all have 127.0.0.1.
    return tuple(
        network for network in interface.networks if network.is_loopback and network.version == 4
    )


def check_multicast_join(address: str) -> str | None:
    """Try to join the mDNS group from this IPv4 address. Return the system's error message, or None
    on success.
    """
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            probe.setsockopt(
                socket.IPPROTO_IP,
                socket.IP_ADD_MEMBERSHIP,
                socket.inet_aton(MULTICAST_GROUP) + socket.inet_aton(address),
            )
        except OSError as error:
            return error.strerror or str(error)
    return None

"""Tests for interface and address selection, mostly on synthetic interfaces."""

from __future__ import annotations

import ipaddress
from dataclasses import replace

import ifaddr
import pytest

from peer.discovery.interfaces import (
    MAX_ADDRESSES,
    Interface,
    InterfaceChoice,
    add_zones,
    check_multicast_join,
    choose_interfaces,
    find_unknown_interfaces,
    list_advertised_addresses,
    list_local_addresses,
    list_multicast_sources,
    list_skipped_bridges,
    networks_of,
    rank_dial_addresses,
    read_interfaces,
)


def interface(
    name: str, index: int, *networks: str, kind: str = "", is_way_out: bool = False
) -> Interface:
    return Interface(
        name,
        name,
        index,
        tuple(ipaddress.ip_interface(network) for network in networks),
        kind,
        is_way_out,
    )


LO = interface("lo", 1, "127.0.0.1/8", "::1/128")
ETH = interface("eth0", 2, "192.168.1.20/24", "fe80::20/64", "2001:db8::20/64")
WLAN = interface("wlan0", 3, "10.0.5.7/16", "fe80::7/64")
DOCKER = interface("docker0", 4, "172.17.0.1/16")
VPN = interface("wg0", 5, "10.8.0.2/32")
SIX = interface("eth1", 6, "fe80::66/64")


def list_used_interfaces(choices: list[InterfaceChoice]) -> list[str]:
    return [choice.interface.name for choice in choices if choice.is_used]


def test_auto_skips_loopback_bridges_and_tunnels_with_reasons() -> None:
    choices = choose_interfaces([LO, ETH, WLAN, DOCKER, VPN, SIX], "auto")
    assert list_used_interfaces(choices) == ["eth0", "wlan0", "eth1"]
    assert [choice.why for choice in choices if not choice.is_used] == [
        "loopback reaches this computer only",
        "a bridge for containers or virtual machines: its addresses repeat on every computer",
        "a tunnel: multicast does not pass, but invites and records include its address",
    ]


@pytest.mark.parametrize(
    "kind", ["Hyper-V Virtual Ethernet Adapter", "VMware Network Adapter VMnet8"]
)
def test_windows_bridges_are_detected_by_description(kind: str) -> None:
    assert list_used_interfaces(
        choose_interfaces([ETH, interface("{4D36E972}", 9, "172.20.0.1/20", kind=kind)], "auto")
    ) == ["eth0"]


def test_bridge_with_default_route_is_used() -> None:
    switch = interface(
        "{4D36E972}", 9, "192.168.1.30/24", kind="Hyper-V Virtual Ethernet Adapter", is_way_out=True
    )
    assert list_used_interfaces(
        choose_interfaces(
            [LO, DOCKER, switch, interface("virbr0", 8, "10.1.0.1/24", is_way_out=True)], "auto"
        )
    ) == [
        switch.name,
        "virbr0",
    ]


@pytest.mark.parametrize(
    ("name", "is_used"),
    [
        ("br-lan", True),
        ("br-ex", True),
        ("br0", True),
        ("vmbr0", True),
        ("br-3f2a9c01be77", False),
        ("docker0", False),
        ("virbr0", False),
    ],
)
def test_only_container_and_vm_bridges_are_skipped(name: str, is_used: bool) -> None:
    assert choose_interfaces([interface(name, 2, "10.0.0.1/24")], "auto")[0].is_used == is_used


def test_tunnel_with_default_route_is_skipped() -> None:
    assert list_used_interfaces(
        choose_interfaces([ETH, interface("wg0", 5, "10.8.0.2/32", is_way_out=True)], "auto")
    ) == ["eth0"]


def test_windows_interfaces_match_display_names(monkeypatch: pytest.MonkeyPatch) -> None:
    adapter = ifaddr.Adapter(
        "{4D36E972}", "Intel(R) Wi-Fi 6 AX201", [ifaddr.IP("192.168.1.5", 24, "Wi-Fi")], index=7
    )
    monkeypatch.setattr(ifaddr, "get_adapters", lambda: [adapter])
    for name in ("Wi-Fi", "Intel(R) Wi-Fi 6 AX201", "{4D36E972}", "192.168.1.5"):
        assert list_used_interfaces(choose_interfaces(read_interfaces(), [name])) == ["{4D36E972}"]
        assert find_unknown_interfaces(read_interfaces(), [name]) == []
    assert read_interfaces()[0].title == "Wi-Fi"


def test_auto_falls_back_to_loopback() -> None:
    choices = choose_interfaces([LO, DOCKER, VPN], "auto")
    assert list_used_interfaces(choices) == ["lo"]
    assert list_advertised_addresses(choices) == ("10.8.0.2", "127.0.0.1")
    assert "only this computer" in choices[0].why
    assert list_skipped_bridges(choices) == ["docker0"]
    assert (
        list_skipped_bridges(choose_interfaces([LO], "auto"))
        == list_skipped_bridges(choose_interfaces([LO, ETH, DOCKER], "auto"))
        == []
    )
    assert list_skipped_bridges(choose_interfaces([LO, DOCKER], ["lo"])) == []


def test_no_interfaces_give_no_choices() -> None:
    assert choose_interfaces([], "auto") == []


@pytest.mark.parametrize(
    ("wanted", "addresses"),
    [
        (["lo"], ["127.0.0.1"]),
        (["127.0.0.1"], ["127.0.0.1"]),
        (["WLAN0"], ["10.0.5.7", "fe80::7%3"]),
        (["docker0", "192.168.1.20"], ["192.168.1.20", "172.17.0.1"]),
        (["wg0"], ["10.8.0.2"]),
        (["eth9"], []),
    ],
)
def test_only_configured_interfaces_are_used(wanted: list[str], addresses: list[str]) -> None:
    assert (
        list_multicast_sources(choose_interfaces([LO, ETH, WLAN, DOCKER, VPN], wanted)) == addresses
    )


def test_unknown_configured_interfaces_are_reported() -> None:
    assert find_unknown_interfaces([LO, ETH], ["eth0", "192.168.1.20", "eth9", "10.0.0.1"]) == [
        "eth9",
        "10.0.0.1",
    ]
    assert find_unknown_interfaces([LO, ETH], "auto") == []


def test_advertised_addresses_are_ordered_filtered_and_capped() -> None:
    assert list_advertised_addresses(choose_interfaces([ETH, WLAN], "auto")) == (
        "192.168.1.20",
        "10.0.5.7",
        "2001:db8::20",
    )
    many = interface("eth2", 7, *(f"2001:db8::{n}/64" for n in range(1, 30)), "10.1.1.1/24")
    told = list_advertised_addresses(choose_interfaces([many], "auto"))
    assert len(told) == MAX_ADDRESSES
    assert told[0] == "10.1.1.1"


def test_multicast_uses_one_source_per_family_and_interface() -> None:
    two = interface(
        "eth0", 2, "192.168.1.20/24", "192.168.1.21/24", "2001:db8::20/64", "fe80::20/64"
    )
    assert list_multicast_sources(choose_interfaces([two, SIX], "auto")) == [
        "192.168.1.20",
        "fe80::20%2",
        "fe80::66%6",
    ]


CHOICES = choose_interfaces([LO, ETH, WLAN, DOCKER, SIX], "auto")


@pytest.mark.parametrize(
    ("addresses", "chosen"),
    [
        (["192.168.1.5"], "192.168.1.5"),
        (["2001:db8::5", "192.168.1.5"], "192.168.1.5"),
        (["172.17.0.1", "10.0.200.1"], "10.0.200.1"),
        (["192.168.1.20"], "192.168.1.20"),
        (["192.168.1.20", "fe80::5%2"], "fe80::5%2"),
        (["fe80::5%eth1"], "fe80::5%eth1"),
        (["2001:db8::5"], "2001:db8::5"),
        (["192.168.1.6", "192.168.1.5"], "192.168.1.6"),
    ],
)
def test_address_on_a_local_subnet_ranks_first(addresses: list[str], chosen: str) -> None:
    assert rank_dial_addresses(addresses, CHOICES)[0] == chosen


@pytest.mark.parametrize(
    "address",
    [
        "172.17.0.1",
        "127.0.0.1",
        "::1",
        "0.0.0.0",
        "::",
        "224.0.0.251",
        "255.255.255.255",
        "192.168.1.0",
        "192.168.1.255",
        "10.0.255.255",
        "fe80::5",
        "fe80::5%1",
        "fe80::5%99",
        "ff02::fb",
        "",
        "host",
        "1.2.3",
        "::ffff:192.168.1.5",
    ],
)
def test_loopback_broadcast_and_malformed_addresses_are_not_dialled(address: str) -> None:
    assert rank_dial_addresses([address], CHOICES) == []


def test_reflected_addresses_rank_after_those_on_the_link():
    announced = ["2001:db9::5", "192.168.2.5", "fe80::5%2", "192.168.1.5"]
    assert rank_dial_addresses(announced, CHOICES) == announced[::-1]


def test_tunnel_address_is_advertised_despite_many_temporary_ones():
    many = interface("eth2", 7, *(f"2001:db8::{n}/64" for n in range(1, 30)), "10.1.1.1/24")
    tunnel = interface("tailscale0", 8, "100.64.0.1/32", "fd7a::1/128", "fe80::1/64")
    advertised = list_advertised_addresses(choose_interfaces([tunnel, many], "auto"))
    assert advertised[:4] == ("10.1.1.1", "100.64.0.1", "2001:db8::1", "fd7a::1")
    assert "100.64.0.1" not in list_advertised_addresses(
        choose_interfaces([tunnel, many], ["eth2"])
    )


def test_unplugged_interface_has_no_addresses():
    choices = choose_interfaces([replace(ETH, is_up=False), WLAN], "auto")
    assert list_advertised_addresses(choices) == ("10.0.5.7",)
    assert list_local_addresses(choices) == {"10.0.5.7", "fe80::7"}


def test_link_local_address_is_tried_on_every_interface():
    choices = choose_interfaces([LO, ETH, WLAN, DOCKER], "auto")
    assert add_zones("fe80::5", choices) == [f"fe80::5%{ETH.index}", f"fe80::5%{WLAN.index}"]
    for host in ("fe80::5%eth0", "10.0.0.1", "nas.local"):
        assert add_zones(host, choices) == [host]


def test_loopback_is_dialled_when_configured() -> None:
    assert (
        rank_dial_addresses(["192.168.1.5", "127.0.0.1"], choose_interfaces([LO, ETH], ["lo"]))[0]
        == "127.0.0.1"
    )


def test_both_ends_of_a_point_to_point_network_can_be_dialled() -> None:
    assert (
        rank_dial_addresses(
            ["10.9.0.0"], choose_interfaces([interface("eth0", 2, "10.9.0.1/31")], "auto")
        )[0]
        == "10.9.0.0"
    )


def test_system_loopback_supports_multicast() -> None:
    interfaces = read_interfaces()
    loopback = choose_interfaces(interfaces, ["127.0.0.1"])
    assert [str(network.ip) for network in networks_of(loopback)] == ["127.0.0.1"]
    assert check_multicast_join("127.0.0.1") is None


def test_multicast_join_fails_for_nonlocal_address() -> None:
    assert check_multicast_join("192.0.2.200")

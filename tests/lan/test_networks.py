"""Real daemons join and stay connected across VPNs, NAT, address changes and unusual links."""

import sys

import pytest

from peer.text.errors import Exit
from protocol.connection import DEAD_S
from scenarios.testbed.devices import Device, provision_network, until

SEPARATE_HOME = """
ip link set eth0 down; ip link set eth0 name tailscale0; ip addr flush dev tailscale0
ip link set tailscale0 multicast off up; ip addr add 100.64.0.{number}/10 dev tailscale0
ip link add eth0 type veth peer name veth9; ip link set veth9 up; ip link set eth0 up
ip addr add 192.168.{number}.20/24 dev eth0; ip route add default via 192.168.{number}.1
"""

FORWARDED_PORT = """
sysctl -qw net.ipv4.ip_forward=1; nft add table ip nat
nft 'add chain ip nat in {{ type nat hook prerouting priority -100; }}'
nft add rule ip nat in tcp dport 9000 dnat to {address}:8786
"""

BLACK_HOLE = """
nft add table inet mtu; nft 'add chain inet mtu in { type filter hook input priority 0; }'
nft add rule inet mtu in meta l4proto tcp meta length gt 600 drop
"""

PROBE_PORT = """
import socket, sys
with socket.create_connection((sys.argv[1], int(sys.argv[2])), timeout=2) as client:
    try:
        print("dropped" if client.recv(1) == b"" else "answered")
    except TimeoutError:
        print("awaits TLS")
"""


def run_script(host, script):
    host.run(["sh", "-ec", script], check=True)


def make_devices(hosts, folder):
    return [Device(host, folder / host.name) for host in hosts]


def start(*devices):
    for device in devices:
        device.start()
    for device in devices:
        device.wait_until_up()


def found_and_invite(founder):
    provision_network([founder])
    start(founder)
    return founder.chinwag("invite", "--json").json["link"]


def wait_for_connections(device, count, patience_s=60.0):
    until(
        lambda: len(device.read_events("peer.connected")) >= count, device.read_log_tail, patience_s
    )


def test_devices_that_share_only_a_vpn_join(lan, tmp_path):
    home, cottage = make_devices(lan(2).hosts, tmp_path)
    for host in (home.host, cottage.host):
        run_script(host, SEPARATE_HOME.format(number=host.number))
    cottage.chinwag("join", found_and_invite(home))
    start(cottage)
    wait_for_connections(cottage, 1)
    [peer] = cottage.peers().values()
    assert peer["addresses"][0] == "100.64.0.1:8786"
    assert peer["address_sources"]["100.64.0.1:8786"] == ["last-success", "settings", "record"]


def test_forwarded_port_serves_for_joining_and_after_restarts(lan, tmp_path):
    network = lan(3)
    router = network.hosts[2]
    outside, inside = make_devices(network.hosts[:2], tmp_path)
    gateway = network.set_apart([inside.host], router)
    run_script(router, FORWARDED_PORT.format(address=inside.host.address))
    run_script(inside.host, f"ip route add default via {gateway}")
    link = found_and_invite(inside)
    outside.chinwag("init")
    start(outside)
    assert "--at HOST:PORT" in outside.chinwag("join", link, code=Exit.UNREACHABLE).err
    outside.chinwag("setup", link, "--at", f"{router.address}:9000")
    wait_for_connections(outside, 1)
    run_script(
        router,
        "nft add table ip f; nft 'add chain ip f out { type filter hook forward priority 0; }'",
    )
    run_script(router, "nft add rule ip f out iifname != eth0 ct state new drop")
    inside.restart()
    wait_for_connections(outside, 2)
    outside.restart()
    wait_for_connections(outside, 3)


@pytest.mark.parametrize("discovery", [("mdns", "static"), ("static",)])
def test_devices_with_only_link_local_addresses_join(lan, tmp_path, discovery):
    founder, newcomer = make_devices(lan(2).hosts, tmp_path)
    for host in (founder.host, newcomer.host):
        run_script(host, "ip -4 addr flush dev eth0")
    link = found_and_invite(founder)
    checks = founder.chinwag("doctor", "--json").json["checks"]
    assert "No other peer of this network was discovered." in [check["says"] for check in checks]
    newcomer.chinwag("init")
    newcomer.set(discovery=discovery)
    start(newcomer)
    newcomer.chinwag("join", link)
    wait_for_connections(founder, 1)


def test_invite_and_connection_outlive_an_address(lan, tmp_path):
    founder, newcomer = make_devices(lan(2).hosts, tmp_path)
    link = found_and_invite(founder)
    founder.host.move_to("10.77.0.101")
    newcomer.chinwag("join", link)
    start(newcomer)
    wait_for_connections(founder, 1)

    def list_losses():
        # A simultaneous dial makes a second connection, which may be reported before it is closed.
        events = founder.read_events("peer.disconnected")
        return [event for event in events if "duplicate connection" not in event["reason"]]

    founder.host.move_to("10.77.0.102")
    loss, *_ = until(list_losses, founder.read_log_tail, DEAD_S)
    until(
        lambda: founder.read_events("peer.connected")[-1]["at"] > loss["at"],
        founder.read_log_tail,
        DEAD_S,
    )
    assert [event["reason"] for event in list_losses()] == ["this device's address has changed"]


def test_black_hole_for_large_packets_is_named(lan, tmp_path):
    founder, member, newcomer = make_devices(lan(3).hosts, tmp_path)
    provision_network([founder, member])
    start(founder)
    link = founder.chinwag("invite", "--json").json["link"]
    for host in (member.host, newcomer.host):
        run_script(host, BLACK_HOLE)
    assert "MTU" in newcomer.chinwag("join", link, code=Exit.UNREACHABLE).err
    checks = member.chinwag("doctor", "--json", code=Exit.UNREACHABLE).json["checks"]
    assert any("MTU" in check["next"] for check in checks if check["name"] == "neighbours")


def test_second_user_of_a_computer_gets_another_port(lan, tmp_path):
    [host] = lan(1).hosts
    first = Device(host, tmp_path / "first")
    second = Device(host, tmp_path / "second")
    link = found_and_invite(first)
    second.chinwag("init")
    start(second)
    second.chinwag("join", link)
    wait_for_connections(first, 1)
    assert second.status()["port"] == 8788
    second.stop()
    config = second.home / "config.toml"
    config.write_text(config.read_text().replace("[peer]\n", "[peer]\nport = 8786\n"))
    assert "Port 8786 cannot be used" in second.chinwag("start", code=Exit.FAILED).err


@pytest.mark.parametrize(
    ("interfaces", "outcome"), [(("127.0.0.1",), "dropped"), (("eth0",), "awaits TLS")]
)
def test_peer_port_answers_only_on_listed_interfaces(lan, tmp_path, interfaces, outcome):
    device, neighbour = make_devices(lan(2).hosts, tmp_path)
    address = device.host.address
    provision_network([device], interfaces=interfaces, listen=(f"{address}:9000",))
    start(device)

    def probe(source, host, port):
        command = [sys.executable, "-c", PROBE_PORT, host, str(port)]
        return source.host.run(command, check=True).stdout.strip()

    assert probe(neighbour, address, 8786) == outcome
    assert probe(neighbour, address, 9000) == "awaits TLS"
    assert probe(device, "127.0.0.1", 8786) == "awaits TLS"

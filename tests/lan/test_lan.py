"""Tests of the virtual LAN and its fault injection, on which the other LAN tests rely."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from scenarios.lan import KEEPER_ENV_VAR, Host, Lan, kill_orphans

LanFactory = Callable[[int], Lan]
PYTHON = [sys.executable, "-I", "-S", "-c"]

ECHO = """
import socket, sys
s = socket.socket(socket.AF_INET6 if ":" in sys.argv[1] else socket.AF_INET, socket.SOCK_DGRAM)
s.bind(socket.getaddrinfo(sys.argv[1], 7, type=socket.SOCK_DGRAM)[0][4])
print("ready", flush=True)
while True:
    data, sender = s.recvfrom(2000)
    s.sendto(data, sender)
"""

PING = """
import socket, sys
s = socket.socket(socket.AF_INET6 if ":" in sys.argv[1] else socket.AF_INET, socket.SOCK_DGRAM)
s.settimeout(0.3)
try:
    s.connect(socket.getaddrinfo(sys.argv[1], 7, type=socket.SOCK_DGRAM)[0][4])
    s.send(b"hello")
    s.recv(2000)
except OSError as error:
    print(error)
    sys.exit(1)
"""

COUNT = """
names, values = [line.split() for line in open("/proc/net/snmp") if line.startswith("Udp:")]
print(dict(zip(names, values))["NoPorts"])
"""

FLOOD = """
import socket, sys, time
s = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
for number in range(4000):
    s.sendto(b"x", (sys.argv[1], 9))
    if number % 10 == 0:
        time.sleep(0.001)  # Avoid queue overflow, so that only injected loss is measured.
"""

SINK = """
import socket, time
listener = socket.create_server(("", 9))
print("ready", flush=True)
connection, _ = listener.accept()
start, size = time.monotonic(), 0
while data := connection.recv(65536):
    size += len(data)
print(time.monotonic() - start, size)
"""

POUR = """
import socket, sys
with socket.create_connection((sys.argv[1], 9)) as s:
    s.sendall(bytes(200_000))
"""


def start_listener(host: Host, script: str, *arguments: str) -> subprocess.Popen[str]:
    process = host.popen([*PYTHON, script, *arguments], stdout=subprocess.PIPE, text=True)
    assert process.stdout is not None
    assert process.stdout.readline() == "ready\n"
    return process


def is_reachable(host: Host, address: str) -> bool:
    """Return True if a UDP packet from `host` to `address` is echoed."""
    return host.run([*PYTHON, PING, address]).returncode == 0


def is_alive(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False


def wait_until_dead(pid: int) -> None:
    deadline = time.monotonic() + 60
    while is_alive(pid):
        assert time.monotonic() < deadline, f"process {pid} lives on"
        time.sleep(0.01)


def test_hosts_reach_each_other_and_nothing_else(lan: LanFactory) -> None:
    a, b = lan(2).hosts
    start_listener(b, ECHO, b.address)
    start_listener(b, ECHO, f"{b.link_local}%eth0")
    assert is_reachable(a, b.address)
    assert is_reachable(a, f"{b.link_local}%eth0")
    assert "unreachable" in a.run([*PYTHON, PING, "192.0.2.1"]).stdout


def test_sent_bytes_are_counted_per_host_with_headers(lan: LanFactory) -> None:
    network = lan(2)
    a, b = network.hosts
    sink = start_listener(b, SINK)
    before = network.bytes_sent()
    a.run([*PYTHON, POUR, b.address], check=True)
    sink.wait()
    sent = [after - then for then, after in zip(before, network.bytes_sent(), strict=True)]
    assert 200_000 < sent[0] < 240_000
    assert 0 < sent[1] < 40_000


def test_concurrent_lans_are_isolated(lan: LanFactory) -> None:
    a, b = lan(2).hosts
    other, _ = lan(2).hosts
    assert other.address == a.address
    start_listener(b, ECHO, b.address)
    assert is_reachable(a, b.address)
    assert not is_reachable(other, b.address)


def test_partition_blocks_traffic_until_healed(lan: LanFactory) -> None:
    network = lan(4)
    a, b, c, d = network.hosts
    for host in network.hosts:
        start_listener(host, ECHO, host.address)
    network.partition([a, b])
    assert is_reachable(a, b.address)
    assert is_reachable(c, d.address)
    assert not is_reachable(a, c.address)
    assert not is_reachable(d, b.address)
    network.partition([a], [b, c])
    assert not is_reachable(a, b.address)
    assert is_reachable(b, c.address)
    network.heal()
    assert is_reachable(a, b.address)
    assert is_reachable(a, d.address)


def test_link_down_isolates_host_and_keeps_its_address(lan: LanFactory) -> None:
    a, b, c = lan(3).hosts
    start_listener(b, ECHO, b.address)
    b.link(False)
    assert not is_reachable(a, b.address)
    assert b.address in b.run(["ip", "address"]).stdout
    b.link(True)
    assert is_reachable(c, b.address)


def test_moved_host_is_reachable_only_at_new_address(lan: LanFactory) -> None:
    a, b = lan(2).hosts
    before = b.address
    b.move_to("10.77.0.99")
    start_listener(b, ECHO, "0.0.0.0")
    assert is_reachable(a, "10.77.0.99")
    assert not is_reachable(a, before)


@pytest.mark.parametrize("loser", ["sender", "receiver"])
def test_loss_rate_matches_setting_in_both_directions(lan: LanFactory, loser: str) -> None:
    a, b = lan(2).hosts

    def received() -> int:
        """Read the kernel's count of UDP packets sent to closed ports. A receiving program might be
        too slow to count them all.
        """
        return int(b.run([*PYTHON, COUNT], check=True).stdout)

    # Resolve the address first. After a lost ARP packet, the queue of waiting packets can overflow.
    a.run([*PYTHON, FLOOD, b.address], check=True)
    before = received()
    {"sender": a, "receiver": b}[loser].lossy(10)
    a.run([*PYTHON, FLOOD, b.address], check=True)
    assert 3400 < received() - before < 3800  # 3600 expected, standard deviation 19


def test_rate_limit_applies_until_healed(lan: LanFactory) -> None:
    a, b = lan(2).hosts

    def takes() -> float:
        sink = start_listener(b, SINK)
        a.run([*PYTHON, POUR, b.address], check=True)
        seconds, size = sink.communicate(timeout=60)[0].split()
        assert size == "200000"
        return float(seconds)

    b.slow(1000)
    slow = takes()
    b.heal()
    assert slow > 1.0  # 200 kB at 1 Mbit/s takes 1.6 s, minus the token bucket's burst.
    assert takes() < slow / 2


def test_closing_lan_kills_all_descendant_processes(lan: LanFactory) -> None:
    with Lan(1) as network:
        shell = network.hosts[0].popen(
            ["sh", "-c", "sleep 1000 & echo $!; wait"], stdout=subprocess.PIPE, text=True
        )
        child = int(shell.stdout.readline())
        assert is_alive(child)
    assert shell.returncode == -signal.SIGKILL
    wait_until_dead(child)


OWNER = """
import json, subprocess, time
from scenarios.lan import Lan
with Lan(2) as network:
    process = network.hosts[0].popen(["sh", "-c", "echo ready; exec sleep 1000"], stdout=subprocess.PIPE)
    process.stdout.readline()
    print(json.dumps([process.pid, network._keeper.pid]), flush=True)
    time.sleep(1000)
"""


def start_owner_processes() -> tuple[subprocess.Popen[str], int, int]:
    here = str(Path(__file__).parents[2])
    owner = subprocess.Popen(
        [sys.executable, "-c", OWNER], stdout=subprocess.PIPE, text=True, cwd=here
    )
    assert owner.stdout is not None
    process, keeper = json.loads(owner.stdout.readline())
    return owner, process, keeper


def test_killing_the_owner_leaves_no_processes(lan: LanFactory) -> None:
    owner, process, keeper = start_owner_processes()
    owner.kill()
    owner.communicate()
    wait_until_dead(process)
    wait_until_dead(keeper)


def test_sweep_kills_orphans_and_spares_running_lans(lan: LanFactory) -> None:
    ours = lan(1).hosts[0].popen(["sleep", "1000"])
    owner, process, keeper = start_owner_processes()
    os.kill(keeper, signal.SIGKILL)
    owner.kill()
    owner.communicate()
    wait_until_dead(keeper)
    assert is_alive(process)
    assert KEEPER_ENV_VAR.encode() in Path(f"/proc/{process}/environ").read_bytes()
    kill_orphans()
    wait_until_dead(process)
    assert is_alive(ours.pid)

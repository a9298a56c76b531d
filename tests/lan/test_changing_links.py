"""Real daemons recover from random histories of link drops, new addresses and new interfaces."""

import json
import random
import sys
import time
from itertools import combinations, count
from pathlib import Path
from subprocess import PIPE

import pytest

from scenarios.lan import NETWORK
from scenarios.testbed.devices import Device, provision_network, until

from .test_networks import run_script, start

N_CHANGES = 10
INTERVAL_RANGES_S = ((0.1, 2.0), (2.0, 6.0), (6.0, 15.0))
"""The ranges are equally likely, so that many changes fall between two polls or announcements."""

RECOVERY_S = 30.0


class WarmDevice(Device):
    """A device whose commands share one interpreter. On a busy machine, starting one for each
    command would take longer than the recovery that is being timed.
    """

    def __init__(self, host, home):
        super().__init__(host, home)
        script = Path(__file__).with_name("command_runner.py")
        argv = [sys.executable, str(script), str(home)]
        self._runner = host.popen(argv, stdin=PIPE, stdout=PIPE, text=True)

    def ask(self, *words):
        print(*words, file=self._runner.stdin, flush=True)
        answer = json.loads(self._runner.stdout.readline())
        assert "error" not in answer, answer
        return answer


class UnstableHost:
    """The changes that can happen to the network interfaces of one host."""

    def __init__(self, host):
        self.host = host
        self.is_up = True
        self._has_second_interface = False
        self._leases = count(50 * host.number)

    def list_changes(self):
        if not self.is_up:
            return [self.reconnect, self.change_address]
        return [
            self.drop_wifi,
            self.pull_cable,
            self.change_address,
            self.host.replug,
            self.toggle_second_interface,
        ]

    def drop_wifi(self):
        """Lose the link and its addresses, as under a network manager."""
        run_script(self.host, "ip link set eth0 down; ip addr flush dev eth0")
        self.is_up = False

    def pull_cable(self):
        self.host.link(False)
        self.is_up = False

    def reconnect(self):
        self._connect(self.host.address)

    def change_address(self):
        self._connect(f"{NETWORK}.{next(self._leases)}")

    def toggle_second_interface(self):
        """Add or remove an interface whose network has no other member."""
        if self._has_second_interface:
            run_script(self.host, "ip link delete eth1")
        else:
            run_script(self.host, "ip link add eth1 type veth peer name veth9")
            run_script(self.host, "ip link set veth9 up; ip link set eth1 up")
            run_script(self.host, f"ip addr add 192.168.{self.host.number}.20/24 dev eth1")
        self._has_second_interface = not self._has_second_interface

    def _connect(self, address):
        self.host.link(True)
        run_script(self.host, "ip link set eth0 up")
        self.host.move_to(address)
        self.is_up = True


def change_links(members: list[Device], seed: int) -> None:
    """Apply random changes, and then bring back every link that is down."""
    rng = random.Random(seed)
    hosts = [UnstableHost(member.host) for member in members]

    def apply_change(unstable):
        interval_s = rng.uniform(*rng.choice(INTERVAL_RANGES_S))
        change = rng.choice(unstable.list_changes())
        time.sleep(interval_s)
        change()
        print(f"after {interval_s:.1f} s: {unstable.host.name} {change.__name__}")

    for _ in range(N_CHANGES):
        apply_change(rng.choice(hosts))
    for unstable in hosts:
        if not unstable.is_up:
            apply_change(unstable)


def list_connections(host) -> set[frozenset[str]]:
    """Return both ends of each TCP connection from a current address that is not stalled."""
    sockets = host.run(["ss", "-Htn", "state", "established"], check=True).stdout
    connections = set()
    for line in sockets.replace("%eth0", "").splitlines():
        _, unacknowledged, local, remote = line.split()
        address = local.rpartition(":")[0].strip("[]")
        if address in (host.address, host.link_local) and unacknowledged == "0":
            connections.add(frozenset((local, remote)))
    return connections


def are_connected(members: list[WarmDevice]) -> bool:
    """Ask the kernels as well as the daemons, which may still believe in a dead connection."""
    for one, other in combinations(members, 2):
        if list_connections(one.host).isdisjoint(list_connections(other.host)):
            return False
    return all(member.ask("status")["live_peers"] == len(members) - 1 for member in members)


def are_announced(members: list[Device], observer: WarmDevice) -> bool:
    return set(observer.ask("browse")) == {member.host.address for member in members}


@pytest.mark.parametrize("seed", range(20))
def test_network_recovers_from_changing_links(lan, tmp_path, seed):
    # With two members, no third one can pass on an address that mDNS has missed.
    *members, newcomer = [WarmDevice(host, tmp_path / host.name) for host in lan(3).hosts]

    def read_logs():
        return "\n".join(member.read_log_tail() for member in members)

    provision_network(members)
    start(*members)
    until(lambda: are_connected(members), read_logs, every_s=1.0)
    # These commands load their modules before the clock starts.
    members[0].ask("invite")
    newcomer.ask("init")

    change_links(members, seed)
    changed_at = time.monotonic()
    # The newcomer's queries would help the members, so it waits until they are connected.
    until(lambda: are_connected(members), read_logs, RECOVERY_S, every_s=1.0)
    print(f"connected after {time.monotonic() - changed_at:.1f} s")
    until(lambda: are_announced(members, newcomer), read_logs, RECOVERY_S, every_s=1.0)
    print(f"announced after {time.monotonic() - changed_at:.1f} s")
    link = members[0].ask("invite")["link"]
    newcomer.ask("join", link)
    elapsed_s = time.monotonic() - changed_at
    print(f"joined after {elapsed_s:.1f} s")

    assert newcomer.identity().network == members[0].identity().network
    assert elapsed_s < RECOVERY_S, read_logs()
    for member in members:
        assert "Traceback" not in member.log.read_text(), read_logs()

"""Tests that cloned or restored identities are detected and do not corrupt the average."""

from __future__ import annotations

import copy

import pytest

from peer.core.overlay.clone_detection import SILENT_S
from scenarios.sim.host import SimulatedHost

from ..test_node import Group


def get_clone_status(host: SimulatedHost) -> dict[str, object] | None:
    assert host.node is not None
    found: dict[str, object] | None = host.node.status(host.now())["copy"]
    return found


def run(group: Group, seconds: float) -> None:
    """Advance the simulation without checking invariants, which assume one device per identity."""
    queue = group.simulation.queue
    queue.run(queue.now + seconds)


@pytest.mark.slow
@pytest.mark.parametrize(("original", "copied"), [(1, 3), (3, 1)])
@pytest.mark.slow
def test_clones_are_reported_and_only_one_contributes(original: int, copied: int) -> None:
    group = Group(4, boot=0)
    hosts = group.hosts
    for number in {0, 2, original}:
        group.start(hosts[number])
    run(group, 40.0)
    hosts[original].power_off(is_silent=False)
    hosts[copied].disk = copy.deepcopy(hosts[original].disk)
    hosts[copied].identity, hosts[copied].certificate = (
        hosts[original].identity,
        hosts[original].certificate,
    )
    hosts[copied].peer = hosts[original].peer
    group.start(hosts[original])
    run(group, 5.0)
    group.partition(original)  # The clone starts an epoch before either device detects the other.
    group.start(hosts[copied])
    run(group, 10.0)
    group.partition()
    run(group, 90.0)
    both = [hosts[original], hosts[copied]]
    assert all(get_clone_status(host) is not None for host in both)
    assert get_clone_status(hosts[0]) is None
    [speaking] = [host for host in both if not (get_clone_status(host) or {})["is_silent"]]
    counted = [hosts[0], hosts[2], speaking]
    assert group.agree(counted, within=1e-6)
    run(group, SILENT_S + 120.0)
    assert all(get_clone_status(host) is not None for host in both), (
        "the silent one tries again, and finds the other"
    )
    assert group.agree(counted, within=1e-6)
    speaking.power_off(is_silent=False)
    run(group, 3 * SILENT_S)
    [silent] = [host for host in both if host is not speaking]
    assert get_clone_status(silent) is None, "the other is gone"
    assert group.agree([hosts[0], hosts[2], silent], within=1e-6)


@pytest.mark.slow
def test_peer_restored_from_backup_converges_again() -> None:
    group = Group(3)
    group.run(40.0)
    old = group.hosts[1]
    backup = copy.deepcopy(old.disk)
    old.power_off(is_silent=False)
    group.start(old)
    group.run(5.0)
    group.change_rows(group.hosts[0], group.hosts[2].trainer.rows)
    group.run(60.0)
    old.power_off(is_silent=False)
    old.disk = backup
    group.start(old)
    run(group, 60.0)
    assert group.agree(group.hosts, within=1e-6)
    assert get_clone_status(old) is None

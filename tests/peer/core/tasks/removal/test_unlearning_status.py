"""Tests of the unlearning status reported after leaving a task."""

from __future__ import annotations

import pytest

from peer.core import events as ev
from scenarios.sim.host import SimulatedHost
from tests.peer.core.test_node import Group

pytestmark = pytest.mark.slow_file


def is_forgotten(group: Group, host: SimulatedHost) -> bool | None:
    assert host.node is not None
    [task] = host.node.status(host.now())["tasks"]
    found: bool | None = task["is_forgotten"]
    return found


def test_departed_peer_detects_unlearning() -> None:
    group = Group(4)
    group.run(30.0)
    gone, others = group.hosts[0], group.hosts[1:]
    kept = group.moments(gone)
    assert is_forgotten(group, gone) is None
    group.tell(gone, ev.LeaveTask(group.task, erase=False))
    assert is_forgotten(group, gone) is False
    group.run(90.0, until=lambda: is_forgotten(group, gone) is True)
    assert is_forgotten(group, gone) is True
    assert any(group.error(other, others) < 1e-6 for other in others)
    assert [event["kind"] for event in group.notices(gone)].count("task.forgotten") == 1
    # Polled results are not adopted.
    assert all((group.moments(gone)[name] == kept[name]).all() for name in kept)

    gone.power_off(is_silent=False)
    gone.boot()
    assert is_forgotten(group, gone) is False
    gone.feed(ev.Candidate(others[0].address))
    group.run(30.0, until=lambda: is_forgotten(group, gone) is True)
    assert is_forgotten(group, gone) is True

    group.tell(gone, ev.AcceptTask(group.task))
    assert is_forgotten(group, gone) is None


def test_polling_backs_off_without_new_result() -> None:
    group = Group(2)
    group.run(30.0)
    gone = group.hosts[0]
    group.tell(gone, ev.LeaveTask(group.task, erase=True))
    before = len(group.sent)
    group.run(600.0)
    assert is_forgotten(group, gone) is False
    asked = [
        data
        for source, _, data in group.sent[before:]
        if source == gone.number and group.task in data
    ]
    assert 4 <= len(asked) <= 8


def test_gossip_trained_model_never_reports_unlearning() -> None:
    group = Group(2, model="logistic", alpha=0.01)
    group.run(5.0)
    group.tell(group.hosts[0], ev.LeaveTask(group.task, erase=False))
    group.run(20.0)
    assert is_forgotten(group, group.hosts[0]) is None

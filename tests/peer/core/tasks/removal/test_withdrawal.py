"""A device calls its rows removed only on evidence, and replaced revisions keep none."""

import pytest

from peer.core import events as ev
from scenarios.upkeep.secagg_test_network import Consortium
from tests.peer.core.gossip.test_earlier_model import add_class_beside_sleeper
from tests.peer.core.gossip.test_training_run_sync import _short_local_updates  # noqa: F401
from tests.peer.core.release_rule.test_lifecycle import start
from tests.peer.core.release_rule.test_open_revisions import go_open
from tests.peer.status.test_advice import revise

pytestmark = pytest.mark.slow


def withdraw(device, task, way):
    leave = ev.LeaveTask(device.resolve(task), erase=way == "erase")
    device.feed(ev.PauseSharing() if way == "pause" else leave)


def get_report(device, task):
    withdrawal = device.get_status(task)["withdrawal"]
    return withdrawal["state"], withdrawal["is_removed"]


def list_stored_parts(device, task):
    return [part for owner, part in (*device.disk.states, *device.disk.results) if owner == task]


@pytest.mark.parametrize("way", ["leave", "erase", "pause"])
def test_true_removal_is_reported(way):
    world = Consortium(4)
    task = world.create_task(world.devices, "immediate")
    world.run()
    first, *_, last = world.devices
    assert "withdrawal" not in last.get_status(task)
    withdraw(last, task, way)
    assert get_report(last, task)[1] is False
    world.run(20.0)
    assert first.get_status(task)["peers"] == 3
    assert get_report(last, task) == ("removed", True)


@pytest.mark.parametrize("way", ["leave", "pause"])
def test_input_to_an_unfinished_private_training_counts_as_included(way, monkeypatch):
    monkeypatch.setattr("scenarios.upkeep.secagg_test_network.MIN_ROWS", 1)
    world = Consortium(3)
    task = world.create_task(world.devices, model="linear-sgd", epsilon=8.0)
    leaver = world.devices[2]
    participation = leaver.node.participations[task]
    world.queue.run(world.queue.now + 10.0, lambda: participation.exchanges >= 15)
    withdraw(leaver, task, way)
    world.run(5.0)
    assert leaver.get_status(task)["is_included"] is False
    assert get_report(leaver, task) == ("kept", False)


@pytest.mark.parametrize("way", ["leave", "pause"])
def test_rows_in_a_served_earlier_revision_count_as_included(way):
    world, task, a, b, _ = start(3)
    go_open(world, task, [a, b])
    secure = revise(world, task, world.devices, privacy="sums")
    b.feed(ev.AcceptTask(secure))
    withdraw(b, task, way)
    world.run(20.0)
    assert a.get_status(task)["served_id"] == task.hex()
    assert get_report(b, task) == ("kept", False)


def test_device_that_has_sent_nothing_is_told_so():
    world = Consortium(3)
    task = world.create_task(world.devices[:1], expected=world.devices)
    world.run()
    withdraw(world.devices[0], task, "leave")
    assert get_report(world.devices[0], task) == ("never-sent", True)


def test_open_revision_is_deleted_once_its_successor_serves_its_own_model():
    network = add_class_beside_sleeper()
    first, _, sleeper = network.devices
    assert "weights" in list_stored_parts(first, network.id)
    network.wake(sleeper)
    network.run(30.0)
    for device in network.devices:
        assert list_stored_parts(device, network.id) == []
    network.skip_days(0.0)
    earlier = first.node.participations[network.id]
    assert earlier.has_shared
    assert earlier.statistics.number > 0
    assert any(entry.task == network.id for entry in first.disk.sent)


def test_secure_revision_outlasts_its_successor():
    world, task, a, b, c = start(3)
    revision = go_open(world, task, [a, b, c])
    assert a.get_status(revision)["peers"] == 3
    assert "statistics" in list_stored_parts(a, task)

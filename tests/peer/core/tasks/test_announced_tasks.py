"""A device's record names its running tasks and shows its departures, however many have ended."""

from dataclasses import replace

import pytest

from peer.core import events as ev
from peer.core import signed_document_sync
from peer.core.custom_models.training_coordinator import CustomModels
from peer.core.overlay import membership
from protocol.membership.peer_records import MAX_TASKS, PeerRecord
from tests.soak.many_tasks import Laboratory, play
from tests.soak.statements.kinds import KINDS
from tests.soak.statements.network import Network

pytestmark = pytest.mark.slow


def list_announced(device):
    return device.node.membership.announced


def list_refusals(lab):
    return [facts["reason"] for _, _, kind, facts in lab.events if kind == "command.refused"]


def test_only_a_full_record_leaves_higher_ids_unknown():
    ids = [bytes([2 * number + 1]) * 32 for number in range(MAX_TASKS)]
    full = PeerRecord(1, "a", (), tuple(ids), 0)
    between = bytes([2]) * 32
    above = bytes([255]) * 32
    assert not full.excludes(ids[0])
    assert full.excludes(between)
    assert not full.excludes(above)
    assert replace(full, tasks=full.tasks[:-1]).excludes(above)


def test_newest_finished_tasks_fill_the_record_and_late_devices_get_older_models():
    lab = Laboratory(3)
    *members, late = lab.devices
    late.power_off(is_silent=False)
    running = lab.create("stored", members)
    ids = lab.run_experiments(["gossip"] * 40, members)
    assert set(list_announced(members[0])) == {running, *ids[-30:]}

    lab.wake(late)
    lab.run()
    lab.accept(late, ids[0])
    lab.run(30.0)
    assert lab.count_devices(late, ids[0]) == 2


def test_new_task_is_refused_rather_than_displacing_a_running_one():
    lab = Laboratory(2)
    lab.min_peers = 2
    device = lab.devices[0]
    ids = [lab.create("averaged", [device]) for _ in range(MAX_TASKS)]
    assert not list_refusals(lab)
    extra = [lab.create("averaged", [device]) for _ in range(4)]
    assert len(list_refusals(lab)) == len(extra)
    assert set(list_announced(device)) == set(ids)

    lab.finish(ids[0], [device])
    lab.accept(device, extra[0])
    lab.run()
    assert set(list_announced(device)) == {*ids[1:], extra[0]}


def test_task_that_lacks_devices_gives_way_to_one_that_trains():
    lab = Laboratory(2)
    lab.min_peers = 3
    device = lab.devices[0]
    waiting = [lab.create("averaged", [device]) for _ in range(MAX_TASKS)]
    lab.min_peers = 1
    extra = [lab.create("averaged", [device]) for _ in range(4)]
    lab.run()
    assert not list_refusals(lab)
    assert min(extra) < max(waiting)
    assert min(extra) in list_announced(device)


@pytest.mark.parametrize("min_peers", [1, 2])
def test_open_task_trains_unannounced_if_the_others_can_start_it(min_peers):
    lab = Laboratory(min_peers + 1)
    lab.min_peers = min_peers
    first = lab.devices[0]
    for _ in range(3 * MAX_TASKS):
        lab.create("gossip", [first])
    lab.run()
    task_id = lab.create("averaged", lab.devices)
    lab.run(60.0)
    assert not list_refusals(lab)
    assert task_id not in list_announced(first)
    assert {lab.count_devices(device, task_id) for device in lab.devices} == {len(lab.devices)}


@pytest.mark.parametrize("kind", ["secure", "synchronous"])
def test_tasks_that_need_no_record_train_beyond_its_size(kind):
    lab = Laboratory(3)
    first = lab.devices[0]
    for _ in range(3 * MAX_TASKS):
        lab.create("gossip", [first])
    task_id = lab.create(kind, lab.devices)
    lab.run(30.0)
    assert task_id not in list_announced(first)
    assert lab.count_devices(first, task_id) == 3


def test_departure_shows_although_the_remaining_tasks_would_fill_the_record():
    lab = Laboratory(2)
    first, second = lab.devices
    built_in = max(lab.create("averaged", lab.devices) for _ in range(8))
    lab.run()
    while sum(task_id < built_in for task_id in lab.tasks) <= MAX_TASKS:
        lab.create("gossip", [second])
    lab.run(200.0)
    assert built_in > max(list_announced(second))
    assert first.node.participations[built_in].n_departures == 0

    second.feed(ev.LeaveTask(built_in, erase=False))
    lab.run(30.0)
    assert first.node.participations[built_in].n_departures == 1


def test_finished_tasks_leave_room_for_new_cards(monkeypatch):
    monkeypatch.setattr(signed_document_sync, "MAX_TASKS", MAX_TASKS + 2)
    lab = Laboratory(3)
    *members, bystander = lab.devices
    ids = lab.run_experiments(["gossip"] * 40, members)
    assert bystander.node.extensions.get(CustomModels).runs.keys() == set(ids)


def test_full_list_of_cards_refuses_a_new_task_but_not_a_revision(monkeypatch):
    monkeypatch.setattr(signed_document_sync, "MAX_TASKS", 1)
    network = Network(KINDS["stored"], 0)
    network.run()
    author = network.devices[0]
    assert author.node.find_task_limit(author.now())
    other = network.create_task(network.devices)
    assert other not in author.node.participations
    revision = network.revise(network.devices, about="New")
    assert all(revision in device.node.participations for device in network.devices)


def test_revocation_beyond_the_limit_is_refused(monkeypatch):
    monkeypatch.setattr(membership, "MAX_REVOCATIONS", 1)
    lab = Laboratory(3)
    founder, *others = lab.devices
    for device in others:
        founder.feed(ev.RevokePeer(device.peer))
        lab.run()
    assert list_refusals(lab) == [membership.TOO_MANY_REVOCATIONS]


def test_last_of_many_tasks_trains_like_the_first():
    play(7)

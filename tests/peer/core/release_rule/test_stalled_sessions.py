"""Members that keep a session from starting, and the first model of a task whose expected device
sleeps.
"""

from dataclasses import replace

import pytest

from peer.core.events import AcceptTask
from peer.worker.jobs import TaskDataset
from protocol.cards.task_record import WAKE_TIMEOUT_S
from scenarios.upkeep.secagg_test_network import DAY_S, Consortium
from tests.peer.core.secagg.test_absent_devices import assert_pooled, predict

pytestmark = pytest.mark.slow_file


def break_entries(device, fault):
    """Make a device announce another permit, or send no ENTRY, until it restarts."""
    sums = device.node._exchanges.secagg._sums
    update = sums.update_participant

    def update_wrongly(task, participant, now):
        if fault == "silent":
            return []
        if participant is not None and participant.permit is not None:
            participant = replace(participant, permit=bytes(32))
        return update(task, participant, now)

    sums.update_participant = update_wrongly


def start_with_holdout(size, updates, fault):
    world = Consortium(size)
    break_entries(world.devices[-1], fault)
    return world, world.create_task(world.devices, updates, wait_for_absent=int(DAY_S))


def get_wait(device, task):
    wait = device.get_status(task)["wait"]
    return wait and (wait["cause"], "".join(wait["devices"]))


@pytest.mark.parametrize("updates", ["batched", "per-site", "immediate"])
@pytest.mark.parametrize(
    ("fault", "cause"), [("other permit", "disagreement"), ("silent", "no-entry")]
)
def test_holdout_is_named_and_the_others_go_on(updates, fault, cause):
    world, task = start_with_holdout(4, updates, fault)
    world.run(15)
    assert [get_wait(device, task) for device in world.devices[:3]] == [(cause, "d")] * 3
    world.run(25)
    assert [device.get_status(task)["rows_total"] for device in world.devices[:3]] == [60] * 3
    assert (
        world.exposure.find_leak(consenting=() if updates == "batched" else range(4)),
        world.list_refusals(),
    ) == (None, [])


@pytest.mark.slow
def test_holdout_stays_in_a_carried_total_and_returns_when_it_is_repaired():
    world = Consortium(4)
    a, *_, d = world.devices
    task = world.create_task(world.devices, "immediate", wait_for_absent=int(DAY_S))
    world.run()
    break_entries(d, "other permit")
    for device in world.devices:
        world.edit(device, add=10)
    world.run(60)
    assert (a.get_status(task)["rows_total"], get_wait(a, task)) == (110, ("left-out", "d"))

    del d.node._exchanges.secagg._sums.update_participant
    world.run(620)
    assert (a.get_status(task)["rows_total"], get_wait(a, task)) == (120, None)


@pytest.mark.slow
def test_others_do_not_go_on_if_that_would_expose_the_holdout():
    world = Consortium(4)
    world.create_task(world.devices)
    world.run()
    break_entries(world.devices[3], "other permit")
    second = world.create_task(world.devices)
    world.run(100)
    assert get_wait(world.devices[0], second) == ("disagreement", "d")
    assert (world.devices[0].get_status(second)["contributors"], world.exposure.find_leak()) == (
        [],
        None,
    )


@pytest.mark.slow
@pytest.mark.parametrize(
    ("updates", "is_asleep", "n_peers"),
    [("per-site", True, 3), ("immediate", True, 3), ("batched", True, 1), ("per-site", False, 1)],
)
def test_first_model_waits_minutes_for_a_sleeper_that_can_join_later(updates, is_asleep, n_peers):
    world = Consortium(4)
    *present, late = world.devices
    for device in present:
        # Each knows of its partners before it has read its rows.
        device.readable_at = world.queue.now + 2
    task = world.create_task(present, updates, expected=world.devices)
    if is_asleep:
        late.power_off(is_silent=False)
    world.run(30)
    assert [device.get_status(task)["rows_total"] for device in present] == [20] * 3
    world.run(WAKE_TIMEOUT_S)
    assert [device.get_status(task)["peers"] for device in present] == [n_peers] * 3


@pytest.mark.slow
def test_local_weights_are_served_but_never_offered_until_the_first_aggregate(monkeypatch):
    compute_statistics = TaskDataset.initial_arrays

    def open_like_the_daemon(dataset, *arguments, **options):
        arrays = compute_statistics(dataset, *arguments, **options)
        return arrays | dataset.fit_local_weights(arrays)

    monkeypatch.setattr(TaskDataset, "initial_arrays", open_like_the_daemon)
    world = Consortium(3)
    a, b, late = world.devices
    task = world.create_task([a, b], "immediate", model="linear-sgd", expected=world.devices)
    world.run(30)
    for device in (a, b):
        assert_pooled(world, device, task, [device.rows])
        assert [part.published for part in device.node._tasks[task].parts.values()] == [None, None]
        assert (task, "weights") not in device.disk.results

    late.feed(AcceptTask(task))
    world.run(30)
    assert a.get_status(task)["peers"] == 3
    assert predict(world, a, task).tolist() == predict(world, b, task).tolist()


@pytest.mark.parametrize(("n_present", "has_deadline"), [(2, False), (3, True)])
def test_start_wait_has_a_deadline_only_if_the_others_form_a_quorum(n_present, has_deadline):
    world = Consortium(4)
    task = world.create_task(world.devices[:n_present], "per-site", expected=world.devices)
    world.run(3)
    wait = world.devices[0].get_status(task)["wait"]
    assert (wait["cause"], wait["deadline"] is not None) == ("start", has_deadline)

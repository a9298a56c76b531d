"""Among devices that nobody watches, no task starves and no owner is asked for what the next rows
will settle.
"""

from itertools import combinations

import pytest

from peer.core import events as ev
from peer.core.extension_router import ExtensionRouter
from protocol.cards.task_notices import NOTICES
from protocol.connection import DEAD_S
from protocol.secagg.attendance import RESTORED_DEVICES
from scenarios.sim.network import Barrier
from scenarios.upkeep.backups import Backup
from scenarios.upkeep.secagg_test_network import DAY_S, MIN_ROWS, Consortium

from .test_lifecycle import approve, block, requests, rows

pytestmark = pytest.mark.slow_file

WAIT_S = int(DAY_S)


def append(world, devices, count=2 * MIN_ROWS):
    for device in devices:
        world.edit(device, add=count)
    world.run()


def count_rows(devices):
    return sum(len(device.rows) for device in devices)


def list_requests(world):
    return [facts for _, _, kind, facts in world.events if kind == "approval.requested"]


def end_wait(world, task, device, by_command):
    if by_command:
        device.feed(ev.ExtensionCommand(NOTICES, "start", {"task": task}))
    else:
        world.skip_days(1.01)
    world.run(20)


@pytest.mark.slow
@pytest.mark.parametrize("by_command", [True, False])
def test_task_that_cannot_carry_a_device_takes_turns_with_one_that_does(by_command):
    world = Consortium(4)
    *present, sleeper = world.devices
    a = present[0]
    exact = world.create_task(world.devices, wait_for_absent=WAIT_S)
    world.run()
    scored = world.create_task(world.devices, wait_for_absent=WAIT_S, is_evaluated=True)
    world.run()
    sleeper.power_off(is_silent=False)
    world.run(20)
    append(world, present)
    assert (rows(a, exact), rows(a, scored), block(a, scored)) == (110, 80, ("absent", "d"))

    end_wait(world, scored, present[1], by_command)
    assert a.get_status(scored)["why"].startswith(
        "the next update is waiting for d (offline), or for 5 new rows on each of 3 devices"
    )
    totals = []
    for _ in range(3):
        append(world, present)
        totals.append((rows(a, exact), rows(a, scored)))
    assert totals == [(110, 120), (170, 120), (170, 180)]
    assert (list_requests(world), world.exposure.find_leak()) == ([], None)


def restore_while_another_sleeps(updates):
    world = Consortium(5)
    *_, restored, sleeper = world.devices
    task = world.create_task(world.devices, updates, wait_for_absent=WAIT_S)
    world.run()
    backup = Backup(restored)
    append(world, world.devices)
    sleeper.power_off(is_silent=False)
    restored.power_off(is_silent=False)
    world.run(20)
    backup.restore()
    world.wake(restored)
    world.run()
    return world, task


@pytest.mark.slow
@pytest.mark.parametrize(
    ("updates", "by_command"), [("immediate", True), ("per-site", False), ("batched", True)]
)
def test_restored_device_adds_rows_when_its_wait_ends(updates, by_command):
    world, task = restore_while_another_sleeps(updates)
    a, *_, sleeper = world.devices
    append(world, world.online)
    assert (rows(a, task), block(a, task)) == (180, ("absent", "e"))
    assert "new rows of d (restored from a backup)" in a.get_status(task)["why"]

    end_wait(world, task, a, by_command)
    append(world, world.online)
    assert rows(a, task) == count_rows(world.online)
    world.wake(sleeper)
    append(world, world.devices)
    assert rows(a, task) == count_rows(world.devices)
    assert (list_requests(world), world.exposure.find_leak()) == ([], None)


@pytest.mark.slow
@pytest.mark.parametrize("has_older_members", [False, True])
def test_restored_device_misses_two_batched_updates_unless_a_member_cannot_follow(
    monkeypatch, has_older_members
):
    if has_older_members:
        advertised = ExtensionRouter.capabilities.fget
        older = property(
            lambda self: tuple(name for name in advertised(self) if name != RESTORED_DEVICES)
        )
        monkeypatch.setattr(ExtensionRouter, "capabilities", older)
    world, task = restore_while_another_sleeps("batched")
    for _ in range(3):
        append(world, world.online)
    assert rows(world.devices[0], task) == (240 if has_older_members else count_rows(world.online))


def split_update_and_heal(updates, **options):
    world = Consortium(6)
    task = world.create_task(world.devices, updates, **options)
    world.run()
    barrier = Barrier(frozenset(range(3)), is_both=True)
    world.network.raise_barrier(barrier)
    world.run(2 * DEAD_S)
    append(world, world.devices)
    world.network.lift_barrier(barrier)
    for first, second in combinations(world.devices, 2):
        first.feed(ev.Candidate(second.address))
    world.run(20)
    return world, task


@pytest.mark.slow
def test_healed_partition_waits_for_the_next_rows():
    world, task = split_update_and_heal("batched", wait_for_absent=WAIT_S)
    status = world.devices[0].get_status(task)
    assert (status["state"], status["blocked"]["cause"]) == ("running", "new-rows")
    assert "5 new rows on each of 3 devices" in status["why"]
    append(world, world.devices[2:5])
    assert rows(world.devices[0], task) == count_rows(world.devices)
    assert (list_requests(world), world.exposure.find_leak()) == ([], None)


@pytest.mark.slow
def test_owner_who_approves_unasked_makes_the_others_be_asked():
    world, task = split_update_and_heal("batched", wait_for_absent=WAIT_S)
    approve(world, task, world.devices[0])
    assert requests(world, task) == dict.fromkeys("bcdef", "waiver")
    approve(world, task, *world.devices[1:])
    assert rows(world.devices[0], task) == count_rows(world.devices)


@pytest.mark.slow
def test_request_of_another_member_stays_listed_while_a_device_reloads_its_rows():
    world, task = split_update_and_heal("batched", wait_for_absent=WAIT_S)
    first, second, *others = world.devices
    approve(world, task, first)

    def is_request_missing():
        return not requests(world, task).keys() >= set("cdef")

    world.edit(second, add=1)
    # The simulation stops at the first event after which a request is missing.
    world.queue.run(world.queue.now + 4, is_request_missing)
    assert requests(world, task) == dict.fromkeys("bcdef", "waiver")
    approve(world, task, second, *others)
    assert rows(first, task) == count_rows(world.devices)


@pytest.mark.slow
def test_halves_that_reached_the_same_number_are_joined():
    world, task = split_update_and_heal("per-site", wait_for_absent=0, is_evaluated=True)
    assert [rows(device, task) for device in world.devices] == [180] * 6


@pytest.mark.parametrize("updates", ["batched", "per-site"])
def test_rolling_log_waits_like_appended_rows(updates):
    world = Consortium(3)
    task = world.create_task(world.devices, updates)
    world.run()
    for device in world.devices:
        world.edit(device, add=2, remove=2)
    world.run()
    assert (
        len(world.exposure.sessions),
        world.devices[0].get_status(task)["snapshot"]["waiting_rows"],
    ) == (1, 2)
    for device in world.devices:
        world.edit(device, add=MIN_ROWS, remove=MIN_ROWS)
    world.run()
    assert all(device.get_status(task)["is_current"] for device in world.devices)
    assert (list_requests(world), world.exposure.find_leak()) == ([], None)


@pytest.mark.parametrize(("new_rows", "asked"), [(2 * MIN_ROWS, ""), (20, "abc")])
def test_rotated_log_waits_but_a_replaced_table_asks(new_rows, asked):
    world = Consortium(3)
    task = world.create_task(world.devices)
    world.run()
    world.edit(world.devices[0], add=new_rows, remove=20)
    world.run()
    assert requests(world, task) == dict.fromkeys(asked, "waiver")


@pytest.mark.parametrize(("n_updates", "asked"), [(0, {"d": "waiver"}), (2, {})])
def test_newcomer_is_asked_unless_rows_arrive_regularly(n_updates, asked):
    world = Consortium(4)
    task = world.create_task(world.devices[:3])
    world.run()
    for _ in range(n_updates):
        append(world, world.devices[:3])
    world.devices[3].feed(ev.AcceptTask(task))
    world.run()
    assert requests(world, task) == asked


@pytest.mark.slow
def test_device_that_entered_a_version_unheard_and_was_then_carried_does_not_repeat_it():
    world = Consortium(4)
    *others, unheard = world.devices
    task = world.create_task(world.devices, wait_for_absent=WAIT_S)
    world.run()
    append(world, [unheard], 1)
    barrier = Barrier(frozenset([unheard.number]), is_both=False)
    world.network.raise_barrier(barrier)
    append(world, others)
    assert [session.inputs.keys() for session in world.exposure.sessions.values()][-1] == {
        unheard.number
    }
    unheard.power_off(is_silent=True)
    world.run(2 * DEAD_S)
    assert rows(others[0], task) == 110

    # Both attempts had the same version, which holds the device's earlier rows and not the ones
    # that it has recorded.
    world.network.lift_barrier(barrier)
    world.wake(unheard)
    world.run(20)
    assert (rows(others[0], task), world.exposure.find_leak()) == (110, None)

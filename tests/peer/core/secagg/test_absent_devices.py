"""Devices that sleep, restart and leave, among simulated devices that run the real core."""

from dataclasses import replace

import numpy as np
import pytest

from peer.consent.grants import DeviceConditions, Grant
from peer.core import events as ev
from peer.core.release_rule.replication import SAVE_DELAY_S
from peer.learning.encoded_dataset import Rows
from peer.learning.models import fit
from peer.worker.jobs import fit_local_model, select_prefixed
from protocol.cards.task_notices import NOTICES
from scenarios.sim.inputs_and_results import Latency
from scenarios.upkeep.secagg_test_network import DAY_S, Consortium

pytestmark = pytest.mark.slow

POLICIES = ["batched", "per-site", "immediate"]
WAIT_S = int(3 * DAY_S)
PROBE = np.random.default_rng(0).random((20, 2))


def start(size, updates="batched", model="ridge", wait_s=WAIT_S, **fields):
    world = Consortium(size)
    task = world.create_task(world.devices, updates, wait_for_absent=wait_s, model=model, **fields)
    world.run(6)
    assert world.devices[0].get_status(task)["peers"] == size
    return world, task, *world.devices


def switch_off(world, *devices):
    for device in devices:
        device.power_off(is_silent=False)
    world.run(1)


def wake(world, *devices):
    for device in devices:
        world.wake(device)
    world.run(25)


def append(world, *devices):
    for device in devices:
        world.edit(device, add=10)
    world.run(25)


def predict(world, device, task):
    arrays = device.node.get_model_arrays(task)
    model = fit(
        world.tasks[task],
        select_prefixed("statistics/", arrays),
        select_prefixed("weights/", arrays) or None,
    )
    return model.predict(PROBE)


def assert_pooled(world, device, task, tables):
    pooled = Rows(
        np.concatenate([rows.X for rows in tables]), np.concatenate([rows.y for rows in tables])
    )
    assert device.get_status(task)["rows_total"] == len(pooled)
    np.testing.assert_allclose(
        predict(world, device, task),
        fit_local_model(world.tasks[task], pooled).predict(PROBE),
        atol=1e-9,
    )


def get_cause(device, task):
    return (device.get_status(task)["blocked"] or {}).get("cause")


@pytest.mark.parametrize("updates", POLICIES)
def test_update_carries_the_rows_of_sleeping_devices(updates):
    world, task, a, b, c, d, e = start(5, updates)
    switch_off(world, d, e)
    append(world, a, b, c)
    assert_pooled(world, a, task, [device.rows for device in world.devices])
    coverage = a.get_status(task)["coverage"]
    assert [(device["name"], device["is_online"]) for device in coverage["devices"]] == [
        (name, name in "abc") for name in "abcde"
    ]
    assert coverage["devices"][3]["as_of"] < coverage["devices"][0]["as_of"]
    assert coverage["summary"] == "the model holds the rows of d and e (offline) as of 32 s ago"

    sessions = len(world.exposure.sessions)
    wake(world, d, e)
    status = d.get_status(task)
    assert (status["approval"], status["blocked"], status["is_current"]) == (None, None, True)
    assert_pooled(world, d, task, [device.rows for device in world.devices])
    assert len(world.exposure.sessions) == sessions
    assert world.exposure.find_leak() is None


@pytest.mark.parametrize("updates", POLICIES)
def test_device_that_slept_through_an_update_replaces_its_own_snapshot(updates):
    world, task, a, b, c, d, e = start(5, updates)
    switch_off(world, d, e)
    append(world, a, b, c)
    switch_off(world, a, b)
    wake(world, d, e)
    append(world, c, d, e)
    assert_pooled(world, e, task, [device.rows for device in world.devices])
    assert world.exposure.find_leak() is None


def test_new_task_repeats_a_carried_version_without_exposing_the_sleeper():
    world, _, a, b, c, d = start(4)
    standing = d.rows
    switch_off(world, d)
    append(world, a, b, c)
    world.edit(d, add=2)
    second = world.create_task([a, b, c], wait_for_absent=WAIT_S)
    world.run(30)
    assert get_cause(a, second) == "offline"
    wake(world, d)
    d.feed(ev.AcceptTask(second))
    world.run(30)
    assert_pooled(world, a, second, [a.rows, b.rows, c.rows, standing])
    assert world.exposure.find_leak() is None


def test_two_tasks_on_one_dataset_both_carry_a_sleeper():
    world, first, a, b, c, d = start(4)
    second = world.create_task(world.devices, wait_for_absent=WAIT_S)
    world.run(6)
    switch_off(world, d)
    append(world, a, b, c)
    append(world, a, b, c)
    for task in (first, second):
        assert_pooled(world, a, task, [device.rows for device in world.devices])
    assert world.exposure.find_leak() is None


def test_each_group_of_a_large_task_carries_its_own_sleepers():
    world = Consortium(10)
    for device in world.devices:
        device.config = replace(device.config, most_together=6)
    world.skip_days(0)
    task = world.create_task(world.devices, "per-site", wait_for_absent=WAIT_S)
    world.run(8)
    groups = {device.node._tasks[task].statistics.group: device for device in world.devices}
    assert len(groups) == 2
    sleepers = groups.values()
    switch_off(world, *sleepers)
    append(world, *world.online)
    assert_pooled(world, world.online[0], task, [device.rows for device in world.devices])
    wake(world, *sleepers)
    for sleeper in sleepers:
        assert_pooled(world, sleeper, task, [device.rows for device in world.devices])


def test_corrected_outlier_leaves_no_trace_in_a_carried_total():
    world, task, a, b, _, d = start(4, "immediate")
    switch_off(world, d)
    correct = a.rows
    world.set_rows(a, Rows(correct.X * 1e8, correct.y))
    world.run(25)
    world.set_rows(a, correct)
    world.run(5)
    assert_pooled(world, b, task, [device.rows for device in world.devices])


def test_model_that_depends_on_its_scaling_is_carried_too():
    world, task, a, b, _, d = start(4, "immediate", "rff-ridge")
    switch_off(world, d)
    append(world, a)
    assert a.get_status(task)["rows_total"] == 90
    np.testing.assert_array_equal(predict(world, a, task), predict(world, b, task))


@pytest.mark.parametrize("updates", POLICIES)
def test_leaving_device_subtracts_its_rows_and_the_sleeper_stays(updates):
    world, task, a, b, c, d, e = start(5, updates)
    switch_off(world, e)
    d.feed(ev.LeaveTask(task, erase=False))
    assert "keep this device on" in d.get_status(task)["coverage"]["summary"]
    if updates == "batched":
        world.run(20)
        assert a.get_status(task)["contributors"] == list("abcde")
        append(world, a, b, c)
    world.run(20)
    assert_pooled(world, a, task, [a.rows, b.rows, c.rows, e.rows])
    assert "keep this device on" not in d.get_status(task)["coverage"]["summary"]

    append(world, a, b, c)
    assert_pooled(world, b, task, [a.rows, b.rows, c.rows, e.rows])
    assert d.get_status(task)["is_forgotten"]
    assert world.exposure.find_leak() is None


def test_leaving_device_completes_a_quorum_and_supplies_the_total_after_a_restart():
    world, task, a, b, c, d, e = start(5, "per-site")
    switch_off(world, d, e)
    append(world, a)
    switch_off(world, a, b)
    c.feed(ev.LeaveTask(task, erase=False))
    switch_off(world, c)
    wake(world, c, d, e)
    assert_pooled(world, d, task, [a.rows, b.rows, d.rows, e.rows])


def test_carried_device_that_leaves_is_not_told_that_it_is_forgotten_too_early():
    world, task, a, b, c, d = start(4)
    switch_off(world, d)
    append(world, a, b, c)
    wake(world, d)
    assert d.get_status(task)["epoch"] == a.get_status(task)["epoch"]
    d.feed(ev.LeaveTask(task, erase=False))
    world.run(50)
    assert a.get_status(task)["contributors"] == list("abcd")
    assert d.get_status(task)["is_forgotten"] is False


@pytest.mark.parametrize("event", ["erase", "leave and pause", "leave and switch off"])
def test_total_starts_from_zero_if_a_departed_device_cannot_subtract(event):
    world, task, a, b, c, d, e = start(5, "immediate")
    switch_off(world, e)
    d.feed(ev.LeaveTask(task, erase=event == "erase"))
    if event == "leave and pause":
        d.feed(ev.PauseSharing())
    world.run(0.1)
    sums = d.get_status(task)["exchanges"]
    if event == "leave and switch off":
        switch_off(world, d)
    world.run(20)
    assert_pooled(world, a, task, [a.rows, b.rows, c.rows])
    assert (
        a.get_status(task)["coverage"]["summary"]
        == "the model lacks the rows of e (offline); a device is added when it is back"
    )
    wake(world, d, e)
    assert_pooled(world, a, task, [a.rows, b.rows, c.rows, e.rows])
    assert d.get_status(task)["exchanges"] <= sums


@pytest.mark.parametrize("ending", ["resume", "start"])
def test_update_waits_for_a_device_without_readable_rows_rather_than_lose_a_sleeper(ending):
    world, task, a, b, c, d, e = start(5, "immediate")
    switch_off(world, e)
    rows = d.rows
    world.set_rows(d, None)
    append(world, a)
    status = a.get_status(task)
    assert status["rows_total"] == 100
    assert status["why"].startswith(
        "an update without d (paused) would also lose the rows of e (offline), so it waits"
    )
    if ending == "resume":
        world.set_rows(d, rows)
        expected = [device.rows for device in world.devices]
    else:
        b.feed(ev.ExtensionCommand(NOTICES, "start", {"task": task}))
        expected = [a.rows, b.rows, c.rows]
    world.run(5)
    assert_pooled(world, a, task, expected)


def test_paused_device_is_removed_without_waiting_for_a_sleeper_and_returns_when_it_resumes():
    world, task, a, b, c, d, e = start(5, "per-site")
    switch_off(world, e)
    d.feed(ev.PauseSharing())
    world.run(20)
    assert_pooled(world, a, task, [a.rows, b.rows, c.rows])
    wake(world, e)
    assert_pooled(world, a, task, [a.rows, b.rows, c.rows, e.rows])
    d.feed(ev.ResumeSharing())
    world.run(5)
    assert_pooled(world, a, task, [device.rows for device in world.devices])
    assert world.exposure.find_leak() is None


@pytest.mark.parametrize("updates", POLICIES)
def test_device_that_was_carried_while_on_battery_replaces_its_snapshot(updates):
    world, task, a, b, c, d = start(4, updates)
    d.feed(ev.SetGrant(task, Grant(not_on_battery=True)))
    append(world, a, b, c)
    assert "d (away)" in a.get_status(task)["coverage"]["summary"]
    assert d.get_status(task)["wait"]["cause"] == "paused"
    d.feed(ev.ConditionsChanged(DeviceConditions(on_battery=False)))
    append(world, b, c, d)
    assert_pooled(world, d, task, [device.rows for device in world.devices])
    assert world.exposure.find_leak() is None


def test_device_that_lost_its_snapshot_is_carried_until_all_are_present():
    world, task, a, b, c, d, e = start(5, "immediate")
    switch_off(world, e)
    standing = d.rows
    d.feed(ev.LeaveTask(task, erase=True))
    d.feed(ev.AcceptTask(task))
    append(world, a, d)
    assert_pooled(world, a, task, [a.rows, b.rows, c.rows, standing, e.rows])
    wake(world, e)
    assert_pooled(world, a, task, [device.rows for device in world.devices])


@pytest.mark.parametrize(
    ("model", "wait_s"),
    [("linear-sgd", WAIT_S), ("ridge", None)],
    ids=["iterative", "card of 0.3.0"],
)
def test_update_waits_for_a_sleeper_until_any_member_starts_it(model, wait_s):
    world, task, a, b, c, d = start(4, "immediate", model, wait_s)
    switch_off(world, d)
    append(world, a)
    status = b.get_status(task)
    assert status["rows_total"] == 80
    assert (
        status["why"]
        == "the next update would lose the rows of d (offline), so it waits for up to 3 days more"
    )
    assert status["next"] == "chinwag task start task-0"
    b.feed(ev.ExtensionCommand(NOTICES, "start", {"task": task}))
    world.run(10)
    status = c.get_status(task)
    assert (status["rows_total"], status["blocked"]) == (70, None)
    assert status["coverage"]["summary"] == "the model lacks the rows of d"


def test_wait_for_a_sleeper_is_bounded_across_restarts():
    world, task, a, _, _, d = start(4, "immediate", "linear-sgd", wait_s=120)
    switch_off(world, d)
    append(world, a)
    world.skip_days(60 / DAY_S)
    world.run(20)
    assert get_cause(a, task) == "absent"
    world.run(45)
    assert a.get_status(task)["rows_total"] == 70


def interrupt_training(updates, model, sums):
    world = Consortium(4, latency=Latency(20.0))
    for device in world.devices:
        world.edit(device, add=20)
    task = world.create_task(world.devices, updates, wait_for_absent=WAIT_S, model=model)
    a, *_, d = world.devices
    world.queue.run(60, lambda: task in a.node._tasks and a.node._tasks[task].exchanges >= sums)
    assert not a.get_status(task)["contributors"]
    d.power_off(is_silent=False)
    return world, task, a, d


@pytest.mark.parametrize(("model", "sums"), [("linear-sgd", 6), ("boosted-regressor", 20)])
def test_interrupted_run_serves_an_unfinished_model_and_resumes(model, sums):
    world, task, a, d = interrupt_training("batched", model, sums)
    world.run(40)
    status = a.get_status(task)
    assert status["coverage"]["is_unfinished"]
    assert status["contributors"] == list("abcd")
    assert status["why"].startswith(
        "training was interrupted and continues when d (offline) is back"
    )
    assert status["next"] == "on d: chinwag start"
    assert np.ptp(predict(world, a, task)) > 0

    wake(world, d)
    undisturbed = Consortium(4)
    for device, original in zip(undisturbed.devices, world.devices, strict=True):
        undisturbed.set_rows(device, original.rows)
    reference = undisturbed.create_task(undisturbed.devices, wait_for_absent=WAIT_S, model=model)
    undisturbed.run(20)
    assert not a.get_status(task)["coverage"]["is_unfinished"]
    np.testing.assert_array_equal(
        predict(world, d, task), predict(undisturbed, undisturbed.devices[0], reference)
    )
    assert (
        a.get_status(task)["exchanges"]
        <= undisturbed.devices[0].get_status(reference)["exchanges"] + 2
    )


def test_run_does_not_resume_from_totals_over_other_rows():
    world, task, a, d = interrupt_training("immediate", "linear-sgd", 5)
    world.edit(d, add=10)
    wake(world, d)
    assert a.get_status(task)["rows_total"] == 170


def test_unprotected_run_goes_on_without_a_member_that_stays_away():
    world, task, a, _ = interrupt_training("per-site", "linear-sgd", 5)
    world.run(40)
    assert a.get_status(task)["contributors"] == list("abc")


@pytest.mark.parametrize("updates", POLICIES)
def test_device_is_carried_after_a_power_cut_that_follows_the_first_total(updates):
    world = Consortium(4)
    task = world.create_task(world.devices, updates, wait_for_absent=WAIT_S)
    lost, *others = world.devices
    while any(device.get_status(task)["peers"] != 4 for device in world.devices):
        assert world.queue.now < SAVE_DELAY_S
        world.run(0.1)
    switch_off(world, *world.devices)
    wake(world, *others)
    append(world, *others)
    assert_pooled(world, others[0], task, [lost.rows, *(device.rows for device in others)])

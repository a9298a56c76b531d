"""The per-site policy, and rows that wait without a request, among simulated devices that run the
real core.
"""

import pytest

from peer.core import events as ev
from scenarios.upkeep.secagg_test_network import Consortium

from .test_lifecycle import approve, block, requests, rows, start

pytestmark = pytest.mark.slow_file


def announcements(world):
    return [
        (number, facts["exposes"])
        for _, number, kind, facts in world.events
        if kind == "approval.requested"
    ]


@pytest.mark.slow
def test_joins_departures_and_subsets_need_no_approval():
    world, task, a, b, c, d = start(4, 3, "per-site")
    d.feed(ev.AcceptTask(task))
    world.run()
    assert rows(a, task) == 80
    c.feed(ev.LeaveTask(task, erase=False))
    others = world.create_task([a, b, c], "per-site")
    world.run()
    assert (rows(a, task), rows(a, others), announcements(world)) == (60, 60, [])
    assert a.get_status(task)["snapshot"] == {
        "has_copy": True,
        "is_waived": False,
        "policy": "per-site",
        "waiting_rows": 0,
    }


@pytest.mark.parametrize("updates", ["per-site", "batched"])
def test_a_few_added_rows_wait_without_a_request_until_the_owner_releases_them(updates):
    world, task, a, b, _ = start(3, updates=updates)
    world.edit(b, add=3)
    world.run()
    assert (rows(a, task), block(a, task), block(b, task), announcements(world)) == (
        60,
        None,
        None,
        [],
    )
    assert b.get_status(task)["snapshot"]["waiting_rows"] == 3
    approve(world, task, b)
    assert (rows(a, task), b.get_status(task)["snapshot"]["waiting_rows"]) == (63, 0)


def test_loggers_that_fill_their_batches_one_after_another_ask_nobody():
    world, task, *loggers = start(3)
    for device in loggers * 2:
        world.edit(device, add=6)
        world.run()
        assert block(loggers[0], task) is None
    assert (rows(loggers[0], task), announcements(world)) == (96, [])


def test_one_site_updates_alone_while_another_contributes_its_earlier_rows():
    world, task, a, b, _ = start(3, updates="per-site")
    world.edit(b, add=4)
    world.edit(a, add=5)
    world.run()
    assert rows(a, task) == 65
    world.edit(b, add=1)
    world.run()
    assert rows(a, task) == 70


@pytest.mark.slow
def test_small_correction_asks_its_owner_once_with_the_count_and_nobody_waits():
    world, first, a, b, _, _ = start(4, updates="per-site")
    second = world.create_task(world.devices, "per-site")
    world.run()
    world.edit(b, remove=3)
    world.run()
    world.edit(a, add=5)
    third = world.create_task(world.devices, "per-site")
    world.run(8)
    assert [rows(a, task) for task in (first, second, third)] == [85, 85, 65]
    assert (requests(world, first), block(a, first), b.get_status(first)["approval"]["rows"]) == (
        {"b": "correction"},
        None,
        3,
    )
    [(number, exposes)] = announcements(world)
    assert (number, exposes.partition(".")[0]) == (b.number, "3 rows were removed")
    approve(world, first, b)
    world.run()
    assert [rows(a, task) for task in (first, second, third)] == [82, 82, 82]
    assert len(announcements(world)) == 1


def test_others_are_told_when_too_few_sites_remain_without_one_that_sits_out():
    world, _, a, b, _ = start(3, updates="per-site")
    world.edit(b, remove=1)
    world.run(1)
    task = world.create_task(world.devices, "per-site")
    world.run()
    assert (block(a, task), a.get_status(task)["next"]) == (
        ("own-approval", "b"),
        "on b: chinwag approve task-1",
    )


def test_waiver_request_can_be_answered_with_the_per_site_policy():
    world, task, a, _, _, d = start(4, 3)
    d.feed(ev.AcceptTask(task))
    world.run()
    assert "not a single later edit" in d.get_status(task)["approval"]["per_site"]
    d.feed(ev.ExtensionCommand("ledger", "per-site", {"scope": task}))
    world.run()
    world.edit(d, remove=1)
    world.run()
    assert (rows(a, task), requests(world, task)) == (80, {"d": "correction"})
    assert [device.get_status(task)["snapshot"]["policy"] for device in (a, d)] == [
        "batched",
        "per-site",
    ]
    assert world.exposure.find_leak() is None


def test_immediate_task_voids_the_rule_until_it_is_left():
    world, task, a, b, _ = start(3, updates="per-site")
    immediate = world.create_task(world.devices, "immediate")
    world.edit(b, add=1)
    world.run()
    assert (rows(a, task), b.get_status(task)["snapshot"]["policy"]) == (61, "immediate")
    assert "no longer hide single edits" in b.get_status(task)["warning"]
    b.feed(ev.LeaveTask(immediate, erase=False))
    world.run()
    world.edit(b, add=1)
    world.run()
    assert (rows(a, task), b.get_status(task)["snapshot"]["policy"]) == (61, "per-site")


@pytest.mark.slow
@pytest.mark.parametrize("updates", ["per-site", "batched"])
def test_old_releases_are_forgotten_but_their_rows_stay_released(updates):
    world = Consortium(3)
    task = world.create_task(world.devices, updates)
    world.run()
    first_rows = [device.rows for device in world.devices]
    for _ in range(36):
        for device in world.devices:
            world.edit(device, add=5, remove=5)
        world.run(2)
    a = world.devices[0]
    assert len(a.node.ledger.state.datasets.all[0].releases) < 12
    world.skip_days(1)
    world.run()
    count = len(world.exposure.sessions)
    for device, old in zip(world.devices, first_rows, strict=True):
        world.set_rows(device, old)
    world.run(20)
    assert (len(world.exposure.sessions), a.get_status(task)["is_current"]) == (count, False)

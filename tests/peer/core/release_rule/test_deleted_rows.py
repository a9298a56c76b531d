"""What an owner is asked and told after deleting rows, among simulated devices."""

from dataclasses import replace

import numpy as np
import pytest

from peer.core import events as ev
from protocol.cards.task_notices import NOTICES

from .test_lifecycle import approve, requests, rows, start

pytestmark = pytest.mark.slow_file


def delete_last_row(world, device):
    kept = np.s_[:-1]
    world.set_rows(device, replace(device.rows, X=device.rows.X[kept], y=device.rows.y[kept]))
    world.run()


def switch_off(world, device):
    device.power_off(is_silent=False)
    world.run(20)


@pytest.mark.parametrize("updates", ["batched", "per-site"])
def test_deleting_one_row_of_an_approved_group_asks_again(updates):
    world, task, a, b, _ = start(3, updates=updates)
    world.edit(b, add=4)
    world.run()
    approve(world, task, b)
    delete_last_row(world, b)
    assert rows(a, task) == 64
    assert requests(world, task) == {"b": "correction"}
    approval = b.get_status(task)["approval"]
    assert approval["rows"] == approval["smallest_group"] == 1
    approve(world, task, b)
    assert rows(a, task) == 63


def test_deletion_during_an_absence_announces_the_approval():
    world, task, a, b, c = start(3)
    switch_off(world, c)
    world.edit(a, add=7)
    delete_last_row(world, b)
    assert "precedes_approval" not in a.get_status(task)["wait"]
    assert b.get_status(task)["wait"]["precedes_approval"]
    assert "your approval" in b.get_status(task)["why"]
    world.wake(c)
    world.run(25)
    assert requests(world, task) == {"b": "correction"}


@pytest.mark.parametrize("is_removed", [False, True])
def test_closed_task_says_whether_it_holds_deleted_rows(is_removed):
    world, task, a, b, _ = start(3)
    delete_last_row(world, b)
    if is_removed:
        approve(world, task, b)
    a.feed(ev.ExtensionCommand(NOTICES, "close", {"task": task}))
    world.run()
    b.power_off(is_silent=False, is_durable=True)
    world.wake(b)
    world.run()
    assert b.get_status(task)["state"] == "ended"
    assert ("deleted" in b.get_status(task)["why"]) != is_removed
    assert "deleted" not in a.get_status(task)["why"]

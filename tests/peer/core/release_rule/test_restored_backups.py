"""After a restore from a backup, an approval is suggested only if it would change the model."""

import pytest

from peer.core import events as ev
from scenarios.upkeep.backups import Backup
from scenarios.upkeep.secagg_test_network import INITIAL_ROWS, MIN_ROWS, Consortium

pytestmark = pytest.mark.slow


def restore_after_an_update(*, remove=0, **fields):
    """Restore the device c from a backup that predates an update of every device's rows."""
    world = Consortium(3)
    c = world.devices[-1]
    task = world.create_task(world.devices, **fields)
    world.run()
    backup = Backup(c)
    for device in world.devices:
        world.edit(device, add=2 * MIN_ROWS)
    # Rows from the middle of a file are edits, whereas a log drops its oldest ones.
    world.set_rows(c, c.rows.take([k for k in range(len(c.rows)) if not 0 < k <= remove]))
    world.run(20)
    c.power_off(is_silent=False)
    backup.restore()
    world.wake(c)
    world.run(30)
    return world, task, c


def list_steps(world, task):
    return [device.get_status(task)["next"] for device in world.devices]


@pytest.mark.parametrize(
    "options", [{}, {"remove": 2}, {"wait_for_absent": 3600}, {"sums_subsets": True}]
)
def test_restore_asks_nobody_for_a_waiver(options):
    world, task, c = restore_after_an_update(**options)
    statuses = [device.get_status(task) for device in world.devices]
    n_rows = 3 * (INITIAL_ROWS + 2 * MIN_ROWS) - options.get("remove", 0)
    assert statuses[0]["rows_total"] == n_rows
    assert list_steps(world, task) == [None] * 3
    assert [status["approval"] for status in statuses] == [None] * 3
    assert [status["wait"] for status in statuses[:2]] == [None] * 2
    assert statuses[2]["wait"]["cause"] == "after-restore"

    for device in world.devices:
        world.edit(device, add=2 * MIN_ROWS)
    world.run(20)
    assert c.get_status(task)["rows_total"] == n_rows + 6 * MIN_ROWS
    assert c.get_status(task)["wait"] is None


def test_deletion_after_a_restore_still_asks_and_takes_effect():
    world, task, c = restore_after_an_update()
    before = world.devices[0].get_status(task)["rows_total"]
    world.set_rows(c, c.rows.take([0, *range(3, len(c.rows))]))
    world.run(20)
    assert list_steps(world, task) == ["chinwag approve task-0"] * 3
    for device in world.devices:
        device.feed(ev.Approve(task))
    world.run(20)
    assert c.get_status(task)["rows_total"] == before - 2

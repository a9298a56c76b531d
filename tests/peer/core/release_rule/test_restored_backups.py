"""A device that is restored from a backup learns of the releases that it has forgotten."""

import pytest

from peer.core import events as ev
from peer.core.release_rule import coordinator
from scenarios.upkeep.backups import Backup
from scenarios.upkeep.row_isolation import count_isolated_rows
from scenarios.upkeep.secagg_test_network import MIN_ROWS, Consortium


def start(size, updates):
    world = Consortium(size)
    task = world.create_task(world.devices, updates)
    world.run()
    return world, task, Backup(world.devices[0])


def append(world, devices, rows=2 * MIN_ROWS):
    for device in devices:
        world.edit(device, add=rows)
    world.run()


def restore(world, backup, added_rows=0):
    device = world.devices[0]
    device.power_off(is_silent=False)
    world.run(1)
    backup.restore()
    if added_rows:
        world.edit(device, add=added_rows)
    world.wake(device)
    world.run()


@pytest.mark.parametrize("recovers", [True, False])
def test_forgotten_rows_do_not_hide_a_single_new_row(monkeypatch, recovers):
    if not recovers:
        monkeypatch.setattr(coordinator, "recover_releases", lambda *_: False)
    world, _, backup = start(3, "per-site")
    append(world, world.devices[:1])
    restore(world, backup, added_rows=1)
    assert count_isolated_rows(world.exposure.site_totals[0], (), MIN_ROWS) == (
        0 if recovers else 1
    )


def test_forgotten_rows_do_not_count_towards_a_quorum():
    world, task, backup = start(3, "batched")
    append(world, world.devices)
    restore(world, backup)
    append(world, world.devices[1:])
    assert len(world.exposure.sessions) == 2

    append(world, world.devices[:1])
    assert world.devices[0].get_status(task)["rows_total"] == sum(
        len(device.rows) for device in world.devices
    )
    assert world.exposure.find_leak() is None


@pytest.mark.slow
def test_forgotten_waiver_and_task_are_taken_into_account():
    world, _, backup = start(4, "batched")
    task = world.create_task(world.devices, "immediate")
    world.run()
    restore(world, backup)
    assert [
        dataset.record.stage for dataset in world.devices[0].node.ledger.state.datasets.all
    ] == ["waived"]
    assert world.devices[1].get_status(task)["contributors"] == ["b", "c", "d"]


@pytest.mark.slow
def test_an_ordinary_restart_changes_nothing():
    world, task, _ = start(4, "batched")
    device = world.devices[0]
    append(world, world.devices)
    device.feed(ev.LeaveTask(task, True, True))
    world.run()
    restore(world, Backup(device))
    assert "identity.restored" not in [kind for _, _, kind, _ in world.events]

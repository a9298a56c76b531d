"""A sample of the simulated months with carried totals, per-site updates, partitions and
restored backups.
"""

from collections import Counter

import pytest

from peer.core import events as ev
from peer.core.secagg.absence.attendance_record import AttendanceRecord
from scenarios.upkeep.secagg_test_network import DAY_S, Consortium
from tests.soak.month_variants import (
    CarryingMonth,
    GroupedMonth,
    PartitionedMonth,
    PerSiteMonth,
    UpkeepMonth,
)

pytestmark = pytest.mark.slow


def run_months(kind, seeds):
    counts = Counter()
    for seed in seeds:
        month = kind(seed)
        month.run()
        counts += month.counts
    return counts


def test_invariants_hold_with_per_site_updates():
    counts = run_months(PerSiteMonth, (6, 7, 8))
    assert counts["carrying sessions"] > 0


def test_invariants_hold_with_partitions_and_backups():
    counts = run_months(PartitionedMonth, (6, 8, 23))
    assert all(
        counts[key]
        for key in (
            "carrying sessions",
            "checked totals",
            "partitions",
            "restored backups",
        )
    )


def test_a_member_that_enters_a_version_last_is_not_refused_by_the_check():
    assert run_months(CarryingMonth, (3,))["checked totals"] > 0


def test_the_release_rule_holds_in_groups():
    assert run_months(GroupedMonth, (0,))["models over groups"] > 0


def test_invariants_hold_for_unattended_loggers():
    counts = run_months(UpkeepMonth, (1, 2))
    assert all(
        counts[key] for key in ("sleep", "rotation", "lock", "partition", "restore", "replacement")
    )


def test_total_that_keeps_a_replaced_snapshot_is_found(monkeypatch):
    get_snapshot = AttendanceRecord.get_snapshot
    monkeypatch.setattr(
        AttendanceRecord, "get_snapshot", lambda *arguments: 0 * get_snapshot(*arguments)
    )
    with pytest.raises(RuntimeError, match="is not the sum over the"):
        run_months(PerSiteMonth, (6, 8))


def test_approved_correction_of_a_carried_device_is_not_a_leak():
    world = Consortium(4)
    task = world.create_task(world.devices, "batched", wait_for_absent=int(3 * DAY_S))
    *others, sleeper = world.devices
    world.run(6)
    sleeper.power_off(is_silent=False)
    for device in others:
        world.edit(device, add=10)
    world.run(25)
    assert world.exposure.carrying_sessions == 1
    world.edit(sleeper, add=1, remove=1)
    world.wake(sleeper)
    world.run(25)
    sleeper.feed(ev.Approve(task))
    world.run(25)
    assert world.exposure.corrected == {sleeper.number}
    assert len(world.exposure.list_approved_rows(sleeper.number)) == 2
    assert world.exposure.find_leak() is None

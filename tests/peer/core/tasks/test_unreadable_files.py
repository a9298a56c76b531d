"""Devices whose log is short or locked, among simulated devices that run the real core."""

import pytest

from peer.core import events as ev
from scenarios.sim.logger_fleet import LoggerFleet
from scenarios.sim.unattended_fleet import TREES

pytestmark = pytest.mark.slow


def start(size, updates, **fields):
    fleet = LoggerFleet(size, 0, seed=0)
    task = fleet.create_task(fleet.loggers, updates, wait_for_absent=3600, **fields)
    fleet.run(6)
    return fleet, task


def append(fleet, *loggers):
    for logger in loggers:
        fleet.append(logger, 10)
    fleet.run(20)


@pytest.mark.parametrize("updates", ["batched", "immediate"])
def test_rotated_log_keeps_its_device_and_the_sleeper_in_the_model(updates):
    fleet, task = start(5, updates)
    *others, rotated, sleeper = fleet.loggers
    sleeper.power_off(is_silent=False)
    fleet.rotate(rotated)
    append(fleet, *others)
    status = others[0].get_status(task)
    assert (status["peers"], status["rows_total"], status["approval"]) == (5, 130, None)
    assert status["unreadable"] == ["logger-3"]
    assert status["warning"] == "The data file on logger-3 is short or cannot be read, so no new rows come from there."
    assert rotated.get_status(task)["warning"].startswith("log.csv has shrunk to 1 usable rows, and 5 are needed. This device keeps")

    append(fleet, rotated, *others)
    status = others[0].get_status(task)
    assert (status["rows_total"], status["unreadable"], status["warning"]) == (151, [], None)


def test_trees_do_not_wait_for_a_locked_log():
    fleet, task = start(4, "per-site", model="boosted-regressor", settings=TREES)
    *others, locked = fleet.loggers
    fleet.set_locked(locked, is_locked=True)
    fleet.set_locked(locked, is_locked=True)
    append(fleet, others[0])
    status = others[0].get_status(task)
    assert (status["peers"], status["rows_total"], status["blocked"], status["unreadable"]) == (4, 90, None, ["logger-3"])
    assert [kind for _, _, kind, _ in fleet.events].count("task.failed") == 1


def test_device_without_a_copy_is_named_as_missing():
    fleet, task = start(4, "immediate")
    *others, locked = fleet.loggers
    locked.feed(ev.DeleteSnapshots(task))
    fleet.run(1)
    fleet.set_locked(locked, is_locked=True)
    append(fleet, *others)
    status = others[0].get_status(task)
    assert (status["peers"], status["coverage"]["missing"]) == (3, ["logger-3"])
    assert locked.get_status(task)["state"] == "failed"

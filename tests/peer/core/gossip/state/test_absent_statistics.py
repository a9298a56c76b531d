"""Tests of the statistics that are derived for absent devices from successive averages."""

import numpy as np
import pytest

from peer.core.gossip.state.absent_statistics import AbsentStatistics
from peer.core.model_state import TaskContext
from protocol.membership.identity import PeerId

from .sample_statistics import TASK, TASK_ID, make_statistics

ME, OTHER, SLEEPER = (PeerId(bytes([number]) * 32) for number in range(3))
PRESENT = {ME, OTHER}
ALL = {ME, OTHER, SLEEPER}


def create(records=()):
    states = {record.part: record for record in records}
    statistics = AbsentStatistics(TaskContext(ME, TASK_ID, TASK, states))
    statistics.restore()
    return statistics


def lose_sleeper(n_added=0.0, n_devices=2.0):
    """The present devices have 10 rows each, and the sleeper has 40 with a sum of 60."""
    statistics = create()
    statistics.observe(make_statistics(1, 3.0, rows=20.0, sums=[20.0, 0.0]), ALL, 0)
    grown = make_statistics(1, 3.0, rows=20.0 + n_added / 2, sums=[20.0, 0.0])
    statistics.observe(grown, ALL, 1)
    assert statistics.needs_epoch == (n_added > 0)
    statistics.observe(make_statistics(2, n_devices, rows=10.0 + n_added / 2), PRESENT, 0)
    assert not statistics.needs_epoch
    return statistics


@pytest.mark.parametrize("n_added", [0.0, 300.0])
def test_sleeper_gets_none_of_the_rows_that_were_added_meanwhile(n_added):
    statistics = lose_sleeper(n_added)
    assert statistics.by_device[SLEEPER]["rows"] == 40.0
    np.testing.assert_array_equal(statistics.by_device[SLEEPER]["sums"], [60.0, 0.0])
    assert statistics.n_present_rows == 20.0 + n_added


def test_nothing_is_derived_if_another_device_has_arrived():
    assert not lose_sleeper(n_devices=3.0).by_device


def test_statistics_outlast_a_restart_until_their_device_returns():
    statistics = create(lose_sleeper().take_records())
    statistics.observe(make_statistics(2, 2.0), PRESENT, 0)
    assert statistics.by_device[SLEEPER]["rows"] == 40.0
    assert not statistics.take_records()
    statistics.observe(make_statistics(2, 3.0), ALL, 0)
    assert [record.arrays for record in statistics.take_records()] == [{}]


def test_new_run_deletes_the_statistics_and_derives_none_of_a_departed_device():
    statistics = lose_sleeper()
    statistics.take_records()
    statistics.release()
    statistics.observe(make_statistics(3, 1.0), {ME}, 0)
    assert [record.arrays for record in statistics.take_records()] == [{}]

"""Tests of when appended rows are read, on simulated devices."""

import pytest

from peer.core import update_pacing
from peer.core.events import LeaveTask
from tests.soak.paced_loggers import PacedLoggers

pytestmark = pytest.mark.slow_file

POLICIES = ["immediate", "per-site", "batched"]


def count_model_rows(fleet):
    return fleet.devices[0].get_status(fleet.task)["rows_total"]


@pytest.mark.parametrize("updates", POLICIES)
def test_rows_wait_for_one_percent_and_then_enter_one_sum(updates):
    fleet = PacedLoggers([2000] * 3, updates)
    first = fleet.devices[0]
    n_sums = fleet.count_sums()
    fleet.log(19, interval_s=1.0)
    unread = first.node.pacer.describe(fleet.task, first.now())
    assert (unread.rows, unread.due_rows) == (19, 20)
    assert fleet.count_reads(first) == 1

    fleet.append(first)
    fleet.network.run()
    assert count_model_rows(fleet) == 6058
    assert fleet.count_sums() == n_sums + 1
    assert first.node.pacer.describe(fleet.task, first.now()) is None


def test_sum_waits_for_a_device_that_reads_slowly():
    fleet = PacedLoggers([2000] * 3, "immediate")
    n_sums = fleet.count_sums()
    fleet.log(19, interval_s=1.0)
    fleet.devices[1].readable_at = fleet.network.queue.now + 40.0
    fleet.append(fleet.devices[0])
    fleet.network.run(60.0)
    assert count_model_rows(fleet) == 6058
    assert fleet.count_sums() == n_sums + 1


def test_single_row_enters_after_the_longest_wait(monkeypatch):
    monkeypatch.setattr(update_pacing, "MAX_WAIT_S", 100.0)
    fleet = PacedLoggers([2000] * 3, "immediate")
    fleet.append(fleet.devices[0])
    fleet.network.run(95.0)
    assert count_model_rows(fleet) == 6000
    fleet.network.run(15.0)
    assert count_model_rows(fleet) == 6001


@pytest.mark.slow
def test_devices_that_start_at_different_times_come_to_share_their_sums():
    fleet = PacedLoggers([2000] * 5, "immediate")
    for count in range(1, 6):
        fleet.log(4, fleet.devices[:count], interval_s=5.0)
    fleet.log(20, interval_s=5.0)
    n_sums = fleet.count_sums()
    fleet.log(42, interval_s=5.0)
    assert fleet.count_sums() == n_sums + 2


def test_short_log_does_not_set_the_pace_unless_it_gains_many_rows_at_once():
    fleet = PacedLoggers([2000, 10_000, 10_000], "immediate")
    fleet.log(25, fleet.devices[:1], interval_s=1.0)
    assert count_model_rows(fleet) == 22_000
    fleet.append(fleet.devices[0], 20)
    fleet.network.run()
    assert count_model_rows(fleet) == 22_045


def test_table_is_not_read_again_while_its_last_rows_wait_for_other_devices():
    fleet = PacedLoggers([2000] * 3, "batched")
    fleet.log(70, fleet.devices[:1], interval_s=1.0)
    assert fleet.count_reads(fleet.devices[0]) == 2
    fleet.log(20, fleet.devices[1:], interval_s=1.0)
    fleet.network.run()
    assert count_model_rows(fleet) == 6109


def test_departure_uses_the_waiting_rows_instead_of_asking_for_waivers():
    fleet = PacedLoggers([2000] * 4, "batched")
    fleet.log(6, interval_s=1.0)
    fleet.devices[3].feed(LeaveTask(fleet.task, False))
    fleet.network.run()
    assert count_model_rows(fleet) == 6018

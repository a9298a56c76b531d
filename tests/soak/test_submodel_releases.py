"""Sums over subsets never expose a device that is still protected."""

from dataclasses import replace

import numpy as np
import pytest

from peer.core import events as ev
from peer.core.release_rule import checked_release, coordinator
from peer.core.release_rule.task_adapter import LEFT_OUT_NOTICE
from peer.learning.multi_model_tasks import multi_target
from peer.learning.secagg.table_cell_hashes import Cells
from protocol.cards.tasks import Target, Thresholds
from protocol.release_rule.planner import ReleasePlanner
from scenarios.upkeep import secagg_test_network


def start_clusters_after_batched_task():
    """Let three of four devices cluster fresh rows. Waiving their protection would expose the
    fourth.
    """
    network = secagg_test_network.Consortium(4)
    first = network.create_task(network.devices)
    network.run()
    for device in network.devices[:3]:
        device.feed(ev.LeaveTask(first, False, False))
        network.edit(device, add=20)
    task = network.create_task(network.devices[:3], "immediate", sums_subsets=True)
    network.run(30)
    return network, task


@pytest.mark.slow
def test_clusters_wait_for_every_owner_whom_they_could_expose():
    network, task = start_clusters_after_batched_task()
    assert network.devices[0].get_status(task)["blocked"]["cause"] == "approval"
    assert network.exposure.find_leak() is None
    network.devices[3].feed(ev.Approve(task))
    network.run(30)
    assert network.devices[0].get_status(task)["peers"] == 3
    assert network.exposure.find_leak() is None


@pytest.mark.slow
@pytest.mark.parametrize("is_guarded", [True, False])
def test_protected_rows_are_divided_into_clusters_only_once(monkeypatch, is_guarded):
    if not is_guarded:
        monkeypatch.setattr(checked_release, "check_release", lambda *_: None)
        plan = ReleasePlanner.__init__
        monkeypatch.setattr(
            ReleasePlanner,
            "__init__",
            lambda self, terms, *rest: plan(self, replace(terms, sums_subsets=False), *rest),
        )
    network, clusters = secagg_test_network.Consortium(6), {}
    network.exposure.find_subsets = lambda task, session: [clusters[task]]
    for cluster in ([0, 1, 2], [0, 1, 3]):
        clusters[network.create_task(network.devices, sums_subsets=True)] = cluster
        network.run(30)
    assert [network.devices[0].get_status(task)["peers"] == 6 for task in clusters] == [
        True,
        not is_guarded,
    ]
    assert (network.exposure.find_leak() is None) == is_guarded


def start_two_targets(monkeypatch, holders, **fields):
    """Let four devices train two targets, of which only the first `holders` have the second."""
    hash_rows = Cells.from_rows

    def hash_own_targets(task, rows):
        return hash_rows(task, rows if task.extra_targets else replace(rows, targets=None))

    monkeypatch.setattr(Cells, "from_rows", hash_own_targets)
    network = secagg_test_network.Consortium(4)
    for number, device in enumerate(network.devices):
        second = device.rows.y * (2.0 if number < holders else np.nan)
        device.trainer.rows = replace(device.rows, targets=np.column_stack([device.rows.y, second]))
    task = network.create_task(network.devices, extra_targets=(Target("z", ()),), **fields)
    return network, task


@pytest.mark.slow
@pytest.mark.parametrize(("holders", "is_left_out"), [(3, True), (1, False)])
def test_no_other_task_sums_the_rows_of_a_device_that_sat_out(monkeypatch, holders, is_left_out):
    """The totals of the two tasks would differ by the rows of the last device alone."""
    network, several = start_two_targets(monkeypatch, holders)
    last = network.devices[-1]
    network.run()
    network.skip_days(0.0)
    network.run()
    status = last.get_status(several)
    assert status["rows_total"] == (60 if is_left_out else 80)
    assert (status["notice"] == LEFT_OUT_NOTICE) == is_left_out
    plain = network.create_task(network.devices)
    network.run()
    assert (last.get_status(plain)["peers"] == 4) == (not is_left_out)


@pytest.mark.slow
@pytest.mark.parametrize("is_upgraded", [True, False])
def test_retried_sum_has_the_same_contributors(monkeypatch, is_upgraded):
    """Release 0.9.0 let the last device sit out although the task asks for four devices."""
    must_sit_out = multi_target._must_sit_out
    check_and_record = coordinator.check_and_record
    decisions = []

    def decide(is_labelled, holders, size, task):
        if is_upgraded and not decisions:
            task = replace(task, thresholds=Thresholds(secagg_test_network.MIN_ROWS, 3))
        decision = must_sit_out(is_labelled, holders, size, task)
        if not all(is_labelled):
            decisions.append(decision)
        return decision

    def record(state, *arguments):
        check_and_record(state, *arguments)
        if is_upgraded and not decisions:
            state.record.decided = ()

    monkeypatch.setattr(multi_target, "_must_sit_out", decide)
    monkeypatch.setattr(coordinator, "check_and_record", record)
    network, task = start_two_targets(monkeypatch, 3, min_peers=4)
    network.queue.run(network.queue.now + 4, lambda: bool(decisions))
    network.skip_days(0.0)
    network.run(30)
    assert decisions == ([True] if is_upgraded else [False, False])

    for device in network.devices:
        rows = network.draw_rows(secagg_test_network.INITIAL_ROWS)
        second = rows.y * device.rows.targets[0, 1]
        network.set_rows(device, replace(rows, targets=np.column_stack([rows.y, second])))
    network.run(30)
    assert network.devices[0].get_status(task)["rows_total"] == 80

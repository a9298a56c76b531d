"""Tests that secure aggregation in the simulator matches pooled training and enforces the release
rule.
"""

from __future__ import annotations

from dataclasses import replace

import numpy as np
import pytest

from peer.core.events import AcceptTask, AddTask, LeaveTask, RowsChanged, TaskId
from peer.learning.local_statistics import compute_statistics
from peer.learning.models import fit
from peer.worker.jobs import TaskDataset
from protocol.cards.tasks import Thresholds
from protocol.secagg.cohort import MAX_COHORT_SIZE
from protocol.signed_envelopes import card_id, sign_card
from scenarios.datasets import concatenate_rows
from scenarios.sim.inputs_and_results import PeerPlan, World
from scenarios.sim.simulator import START, Simulation, make_member_identity
from scenarios.sim.trainer import SimulatedTrainer
from scenarios.soak import generate_rows, make_secagg_card

pytestmark = pytest.mark.slow_file

SOON = 5.0


def simulation(model, count, **options) -> Simulation:
    """Create a simulation in which all devices start immediately, except those listed in `late`."""
    late, most = options.pop("late", ()), options.pop("most_together", MAX_COHORT_SIZE)
    peers = tuple(
        PeerPlan(f"peer-{k}", generate_rows(k, 40, model), joins_at=20.0 if k in late else 0.0)
        for k in range(count)
    )
    card = replace(make_secagg_card(model), **options)
    classes = card.target.classes
    world = World(
        peers=peers,
        test=generate_rows(99, 60, model),
        model=model,
        classes=classes,
        card=card,
        seconds=120.0,
        introductions=0,
        most_together=most,
    )
    run = Simulation(world, 1)
    for host, plan in zip(run.hosts, peers, strict=True):
        run.queue.at(plan.joins_at, run.start, (host,))
    return run


def count_contributors(run):
    """Return the number of contributors to each device's published model, or None for a device
    without one.
    """
    results = [host.disk.results.get((run.task_id, "statistics")) for host in run.hosts]
    return [round(r.facts["peers"]) if r is not None else None for r in results]


@pytest.mark.parametrize("model", ["lda", "ridge", "gaussian-nb"])
def test_aggregate_matches_pooled_statistics(model):
    run = simulation(model, 5, thresholds=Thresholds(1, 5))
    run.queue.run(SOON)
    assert count_contributors(run) == [5] * 5
    local_statistics = [compute_statistics(run.task, host.trainer.rows) for host in run.hosts]
    result = run.hosts[0].disk.results[run.task_id, "statistics"].arrays
    for name in ("rows", "sums"):
        truth = sum(own[name] for own in local_statistics) / 5
        assert np.abs(result[name] - truth).max() <= 1e-9 * (1.0 + np.abs(truth).max())


@pytest.mark.slow
def test_large_network_aggregates_in_groups():
    run = simulation("lda", 12, most_together=6, thresholds=Thresholds(1, 12))
    run.queue.run(SOON)
    results = [host.disk.results[run.task_id, "statistics"] for host in run.hosts]
    assert [(result.facts["peers"], result.facts["groups"]) for result in results] == [
        (12.0, 3)
    ] * 12
    local_statistics = [compute_statistics(run.task, host.trainer.rows) for host in run.hosts]
    for name, value in results[0].arrays.items():
        assert all(np.array_equal(value, other.arrays[name]) for other in results)
        truth = sum(own[name] for own in local_statistics) / 12 if name != "starter" else 1 / 12
        assert np.abs(value - truth).max() <= 1e-9 * (1.0 + np.abs(truth).max())


@pytest.mark.slow
def test_group_updates_independently():
    """When three members of a group get new data, only that group aggregates again, and all devices
    use the result.
    """
    run = simulation("lda", 12, most_together=6, thresholds=Thresholds(1, 12))
    run.queue.run(SOON)
    groups = {host.number: host.node._tasks[run.task_id].statistics.group for host in run.hosts}
    three = [number for number, group in groups.items() if group == groups[0]][:3]
    for number in three:
        run.hosts[number].trainer.keep(0.5)
        run.hosts[number].feed(RowsChanged(run.task_id))
    run.queue.run(20.0)
    rows = sum(len(host.trainer.rows) for host in run.hosts)
    results = [host.disk.results[run.task_id, "statistics"] for host in run.hosts]
    assert [round(12 * float(result.arrays["rows"])) for result in results] == [rows] * 12
    entered = [event["peer"] for event in run.trace.events if event["kind"] == "sum.entered"]
    assert {number for number in groups if entered.count(number) == 2} == {
        n for n in groups if groups[n] == groups[0]
    }


@pytest.mark.slow
def test_survivors_of_several_groups_keep_the_totals_of_absent_devices():
    run = simulation("lda", 12, most_together=6, thresholds=Thresholds(1, 4))
    run.queue.run(SOON)
    here, gone = run.hosts[:5], run.hosts[5:]
    for host in gone:
        host.power_off(is_silent=True)
    run.queue.run(100.0)
    for host in here:
        host.trainer.rows = generate_rows(100 + host.number, 40, "lda")
        host.feed(RowsChanged(run.task_id))
    run.queue.run(130.0)
    results = [host.disk.results[run.task_id, "statistics"] for host in here]
    assert [(result.facts["peers"], "groups" in result.facts) for result in results] == [
        (12.0, True)
    ] * 5


@pytest.mark.slow
def test_device_that_erased_a_grouped_task_fetches_the_totals_again():
    run = simulation("lda", 12, most_together=6, thresholds=Thresholds(1, 12))
    run.queue.run(SOON)
    run.hosts[2].feed(LeaveTask(run.task_id, erase=True))
    run.queue.run(10.0)
    assert count_contributors(run)[2] is None
    run.hosts[2].feed(AcceptTask(run.task_id))
    run.queue.run(30.0)
    assert count_contributors(run) == [12] * 12


def test_late_device_waits_for_three_fresh_inputs():
    run = simulation("lda", 5, late=(3, 4))
    run.queue.run(40.0)
    # The two late devices predict with the others' model.
    assert count_contributors(run) == [3] * 5
    status = run.hosts[3].node.status(run.hosts[3].now())["tasks"][0]
    assert "new rows on each of 3 devices" in status["why"]
    for host in run.hosts[:3]:
        host.trainer.keep(0.5)
        host.feed(RowsChanged(run.task_id))
    run.queue.run(50.0)
    assert count_contributors(run) == [5] * 5


def test_waiver_allows_immediate_join_and_leave():
    run = simulation("lda", 5, late=(4,))
    run.queue.run(30.0)
    assert count_contributors(run) == [4] * 5
    run.hosts[4].feed(AcceptTask(run.task_id, at_once=True))
    run.hosts[4].power_off(is_silent=True)
    run.hosts[4].boot()
    run.queue.run(40.0)
    assert count_contributors(run) == [5] * 5
    run.hosts[2].feed(LeaveTask(run.task_id, erase=False, at_once=True))
    run.queue.run(60.0)
    assert [count for k, count in enumerate(count_contributors(run)) if k != 2] == [4] * 4


def test_scores_are_securely_aggregated():
    run = simulation("lda", 4, thresholds=Thresholds(1, 4), is_evaluated=True)
    run.queue.run(SOON)
    status = [host.node.status(host.now())["tasks"][0]["evaluation"] for host in run.hosts]
    assert [summary["devices"] for summary in status] == [pytest.approx(4.0)] * 4
    assert status[0]["rows"] == pytest.approx(4 * 60)


def test_secure_task_makes_no_gossip_exchanges():
    run = simulation("logistic", 3)
    run.queue.run(SOON)
    assert count_contributors(run) == [3] * 3
    assert not [event for event in run.trace.events if event["kind"] == "exchange.committed"]


def test_trained_model_matches_pooled_model():
    run = simulation("logistic", 4, thresholds=Thresholds(1, 4))
    run.queue.run(SOON)
    used = [
        [host.disk.results[run.task_id, part].arrays for part in ("statistics", "weights")]
        for host in run.hosts
    ]
    test = generate_rows(99, 60, "logistic").X
    probabilities = [fit(run.task, *arrays).predict_proba(test) for arrays in used]
    assert all(np.array_equal(probabilities[0], other) for other in probabilities)
    everything = concatenate_rows([host.trainer.rows for host in run.hosts])
    pooled = TaskDataset(run.task, everything, everything).fit_baseline()
    assert np.abs(probabilities[0] - pooled.predict_proba(test)).max() <= 1e-3


class MultiTaskTrainer:
    """A simulated trainer that dispatches jobs to one trainer per task."""

    def __init__(self, first, more):
        self.first, self.more = first, more

    def __getattr__(self, name):
        return getattr(self.first, name)

    def run(self, job, now):
        return self.more.get(job.task, self.first).run(job, now)


def add_task(run: Simulation, card, hosts):
    """Publish another task on the same data from the first device, and accept it on `hosts`."""
    author = make_member_identity(0)
    card = replace(card, network=author.network, author=author.peer, created=int(START))
    signed = sign_card("task", card.encode(), author.key)
    task = TaskId(card_id(signed))
    for host in run.hosts:
        trainer = SimulatedTrainer(card, host.trainer.rows, host.trainer.test, 1.0)
        trainer.snapshots = host.trainer.snapshots
        trainer.sources = host.trainer.sources
        host.trainer = MultiTaskTrainer(host.trainer, {task: trainer})
    run.hosts[0].feed(AddTask(signed))
    run.queue.run(run.queue.now + 1.0)
    for k in hosts:
        run.hosts[k].feed(AcceptTask(task))
    return task


def test_differencing_across_tasks_is_prevented():
    """The same cohort may aggregate the same data for another task. A cohort with one device fewer
    would reveal that device's input.
    """
    run = simulation("lda", 5, thresholds=Thresholds(1, 5))
    run.queue.run(SOON)
    same = add_task(run, replace(make_secagg_card("gaussian-nb"), name="same"), range(5))
    fewer = add_task(run, replace(make_secagg_card("gaussian-nb"), name="fewer"), range(4))
    run.queue.run(60.0)
    results = [
        {task: host.disk.results.get((task, "statistics")) for task in (same, fewer)}
        for host in run.hosts
    ]
    assert [round(result[same].facts["peers"]) for result in results] == [5] * 5
    assert all(result[fewer] is None or result[fewer].facts["peers"] < 1.5 for result in results)

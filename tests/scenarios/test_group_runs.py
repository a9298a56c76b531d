"""Tests of multi-step algorithms over several aggregation groups, in the simulator. Small cohorts
keep them cheap.
"""

from __future__ import annotations

from dataclasses import replace

import numpy as np
import pytest

from peer.core.events import LeaveTask, RowsChanged
from peer.core.secagg import differential_privacy
from peer.core.secagg.groups.group_runs import GroupRuns
from peer.learning.encoded_dataset import Rows
from peer.learning.models import fit
from peer.learning.models.base import CohortInfo
from peer.learning.secagg.multi_step_algorithm import run_locally
from peer.learning.secagg.training import train
from protocol.cards.multi_model_tasks import draft_submodels
from protocol.cards.task_drafts import draft_private_task, draft_task, replace_task
from protocol.cards.tasks import Column, Settings, Target, Thresholds
from protocol.secagg.cohort_formation import CohortFormation
from scenarios.sim.simulator import PeerPlan, Simulation, World, make_member_identity
from scenarios.soak import generate_rows

DEVICES = 9
COHORT_SIZE = 6
TEST = generate_rows(99, 60, "lda")


def make_card(model, **fields):
    columns = tuple(Column(f"c{k}", False, None, -10.0, 10.0) for k in range(4))
    target = Target("", ()) if model == "k-means" else Target("target", ("a", "b", "c"))
    fields = {
        "privacy": "sums",
        "updates": "batched",
        "wait_for_absent": 3600,
        "thresholds": Thresholds(1, 3),
        **fields,
    }
    return draft_task(columns, target, model, name="scenario", **fields)


def make_logistic_card(**fields):
    """Return a task whose strong penalty lets L-BFGS converge in few steps."""
    return replace(make_card("logistic", **fields), alpha=0.5)


class Network:
    """Simulated devices that form two groups, of three and six members by default."""

    def __init__(self, card, rows=None):
        rows = rows or [generate_rows(k, 40, "lda") for k in range(DEVICES)]
        card = replace(
            card, expected=tuple(sorted(make_member_identity(k).peer for k in range(len(rows))))
        )
        peers = tuple(PeerPlan(f"peer-{k}", own) for k, own in enumerate(rows))
        world = World(
            peers,
            TEST,
            model=card.model,
            classes=card.target.classes,
            card=card,
            introductions=0,
            most_together=COHORT_SIZE,
        )
        self.simulation = Simulation(world, 1)
        self.task = self.simulation.task
        self.task_id = self.simulation.task_id
        self.hosts = self.simulation.hosts
        for host in self.hosts:
            self.simulation.queue.at(0.0, self.simulation.start, (host,))

    def run_until(self, condition, timeout_s=120.0):
        queue = self.simulation.queue
        queue.run(queue.now + timeout_s, condition)
        assert self.simulation.invariants.violations() == ()
        assert condition(), [self.get_status(host)["why"] for host in self.hosts if host.is_up]

    def run_for(self, seconds):
        self.simulation.queue.run(self.simulation.queue.now + seconds)

    def wait_for_model(self, contributors, after=0):
        """Run until every running device uses a model of exactly these devices, with an epoch
        number above `after`.
        """
        short_ids = {host.peer[:4] for host in contributors}

        def has_model(host):
            schedule = self.get_schedule(host)
            if (
                schedule is None
                or schedule.contributors != short_ids
                or schedule.outcome.number <= after
            ):
                return False
            results = [
                host.disk.results.get((self.task_id, part))
                for part in self.task.parts
                if part != "evaluation"
            ]
            return all(
                result is not None and result.epoch == schedule.outcome.epoch for result in results
            )

        self.run_until(
            lambda: all(
                has_model(host) for host in self.hosts if host.is_up and self.is_accepted(host)
            )
        )
        return self.get_schedule(contributors[0]).outcome.number

    def run_to_step(self, sums):
        """Run until some device has completed this many sums. Return the group of the starter, then
        the other group.
        """
        self.run_until(
            lambda: any(
                run is not None and run.progress["sums"] >= sums
                for run in map(self.get_run, self.hosts)
            )
        )
        return sorted(
            self.list_groups(),
            key=lambda group: all(self.get_schedule(host).starter is None for host in group),
        )

    def is_accepted(self, host):
        return host.node._tasks[self.task_id].decision == "accepted"

    def get_schedule(self, host):
        return host.node.extensions.get(GroupRuns).get_schedule(self.task_id)

    def get_run(self, host):
        return host.node._exchanges.secagg.get_run(self.task_id) if host.is_up else None

    def get_status(self, host):
        return host.node.status(host.now())["tasks"][0]

    def get_arrays(self, host, part="statistics"):
        result = host.disk.results.get((self.task_id, part))
        return result.arrays if result is not None else None

    def predict(self, host):
        return fit(
            self.task, self.get_arrays(host), self.get_arrays(host, "weights")
        ).predict_proba(TEST.X)

    def list_groups(self):
        """Return the members of each group, with its leader first."""
        groups = {}
        for host in sorted(self.hosts, key=lambda host: host.peer):
            groups.setdefault(host.node._tasks[self.task_id].statistics.group, []).append(host)
        return list(groups.values())

    def train_as_one_cohort(self, hosts):
        algorithms = [
            train(self.task, host.trainer.rows, CohortInfo(len(hosts), k, True))
            for k, host in enumerate(hosts)
        ]
        return run_locally(algorithms)[0]

    def predict_as_one_cohort(self, hosts):
        parts = self.train_as_one_cohort(hosts)
        return fit(self.task, parts["statistics"], parts.get("weights")).predict_proba(TEST.X)


@pytest.mark.slow
def test_groups_train_and_evaluate_the_model_of_one_cohort():
    network = Network(make_logistic_card(is_evaluated=True))
    network.wait_for_model(network.hosts)
    assert sorted(map(len, network.list_groups())) == [3, 6]
    expected = network.predict_as_one_cohort(network.hosts)
    for host in network.hosts:
        assert np.array_equal(network.predict(host), expected)
        assert 1 / float(
            host.node._tasks[network.task_id].parts["evaluation"].mixed["starter"]
        ) == pytest.approx(DEVICES)
        status = network.get_status(host)
        assert (
            len(status["contributors"]),
            status["is_included"],
            status["coverage"]["missing"],
        ) == (DEVICES, True, [])

    connections = network.simulation.network._next
    network.run_for(60.0)
    assert network.simulation.network._next == connections
    assert (
        sum(event["kind"] == "sum.entered" for event in network.simulation.trace.events) == DEVICES
    )
    network.simulation.invariants.finish()
    assert network.simulation.invariants.violations() == ()


@pytest.mark.slow
@pytest.mark.parametrize(("model", "size"), [("k-means", 3), ("boosted-classifier", 4)])
def test_other_algorithms_equal_those_of_one_cohort(model, size):
    network = Network(make_card(model, settings=Settings(size=size)))
    network.wait_for_model(network.hosts)
    for name, expected in network.train_as_one_cohort(network.hosts)["statistics"].items():
        assert all(
            np.array_equal(network.get_arrays(host)[name], expected) for host in network.hosts
        )


@pytest.mark.slow
def test_run_goes_on_without_a_stalled_group_and_includes_it_later():
    network = Network(make_logistic_card())
    staying, stalled = network.run_to_step(4)
    stalled[-1].power_off(is_silent=True)
    first = network.wait_for_model(staying)
    # The scaling of the features still comes from all devices, which changes the penalty slightly.
    assert np.abs(network.predict(staying[0]) - network.predict_as_one_cohort(staying)).max() < 0.02
    assert network.get_status(staying[0])["coverage"]["missing"] == sorted(
        f"peer-{host.number}" for host in stalled
    )
    assert not network.get_status(stalled[0])["is_included"]

    network.simulation.start(stalled[-1])
    network.wait_for_model(network.hosts, after=first)
    assert np.array_equal(network.predict(stalled[0]), network.predict_as_one_cohort(network.hosts))


@pytest.mark.slow
def test_algorithm_starts_again_if_it_cannot_tolerate_a_dropout():
    network = Network(make_card("k-means", settings=Settings(size=3)))
    staying, stalled = network.run_to_step(2)
    stalled[0].power_off(is_silent=False)
    network.wait_for_model(staying)
    for name, expected in network.train_as_one_cohort(staying)["statistics"].items():
        assert np.array_equal(network.get_arrays(staying[0])[name], expected)


@pytest.mark.slow
def test_slow_members_do_not_renounce_while_their_run_is_forming(monkeypatch):
    network = Network(make_logistic_card())
    halves = [
        sorted(host.peer for host in network.hosts if host.peer[0] >> 7 == bit) for bit in (0, 1)
    ]
    slow_peers = max(halves, key=len)[:2]
    handle_entry = CohortFormation.handle_entry
    held = []

    def hold_one_key(formation, partner, entry, now):
        if formation._me in slow_peers and partner == entry.members[-1]:
            held.append(entry)
            return []
        return handle_entry(formation, partner, entry, now)

    monkeypatch.setattr(CohortFormation, "handle_entry", hold_one_key)
    network.run_until(lambda: any(network.get_run(host) is not None for host in network.hosts))
    network.run_for(12.0)
    assert held
    assert not any(
        dataset.record.renounced
        for host in network.hosts
        for dataset in host.node.ledger.state.datasets.all
    )


@pytest.mark.slow
def test_another_leader_takes_over_from_a_lost_starter():
    network = Network(make_logistic_card())
    lost, others = network.run_to_step(3)
    lost[0].power_off(is_silent=True)
    network.run_until(lambda: network.get_schedule(others[0]).outcome is not None, timeout_s=240.0)
    network.wait_for_model(others)


@pytest.mark.slow
def test_update_waits_for_an_absent_device_of_another_group_but_a_departure_does_not():
    network = Network(make_card("lda", updates="immediate", is_evaluated=True))
    first = network.wait_for_model(network.hosts)
    small, large = sorted(network.list_groups(), key=len)
    large[-1].power_off(is_silent=False)
    small[1].trainer.keep(0.5)
    small[1].feed(RowsChanged(network.task_id))
    network.run_until(lambda: network.get_schedule(small[1]).was_refused)
    assert network.get_schedule(small[1]).outcome.number == first
    assert network.get_status(small[1])["next"].startswith("chinwag task start")

    assert small[1].node._exchanges.secagg.end_wait(network.task_id)
    second = network.wait_for_model([*small, *large[:-1]], after=first)
    network.simulation.start(large[-1])
    third = network.wait_for_model(network.hosts, after=second)
    large[0].feed(LeaveTask(network.task_id, False, False))
    network.run_until(lambda: network.get_arrays(small[0])["starter"] == 1 / (DEVICES - 1))
    assert small[0].disk.results[network.task_id, "statistics"].epoch.number > third


@pytest.mark.slow
def test_each_group_adds_the_full_noise_and_trains_once(monkeypatch):
    cohort_sizes = set()
    mechanism = differential_privacy.GaussianMechanism

    def record(rho, devices, colluders):
        cohort_sizes.add(devices)
        return mechanism(rho, devices, colluders)

    monkeypatch.setattr(differential_privacy, "GaussianMechanism", record)
    network = Network(
        draft_private_task(make_card("lda"), 8.0),
        [generate_rows(k, 400, "lda") for k in range(DEVICES)],
    )
    network.wait_for_model(network.hosts)
    assert cohort_sizes == {3, 6}
    assert (network.predict(network.hosts[0]).argmax(axis=1) == TEST.y).mean() > 0.7
    network.run_for(30.0)
    assert (
        sum(event["kind"] == "sum.entered" for event in network.simulation.trace.events) == DEVICES
    )


@pytest.mark.slow
def test_group_withholds_a_column_that_its_total_would_expose():
    card = make_card("lda")
    columns = tuple(Column(column.name, True) for column in card.columns)
    card = draft_submodels(
        replace_task(card, columns=columns), privacy="sums", optional_columns=True
    )
    rows = [generate_rows(k, 40, "lda") for k in range(DEVICES)]
    halves = [
        [k for k in range(DEVICES) if make_member_identity(k).peer[0] >> 7 == bit] for bit in (0, 1)
    ]
    small, large = sorted(halves, key=len)
    # Four holders and five others would hide each other in one cohort, but one group has a single
    # holder.
    for k in large[1:]:
        rows[k] = Rows(np.where([False, False, False, True], np.nan, rows[k].X), rows[k].y)
    rows[large[0]].X[:, 3] = 9.0
    network = Network(card, rows)
    network.wait_for_model(network.hosts)
    arrays = network.get_arrays(network.hosts[0])
    count, mean, _ = arrays["moments"][:, 3]
    assert arrays["summed"].all()
    assert mean == pytest.approx(np.mean([rows[k].X[:, 3] for k in small]), abs=1e-6)
    assert count > 0

"""Tests for open tasks whose members store and forward each other's statistics."""

import numpy as np
import pytest

from peer.consent.grants import Grant
from peer.core import events as ev
from peer.core.gossip.statistics_forwarding import NAMESPACE
from peer.learning.encoded_dataset import Rows
from peer.learning.local_statistics import compute_statistics, layout
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target, Thresholds
from protocol.stored_statistics import open_statistics
from protocol.wire import WireError
from scenarios.sim.simulator import START, Fault, PeerPlan, Simulation, World

pytestmark = pytest.mark.slow_file

COLUMNS = (Column("a", False), Column("b", False))

# Each device is online together with one other at a time: 0 with 1, then 1 with 2, 2 with 3, and 3
# with 0.
SHIFTS = (
    Fault(0.0, "stop", (2,), 30.0),
    Fault(0.0, "stop", (3,), 60.0),
    Fault(25.0, "stop", (0,), 90.0),
    Fault(55.0, "stop", (1,)),
    Fault(85.0, "stop", (2,)),
)


def make_rows(seed, count=30):
    rng = np.random.default_rng(seed)
    X = rng.normal(loc=seed, size=(count, 2))
    return Rows(X, X @ [1.0, -2.0] + rng.normal(size=count))


def build_simulation(faults=(), seconds=120.0, model="ridge", target=Target("y", ())):  # noqa: B008
    task = draft_task(COLUMNS, target, model, stores_statistics=True, thresholds=Thresholds(1, 2))
    peers = tuple(PeerPlan(f"p{k}", make_rows(k, 30 + k)) for k in range(4))
    return Simulation(
        World(
            peers,
            make_rows(9),
            card=task,
            faults=faults,
            seconds=seconds,
            lost_after_s=10.0,
            sample_every_s=0.0,
        ),
        1,
    )


def schedule(simulation, at, host, event):
    simulation.queue.at(at, simulation.hosts[host].feed, (event,))


def get_result(simulation, host):
    return simulation.hosts[host].disk.results[simulation.task_id, "statistics"]


def assert_pooled(simulation, host, contributors):
    parts = [simulation.hosts[k].trainer.rows for k in contributors]
    pooled = compute_statistics(
        simulation.task,
        Rows(np.vstack([rows.X for rows in parts]), np.hstack([rows.y for rows in parts])),
    )
    result = get_result(simulation, host)
    assert result.facts["peers"] == pytest.approx(len(contributors))
    for name in ("rows", "sums", "second"):
        assert result.arrays[name] * len(contributors) == pytest.approx(pooled[name], rel=1e-9)


def list_stored_signers(simulation, host):
    cards = simulation.hosts[host].disk.values.get(NAMESPACE, {}).values()
    signers = {
        signer for signer, content in map(open_statistics, cards) if content.values is not None
    }
    return [other.number for other in simulation.hosts if other.peer in signers]


def test_devices_in_shifts_reach_the_pooled_statistics():
    simulation = build_simulation(SHIFTS)
    assert not simulation.run().violations
    assert_pooled(simulation, 0, [0, 1, 2, 3])
    assert_pooled(simulation, 3, [0, 1, 2, 3])
    assert get_result(simulation, 0).epoch == get_result(simulation, 3).epoch


def test_status_names_the_absent_contributors():
    simulation = build_simulation(SHIFTS)
    simulation.run()
    coverage = simulation.hosts[3].node.status(START + 120.0)["tasks"][0]["coverage"]
    assert {device["name"]: device["is_online"] for device in coverage["devices"]} == {
        "p0": True,
        "p1": False,
        "p2": False,
        "p3": True,
    }
    assert coverage["summary"].startswith(
        "the model holds the rows of p1 and p2 (not connected) as of"
    )


def test_extremes_of_absent_devices_stay_in_the_result():
    simulation = build_simulation(SHIFTS, model="min-max-scaling", target=Target("", ()))
    assert not simulation.run().violations
    pooled = np.vstack([host.trainer.rows.X for host in simulation.hosts])
    expected = compute_statistics(simulation.task, Rows(pooled, np.zeros(len(pooled))))
    extremes = [
        spec.name for spec in layout(simulation.task, "statistics").tensors if spec.rule != "mean"
    ]
    assert extremes
    assert all(
        np.array_equal(get_result(simulation, 3).arrays[name], expected[name]) for name in extremes
    )


def test_changed_rows_and_a_departure_reach_devices_that_were_offline():
    faults = (
        *SHIFTS,
        Fault(35.0, "rows_change", (2,), rows=make_rows(7)),
        Fault(45.0, "leave", (1,)),
    )
    simulation = build_simulation(faults)
    assert not simulation.run().violations
    assert_pooled(simulation, 0, [0, 2, 3])
    assert list_stored_signers(simulation, 0) == [0, 2, 3]
    assert list_stored_signers(simulation, 1) == []


def test_departed_device_learns_that_it_is_forgotten():
    simulation = build_simulation((Fault(10.0, "leave", (1,)),), seconds=40.0)
    outcome = simulation.run()
    assert [event["peer"] for event in outcome.trace if event["kind"] == "task.forgotten"] == [1]


def test_pause_removes_a_device_until_it_resumes():
    simulation = build_simulation(seconds=40.0)
    schedule(simulation, 10.0, 2, ev.PauseSharing())
    simulation.queue.at(15.0, assert_pooled, (simulation, 0, [0, 1, 3]))
    schedule(simulation, 20.0, 2, ev.ResumeSharing())
    assert not simulation.run().violations
    assert_pooled(simulation, 0, [0, 1, 2, 3])


def test_revocation_removes_an_absent_device():
    simulation = build_simulation((Fault(10.0, "stop", (3,)),), seconds=60.0)
    simulation.queue.at(39.0, assert_pooled, (simulation, 1, [0, 1, 2, 3]))
    schedule(simulation, 40.0, 0, ev.RevokePeer(simulation.hosts[3].peer))
    simulation.run()
    assert_pooled(simulation, 1, [0, 1, 2])
    assert list_stored_signers(simulation, 1) == [0, 1, 2]


@pytest.mark.slow
def test_limited_recipients_stop_forwarding_and_averaging_takes_over():
    simulation = build_simulation(seconds=120.0)
    schedule(
        simulation,
        10.0,
        2,
        ev.SetGrant(simulation.task_id, Grant(only=frozenset([simulation.hosts[0].peer]))),
    )
    simulation.queue.at(
        12.0, simulation.faults.plan, ([Fault(15.0, "rows_change", (2,), rows=make_rows(7))],)
    )
    assert not simulation.run().violations
    assert list_stored_signers(simulation, 1) == [0, 1, 3]
    assert "devices" not in get_result(simulation, 1).facts
    assert get_result(simulation, 1).facts["peers"] == pytest.approx(4, rel=1e-3)


@pytest.mark.parametrize(
    "fields",
    [
        {"protocol": "robust"},
        {"privacy": "sums", "updates": "batched", "thresholds": Thresholds(1, 3)},
    ],
)
def test_stored_statistics_need_an_open_gossip_task(fields):
    with pytest.raises(WireError, match="stored statistics need an open task"):
        draft_task(COLUMNS, Target("y", ()), "linear-sgd", stores_statistics=True, **fields)

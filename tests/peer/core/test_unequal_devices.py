"""Gossip training with outliers, devices of unequal sizes and faults in one task."""

import numpy as np
import pytest

from peer.core import events as ev
from peer.core.gossip.state.disagreement import MAX_EXTRA_EXCHANGES, Disagreement
from peer.core.gossip.state.served_weights import HANDOVER_EXCHANGES
from peer.core.gossip.state.training_pace import FULL_RATE_EXCHANGES
from peer.core.jobs import ComputeStatistics
from peer.learning.encoded_dataset import Rows
from peer.learning.training import gossip_sgd
from protocol.cards.tasks import Settings
from scenarios.sim.simulator import START, NetworkConditions, PeerPlan, Simulation, World

from .gossip.test_training_run_sync import CLASSES, draw_rows

pytestmark = pytest.mark.slow_file


def draw_regression(count, seed):
    X = np.random.default_rng(seed).normal(6.0, 1.0, (count, 2))
    return Rows(X, X @ [3.0, -1.0])


def start_regression(seconds=1.0, model="linear-sgd", **fields):
    plans = tuple(PeerPlan(f"p{number}", draw_regression(20, number)) for number in range(3))
    world = World(
        plans, draw_regression(50, 9), model, seconds=seconds, sample_every_s=0.0, **fields
    )
    simulation = Simulation(world, 1)
    simulation.run()
    return simulation


def get_weights(simulation, number=0):
    return simulation.hosts[number].node._tasks[simulation.task_id].gossip_weights


def get_status(simulation, number=0):
    [status] = simulation.hosts[number].node.status(START + simulation.queue.now)["tasks"]
    return status


@pytest.mark.parametrize("model", ["mlp-regressor", "linear-sgd", "poisson"])
def test_outlying_row_does_not_make_a_regression_diverge(model):
    rows = draw_regression(4000, 0)
    rows.X[10, 1] *= 10.0
    test = draw_regression(200, 1)
    world = World((PeerPlan("a", rows),), test, model)
    simulation = Simulation(world, 1)
    task = simulation.task
    statistics = simulation.hosts[0].trainer.run(ev.Train(b"", ComputeStatistics()), 0.0).arrays
    weights = gossip_sgd.initial_weights(task)
    control = gossip_sgd.zero_control_variate(task)
    for update in range(30):
        weights = gossip_sgd.train(task, rows, statistics, weights, control, update, update)
    assert simulation.hosts[0].trainer.score(statistics, weights, 0.0) > 0.85


@pytest.mark.slow
def test_small_device_between_large_ones_passes_their_classes_on():
    shares = [draw_rows(0, 3000), draw_rows(1, 10), draw_rows(2, 3000)]
    plans = tuple(PeerPlan(f"p{number}", rows) for number, rows in enumerate(shares))
    test = Rows(np.vstack([shares[0].X[:50], shares[2].X[:50]]), np.repeat([0, 2], 50))
    chain = NetworkConditions(topology=((0, 1), (1, 2)))
    world = World(plans, test, "logistic", CLASSES, weather=chain, seconds=4.0)
    outcome = Simulation(world, 1).run()
    assert not outcome.violations
    assert [peer["score"] for peer in outcome.peers] == [1.0] * 3


def test_single_update_that_is_not_finite_is_discarded(monkeypatch):
    simulation = start_regression()
    train = gossip_sgd.train

    def fail_once(*arguments):
        monkeypatch.setattr(gossip_sgd, "train", train)
        return {name: value * np.nan for name, value in train(*arguments).items()}

    monkeypatch.setattr(gossip_sgd, "train", fail_once)
    simulation.queue.run(3.0, lambda: False)
    assert gossip_sgd.train is train
    assert [get_status(simulation, number)["state"] for number in range(3)] == ["running"] * 3
    assert all(
        np.isfinite(get_weights(simulation, k).state.replica.weights["coef"]).all()
        for k in range(3)
    )


@pytest.mark.parametrize("fault", ["updates", "weights", "exception"])
def test_fault_stops_only_its_task_and_says_why(fault, monkeypatch):
    simulation = start_regression()
    host = simulation.hosts[0]
    weights = get_weights(simulation)
    if fault == "updates":
        host.trainer.distort = lambda arrays, _: {name: a * np.inf for name, a in arrays.items()}
    elif fault == "weights":
        snapshot = weights.snapshot

        def spoil():
            weights.state.replica.weights = {
                name: a * np.nan for name, a in weights.state.replica.weights.items()
            }
            return snapshot()

        monkeypatch.setattr(weights, "snapshot", spoil)
    else:
        monkeypatch.setattr(weights, "synchronize", lambda now: 1 / 0)
    simulation.queue.run(3.0, lambda: False)

    assert host.is_up
    status = get_status(simulation)
    assert status["state"] == "failed"
    reason = {"updates": "diverges", "weights": "cannot be sent", "exception": "division"}[fault]
    assert reason in status["why"]
    assert host.node.is_linked(simulation.hosts[1].peer)
    assert get_status(simulation, 1)["state"] == "running"
    assert np.isfinite(get_weights(simulation, 1).state.replica.weights["coef"]).all()


def test_diverged_weights_of_an_older_release_are_reset():
    simulation = start_regression()
    host = simulation.hosts[0]
    host.power_off(is_silent=False, is_durable=True)
    host.disk.states[simulation.task_id, "weights"].arrays["weights/coef"] = np.full((2, 1), np.nan)
    simulation.start(host)
    assert np.isfinite(get_weights(simulation).state.replica.weights["coef"]).all()


def test_only_a_lasting_pull_counts_as_disagreement():
    rng = np.random.default_rng(0)
    weights = {"coef": np.ones(20)}
    noisy = Disagreement()
    pulled = Disagreement()
    for _ in range(100):
        noise = rng.normal(0.0, 0.1, 20)
        noisy.update({"coef": noise}, weights, is_overtime=True)
        pulled.update({"coef": noise + 0.03}, weights, is_overtime=True)
    assert not noisy.needs_full_rate
    assert pulled.needs_full_rate
    for _ in range(MAX_EXTRA_EXCHANGES):
        pulled.update({"coef": np.full(20, 0.03)}, weights, is_overtime=True)
    assert not pulled.needs_full_rate


@pytest.mark.slow
def test_tuned_network_shortens_its_updates_until_the_devices_agree():
    simulation = start_regression(model="mlp-regressor", settings=Settings(auto_tune=True))
    weights = get_weights(simulation)
    weights.state.n_exchanges += FULL_RATE_EXCHANGES
    weights.state.pace.n_due = 0
    weights.state.pace.disagreement = Disagreement(squares=20.0)
    pull = {
        name: np.full_like(value, 0.05) for name, value in weights.state.replica.weights.items()
    }

    def count_steps_after(n_exchanges):
        for _ in range(n_exchanges):
            weights.apply_exchange(pull, 0.01, START + 1.0)
        weights.updates.is_running = False
        return weights.next_job().job.steps

    assert count_steps_after(1) == 40
    assert count_steps_after(130) == 1
    weights.resume_training(0.01, START + 1.0)
    assert count_steps_after(1) == 40


def test_run_does_not_slow_down_while_devices_disagree():
    weights = get_weights(start_regression())
    weights.state.n_exchanges += FULL_RATE_EXCHANGES
    weights.state.pace.n_due = 0
    pull = {
        name: np.full_like(value, 0.05) for name, value in weights.state.replica.weights.items()
    }
    for _ in range(20):
        weights.apply_exchange(pull, 0.01, START + 1.0)
    assert not weights.state.has_plateaued
    for _ in range(200):
        weights.apply_exchange(
            {name: 0.0 * value for name, value in pull.items()}, 0.01, START + 1.0
        )
    assert weights.state.has_plateaued


@pytest.mark.parametrize("has_deleted_rows", [False, True])
def test_next_run_is_served_only_after_the_handover(has_deleted_rows):
    weights = get_weights(start_regression())
    weights.state.n_exchanges += FULL_RATE_EXCHANGES
    scaling = weights.scale
    weights.publish()
    weights.state.run.is_damaged = has_deleted_rows
    weights.begin_run(1)
    weights.adopt_scaling(scaling, START + 1.0)
    weights.state.n_exchanges += 20
    assert weights.publish() is None
    weights.state.n_exchanges += HANDOVER_EXCHANGES
    assert weights.publish() is not None

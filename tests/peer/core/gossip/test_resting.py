"""A converged model rests until rows change or peers disagree."""

import numpy as np
import pytest

from peer.cli.tasks.wait import find_obstacle
from peer.client.responses import view_response
from peer.core.gossip.state.evaluation import count_devices
from peer.learning.encoded_dataset import Rows
from scenarios.sim.network import Barrier

from .test_training_run_sync import Network, _short_local_updates, draw_rows  # noqa: F401

pytestmark = pytest.mark.slow


def find_wait_obstacle(network, n_devices=2):
    return find_obstacle(view_response(network.devices[0].get_status(network.id)), n_devices)


@pytest.mark.parametrize("stores_statistics", [None, True])
def test_model_rests_and_an_update_costs_in_proportion(stores_statistics, monkeypatch):
    network = Network(2, stores_statistics=stores_statistics)
    first, second = network.devices
    network.set_rows(second, draw_rows(1, 200))
    assert 0.0 < first.get_status(network.id)["training_progress"] < 0.5
    assert find_wait_obstacle(network).startswith("training")
    network.run(90.0)
    assert find_wait_obstacle(network) is None
    assert find_wait_obstacle(network, n_devices=3)

    key = network.id, "weights"
    state = first.disk.states[key]
    result = first.disk.results[key]
    with monkeypatch.context() as patch:
        patch.setattr(first.trainer, "run", lambda job, now: pytest.fail(f"{job.job} at rest"))
        network.run(3700.0)
    assert first.disk.states[key] is state
    assert first.disk.results[key] is result

    network.set_rows(second, draw_rows(1, 202))
    network.run(30.0)
    assert 4 <= network.get_weights(0).state.n_exchanges - state.facts["round"] <= 20
    assert find_wait_obstacle(network) is None


def test_healed_partition_passes_on_labels_that_change_no_statistics():
    network = Network(3, stores_statistics=True)
    both = Rows(np.vstack([draw_rows(0, 150).X, draw_rows(1, 150).X]), np.repeat([0, 1], 150))
    network.set_rows(network.devices[1], both)
    network.run(70.0)
    barrier = Barrier(frozenset([0]), True, False)
    network.network.raise_barrier(barrier)
    network.run(100.0)
    network.set_rows(network.devices[1], Rows(both.X, 1 - both.y))
    network.run(60.0)
    assert network.predict_centres() == [0, 1, 2]
    network.network.lift_barrier(barrier)
    network.run(150.0)
    assert network.predict_centres() == [1, 0, 2]
    assert find_wait_obstacle(network) is None


@pytest.mark.parametrize("stores_statistics", [None, True])
def test_evaluated_model_rests_and_its_score_counts_the_devices(stores_statistics, monkeypatch):
    network = Network(3, stores_statistics=stores_statistics, is_evaluated=True)
    first = network.devices[0]
    for device in network.devices:
        device.trainer.test = draw_rows(device.number)  # Only rows that are held out are scored.
    network.run(80.0)
    before = first.get_status(network.id)["evaluation"]
    assert before["devices"] == pytest.approx(3)
    assert before["rows"] == pytest.approx(3 * len(first.trainer.test))

    weights = first.disk.states[network.id, "weights"]
    with monkeypatch.context() as patch:
        patch.setattr(first.trainer, "run", lambda job, now: pytest.fail(f"{job.job} at rest"))
        network.run(3700.0)
    assert first.disk.states[network.id, "weights"] is weights
    after = first.get_status(network.id)["evaluation"]
    assert (after["devices"], after["score"]) == pytest.approx((3, before["score"]))
    scores = first.disk.states[network.id, "evaluation"]
    network.run(300.0)
    assert first.disk.states[network.id, "evaluation"] is scores

    network.switch_off(2)
    network.set_rows(first, draw_rows(0, 31))
    first.trainer.test = draw_rows(0)
    network.run(60.0)
    assert first.get_status(network.id)["evaluation"]["devices"] == pytest.approx(2)


def test_shares_of_the_histogram_count_devices_that_were_never_met():
    assert count_devices(np.array([3, 4]) / 7, n_met=4, n_participants=9) == 7
    assert count_devices(np.array([0.4321, 0.5679]), n_met=4, n_participants=9) == 4

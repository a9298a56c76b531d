"""Tests that the last gradient of an absent device cannot carry a neural network arbitrarily
far.
"""

from random import Random

import numpy as np
import pytest

from peer.core.gossip.state.absence_anchor import ANCHOR_STORAGE_NAME, PULL
from peer.core.gossip.state.sleepers import MIN_ANCHORED_EXCHANGES
from peer.core.gossip.state.training_pace import FULL_RATE_EXCHANGES
from peer.core.model_state import TaskContext
from peer.core.model_state.base import Scaling
from peer.core.tasks.state_factory import create_parts
from protocol.exchange import TERMS_PREFIX
from protocol.membership.identity import PeerId
from protocol.training_runs import Contributor
from scenarios.datasets import card

from .test_weights import TASK, TASK_ID, make_statistics

UPDATES = 200


PEERS = [PeerId(bytes([number]) * 32) for number in range(5)]


def make_parts(model="mlp-classifier", age=FULL_RATE_EXCHANGES, states=None, **statistics):
    """Return the parts of one of four contributors to a training run."""
    task = card(TASK.columns, TASK.target, model, 1e-3)
    context = TaskContext(PEERS[0], TASK_ID, task, states or {})
    create_parts(context, 1.0, Random(1))
    weights = context.parts["weights"]
    weights.on_data_loaded({}, 10, 0.0)
    weights.state.n_exchanges = age
    weights.state.run.add_contributors(Contributor(peer, 1, False) for peer in PEERS[:4])
    weights.adopt_scaling(Scaling.of(make_statistics(1, 4.0, **statistics)), 0.0)
    return context.parts


def exchange(weights, absent):
    """Apply an exchange with an equal partner, and return the stored states by their names."""
    weights.sleepers.note_absent(PEERS[number] for number in absent)
    delta = {name: np.zeros_like(value) for name, value in weights.state.replica.weights.items()}
    records = [*weights.apply_exchange(delta, 0.01, 0.0), weights.state.make_run_record()]
    return {record.part: record for record in records}


def measure_travel(parts, absent=(2, 3), step=1.0):
    """Add `step` to every weight in each local update, as a constant gradient does, and return how
    far an intercept moves.
    """
    weights = parts["weights"]
    exchange(weights, absent)
    start = weights.state.replica.weights["intercept"][0]
    for _ in range(UPDATES):
        weights.updates.request()
        job = weights.next_job()
        weights.on_job_done({name: value + step for name, value in job.arrays.items()}, 0.0)
    return weights.state.replica.weights["intercept"][0] - start


def test_network_is_held_until_the_absent_devices_return():
    parts = make_parts(age=MIN_ANCHORED_EXCHANGES)
    assert measure_travel(parts) < 2 / PULL
    assert measure_travel(parts, absent=()) == pytest.approx(UPDATES)


def test_network_is_not_held_for_a_device_that_is_not_in_the_run():
    assert measure_travel(make_parts(), absent=[4]) == pytest.approx(UPDATES)


def test_anchor_outlasts_a_restart_and_another_absence():
    parts = make_parts()
    states = exchange(parts["weights"], (2, 3))
    measure_travel(parts)
    for absent in ((1, 2, 3), (2, 3)):
        states |= exchange(parts["weights"], absent)
    assert measure_travel(make_parts(states=states)) == pytest.approx(0.0, abs=0.1)


@pytest.mark.parametrize("restarts", [False, True])
def test_output_of_a_class_that_the_anchor_lacks_moves_freely(restarts):
    parts = make_parts(counts=[10.0, 0.0])
    states = exchange(parts["weights"], [2])
    parts["weights"].adopt_scaling(Scaling.of(make_statistics(2, 4.0)), 0.0)
    measure_travel(parts, absent=[2], step=0.0)
    # Another sleeper makes the device store the first anchor again, now in the new scaling.
    for absent in ([1, 2], [2]):
        states |= exchange(parts["weights"], absent)
    if restarts:
        parts = make_parts(states=states)
    assert measure_travel(parts, absent=[2]) < 4 / PULL
    weights = parts["weights"].state.replica.weights
    assert weights["intercept2"][0] < 4 / PULL
    assert weights["intercept2"][1] == pytest.approx(UPDATES)
    assert weights["coef2"][:, 1].mean() == pytest.approx(UPDATES, abs=1.0)


def test_new_run_deletes_the_anchor():
    weights = make_parts()["weights"]
    assert exchange(weights, [2])[ANCHOR_STORAGE_NAME].arrays
    weights.begin_run(1)
    records = weights.adopt_scaling(Scaling.of(make_statistics(2, 3.0)), 0.0)
    assert [each.arrays for each in records if each.part == ANCHOR_STORAGE_NAME] == [{}]


@pytest.mark.parametrize(
    ("age", "n_absent", "steps"), [(0, 0, 10), (60, 0, 20), (320, 0, 25), (60, 1, 10)]
)
def test_steps_grow_as_the_rate_decays_unless_a_device_is_absent(age, n_absent, steps):
    weights = make_parts(age=age)["weights"]
    weights.sleepers.note_absent(PEERS[1 : 1 + n_absent])
    assert weights.next_job().job.steps == steps


@pytest.mark.parametrize("settings", [{"model": "logistic"}, {"age": 10}])
def test_linear_and_young_models_are_not_pulled(settings):
    assert measure_travel(make_parts(**settings)) == pytest.approx(UPDATES)


def test_anchor_is_converted_to_a_new_scaling():
    parts = make_parts()
    measure_travel(parts, step=0.0)
    parts["weights"].adopt_scaling(
        Scaling.of(make_statistics(3, 4.0, sums=[5.0, -2.0], squares=[40.0, 11.0])), 0.0
    )
    assert measure_travel(parts, step=0.0) == pytest.approx(0.0)


def test_control_gain_matches_the_local_steps():
    weights = make_parts(age=0)["weights"]
    job = weights.next_job()
    weights.on_job_done(job.arrays, 0.0)
    delta = {name: np.ones_like(value) for name, value in weights.state.replica.weights.items()}
    terms = {TERMS_PREFIX + name: value for name, value in (weights.snapshot().terms or {}).items()}
    weights.apply_exchange(delta | terms, 0.01, 0.0)
    assert job.job.steps == 10
    np.testing.assert_allclose(weights.state.replica.control["coef"], 0.5 / (0.2 * 10))

"""Tests that the last gradient of an absent device cannot carry a neural network arbitrarily
far.
"""

from random import Random

import numpy as np
import pytest

from peer.core.gossip.state.absence_anchor import PULL
from peer.core.gossip.state.training_pace import FULL_RATE_EXCHANGES
from peer.core.gossip.state.weights import MIN_ANCHORED_EXCHANGES
from peer.core.model_state import TaskContext
from peer.core.tasks.state_factory import create_parts
from protocol.exchange import TERMS_PREFIX
from protocol.membership.identity import PeerId
from protocol.training_runs import Contributor
from scenarios.datasets import card

from .test_weights import TASK, TASK_ID, make_statistics

UPDATES = 200


def make_parts(model="mlp-classifier", age=FULL_RATE_EXCHANGES):
    """Return the parts of one of four contributors to a training run."""
    context = TaskContext(PeerId(bytes(32)), TASK_ID, card(TASK.columns, TASK.target, model, 1e-3))
    create_parts(context, 1.0, Random(1))
    weights = context.parts["weights"]
    weights.on_data_loaded({}, 10, 0.0)
    weights.round = age
    weights.prepare(make_statistics(1, 4.0), 0.0)
    for _ in range(3):
        context.parts["statistics"].rounds.committed(0.01, True, 0.0)
    return context.parts


def measure_travel(parts, present, step=1.0):
    """Add `step` to every weight in each local update, as a constant gradient does, and return how
    far an intercept moves.
    """
    parts["statistics"].mixed = make_statistics(2, present).arrays
    weights = parts["weights"]
    start = weights.replica.weights["intercept"][0]
    for _ in range(UPDATES):
        weights.is_trained = False
        job = weights.next_job()
        weights.on_job_done({name: value + step for name, value in job.arrays.items()}, 0.0)
    return weights.replica.weights["intercept"][0] - start


def test_network_is_held_until_the_absent_devices_return():
    parts = make_parts()
    assert measure_travel(parts, present=2) < 2 / PULL
    assert measure_travel(parts, present=4) == pytest.approx(UPDATES)


def test_network_is_held_before_the_statistics_drop_an_unreachable_device():
    parts = make_parts(age=MIN_ANCHORED_EXCHANGES)
    parts["weights"].n_unreachable = 2
    assert measure_travel(parts, present=4) < 2 / PULL


def test_network_is_not_held_for_a_device_that_is_not_in_the_run():
    parts = make_parts()
    contributors = [Contributor(bytes([number]) * 32, 1, False) for number in range(3)]
    parts["weights"].run.add_contributors(contributors)
    assert measure_travel(parts, present=3) == pytest.approx(UPDATES)


@pytest.mark.parametrize(
    ("age", "n_unreachable", "steps"), [(0, 0, 10), (60, 0, 20), (320, 0, 25), (60, 1, 10)]
)
def test_steps_grow_as_the_rate_decays_unless_a_device_is_absent(age, n_unreachable, steps):
    weights = make_parts(age=age)["weights"]
    weights.n_unreachable = n_unreachable
    assert weights.next_job().job.steps == steps


@pytest.mark.parametrize("settings", [{"model": "logistic"}, {"age": 10}])
def test_linear_and_young_models_move_freely(settings):
    assert measure_travel(make_parts(**settings), present=2) == pytest.approx(UPDATES)


def test_anchor_is_converted_to_a_new_scaling():
    parts = make_parts()
    measure_travel(parts, present=2, step=0.0)
    parts["weights"].prepare(make_statistics(3, 4.0, sums=[5.0, -2.0], squares=[40.0, 11.0]), 0.0)
    assert measure_travel(parts, present=2, step=0.0) == pytest.approx(0.0)


@pytest.mark.parametrize(("follows_epochs", "steps"), [(False, 10), (True, 40)])
def test_control_gain_matches_the_local_steps(follows_epochs, steps):
    weights = make_parts(age=0)["weights"]
    weights.run.follows_epochs = follows_epochs
    job = weights.next_job()
    weights.on_job_done(job.arrays, 0.0)
    delta = {name: np.ones_like(value) for name, value in weights.replica.weights.items()}
    terms = {TERMS_PREFIX + name: value for name, value in (weights.snapshot().terms or {}).items()}
    weights.apply_exchange(delta | terms, 0.01, 0.0)
    assert (job.job.steps or 40) == steps
    np.testing.assert_allclose(weights.replica.control["coef"], 0.5 / (0.2 * steps))

"""The update rule of the built-in models, on one or two replicas without a network."""

import numpy as np
import pytest

from peer.core.gossip.state.sgd_replica import SgdReplica, add_prefix
from peer.learning.encoded_dataset import Rows
from peer.learning.local_statistics import MAX_WEIGHT_NORM, compute_statistics
from peer.learning.models import fit, learner_of
from peer.learning.training import gossip_sgd
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target

TASK = draft_task((Column("u", False), Column("v", False)), Target("y", ("no", "yes")), "logistic")
X = np.random.default_rng(0).normal(size=(40, 2))


def build_scaling(width):
    return compute_statistics(TASK, Rows(width * X, np.arange(40) % 2))


SCALING = build_scaling(1.0)
WIDER = build_scaling(100.0)


def fill(value):
    return {name: zeros + value for name, zeros in gossip_sgd.zero_control_variate(TASK).items()}


def build_replica(weights, control_rows=0):
    replica = SgdReplica(TASK)
    replica.weights = fill(weights)
    replica.average = fill(weights)
    if control_rows:
        replica.control_rows = control_rows
    return replica


def exchange(replica, step, *, weight, rows, scaling=SCALING):
    terms = {"weight": np.array(weight), **add_prefix("scaling/", SCALING)}
    replica.apply_exchange(fill(step), terms, scaling, rows)


def assert_close(actual, expected):
    assert actual.keys() == expected.keys()
    for name, value in expected.items():
        np.testing.assert_allclose(actual[name], value, atol=1e-12)


def test_local_update_keeps_an_exchange_that_was_applied_meanwhile():
    replica = build_replica(2.0)
    exchange(replica, 10.0, weight=1, rows=1)
    replica.add_local_update(start=fill(2.0), trained=fill(5.0))
    assert_close(replica.weights, fill(15.0))


@pytest.mark.parametrize(("control_rows", "share"), [(0, 30 / 120), (50, 30 / 50)])
def test_control_variate_takes_the_step_times_v_over_n(control_rows, share):
    replica = build_replica(1.0, control_rows)
    for _ in range(2):
        exchange(replica, 3.0, weight=30, rows=120)
    gains = gossip_sgd.gains(TASK, learner_of(TASK).run_steps)
    assert_close(replica.weights, fill(7.0))
    assert_close(replica.control, {name: fill(6 * share * gains[name])[name] for name in gains})


def test_exchange_keeps_the_sum_of_n_h_at_zero():
    small = build_replica(0.0)
    large = build_replica(8.0)
    exchange(small, 6.0, weight=10, rows=20)
    exchange(large, -2.0, weight=30, rows=500)
    assert small.control["coef"].all()
    assert_close(small.weights, large.weights)
    assert_close(small.control, {name: -500 / 20 * value for name, value in large.control.items()})


def test_exchange_from_an_earlier_scaling_changes_only_the_control_variate():
    late = build_replica(1.0)
    exchange(late, 3.0, weight=10, rows=20, scaling=WIDER)
    prompt = build_replica(1.0)
    exchange(prompt, 3.0, weight=10, rows=20)
    prompt.rescale(SCALING, WIDER, is_young=False)
    assert_close(late.weights, fill(1.0))
    assert_close(late.control, prompt.control)


def test_control_variate_is_scaled_by_the_factor():
    replica = build_replica(0.0)
    replica.control = fill(6.0)
    replica.scale_control(0.5)
    assert_close(replica.control, fill(3.0))


def test_average_follows_the_weights():
    replica = build_replica(0.0)
    replica.weights = fill(1.0)
    replica.update_average()
    assert_close(replica.average, fill(1 - gossip_sgd.SMOOTHING))


@pytest.mark.parametrize("is_young", [False, True])
def test_rescaling_keeps_the_predictions_unless_the_model_is_young(is_young):
    replica = SgdReplica(TASK)
    replica.weights["coef"] = replica.average["coef"] = np.array([[1.0, -1.0], [0.5, 2.0]])
    before = fit(TASK, SCALING, replica.average).predict_proba(X)
    replica.rescale(SCALING, WIDER, is_young=is_young)
    after = fit(TASK, WIDER, replica.average).predict_proba(X)
    assert np.allclose(before, after) != is_young
    assert_close(replica.weights, replica.average)


@pytest.mark.parametrize(("value", "restored"), [(2.0, 2.0), (2 * MAX_WEIGHT_NORM, 1.0)])
def test_stored_state_is_restored_unless_it_has_diverged(value, restored):
    stored = build_replica(value)
    stored.control = fill(3.0)
    replica = build_replica(1.0)
    replica.restore(stored.to_arrays())
    assert_close(replica.weights, fill(restored))
    assert_close(replica.average, fill(restored))
    assert_close(replica.control, fill(3.0))

"""The update rule of asynchronous gossip (SPEC 14.10), on one replica without a network.

The model has one trained weight, one running mean and one running variance.
"""

from dataclasses import replace
from types import SimpleNamespace

import numpy as np
import pytest

from peer.core.custom_models.contributor_table import ContributorTable
from peer.core.custom_models.gossip_replica import Replica
from peer.learning.custom_models.weight_codec import SMALL_TENSOR_SIZE, WeightCodec
from peer.learning.custom_models.weight_updates import Delta, Layout, Update
from protocol.custom_models.gossip_messages import ExchangeHeader, GossipContributor
from protocol.custom_models.task_definition import SharedTensor

LAYOUT = Layout(
    [
        SharedTensor("weight", "F32", (1,)),
        SharedTensor("mean", "F32", (1,), role="buffer"),
        SharedTensor("variance", "F32", (1,), role="variance"),
    ]
)

HEADER = ExchangeHeader(
    bytes(32), round=40, weight=100, exchanges=0, concurrent=1, resets=0, contributors=(), age=0
)


def fill(value):
    return np.full(3, value, np.float32)


def build_replica(*, n_others=0, weighting="examples", **own):
    settings = SimpleNamespace(exact_parts=True, bits=8, weighting=weighting)
    replica = Replica(LAYOUT, settings, bytes(32), fill(0), ContributorTable(bytes(32)))
    others = [
        GossipContributor(bytes([k + 1]) * 32, 1, 100, 0, 0.0, False) for k in range(n_others)
    ]
    replica.table.merge(others, 40, 0.0)
    if own:
        replica.restore(replace(HEADER, **own))
    return replica


def update(replica, change, *, examples=100, start=None, round=40):
    delta = Delta(np.ones(3, np.int8), np.full(3, change, np.float64))
    start = replica.weights.copy() if start is None else fill(start)
    replica.apply_update(Update(bytes(32), delta, examples), start, 0, round, 0.0)


def exchange(replica, own=None, **other):
    """Exchange with a partner whose weights are higher by 1."""
    sent = replica.weights.copy()
    own = own or replica.describe()
    replica.apply_exchange(own, replace(HEADER, **other), sent, sent + 1, 0.0)


# Each case has the fields of both headers, the step of the weights, and the gain times m / n.
EXCHANGES = {
    "equal devices": ({}, {}, 1 / 2, 0.4),
    "a larger partner": ({}, {"weight": 300}, 3 / 4, 0.4),
    "concurrent exchanges here": ({"concurrent": 2}, {}, 1 / 4, 0.4),
    "concurrent exchanges there": ({}, {"concurrent": 4}, 1 / 8, 0.4),
    "the warm-up": ({"round": 3}, {"round": 4}, 1 / 2, 0.2),
    "the first round": ({"round": 1}, {"round": 1}, 1 / 2, 0.4 / 6),
    "an update of the last round": ({"age": 1}, {}, 1 / 2, 0.4),
    "an older update": ({"age": 3}, {}, 9 / 10, 0.4 / 9),
    "an older update there": ({}, {"age": 2}, 1 / 4, 0.4),
    "an old update that lags": ({"age": 1, "round": 38}, {}, 9 / 10, 0.4 / 9),
    "a new update within the free lag": ({"round": 38}, {}, 1 / 2, 0.4),
    "a new update beyond it": ({"round": 32}, {}, 4 / 5, 0.1),
    "the oldest update that counts": ({"age": 31}, {}, 1, 0),
    "a relay": ({"age": 32}, {}, 1 / 2, 0),
    "a relay there": ({}, {"age": 40}, 1 / 2, 0),
    "a partner that has not trained": ({}, {"weight": 0}, 1 / 2, 0),
    "no training yet on either side": ({"round": 0}, {"round": 0}, 1 / 2, 0),
    "no training yet here": ({"round": 0}, {"round": 1}, 1, 0),
    "the largest lag": ({"round": 35, "exchanges": 1}, {}, 5 / 7, 0.16),
    "stale weights": ({"round": 34, "exchanges": 1}, {}, 1, 0),
    "stale weights twice at once": ({"round": 34, "exchanges": 1, "concurrent": 2}, {}, 1 / 2, 0),
    "stale weights there": ({}, {"round": 34, "exchanges": 1}, 0, 0),
    "the largest lag of an update": ({"round": 10}, {}, 15 / 16, 0.4 / 15),
    "a stale update": ({"round": 9}, {}, 1, 0),
    "a partner that states no age": ({}, {"age": None}, 1 / 2, 0.4),
    "many exchanges": ({"exchanges": 9}, {}, 1 / 2, 0.4),
    "more resets here": ({"resets": 1}, {}, 1 / 2, 0),
    "more resets there": ({}, {"resets": 1}, 1 / 2, 0),
}


@pytest.mark.parametrize("name", EXCHANGES)
def test_exchange_moves_the_weights_and_the_control_variate(name):
    own, other, step, gain = EXCHANGES[name]
    replica = build_replica(**{"round": 40, **own})
    replica.weights += 2
    exchange(replica, replace(HEADER, **own), **other)
    np.testing.assert_allclose(replica.weights, fill(2 + step), atol=1e-6)
    np.testing.assert_allclose(replica.control, [gain * step, 0, 0], atol=1e-6)


def test_exchange_is_additive_except_for_running_statistics():
    replica = build_replica(round=40)
    replica.weights += 10
    replica.apply_exchange(HEADER, HEADER, fill(2), fill(6), 0.0)
    np.testing.assert_allclose(replica.weights, [12, 8, 8])


@pytest.mark.parametrize(("resets", "control"), [(0, 5), (1, 5.2), (2, 0)])
def test_only_a_higher_count_of_resets_clears_the_control_variate(resets, control):
    replica = build_replica(resets=1)
    replica.control[0] = 5
    exchange(replica, resets=resets)
    assert replica.control[0] == pytest.approx(control)
    assert replica.describe().resets == max(resets, 1)


def test_departure_during_an_exchange_leaves_the_control_variate_at_zero():
    replica = build_replica(n_others=2, round=40)
    replica.control[0] = 5
    replica.remove_contributor(replica.table.list_members()[0])
    exchange(replica, HEADER)
    assert replica.control[0] == 0
    assert replica.describe().resets == 1
    assert len(replica.table.list_members()) == 1


@pytest.mark.parametrize(
    ("age", "other_round", "new_age"), [(0, 40, 1), (2, 39, 2), (2, 43, 5), (30, 45, 32)]
)
def test_exchange_ages_the_update_by_the_partners_lead(age, other_round, new_age):
    replica = build_replica(age=age, exchanges=2)
    exchange(replica, round=other_round)
    header = replica.describe()
    assert (header.age, header.round, header.exchanges) == (new_age, max(other_round, 40), 3)


@pytest.mark.parametrize(
    ("weighting", "examples", "control"),
    [("examples", 400, 2), ("examples", 50, 16), ("examples", 100, 8), ("uniform", 400, 8)],
)
def test_n_h_stays_the_same_when_the_data_changes(weighting, examples, control):
    replica = build_replica(weighting=weighting)
    update(replica, 0)
    replica.control[0] = 8
    update(replica, 3, examples=examples)
    assert replica.control[0] == control
    assert replica.weights[0] == 3 + control
    assert replica.weight == (examples if weighting == "examples" else 1)


def test_update_is_additive_except_for_running_statistics():
    replica = build_replica(age=5, exchanges=3)
    replica.weights += 10
    update(replica, -3, start=2, round=39)
    np.testing.assert_allclose(replica.weights, [7, -1, 0])
    header = replica.describe()
    assert (header.age, header.exchanges, header.round) == (0, 0, 40)


@pytest.mark.parametrize(
    ("n_others", "control", "added"), [(0, 10, 10), (1, 10, 10), (2, 10, 2.6), (2, 2, 2)]
)
def test_correction_is_limited_among_three_or_more_devices(n_others, control, added):
    replica = build_replica(n_others=n_others)
    update(replica, 0)
    replica.control[0] = control
    update(replica, 2)
    assert replica.weights[0] == pytest.approx(2 + added)


def test_script_that_ignores_its_start_does_not_overshoot():
    replica = build_replica()
    update(replica, 10, start=0)
    replica.weights = fill(5)
    update(replica, 8, start=2)
    assert replica.weights[0] == pytest.approx(10)


def test_absent_device_pulls_the_weights_back():
    present = build_replica(n_others=1)
    absent = build_replica(n_others=1)
    for replica, round in ((present, 40), (absent, 50)):
        replica.control[0] = 1
        delta = Delta(np.ones(3, np.int8), np.ones(3))
        replica.apply_update(Update(bytes(32), delta, 100), fill(0), 0, round, 1.0)
    assert 0 < absent.weights[0] < present.weights[0] == 2


def test_new_replica_is_a_relay_without_weight():
    header = build_replica().describe()
    assert header == replace(HEADER, round=0, weight=0, exchanges=8, age=32)


@pytest.mark.parametrize(("age", "new_age"), [(0, 0), (1, 32)])
def test_device_becomes_a_relay_only_after_passing_its_update_on(age, new_age):
    replica = build_replica(age=age)
    replica.become_relay()
    assert replica.describe().age == new_age


@pytest.mark.parametrize(("exchanges", "age"), [(3, 3), (50, 32)])
def test_stored_header_without_an_age_counts_its_exchanges(exchanges, age):
    assert build_replica(age=None, exchanges=exchanges).describe().age == age


@pytest.mark.parametrize(
    ("exact_parts", "bits", "average_bits"),
    [(True, 8, 16), (True, 16, 32), (True, 32, 32), (None, 8, 8)],
)
def test_averages_use_twice_the_bits_of_an_exchange(exact_parts, bits, average_bits):
    settings = SimpleNamespace(exact_parts=exact_parts, bits=bits, weighting="examples")
    layout = Layout([SharedTensor("small", "F32", (10,)), SharedTensor("large", "F32", (5000,))])
    zeros = np.zeros(layout.size, np.float32)
    replica = Replica(layout, settings, bytes(32), zeros, ContributorTable(bytes(32)))
    exact_size = SMALL_TENSOR_SIZE if exact_parts else 0
    assert replica.codec.size == WeightCodec(layout, bits, zeros, exact_size).size
    assert replica.average_codec.size == WeightCodec(layout, average_bits, zeros, exact_size).size

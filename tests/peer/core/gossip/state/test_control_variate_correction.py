"""Tests that drift correction recentres the control variates exactly once, despite joins and
concurrent training.
"""

from __future__ import annotations

from dataclasses import replace
from random import Random
from typing import Any

import numpy as np
import pytest

from peer.core.events import TaskId
from peer.core.gossip.state.control_variate_correction import DriftPart
from peer.core.gossip.state.training_pace import FULL_RATE_EXCHANGES, RETRAIN_EXCHANGES
from peer.core.gossip.state.weights import WeightsPart
from peer.core.model_state import Part, Snapshot, TaskContext
from peer.core.model_state.base import Scaling
from peer.core.persisted_records import HoldState, KeepResult
from peer.core.tasks.state_factory import create_parts
from peer.learning.local_statistics import StateRefused, validate
from peer.learning.training.control_variate_drift import (
    MAX_CONTROL_NORM,
    compute_correction,
    local_drift,
    measure_change,
)
from protocol.cards.tasks import Column, Target, Task
from protocol.exchange import Epoch, Offer, Refusal
from protocol.membership.identity import PeerId
from protocol.tensors import decode, digest, encode
from scenarios.datasets import card

TASK_ID = TaskId(bytes(32))
TASK: Task = replace(
    card((Column("a", False), Column("b", False)), Target("y", ("u", "v", "w")), "logistic", 1e-3),
    encoding="f32",
)
EPOCH = Epoch(3, PeerId(bytes(32)))
STATISTICS = {
    "rows": np.array(10.0),
    "starter": np.array(0.2),
    "counts": np.array([4.0, 3.0, 3.0]),
    "sums": np.zeros(2),
    "squares": np.full(2, 10.0),
}


def encode_offer(part: Part, shown: Snapshot) -> Offer:
    """Encode a snapshot as an offer without checking any grant."""
    payload = encode(part.manifest, shown.arrays, shown.encoding, shown.seed)
    return Offer(
        shown.epoch,
        part.manifest,
        part.schema,
        shown.encoding,
        shown.weight,
        payload,
        digest(payload),
    )


class Peer:
    """A peer's weights and drift, as `Participation` holds them."""

    def __init__(self, number: int, rows: int, saved: dict[str, HoldState] | None = None) -> None:
        me = PeerId(bytes([number]) * 32)
        self.saved: dict[str, HoldState] = dict(saved or {})
        context = TaskContext(me, TASK_ID, TASK, self.saved)
        create_parts(context, 1.0, Random(number))
        weights, drift = context.parts["weights"], context.parts["drift"]
        assert isinstance(weights, WeightsPart)
        assert isinstance(drift, DriftPart)
        self.weights, self.drift = weights, drift
        self.weights.state.rows = rows
        self.weights.state.run.follows_epochs = True

    def keep(self, records: list[Any]) -> None:
        self.saved |= {record.part: record for record in records}

    def enter_epoch(self, epoch: Epoch = EPOCH) -> None:
        settled = KeepResult(
            TASK_ID, "statistics", epoch, STATISTICS, {"is_settled": True, "peers": 5.0}
        )
        self.keep(
            [*self.weights.adopt_scaling(Scaling.of(settled), 0.0), *self.drift.synchronize(0.0)]
        )

    def moved(self, delta: Any) -> None:
        self.keep(self.drift.apply_exchange(delta, 0.0, 0.0))


def exchange(a: Any, b: Any) -> None:
    """Average two peers' drift using the encoded payloads."""
    shown = [p.drift.snapshot() for p in (a, b)]
    offers = [
        encode_offer(p.drift, s)
        for p, s in zip((a, b), shown, strict=True)
        if isinstance(s, Snapshot)
    ]
    assert [o.weight for o in offers] == [1, 1]
    x, y = (decode(o.manifest, o.payload, o.encoding) for o in offers)
    a.moved({n: 0.5 * (y[n] - x[n]) for n in x})
    b.moved({n: 0.5 * (x[n] - y[n]) for n in x})


def exchange_weights(a: Peer, b: Peer, random: np.random.Generator) -> None:
    """Apply a weight exchange with a random difference between the peers."""
    n, m = a.weights.state.rows, b.weights.state.rows
    apart = {
        name: random.normal(size=value.shape)
        for name, value in a.weights.state.replica.weights.items()
    }
    a.keep(a.weights.apply_exchange({name: m / (n + m) * d for name, d in apart.items()}, 0.0, 0.0))
    b.keep(
        b.weights.apply_exchange({name: -n / (n + m) * d for name, d in apart.items()}, 0.0, 0.0)
    )


def compute_relative_drift(peers: list[Peer]) -> float:
    """Return the norm of the sum of n * h, relative to the sum of the norms."""
    each = [
        p.weights.state.rows
        * np.concatenate([np.ravel(v) for v in p.weights.state.replica.control.values()])
        for p in peers
    ]
    return float(np.linalg.norm(sum(each)) / sum(np.linalg.norm(v) for v in each))


def make_peers(count: int, random: np.random.Generator) -> list[Peer]:
    """Create peers whose control variates do not sum to zero, as after a departure."""
    peers = [Peer(k + 1, int(random.integers(2, 60))) for k in range(count)]
    for peer in peers:
        peer.weights.state.replica.control = {
            n: random.normal(size=v.shape) for n, v in peer.weights.state.replica.control.items()
        }
    return peers


def average(
    peers: list[Peer],
    random: np.random.Generator,
    times: int = 80,
    *,
    are_weights_exchanged: bool = True,
) -> None:
    for _ in range(times):
        order = random.permutation(len(peers)).tolist()
        for a, b in zip(order[::2], order[1::2], strict=False):
            exchange(peers[a], peers[b])
            if are_weights_exchanged and random.random() < 0.5:
                exchange_weights(peers[b], peers[a], random)


def test_drift_correction_restores_zero_sum_control_variates() -> None:
    random = np.random.default_rng(1)
    peers = make_peers(9, random)
    for peer in peers:
        peer.enter_epoch()
    assert compute_relative_drift(peers) > 0.1
    average(peers, random)
    assert compute_relative_drift(peers) < 1e-5


def test_drift_correction_handles_staggered_epoch_entry() -> None:
    random = np.random.default_rng(2)
    peers = make_peers(8, random)
    for peer in peers[:6]:
        peer.enter_epoch()
    average(peers[:6], random)
    peers[6].enter_epoch()
    average(peers[:7], random)
    # This peer is new.
    peers[7].weights.state.replica.control = {
        n: np.zeros_like(v) for n, v in peers[7].weights.state.replica.control.items()
    }
    peers[7].enter_epoch()
    average(peers, random)
    assert compute_relative_drift(peers) < 1e-5


def test_drift_correction_follows_row_count_changes() -> None:
    random = np.random.default_rng(3)
    peers = make_peers(6, random)
    for peer in peers:
        peer.enter_epoch()
    average(peers, random)
    peers[0].weights.state.rows = 90
    peers[0].keep(peers[0].drift.on_data_loaded({}, 90, 0.0))
    assert compute_relative_drift(peers) > 1e-3
    average(peers, random)
    assert compute_relative_drift(peers) < 1e-5
    assert peers[0].drift.on_data_loaded({}, 90, 0.0) == []


def test_restarted_peer_does_not_subtract_drift_twice() -> None:
    random = np.random.default_rng(4)
    peers = make_peers(6, random)
    for peer in peers:
        peer.enter_epoch()
    average(peers, random)
    for k in range(len(peers)):
        peers[k] = Peer(k + 1, peers[k].weights.state.rows, peers[k].saved)
    average(peers, random)
    assert compute_relative_drift(peers) < 1e-5


def test_zero_drift_converges_without_changing_control_variates() -> None:
    random = np.random.default_rng(5)
    peers = make_peers(6, random)
    rest = {
        n: -sum(p.weights.state.rows * p.weights.state.replica.control[n] for p in peers[1:])
        / peers[0].weights.state.rows
        for n in peers[0].weights.state.replica.control
    }
    peers[0].weights.state.replica.control = rest
    before = [dict(p.weights.state.replica.control) for p in peers]
    for peer in peers:
        peer.enter_epoch()
    average(peers, random, are_weights_exchanged=False)
    assert all(p.drift.shift is not None for p in peers)
    for peer, control in zip(peers, before, strict=True):
        for name, value in control.items():
            np.testing.assert_allclose(peer.weights.state.replica.control[name], value, atol=1e-2)


def test_new_epoch_corrects_remaining_drift() -> None:
    random = np.random.default_rng(6)
    peers = make_peers(6, random)
    for peer in peers:
        peer.enter_epoch()
    average(peers, random)
    assert any(float(np.abs(v).max()) > 0.0 for v in peers[0].weights.epoch_rule.taken.values())
    stay = peers[:4]
    for peer in stay:
        peer.enter_epoch(Epoch(4, PeerId(bytes(32))))
    assert all(float(np.abs(v).max()) == 0.0 for v in stay[0].weights.epoch_rule.taken.values())
    assert compute_relative_drift(stay) > 0.01
    average(stay, random)
    assert compute_relative_drift(stay) < 1e-5


def test_withdrawn_peer_offers_no_drift() -> None:
    peer = make_peers(1, np.random.default_rng(7))[0]
    peer.enter_epoch()
    peer.drift.withdraw()
    assert isinstance(peer.drift.snapshot(), Refusal)
    assert peer.drift.on_data_loaded({}, 5, 0.0) == []


def test_implausible_drift_is_not_subtracted() -> None:
    control = {"coef": np.full((2, 3), 10.0 * MAX_CONTROL_NORM), "intercept": np.zeros(3)}
    assert compute_correction(local_drift(10, control)) is None
    assert compute_correction({**local_drift(10, control), "rows": np.array(-1.0)}) is None


def test_out_of_bounds_remote_drift_is_refused() -> None:
    fine = local_drift(10, {"coef": np.ones((2, 3)), "intercept": np.zeros(3)})
    validate(TASK, "drift", fine)
    for name, value in (
        ("coef", np.full((2, 3), 1e17)),
        ("rows", np.array(1e13)),
        ("starter", np.array(99.0)),
        ("size", np.array(np.nan)),
    ):
        with pytest.raises(StateRefused):
            validate(TASK, "drift", {**fine, name: value})
    with pytest.raises(StateRefused):
        validate(TASK, "drift", {n: v for n, v in fine.items() if n != "size"})


def test_drift_change_is_relative_to_input_size() -> None:
    drift = local_drift(10, {"coef": np.ones((2, 3)), "intercept": np.zeros(3)})
    nothing = {n: np.zeros_like(v) for n, v in drift.items()}
    assert measure_change(nothing, drift) == 0.0
    assert measure_change({**nothing, "rows": np.array(1.0)}, drift) == pytest.approx(0.1)
    # Zero drift stays zero.
    assert (
        measure_change({**nothing, "rows": np.array(1.0)}, {**drift, "coef": np.zeros((2, 3))})
        == 0.0
    )
    assert measure_change(
        {**nothing, "coef": np.full((2, 3), 0.1)}, {**drift, "coef": np.zeros((2, 3))}
    ) == pytest.approx(0.01)
    assert (
        measure_change({**nothing, "rows": np.array(1.0)}, nothing | {"rows": np.array(4.0)}) == 0.0
    )
    assert (
        measure_change({**nothing, "size": np.array(1.0)}, nothing | {"rows": np.array(4.0)}) == 1.0
    )


def test_untrained_drift_converges_in_three_exchanges() -> None:
    a, b = Peer(1, 10), Peer(2, 50)
    for peer in (a, b):
        peer.enter_epoch()
    for _ in range(3):
        exchange(a, b)
    assert a.drift.shift is not None
    assert a.drift.rounds.is_settled


def test_only_changed_data_restores_full_training_rate() -> None:
    random = np.random.default_rng(8)
    a, b = make_peers(2, random)
    for peer in (a, b):
        peer.enter_epoch()
        peer.weights.state.n_exchanges = FULL_RATE_EXCHANGES
    assert a.weights.state.has_plateaued
    a.enter_epoch(Epoch(4, PeerId(bytes(32))))
    assert a.weights.state.has_plateaued
    fewer = {**STATISTICS, "rows": np.array(8.0), "counts": np.array([4.0, 3.0, 1.0])}
    a.keep(
        a.weights.adopt_scaling(
            Scaling.of(
                KeepResult(
                    TASK_ID,
                    "statistics",
                    Epoch(5, EPOCH.starter),
                    fewer,
                    {"is_settled": True, "peers": 4.0},
                )
            ),
            0.0,
        )
    )
    assert not a.weights.state.has_plateaued
    assert Peer(1, 5, a.saved).weights.state.pace.n_due == RETRAIN_EXCHANGES
    for _ in range(RETRAIN_EXCHANGES):
        exchange_weights(a, b, random)
    assert a.weights.state.has_plateaued

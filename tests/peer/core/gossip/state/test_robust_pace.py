"""Tests of how long a `robust` task trains after its statistics enter a new epoch."""

from dataclasses import replace
from random import Random

import numpy as np

from peer.core.events import TaskId
from peer.core.gossip.state.training_pace import FULL_RATE_EXCHANGES, RETRAIN_EXCHANGES
from peer.core.model_state import TaskContext
from peer.core.model_state.base import Scaling
from peer.core.tasks.state_factory import create_parts
from protocol.cards.tasks import Column, Target
from protocol.exchange import Epoch
from protocol.membership.identity import PeerId
from scenarios.datasets import card

COLUMNS = (Column("a", False), Column("b", False))
TASK = replace(card(COLUMNS, Target("y", ("u", "v", "w")), "logistic", 1e-3), protocol="robust")
PEER = PeerId(bytes(32))
STATISTICS = {
    "rows": np.array(10.0),
    "starter": np.array(0.2),
    "counts": np.array([4.0, 3.0, 3.0]),
    "sums": np.zeros(2),
    "squares": np.full(2, 10.0),
}


def make_weights(records=()):
    saved = {record.part: record for record in records}
    context = TaskContext(PEER, TaskId(bytes(32)), TASK, saved)
    create_parts(context, 1.0, Random(0))
    return context.parts["weights"]


def test_only_changed_data_restores_full_training_rate():
    weights = make_weights()
    weights.adopt_scaling(Scaling(Epoch(3, PEER), STATISTICS, 5.0), 0.0)
    weights.state.n_exchanges = FULL_RATE_EXCHANGES
    weights.adopt_scaling(Scaling(Epoch(4, PEER), STATISTICS, 5.0), 0.0)
    assert weights.state.has_plateaued
    fewer = {**STATISTICS, "rows": np.array(8.0), "counts": np.array([4.0, 3.0, 1.0])}
    records = weights.adopt_scaling(Scaling(Epoch(5, PEER), fewer, 4.0), 0.0)
    assert not weights.state.has_plateaued
    assert make_weights(records).state.pace.n_due == RETRAIN_EXCHANGES

"""Tests that published weights always match their feature scaling."""

from __future__ import annotations

from random import Random
from typing import Any

import numpy as np

from peer.client.models import find_published_result
from peer.core.gossip.state.weights import WeightsPart
from peer.core.model_state import TaskContext
from peer.core.model_state.base import Scaling
from peer.core.persisted_records import HoldState, Saved
from peer.core.tasks.state_factory import create_parts
from peer.learning.fitted_models import Classifier
from peer.learning.models import fit
from protocol.membership.identity import PeerId

from .sample_statistics import TASK, TASK_ID, make_statistics


def persist(records: list[Any], saved: Saved) -> None:
    """Apply a transaction's records to the saved state."""
    for record in records:
        (saved.states if isinstance(record, HoldState) else saved.results)[TASK_ID, record.part] = (
            record
        )


def test_rescaling_preserves_published_predictions() -> None:
    context = TaskContext(PeerId(bytes(32)), TASK_ID, TASK)
    create_parts(context, 1.0, Random(1))
    part = context.parts["weights"]
    assert isinstance(part, WeightsPart)
    part.state.rows = 10
    saved = Saved()
    first = make_statistics(1, 2.0)
    persist([first, *part.adopt_scaling(Scaling.of(first), 0.0)], saved)
    assert find_published_result(saved, TASK_ID, TASK) is None, "nothing was learned yet"
    random = np.random.default_rng(1)
    persist(
        part.apply_exchange(
            {
                name: random.normal(size=value.shape)
                for name, value in part.state.replica.weights.items()
            },
            0.0,
            0.0,
        ),
        saved,
    )
    result = part.publish()
    assert result is not None
    persist([result], saved)

    X = random.normal(size=(20, 2))
    predictions = []
    for after in (first, make_statistics(2, 3.0, sums=[5.0, -2.0], squares=[40.0, 11.0])):
        persist([after, *part.adopt_scaling(Scaling.of(after), 1.0)], saved)
        found = find_published_result(saved, TASK_ID, TASK)
        assert found is not None
        assert found[0].epoch == after.epoch
        model = fit(TASK, found[1], found[2])
        assert isinstance(model, Classifier)
        predictions.append(model.predict_proba(X))
    np.testing.assert_allclose(*predictions, atol=1e-12)

"""A model keeps its predictions in a revision with further classes and categories."""

from dataclasses import replace

import numpy as np
import pytest

from peer.learning.encoded_dataset import Rows
from peer.learning.local_statistics import compute_statistics
from peer.learning.models import fit, learner_of
from peer.learning.training.revised_weights import ScaledWeights, convert_model
from protocol.cards.task_drafts import draft_task
from protocol.cards.task_revisions import extend_task
from protocol.cards.tasks import Column, Target

COLUMNS = (
    Column("oil: red", False, source="oil", texts=("red",)),
    Column("oil: other", False, source="oil", texts=("red", "blue"), is_other=True),
    Column("load", True),
)


@pytest.mark.parametrize("name", ["logistic", "mlp-classifier"])
def test_predictions_stay_the_same(name):
    random = np.random.default_rng(0)
    old = draft_task(COLUMNS, Target("y", ("ok", "worn")), name)
    new = extend_task(old, ["dry"], {"oil": ["green"]})
    oil = random.integers(4, size=40)
    load = np.append(random.normal(5.0, size=39), np.nan)
    old_X = np.column_stack([oil == 0, oil >= 2, load])
    new_X = np.column_stack([oil == 0, oil == 2, oil == 3, load])
    scaling = compute_statistics(old, Rows(old_X, oil % 2)) | {"starter": np.array(0.5)}
    weights = {key: random.normal(size=shape) for key, shape in learner_of(old).shapes(old).items()}
    model = ScaledWeights(scaling, weights)

    converted = fit(new, *convert_model(old, new, model)).predict_proba(new_X)
    np.testing.assert_allclose(converted[:, 1:], fit(old, *model).predict_proba(old_X), atol=1e-9)
    assert convert_model(old, replace(old, columns=COLUMNS[:2]), model) is None

"""The margin of a row with imputed inputs covers the errors of such rows."""

import numpy as np
import pytest

from peer.learning.encoded_dataset import Rows
from peer.worker.jobs import fit_local_model
from peer.worker.margins import estimate_imputed_margins, estimate_margin, widen_margin
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target

NAMES = ("flow", "speed", "room")
TASK = draft_task(tuple(Column(name, True) for name in NAMES), Target("power", ()), "ridge")


def draw_rows(seed, n_rows):
    rng = np.random.default_rng(seed)
    X = rng.normal(size=(n_rows, 3))
    X[:, 1] += X[:, 0]
    return Rows(X, 30 * X[:, 0] + 10 * X[:, 1] + rng.normal(size=n_rows))


@pytest.mark.parametrize("imputed", [(), ("room",), ("flow",), ("flow", "speed")])
def test_margin_covers_eight_of_ten_rows_with_the_same_gaps(imputed):
    model = fit_local_model(TASK, draw_rows(0, 2000))
    test = draw_rows(1, 500)
    imputed_margins = estimate_imputed_margins(model, test)
    margin = widen_margin(estimate_margin(model, test), imputed_margins, imputed)
    new = draw_rows(2, 5000)
    X = np.where([name in imputed for name in NAMES], np.nan, new.X)
    assert np.mean(np.abs(new.y - model.predict(X)) <= margin) == pytest.approx(0.8, abs=0.07)


def test_margin_is_unknown_if_imputation_was_not_measured():
    assert widen_margin(1.0, {}, ["flow"]) is None
    assert widen_margin(1.0, {}, []) == 1.0

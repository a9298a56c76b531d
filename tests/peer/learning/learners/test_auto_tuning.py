"""Neural networks with `auto_tune`, scored on untouched rows."""

from dataclasses import replace
from functools import partial

import numpy as np
import pytest

from chinwag import GossipRegressor
from peer.learning.encoded_dataset import Rows
from peer.learning.export.formats import load, serialize_model
from peer.learning.export.to_sklearn import as_sklearn
from peer.learning.learners.auto_tuning import compute_penalty
from peer.learning.local_statistics import compute_statistics
from peer.learning.models import fit
from peer.learning.models.base import CohortInfo
from peer.learning.secagg.multi_step_algorithm import run_locally
from peer.learning.secagg.training import train
from peer.learning.training import gossip_sgd
from peer.learning.variants.model_selection import ModelVariants
from peer.worker.jobs import fit_local_model
from protocol.cards.task_drafts import draft_task, replace_task
from protocol.cards.tasks import Column, Settings, Target, Thresholds
from protocol.wire import OutOfBounds
from scenarios.datasets import concatenate_rows
from scenarios.settings import Protocol
from tests.onnx_sessions import InferenceSession

TASK = draft_task(
    (Column("speed", True), Column("flap", False), Column("constant", False)),
    Target("noise", ()),
    "mlp-regressor",
    settings=Settings(hidden=(16,), auto_tune=True),
)
SECURE = replace_task(TASK, privacy="sums", updates="batched", thresholds=Thresholds(1, 3))


def draw(n_rows, low=-3.0, high=3.0):
    random = np.random.default_rng(n_rows)
    X = random.uniform([low, 0.0, 1.0], [high, 1.0, 1.0], (n_rows, 3))
    return Rows(X, np.abs(X[:, 0]) + X[:, 1] + random.normal(0.0, 0.1, n_rows))


def train_securely(task, sites):
    runs = [train(task, rows, CohortInfo(len(sites), k)) for k, rows in enumerate(sites)]
    parts = run_locally(runs)[0]
    return fit(task, parts["statistics"], parts["weights"])


@pytest.fixture(scope="module")
def model():
    return fit_local_model(TASK, draw(400))


def test_penalty_falls_with_the_rows_only_if_it_is_tuned():
    penalties = [compute_penalty(TASK, n_rows) for n_rows in (10, 150, 900, 90_000)]
    assert penalties == pytest.approx([0.06, 0.06, 0.01, 0.0001])
    assert compute_penalty(replace_task(TASK, settings=None), 900) == TASK.alpha


@pytest.mark.slow
def test_sites_with_narrow_ranges_learn_what_their_pooled_rows_teach():
    sites = [draw(70, low, low + 2.0) for low in (-3.0, -1.0, 1.0)]
    test = draw(500)
    shared = train_securely(SECURE, sites)
    pooled = fit_local_model(TASK, concatenate_rows(sites))
    assert shared.score(test) > 0.95
    assert shared.score(test) == pytest.approx(pooled.score(test), abs=0.005)


def test_gossip_uses_the_penalty_of_the_pooled_rows_and_three_times_the_rate(monkeypatch):
    rows = draw(100)
    statistics = {**compute_statistics(TASK, rows), "starter": np.array(1 / 9)}
    fixed = replace_task(TASK, alpha=0.01, settings=Settings(hidden=(16,)))
    start = gossip_sgd.initial_weights(TASK), gossip_sgd.zero_control_variate(TASK)
    tuned = gossip_sgd.train(TASK, rows, statistics, *start, 0, 0)
    monkeypatch.setattr(gossip_sgd, "BATCH", 32)
    expected = gossip_sgd.train(fixed, rows, statistics, *start, 0, 0, rate_factor=3.0)
    assert gossip_sgd.gains(TASK)["coef"] == pytest.approx(gossip_sgd.gains(fixed)["coef"] / 3.0)
    np.testing.assert_allclose(tuned["coef"], expected["coef"])


def test_wild_value_is_clipped_where_no_training_row_can_be(model):
    rows = draw(400)
    np.testing.assert_array_equal(model.filled(rows.X), rows.X)
    edge = rows.X[:, 0].mean() + 20.0 * rows.X[:, 0].std()
    X = np.array([[1e6, 0.5, 1.0], [edge, 0.5, 1.0], [edge - 1.0, 0.5, 1.0]])
    wild, at_edge, inside = model.predict(X)
    assert wild == pytest.approx(at_edge)
    assert inside < at_edge - 0.1


@pytest.mark.slow
def test_every_export_clips_and_imputes_alike(model, tmp_path):
    X = np.array([[1e6, 0.5, 1.0], [np.nan, -1e6, 7.0], [1.0, 0.5, 1.0]])
    expected = model.predict(X)
    for form in ("npz", "safetensors", "onnx"):
        path = tmp_path / f"model.{form}"
        path.write_bytes(serialize_model(model, form, model.describe()))
        np.testing.assert_array_equal(load(path).predict(X), expected)
    [outputs] = InferenceSession(path.read_bytes()).run(None, {"rows": X})
    np.testing.assert_allclose(outputs, expected)
    np.testing.assert_allclose(as_sklearn(model).predict(X), expected)


def test_card_must_exclude_peers_that_would_ignore_the_setting():
    assert TASK.needs == ("auto-tune",)
    with pytest.raises(OutOfBounds, match="must require auto-tune"):
        replace(TASK, needs=None)


@pytest.mark.slow
def test_estimators_take_the_setting():
    rows, test = draw(200), draw(300)
    estimator = GossipRegressor("mlp-regressor", settings={"auto_tune": True}).fit(rows.X, rows.y)
    assert estimator.model_.task.is_auto_tuned
    assert estimator.score(test.X, test.y) > 0.95


def test_scenarios_take_the_setting_only_for_a_network():
    options = Protocol(model="mlp-regressor", auto_tune=True).to_options()
    assert options.settings == {"auto_tune": True}
    with pytest.raises(ValueError, match="cannot be used with auto_tune"):
        Protocol(model="ridge", auto_tune=True)


@pytest.mark.slow
def test_auto_does_not_mistake_copies_of_rows_for_a_gain(model):
    random = np.random.default_rng(0)
    own = draw(40)
    own = replace(own, y=own.y + random.normal(0.0, 1.0, len(own)))
    copies = own.take(random.permutation(np.repeat(np.arange(len(own)), 6)))
    auto = ModelVariants(model, copies, partial(fit_local_model, TASK)).get("auto")
    assert auto.score(draw(500)) > model.score(draw(500)) - 0.05

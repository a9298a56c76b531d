"""Estimators with `clusters` and with a two-dimensional y."""

import numpy as np
import pandas as pd
import pytest
from sklearn.metrics import r2_score

from chinwag import GossipClassifier, GossipRegressor, Network, NetworkWarning
from chinwag.estimators.multi_model_task_builder import encode_task_targets
from peer.learning.export.formats import load
from protocol.cards.multi_model_tasks import draft_submodels
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target

X = np.random.default_rng(0).normal(size=(240, 2))


@pytest.mark.slow
def test_sites_use_the_model_of_their_cluster():
    frame = pd.DataFrame({"a": X[:, 0], "b": X[:, 1], "site": np.arange(240) % 6})
    y = X[:, 0] * (-1) ** frame["site"]
    model = GossipRegressor(clusters="auto", network=Network.local(site="site")).fit(frame, y)
    assert "".join(model.site_clusters_.values()) in ("121212", "212121")
    assert model.score(frame, y) > 0.99
    with pytest.raises(ValueError, match="need 9 to"):
        model.set_params(clusters=3).fit(frame, y)


@pytest.mark.slow
def test_two_dimensional_y_works_with_clusters_and_export(tmp_path):
    frame = pd.DataFrame({"a": X[:, 0], "b": X[:, 1], "site": np.arange(240) % 6})
    y = X * (-1) ** frame[["site"]].to_numpy()
    model = GossipRegressor(clusters=2, personalize=True, network=Network.local(site="site")).fit(
        frame, y
    )
    assert "".join(model.site_clusters_.values()) in ("121212", "212121")
    assert model.score(frame, y) > 0.99
    model.export(tmp_path / "model.npz", target=1)
    assert load(tmp_path / "model.npz").task.target == model.task_.extra_targets[0]
    with pytest.raises(ValueError, match="give target="):
        model.export(tmp_path / "model.npz")


def test_labels_are_matched_to_the_targets_of_a_task_by_name():
    task = draft_task((Column("a", False),), Target("cost", ()), "ridge")
    task = draft_submodels(
        task, extra_targets=(Target("ill", ("no", "yes")), Target("stage", ("1", "2", "3")))
    )
    labels, classes = encode_task_targets(
        task, pd.DataFrame({"stage": [3, None], "ill": [None, "yes"]}), is_classification=True
    )
    np.testing.assert_equal(labels, [[np.nan, np.nan, 2], [np.nan, 1, np.nan]])
    assert [(index, each.tolist()) for index, each in classes.items()] == [
        (2, [1, 2, 3]),
        (1, ["no", "yes"]),
    ]
    for y, message in (
        (pd.Series([1], name="cost"), "ill, stage"),
        (X, "frame or series"),
        (pd.Series([4], name="stage"), "does not: 4"),
    ):
        with pytest.raises(ValueError, match=message):
            encode_task_targets(task, y, is_classification=True)


@pytest.mark.parametrize("network", [None, Network.local(3)])
def test_two_dimensional_y_may_lack_labels(network):
    is_known = np.arange(240)[:, None] % 3 != [0, 1]
    assert GossipRegressor(network=network).fit(X, np.where(is_known, 2 * X, np.nan)).predict(
        X
    ) == pytest.approx(2 * X, abs=1e-4)
    labels = np.where(X > 0, ["high", "right"], ["low", "left"])
    model = GossipClassifier(network=network).fit(X, pd.DataFrame(labels).where(is_known))
    assert (model.predict(X) == labels).mean() > 0.9
    assert [each.shape for each in model.predict_proba(X)] == [(240, 2)] * 2
    assert model.fit(X, labels[:, 0]).predict(X).shape == (240,)


def test_score_of_several_targets_is_subset_accuracy_over_known_labels():
    codes = np.arange(60) % 3
    X = 10.0 * codes[:, None] + np.random.default_rng(0).normal(size=(60, 2))
    y = np.array([np.array(list("abc"))[codes], codes], dtype=object).T
    model = GossipClassifier("lda").fit(X, y)
    assert model.score(X, y) == 1.0
    labels = [["a", 1], ["b", None], [None, None], ["a", 0]]
    assert model.score(X[:4], labels) == pytest.approx(2 / 3)
    assert model.score(X[:4], labels, sample_weight=[2, 1, 9, 1]) == 0.5
    with pytest.raises(ValueError, match="one column per target"):
        model.score(X, codes)


def test_score_of_several_numeric_targets_is_mean_r2_over_known_labels():
    model = GossipRegressor().fit(X, 2 * X)
    y, weights = 2 * X + np.random.default_rng(1).normal(size=X.shape), np.arange(240.0)
    predicted = model.predict(X)
    assert model.score(X, y, weights) == pytest.approx(
        r2_score(y, predicted, sample_weight=weights)
    )
    y[100:, 1] = np.nan
    first, second = r2_score(y[:, 0], predicted[:, 0]), r2_score(y[:100, 1], predicted[:100, 1])
    assert model.score(X, y) == pytest.approx((first + second) / 2)
    y[:, 1] = np.nan
    assert model.score(X, y) == pytest.approx(first)


@pytest.mark.slow
def test_sites_are_scored_on_held_out_rows_of_each_target_that_they_label():
    frame = pd.DataFrame({"a": X[:, 0], "b": X[:, 1], "site": np.arange(240) % 6})
    y = X * [1, 2]
    y[frame["site"] >= 3, 1] = np.nan
    scores = pd.DataFrame(
        GossipRegressor(network=Network.local(site="site", holdout=0.25)).fit(frame, y).site_scores_
    )
    assert scores.groupby("target")["site"].sum().tolist() == ["012345", "012"]
    assert scores[["train_rows", "test_rows"]].drop_duplicates().to_numpy().tolist() == [[30, 10]]
    assert scores["shared"].min() > 0.99


@pytest.mark.slow
def test_simulation_warns_of_what_batched_updates_would_leave_out():
    frame = pd.DataFrame({"a": X[:, 0], "b": X[:, 1], "site": np.arange(240) % 4})
    y = pd.DataFrame({"days": X[:, 0], "cost": np.where(frame["site"] < 3, X[:, 1], np.nan)})
    with pytest.warns(NetworkWarning, match="on 3 of its 4 peers"):
        model = GossipRegressor(network=Network.local(site="site", updates="batched")).fit(frame, y)
    assert [each.about["peers"] for each in model.target_models_] == [3, 3]


def test_too_many_targets_are_refused_with_the_limit():
    with pytest.raises(ValueError, match="17 targets are too many: a task has 16 at most"):
        GossipRegressor().fit(X, np.tile(X[:, :1], 17))

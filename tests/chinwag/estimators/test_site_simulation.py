"""Tests of estimators and scenarios on a table that is partitioned by a site column."""

import numpy as np
import pandas as pd
import pytest
import sklearn
from sklearn.metrics import r2_score
from sklearn.model_selection import GroupKFold, KFold, cross_validate
from sklearn.pipeline import Pipeline
from sklearn.preprocessing import StandardScaler

from chinwag import GossipRegressor, Network, Scenario

pytestmark = pytest.mark.slow_file


@pytest.fixture
def houses():
    rng = np.random.default_rng(0)
    city, area = np.repeat([0, 1, 2], 60), rng.normal(size=180)
    return pd.DataFrame(
        {
            "city": np.array(list("abc"))[city],
            "area": area,
            "price": area + 5 * city + rng.normal(0, 0.1, 180),
        }
    )


def test_each_site_is_scored_and_predicted_by_its_own_model(houses):
    X = houses[["city", "area"]]
    estimator = GossipRegressor(network=Network.local(site="city"), personalize=True).fit(
        X, houses.price
    )
    scores = pd.DataFrame(estimator.site_scores_).set_index("site")
    assert scores.test_rows.to_dict() == {"a": 12, "b": 12, "c": 12}
    assert scores.shared["a"] < 0 < 0.9 < scores.best.min()
    assert (
        estimator.score(X.assign(city="new"), houses.price)
        < 0.2
        < 0.99
        < estimator.score(X, houses.price)
    )


def test_personalize_adapts_to_the_first_simulated_peer():
    X = np.linspace(-1, 1, 100)[:, None]
    estimator = GossipRegressor(
        network=Network.local(2, partition="features"), personalize="best"
    ).fit(X, np.abs(X[:, 0]))
    assert estimator.score(X[:50], -X[:50, 0]) > 0.99


def test_missing_site_column_is_refused(houses):
    with pytest.raises(ValueError, match="site='town'"):
        GossipRegressor(network=Network.local(site="town")).fit(houses[["area"]], houses.price)


def test_scenario_scores_peers_on_their_own_sites(houses, tmp_path):
    houses.to_csv(tmp_path / "houses.csv", index=False)
    data = {"source": "houses.csv", "target": "price", "partition": "sites", "site": "city"}
    run = Scenario(
        seeds=[1], folder=tmp_path, data=data, protocol={"model": "ridge"}, stop={"seconds": 20}
    ).run(tmp_path / "run")
    baselines = run.results.cells[0].baselines
    assert baselines["pooled"] < 0 < 0.9 < min(baselines["alone"], baselines["best"])
    assert np.mean([peer.score for peer in run.results.cells[0].peers]) == pytest.approx(
        baselines["pooled"], rel=1e-3
    )


def test_rows_of_zero_weight_are_removed_from_their_site(houses):
    estimator = GossipRegressor(network=Network.local(site="city"))
    estimator.fit(houses[["city", "area"]], houses.price, sample_weight=np.arange(180) >= 30)
    assert [scores["test_rows"] for scores in estimator.site_scores_] == [6, 12, 12]


def test_groups_name_the_sites_like_a_column(houses):
    X = houses[["area"]]
    by_column = GossipRegressor(network=Network.local(site="city"), personalize=True)
    by_column.fit(houses[["city", "area"]], houses.price)
    by_groups = GossipRegressor(network=Network.local(), personalize=True)
    by_groups.fit(X, houses.price, groups=houses.city)
    expected = by_column.predict(houses[["city", "area"]])
    np.testing.assert_array_equal(by_groups.predict(X, groups=houses.city), expected)
    with pytest.raises(ValueError, match="groups="):
        by_groups.predict(X)
    with pytest.raises(ValueError, match="180 rows"):
        by_groups.predict(X, groups=houses.city[:5])


def test_sites_that_share_one_model_predict_without_groups(houses):
    X = houses[["area"]]
    estimator = GossipRegressor(network=Network.local(holdout=0.5))
    estimator.fit(X, houses.price, groups=houses.city)
    assert [record["test_rows"] for record in estimator.site_scores_] == [30, 30, 30]
    np.testing.assert_array_equal(estimator.predict(X), estimator.predict(X, groups=houses.city))


def test_groups_pass_through_a_pipeline(houses):
    X = houses[["area"]]
    regressor = GossipRegressor(network=Network.local(), personalize=True)
    pipeline = Pipeline([("scale", StandardScaler()), ("model", regressor)])
    pipeline.fit(X, houses.price, model__groups=houses.city)
    assert r2_score(houses.price, pipeline.predict(X, groups=houses.city)) > 0.99


@pytest.mark.slow
def test_routed_groups_are_sites_only_on_request(houses):
    X = houses[["area"]]
    params = {"groups": houses.city}
    with sklearn.config_context(enable_metadata_routing=True):
        unasked = GossipRegressor(network=Network.local(2))
        run = cross_validate(
            unasked, X, houses.price, cv=GroupKFold(3), params=params, return_estimator=True
        )
        assert not hasattr(run["estimator"][0], "site_models_")
        asked = GossipRegressor(network=Network.local(), personalize=True)
        asked.set_fit_request(groups=True).set_score_request(groups=True)
        folds = KFold(2, shuffle=True, random_state=0)
        run = cross_validate(asked, X, houses.price, cv=folds, params=params)
    assert run["test_score"].min() > 0.99


@pytest.mark.slow
@pytest.mark.parametrize(
    ("power", "has_time", "model"),
    [(1, False, "ridge"), (2, False, "mlp-regressor"), (2, True, "ridge")],
)
def test_auto_model_is_a_network_only_on_evidence(power, has_time, model):
    rng = np.random.default_rng(0)
    X = pd.DataFrame({"load": rng.normal(size=400)})
    if has_time:
        X["time"] = pd.date_range("2026-01-01", periods=400, freq="h")
    y = X.load**power + rng.normal(0, 0.1, 400)
    estimator = GossipRegressor("auto").fit(X, y)
    assert estimator.task_.model == model
    assert estimator.task_.is_auto_tuned == (model == "mlp-regressor")
    assert estimator.score(X, y) > 0.9

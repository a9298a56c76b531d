"""Explanations of single rows, against closed forms and against LightGBM."""

import numpy as np
import pandas as pd
import pytest
from sklearn.datasets import load_breast_cancer, load_diabetes, load_wine

from chinwag import GossipClassifier, GossipRegressor

pytestmark = pytest.mark.slow


def draw_rows(n_rows=600):
    random = np.random.default_rng(0)
    X = pd.DataFrame(random.normal(size=(n_rows, 3)), columns=["a", "b", "c"])
    X["ward"] = random.choice(["east", "north", "west"], n_rows)
    return X, X.a**2 + 2.0 * X.b + 3.0 * (X.ward == "west") + random.normal(0.0, 0.1, n_rows)


def tabulate(explanations, names):
    return pd.DataFrame([each.contributions for each in explanations])[list(names)].to_numpy()


def identify_attributes(estimator):
    return {name: id(value) for name, value in vars(estimator).items()}


def test_linear_contributions_are_exact():
    X, y = draw_rows()
    model = GossipRegressor("ridge").fit(X, y)
    [found] = model.explain(X[:1], X)
    assert (found.scale, found.label) == ("value", None)
    assert found.average == pytest.approx(model.predict(X).mean())
    for name in X:
        replaced = model.predict(X.assign(**{name: X[name][0]}))
        assert found.contributions[name] == pytest.approx(replaced.mean() - found.average)


def test_classifier_explains_the_log_odds_of_its_answer():
    X, y = draw_rows()
    model = GossipClassifier("lda").fit(X, np.where(y > 2.0, "high", "low"))
    log_odds = np.diff(np.log(model.predict_proba(X)))[:, 0]
    for row, found in enumerate(model.explain(X[:10], X)):
        sign = 1.0 if found.label == "low" else -1.0
        assert (found.scale, found.label) == ("log-odds", model.predict(X[row : row + 1])[0])
        assert found.value == pytest.approx(sign * log_odds[row])
        assert found.average == pytest.approx(sign * log_odds.mean())


def test_sampled_contributions_add_up_and_find_the_curve():
    X, y = draw_rows()
    model = GossipRegressor("ridge", personalize="auto").fit(X, y)
    row = pd.DataFrame({"a": [-2.0], "b": [0.0], "c": [1.0], "ward": ["east"]})
    model.predict(row)
    before = identify_attributes(model)
    [found] = model.explain(row, X)
    assert found.value == pytest.approx(model.predict(row)[0])
    assert found.average == pytest.approx(model.predict(X).mean())
    assert sum(found.contributions.values()) == pytest.approx(found.value - found.average)
    assert found.contributions == pytest.approx({"a": 3, "b": 0, "c": 0, "ward": -1}, abs=0.7)
    assert next(iter(found.contributions)) == "a"
    assert model.explain(row, X) == [found]
    assert identify_attributes(model) == before


@pytest.mark.parametrize("load", [load_diabetes, load_breast_cancer, load_wine])
def test_contributions_of_boosted_trees_are_those_of_lightgbm(tmp_path, load):
    import lightgbm

    X, y = load(return_X_y=True)
    model = GossipClassifier("boosted-classifier", settings={"size": 5, "patience": 0})
    if load is load_diabetes:
        model = GossipRegressor("boosted-regressor", settings=model.settings)
    model.fit(X, y).export(tmp_path / "model.lightgbm")
    rows = X[::20]
    booster = lightgbm.Booster(model_file=tmp_path / "model.lightgbm")
    theirs = booster.predict(rows, pred_contrib=True).reshape(len(rows), -1, X.shape[1] + 1)
    if load is load_wine:
        theirs = 1.5 * theirs[np.arange(len(rows)), model.predict(rows)] - theirs.sum(axis=1) / 2
    elif load is load_breast_cancer:
        theirs = theirs[:, 0] * (2 * model.predict(rows)[:, None] - 1)
    else:
        theirs = theirs[:, 0]
    found = model.explain(rows, X)
    ours = tabulate(found, [f"x{k}" for k in range(X.shape[1])])
    np.testing.assert_allclose(ours, theirs[:, :-1], atol=1e-6)
    np.testing.assert_allclose([each.average for each in found], theirs[:, -1], atol=1e-6)


def test_boosted_trees_start_from_the_average_of_a_few_reference_rows():
    X, y = draw_rows()
    model = GossipRegressor("boosted-regressor", settings={"size": 5}).fit(X, y)
    reference = X[X.ward == "east"][:7]
    [found] = model.explain(X[X.ward == "west"][:1], reference)
    assert found.average == pytest.approx(model.predict(reference).mean())
    assert found.contributions["ward"] > 0.0

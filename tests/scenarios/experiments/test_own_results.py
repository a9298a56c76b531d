"""Tests for named scores, final weights and the figure that compares runs."""

import xml.etree.ElementTree as ET

import numpy as np
import pandas as pd
import pytest
from sklearn.datasets import load_iris
from sklearn.linear_model import SGDClassifier

import chinwag
from chinwag import Peer, Run, Scenario
from scenarios.bundled.algorithms import d_psgd, softmax_model
from scenarios.scenario import ScenarioError

pytestmark = pytest.mark.slow_file

MODEL = {"build": softmax_model.build, "train": softmax_model.train, "score": softmax_model.score}
X, y = load_iris(return_X_y=True)


def define(**tables):
    defaults = {
        "seeds": [1],
        "baselines": [],
        "data": {"source": (X[::2], y[::2]), "test": (X[1::2], y[1::2])},
        "peers": {"count": 4, "topology": "ring"},
        "model": MODEL,
        "algorithm": {"peer": d_psgd.DPSGD, "rounds": 3},
    }
    return Scenario(**defaults | tables)


def score_by_name(model, X, y, peer):
    return {"right": softmax_model.score(model, X, y), "owner": peer, "broken": np.nan}


@pytest.mark.parametrize("peer", [d_psgd.DPSGD, "chinwag"])
def test_keys_of_a_score_become_columns(peer, tmp_path):
    algorithm = {"peer": peer, "rounds": 3}
    scenario = define(
        model=MODEL | {"score": score_by_name}, algorithm=algorithm, baselines=["fedavg"]
    )
    run = scenario.run(tmp_path)
    for frame in (run.to_frame(), pd.read_csv(tmp_path / "tidy.csv")):
        assert frame.right.equals(frame.score)
        assert (frame.owner == frame.peer).all()
        assert frame.broken.isna().all()
    assert run.records()[0]["other_scores"]["owner"]["mean"] == 1.5
    assert Run.load(tmp_path).results == run.results
    assert scenario.run(tmp_path, resume=True).results == run.results


def test_baseline_is_scored_for_every_peer_if_the_score_asks(tmp_path):
    model = MODEL | {"score": lambda model, X, y, peer: peer}
    [cell] = define(model=model, baselines=["alone", "fedavg"]).run(tmp_path).results.cells
    assert cell.baselines == {"alone": 1.5, "fedavg": 1.5}


def test_cells_may_return_different_keys(tmp_path):
    scores = [softmax_model.score, score_by_name, lambda model, X, y: {"score": 1, "loss": 2}]
    run = define(model=MODEL | {"score": scores}).run(tmp_path)
    assert Run.load(tmp_path).results == run.results
    last = run.to_frame().groupby("cell", sort=False).last()
    assert last[["owner", "loss"]].fillna(-1).to_numpy().tolist() == [[-1, -1], [3, -1], [-1, 2]]


@pytest.mark.parametrize(
    "score",
    [
        lambda model, X, y: {},
        lambda model, X, y: {"a": "high"},
        lambda model, X, y: {"a": 1, "score": 2},
        lambda model, X, y: {"seed": 1},
        lambda model, X, y: {1: 1},
        lambda model, X, y, peer: {f"class {peer}": 1},
    ],
)
def test_unusable_dictionary_is_refused(score, tmp_path):
    with pytest.raises(ScenarioError, match=r"\[model\] score"):
        define(model=MODEL | {"score": score}).run(tmp_path)


@pytest.mark.parametrize("features", ["raw", "standardized"])
def test_loaded_weights_have_their_final_scores(features, tmp_path):
    define(model=MODEL | {"features": features}, seeds=[1, 2], keep_weights=True).run(tmp_path)
    run = Run.load(tmp_path)
    weights = run.load_weights(seed=2)
    for peer, result in enumerate(run.results.cells[1].peers):
        model = weights.load_into(softmax_model.build(4, 3), peer)
        assert softmax_model.score(model, weights.standardize(X[1::2]), y[1::2]) == result.score
    mean = np.mean([tensors["coef"] for tensors in weights.peers.values()], axis=0)
    np.testing.assert_allclose(weights.load_into(softmax_model.build(4, 3))["coef"], mean)
    with pytest.raises(ValueError, match="Choose one"):
        run.load_weights()
    with pytest.raises(ValueError, match="Only these peers"):
        weights.load_into(softmax_model.build(4, 3), 4)
    with pytest.raises(ValueError, match="tensors"):
        weights.load_into(softmax_model.build(5, 3))


def test_weights_load_into_an_unfitted_estimator(tmp_path):
    model = {"build": lambda: SGDClassifier(), "train": lambda model, X, y: model.partial_fit(X, y)}
    run = define(model=model, keep_weights=True).run(tmp_path)
    loaded = run.load_weights().load_into(SGDClassifier(), 1, n_features=4, classes=[0, 1, 2])
    assert loaded.score(X[1::2], y[1::2]) == run.results.cells[0].peers[1].score


def test_weights_are_kept_only_on_request_and_for_own_functions(tmp_path):
    with pytest.raises(ValueError, match="keep_weights"):
        define().run(tmp_path).load_weights()
    with pytest.raises(ScenarioError, match="keep_weights"):
        Scenario(keep_weights=True)


def test_peer_scores_its_own_rows_and_sees_its_tensors(tmp_path):
    seen = {}
    draws = []

    class Inspector(Peer):
        def step(self):
            self.weights = self.train(self.weights)
            self.split(self.weights)["intercept"][:] = 7
            seen[self.number] = (self.score(self.weights), self.examples, self.shapes)
            draws.append(np.random.random())
            self.score(self.weights)
            draws.append(np.random.random())

    model = MODEL | {"score": lambda model, X, y: {"sum": len(y) + model["intercept"][0]}}
    define(model=model, algorithm={"peer": Inspector, "rounds": 1}).run(tmp_path)
    assert len(seen) == 4
    for score, examples, shapes in seen.values():
        assert score == examples + 7
        assert list(shapes.items()) == [("coef", (4, 3)), ("intercept", (3,))]
    assert len(set(draws)) == len(draws)


def test_compare_draws_all_runs_in_one_figure(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in ("first", "second"):
        define(peers={"count": 4, "topology": ["ring", "full"]}).run(name)
    define(model=MODEL | {"score": score_by_name}).run("other")
    command = ["scenario", "compare", "first", "second"]
    assert chinwag.main([*command, "--plot", "curves.svg", "--over", "bytes"]) == 0
    texts = set(ET.parse("curves.svg").getroot().itertext())
    labels = {
        f"{run}: topology={graph}" for run in ("first", "second") for graph in ("ring", "full")
    }
    assert labels <= texts
    assert chinwag.main([*command, "other", "--plot", "mixed.svg"]) != 0
    assert chinwag.main([*command, "--plot", "curves.png"]) == 2
    assert [path.name for path in tmp_path.glob("*.*")] == ["curves.svg"]

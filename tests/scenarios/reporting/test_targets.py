"""Tests for the target that the cells of a sweep share, and the pooled model behind it."""

import json
import math
from collections import Counter

import numpy as np
import pytest

from chinwag import Run, Scenario
from scenarios.baselines.experiment_baselines import UNMOVED_NOTE
from scenarios.bundled.algorithms import softmax_model
from scenarios.experiment_rerun import replay_cell
from scenarios.reporting import result_comparison
from scenarios.reporting.results import CellResult, share_targets
from scenarios.scenario import ScenarioError

pytestmark = pytest.mark.slow_file

CODE = """
import numpy as np

def build():
    return {"x": np.zeros(1)}

def train(model, X, y, limit):
    model["x"] += (limit - model["x"]) / 2

def score(model, X, y):
    return model["x"][0]

def score_in_units(model, X, y, unit):
    return unit * model["x"][0]

def keep(own, received):
    return own.weights
"""

MODEL = {name: f"code.py:{name}" for name in ("build", "train", "score")}
QUICK = {"says": "It is quick.", "measure": "seconds_to_target", "at_most": 9}


@pytest.fixture
def run_sweep(tmp_path):
    """Run cells whose scores approach 0.9 and 0.5."""
    (tmp_path / "code.py").write_text(CODE)
    defaults = {
        "seeds": [1],
        "data": {"source": "iris"},
        "peers": {"count": 2},
        "model": MODEL,
        "algorithm": {"merge": "code.py:keep", "rounds": 9},
        "parameters": {"limit": [0.9, 0.5]},
    }

    def run(name="run", resume=False, **tables):
        return Scenario(folder=tmp_path, **defaults | tables).run(tmp_path / name, resume=resume)

    return run


def list_targets(run):
    return [round(cell.target, 3) for cell in run.results.cells]


def test_worse_cell_never_reaches_the_target_of_the_better(run_sweep):
    agreeing = {"says": "It agrees.", "measure": "agreeing", "at_least": 1}
    with pytest.warns(UserWarning, match="It is quick"):
        run = run_sweep(finding=[QUICK, agreeing])
    with pytest.warns(UserWarning, match="It is quick"):
        assert run_sweep(finding=[QUICK, agreeing], resume=True).results == run.results
    assert list_targets(run) == [0.89, 0.89]
    assert [record["seconds_to_target"] for record in run.records()] == [8, None]
    assert [list(cell.faults_found) for cell in run.results.cells] == [[], ["It is quick."]]
    assert "0.890" in repr(run)
    replay = replay_cell(str(run.folder), 1, "parameters.limit=0.5")
    assert (replay.is_same, list(replay.result.faults_found)) == (True, ["It is quick."])


def test_run_of_an_earlier_release_gets_one_target(run_sweep):
    path = run_sweep().folder / "result.json"
    stored = json.loads(path.read_text())
    for cell in stored["cells"]:
        del cell["target"]
    path.write_text(json.dumps(stored))
    assert list_targets(Run.load(path.parent)) == [0.89, 0.89]


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ({"data": {"partition": "shards"}}, 0.89),
        ({"peers": {"count": 3}}, 0.89),
        ({"data": {"source": "wine"}}, 0.49),
        ({"data": {"test": 0.5}}, 0.49),
        (
            {"model": {"score": "code.py:score_in_units"}, "parameters": {"limit": 0.5, "unit": 1}},
            0.49,
        ),
    ],
)
def test_only_cells_with_the_same_rows_and_score_share_a_target(change, expected, run_sweep):
    run = run_sweep(parameters={"limit": 0.5}, cell=[{"parameters": {"limit": 0.9}}, change])
    assert list_targets(run) == [0.89, expected]


def test_best_pooled_error_is_the_lowest_of_its_seed():
    cells = [
        CellResult("a", {}, seed, "sim", "rmse", (), {"pooled": pooled}, {}, {}, {})
        for seed, pooled in [(1, 200), (1, 100), (2, 300)]
    ]
    assert [cell.target for cell in share_targets(cells, lambda cell: None)] == [101, 101, 303]


@pytest.mark.parametrize(
    ("tables", "has_pooled"),
    [
        ({"finding": [QUICK]}, False),
        ({"finding": [QUICK], "baselines": []}, False),
        ({"baselines": ["pooled"]}, True),
        ({"finding": [{"says": "It agrees.", "measure": "agreeing", "at_least": 1}]}, True),
    ],
)
def test_named_target_needs_no_pooled_model(tables, has_pooled, run_sweep):
    run = run_sweep(target=0.4, **tables)
    run.assert_passed()
    assert [record["seconds_to_target"] for record in run.records()] == [2, 4]
    assert ("pooled" in run.results.cells[0].baselines) == has_pooled


@pytest.mark.parametrize(
    "settings",
    [{"target": 90}, {"target": math.nan}, {"target": 0.9, "within": 0.1}, {"baselines": []}],
)
def test_impossible_target_is_refused(settings):
    with pytest.raises(ScenarioError, match=r"\[scenario\]"):
        Scenario(finding=[QUICK], **settings)


@pytest.mark.parametrize(("limit", "is_noted"), [(0.9, False), (0.5, True)])
def test_comparison_of_runs_notes_different_targets(limit, is_noted, run_sweep):
    runs = {
        name: run_sweep(name, parameters={"limit": value}).results
        for name, value in {"first": 0.9, "second": limit}.items()
    }
    notes = result_comparison.compare(runs)[1].notes
    assert (result_comparison.OTHER_TARGET_NOTE in notes) == is_noted


def test_cells_that_differ_in_rounds_or_partition_train_one_pooled_model(run_sweep):
    calls = Counter()

    def train(model, X, y, rng, round):
        calls[len(y), round] += 1
        softmax_model.train(model, X, y, rng)

    run_sweep(
        baselines=["pooled"],
        data={"source": "iris", "partition": ["iid", "shards"]},
        model={"build": softmax_model.build, "train": train, "score": softmax_model.score},
        algorithm={"merge": "code.py:keep", "rounds": [2, 3]},
        parameters=None,
    )
    assert calls[112, 1] == 1


def score_accuracy(model, X, y):
    return np.mean(predict(model, X) == y)


def score_mean_recall(model, X, y):
    return np.mean([np.mean(predict(model, X)[y == label] == label) for label in (0, 1)])


def predict(model, X):
    """Answer wrongly at first, then always with the common class, and rightly from round 200."""
    is_rare = X[:, 0] > 0.9
    if model["rounds"][0] == 0:
        return ~is_rare
    return is_rare & (model["rounds"][0] >= 200)


@pytest.mark.parametrize("score", [score_accuracy, score_mean_recall])
@pytest.mark.parametrize(("first", "step", "expected"), [(0, 1, 1.0), (1, 1, 1.0), (0, 0.01, None)])
def test_plateau_at_the_constant_is_not_convergence(
    score, first, step, expected, run_sweep, monkeypatch
):
    monkeypatch.setattr("scenarios.baselines.experiment_baselines.MAX_POOLED_ROUNDS", 1024)
    X = np.linspace(0, 1, 200)[:, None]
    y = (X[:, 0] > 0.9).astype(int)
    [cell] = run_sweep(
        baselines=["pooled"],
        data={"source": (X, y), "test": (X, y)},
        model={
            "build": lambda: {"rounds": np.full(1, float(first))},
            "train": lambda model, X, y: {"rounds": model["rounds"] + step},
            "score": score,
        },
        parameters=None,
    ).results.cells
    assert cell.baselines.get("pooled") == expected
    assert (UNMOVED_NOTE in cell.notes) == (expected is None)

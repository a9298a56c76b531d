"""Tests for scenarios with the user's own model, merge rule and choice of partners."""

from contextlib import nullcontext

import numpy as np
import pytest
from sklearn.linear_model import SGDClassifier, SGDRegressor

import chinwag
from chinwag import Scenario
from peer.text.errors import ControlError
from scenarios.scenario import ScenarioError

pytestmark = [pytest.mark.slow_file, pytest.mark.filterwarnings("error::UserWarning")]

CODE = """
import numpy as np

def build(n_features, n_classes):
    return {"coef": np.zeros((n_features, n_classes))}

def train(model, X, y, rate=0.2):
    batch = np.random.randint(len(y), size=16)
    errors = X[batch] @ model["coef"] - np.eye(3)[y[batch]]
    model["coef"] -= rate * X[batch].T @ errors / 16

def score(model, X, y):
    return np.mean((X @ model["coef"]).argmax(axis=1) == y)

def one(peer, neighbours, rng):
    return [rng.choice(neighbours)]
"""

MODEL = {"build": "mine.py:build", "train": "mine.py:train", "score": "mine.py:score"}
RULE = {"partners": "mine.py:one", "rounds": 8}


@pytest.fixture
def define(tmp_path):
    (tmp_path / "mine.py").write_text(CODE)
    defaults = {
        "seeds": [1],
        "data": {"source": "wine"},
        "peers": {"count": 4},
        "model": MODEL,
        "algorithm": RULE,
    }
    return lambda **tables: Scenario(folder=tmp_path, **defaults | tables)


@pytest.mark.slow
def test_linear_rule_equals_its_mixing_matrix_despite_uneven_speeds(define, tmp_path):
    edges = [(0, 1), (0, 2), (0, 3), (3, 4)]
    final = {}

    def train(model, X, y, peer, round):
        model["x"][peer] += round

    def merge(own, received):
        final[own.peer] = own.weights + sum(
            (other.weights - own.weights) / (1 + max(own.degree, other.degree))
            for other in received
        )
        return final[own.peer]

    define(
        peers={"topology": edges, "slow": 0.2},
        network={"latency_ms": 100, "latency_across": 1.0},
        model={
            "build": lambda: {"x": np.zeros(5)},
            "train": train,
            "score": lambda model, X, y: model["x"][0],
        },
        algorithm={"merge": merge, "rounds": 6, "train_s": 0.05},
    ).run(tmp_path / "run")
    mixing = np.zeros((5, 5))
    for (a, b), weight in zip(edges, [1 / 4, 1 / 4, 1 / 4, 1 / 3], strict=True):
        mixing[a, b] = mixing[b, a] = weight
    mixing += np.diag(1 - mixing.sum(axis=1))
    expected = np.zeros((5, 5))
    for round in range(1, 7):
        expected = mixing @ (expected + round * np.eye(5))
    np.testing.assert_allclose([final[peer] for peer in range(5)], expected, atol=1e-5)


@pytest.mark.slow
@pytest.mark.parametrize(
    "tables",
    [
        {"algorithm": {"rounds": 8}},
        {"algorithm": {"rounds": 8}, "protocol": {"privacy": "sums"}},
        {
            "algorithm": {"rounds": 12},
            "protocol": {"privacy": "sums"},
            "peers": {"topology": [(0, 1), (1, 2)]},
        },
        {"algorithm": {"rounds": 8}, "protocol": {"rounds": "robust"}},
        {"model": None, "protocol": {"model": "logistic"}},
        {
            "model": {
                "build": lambda: SGDClassifier(),
                "train": lambda model, X, y: model.partial_fit(X, y),
            }
        },
        {"model": MODEL | {"train": lambda model, X, y: {"coef": X.T @ np.eye(3)[y]}}},
        {
            "data": {"source": "synthetic", "rows": 400},
            "model": {
                "build": lambda: SGDRegressor(),
                "train": lambda model, X, y: model.partial_fit(X, y),
                "task": "regression",
            },
        },
    ],
    ids=[
        "gossip",
        "secure",
        "forwarded",
        "robust",
        "built-in",
        "classifier",
        "returned",
        "regressor",
    ],
)
def test_models_and_protocols_learn(tables, define, tmp_path):
    [cell] = define(**tables).run(tmp_path / "run").results.cells
    assert not cell.faults_found
    assert cell.score > 0.85
    assert cell.baselines["fedavg"] == pytest.approx(cell.score, abs=0.1)


@pytest.mark.slow
@pytest.mark.parametrize("rule", [{"partners": "mine.py:one"}, {}], ids=["rule", "gossip"])
@pytest.mark.parametrize(
    "kind", ["crash", "stop", "leave", "erase", "partition", "one_way", "full_disk"]
)
def test_peer_resumes_after_a_fault(kind, rule, define, tmp_path):
    fault = {"kind": kind, "peers": [0], "at_s": 2.5, "until_s": 12}
    if kind == "erase":
        fault |= {"kind": "leave", "value": 1}
    scenario = define(algorithm=rule | {"deadline_s": 3}, fault=[fault], stop={"seconds": 20})
    # Synchronous rounds wait for a peer that is cut off without notice.
    is_late = bool(rule) and kind in ("partition", "one_way")
    with pytest.warns(UserWarning, match="deadlines") if is_late else nullcontext():
        run = scenario.run(tmp_path / "run")
    rounds = run.to_frame().pivot(index="time_s", columns="peer", values="exchanges")
    assert not run.results.cells[0].faults_found
    assert rounds.loc[12, 0] < rounds.loc[12].max()
    assert (rounds.loc[20] - rounds.loc[15]).min() >= 3


@pytest.mark.slow
def test_diverging_cell_does_not_end_the_sweep(define, tmp_path):
    with pytest.warns(UserWarning, match="diverged"):
        run = define(parameters={"rate": [0.2, 1e9]}).run(tmp_path / "run")
    stable, diverged = run.results.cells
    assert stable.score > 0.85
    assert "diverged" in diverged.faults_found["custom finite"]
    assert diverged.n_without_model == 4


@pytest.mark.parametrize(
    ("tables", "message"),
    [
        ({"model": {"train": "mine.py:train"}}, "both build and train"),
        ({"model": MODEL | {"train": "mine.py:trian"}}, "Did you mean 'train'"),
        ({"model": MODEL | {"train": "other.py:train"}}, "there is no file"),
        ({"model": MODEL | {"train": "mine.train"}}, "FILE.py:NAME"),
        (
            {"model": MODEL | {"train": lambda model, X, y, steps: None}},
            "missing a required argument: 'steps'",
        ),
        ({"model": MODEL | {"build": lambda: None}}, "no usable model"),
        ({"model": MODEL | {"score": None}}, "needs score"),
        ({"model": MODEL | {"score": lambda model, X, y: y}}, "one number"),
        ({"model": None}, "which lda lacks"),
        ({"parameters": {"rat": 1}}, "rat has no effect"),
        ({"parameters": {"rate": "high"}}, "in round 1 at line 10 of mine.py"),
        ({"algorithm": {"merge": lambda own, received: 1 / 0}}, "ZeroDivisionError"),
        ({"algorithm": {"merge": lambda own, received: None}}, r"shape \(39,\), not NoneType"),
        ({"algorithm": {"merge": lambda own, received: own.weights[1:]}}, r"not \(38,\)"),
        ({"algorithm": {"merge": lambda own, received: own.weights * np.nan}}, "NaN"),
        ({"algorithm": {"partners": lambda peer, neighbours: [9]}}, "chose 9"),
        ({"algorithm": {"partners": lambda peer, neighbours: 1}}, "list of peer numbers"),
        ({"protocol": {"privacy": "sums"}}, "privacy does not apply"),
    ],
)
def test_mistake_is_explained(tables, message, define, tmp_path):
    with pytest.raises(ScenarioError, match=message):
        define(**tables).run(tmp_path / "run")


@pytest.mark.slow
def test_training_that_changes_nothing_is_reported(define, tmp_path):
    with pytest.warns(UserWarning, match="train had no effect"):
        define(model=MODEL | {"train": lambda model, X, y: None}).run(tmp_path / "run")


def test_real_daemons_are_refused_before_any_code_runs(define, tmp_path):
    (tmp_path / "mine.py").write_text("raise RuntimeError")
    with pytest.raises(ScenarioError, match="Real daemons cannot run"):
        define().run(tmp_path / "run", on="processes")


@pytest.mark.slow
def test_command_names_the_code_and_replays_it(define, tmp_path, capsys):
    (tmp_path / "mine.toml").write_text(define().text)
    assert (
        chinwag.main(
            ["scenario", "run", str(tmp_path / "mine.toml"), "--out", str(tmp_path / "run")]
        )
        == 0
    )
    assert f"runs your code in {tmp_path / 'mine.py'}" in capsys.readouterr().err
    assert chinwag.main(["scenario", "replay", str(tmp_path / "run")]) == 0
    (tmp_path / "mine.py").write_text(CODE.replace("0.2", "0.1"))
    with pytest.raises(ControlError, match="another version of your functions"):
        define().run(tmp_path / "run", resume=True)


@pytest.mark.slow
def test_workers_run_files_and_closures_with_identical_results(define, tmp_path):
    distributed = pytest.importorskip("distributed")
    share = 0.3
    rule = RULE | {
        "merge": lambda own, received: (1 - share) * own.weights + share * received[0].weights
    }
    scenario = define(seeds=[1, 2, 3], algorithm=rule)
    expected = scenario.run(tmp_path / "serial").results
    assert scenario.run(tmp_path / "pool", jobs=2).results == expected
    with distributed.LocalCluster(
        n_workers=1, threads_per_worker=3, host="127.0.0.1", dashboard_address="127.0.0.1:0"
    ) as cluster:
        assert (
            scenario.run(tmp_path / "dask", cluster=cluster.scheduler_address).results == expected
        )

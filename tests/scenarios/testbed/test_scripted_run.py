"""Tests that a scenario's own model runs on real daemons as it does in the simulator."""

import numpy as np
import pytest

from chinwag import Scenario
from peer.text.errors import ControlError, Exit
from scenarios.bundled.algorithms import softmax_model
from scenarios.scenario import ScenarioError

MODEL = {"build": softmax_model.build, "train": softmax_model.train, "score": softmax_model.score}


def define(**tables):
    defaults = {
        "seeds": [1],
        "baselines": [],
        "data": {"source": "wine"},
        "peers": {"count": 3},
        "model": MODEL,
        "algorithm": {"rounds": 5, "train_s": 0.1},
        "stop": {"seconds": 120, "sample_every_s": 0.5},
    }
    return Scenario(**defaults | tables)


@pytest.mark.slow
def test_secure_rounds_end_with_the_simulated_weights_and_files(tmp_path):
    def score(model, X, y, peer):
        return {"accuracy": softmax_model.score(model, X, y), "index": peer}

    scenario = define(
        model=MODEL | {"score": score}, protocol={"privacy": "sums"}, keep_weights=True
    )
    runs = [scenario.run(tmp_path / on, on=on) for on in ("sim", "processes")]
    simulated, real = [run.load_weights().peers for run in runs]
    for peer in range(3):
        np.testing.assert_allclose(real[peer]["coef"], simulated[peer]["coef"], atol=1e-5)
    runs[1].assert_passed()
    last = runs[1].to_frame().tail(3)
    assert last["index"].tolist() == [0, 1, 2]
    assert last.exchanges.tolist() == [5, 5, 5]
    assert (last.bytes_sent > 0).all()
    files = [{path.relative_to(run.folder) for path in run.folder.rglob("*.*")} for run in runs]
    assert files[0] == files[1]


@pytest.mark.slow
def test_scripts_resume_after_faults_and_read_new_rows(tmp_path):
    def train(model, X, y, rng, peer):
        with open(tmp_path / f"rows-{peer}", "a") as file:
            print(len(y), file=file)
        softmax_model.train(model, X, y, rng)

    faults = [
        {"kind": "crash", "peers": [1], "at_s": 3, "until_s": 4},
        {"kind": "leave", "peers": [2], "at_s": 3, "until_s": 5},
        {"kind": "rows_change", "peers": [1, 2], "at_s": 3.5, "value": 0.5},
    ]
    scenario = define(
        model=MODEL | {"train": train},
        algorithm={"train_s": 0.3},
        fault=faults,
        stop={"seconds": 120, "exchanges": 25},
    )
    run = scenario.run(tmp_path / "run", on="processes")
    run.assert_passed()
    for peer in (1, 2):
        first, *_, last = map(int, (tmp_path / f"rows-{peer}").read_text().split())
        assert last == round(first / 2)
    assert run.to_frame().groupby("peer").bytes_sent.is_monotonic_increasing.all()


@pytest.mark.slow
def test_failure_of_train_ends_the_run_with_its_line(tmp_path):
    scenario = define(peers={"count": 2}, model=MODEL | {"train": lambda model, X, y: 1 / 0})
    with pytest.raises(ScenarioError, match=r"in round 1 at line \d+ .*ZeroDivisionError"):
        scenario.run(tmp_path, on="processes")


@pytest.mark.slow
def test_divergence_fails_an_invariant_instead_of_the_sweep(tmp_path):
    scenario = define(peers={"count": 2}, parameters={"learning_rate": 1e30})
    with pytest.warns(UserWarning, match="custom finite"):
        [cell] = scenario.run(tmp_path, on="processes").results.cells
    assert list(cell.faults_found) == ["custom finite"]


@pytest.mark.parametrize(
    ("topology", "on"), [(["full", "ring"], "processes"), ([(0, 1), (2, 3)], "lan")]
)
@pytest.mark.filterwarnings("ignore:The graph")
def test_unsupported_graph_is_refused_before_any_cell_runs(topology, on, tmp_path):
    with pytest.raises(ControlError) as caught:
        define(peers={"count": 4, "topology": topology}).run(tmp_path / "run", on=on)
    assert caught.value.exit == Exit.USAGE
    assert not (tmp_path / "run").exists()

"""Tests that scenario runs are reproducible, resumable and stored without loss."""

from __future__ import annotations

import hashlib
import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import msgspec
import numpy as np
import pytest

import chinwag
from peer.text.errors import ControlError
from scenarios import experiment_rerun, runner
from scenarios.reporting import report, results
from scenarios.runner import ExecutorOptions
from scenarios.scenario import ScenarioError, ScenarioFile, build_world, expand_cells, load, parse

pytestmark = pytest.mark.slow_file

TINY = """
[scenario]
about = "Four peers, a crash, two seeds."
seeds = [1, 2]

[data]
source = "synthetic"
partition = "dirichlet"
alpha = [0.1, 10.0]
rows = 400

[peers]
count = 4

[stop]
seconds = 3

[[fault]]
kind = "crash"
at_s = 1.0
until_s = 2.0
peers = [1]

[[finding]]
says = "Together they are better than alone."
measure = "mean"
minus = "alone"
at_least = 0.0
"""


@pytest.fixture(scope="module")
def tiny() -> ScenarioFile:
    return parse(TINY, "tiny")


@pytest.fixture(scope="module")
def done(tiny: ScenarioFile, tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("done")
    runner.run(tiny, folder)
    return folder


def files(folder: Path) -> dict[str, bytes]:
    return {
        path.relative_to(folder).as_posix(): path.read_bytes()
        for path in sorted(folder.rglob("*"))
        if path.is_file()
    }


def run_first_cell(text: str) -> tuple[results.CellResult, bytes]:
    return runner.run_cell(expand_cells(parse(text, "tiny"))[0], 1)


class Watcher(runner.ProgressObserver):
    def __init__(self) -> None:
        self.all_kept: list[float] = []
        self.all_ended: list[str] = []

    def on_cell_reused(self, cost: float) -> None:
        self.all_kept.append(cost)

    def on_cell_finished(self, cost: float, what: str) -> None:
        self.all_ended.append(what)


def test_results_round_trip(tiny: ScenarioFile, done: Path) -> None:
    found = results.load(done)
    assert [(cell.cell, cell.seed) for cell in found.cells] == [
        (cell.name, seed) for cell in expand_cells(tiny) for seed in (1, 2)
    ]
    again, _ = runner.run_cell(expand_cells(tiny)[1], 2)
    # Only the whole sweep determines the target.
    assert msgspec.structs.replace(found.cells[3], target=None) == again
    assert (done / "scenario.toml").read_text() == TINY


def test_result_json_has_scores_baselines_and_verdicts(done: Path) -> None:
    for cell in json.loads((done / "result.json").read_bytes())["cells"]:
        assert {peer["name"] for peer in cell["peers"]} == {f"peer-{k}" for k in range(4)}
        assert all(
            peer["score"] is not None and peer["bytes_sent"] > 0 and peer["exchanges"] > 0
            for peer in cell["peers"]
        )
        assert set(cell["baselines"]) == {"alone", "pooled", "fedavg", "scaffold"}
        assert cell["verdicts"]
        assert set(cell["verdicts"].values()) == {"holds"}
        assert cell["findings"] == {"Together they are better than alone.": "holds"}
        assert sum(sum(counts) for _, _, counts in cell["talked"]) > 0


@pytest.mark.slow
def test_parallel_run_matches_serial_run(tiny: ScenarioFile, done: Path, tmp_path: Path) -> None:
    runner.run(tiny, tmp_path, places=ExecutorOptions(jobs=2))
    assert files(tmp_path) == files(done)


@pytest.mark.slow
@pytest.mark.parametrize("hashseed", ["0", "4711"])
def test_a_cell_does_not_depend_on_the_hash_seed(done: Path, hashseed: str) -> None:
    program = (
        "import sys, hashlib; from scenarios.reporting import results; from tests.scenarios.test_runner import run_first_cell;"
        "found, trace = run_first_cell(sys.stdin.read());"
        "print(*(hashlib.sha256(b).hexdigest() for b in results.cell_files(found, trace).values()))"
    )
    environment = os.environ | {
        "PYTHONHASHSEED": hashseed,
        "PYTHONPATH": str(Path(__file__).parents[2]),
    }
    output = subprocess.run(
        [sys.executable, "-c", program],
        input=TINY,
        env=environment,
        capture_output=True,
        text=True,
        check=True,
    ).stdout
    stored = results.read_cell_files(done, ("data.alpha=0.1", 1))
    assert stored is not None
    assert output.split() == [hashlib.sha256(content).hexdigest() for content in stored.values()]


@pytest.mark.slow
def test_resume_runs_only_missing_cells(tiny: ScenarioFile, done: Path, tmp_path: Path) -> None:
    class Enough(Exception):
        pass

    class Interrupted(Watcher):
        def on_cell_finished(self, cost: float, what: str) -> None:
            super().on_cell_finished(cost, what)
            if len(self.all_ended) == 2:
                raise Enough

    with pytest.raises(Enough):
        runner.run(tiny, tmp_path, watcher=Interrupted())
    watcher = Watcher()
    runner.run(tiny, tmp_path, is_resumed=True, watcher=watcher)
    assert len(watcher.all_kept) == 2
    assert len(watcher.all_ended) == 2
    assert files(tmp_path) == files(done)


@pytest.mark.slow
def test_regenerated_report_is_identical(tiny: ScenarioFile, tmp_path: Path) -> None:
    text = (
        tiny.text
        + '[[finding]]\nsays = "An expectation that comes first by the alphabet."\nmeasure = "mean"\nat_least = 0.0\n'
    )
    assert report.render_report(runner.run(parse(text, "tiny"), tmp_path)) == report.render_report(
        results.load(tmp_path)
    )


def test_invalid_cell_fails_before_any_runs(tmp_path: Path) -> None:
    watcher = Watcher()
    with pytest.raises(ScenarioError, match="too few for 900 peers"):
        runner.run(
            parse(TINY.replace("count = 4", "count = [4, 900]"), "tiny"), tmp_path, watcher=watcher
        )
    assert watcher.all_ended == []


@pytest.mark.slow
def test_truncated_cell_is_recomputed(tiny: ScenarioFile, done: Path, tmp_path: Path) -> None:
    runner.run(tiny, tmp_path, seeds=[1])
    [whole, *_] = sorted(tmp_path.glob("cells/*/1/result.json"))
    whole.write_bytes(whole.read_bytes()[:-100])
    watcher = Watcher()
    runner.run(tiny, tmp_path, seeds=[1], is_resumed=True, watcher=watcher)
    assert len(watcher.all_ended) == 1


def test_existing_results_are_not_overwritten(tiny: ScenarioFile, done: Path) -> None:
    before = files(done)
    with pytest.raises(ControlError, match="earlier run"):
        runner.run(tiny, done)
    with pytest.raises(ControlError, match="another version"):
        runner.run(parse(TINY.replace("400", "500"), "tiny"), done, is_resumed=True)
    assert files(done) == before


def test_a_worker_with_another_version_is_refused(tiny: ScenarioFile) -> None:
    with pytest.raises(ControlError, match=r"This worker has Chinwag"):
        runner.run_cell_job("0.0.7", tiny.text, tiny.name, tiny.folder, 0, 1, "sim")
    job = (chinwag.__version__, tiny.text, tiny.name, tiny.folder, 0, 1, "sim")
    found, trace = msgspec.msgpack.decode(
        runner.run_cell_job(*job), type=tuple[results.CellResult, bytes]
    )
    assert found.key == ("data.alpha=0.1", 1)
    assert results.unpack_trace(trace)


@pytest.mark.slow
def test_replay_detects_changed_results(done: Path, tmp_path: Path, tiny: ScenarioFile) -> None:
    again = experiment_rerun.replay_cell(str(done), 2, "data.alpha=10")
    assert again.is_same is True
    assert again.events[-1]["at"] > 0
    runner.run(tiny, tmp_path, seeds=[1])
    [trace] = tmp_path.glob("cells/data.alpha=10/1/trace.msgpack")
    trace.write_bytes(trace.read_bytes() + b"\x80")
    assert experiment_rerun.replay_cell(str(tmp_path), 1, "data.alpha=10").is_same is False
    with pytest.raises(ControlError, match="There is no cell"):
        experiment_rerun.replay_cell(str(done), 1, "alpha")


def test_replay_resolves_relative_data_paths(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for k in range(2):
        rows = "".join(f"{i % 7 + k},{i % 5},{'yes' if i % 3 else 'no'}\n" for i in range(80))
        (tmp_path / f"site-{k}.csv").write_text("x,y,leak\n" + rows)
    (tmp_path / "sites.toml").write_text(
        '[scenario]\nseeds = [1]\n[data]\nsource = "site-*.csv"\ntarget = "leak"\npartition = "files"\n[stop]\nseconds = 2\n'
    )
    runner.run(load(tmp_path / "sites.toml"), tmp_path / "out")
    monkeypatch.chdir("/")
    assert experiment_rerun.replay_cell(str(tmp_path / "out"), None, None).is_same is True


def test_combined_trace_has_cell_headers(done: Path) -> None:
    events = results.unpack_trace((done / "trace.msgpack").read_bytes())
    heads = [event for event in events if "seed" in event]
    assert [(head["cell"], head["seed"]) for head in heads] == [
        (cell.cell, cell.seed) for cell in results.load(done).cells
    ]


def test_exchange_reported_by_both_peers_counts_once() -> None:
    def make_event(peer: int, name: str, xid: str, at: float = 0.0) -> dict[str, Any]:
        return {
            "at": at,
            "peer": peer,
            "kind": "exchange.committed",
            "facts": {"name": name, "xid": xid},
        }

    trace = [
        make_event(0, "b", "1"),
        make_event(1, "a", "1"),
        make_event(1, "a", "2"),
        make_event(2, "b", "3", 8.0),
        {"at": 0, "peer": 0, "kind": "x", "facts": {}},
    ]
    assert runner.count_pair_exchanges(trace, ["a", "b", "c"], 8.0) == (
        (0, 1, (2, 0, 0, 0)),
        (1, 2, (0, 0, 0, 1)),
    )


def test_missing_or_corrupt_results_raise_error(tmp_path: Path) -> None:
    with pytest.raises(results.ResultsError, match="There are no results"):
        results.load(tmp_path)
    (tmp_path / "result.json").write_text("{}")
    (tmp_path / "metrics.csv").write_text("a,b\n")
    with pytest.raises(results.ResultsError, match="cannot be read"):
        results.load(tmp_path)


def test_python_api_accepts_numpy_values() -> None:
    skew = chinwag.Scenario(
        peers={"count": np.int64(3)},
        data={"partition": "dirichlet", "alpha": np.array([0.1, 1.0])},
        seeds=range(2),
    )
    assert [
        (cell.peers.count, cell.data.alpha) for cell in expand_cells(parse(skew.text, "x"))
    ] == [(3, 0.1), (3, 1.0)]


def test_python_api_runs_scenario(tmp_path: Path) -> None:
    skew = chinwag.Scenario(
        "skew",
        data={"source": "synthetic", "rows": 400, "partition": "dirichlet", "alpha": [0.1, 1.0]},
        peers={"count": 3},
        stop={"seconds": 2.0},
        fault=[{"kind": "crash", "at_s": 1.0, "until_s": 1.5, "peers": [0]}],
        seeds=[1],
    )
    assert parse(skew.text, "skew").faults["fault1"]["kind"] == "crash"
    run = skew.run(tmp_path)
    assert [record["axes"] for record in run.records()] == [
        {"data.alpha": 0.1},
        {"data.alpha": 1.0},
    ]
    assert run == chinwag.Run.load(tmp_path)
    assert "alpha=0.1" in repr(run)
    assert "<td>alpha=0.1</td>" in run._repr_html_()
    assert (tmp_path / "report.html").stat().st_size > 1000


def test_metrics_of_another_run_raise_error(tmp_path: Path) -> None:
    results.write(tmp_path, results.Results("empty", "", "sim", ()))
    (tmp_path / "metrics.csv").write_text(",".join(results.METRICS) + "\nother,2,1.0,0,0,0,\n")
    with pytest.raises(results.ResultsError, match="different runs"):
        results.load(tmp_path)


@pytest.mark.parametrize(("view", "n_notes"), [("", 1), ("view = 512", 0)])
def test_reduced_view_is_stated(view: str, n_notes: int) -> None:
    [cell] = expand_cells(parse(f"[peers]\ncount = 65\n{view}\n[stop]\nseconds = 0.001", "x"))
    assert len(runner._describe_reduced_view(cell, build_world(cell, 1), "sim")) == n_notes

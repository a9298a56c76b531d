"""Tests for the `chinwag scenario` commands."""

from __future__ import annotations

import json
import os
import shlex
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

import chinwag
from peer.terminal.output import CommandOutput, GlobalOptions
from scenarios import runner
from scenarios.reporting.progress import Progress
from scenarios.scenario import list_builtin_scenarios

ROOT = Path(__file__).parents[2]

TINY = """
[scenario]
seeds = [1, 2]
[data]
source = "synthetic"
rows = 400
[peers]
count = 3
[protocol]
model = ["lda", "gaussian-nb"]
[stop]
seconds = 2
"""

FAILS = """
[[finding]]
says = "Pigs fly."
measure = "mean"
at_least = 2.0
"""


@pytest.fixture
def run_cli(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> Any:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "tiny.toml").write_text(TINY)

    def chinwag_scenario(*words: str) -> tuple[int, str, str]:
        code = chinwag.main(["scenario", *words])
        captured = capsys.readouterr()
        return code, captured.out, captured.err

    return chinwag_scenario


def test_missing_score_is_explained(run_cli: Any, tmp_path: Path) -> None:
    (tmp_path / "few.toml").write_text(TINY.replace("[protocol]", "[protocol]\nmin_rows = 1000"))
    _, _, err = run_cli("run", "few.toml", "--seed", "1", "--jobs", "1")
    assert "model=lda, seed 1: no honest peer has a model: too few rows" in err


@pytest.mark.slow
def test_run_compare_report_and_replay(run_cli: Any, tmp_path: Path) -> None:
    code, out, err = run_cli("run", "tiny.toml", "--jobs", "1")
    assert code == 0, err
    assert "2 cells, 2 seeds, 4 runs" in err
    assert "100 %" in err
    assert "model=lda" in out
    for name in ("scenario.toml", "result.json", "metrics.csv", "trace.msgpack", "report.html"):
        assert (tmp_path / "runs" / "tiny" / name).stat().st_size > 0
    code, out, _ = run_cli(
        "compare", "runs/tiny", "--against", "protocol.model=lda", "--csv", "table.csv"
    )
    assert code == 0
    assert "− reference" in out.splitlines()[0]
    assert (tmp_path / "table.csv").read_text().startswith("run,cell,axes,method")
    code, out, _ = run_cli("compare", "runs/tiny", "--json")
    assert [json.loads(line)["axes"] for line in out.splitlines()] == [
        {"protocol.model": "lda"},
        {"protocol.model": "gaussian-nb"},
    ]
    (tmp_path / "runs/tiny/report.html").unlink()
    assert run_cli("report", "runs/tiny")[0] == 0
    assert (tmp_path / "runs/tiny/report.html").exists()
    code, out, _ = run_cli("replay", "runs/tiny", "--seed", "2", "--last", "3")
    assert code == 0
    assert "identical to the stored results" in out
    code, _, err = run_cli("run", "tiny.toml")
    assert code == 2
    assert "--resume" in err
    assert run_cli("run", "tiny.toml", "--resume", "--quiet")[0] == 0


@pytest.mark.slow
def test_failed_expectation_exits_1_with_replay_command(run_cli: Any, tmp_path: Path) -> None:
    (tmp_path / "pigs.toml").write_text(TINY + FAILS)
    code, _, err = run_cli("run", "pigs.toml", "--seed", "7", "--out", "here", "--jobs", "1")
    assert code == 1
    assert "Pigs fly.: mean is" in err
    [again] = {line.strip() for line in err.splitlines() if "replay" in line and "lda" in line}
    assert again == "to reproduce: chinwag scenario replay here --cell protocol.model=lda --seed 7"
    code, _, err = run_cli(
        "replay", "here", "--cell", "protocol.model=lda", "--seed", "7", "--json"
    )
    assert code == 1


def test_new_copies_scenario(run_cli: Any, tmp_path: Path) -> None:
    assert run_cli("new", "mine", "--from", "lossy-wifi")[0] == 0
    original = (ROOT / "scenarios" / "bundled" / "lossy-wifi.toml").read_text()
    copy = (tmp_path / "mine.toml").read_text()
    before, release, after = copy.partition(f'release = "{chinwag.__version__}"\n')
    assert release
    assert before + after == original
    code, _, err = run_cli("new", "mine")
    assert (code, "already exists" in err) == (2, True)


def test_new_keeps_the_files_of_an_earlier_copy(run_cli: Any, tmp_path: Path) -> None:
    assert run_cli("new", "first", "--from", "algorithms")[0] == 0
    code, _, err = run_cli("new", "second", "--from", "algorithms")
    assert (code, "another folder" in err) == (2, True)
    assert not (tmp_path / "second.toml").exists()


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["phones", "trace"])
def test_new_with_churn_is_runnable(run_cli: Any, tmp_path: Path, kind: str) -> None:
    code, out, _ = run_cli(
        "new", "mine", "--from", str(tmp_path / "tiny.toml"), "--churn", kind, "--json"
    )
    assert code == 0
    files = {"phones": ["mine.toml"], "trace": ["mine.toml", "mine-trace.csv"]}[kind]
    assert json.loads(out)["files"] == files
    copy = (tmp_path / "mine.toml").read_text()
    assert copy.replace(f'release = "{chinwag.__version__}"\n', "").startswith(TINY)
    code, _, err = run_cli("run", "mine.toml", "--jobs", "1", "--seed", "1")
    assert code == 0, err
    result = json.loads((tmp_path / "runs" / "mine" / "result.json").read_text())
    off = [(f["kind"], f["peers"], round(f["at"], 2)) for f in result["cells"][0]["faults"]]
    assert (
        off == [("stop", [1], 0.67)]
        if kind == "trace"
        else {what for what, _, _ in off} == {"stop"}
    )
    assert run_cli("new", "mine", "--churn", kind)[0] == 2
    code, _, err = run_cli("new", "other", "--from", "mine.toml", "--churn", kind)
    assert (code, "already has a [churn] table" in err) == (2, True)


def test_invalid_trace_is_reported_without_traceback(run_cli: Any, tmp_path: Path) -> None:
    assert run_cli("new", "mine", "--from", str(tmp_path / "tiny.toml"), "--churn", "trace")[0] == 0
    (tmp_path / "mine-trace.csv").write_text("peer,on_s,off_s\n0,0,2\n7,0,2\n", "utf-16")
    for jobs in ("1", "2"):
        code, _, err = run_cli("run", "mine.toml", "--jobs", jobs, "--out", f"out-{jobs}")
        assert code == 2, err
        assert "line 3 of mine-trace.csv: there is no peer 7; the 3 peers are 0 to 2." in err
        assert "Traceback" not in err


def test_failed_run_does_not_block_output_folder(run_cli: Any, tmp_path: Path) -> None:
    (tmp_path / "tiny.toml").write_text(
        TINY.replace("count = 3", "count = 3\n[churn]\nkind = 'trace'\ntrace = 'who.csv'")
    )
    assert run_cli("run", "tiny.toml", "--jobs", "1", "--seed", "1")[0] == 2
    (tmp_path / "tiny.toml").write_text(TINY)
    code, _, err = run_cli("run", "tiny.toml", "--jobs", "1", "--seed", "1")
    assert code == 0, err
    assert run_cli("run", "tiny.toml", "--jobs", "1", "--seed", "1")[0] == 2
    code, _, err = run_cli("compare", "runs/tiny", "--against", "protocol.model=ldaa")
    assert (
        code,
        "There is no cell 'protocol.model=ldaa' in runs/tiny. Did you mean 'protocol.model=lda'?"
        in err,
    ) == (2, True)
    assert run_cli("compare", "runs/tiny", "--against", "protocol.model=lda")[0] == 0


def test_list_shows_all_builtin_scenarios(run_cli: Any) -> None:
    code, out, _ = run_cli("list", "--json")
    assert code == 0
    assert [json.loads(line)["name"] for line in out.splitlines()] == list_builtin_scenarios()


@pytest.mark.parametrize(
    ("words", "code", "says"),
    [
        (("run", "frist-light"), 2, "first-light"),
        (
            ("run", "tiny.toml", "--on-cluster", "nowhere"),
            2,
            "'nowhere' is not a scheduler address",
        ),
        (("compare", "nothing"), 6, "There are no results in nothing"),
        (("replay", "tiny.toml", "--cell", "x"), 2, "There is no cell 'x'"),
    ],
)
def test_usage_errors_are_reported_without_traceback(
    run_cli: Any, words: tuple[str, ...], code: int, says: str
) -> None:
    found, _, err = run_cli(*words)
    assert found == code, err
    assert says in err
    assert "Traceback" not in err


def test_commands_import_lazily() -> None:
    program = "import chinwag, sys; chinwag.main(['scenario', '--help']); print(*sys.modules)"
    environment = os.environ | {"PYTHONPATH": str(ROOT)}
    loaded = subprocess.run(
        [sys.executable, "-c", program], env=environment, capture_output=True, text=True, check=True
    ).stdout.split()
    assert "scenarios.cli" in loaded
    assert {"numpy", "scenarios.runner", "rich"}.isdisjoint(loaded)
    program = "from peer.cli import main; import sys; main(['status', '--home', '/nonexistent']); print(*sys.modules)"
    loaded = subprocess.run(
        [sys.executable, "-c", program], env=environment, capture_output=True, text=True, check=True
    ).stdout.split()
    assert "peer.cli.status" in loaded
    assert not [name for name in loaded if name.startswith("scenarios")]


def test_progress_estimates_remaining_time(capsys: pytest.CaptureFixture[str]) -> None:
    now = [100.0]
    with Progress(CommandOutput(GlobalOptions()), 80.0, clock=lambda: now[0]) as progress:
        assert progress.left_s is None
        progress.on_cell_reused(20.0)
        assert progress.left_s is None, "reused cells must not affect the speed estimate"
        now[0] += 10.0
        progress.on_cell_finished(20.0, "first")
        assert progress.left_s == pytest.approx(20.0)
        now[0] += 30.0
        progress.on_cell_finished(40.0, "second")
        assert progress.left_s == 0.0
    assert capsys.readouterr().err.splitlines() == [" 50 %  first  20 s left", "100 %  second"]


def test_failure_on_daemons_is_reproduced_on_daemons(
    run_cli: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    run_world = runner._run_world
    backends = []

    def simulate(world: Any, seed: int, on: str, on_progress: Any) -> Any:
        backends.append(on)
        return run_world(world, seed, "sim", on_progress)

    monkeypatch.setattr(runner, "_run_world", simulate)
    (tmp_path / "my file.toml").write_text(TINY.replace(', "gaussian-nb"', "") + FAILS)
    _, _, err = run_cli("run", "my file.toml", "--on", "lan", "--seed", "7", "--out", "here")
    offered = err.partition("to reproduce: chinwag scenario ")[2].splitlines()[0]
    assert run_cli(*shlex.split(offered))[0] == 1
    assert backends == ["lan", "lan"]
    assert "only simulates" in run_cli("replay", "here", "--seed", "7")[2]

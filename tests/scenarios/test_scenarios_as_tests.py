"""Tests for asserting a run, judging its results and sweeping its faults."""

import json
import re
from dataclasses import replace
from pathlib import Path

import msgspec
import numpy as np
import pytest

from chinwag import Run, Scenario, __version__
from scenarios import runner
from scenarios.experiment_rerun import replay_cell
from scenarios.release_defaults import parse_release
from scenarios.reporting import report, results
from scenarios.scenario import ScenarioError, build_world, expand_cells, load
from scenarios.sim.simulator import Simulation

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")

LEARNS = {"says": "They learn", "measure": "mean", "at_least": 0.5}
SLEEP = {"kind": "stop", "at_s": 0, "until_s": 2, "peers": [2]}


def define(**tables):
    defaults = {"data": {"source": "iris"}, "peers": {"count": 3}, "stop": {"seconds": 4}}
    return Scenario(seeds=[1], baselines=[], **defaults | tables)


def test_assertion_lists_the_failed_expectations_with_their_values(tmp_path):
    run = define(finding=[LEARNS, LEARNS | {"says": "Too good", "at_least": 2}]).run(tmp_path)
    value = run.results.cells[0].score
    with pytest.raises(AssertionError, match=f"seed 1.*Too good.*{value:.4g}") as caught:
        Run.load(tmp_path).assert_passed()
    assert "They learn" not in str(caught.value)


@pytest.mark.parametrize(
    "change", [{"verdicts": {"once": "why"}}, {"findings": {"s": f"{results.NOT_OBSERVED}why"}}]
)
def test_assertion_covers_invariants_and_unmeasured_expectations(tmp_path, change):
    run = define(finding=[LEARNS]).run(tmp_path)
    run.assert_passed()
    cell = msgspec.structs.replace(run.results.cells[0], **change)
    with pytest.raises(AssertionError, match="why"):
        Run(tmp_path, msgspec.structs.replace(run.results, cells=(cell,))).assert_passed()


@pytest.mark.parametrize("release", [None, "0.10.0"])
def test_no_release_relaxes_the_assertion(tmp_path, release):
    finding = [LEARNS | {"after_exchanges": 5000}]
    with pytest.warns(UserWarning, match="5000"):
        run = define(finding=finding, release=release).run(tmp_path)
    with pytest.raises(AssertionError, match="5000"):
        run.assert_passed()


def test_bundled_scenario_follows_the_current_rules():
    assert load("first-light").release == parse_release(__version__)


def test_constructor_points_to_load():
    for name in ("mine.toml", Path("mine.toml")):
        with pytest.raises(ScenarioError, match=r"Scenario\.load\('mine.toml'\)"):
            Scenario(name)
    with pytest.warns(UserWarning, match=r"Scenario\.load"):
        Scenario("first-light")


def test_table_has_the_metric_and_the_score_of_a_constant_answer(tmp_path):
    examples = (np.random.default_rng(0).normal(size=(100, 2)), (np.arange(100) < 14).astype(int))
    run = define(data={"source": examples, "test": examples}).run(tmp_path)
    head, row = (re.split(" {2,}", line) for line in str(run).splitlines()[:2])
    assert row[head.index("metric")] == "accuracy %"
    assert row[head.index("constant")] == "86.0"
    assert run.records()[0]["constant"]["mean"] == 0.86


def test_run_that_was_stored_without_a_constant_score_replays(tmp_path):
    define().run(tmp_path)
    path = tmp_path / "cells/all/1/result.json"
    path.write_text(re.sub(r',\n "constant_score": [\d.]+', "", path.read_text()))
    assert "constant_score" not in json.loads(path.read_text())
    assert replay_cell(str(tmp_path), None, None).is_same


@pytest.mark.parametrize("until_s", [2, None])
def test_peer_that_has_not_started_is_not_plotted(tmp_path, until_s):
    run = define(fault=[SLEEP | {"until_s": until_s}]).run(tmp_path)
    _, worst = report._build_time_curves(run.results.cells)
    assert min(score for at, score, _ in worst.points if at <= 2) > 0.5


@pytest.mark.parametrize(("times", "text"), [({2: 3.5}, "at 3.5 s"), ({}, "never")])
def test_daemon_that_wakes_late_is_reported(times, text):
    world = build_world(expand_cells(define(fault=[SLEEP])._scenario)[0], 1)
    outcome = replace(Simulation(world, 1).run(), join_times=times)
    [note] = runner._describe_joins(world, outcome, 1, "lan")
    assert re.search(f"peer-2.* 2 s.*{text}", note)
    assert runner._list_faults(world, outcome)[0]["until"] == times.get(2, 2)


def test_times_of_a_fault_can_be_swept(tmp_path):
    finding = [LEARNS | {"when": {"fault1.until_s": 1}}]
    run = define(fault=[SLEEP | {"until_s": [1, 3]}], finding=finding).run(tmp_path)
    assert [cell.faults[0]["until"] for cell in run.results.cells] == [1, 3]
    assert [len(cell.findings) for cell in run.results.cells] == [1, 0]
    assert replay_cell(str(tmp_path), 1, "fault1.until_s=3").is_same


@pytest.mark.parametrize(
    "change", [{"at_s": []}, {"at_s": [1, 1]}, {"at_s": [1, 3]}, {"at_s": [1, 9], "until_s": 10}]
)
def test_every_value_of_a_swept_fault_is_validated(change):
    with pytest.raises(ScenarioError, match="fault"):
        define(fault=[SLEEP | change])


@pytest.mark.slow
def test_example_of_the_manual_passes_only_if_the_partition_heals(tmp_path, monkeypatch):
    manual = (Path(__file__).parents[2] / "docs/reference/scenarios.md").read_text("utf-8")
    section = manual.partition("## A scenario as a test")[2]
    settings, code = re.findall(r"```\w+\n(.*?)```", section, re.DOTALL)[:2]
    monkeypatch.chdir(tmp_path)
    example = {}
    exec(code, example)
    Path("heal.toml").write_text(settings)
    example["test_partition_heals"](tmp_path / "healed")
    Path("heal.toml").write_text(re.sub("until_s.*", "", settings))
    with pytest.raises(AssertionError, match="spread is"):
        example["test_partition_heals"](tmp_path / "split")


def test_expectation_can_subtract_the_constant_score(tmp_path):
    run = define(finding=[LEARNS | {"minus": "constant", "at_least": 1}]).run(tmp_path)
    [cell] = run.results.cells
    assert f"{cell.score - cell.constant_score:.4g}" in cell.findings["They learn"]


def test_partition_of_all_peers_is_reported(tmp_path):
    run = define(fault=[{"kind": "partition", "at_s": 1, "share": 1}]).run(tmp_path)
    assert list(run.results.cells[0].missed_events) == ["[[fault]] partition at 1 s"]


ATTACK = {"kind": "sign_flip", "share": 0.3}
GONE = {"kind": "stop", "at_s": 0, "peers": [0]}

IDLE = {
    "crash of a sleeper": {"fault": [SLEEP, {"kind": "crash", "at_s": 1, "peers": [2]}]},
    "partition of a sleeper": {"fault": [SLEEP, SLEEP | {"kind": "partition", "at_s": 1}]},
    "fault after the end": {"fault": [SLEEP | {"at_s": 2}], "stop": {"seconds": [1, 4]}},
    "attackers round to nobody": {"attack": ATTACK | {"share": [0.1, 0.3]}},
    "attacker is switched off": {"attack": ATTACK, "fault": [GONE]},
    "attacker is cut off": {"attack": ATTACK, "fault": [GONE | {"kind": "partition"}]},
}


@pytest.mark.parametrize("name", IDLE)
def test_assertion_fails_if_a_fault_or_attacker_never_acted(tmp_path, name):
    define(release=__version__, **IDLE[name]).run(tmp_path)
    with pytest.raises(AssertionError, match=r"(?s)^1 check failed.*never acted"):
        Run.load(tmp_path).assert_passed()


@pytest.mark.parametrize("release", [None, "0.12.0"])
@pytest.mark.parametrize("name", ["crash of a sleeper", "attackers round to nobody"])
def test_idle_fault_fails_in_every_release(tmp_path, name, release):
    with pytest.warns(UserWarning, match="never (acted|happened)"):
        run = define(release=release, **IDLE[name]).run(tmp_path)
    with pytest.raises(AssertionError, match="never acted"):
        run.assert_passed()


@pytest.mark.parametrize(
    "tables",
    [
        {"attack": ATTACK | {"share": [0, 0.3]}},
        {"attack": ATTACK | {"kind": ["none", "sign_flip"]}},
        {"fault": [SLEEP | {"kind": "partition", "until_s": [0, 2, 60]}]},
        {"fault": [SLEEP, SLEEP | {"kind": "partition", "at_s": 1, "until_s": 3}]},
        {"fault": [GONE]},
    ],
)
def test_assertion_passes_for_control_cells_and_faults_that_acted(tmp_path, tables):
    run = define(release=__version__, **tables).run(tmp_path)
    run.assert_passed()
    assert not any(cell.idle_faults for cell in run.results.cells)


@pytest.mark.slow
def test_slow_peer_that_stores_its_weights_just_before_an_update_breaks_no_invariant(tmp_path):
    scenario = Scenario(
        "stragglers",
        data={"source": "digits", "partition": "dirichlet", "alpha": 0.1},
        peers={"count": 16, "slow": 0.25, "slow_cpu": 0.05},
        protocol={"model": "logistic"},
        stop={"seconds": 4},
        seeds=[1],
        baselines=[],
    )
    scenario.run(tmp_path / "run").assert_passed()

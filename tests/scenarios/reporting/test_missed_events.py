"""Tests that a run reports the events that did not happen, and its missed deadlines."""

import inspect
import json
import re
import warnings
from typing import get_args, get_type_hints
from unittest.mock import Mock

import pytest

import chinwag
from chinwag import Run, Scenario
from scenarios import runner
from scenarios.reporting.missed_events import find_missed_events
from scenarios.scenario import build_world, expand_cells
from scenarios.settings import FAULT_VALUE_BOUNDS, ScheduledFault
from scenarios.testbed.runner import DaemonRun

pytestmark = pytest.mark.slow_file

KINDS = get_args(get_type_hints(ScheduledFault)["kind"])

CRASH = {"kind": "crash", "at_s": 30, "peers": [1]}


def average(own, received):
    return sum(model.weights for model in [own, *received]) / (1 + len(received))


THREE_ROUNDS = {"protocol": {"model": "logistic"}, "algorithm": {"merge": average, "rounds": 3}}


def define(**tables):
    defaults = {"data": {"source": "iris"}, "peers": {"count": 4}}
    return Scenario(release=chinwag.__version__, seeds=[1], baselines=[], **defaults | tables)


def simulate(**tables):
    [cell] = expand_cells(define(**tables)._scenario)
    return runner.run_cell(cell, 1)[0]


@pytest.mark.parametrize("kind", KINDS)
def test_fault_after_the_last_exchange_is_missed(kind):
    fault = {"kind": kind, "at_s": 90, "peers": [1]}
    if kind in FAULT_VALUE_BOUNDS:
        fault["value"] = max(FAULT_VALUE_BOUNDS[kind][0], 0.5)
    # A peer that has yet to join has no exchanges, so the shorter cell of a sweep stands in.
    if kind == "join":
        ending = {"stop": {"seconds": [10, 100]}}
    else:
        ending = {"protocol": {"privacy": "sums"}, "stop": {"seconds": 100, "exchanges": 1}}
    cell = expand_cells(define(fault=[fault], **ending)._scenario)[0]
    assert list(runner.run_cell(cell, 1)[0].missed_events) == [f"[[fault]] {kind} at 90 s"]


@pytest.mark.parametrize(
    ("tables", "event"),
    [
        ({"fault": [CRASH]}, "crash at 30 s"),
        ({"fault": [CRASH | {"kind": "clog", "at_s": 3.01, "until_s": 50}]}, "The end at 50 s"),
        ({"data": {"source": "iris", "grows_every_s": 2}}, "grows_every_s"),
        ({"churn": {"kind": "trace", "trace": "trace.csv"}}, "first absence"),
        ({"churn": {"kind": "trace", "trace": "early.csv", "until_s": 50}}, "until_s = 50"),
    ],
)
def test_event_after_the_last_round_is_missed(tables, event, tmp_path):
    others = "peer,on_s,off_s\n0,0,\n1,0,\n2,0,\n"
    (tmp_path / "trace.csv").write_text(f"{others}3,0,40\n")
    (tmp_path / "early.csv").write_text(f"{others}3,0.5,\n")
    [missed] = simulate(folder=tmp_path, **THREE_ROUNDS, **tables).missed_events
    assert event in missed


def test_late_peer_that_never_joined_fails_its_expectation():
    finding = {"says": "s", "measure": "mean", "peers": "late", "at_most": 0.5}
    scenario = define(
        peers={"count": 4, "late": 0.25}, stop={"seconds": [2, 40]}, finding=[finding]
    )
    result = runner.run_cell(expand_cells(scenario._scenario)[0], 1)[0]
    [missed] = result.missed_events
    assert "late_at_s" in missed
    assert "never joined" in result.faults_found["s"]


@pytest.mark.parametrize(
    ("faults", "cause"),
    [
        ([{"kind": "stop", "at_s": 1}, {"kind": "leave"}], "offline"),
        ([{"kind": "join", "at_s": 9}, {"kind": "cut"}], "offline"),
        ([{"kind": "crash", "value": 1, "until_s": 8}], "no exchange"),
        ([{"kind": "full_disk", "until_s": 8}], "wrote nothing"),
        ([{"kind": "approve"}], "no request"),
    ],
)
def test_fault_without_anything_to_act_on_is_missed(faults, cause):
    result = simulate(
        protocol={"privacy": "sums"},
        fault=[{"at_s": 8, "peers": [1]} | fault for fault in faults],
        stop={"seconds": 10},
    )
    assert cause in result.missed_events[f"[[fault]] {faults[-1]['kind']} at 8 s"]
    assert len(result.missed_events) == 1


@pytest.mark.parametrize("fault", [{"kind": "crash", "value": 1}, {"kind": "full_disk"}, {}])
def test_fault_that_happened_is_not_reported(fault):
    fault = CRASH | {"at_s": 0.01, "until_s": 3} | fault
    assert simulate(fault=[fault], stop={"seconds": 3}).missed_events == {}


def test_step_that_a_busy_testbed_skipped_is_missed(tmp_path, monkeypatch):
    [cell] = expand_cells(define(fault=[CRASH | {"at_s": 2}], stop={"seconds": 3})._scenario)
    world = build_world(cell, 1)
    testbed = DaemonRun(world, tmp_path, [Mock()] * 4, None)
    testbed.monitor = Mock(**{"finish.return_value": {}})
    testbed.clients = [Mock()] * 4
    monkeypatch.setattr(testbed, "_now", iter([0.5, 4.0, 4.0]).__next__)
    testbed.run()
    missed = find_missed_events(cell, world, testbed.collect_outcome(1), Mock())
    assert list(missed) == ["[[fault]] crash at 2 s"]


@pytest.mark.slow
def test_restore_after_the_last_day_is_missed():
    result = simulate(
        data={}, upkeep={"days": 3, "restores": 1}, protocol={"model": "ridge", "privacy": "sums"}
    )
    assert list(result.missed_events) == ["One of the [upkeep] restores"]


@pytest.mark.parametrize(("deadline_s", "count"), [(10, 3), (30, 0), (0, 0)])
def test_missed_deadlines_are_counted(deadline_s, count):
    result = simulate(
        peers={"count": 4, "slow": 0.25, "slow_cpu": 0.05},
        protocol={"model": "logistic"},
        algorithm={"merge": average, "rounds": 3, "deadline_s": deadline_s},
        stop={"seconds": 100},
    )
    assert result.missed_deadlines == count


def test_problems_show_in_every_output(tmp_path, capsys):
    scenario = define(
        **THREE_ROUNDS,
        peers={"count": 4, "slow": 0.25, "slow_cpu": 0.05},
        fault=[CRASH],
        finding=[{"says": "They learn", "measure": "mean", "at_least": 0, "at_s": 40}],
    )
    with pytest.warns(UserWarning, match="never|deadlines") as caught:
        run = scenario.run(tmp_path)
    assert {warning.filename for warning in caught} == {__file__}
    outputs = [
        " ".join(str(warning.message) for warning in caught),
        str(Run.load(tmp_path)),
        run._repr_html_(),
        (tmp_path / "report.html").read_text("utf-8"),
    ]
    (tmp_path / "rule.py").write_text(inspect.getsource(average))
    again = tmp_path / "again.toml"
    again.write_text(re.sub(r'"\S+:average"', '"rule.py:average"', scenario.text))
    assert chinwag.main(["scenario", "run", str(again), "--out", str(tmp_path / "again")]) == 1
    for output in [*outputs, capsys.readouterr().err]:
        assert all(part in output for part in ("crash at 30 s", "3 deadlines", "at_s = 40"))
    [cell] = json.loads((tmp_path / "result.json").read_text("utf-8"))["cells"]
    assert list(cell["missed_events"]) == ["[[fault]] crash at 30 s"]
    assert cell["missed_deadlines"] == 3


def test_run_without_misses_is_silent_and_has_no_further_keys(tmp_path):
    with warnings.catch_warnings():
        warnings.simplefilter("error", UserWarning)
        define(**THREE_ROUNDS).run(tmp_path)
    assert "missed" not in (tmp_path / "result.json").read_text("utf-8")

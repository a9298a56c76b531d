"""Tests for growing files and for the share of devices and rows in the model."""

import pytest

from peer.core.gossip.state import statistics
from scenarios.reporting.report import render_report
from scenarios.reporting.results import Results
from scenarios.runner import run_cell
from scenarios.scenario import ScenarioError, build_world, expand_cells, parse

TEXT = """
[data]
source = "iris"
grows_every_s = 10
initial = 0.5
[peers]
count = 4
[churn]
kind = "shifts"
online = 0.375
day_s = 40
[protocol]
lost_after_s = 2
[stop]
seconds = 60
[[finding]]
says = "All four are in the model."
measure = "devices"
at_least = 1.0
"""


def load_cell(text):
    [cell] = expand_cells(parse(text, "growing"))
    return cell


def test_files_grow_evenly_to_their_full_size():
    world = build_world(load_cell(TEXT), 1)
    sizes = [
        len(fault.rows)
        for fault in world.faults
        if fault.kind == "rows_change" and fault.peers == (0,)
    ]
    assert [len(world.peers[0].rows), *sizes] == [14, 16, 19, 22, 25, 28]


@pytest.mark.slow
def test_absent_peers_are_kept_under_churn_unless_the_file_says_otherwise():
    kept, _ = run_cell(load_cell(TEXT), 1)
    forgetting = load_cell(TEXT.replace("[protocol]", '[protocol]\nabsent = "forgotten"'))
    assert list(kept.findings.values()) == ["holds"]
    assert 0.7 < kept.coverage[-1][2] < 1.0
    assert build_world(load_cell(TEXT), 1).card.stores_statistics
    assert not build_world(forgetting, 1).card.stores_statistics
    assert "Share of devices and rows in the model" in render_report(
        Results("growing", "", "sim", (kept,))
    )


def test_an_overestimate_counts_only_the_devices_that_took_part(monkeypatch):
    text = """
    [data]
    source = "iris"
    [peers]
    count = 4
    [protocol]
    absent = "forgotten"
    [stop]
    seconds = 10
    [[fault]]
    kind = "crash"
    at_s = 0
    share = 0.25
    """
    monkeypatch.setattr(statistics, "estimate_peer_count", lambda arrays: 60.0)
    result, _ = run_cell(load_cell(text), 1)
    _, devices, _ = result.coverage[-1]
    assert devices == 0.75


@pytest.mark.parametrize(
    ("old", "new", "says"),
    [
        ("grows_every_s = 10", "", "initial has no effect"),
        ("grows_every_s = 10", "grows_every_s = 60", "from 1 to 1,000 appends"),
        ("[protocol]", '[protocol]\nabsent = "kept"\nmodel = "k-means"', "rules out"),
        ("[protocol]", '[protocol]\nabsent = "kept"\nprivacy = "sums"', "applies only to"),
    ],
)
def test_ineffective_settings_are_refused(old, new, says):
    with pytest.raises(ScenarioError, match=says):
        build_world(load_cell(TEXT.replace(old, new)), 1)

"""How long, how many bytes, by which metric, and what if a chosen site fails."""

import math
import xml.etree.ElementTree as ET
from random import Random

import numpy as np
import pandas as pd
import pytest
from sklearn.metrics import roc_auc_score

from chinwag import Scenario
from peer.worker.jobs import fit_local_model
from scenarios.reporting import result_comparison
from scenarios.reporting.results import HOLDS, CellResult, PeerScore, Results
from scenarios.reporting.targets import NEVER, find_arrival
from scenarios.scenario import ScenarioError, build_world, expand_cells, parse, partition_dataset
from scenarios.sim.inputs_and_results import NetworkConditions
from scenarios.sim.link_model import LinkModel

SMALL = {"seeds": [1], "baselines": ["pooled"], "peers": {"count": 3}, "stop": {"seconds": 4}}


def make_result(scores, seed=1, metric="accuracy", pooled=0.9, **fields):
    """Return the result of one peer that sends 1,000 bytes a second."""
    samples = tuple((at + 1.0, 0, at, 1000 * (at + 1), score) for at, score in enumerate(scores))
    peers = (PeerScore("peer-0", 5, 1, 1, scores[-1], None),)
    baselines = {} if pooled is None else {"pooled": pooled}
    return CellResult(
        "all", {}, seed, "sim", metric, peers, baselines, {}, {}, {}, samples=samples, **fields
    )


def tabulate(*cells):
    lines = result_comparison.compare({"run": Results("s", "", "sim", cells)})
    head, row = result_comparison.format_comparison(lines)
    return dict(zip(head, row, strict=True)), lines[0]


def test_target_counts_once_the_score_stays_there():
    assert find_arrival(make_result([None, 0.9, 0.5, 0.89, 0.95])) == (4, 4000)
    assert find_arrival(make_result([0.9, 0.889])) == NEVER
    assert find_arrival(make_result([0.5, 0.889], within=0.02)) == (2, 2000)
    assert find_arrival(make_result([0.9], pooled=None)) is None


def test_target_of_an_error_is_relative_and_a_peer_without_a_model_misses_it():
    result = make_result([None, 203, 201.9], metric="rmse", pooled=200, constant_score=300)
    assert find_arrival(result) == (3, 3000)


def test_seeds_that_never_arrive_stay_in_the_median():
    early, late, never = make_result([0.9]), make_result([0.1, 0.9], 2), make_result([0.1], 3)
    row, _ = tabulate(early, late, never)
    assert (row["s to target"], row["kB to target"]) == ("2 (never in 1)", "2")
    row, line = tabulate(early, never)
    assert (row["s to target"], row["kB to target"]) == ("never in 1 of 2", "never")
    [record] = result_comparison.to_records([line])
    assert (record["seconds_to_target"], record["seeds_never_at_target"]) == (None, 1)
    assert tabulate(make_result([0.9], pooled=None))[0]["s to target"] == "–"


@pytest.mark.parametrize(("constant", "is_noted"), [(0.895, True), (0.8, False)])
def test_report_says_if_the_constant_meets_the_target(constant, is_noted):
    _, line = tabulate(make_result([0.9], constant_score=constant))
    assert (result_comparison.CONSTANT_NOTE in line.notes) == is_noted


@pytest.fixture
def frame():
    random = np.random.default_rng(1)
    flow = random.normal(50, 5, 300).round(1)
    state = np.where(flow + random.normal(0, 2, 300) > 53, "worn", "ok")
    sites = random.choice(["north", "south", "west"], 300)
    return pd.DataFrame({"site": sites, "flow": flow, "leak": state == "ok", "state": state})


def describe_sites(frame, **data):
    return {"source": frame, "target": "state", "partition": "sites", "site": "site"} | data


@pytest.mark.slow
def test_frame_is_saved_and_scored_by_the_chosen_metric(frame, tmp_path, capsys):
    data = describe_sites(frame[:200], drop=["leak"], test=frame[200:])
    finding = {"says": "It is quick.", "measure": "seconds_to_target", "at_most": 3}
    options = SMALL | {"baselines": ["alone", "pooled"], "finding": [finding]}
    run = Scenario(metric="auc", data=data, **options).run(tmp_path)
    run.assert_passed()
    [source] = tmp_path.glob("source-*.csv")
    assert str(source) in capsys.readouterr().err

    [cell] = expand_cells(parse((tmp_path / "scenario.toml").read_text(), "again"))
    dataset = partition_dataset(cell, 1).dataset
    assert (len(dataset.train), dataset.test.X.shape) == (200, (100, 1))
    risks = fit_local_model(dataset.task, dataset.train).predict_proba(dataset.test.X)[:, 1]
    [result] = run.results.cells
    expected = pytest.approx(roc_auc_score(dataset.test.y, risks))
    assert (result.score, result.baselines["pooled"]) == (expected, expected)
    assert (result.metric, result.constant_score) == ("auc", 0.5)
    assert set(run.to_frame().seconds_to_target) == {find_arrival(result).seconds}
    figure = (tmp_path / "figures/cell-1-score-over-time.svg").read_text()
    assert "pooled" in "".join(ET.fromstring(figure).itertext())
    assert "var(--" not in figure


@pytest.mark.parametrize(
    ("tables", "message"),
    [
        ({"metric": "rmse"}, "rmse is not defined"),
        ({"metric": "auc", "protocol": {"model": "k-means"}}, "metric applies only"),
        ({"protocol": {"use": "forest"}}, "'shared' or 'personalized'"),
        ({"data": {"source": "iris", "drop": ["petals"]}}, "no column 'petals'"),
        ({"attack": {"kind": "noise", "peers": ["east"]}}, "no peer 'east'"),
        ({"fault": [{"kind": "slow_link", "at_s": 1, "peers": [0]}]}, "needs a value"),
    ],
)
def test_setting_that_cannot_apply_is_refused(tmp_path, tables, message):
    with pytest.raises(ScenarioError, match=message):
        Scenario(**{"data": {"source": "iris"}} | SMALL | tables).run(tmp_path)


@pytest.mark.slow
def test_expectation_can_bound_the_mean_over_the_seeds(tmp_path):
    options = SMALL | {"seeds": [1, 2, 3], "data": {"source": "diabetes"}, "metric": "rmse"}
    options["protocol"] = {"model": "ridge"}
    errors = [cell.score for cell in Scenario(**options).run(tmp_path / "a").results.cells]
    bounds = {"each": np.mean(errors) + 0.01, "seeds": np.mean(errors) + 0.01}
    findings = [
        {"says": over, "measure": "worst", "over": over, "at_most": bound}
        for over, bound in bounds.items()
    ]
    findings.append(findings[1] | {"says": "tight", "at_most": np.mean(errors) - 0.01})
    with pytest.warns(UserWarning, match="A check failed"):
        cells = Scenario(**options, finding=findings).run(tmp_path / "b").results.cells
    assert [cell.findings["each"] == HOLDS for cell in cells] == [
        e < bounds["each"] for e in errors
    ]
    assert {cell.findings["seeds"] for cell in cells} == {HOLDS}
    assert all("Over the seeds" in cell.findings["tight"] for cell in cells)


def test_sites_are_named_in_attacks_faults_and_traces(frame, tmp_path):
    frame.to_csv(tmp_path / "pumps.csv", index=False)
    (tmp_path / "trace.csv").write_text("peer,on_s,off_s\nnorth,0,\nsouth,0,\npeer-2,0,3\n")
    scenario = Scenario(
        folder=tmp_path,
        data=describe_sites("pumps.csv"),
        attack={"kind": "noise", "peers": ["west"], "at_s": 2},
        churn={"kind": "trace", "trace": "trace.csv"},
        fault=[
            {"kind": "bad_rows", "at_s": 1, "peers": ["south"], "value": 2},
            {"kind": "append", "at_s": 2, "peers": ["south"], "value": 0.5},
        ],
    )
    [cell] = expand_cells(parse(scenario.text, "s", str(tmp_path)))
    world = build_world(cell, 1)
    assert [plan.liar for plan in world.peers] == [None, None, "noise"]
    bad, appended, stop = world.faults
    own = world.peers[1].rows
    assert (bad.peers, stop.peers) == ((1,), (2,))
    assert bad.rows.y.tolist() == [*own.y, *(1 - own.y), *(1 - own.y)]
    assert len(appended.rows) == pytest.approx(4 * len(own), abs=1)


def link_sites(frame, folder, edges):
    frame.to_csv(folder / "pumps.csv", index=False)
    scenario = Scenario(folder=folder, data=describe_sites("pumps.csv"), peers={"topology": edges})
    [cell] = expand_cells(parse(scenario.text, "s", str(folder)))
    return build_world(cell, 1).weather.topology


@pytest.mark.parametrize(
    "edges",
    [
        [["west", "north"], ["west", "south"]],
        [["west", 0], ["west", "south"]],
        [["peer-2", "north"], ["peer-2", "south"]],
        [[2, "north"], [2, 1]],
        [["c", "a"], ["c", "b"]],
        [[3, 1], [3, 2]],
    ],
)
def test_graph_links_the_sites_that_it_names(frame, tmp_path, edges):
    assert link_sites(frame, tmp_path, edges) == ((0, 2), (1, 2))


@pytest.mark.parametrize(
    ("hub", "message"),
    [("east", "no peer 'east'"), ("West", "no peer 'West'"), ("0", "same peer")],
)
def test_node_that_would_displace_a_site_is_refused(frame, tmp_path, hub, message):
    with pytest.raises(ScenarioError, match=message):
        link_sites(frame, tmp_path, [[hub, "north"], [hub, "south"]])


def test_nodes_name_the_peers_of_a_table_without_sites():
    fault = {"kind": "stop", "at_s": 1, "peers": ["oslo"]}
    edges = [["rome", "bern"], ["bern", "oslo"]]
    scenario = Scenario(data={"source": "iris"}, peers={"topology": edges}, fault=[fault])
    [cell] = expand_cells(parse(scenario.text, "s"))
    world = build_world(cell, 1)
    assert world.sites == ("bern", "oslo", "rome")
    assert world.faults[0].peers == (1,)


def test_slow_link_queues_the_writes_in_both_directions():
    links = LinkModel(NetworkConditions(), Random(1))
    links.limit_hosts([0], 100.0)
    pairs = [(0, 1), (0, 2), (1, 0), (2, 0), (1, 2)]
    assert [links.reserve_bandwidth(*pair, 200, 0.0, 0.0) for pair in pairs] == [2, 4, 2, 4, 0]
    links.limit_hosts([0], None)
    assert links.reserve_bandwidth(1, 0, 200, 1.0, 0.0) == 1.0


@pytest.mark.slow
def test_attack_begins_at_its_time(tmp_path):
    attack = {"kind": "label_flip", "peers": [0, 1], "at_s": 5}
    options = SMALL | {"stop": {"seconds": 15}}
    run = Scenario(data={"source": "breast_cancer"}, attack=attack, **options).run(tmp_path)
    scores = run.to_frame().query("peer == 2").set_index("time_s").score
    assert scores[4] > 0.9
    assert scores[15] < 0.5
    assert math.isinf(run.to_frame().seconds_to_target[0])


@pytest.mark.slow
def test_slow_link_holds_a_peer_back_until_it_ends(tmp_path):
    fault = {"kind": "slow_link", "at_s": 0, "until_s": 6, "peers": ["peer-0"], "value": [100, 1e9]}
    options = SMALL | {"stop": {"seconds": 30}}
    run = Scenario(
        data={"source": "wine", "partition": "shards", "shards": 1}, fault=[fault], **options
    ).run(tmp_path)
    slow, fast = (find_arrival(cell).seconds for cell in run.results.cells)
    assert fast < 6 <= slow < 30


def test_peer_without_a_model_misses_a_negative_target():
    assert find_arrival(make_result([None, -0.1], metric="score", target=-0.2)) == (2, 2000)

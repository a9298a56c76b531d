"""Tests for evaluating scenario expectations against synthetic samples."""

from __future__ import annotations

import pytest

from peer import __version__
from scenarios.reporting.expectations import check
from scenarios.reporting.results import HOLDS, CellResult, PeerScore, Sample
from scenarios.runner import run_cell
from scenarios.scenario import expand_cells, parse
from scenarios.sim.peer_measurements import Coverage, GroupSpread, PeerMeasurements

pytestmark = pytest.mark.slow_file

SAMPLES: tuple[Sample, ...] = (
    (1.0, 0, 2, 1000, 0.2), (1.0, 1, 4, 2000, 0.6), (1.0, 2, 3, 1000, None),
    (2.0, 0, 6, 3000, 0.1), (2.0, 1, 8, 4000, 0.89), (2.0, 2, 6, 3000, 0.7),
    (3.0, 0, 9, 5000, 0.1), (3.0, 1, 12, 6000, 0.9), (3.0, 2, 9, 5000, 0.896),
)  # fmt: skip
"""Samples in which peer 0 is Byzantine. At 2.5 s, peer 2 joins and peer 1 goes offline."""


FAULTS = (
    {"at": 2.5, "until": None, "kind": "join", "peers": [2], "value": None},
    {"at": 2.5, "until": None, "kind": "stop", "peers": [1], "value": None},
    {"at": 0.5, "until": 1.5, "kind": "crash", "peers": [1], "value": None},
)


MEASUREMENTS = PeerMeasurements(
    spreads={(2.0, "all"): GroupSpread(0.5), (3.0, "all"): GroupSpread(1e-9)},
    coverage={
        2.0: {1: Coverage(0.75, 0.5), 2: Coverage(0.25, 0.5)},
        3.0: {1: Coverage(1.0, 1.0), 2: Coverage(1.0, 1.0)},
    },
)


def verdict(finding: str, release: str = __version__) -> str:
    text = f"[scenario]\nrelease = '{release}'\n[peers]\ncount = 3\nlate = 0.3\nlate_at_s = 2.5\n[attack]\nkind = 'noise'\nshare = 0.3\n[[finding]]\nsays = 'so it is'\n{finding}"
    [cell] = expand_cells(parse(text, "x"))
    peers = tuple(
        PeerScore(f"peer-{k}", 10, 9, 5000, 0.9, 0.2 + k / 10, "noise" if k == 0 else None)
        for k in range(3)
    )
    result = CellResult(
        cell="all",
        axes={},
        seed=1,
        on="sim",
        metric="accuracy",
        peers=peers,
        baselines={"pooled": 0.9, "alone": 0.3},
        courses={},
        verdicts={},
        findings={},
        spread=((1.0, 0.5), (3.0, 1e-9)),
        samples=SAMPLES,
        coverage=((2.0, 0.5, 0.5), (3.0, 1.0, 1.0)),
        faults=FAULTS,
    )
    found = check(cell, result, MEASUREMENTS)
    assert set(found) <= {"so it is"}
    return found.get("so it is", "of another cell")


@pytest.mark.parametrize(
    ("finding", "value"),
    [
        ("measure = 'mean'", 0.898),
        ("measure = 'worst'", 0.896),
        ("measure = 'worst'\nminus = 'pooled'", -0.004),
        ("measure = 'worst'\nat_s = 2.5", 0.7),
        ("measure = 'worst'\nat_s = 1.5", 0.0),
        ("measure = 'mean'\nafter_exchanges = 4", 0.65),
        ("measure = 'mean'\npeers = 'late'\nat_s = 2", 0.7),
        ("measure = 'mean'\npeers = 'others'\nat_s = 2", 0.89),
        ("measure = 'mean'\npeers = 'present'", 0.896),
        ("measure = 'mean'\npeers = 'present'\nat_s = 2", 0.89),
        ("measure = 'agreeing'", 1.0),
        ("measure = 'agreeing'\nat_s = 2", 0.0),
        ("measure = 'exchanges'", 10.5),
        ("measure = 'kilobytes'\nat_s = 1", 1.5),
        ("measure = 'spread'", 1e-9),
        ("measure = 'spread'\nat_s = 2", 0.5),
        ("measure = 'mean'\nminus = 'alone'", 0.598),
        ("measure = 'pooled'", 0.9),
    ],
)
def test_measures_are_computed_over_honest_peers(finding: str, value: float) -> None:
    near = 1e-9 + 1e-6 * abs(value)
    assert verdict(f"{finding}\nat_least = {value - near}\nat_most = {value + near}") == HOLDS
    assert "at least" in verdict(f"{finding}\nat_least = {value + 2 * near + 1e-6}")
    assert "at most" in verdict(f"{finding}\nat_most = {value - 2 * near - 1e-6}")


@pytest.mark.parametrize(
    ("moment", "cause"),
    [
        ("at_s = 3.1", "at_s = 3.1 never came"),
        ("at_s = 0.5", "before the first sample"),
        ("after_exchanges = 10", "peer-2 had completed 9"),
        ("after_exchanges = 8\nat_s = 2", "peer-2 had completed 6"),
    ],
)
@pytest.mark.parametrize("measure", ["mean", "pooled", "spread", "devices"])
def test_expectation_whose_moment_never_came_fails(measure: str, moment: str, cause: str) -> None:
    assert cause in verdict(f"measure = '{measure}'\nat_least = 0\n{moment}")


@pytest.mark.parametrize(
    "moment", ["at_s = 3", "after_exchanges = 9", "after_exchanges = 12\npeers = 'others'"]
)
def test_last_sample_counts_as_a_moment(moment: str) -> None:
    assert verdict(f"measure = 'mean'\nat_least = 0\n{moment}") == HOLDS


def test_share_of_devices_is_taken_after_the_given_exchanges() -> None:
    assert verdict("measure = 'devices'\nat_most = 0.5\nafter_exchanges = 6") == HOLDS
    assert "at most" in verdict("measure = 'devices'\nat_most = 0.5")


def test_peer_is_present_after_an_immediate_restart() -> None:
    result = run_scenario(
        "[[fault]]\nkind = 'restart'\nat_s = 1\nshare = 1\n"
        "[[finding]]\nsays = 's'\npeers = 'present'\nmeasure = 'mean'\nat_least = 0\n"
    )
    assert result.findings == {"s": HOLDS}


def test_expectation_applies_only_to_matching_cells() -> None:
    swept = parse(
        "[peers]\ncount = [3, 4]\n[[finding]]\nsays = 's'\nmeasure = 'mean'\nat_least = 0.1\nwhen = { 'peers.count' = 4 }",
        "x",
    )
    result = CellResult(
        cell="x",
        axes={},
        seed=1,
        on="sim",
        metric="accuracy",
        peers=(),
        baselines={},
        courses={},
        verdicts={},
        findings={},
    )
    few, many = expand_cells(swept)
    assert check(few, result) == {}
    assert "no peer" in check(many, result)["s"]


def run_scenario(text: str, release: str = __version__) -> CellResult:
    head = f"[scenario]\nrelease = '{release}'\nbaselines = []\n[data]\nsource = 'synthetic'\nrows = 200\n[stop]\nseconds = 4\n"
    [cell] = expand_cells(parse(f"{head}[peers]\ncount = 3\n{text}", "x"))
    return run_cell(cell, 1)[0]


def test_expectations_with_the_same_description_all_count() -> None:
    finding = "[[finding]]\nsays = 's'\nmeasure = 'mean'\nat_least = {}\n"
    result = run_scenario("".join(map(finding.format, (2, 2, 0.1))))
    assert list(result.findings) == ["s", "s (2)", "s (3)"]
    assert list(result.faults_found) == ["s", "s (2)"]


@pytest.mark.parametrize(
    "joiner",
    [
        "late = 0.3\nlate_at_s = 3\n",
        "[[fault]]\nkind = 'join'\nat_s = 3\npeers = [1]\n",
        "[[fault]]\nkind = 'join'\nat_s = 3\nshare = 0.3\n",
    ],
)
def test_every_way_to_join_makes_a_peer_late(joiner: str) -> None:
    bounds = {"late": "at_most = 0", "others": "at_least = 0.01", "present": "at_least = 0.01"}
    findings = [
        f"[[finding]]\nsays = '{peers}'\npeers = '{peers}'\nmeasure = 'worst'\nat_s = 2\n{bound}\n"
        for peers, bound in bounds.items()
    ]
    result = run_scenario(joiner + "".join(findings))
    assert result.findings == dict.fromkeys(bounds, HOLDS)
    assert list(result.join_times.values()) == [3]


@pytest.mark.parametrize(
    "finding",
    [
        "measure = 'mean'\nat_least = 0\nat_s = 3.1",
        "measure = 'mean'\nat_least = 0\nafter_exchanges = 10",
        "measure = 'devices'\nat_least = 1\nafter_exchanges = 6",
    ],
)
def test_older_file_gets_the_current_verdict_on_moments(finding: str) -> None:
    assert verdict(finding, "0.10.0") == verdict(finding) != HOLDS


@pytest.mark.parametrize(
    ("finding", "cause"),
    [
        ("measure = 'devices'\nat_least = 0.5\nat_s = 2", "is 0.25"),
        ("measure = 'alone'\nat_most = 0.3", "is 0.4"),
        ("measure = 'mean'\nminus = 'worst'\nat_most = 0.01", "Fewer than two"),
    ],
)
def test_measures_cover_the_named_peers(finding: str, cause: str) -> None:
    assert cause in verdict(f"{finding}\npeers = 'late'")
    assert cause in verdict(f"{finding}\npeers = 'late'", "0.11.0")


AGREEMENT = "[[finding]]\nsays = 's'\nmeasure = 'spread'\nat_most = 1e-6\n"
PARTITION = "[[fault]]\nkind = 'partition'\nat_s = 0\npeers = [0]\n"
STOP = "[[fault]]\nkind = 'stop'\nat_s = {}\npeers = {}\n"


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        (PARTITION + STOP.format(3.9, [0]) + AGREEMENT, "spread is"),
        (STOP.format(0, [0]) + AGREEMENT, "peer-0 had no model"),
        (STOP.format(3, [0, 1]) + AGREEMENT + "peers = 'present'", "Fewer than two"),
        ("slow = 0.3\n" + AGREEMENT + "peers = 'slow'", "Fewer than two"),
        (
            "[protocol]\nmin_rows = 999\n[[finding]]\nsays = 's'\nmeasure = 'mean'\nat_most = 0.5",
            "No peer ever",
        ),
    ],
)
def test_vacuous_expectation_fails_in_every_release(text: str, cause: str) -> None:
    assert cause in run_scenario(text).findings["s"]
    assert cause in run_scenario(text, "0.11.0").findings["s"]


@pytest.mark.parametrize(
    "text",
    [
        STOP.format(3.9, [0]) + AGREEMENT,
        "relays = 0.3\n" + AGREEMENT,
        STOP.format(0, [0]) + AGREEMENT + "peers = 'present'",
        "slow = 0.7\n" + PARTITION + AGREEMENT + "peers = 'slow'",
    ],
)
def test_named_peers_with_equal_models_agree(text: str) -> None:
    assert run_scenario(text).findings == {"s": HOLDS}

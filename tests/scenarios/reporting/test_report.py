"""Tests that the HTML report is well formed and self-contained, and that it shows failed checks."""

from __future__ import annotations

import re
from html.parser import HTMLParser
from pathlib import Path
from typing import Any

import msgspec
import pytest

from peer.reports import charts
from scenarios.reporting import report
from scenarios.reporting.results import INVARIANTS, CellResult, PeerScore, Results
from scenarios.sim.invariants import NAMES


def result(cell: str = "all", seed: int = 1, peers: int = 4, **fields: Any) -> CellResult:
    samples = tuple(
        (float(t), k, t * 3 + k, t * 1000, min(0.3 + 0.1 * t, 0.9))
        for t in range(1, 9)
        for k in range(peers)
    )
    known: dict[str, Any] = {
        "axes": {} if cell == "all" else {"peers.count": cell},
        "verdicts": {"conserved": "holds"},
        "findings": {"All <agree>.": "holds"},
        "faults": ({"at": 2.0, "until": 4.0, "kind": "one_way", "peers": [0], "value": None},),
        "talked": tuple(
            (a, b, (a + b, 0, 1, 1)) for a in range(peers) for b in range(a + 1, peers)
        ),
        "spread": ((1.0, 0.5), (2.0, 1e-3), (3.0, 0.0)),
        "courses": {
            "fedavg": tuple((n, n * 100, 0.5 + 0.01 * n) for n in range(1, 20)),
            "scaffold": (),
        },
        "samples": samples,
    }
    people = tuple(
        PeerScore(f"peer-{k}", 10, 27, 8000, 0.9, None if k else 0.3, "noise" if k == 3 else None)
        for k in range(peers)
    )
    scores = {"alone": 0.3, "pooled": 0.9, "fedavg": 0.7, "scaffold": 0.8}
    return CellResult(
        cell=cell,
        seed=seed,
        on="sim",
        metric="accuracy",
        peers=people,
        baselines=scores,
        **{**known, **fields},
    )


def page(*cells: CellResult) -> str:
    return report.render_report(Results("a <b> c", "It shows.", "sim", cells))


class NestingChecker(HTMLParser):
    """An HTML parser which asserts that all elements are properly nested."""

    ALONE = frozenset({"meta", "br", "rect", "circle", "line", "path", "polygon", "polyline"})

    def __init__(self) -> None:
        super().__init__()
        self.open: list[str] = []
        self.seen: list[str] = []

    def handle_starttag(self, tag: str, attrs: Any) -> None:
        self.seen.append(tag)
        self.open.append(tag)

    def handle_startendtag(self, tag: str, attrs: Any) -> None:
        self.seen.append(tag)

    def handle_endtag(self, tag: str) -> None:
        while self.open[-1] != tag and self.open[-1] == "meta":
            self.open.pop()
        assert self.open.pop() == tag


@pytest.mark.parametrize(
    "cells",
    [
        (result(),),
        (result("8"), result("8", 2), result("16", peers=50)),
        (result(samples=(), talked=(), spread=()),),
    ],
)
def test_every_element_is_closed(cells: tuple[CellResult, ...]) -> None:
    parser = NestingChecker()
    parser.feed(page(*cells))
    assert parser.open == []
    assert parser.seen.count("figure") >= 7 * len({c.cell for c in cells})


def test_samples_without_model_are_not_plotted() -> None:
    early = tuple((float(t), k, 0, t, None) for t in (0.25, 0.5) for k in range(4))
    assert "worst peer" in page(result(samples=early + result().samples))
    assert page(result(samples=early))
    assert page(result("8", samples=early), result("16"))


def test_report_has_no_external_resources() -> None:
    assert not re.search(r"https?://|<script|<link|@import|url\(|src=", page(result()))


def test_scenario_text_is_escaped() -> None:
    found = page(result())
    assert "a &lt;b&gt; c" in found
    assert "All &lt;agree&gt;." in found


def test_failed_expectation_shows_cell_seed_and_value() -> None:
    found = page(
        result("8"),
        result("8", 2, findings={"All <agree>.": "mean is 0.2; at least 0.9 was expected."}),
    )
    assert "✗ failed in 1 of 2" in found
    assert "8, seed 2: mean is 0.2; at least 0.9 was expected." in found
    assert "1 of 2 hold" in found


def test_unobserved_invariant_is_neither_pass_nor_failure() -> None:
    unseen = result("8", verdicts={"conserved": "holds", "total": "not observed: nobody looked"})
    assert not unseen.faults_found
    found = page(unseen)
    assert "not observed in 1 of 1" in found
    assert "8, seed 1: not observed: nobody looked" in found
    assert "1 of 1 hold, 1 not observed" in found
    assert "✗" not in found


def test_byzantine_peer_is_highlighted() -> None:
    found = page(result())
    assert "peer-3 (noise)" in found
    assert "fill:var(--orange)" in found


def test_report_is_deterministic() -> None:
    assert page(result()) == page(
        msgspec.json.decode(msgspec.json.encode(result()), type=CellResult)
    )


def test_report_is_written_to_file(tmp_path: Path) -> None:
    report.write(Results("x", "", "sim", (result(),)), tmp_path / "report.html")
    assert (tmp_path / "report.html").read_text("utf-8").startswith("<!doctype html>")


def test_sparse_heat_map_keeps_partners_adjacent() -> None:
    # There are thirty clusters of two peers, k and k + 30. The first peer of each also links to the
    # next cluster.
    pairs = [(k, k + 30, 50) for k in range(30)] + [(k, k + 1, 5) for k in range(29)]
    place = report._order_by_affinity(60, pairs)
    assert sorted(place) == list(range(60))
    assert all(abs(place[k] - place[k + 30]) == 1 for k in range(30))
    shown = page(result(peers=60, talked=tuple((a, b, (n, 0, 0, 0)) for a, b, n in pairs)))
    assert "neighbours side by side" in shown
    assert "neighbours side by side" not in page(result(peers=60))


def test_each_quarter_shows_its_own_exchanges() -> None:
    shown = report._plot_quarters(result(talked=((0, 1, (2, 0, 0, 1)), (1, 2, (0, 0, 0, 5)))))
    assert [part.count("<line") for part in shown.split("<div>")[1:]] == [1, 0, 0, 2]
    assert "6 s to 8 s" in shown


def test_short_run_shows_unchecked_convergence_note() -> None:
    assert "Not checked: whether the network converged" in page(result())
    assert "Not checked" not in page(result(verdicts={"settled": "holds"}))


def test_every_invariant_has_description() -> None:
    assert "so the network mean was preserved." in page(result())
    assert set(NAMES) <= set(INVARIANTS)


def test_heat_map_bins_are_even() -> None:
    assert report._compute_bins(100) == (2, 50)
    assert report._compute_bins(60) == (1, 60)
    assert report._compute_bins(301) == (6, 51)


def test_activity_is_binned_by_interval(monkeypatch: pytest.MonkeyPatch) -> None:
    drawn: list[Any] = []
    monkeypatch.setattr(charts, "render_heat_map", lambda fields, **_: drawn.append(fields) or "")
    steady = tuple((float(t), k, t, t * 1000, 0.5) for t in range(1, 9) for k in range(2))
    report._plot_activity(result(peers=2, samples=steady))
    assert drawn == [[[1.0] * 8] * 2]


@pytest.mark.parametrize(
    ("value", "says"), [(50.0, "50 s"), (120.0, "2 min"), (200.0, "3:20 min"), (7200.0, "2 h")]
)
def test_durations_are_formatted(value: float, says: str) -> None:
    assert report._format_seconds(value) == says


def test_curve_never_shows_a_later_score() -> None:
    samples = [(1.0, 0, 9, 900, 0.25), (2.0, 0, 14, 1400, 0.39)]
    assert report._scores_at([samples], 2, 8) == []
    assert report._scores_at([samples], 2, 10) == [0.25]
    assert report._scores_at([samples], 2, 14) == [0.39]


def test_score_over_time_leaves_out_peers_that_have_not_started() -> None:
    samples = ((1.0, 0, 1, 9, 0.8), (1.0, 1, 0, 0, None), (2.0, 0, 2, 9, 0.8), (2.0, 1, 0, 0, None))
    join = {"at": 1.5, "until": None, "kind": "join", "peers": [1], "value": None}
    mean, *_ = report._build_time_curves([result(peers=2, samples=samples, faults=(join,))])
    assert [point[:2] for point in mean.points] == [(1.0, 0.8), (2.0, 0.4)]


def test_expectation_named_like_an_invariant_does_not_hide_its_failure() -> None:
    cell = result(verdicts={"finite": "NaN"}, findings={"finite": "holds"})
    assert cell.faults_found == {"finite": "NaN"}

"""Tests for the confidence intervals, paired differences and formatting of the comparison table."""

from __future__ import annotations

import csv
import io

import msgspec
import pytest

from scenarios.reporting import result_comparison
from scenarios.reporting.results import HOLDS, CellResult, PeerScore, Results


def result(cell: str, seed: int, score: float, **baselines: float) -> CellResult:
    peers = (
        PeerScore("a", 10, 20, 3000, score + 0.01, 0.5),
        PeerScore("b", 10, 22, 3000, score - 0.01, 0.5),
    )
    return CellResult(
        cell,
        {"data.alpha": cell},
        seed,
        "sim",
        "accuracy",
        peers,
        baselines,
        {},
        {"once": HOLDS},
        {},
    )


def results(*cells: CellResult) -> Results:
    return Results("x", "", "sim", cells)


@pytest.mark.parametrize(
    ("degrees", "quantile"),
    [(1, 12.7062), (4, 2.7764), (10, 2.2281), (11, 2.20099), (30, 2.04227), (200, 1.97190)],
)
def test_t_quantile_matches_reference_values(degrees: int, quantile: float) -> None:
    assert result_comparison.t_quantile(degrees) == pytest.approx(quantile, abs=2e-4)


def test_interval_uses_students_t() -> None:
    found = result_comparison.estimate([1.0, 2.0, 3.0, 4.0, 5.0])
    assert found is not None
    assert found.mean == 3.0
    assert found.half == pytest.approx(1.9632, abs=1e-4)


def test_single_seed_has_no_interval() -> None:
    found = result_comparison.estimate([0.25])
    assert found is not None
    assert (found.half, found.is_significant, found.text(100)) == (None, False, "25.0")
    assert result_comparison.estimate([]) is None


def test_negative_zero_is_not_printed() -> None:
    assert result_comparison.Estimate(-0.0004, 0.0, 3).text(sign="+") == "+0.0 ± 0.0"


def test_pairing_detects_small_difference() -> None:
    scores = {1: 0.60, 2: 0.80, 3: 0.95}
    [line] = result_comparison.compare(
        {
            "run": results(
                *(
                    result("c", seed, score, alone=score - 0.1 - 0.001 * seed)
                    for seed, score in scores.items()
                )
            )
        }
    )
    assert line.score is not None
    assert line.score.half is not None
    assert line.score.half > 0.3
    gap = line.differences["alone"]
    assert gap.mean == pytest.approx(0.102)
    assert gap.is_significant


def test_only_shared_seeds_are_paired() -> None:
    first = results(*(result("c", seed, 0.5 + 0.1 * seed) for seed in (1, 2, 3)))
    second = results(*(result("c", seed, 0.6 + 0.1 * seed) for seed in (2, 3, 4)))
    lines = result_comparison.compare({"first": first, "second": second})
    assert "reference" not in lines[0].differences
    gap = lines[1].differences["reference"]
    assert (gap.count, gap.mean) == (2, pytest.approx(0.1))


def test_cells_are_compared_with_reference_cell() -> None:
    run = results(
        *(
            result(cell, seed, score)
            for cell, score in (("0.1", 0.7), ("1", 0.9))
            for seed in (1, 2)
        )
    )
    lines = result_comparison.compare({"run": run}, ("run", "0.1"))
    assert lines[1].differences["reference"].mean == pytest.approx(0.2)
    table = result_comparison.format_comparison(lines)
    assert table[0][-1] == "− reference"
    assert table[2][-1].startswith("+20.0")


def test_table_shows_worst_peer_and_significance() -> None:
    cells = [
        result("0.1", seed, 0.9 + 0.001 * seed, pooled=0.9 + 0.001 * seed, alone=0.5)
        for seed in (1, 2, 3)
    ]
    head, row = result_comparison.format_comparison(
        result_comparison.compare({"run": results(*cells)})
    )
    shown = dict(zip(head, row, strict=True))
    assert shown["cell"] == "alpha=0.1"
    assert shown["worst peer"].startswith("89.2")
    assert shown["− alone"].endswith("*")
    assert not shown["− pooled"].endswith("*")
    assert "− FedAvg" not in shown


def test_byzantine_scores_are_excluded() -> None:
    honest = result("c", 1, 0.9)
    liar = PeerScore("c", 10, 20, 3000, 0.0, 0.5, "noise")
    [line] = result_comparison.compare(
        {"run": results(msgspec.structs.replace(honest, peers=(*honest.peers, liar)))}
    )
    assert line.worst is not None
    assert line.worst.mean == pytest.approx(0.89)


def test_csv_lists_every_method_unscaled() -> None:
    cells = [result("0.1", seed, 0.9, pooled=0.95) for seed in (1, 2)]
    rows = list(
        csv.DictReader(
            io.StringIO(
                result_comparison.as_csv(result_comparison.compare({"run": results(*cells)}))
            )
        )
    )
    assert [row["method"] for row in rows] == ["gossip", "pooled"]
    assert float(rows[1]["mean"]) == 0.95
    assert float(rows[1]["difference"]) == pytest.approx(-0.05)

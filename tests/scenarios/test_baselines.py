"""Tests for the local, pooled, FedAvg and SCAFFOLD baselines."""

from __future__ import annotations

import numpy as np
import pytest
from sklearn.discriminant_analysis import LinearDiscriminantAnalysis

from scenarios.baselines import MAX_ROUNDS, compute_baselines, score_local_baselines, score_pooled_baseline
from scenarios.scenario import Cell, expand_cells, parse, partition_dataset


def cell(data: str = "", protocol: str = "", count: int = 8) -> Cell:
    [only] = expand_cells(parse(f"[data]\n{data}\n[peers]\ncount = {count}\n[protocol]\n{protocol}", "x"))
    return only


def test_pooled_baseline_matches_sklearn() -> None:
    dealt = partition_dataset(cell('source = "wine"'), 1)
    rows = dealt.dataset.train
    there = LinearDiscriminantAnalysis().fit(rows.X, rows.y).score(dealt.dataset.test.X, dealt.dataset.test.y)
    assert score_pooled_baseline(dealt) == pytest.approx(there, abs=1e-9)


def test_local_baseline_is_none_without_data() -> None:
    [only] = expand_cells(parse("[data]\nsource = 'wine'\n[peers]\ncount = 5\nrelays = 0.2", "x"))
    found = score_local_baselines(partition_dataset(only, 1))
    assert found[4] is None
    assert all(score is not None and 0.0 <= score <= 1.0 for score in found[:4])


@pytest.mark.slow
def test_server_baselines_overcome_label_skew() -> None:
    found = compute_baselines(cell("source = 'digits'\npartition = 'dirichlet'\nalpha = 0.1\nrows = 900", "model = 'logistic'"), 1, 30)
    assert found.scores["alone"] < 0.6 < 0.9 < found.scores["fedavg"]
    assert found.scores["scaffold"] > 0.9
    assert abs(found.scores["scaffold"] - found.scores["pooled"]) < 0.03


def test_server_curve_counts_rounds_and_bytes() -> None:
    found = compute_baselines(cell("source = 'wine'"), 1, 3.4)
    assert [point[0] for point in found.courses["fedavg"]] == [1, 2, 3]
    assert [point[1] for point in found.courses["fedavg"]] == [n * (13 + 1) * 3 * 4 for n in (1, 2, 3)]
    assert [point[1] for point in found.courses["scaffold"]] == [2 * n * (13 + 1) * 3 * 4 for n in (1, 2, 3)]


@pytest.mark.slow
def test_server_rounds_are_capped() -> None:
    found = compute_baselines(cell("source = 'iris'", count=2), 1, 1e6)
    assert len(found.courses["fedavg"]) == MAX_ROUNDS


def test_server_baseline_supports_regression() -> None:
    found = compute_baselines(cell("source = 'diabetes'\npartition = 'iid'", "model = 'ridge'", count=4), 1, 60)
    assert found.scores["scaffold"] == pytest.approx(found.scores["pooled"], abs=0.05)


def test_baselines_are_deterministic() -> None:
    one, two = (compute_baselines(cell("source = 'wine'", "model = 'logistic'"), 3, 5) for _ in range(2))
    assert one == two
    assert np.isfinite([p[2] for p in one.courses["scaffold"]]).all()

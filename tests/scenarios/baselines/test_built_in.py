"""Tests for the local, pooled, FedAvg and SCAFFOLD baselines."""

from __future__ import annotations

import numpy as np
import pytest
from sklearn.discriminant_analysis import LinearDiscriminantAnalysis

from peer.learning.local_statistics import compute_statistics
from peer.learning.models import learner_of
from peer.learning.training import gossip_sgd
from scenarios.baselines.built_in import (
    MAX_ROUNDS,
    compute_baselines,
    score_local_baselines,
    score_pooled_baseline,
)
from scenarios.baselines.server_baselines import schedule_cohorts
from scenarios.experiments.local_training import BuiltinTraining
from scenarios.scenario import Cell, build_world, derive_rng, expand_cells, parse, partition_dataset


def cell(data: str = "", protocol: str = "", count: int = 8) -> Cell:
    [only] = expand_cells(
        parse(f"[data]\n{data}\n[peers]\ncount = {count}\n[protocol]\n{protocol}", "x")
    )
    return only


def test_pooled_baseline_matches_sklearn() -> None:
    dealt = partition_dataset(cell('source = "wine"'), 1)
    rows = dealt.dataset.train
    there = (
        LinearDiscriminantAnalysis()
        .fit(rows.X, rows.y)
        .score(dealt.dataset.test.X, dealt.dataset.test.y)
    )
    assert score_pooled_baseline(dealt) == pytest.approx(there, abs=1e-9)


def test_local_baseline_is_none_without_data() -> None:
    [only] = expand_cells(parse("[data]\nsource = 'wine'\n[peers]\ncount = 5\nrelays = 0.2", "x"))
    found = score_local_baselines(partition_dataset(only, 1))
    assert found[4] is None
    assert all(score is not None and 0.0 <= score <= 1.0 for score in found[:4])


@pytest.mark.slow
def test_server_baselines_overcome_label_skew() -> None:
    found = compute_baselines(
        cell(
            "source = 'digits'\npartition = 'dirichlet'\nalpha = 0.1\nrows = 900",
            "model = 'logistic'",
        ),
        1,
        30,
    )
    assert found.scores["alone"] < 0.6 < 0.9 < found.scores["fedavg"]
    assert found.scores["scaffold"] > 0.9
    assert abs(found.scores["scaffold"] - found.scores["pooled"]) < 0.03


def test_server_curve_counts_rounds_and_bytes() -> None:
    found = compute_baselines(cell("source = 'wine'", "model = 'logistic'"), 1, 3.4)
    assert [point[0] for point in found.courses["fedavg"]] == [1, 2, 3]
    assert [point[1] for point in found.courses["fedavg"]] == [
        n * (13 + 1) * 3 * 4 for n in (1, 2, 3)
    ]
    assert [point[1] for point in found.courses["scaffold"]] == [
        2 * n * (13 + 1) * 3 * 4 for n in (1, 2, 3)
    ]


@pytest.mark.slow
def test_server_rounds_are_capped() -> None:
    found = compute_baselines(cell("source = 'iris'", "model = 'logistic'", count=2), 1, 1e6)
    assert len(found.courses["fedavg"]) == MAX_ROUNDS


@pytest.mark.slow
def test_server_baseline_supports_regression() -> None:
    found = compute_baselines(
        cell("source = 'diabetes'\npartition = 'iid'", "model = 'linear-sgd'", count=4), 1, 60
    )
    assert found.scores["scaffold"] == pytest.approx(found.scores["pooled"], abs=0.05)


def test_baselines_are_deterministic() -> None:
    one, two = (
        compute_baselines(cell("source = 'wine'", "model = 'logistic'"), 3, 5) for _ in range(2)
    )
    assert one == two
    assert np.isfinite([p[2] for p in one.courses["scaffold"]]).all()


def test_server_baselines_of_a_closed_form_model_equal_pooled() -> None:
    scores = compute_baselines(cell("source = 'wine'"), 1, 3).scores
    assert scores["fedavg"] == scores["scaffold"] == scores["pooled"]


@pytest.mark.parametrize(
    "model", ["logistic", "svm", "mlp-classifier", "linear-sgd", "poisson", "mlp-regressor"]
)
def test_clients_train_exactly_as_gossip_peers_do(model: str) -> None:
    source = "wine" if model in ("logistic", "svm", "mlp-classifier") else "diabetes"
    split = partition_dataset(cell(f"source = '{source}'", f"model = '{model}'", count=2), 1)
    task = split.dataset.task
    training = BuiltinTraining(task, split.dataset.train, 1)
    trained = training.train(training.initial, dict(enumerate(split.shares)), 5)
    statistics = compute_statistics(task, split.dataset.train)
    seed = int(derive_rng(1, "train/1/5").integers(2**62))
    initial = gossip_sgd.initial_weights(task)
    steps = learner_of(task).run_steps
    expected = gossip_sgd.train(
        task,
        split.shares[1],
        statistics,
        initial,
        gossip_sgd.zero_control_variate(task),
        seed,
        4,
        steps,
    )
    for name, values in training.layout.split(trained[1]).items():
        np.testing.assert_allclose(values, expected[name], atol=1e-9)


def test_server_rounds_include_only_available_peers() -> None:
    faults = "[[fault]]\nkind = 'stop'\nat_s = 30\npeers = [0]\n[[fault]]\nkind = 'join'\nat_s = 30\npeers = [1]"
    world = build_world(cell("source = 'wine'", faults, count=2), 1)
    assert [list(cohort) for cohort in schedule_cohorts(world, 2, 60)] == [[0], [0], [1], [1]]

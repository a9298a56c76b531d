"""Tests that averaged evaluation statistics give the network-wide metrics."""

from __future__ import annotations

import json
from collections.abc import Callable

import numpy as np
import pytest
from sklearn.datasets import load_diabetes, load_iris
from sklearn.metrics import confusion_matrix, r2_score, recall_score

from peer.learning.encoded_dataset import Rows
from peer.learning.evaluation import (
    BINS,
    MAX_CONFUSION_CLASSES,
    compute_evaluation,
    score_bin,
    shapes,
    summarize_evaluation,
)
from peer.learning.fitted_models import Model
from peer.learning.local_statistics import compute_statistics
from peer.learning.models import fit
from peer.learning.stats.sufficient_statistics import Floats
from protocol.cards.tasks import Task

Flowers = tuple[Task, Rows, Model]


def partition_rows(rows: Rows, parts: int) -> list[Rows]:
    order = np.random.default_rng(3).permutation(len(rows))
    return [rows.take(np.sort(held)) for held in np.array_split(order, parts)]


def average_statistics(task: Task, model: Model, shares: list[Rows]) -> dict[str, Floats]:
    """Average the evaluation statistics of several devices, with the first as the epoch's
    starter.
    """
    each = [compute_evaluation(task, model, rows) for rows in shares]
    each[0]["starter"] = np.array(1.0)
    return {name: np.mean([own[name] for own in each], axis=0) for name in each[0]}


@pytest.fixture
def flowers(make_task: Callable[..., Task]) -> tuple[Task, Rows, Model]:
    X, y = load_iris(return_X_y=True)
    task = make_task(("a", "b", "c", "d"), "kind", ("setosa", "versicolor", "virginica"))
    rows = Rows(X, y.astype(np.int64))
    return (
        task,
        rows,
        fit(
            task,
            {**compute_statistics(task, rows.take(np.arange(0, 150, 3))), "starter": np.array(1.0)},
        ),
    )


def test_federated_metrics_match_pooled_metrics(flowers: Flowers) -> None:
    task, rows, model = flowers
    found = summarize_evaluation(task, average_statistics(task, model, partition_rows(rows, 7)))
    assert found is not None
    predicted = model.predict(rows.X)
    assert found.score == pytest.approx((predicted == rows.y).mean())
    assert list(found.recall.values()) == pytest.approx(
        recall_score(rows.y, predicted, average=None)
    )
    assert np.array(found.confusion) == pytest.approx(confusion_matrix(rows.y, predicted) / 150)
    assert (found.rows, found.devices) == (pytest.approx(150), pytest.approx(7))
    json.dumps(found.to_dict())


def test_regression_score_is_pooled_r2(make_task: Callable[..., Task]) -> None:
    X, y = load_diabetes(return_X_y=True)
    task = make_task([f"x{k}" for k in range(10)], "progress", model="ridge")
    rows = Rows(X, y)
    model = fit(task, {**compute_statistics(task, rows), "starter": np.array(1.0)})
    found = summarize_evaluation(task, average_statistics(task, model, partition_rows(rows, 5)))
    assert found is not None
    assert found.score == pytest.approx(r2_score(y, model.predict(X)))


def test_worst_score_and_spread_are_accurate_to_one_bin(flowers: Flowers) -> None:
    task, rows, model = flowers
    shares = partition_rows(rows, 9)
    scores = np.array([model.score(held) for held in shares])
    found = summarize_evaluation(task, average_statistics(task, model, shares))
    assert found is not None
    assert 0.0 <= scores.min() - found.worst <= 1.0 / BINS + 1e-9
    assert found.spread == pytest.approx(scores.std(), abs=1.0 / BINS)
    is_right = np.flatnonzero(model.predict(rows.X) == rows.y)
    perfect = summarize_evaluation(
        task, average_statistics(task, model, partition_rows(rows.take(is_right), 9))
    )
    assert perfect is not None
    assert perfect.worst == 1.0, "where no row was mistaken, no device did worse than all"


def test_calibration_compares_confidence_with_accuracy(flowers: Flowers) -> None:
    task, rows, model = flowers
    found = summarize_evaluation(task, average_statistics(task, model, partition_rows(rows, 4)))
    assert found is not None
    tenths = found.calibration.tenths
    assert sum(t.share for t in tenths) == pytest.approx(1.0)
    assert sum(t.share * t.true for t in tenths) == pytest.approx(found.score)
    by_hand = sum(t.share * abs(t.said - t.true) for t in tenths)
    assert found.calibration.error == pytest.approx(by_hand)


def test_score_respects_sample_weights(flowers: Flowers) -> None:
    task, rows, model = flowers
    wrong = np.flatnonzero(model.predict(rows.X) != rows.y)
    assert len(wrong) > 0
    weight = np.ones(150)
    weight[wrong[0]] = 51.0
    found = summarize_evaluation(
        task, average_statistics(task, model, [Rows(rows.X, rows.y, (), weight)])
    )
    assert found is not None
    assert found.score == pytest.approx((150 - len(wrong)) / 200)


def test_confusion_matrix_is_limited_and_score_bins_are_clamped(
    make_task: Callable[..., Task],
) -> None:
    assert "confusion" in shapes(make_task(classes=[f"c{k}" for k in range(MAX_CONFUSION_CLASSES)]))
    assert "confusion" not in shapes(
        make_task(classes=[f"c{k}" for k in range(MAX_CONFUSION_CLASSES + 1)])
    )
    assert [score_bin(s) for s in (-4.0, float("nan"), 0.0, 0.999, 1.0)] == [
        0,
        0,
        0,
        BINS - 1,
        BINS - 1,
    ]


def test_empty_statistics_have_no_summary(flowers: Flowers) -> None:
    task, _, _ = flowers
    assert (
        summarize_evaluation(task, {name: np.zeros(shape) for name, shape in shapes(task).items()})
        is None
    )

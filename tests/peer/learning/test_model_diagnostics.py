"""Tests of model diagnostics on data with known answers."""

from __future__ import annotations

from collections.abc import Callable

import numpy as np
import pytest

from peer.learning import model_diagnostics
from peer.learning.encoded_dataset import Rows
from peer.learning.fitted_models import Linear, Regression
from peer.learning.model_diagnostics import compute_error_metrics, compute_importance
from peer.learning.score_fields import Detail
from protocol.cards.tasks import Column, Task


def regression(task: Task, *coef: float) -> Regression:
    return Regression(task, np.zeros(len(coef)), {}, np.array(coef), np.array(0.0))


def test_error_is_median_absolute_error(make_task: Callable[..., Task]) -> None:
    model = regression(make_task(("outside",), "gas", model="ridge"), 2.0)
    # The errors are 0.5, 1 and 10.
    rows = Rows(np.array([[1.0], [2.0], [3.0]]), np.array([2.5, 3.0, 16.0]))
    assert compute_error_metrics(model, rows) == Detail(error=1.0, recall=None)


def test_recall_is_per_class_and_none_for_absent_class(make_task: Callable[..., Task]) -> None:
    task = make_task(("temp",), "fault", ("no", "yes", "maybe"))
    # The model predicts "yes" above 0, "no" below 0, and never "maybe".
    model = Linear(
        task,
        np.zeros(1),
        {},
        np.array([True, True, False]),
        np.array([[-1.0], [1.0], [0.0]]),
        np.zeros(3),
    )
    rows = Rows(
        np.array([[-1.0], [-2.0], [-3.0], [4.0], [5.0], [-6.0]]), np.array([0, 0, 0, 0, 1, 1])
    )
    assert compute_error_metrics(model, rows) == Detail(
        error=None, recall={"no": 0.75, "yes": 0.5, "maybe": None}
    )


def test_batched_importance_equals_that_of_single_columns(
    make_task: Callable[..., Task], monkeypatch: pytest.MonkeyPatch
) -> None:
    task = make_task(("a", "b", "unused"), "fault", ("no", "yes"))
    model = Linear(
        task,
        np.zeros(3),
        {},
        np.array([True, True]),
        np.array([[0.0, 0.0, 0.0], [2.0, 1.0, 0.0]]),
        np.zeros(2),
    )
    X = np.random.default_rng(0).normal(size=(40, 3))
    rows = Rows(X, (2 * X[:, 0] + X[:, 1] > 0).astype(int))
    batched = compute_importance(model, rows)
    monkeypatch.setattr(model_diagnostics, "MAX_ROWS", 40)
    assert batched == pytest.approx(compute_importance(model, rows))
    assert batched["a"] > batched["b"] > batched["unused"] == 0.0


def test_too_few_rows_give_no_diagnostics(make_task: Callable[..., Task]) -> None:
    model = regression(make_task(("outside",), "gas", model="ridge"), 2.0)
    assert compute_error_metrics(model, Rows(np.empty((0, 1)), np.empty(0))) == Detail(
        error=None, recall=None
    )
    assert compute_importance(model, Rows(np.ones((1, 1)), np.ones(1))) is None


def test_importance_is_proportional_to_permutation_loss(make_task: Callable[..., Task]) -> None:
    """For independent unit-variance columns, permutation adds 2 coef² to the squared error, giving
    the ratio 9 : 16 : 0.
    """
    X = np.random.default_rng(5).normal(size=(500, 3))
    found = compute_importance(
        regression(make_task(("a", "b", "c"), "y", model="ridge"), 3.0, 4.0, 0.0),
        Rows(X, X @ [3.0, 4.0, 0.0]),
    )
    assert found == {
        "a": pytest.approx(9 / 25, abs=0.04),
        "b": pytest.approx(16 / 25, abs=0.04),
        "c": 0.0,
    }


def test_derived_features_are_grouped_by_source_column(make_task: Callable[..., Task]) -> None:
    ada = Column("town: ada", False, source="town", texts=("ada",))
    task = make_task(
        ("noise", ada, Column("town: other", False, source="town", texts=("ada",), is_other=True))
    )
    is_ada = np.arange(100) % 2.0
    X = np.column_stack([np.linspace(0, 1, 100), is_ada, 1 - is_ada])
    coef = np.array([[0.0, -5.0, 5.0], [0.0, 5.0, -5.0]])
    model = Linear(task, np.zeros(3), {}, np.array([True, True]), coef, np.zeros(2))
    assert compute_importance(model, Rows(X, is_ada.astype(np.int64))) == {
        "noise": 0.0,
        "town": 1.0,
    }


def test_constant_model_has_no_importance(make_task: Callable[..., Task]) -> None:
    model = regression(make_task(("a",), "y", model="ridge"), 0.0)
    assert compute_importance(model, Rows(np.arange(9.0)[:, None], np.arange(9.0))) is None


def test_exhausted_time_budget_gives_no_importance(
    make_task: Callable[..., Task], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(model_diagnostics, "LIMIT_S", -1.0)
    X = np.arange(9.0)[:, None]
    assert (
        compute_importance(regression(make_task(("a",), "y", model="ridge"), 1.0), Rows(X, X[:, 0]))
        is None
    )

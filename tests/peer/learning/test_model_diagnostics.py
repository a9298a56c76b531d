"""Tests of model diagnostics on data with known answers."""

from __future__ import annotations

from collections.abc import Callable

import numpy as np

from peer.learning.encoded_dataset import Rows
from peer.learning.fitted_models import Linear, Regression
from peer.learning.model_diagnostics import compute_error_metrics
from peer.learning.score_fields import Detail
from protocol.cards.tasks import Task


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


def test_too_few_rows_give_no_diagnostics(make_task: Callable[..., Task]) -> None:
    model = regression(make_task(("outside",), "gas", model="ridge"), 2.0)
    assert compute_error_metrics(model, Rows(np.empty((0, 1)), np.empty(0))) == Detail(
        error=None, recall=None
    )

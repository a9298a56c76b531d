"""Tests that statistics fit the fixed-point headroom of secure aggregation and yield the same
models as without it.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from peer.learning.encoded_dataset import Rows
from peer.learning.evaluation import compute_evaluation, summarize_evaluation
from peer.learning.export.formats import load, serialize_model
from peer.learning.fitted_models import Model
from peer.learning.local_statistics import StateRefused, compute_statistics, secagg_layout, validate
from peer.learning.models import fit, learner_of
from peer.learning.secagg.lbfgs import local_loss_and_gradient
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Settings, Target, Task, Thresholds
from protocol.model_registry import TABLE_KINDS
from protocol.secagg.masking import MAX_ROW_CONTRIBUTION
from tests.feature_arrays import read_to_predict

pytestmark = pytest.mark.slow_file

SECAGG_MODELS = [
    name for name, kind in TABLE_KINDS.items() if kind.is_summed and not kind.is_boosted
]

COLUMNS = (
    Column("temp", True, "°C", -20.0, 50.0),
    Column("rpm", False, None, 0.0, 5000.0),
    Column("ward: ICU", False, source="ward", texts=("ICU",)),
    Column("ward: other", False, source="ward", texts=("ICU", "Surgery"), is_other=True),
    Column("when: years", True, source="when", part="years"),
    Column("when: day-sin", True, source="when", part="day-sin"),
)
RANGE = (0.0, 200_000.0)


def make_task_pair(model: str, **settings: Any) -> tuple[Task, Task]:
    """Build the same task with and without secure aggregation."""
    kind, columns = TABLE_KINDS[model], COLUMNS
    if settings.get("strategy", "mean") != "mean" or not kind.has_negatives:
        columns = (replace(COLUMNS[0], low=0.0), COLUMNS[1])
    columns = tuple(replace(c, is_gappy=c.is_gappy and kind.has_gaps) for c in columns)
    goal = Target(
        "goal" if kind.has_target else "", ("no", "yes") if kind.does == "classifies" else ()
    )
    options: dict[str, Any] = {
        "settings": Settings(**settings) if settings else None,
        "is_evaluated": kind.has_target or None,
    }
    ranged = replace(goal, low=RANGE[0], high=RANGE[1]) if kind.does == "estimates" else goal
    private = draft_task(
        columns, ranged, model, None, privacy="sums", thresholds=Thresholds(1, 3), **options
    )
    return private, draft_task(columns, goal, model, None, **options)


def generate_rows(task: Task, count: int = 100) -> Rows:
    """Generate rows that include both ends of every range."""
    random = np.random.default_rng(5)
    ends = {"when: years": (-64.0, 64.0), "when: day-sin": (-1.0, 1.0)}
    columns = []
    for column in task.columns:
        low, high = ends.get(column.name, (column.low, column.high))
        values = (
            random.integers(0, 2, count).astype(float)
            if column.texts
            else random.uniform(low or 0.0, high or 1.0, count)
        )
        values[:2] = (0.0, 1.0) if column.texts else (low, high)
        values[2:][random.random(count - 2) < 0.1 * column.is_gappy] = np.nan
        columns.append(values)
    X = np.column_stack(columns)
    if task.does == "estimates":
        y = np.clip(
            np.nan_to_num(X) @ np.arange(1.0, X.shape[1] + 1.0) * 9.0
            + random.normal(80_000.0, 9000.0, count),
            *RANGE,
        )
        y[:2] = RANGE
        return Rows(X, y)
    return Rows(
        X,
        (X[:, 1] + random.normal(0.0, 900.0, count) > 2500.0).astype(np.int64)
        if task.is_classification
        else np.zeros(count),
    )


def fit_model(task: Task, rows: Rows) -> Model:
    """Fit a model on the rows, using random weights for gradient-trained families."""
    random, statistics = (
        np.random.default_rng(6),
        compute_statistics(task, rows) | {"starter": np.array(1.0)},
    )
    if not TABLE_KINDS[task.model].is_trained:
        return fit(task, statistics)
    return fit(
        task,
        statistics,
        {name: random.normal(size=shape) for name, shape in learner_of(task).shapes(task).items()},
    )


KINDS_TRIED = [(name, {}) for name in SECAGG_MODELS] + [
    ("imputation", {"strategy": "median"}),
    ("imputation", {"strategy": "most-frequent"}),
]


@pytest.mark.parametrize(("model", "settings"), KINDS_TRIED)
def test_per_row_statistics_fit_fixed_point_headroom(model: str, settings: dict[str, Any]) -> None:
    task, _ = make_task_pair(model, **settings)
    rows = generate_rows(task)
    found = fit_model(task, rows)
    most = 0.0
    for k in range(len(rows)):
        row = rows.take(np.array([k]))
        own = compute_statistics(task, row)
        validate(task, "statistics", own)
        most = max(
            most,
            *(
                float(np.abs(own[spec.name]).max())
                for spec in secagg_layout(task, "statistics").tensors
            ),
        )
        if task.has_target:
            scores = compute_evaluation(task, found, row)
            validate(task, "evaluation", scores)
            assert (
                max(float(np.abs(a).max()) for a in scores.values())
                <= MAX_ROW_CONTRIBUTION["evaluation"]
            )
    assert 1.0 <= most <= MAX_ROW_CONTRIBUTION["statistics"]


@pytest.mark.parametrize(("model", "settings"), KINDS_TRIED)
def test_model_is_unchanged_by_secagg(model: str, settings: dict[str, Any]) -> None:
    private, open_one = make_task_pair(model, **settings)
    rows = generate_rows(private)
    mine, theirs = (fit_model(task, rows) for task in (private, open_one))
    np.testing.assert_allclose(mine.predict(rows.X), theirs.predict(rows.X), rtol=1e-9, atol=1e-9)
    for name, array in theirs.arrays().items():
        np.testing.assert_allclose(mine.arrays()[name], array, rtol=1e-7, atol=1e-9, err_msg=name)


@pytest.mark.parametrize("model", [name for name in SECAGG_MODELS if TABLE_KINDS[name].is_trained])
def test_gradient_is_unchanged_by_secagg(model: str) -> None:
    found = []
    for task in make_task_pair(model):
        rows = generate_rows(task)
        found.append(
            local_loss_and_gradient(
                task, rows, compute_statistics(task, rows), learner_of(task).initial(task)
            )
        )
    for name, array in found[1].items():
        np.testing.assert_allclose(found[0][name], array, rtol=1e-9, atol=1e-9, err_msg=name)


@pytest.mark.parametrize("model", ["ridge", "lda"])
def test_federated_score_is_unchanged_by_secagg(model: str) -> None:
    scores = []
    for task in make_task_pair(model):
        rows = generate_rows(task)
        found = fit_model(task, rows)
        metrics = summarize_evaluation(
            task, compute_evaluation(task, found, rows) | {"starter": np.array(1.0)}
        )
        assert metrics is not None
        scores.append((metrics.score, metrics.worst))
        assert metrics.score == pytest.approx(found.score(rows), abs=1e-9)
    assert scores[0] == pytest.approx(scores[1], abs=1e-9)


def test_squared_error_is_clipped_to_target_range() -> None:
    task, _ = make_task_pair("ridge")
    rows = generate_rows(task)
    found = fit_model(task, rows)
    far = rows.take(np.array([5]))
    far.y[0] = 1e9
    assert float(compute_evaluation(task, found, far)["left"]) == MAX_ROW_CONTRIBUTION["evaluation"]


def test_exported_model_accepts_out_of_range_values(tmp_path: Path) -> None:
    task, _ = make_task_pair("ridge")
    rows = generate_rows(task)
    found = fit_model(task, rows)
    (tmp_path / "model.safetensors").write_bytes(
        serialize_model(found, "safetensors", found.describe())
    )
    again = load(tmp_path / "model.safetensors")
    assert (again.task.columns, again.task.target, again.task.has_private_sums) == (
        task.columns,
        task.target,
        True,
    )
    (tmp_path / "rows.csv").write_text("temp,rpm,ward,when\n900,20,ICU,2026-01-05\n")
    X, _ = read_to_predict(again.task, str(tmp_path / "rows.csv"), {})
    assert X[0, :3].tolist() == [900.0, 20.0, 1.0]


def test_out_of_bounds_aggregate_is_rejected() -> None:
    task, _ = make_task_pair("ridge")
    good = compute_statistics(task, generate_rows(task))
    validate(task, "statistics", good)
    bad = good["sums"].copy()
    bad[-1] = 1e14
    with pytest.raises(StateRefused, match="sums beyond"):
        validate(task, "statistics", good | {"sums": bad})

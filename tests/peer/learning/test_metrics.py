"""Tests of the metrics against scikit-learn, and of the intervals and verdicts built on them."""

import numpy as np
import pytest
from sklearn import metrics as reference
from sklearn.calibration import calibration_curve

from peer.learning.encoded_dataset import Rows
from peer.learning.fitted_models import Linear, Regression
from peer.learning.metrics import (
    Predictions,
    compute_diagnostics,
    compute_metrics,
    compute_weighted_metrics,
)
from peer.learning.model_comparison import Comparison
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target

TASK = draft_task(
    (Column("a", False), Column("b", False)), Target("y", ("no", "yes")), "logistic", 0.0
)


def draw_predictions(k):
    """Return predictions with many tied probabilities, and sample weights that include zeros."""
    rng = np.random.default_rng(k)
    truth = rng.integers(k, size=300)
    scores = rng.integers(1, 6, size=(300, k)) + np.eye(k)[truth]
    return Predictions(
        truth, scores.argmax(axis=1), scores / scores.sum(axis=1, keepdims=True)
    ), rng.poisson(1.0, 300) * 1.0


def build_classifier(a, b):
    return Linear(
        TASK, np.zeros(2), {}, np.ones(2, dtype=bool), np.array([[0.0, 0.0], [a, b]]), np.zeros(2)
    )


def draw_rows(seed, n):
    rng = np.random.default_rng(seed)
    X = rng.normal(size=(n, 2))
    return Rows(X, (X.sum(axis=1) + rng.logistic(size=n) > 0).astype(np.int64))


@pytest.mark.parametrize(("k", "positive"), [(2, 0), (2, 1), (4, 0)])
def test_classification_metrics_equal_sklearn(k, positive):
    p, weight = draw_predictions(k)
    ranked = (
        (p.truth == positive, p.probabilities[:, positive])
        if k == 2
        else (np.eye(k)[p.truth], p.probabilities)
    )
    expected = {
        "auc": reference.roc_auc_score(*ranked, sample_weight=weight),
        "average_precision": reference.average_precision_score(*ranked, sample_weight=weight),
        "accuracy": reference.accuracy_score(p.truth, p.predicted, sample_weight=weight),
        "balanced_accuracy": reference.balanced_accuracy_score(
            p.truth, p.predicted, sample_weight=weight
        ),
        "log_loss": reference.log_loss(p.truth, p.probabilities, sample_weight=weight),
    }
    if k == 2:
        expected["recall"] = reference.recall_score(
            p.truth, p.predicted, pos_label=positive, sample_weight=weight
        )
        expected["precision"] = reference.precision_score(
            p.truth, p.predicted, pos_label=positive, sample_weight=weight
        )
    assert {
        name: v[0] for name, v in compute_weighted_metrics(p, weight[None], positive).items()
    } == pytest.approx(expected, abs=1e-12)


def test_regression_metrics_equal_sklearn():
    pair = 1e9 + np.random.default_rng(0).normal(size=(2, 50)).cumsum(axis=0)
    functions = {
        "r2": reference.r2_score,
        "rmse": reference.root_mean_squared_error,
        "mae": reference.mean_absolute_error,
    }
    assert compute_metrics(Predictions(*pair)) == pytest.approx(
        {name: function(*pair) for name, function in functions.items()}
    )


def test_plot_data_equals_sklearn():
    p, _ = draw_predictions(2)
    diagnostics, scores = compute_diagnostics(p), p.probabilities[:, 1]
    assert diagnostics["confusion"] == reference.confusion_matrix(p.truth, p.predicted).tolist()
    assert np.allclose(
        np.transpose(diagnostics["roc"]),
        reference.roc_curve(p.truth, scores, drop_intermediate=False)[:2],
    )
    assert np.allclose(
        np.transpose(diagnostics["calibration"])[1::-1],
        calibration_curve(p.truth, scores, n_bins=10),
    )


@pytest.mark.slow
def test_equal_models_rarely_get_a_verdict_and_intervals_cover():
    models = {"a": build_classifier(1, 0), "b": build_classifier(0, 1)}
    truth = compute_metrics(Predictions.from_model(models["a"], draw_rows(1000, 50_000)))["auc"]
    comparisons = [Comparison(models, draw_rows(0, 50), draw_rows(seed, 100)) for seed in range(80)]
    assert sum(each.judge("a", "b") != "unclear" for each in comparisons) <= 8
    assert sum(each.judge("a", "baseline") == "better" for each in comparisons) >= 70
    assert (
        sum(
            auc["low"] <= truth <= auc["high"]
            for auc in (each.describe("a")["auc"] for each in comparisons)
        )
        >= 70
    )


@pytest.mark.parametrize(("extreme", "verdict"), [(500.0, "worse"), (4.0, "unclear")])
def test_one_absurd_prediction_decides_a_regression(extreme, verdict):
    task = draft_task(TASK.columns, Target("y", ()), "ridge", 0.0)
    rng = np.random.default_rng(0)
    X = np.column_stack([rng.normal(size=13), np.zeros(13)])
    X[0, 1] = extreme
    rows = Rows(X, 3.0 * X[:, 0] + rng.normal(size=13))
    models = {
        name: Regression(task, np.zeros(2), {}, np.array([3.0, slope]), np.array(0.0))
        for name, slope in (("wild", 1.0), ("tame", 0.0))
    }
    assert Comparison(models, rows, rows).judge("wild", "tame") == verdict


def test_repeated_rows_of_a_group_do_not_narrow_the_interval():
    def measure_width(rows, groups=None):
        auc = Comparison({"a": build_classifier(1, 0)}, rows, rows, groups).describe("a")["auc"]
        return auc["high"] - auc["low"]

    rows, groups = draw_rows(0, 60), np.repeat(np.arange(60), 100)
    assert measure_width(rows.take(groups), groups) == pytest.approx(measure_width(rows), rel=0.3)
    assert measure_width(rows.take(groups)) == pytest.approx(measure_width(rows) / 10, rel=0.3)


@pytest.mark.parametrize("n", [1, 20])
def test_auc_of_a_single_class_is_undefined(n):
    comparison = Comparison(
        {"a": build_classifier(1, 0)},
        draw_rows(0, 50),
        Rows(np.ones((n, 2)), np.zeros(n, dtype=np.int64)),
    )
    assert (comparison.metric, comparison.describe("a")["auc"]) == (
        "accuracy",
        {"value": None, "low": None, "high": None},
    )


@pytest.mark.parametrize(
    ("counts", "metric"),
    [((460, 30, 10), "auc"), ((200, 200, 100), "accuracy"), ((460, 38, 2), "accuracy")],
)
def test_several_classes_are_compared_by_auc_if_one_dominates(counts, metric):
    task = draft_task(
        tuple(Column(name, False) for name in "abc"), Target("y", ("a", "b", "c")), "logistic", 0.0
    )
    y = np.repeat(np.arange(3), counts)
    rows = Rows(np.eye(3)[y] + np.random.default_rng(0).normal(0.0, 0.5, (len(y), 3)), y)
    # The model ranks the rows well, but always predicts the first class.
    model = Linear(
        task, np.zeros(3), {}, np.ones(3, dtype=bool), np.eye(3), np.array([9.0, 0.0, 0.0])
    )
    comparison = Comparison({"model": model}, rows, rows)
    assert (comparison.metric, comparison.judge("model", "baseline")) == (
        metric,
        "better" if metric == "auc" else "unclear",
    )


@pytest.mark.parametrize(
    ("n_rows", "n_errors", "can_lose"),
    [(30, 0, False), (30, 1, False), (30, 12, True), (6, 6, False)],
)
def test_model_can_be_beaten_only_if_a_perfect_one_could_win(n_rows, n_errors, can_lose):
    task = draft_task(
        tuple(Column(name, False) for name in "abcdef"),
        Target("y", ("a", "b", "c")),
        "logistic",
        0.0,
    )
    y = np.arange(n_rows) % 3
    noisy_labels = y.copy()
    noisy_labels[:n_errors] = (y[:n_errors] + 1) % 3
    rows = Rows(np.hstack([np.eye(3)[y], np.eye(3)[noisy_labels]]), y)

    def read_columns(first):
        return Linear(
            task, np.zeros(6), {}, np.ones(3, dtype=bool), np.eye(3, 6, first), np.zeros(3)
        )

    comparison = Comparison({"perfect": read_columns(0), "noisy": read_columns(3)}, rows, rows)
    assert comparison.can_be_beaten("noisy") == can_lose
    assert (comparison.judge("perfect", "noisy") == "better") == can_lose


@pytest.mark.parametrize(
    ("n_rows", "n_events", "expected"),
    [(40, 2, (3, "yes", 300)), (6, 0, (2, None, 10)), (40, 5, None)],
)
def test_shortage_estimates_the_rows_that_a_comparison_needs(n_rows, n_events, expected):
    """A fifth of the rows is held out, and both parts have the same share of events."""
    test = Rows(np.zeros((n_rows, 2)), (np.arange(n_rows) < n_events).astype(np.int64))
    train = test.take(np.tile(np.arange(n_rows), 4))
    found = Comparison({"a": build_classifier(1, 0)}, train, test).estimate_shortage(train, test)
    assert expected == (found and (found.test_rows, found.label, found.rows))

"""Each condition of the rule for a hold, from both sides."""

from types import SimpleNamespace

import numpy as np
import pytest

from peer.core.jobs import VersionQuery
from peer.learning.encoded_dataset import Rows
from peer.learning.fitted_models import Linear
from peer.worker.dataset_split import DatasetSplit
from peer.worker.version_comparison import VersionComparison
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target


def make_classifier(n_wrong):
    """Return a model that is wrong on the first `n_wrong` rows. The feature is a row's number."""
    task = SimpleNamespace(is_classification=True)
    return SimpleNamespace(task=task, predict=lambda X: (X[:, 0] % 2 == 1) ^ (X[:, 0] < n_wrong))


def judge(n_rows, kept, newest, local, **query):
    rows = Rows(np.arange(n_rows, dtype=float)[:, None], np.arange(n_rows) % 2)
    comparison = VersionComparison(DatasetSplit(rows, rows, rows), lambda _: make_classifier(local))
    models = {version: make_classifier(n_wrong) for version, n_wrong in enumerate(kept, 1)}
    return comparison.judge(make_classifier(newest), models, VersionQuery(tuple(models), **query))


@pytest.mark.parametrize(
    ("n_rows", "newest", "local", "is_worse"),
    [
        (1000, 60, 20, True),
        (1000, 45, 20, False),  # The loss is under five points.
        (30, 4, 1, True),
        (30, 3, 1, False),  # It is under two standard errors.
        (1000, 60, 70, False),  # The local model is worse still.
    ],
)
def test_hold_needs_all_three_conditions(n_rows, newest, local, is_worse):
    assert judge(n_rows, [0], newest, local).is_worse == is_worse


def test_gradual_damage_is_measured_against_the_best_version_that_counts():
    verdict = judge(1000, [0, 0, 30, 60], 90, 20)
    assert (verdict.best, verdict.is_worse) == (2, True)
    verdict = judge(1000, [0, 0, 30, 60], 90, 20, first_rival=4)
    assert (verdict.best, verdict.is_worse) == (4, False)


def make_leak_detector(n_alarms, *, knows_leaks=True):
    """Return a model that calls the first `n_alarms` rows leaks. The feature is a row's number."""
    task = draft_task((Column("row", False),), Target("state", ("ok", "leak")), "lda")
    coef = np.array([[0.0], [-1.0]])
    intercept = np.array([0.0, n_alarms - 0.5])
    return Linear(task, np.zeros(1), {}, np.array([True, knows_leaks]), coef, intercept)


@pytest.mark.parametrize(
    ("n_alarms", "kept_knows_leaks", "is_worse"),
    [
        (200, [False], False),
        (300, [False], True),
        (80, [True], True),
        (80, [True, False], True),
    ],
)
def test_new_class_is_excused_up_to_a_fifth_of_the_rows(n_alarms, kept_knows_leaks, is_worse):
    rows = Rows(np.arange(1000.0)[:, None], np.zeros(1000, dtype=np.int64))
    comparison = VersionComparison(DatasetSplit(rows, rows, rows), lambda _: make_leak_detector(0))
    kept = {
        k: make_leak_detector(0, knows_leaks=each) for k, each in enumerate(kept_knows_leaks, 1)
    }
    verdict = comparison.judge(make_leak_detector(n_alarms), kept, VersionQuery(tuple(kept)))
    assert verdict.is_worse == is_worse
    assert verdict.newest_score == pytest.approx(1 - n_alarms / 1000)


def test_confirmed_hold_does_not_end_merely_above_the_local_model():
    assert judge(1000, [0], 60, 70, is_confirmed=True).is_worse


@pytest.mark.parametrize(
    ("n_rows", "loss", "local_loss", "is_worse"),
    [
        (100, 0.08, 0.01, True),
        (100, 0.04, 0.01, False),
        (100, 0.08, 0.5, False),
        (100, 0.12, 0.5, True),
        (30, 0.12, 0.5, False),
    ],
)
def test_regression_with_a_large_loss_needs_no_better_local_model(
    n_rows, loss, local_loss, is_worse
):
    def make_regression(squared_error):
        task = SimpleNamespace(is_classification=False)
        return SimpleNamespace(task=task, predict=lambda X: X[:, 0] + squared_error**0.5)

    y = np.resize([-1.0, 1.0], n_rows)
    rows = Rows(y[:, None], y)
    local = make_regression(local_loss)
    comparison = VersionComparison(DatasetSplit(rows, rows, rows), lambda _: local)
    verdict = comparison.judge(make_regression(loss), {1: make_regression(0)}, VersionQuery((1,)))
    assert verdict.is_worse == is_worse
    assert verdict.newest_score == pytest.approx(1.0 - loss)

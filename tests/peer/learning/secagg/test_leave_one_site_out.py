"""Leave-one-site-out validation by secure sums, against scikit-learn on the pooled rows."""

import numpy as np
import pytest
from sklearn.discriminant_analysis import LinearDiscriminantAnalysis
from sklearn.metrics import brier_score_loss, roc_auc_score

from peer.analytics.validation_report import format_table, read_report
from peer.core.tasks.reporting.consent_text import describe_disclosure
from peer.learning.encoded_dataset import Rows
from peer.learning.local_statistics import compute_statistics, validate
from peer.learning.models.base import CohortInfo
from peer.learning.secagg import leave_one_site_out
from peer.learning.secagg.multi_step_algorithm import run_locally
from peer.learning.secagg.training import run_training_job
from peer.learning.secagg.training_plan import TrainingPlan
from peer.worker.jobs import select_prefixed
from protocol.cards.task_drafts import replace_task
from protocol.cards.task_revisions import is_covered_by_consent
from protocol.cards.tasks import Thresholds
from protocol.wire import OutOfBounds

NAMES = {bytes([200 + k]) * 32: name for k, name in enumerate("abcd")}


def make_sites(count, offset=0.0):
    """Return the rows of several sites. The last has a higher risk than its features explain."""
    rng = np.random.default_rng(0)
    sites = []
    for k in range(count):
        X = rng.normal(k / 4, 1.0, size=(200, 2))
        logits = X @ [1.0, -0.5] + 1.5 * (k == count - 1) + offset
        sites.append(Rows(X, (logits + rng.logistic(size=200) > 1.0).astype(np.int64)))
    return sites


def make_validated(task, **changes):
    fields = {
        "privacy": "sums",
        "updates": "per-site",
        "thresholds": Thresholds(1, 3),
        "is_validated": True,
    }
    return replace_task(task, **(fields | changes))


def train(task, sites):
    peers = list(NAMES)
    jobs = [
        run_training_job(task, rows, TrainingPlan(CohortInfo(len(sites), k), peers[k], 0.0), {})
        for k, rows in enumerate(sites)
    ]
    statistics = select_prefixed("statistics/", run_locally(jobs)[0])
    validate(task, "statistics", statistics)
    return statistics


def test_each_site_scores_the_pooled_model_of_the_others(make_task):
    task = make_validated(make_task())
    sites = make_sites(3)
    report = read_report(task, train(task, sites), NAMES)
    assert [row.name for row in report.sites] == ["a", "b", "c"]
    for row, held_out in zip(report.sites, sites, strict=True):
        others = [rows for rows in sites if rows is not held_out]
        model = LinearDiscriminantAnalysis("lsqr").fit(
            np.vstack([rows.X for rows in others]), np.hstack([rows.y for rows in others])
        )
        risks = model.predict_proba(held_out.X)[:, 1]
        assert (row.rows, row.events) == (200, held_out.y.sum())
        assert row.auc.value == pytest.approx(roc_auc_score(held_out.y, risks), abs=1e-6)
        assert row.brier.value == pytest.approx(brier_score_loss(held_out.y, risks), abs=1e-6)
    assert report.sites[2].calibration_intercept.low > 0
    assert report.i2["calibration_intercept"] > 80


def test_validation_leaves_the_model_unchanged_and_batches_give_the_same_scores(
    make_task, monkeypatch
):
    task = make_validated(make_task(model="logistic", alpha=0.01))
    sites = make_sites(3)
    statistics = train(task, sites)
    for name, array in train(replace_task(task, is_validated=None), sites).items():
        np.testing.assert_array_equal(statistics[name], array)
    monkeypatch.setattr(leave_one_site_out, "MAX_BATCH_VALUES", 1)
    np.testing.assert_array_equal(train(task, sites)["site_scores"], statistics["site_scores"])


def test_site_with_few_events_shares_no_number(make_task):
    task = make_validated(make_task())
    sites = make_sites(3)
    sites[1] = Rows(sites[1].X, (np.arange(200) < 4).astype(np.int64))
    statistics = train(task, sites)
    assert not statistics["site_scores"][1, 2:].any()
    report = read_report(task, statistics, NAMES)
    assert [row[0] for row in format_table(report)] == ["Site", "a", "c", "Pooled", "I²"]
    assert "b is left out, because it has fewer than 5 rows of one class." in report.notes


def test_rare_first_class_is_the_event(make_task):
    task = make_validated(make_task())
    sites = make_sites(3, offset=2.5)
    report = read_report(task, train(task, sites), NAMES)
    assert report.event == "fault = no"
    assert report.pooled.events == sum((rows.y == 0).sum() for rows in sites)
    assert report.sites[2].calibration_intercept.high < 0


def test_trees_are_never_trained_by_two_sites(make_task):
    task = make_validated(make_task(model="boosted-classifier", size=2, depth=2))
    sites = make_sites(4)
    validate(task, "statistics", compute_statistics(task, sites[0]))
    assert read_report(task, train(task, sites[:3]), NAMES).notes == [
        "Validating this model needs at least 4 sites."
    ]
    assert read_report(task, train(task, sites), NAMES).pooled.auc.value > 0.6


@pytest.mark.parametrize(
    ("changes", "reason"),
    [({"updates": "batched"}, "per-site"), ({"optional_columns": True}, "one model")],
)
def test_unsuitable_task_is_refused(make_task, changes, reason):
    with pytest.raises(OutOfBounds, match=reason):
        make_validated(make_task(gappy=("temp", "rpm")), **changes)


def test_owners_are_asked_again_and_told_that_scores_are_named(make_task):
    task = make_validated(make_task())
    assert not is_covered_by_consent(replace_task(task, is_validated=None), task)
    assert "under this device's name" in describe_disclosure(task)
    assert "Comparing those totals gives this site's own" in describe_disclosure(task)

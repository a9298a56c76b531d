"""Tests of decision rules and scores on a device that has few faults of its own, or none."""

from dataclasses import replace
from functools import partial

import numpy as np
import pytest

from peer.home.config import TaskTable
from peer.learning.encoded_dataset import Rows
from peer.learning.export.formats import load, serialize_model
from peer.learning.metrics import Predictions
from peer.learning.threshold_table import tabulate_thresholds
from peer.learning.variants.model_selection import ModelVariants
from peer.reports.metric_display import list_advice
from peer.schemas.requests import ServingChoice
from peer.text.errors import ControlError
from peer.worker.dataset_split import DatasetSplit
from peer.worker.jobs import fit_local_model
from peer.worker.serving import ModelServer
from scenarios.datasets import concatenate_rows

pytestmark = pytest.mark.slow_file

PLAIN = TaskTable().serving
CLASSIFIERS = ["lda", "qda", "gaussian-nb", "logistic", "ridge-classifier", "svm"]
CARD = {"name": "pumps", "target": "fault", "classes": ["no", "yes"]}


def draw(n_rows, share, seed, shifts=(2.0,)):
    """Draw rows whose faults are shifted along the first column by one of `shifts`."""
    random = np.random.default_rng(seed)
    y = (random.permutation(n_rows) < share * n_rows).astype(np.int64)
    X = random.normal(size=(n_rows, 2))
    X[:, 0] += y * random.choice(shifts, n_rows)
    return Rows(X, y)


def join(task, own, others, test):
    shared = fit_local_model(task, concatenate_rows([own, others]))
    return shared, ModelServer(DatasetSplit(own, own, test), partial(fit_local_model, task))


@pytest.mark.parametrize("use", ["shared", "auto"])
@pytest.mark.parametrize("model", CLASSIFIERS)
def test_balanced_weights_find_a_class_that_only_others_have(make_task, model, use):
    shared, server = join(make_task(model=model), draw(500, 0, 0), draw(1000, 0.04, 1), None)
    served = server.select(shared, PLAIN | {"use": use, "class_weight": "balanced"})
    test = draw(4000, 0.2, 2)
    is_flagged = served.predict(test.X) == 1
    # The best rule finds 84 % of the faults, and flags 16 % of the other rows.
    assert is_flagged[test.y == 1].mean() > 0.7
    assert is_flagged[test.y == 0].mean() < 0.25


def test_balanced_weights_raise_the_recall_of_random_features(make_task):
    task = make_task(model="rff-ridge-classifier")
    shared, server = join(task, draw(500, 0, 0), draw(1000, 0.04, 1), None)
    test = draw(4000, 0.2, 2)
    is_flagged = server.select(shared, PLAIN | {"class_weight": "balanced"}).predict(test.X) == 1
    assert is_flagged[test.y == 1].mean() > shared.predict(test.X)[test.y == 1].mean() + 0.1
    assert is_flagged[test.y == 0].mean() < 0.25


@pytest.mark.parametrize(
    ("shifts", "advice"),
    [
        ((4.0,), "so accuracy says little"),
        ((1.3,), "hardly ever predicts yes. To find more at the cost of false alarms"),
        ((-4.0, 4.0), "can hardly tell yes from other rows"),
    ],
)
def test_untested_class_is_named_with_what_the_total_shows(make_task, shifts, advice):
    others = draw(2000, 0.04, 1, shifts)
    shared, server = join(make_task(), draw(500, 0, 0), others, draw(100, 0, 2))
    assessment = server.assess(shared, is_settled=True)
    assert assessment.untested_classes == ["yes"]
    assert assessment.rare_class.to_dict() == {"name": "yes", "share": pytest.approx(80 / 2500)}
    [line] = list_advice("pumps", assessment.to_dict(), PLAIN)
    assert advice in line


def test_tested_class_is_judged_by_its_test_rows(make_task):
    own, others, test = (draw(500, 0.04, seed, (-4.0, 4.0)) for seed in range(3))
    shared, server = join(make_task(), own, others, test)
    assessment = server.assess(shared, is_settled=True)
    assert (assessment.untested_classes, assessment.hidden_class) == ([], None)


def test_estimated_recall_is_near_the_real_one(make_task):
    model = fit_local_model(make_task(), draw(5000, 0.05, 0))
    test = draw(20_000, 0.5, 1)
    recall = (model.predict(test.X) == 1)[test.y == 1].mean()
    assert model.pooled_classes.recall[1] == pytest.approx(recall, abs=0.04)


def test_model_file_keeps_the_class_of_its_threshold_but_no_pooled_counts(make_task, tmp_path):
    rows = draw(500, 0.1, 0)
    shared, server = join(make_task(), rows, rows, rows)
    served = server.select(shared, PLAIN | {"threshold": 0.9, "positive": "no"})
    path = tmp_path / "model.safetensors"
    path.write_bytes(serialize_model(served, "safetensors", served.describe()))
    loaded = load(path)
    assert (loaded.about["threshold_class"], loaded.pooled_classes) == ("no", None)


@pytest.mark.parametrize("share", [0.72, 0.78])
def test_threshold_keeps_its_class_whatever_the_shares_are(make_task, share):
    rows = draw(1000, share, 0)
    shared, server = join(make_task(), rows, rows, rows)
    serving = PLAIN | {"threshold": 0.1, "positive": "no"}
    is_flagged = server.select(shared, serving).predict(rows.X) == 0
    assert (is_flagged == (shared.predict_proba(rows.X)[:, 0] > 0.1)).all()
    report = server.report(shared, serving)
    assert report["positive"] == report["thresholds"]["positive"] == "no"


def test_threshold_table_counts_what_each_threshold_then_does(make_task):
    rows = draw(1000, 0.1, 0)
    shared, server = join(make_task(), rows, rows, rows)
    table = tabulate_thresholds(shared, Predictions.from_model(shared, rows))
    assert (table.positive, table.positive_rows, table.other_rows) == ("yes", 100, 900)
    for outcome in table.outcomes:
        serving = PLAIN | {"threshold": outcome.threshold, "positive": "yes"}
        flagged = rows.y[server.select(shared, serving).predict(rows.X) == 1]
        assert np.bincount(flagged).tolist() == [outcome.false_alarms, outcome.found]


@pytest.mark.parametrize(
    ("choice", "expected"),
    [
        ({"threshold": 0.2}, "no"),
        ({"use": "auto"}, "no"),
        ({"positive": "yes"}, "yes"),
        ({"threshold": 0.5, "positive": "yes"}, None),
        ({"class_weight": "balanced"}, None),
    ],
)
def test_class_is_stored_as_long_as_its_threshold(choice, expected):
    table = TaskTable(threshold=0.1, positive="no")
    assert ServingChoice(**choice).apply(table, CARD).positive == expected


@pytest.mark.parametrize(
    ("choice", "message"),
    [({"positive": "yes"}, "needs a threshold"), ({"threshold": 0.1, "positive": "Y"}, "no class")],
)
def test_unusable_class_is_refused(choice, message):
    with pytest.raises(ControlError, match=message):
        ServingChoice(**choice).apply(TaskTable(), CARD)


def test_joining_gets_no_credit_for_local_trees(make_task):
    own, others, test = (draw(600, 0.3, seed, (-4.0, 4.0)) for seed in range(3))
    shared, server = join(make_task(), own, others, test)
    report = server.report(shared, PLAIN | {"use": "auto"})
    assert (report["versus_local"], report["versus_alone"]) == ("better", "unclear")
    assert report["scores"]["alone"]["auc"]["value"] > 0.95


@pytest.mark.parametrize("use", ["shared", "personalized", "local", "best", "auto"])
@pytest.mark.parametrize("model", ["lda", "ridge"])
def test_whole_weights_act_like_repeated_rows(make_task, model, use):
    random = np.random.default_rng(0)
    X = random.integers(0, 12, (12_000, 2)).astype(float)
    chance = np.where(np.abs(X[:, 0] - 4) < 3, 0.85, 0.15)
    y = (random.random(len(X)) < chance).astype(np.int64 if model == "lda" else float)
    repeated, test = Rows(X[:8000], y[:8000]), Rows(X[8000:], y[8000:])
    table = np.column_stack([repeated.X, repeated.y])
    _, first, counts = np.unique(table, axis=0, return_index=True, return_counts=True)
    order = random.permutation(len(first))
    counted = replace(repeated.take(first[order]), weight=counts[order].astype(float))
    fit = partial(fit_local_model, make_task(model=model))
    by_rows, by_counts = (
        ModelVariants(fit(rows), rows, fit).get(use).score(test) for rows in (repeated, counted)
    )
    assert by_counts == pytest.approx(by_rows, abs=0.03)

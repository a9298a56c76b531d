"""Tests of the metrics reported to the owner."""

from __future__ import annotations

import pytest

from peer.core.events import TaskId, Trained
from peer.core.jobs import ModelScored, RowsOpened, ScoreModel
from peer.core.tasks.scores.score_tracker import ScoreTracker
from peer.learning.score_fields import Detail, TypicalError
from peer.learning.suspect_cells import SuspectCell
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target

TASK = TaskId(b"t" * 32)


def make_tracker(target: str, *classes: str) -> ScoreTracker:
    return ScoreTracker(
        TASK,
        draft_task(
            (Column("outside", False),), Target(target, classes), "lda" if classes else "ridge", 0.0
        ),
        (),
    )


def compute_metrics(tracker, scored, own, at=1.0):
    job = ScoreModel()
    tracker.on_scored(Trained(TASK, job, scored), 0, own, at)
    return tracker.describe_metrics(own)


@pytest.mark.parametrize(("target", "unit"), [("heat (kWh)", "kWh"), ("gas", None)])
def test_regression_reports_typical_error_with_unit(target: str, unit: str | None) -> None:
    own = RowsOpened(
        rows=9, train_rows=9, test_rows=0, alone=0.7, detail=Detail(error=1.4, recall=None)
    )
    tracker = make_tracker(target)
    assert tracker.describe_metrics(own)["typical_error"] is None
    metrics = compute_metrics(tracker, ModelScored(0.9, Detail(error=0.6, recall=None)), own)
    assert metrics["typical_error"] == TypicalError(alone=1.4, now=0.6, unit=unit)
    assert (metrics["recall"], metrics["recall_alone"]) == (None, None)


def test_classification_reports_recall() -> None:
    own = RowsOpened(
        rows=9,
        train_rows=9,
        test_rows=0,
        alone=0.8,
        detail=Detail(error=None, recall={"no": 1.0, "yes": 0.5}),
    )
    tracker, detail = (
        make_tracker("fault", "no", "yes"),
        Detail(error=None, recall={"no": 1.0, "yes": 0.75}),
    )
    compute_metrics(tracker, ModelScored(0.9, detail), own)
    metrics = compute_metrics(tracker, ModelScored(0.8, detail), own, at=2.0)
    assert (metrics["recall_alone"], metrics["recall"]) == (
        {"no": 1.0, "yes": 0.5},
        {"no": 1.0, "yes": 0.75},
    )
    assert metrics["typical_error"] is None
    assert (metrics["history_alone"], metrics["history_now"]) == (
        [[1.0, 0.8], [2.0, 0.8]],
        [[1.0, 0.9], [2.0, 0.8]],
    )
    assert tracker.may_explain(2.0)
    assert tracker.may_explain(3.0)
    tracker.forget()
    assert not any(tracker.describe_metrics(None).values())


def test_search_for_a_better_variant_is_rate_limited() -> None:
    task = draft_task((Column("outside", False),), Target("fault", ("no", "yes")), "logistic", 0.1)
    tracker = ScoreTracker(TASK, task, ())
    assert [tracker.may_explain(at) for at in (0.0, 59.0, 60.0, 61.0)] == [True, False, True, False]


def record(tracker, score, line=None):
    """Record equal local and shared scores, with the most extreme cell in `line`."""
    cells = [SuspectCell(f"line {line} of a.csv", "outside", 70.0)] if line else []
    own = RowsOpened(rows=400, train_rows=300, test_rows=100, alone=score, suspect_cells=cells)
    scored = Trained(TASK, ScoreModel(), ModelScored(score))
    [persist, *_] = tracker.on_scored(scored, 0, own, 60.0 * len(tracker.past))
    return own, persist


@pytest.mark.parametrize(
    ("lines", "scores", "is_blamed"),
    [
        ([None, 54], [0.95, 0.3], True),
        ([None, 54], [0.25, 0.05], True),
        ([40, 54, 54], [0.95, 0.95, 0.3], True),
        ([54, 54], [0.95, 0.3], False),
        ([None, None, 54], [0.95, 0.3, 0.3], False),
        ([None, 54], [0.95, 0.93], False),
    ],
)
def test_cell_is_blamed_only_if_the_scores_fell_since_it_came(lines, scores, is_blamed):
    tracker = make_tracker("gas")
    for line, score in zip(lines, scores, strict=True):
        own, persist = record(tracker, score, line)
    assert tracker.blames_newest_cell(own) == is_blamed
    restarted = ScoreTracker(TASK, tracker._task, tracker.past, persist.records[1])
    assert restarted.blames_newest_cell(own) == is_blamed


@pytest.mark.parametrize(
    ("usual", "score", "is_raised"), [(0.9, 0.5, True), (0.45, 0.2, False), (-1.0, -9.0, False)]
)
def test_alarm_needs_a_useful_regression_whose_errors_have_doubled(usual, score, is_raised):
    tracker = make_tracker("gas")
    for each in [usual] * 5 + [score]:
        record(tracker, each)
    assert (tracker.alarm is not None) == is_raised


def test_alarm_lasts_until_the_score_has_recovered_even_across_a_restart():
    tracker = make_tracker("fault", "no", "yes")
    record(tracker, 0.9)
    record(tracker, 0.6)
    alarm = tracker.alarm
    assert "fell from 0.900 to 0.600" in alarm
    for _ in range(20):
        _, persist = record(tracker, 0.61)
    restarted = ScoreTracker(TASK, tracker._task, tracker.past, persist.records[1])
    assert restarted.alarm == alarm
    record(restarted, 0.88)
    assert restarted.alarm is None


def test_gradual_fall_raises_the_alarm_and_a_further_one_renews_it():
    tracker = make_tracker("fault", "no", "yes")
    alarms = []
    for step in range(40):
        record(tracker, 0.9 - 0.01 * step)
        alarms.append(tracker.alarm)
    assert not any(alarms[:9])
    assert all(alarms[10:])
    assert len(set(alarms[10:])) == 3


def test_local_or_unfinished_model_sets_no_best_score():
    tracker = make_tracker("fault", "no", "yes")
    tracker.begin(0.0, None, is_final=False)
    record(tracker, 1.0)
    tracker.begin(1.0, None)
    record(tracker, 0.8)
    assert tracker.alarm is None


def test_luck_on_few_test_rows_raises_no_alarm_later():
    tracker = make_tracker("fault", "no", "yes")
    compute_metrics(tracker, ModelScored(1.0), RowsOpened(rows=50, train_rows=40, test_rows=10))
    grown = RowsOpened(rows=5000, train_rows=4000, test_rows=1000)
    compute_metrics(tracker, ModelScored(0.85), grown, at=2.0)
    assert tracker.alarm is None
    compute_metrics(tracker, ModelScored(0.78), grown, at=3.0)
    assert "fell from 0.850" in tracker.alarm

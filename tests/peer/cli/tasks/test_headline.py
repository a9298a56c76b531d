"""The headline tells a gain, no change and a loss apart, and whether training has ended."""

import pytest

from peer.cli.tasks.status import build_task_block, format_evaluation
from peer.client.responses import view_response
from peer.schemas.task_headline import build_headline, summarize_report
from peer.terminal.output import CommandOutput, GlobalOptions

LEARNED = [f"species number {number}" for number in range(9)]
CLASSES = {"known": 26, "learned_from_others": LEARNED, "waiting": []}
EVALUATION = {"score": 0.89, "devices": 3.0, "recall": dict.fromkeys(LEARNED, 0.8)}


def assess(shared, verdict, baseline=0.1, **fields):
    values = {"baseline": baseline, "local": 0.91, "shared": shared}
    return {
        "metric": "accuracy",
        "scores": {name: {"accuracy": {"value": value}} for name, value in values.items()},
        "versus_baseline": "better",
        "versus_local": verdict,
        "better": None,
        "rare_class": None,
    } | fields


@pytest.fixture
def summarize(sample):
    return lambda **fields: build_headline(view_response(sample.task(**fields)), None)


@pytest.mark.parametrize(
    ("verdict", "words"), [("better", "better"), ("worse", "worse"), ("unclear", "no clear")]
)
def test_verdict_waits_for_the_end_of_training(summarize, verdict, words):
    final = summarize(assessment=assess(0.8, verdict))
    assert final.state == "converged"
    assert words in final.outcome
    early = summarize(assessment=assess(0.8, verdict), training_progress=0.4)
    assert early.state.startswith("training")
    assert words not in early.outcome


@pytest.mark.parametrize(("score", "is_loss"), [(0.87, False), (0.6, True)])
def test_learned_classes_lead_and_hide_no_large_loss(summarize, score, is_loss):
    outcome = summarize(classes=CLASSES, assessment=assess(score, "worse")).outcome
    assert outcome.startswith("knows 26 classes, 9 learned")
    assert ("worse" in outcome) == is_loss


def test_balanced_joint_score_says_that_a_class_is_untested(summarize):
    evaluation = EVALUATION | {"recall": {"fine": 1.0, "worn": 0.5, "broken": None}}
    assessment = assess(0.9, "unclear", rare_class={"name": "broken", "share": 0.01})
    headline = summarize(evaluation=evaluation, assessment=assessment)
    assert "75 % over 2 of 3 classes" in headline.joint_score


def test_joint_score_says_that_a_device_is_missing(summarize):
    assert "only 2 of 3 devices" in summarize(evaluation=EVALUATION | {"devices": 2.0}).joint_score
    assert "89 %" in summarize(evaluation=EVALUATION | {"devices": None}).joint_score


@pytest.mark.parametrize(("baseline", "has_caveat"), [(1.0, False), (0.9, True)])
def test_site_with_one_class_need_not_beat_the_baseline(summarize, baseline, has_caveat):
    assessment = assess(0.9, "unclear", baseline, versus_baseline="unclear")
    assert bool(summarize(assessment=assessment).caveat) == has_caveat


def report_r2(served, verdict, **values):
    scores = {name: {"r2": {"value": value}} for name, value in {"baseline": 0, **values}.items()}
    fields = {"metric": "r2", "scores": scores, "served": served, "versus_alone": verdict}
    return assess(0, "unclear") | fields


def test_regression_has_no_joint_score_in_its_headline(summarize):
    assessment = report_r2("shared", "unclear", shared=0.1, local=0.1)
    assert summarize(metric="r2", evaluation=EVALUATION, assessment=assessment).joint_score == ""


@pytest.mark.parametrize(
    ("served", "values", "advised"),
    [
        ("shared", {"local": 0.8, "shared": 0.2}, "local"),
        ("shared", {"local": 0.8, "shared": 0.2, "auto": 0.7}, "auto"),
        ("shared", {"local": 0.8, "shared": 0.2, "auto": 0.3}, "local"),
        ("auto", {"local": 0.75, "shared": 0.2, "auto": 0.6, "alone": 0.8}, "local"),
        ("auto", {"local": 0.5, "shared": 0.2, "auto": 0.6, "alone": 0.8}, ""),
    ],
)
def test_loss_comes_with_a_step_that_helps_or_a_reason(sample, served, values, advised):
    report = view_response(report_r2(served, "worse", **values))
    headline = build_headline(view_response(sample.task(assessment=dict(report))), report)
    assert "worse" in headline.outcome
    assert headline.advice
    assert headline.advised_use == advised
    assert ("model use" in headline.format_advice("prices")) == bool(advised)
    compared = summarize_report(report, is_training=False)
    for field in ("outcome", "own_score", "advice"):
        assert getattr(compared, field) == getattr(headline, field)


def test_local_model_is_not_advised_where_it_may_lack_classes(summarize):
    headline = summarize(assessment=assess(0.6, "worse", untested_classes=["leak"]))
    assert headline.advice
    assert not headline.advised_use


@pytest.mark.parametrize("verdict", ["better", "unclear"])
def test_only_a_loss_gets_advice(summarize, verdict):
    assert summarize(assessment=assess(0.8, verdict)).advice == ""


def test_few_test_rows_are_named_as_the_reason(summarize):
    fields = {"versus_baseline": "unclear", "test_rows": 7, "lacks_test_rows": True}
    fields["shortage"] = {"test_rows": 3, "label": "leak", "rows": 250}
    untested = summarize(assessment=assess(0.9, "unclear", **fields))
    assert "too few test rows" in untested.outcome
    assert all(fact in untested.caveat for fact in ("3 ", "leak", "250"))
    assert "12 test rows" in summarize(assessment=assess(0.9, "unclear", test_rows=12)).caveat
    assert summarize(assessment=assess(0.9, "unclear", test_rows=300)).caveat == ""
    assert summarize(assessment=assess(0.99, "better", test_rows=12)).caveat == ""


def test_newcomer_is_not_both_in_the_model_and_lacking(chinwag, daemon, sample):
    coverage = {"devices": [{"name": "ada"}], "missing": ["ben"], "summary": "lacks ben"}
    daemon.respond("GET /status", sample.status(tasks=[sample.task(peers=2, coverage=coverage)]))
    assert "made of" not in chinwag("status").out


def test_healthy_task_takes_five_lines_of_100_columns(chinwag, daemon, sample):
    task = sample.task(
        model="mlp-classifier",
        classes=CLASSES,
        evaluation=EVALUATION,
        assessment=assess(0.87, "worse", untested_classes=LEARNED),
        serving={"use": "shared", "class_weight": "none", "threshold": 0.5},
    )
    daemon.respond("GET /status", sample.status(tasks=[task]))
    lines = chinwag("status").out.splitlines()[2:]
    assert len(lines) == 5
    assert max(map(len, lines)) <= 100
    assert "recall 80 %" in lines[3]


def test_repair_precedes_the_advice_to_erase(sample):
    erase = {"wait": {"cause": "kept-rows", "action": {"kind": "erase"}}, "why": "kept"}
    others = [erase | {"next": "chinwag leave pumps --erase"}]
    task = view_response(sample.task(next="chinwag data add FILE --replace", other_waits=others))
    block = build_task_block(CommandOutput(GlobalOptions()), task, None, is_author=False)
    text = " ".join(filter(None, [*block.details, *block.commands]))
    assert text.index("data add") < text.index("--erase")


def test_score_is_called_local_while_an_earlier_revision_answers(summarize):
    fields = {"assessment": assess(0.91, "unclear"), "peers": 1}
    assert "local" in summarize(**fields, served_id="ab" * 32).own_score
    assert "local" not in summarize(**fields).own_score


def test_status_counts_the_earlier_revision_that_answers(chinwag, daemon, sample):
    served = {"origin": "earlier-revision", "n_devices": 3, "n_rows": 323, "phase": "waiting"}
    task = sample.task(peers=1, rows_total=234, served_id="ab" * 32, served=served)
    daemon.respond("GET /status", sample.status(tasks=[task]))
    assert "made of 3 peers, 323 rows (an earlier revision)" in chinwag("status").out


@pytest.mark.parametrize("own_rows", ["absent", "current"])
def test_ended_task_says_that_its_model_lacks_the_own_rows(chinwag, daemon, sample, own_rows):
    served = {"origin": "joint", "own_rows": own_rows, "phase": "ended"}
    daemon.respond("GET /status", sample.status(tasks=[sample.task(served=served)]))
    assert ("own rows 330 (not included)" in chinwag("status").out) == (own_rows == "absent")


@pytest.mark.parametrize(("why", "n_lines"), [("The update is blocked: too few.", 1), ("", 2)])
def test_blocked_removal_is_explained_once(sample, why, n_lines):
    withdrawal = {"finding": "The rows are still in the model.", "why": why}
    task = sample.task(why="rows stay: too few", blocked={"why": "too few"}, withdrawal=withdrawal)
    out = CommandOutput(GlobalOptions())
    block = build_task_block(out, view_response(task), None, is_author=False)
    details = list(filter(None, block.details))
    assert sum("too few" in line for line in details) == 1
    assert sum("too few" in line or "still in" in line for line in details) == n_lines


@pytest.mark.parametrize(
    ("metric", "worst", "may_be_negative"),
    [("r2", 0.0, True), ("r2", 0.12, False), ("accuracy", 0.0, False)],
)
def test_lowest_bin_of_r2_is_not_shown_as_zero(sample, metric, worst, may_be_negative):
    task = view_response(sample.task(metric=metric, evaluation=EVALUATION | {"worst": worst}))
    assert ("negative" in format_evaluation(task, task.evaluation)) == may_be_negative

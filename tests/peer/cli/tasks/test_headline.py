"""The headline tells a gain, no change and a loss apart, and whether training has ended."""

import pytest

from peer.cli.tasks.status import build_task_block
from peer.client.responses import view_response
from peer.terminal.output import CommandOutput, GlobalOptions
from peer.web.task_headline import build_headline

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

"""Tests that `chinwag status` shows the score of the served model, and shows it once."""

import pytest

VALUES = {"baseline": 0.5, "local": 0.641, "shared": 0.752, "personalized": 0.863}
ASSESSMENT = {
    "metric": "auc",
    "test_rows": 82,
    "scores": {
        name: {"auc": {"value": value, "low": value - 0.1, "high": value + 0.1}}
        for name, value in VALUES.items()
    },
    "versus_baseline": "better",
    "better": None,
    "rare_class": None,
}
REPORT_REQUEST = f"GET /models/{'12' * 32}/report"


def serve_task(daemon, sample, use):
    serving = {"use": use, "class_weight": "none", "threshold": 0.5}
    daemon.respond(
        "GET /status", sample.status(tasks=[sample.task(assessment=ASSESSMENT, serving=serving)])
    )


@pytest.mark.parametrize(
    ("use", "served", "headline"),
    [
        ("shared", "shared", "AUC 0.752 (alone 0.641)"),
        ("best", "shared", "AUC 0.752 (alone 0.641)"),
        ("best", "personalized", "AUC 0.863 (alone 0.641)"),
        ("local", "local", "AUC 0.641 (shared 0.752)"),
    ],
)
def test_headline_is_the_score_of_the_served_model(chinwag, daemon, sample, use, served, headline):
    serve_task(daemon, sample, use)
    if use != "shared":
        daemon.respond(REPORT_REQUEST, ASSESSMENT | {"served": served})
    output = chinwag("status").out
    assert headline in output
    assert f"serves the {served} model" in output
    assert output.count(f"{VALUES[served]:.3f}") == 1


def test_headline_compares_auto_with_auto_alone(chinwag, daemon, sample):
    serve_task(daemon, sample, "auto")
    estimate = ASSESSMENT["scores"]["personalized"]
    scores = ASSESSMENT["scores"] | {"auto": estimate, "alone": estimate}
    daemon.respond(REPORT_REQUEST, ASSESSMENT | {"served": "auto", "scores": scores})
    assert "AUC 0.863 (alone 0.863)" in chinwag("status").out


def test_score_without_a_class_is_labelled(chinwag, daemon, sample):
    task = sample.task(assessment=ASSESSMENT | {"untested_classes": ["fault"]})
    daemon.respond("GET /status", sample.status(tasks=[task]))
    output = chinwag("status").out
    assert "on its own classes only: AUC 0.752" in output
    assert "fault; no test row" in output


def test_shared_score_is_labelled_if_the_served_one_is_unavailable(chinwag, daemon, sample):
    serve_task(daemon, sample, "best")
    output = chinwag("status").out
    assert "shared model's AUC 0.752" in output
    assert "serves the best model, whose score is not ready" in output

"""Tests of the warning about a served model that is worse than the device's own."""

import pytest

from peer.daemon.serving_warning import add_serving_warning, add_threshold_warning


def make_status(shared=0.11, verdict="worse", use="shared", **fields):
    scores = {"shared": {"auc": {"value": shared}}, "local": {"auc": {"value": 0.99}}}
    assessment = {"metric": "auc", "versus_local": verdict, "scores": scores, "default": "shared"}
    status = {"name": "my pumps", "warning": "Earlier.", "serving": {"use": use}}
    return status | {"assessment": assessment} | fields


def test_clearly_worse_shared_model_is_a_warning_with_its_remedy():
    status = add_serving_warning(make_status())
    assert status["is_worse_than_local"]
    assert status["warning"].startswith("Earlier. ")
    assert "0.11 against 0.99" in status["warning"].plain
    assert status["warning"].endswith("chinwag model use 'my pumps' auto")


@pytest.mark.parametrize(
    "fields",
    [
        {"assessment": None},
        {"verdict": "unclear"},
        {"shared": 0.98},
        {"use": "best"},
        {"classes": {"learned_from_others": ["wren"]}},
    ],
)
def test_other_statuses_get_no_warning(fields):
    assert add_serving_warning(make_status(**fields)) == make_status(**fields)


@pytest.mark.parametrize(
    ("threshold", "positive", "is_warned"),
    [(0.1, "sick", True), (0.1, "ill", False), (0.1, None, False), (0.5, "sick", False)],
)
def test_threshold_for_a_class_that_the_task_lacks_is_a_warning(threshold, positive, is_warned):
    tasks = [{"id": "a", "classes": ["well", "ill"]}, {"id": "b", "classes": ["well", "sick"]}]
    status = make_status(id="a", serving={"threshold": threshold, "positive": positive})
    warning = add_threshold_warning(status, lambda: tasks)["warning"]
    assert ("'sick', which this task does not have" in warning) == is_warned
    assert warning.endswith("chinwag model use 'my pumps' --threshold 0.5") == is_warned

"""Tests of the warning about a served model that is worse than the device's own."""

from types import SimpleNamespace

import pytest

from peer.daemon.serving_warning import add_serving_warning, add_threshold_warning
from peer.learning.score_fields import Estimate


def make_status(shared=0.11, verdict="worse", use="shared", **fields):
    scores = {
        "shared": {"auc": Estimate(shared, None, None)},
        "local": {"auc": Estimate(0.99, None, None)},
    }
    assessment = SimpleNamespace(
        metric="auc", versus_local=verdict, scores=scores, default="shared"
    )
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
        {"classes": SimpleNamespace(learned_from_others=["wren"])},
    ],
)
def test_other_statuses_get_no_warning(fields):
    assert add_serving_warning(make_status(**fields)) == make_status(**fields)


@pytest.mark.parametrize(
    ("positive", "classes", "problem"),
    [
        ("sick", ["well", "ill"], "no class 'sick'"),
        ("ill", ["well", "ill", "dead"], "more than two classes"),
        (None, ["well", "ill", "dead"], "more than two classes"),
    ],
)
def test_threshold_that_does_not_suit_the_classes_is_a_warning(positive, classes, problem):
    status = make_status(serving={"threshold": 0.1, "positive": positive})
    warning = add_threshold_warning(status, classes)["warning"]
    assert problem in warning
    assert warning.endswith("chinwag model use 'my pumps' --threshold 0.5")


@pytest.mark.parametrize(("threshold", "positive"), [(0.1, "ill"), (0.1, None), (0.5, "sick")])
def test_suitable_threshold_gets_no_warning(threshold, positive):
    status = make_status(serving={"threshold": threshold, "positive": positive})
    assert add_threshold_warning(status, ["well", "ill"]) == status

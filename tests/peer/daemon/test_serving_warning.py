"""Tests of the warning about a served model that is worse than the device's own."""

import pytest

from peer.daemon.serving_warning import add_serving_warning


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

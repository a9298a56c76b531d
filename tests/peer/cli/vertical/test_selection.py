"""Tests of the choice between horizontal and vertical tasks in commands that handle both."""

import pytest

from peer.client.responses import view_response
from peer.client.vertical import select_vertical_task
from peer.text.errors import ControlError

CHURN = {"name": "churn", "id": "c" * 64, "state": "ready", "is_lead": True}


def build_status(name="penguins", state="running"):
    return view_response(
        {"tasks": [{"name": name, "id": "a" * 64, "state": state}], "vertical": {"tasks": [CHURN]}}
    )


def test_prediction_does_not_guess_between_two_kinds_of_task():
    with pytest.raises(ControlError, match=r"penguins .*churn"):
        select_vertical_task(build_status(), None, must_be_unique=True)
    assert select_vertical_task(build_status(), "churn", must_be_unique=True) == CHURN
    assert select_vertical_task(build_status(), "penguins", must_be_unique=True) is None


@pytest.mark.parametrize("vertical", [{"is_lead": False}, {"state": "left"}])
def test_vertical_task_that_cannot_predict_here_is_passed_over(vertical):
    status = view_response(build_status() | {"vertical": {"tasks": [CHURN | vertical]}})
    assert select_vertical_task(status, None, must_be_unique=True) is None


@pytest.mark.parametrize("name", [None, "churn"])
def test_horizontal_task_that_was_left_does_not_hide_a_vertical_one(name):
    assert select_vertical_task(build_status("churn", "left"), name) == CHURN

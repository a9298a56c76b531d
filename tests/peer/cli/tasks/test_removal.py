"""The report of `chinwag leave` on an open task."""

from types import SimpleNamespace

import pytest

from peer.cli.tasks import removal
from peer.client.responses import view_response

CARD = {
    "id": "ab",
    "name": "heat",
    "privacy": "open",
    "leaving": {"is_exact": True},
    "removal": "The others rebuild their model.",
}


@pytest.mark.parametrize(
    ("partner_tasks", "cause", "is_removed", "must_stay_on"),
    [
        (["heat"], "unheard", False, True),
        (["heat"], "left", False, False),
        (["heat"], "forgotten", True, False),
        ([], "left", None, False),
    ],
)
def test_report_follows_the_status(monkeypatch, partner_tasks, cause, is_removed, must_stay_on):
    monkeypatch.setattr(removal, "REMOVAL_WAIT_S", 0.0)
    status = {"id": "ab", "state": "left", "wait": {"cause": cause}}
    status["is_forgotten"] = cause == "forgotten"
    responses = {
        "/status": {"version": "0.7.0", "tasks": [status]},
        "/peers": {"peers": [{"tasks": partner_tasks}]},
    }
    report = removal.describe_removal(
        SimpleNamespace(get=responses.get), view_response(CARD), at_once=False
    )
    assert report.is_removed is is_removed
    assert any("Keep this device on" in line for line in report.lines) == must_stay_on
    assert (CARD["removal"] in report.lines) == (is_removed is False)


@pytest.mark.parametrize(("version", "is_heard"), [("0.6.0", False), ("0.7.0", True)])
def test_only_a_daemon_that_tracks_it_says_that_another_has_heard(monkeypatch, version, is_heard):
    monkeypatch.setattr(removal, "REMOVAL_WAIT_S", 0.0)
    status = {"id": "ab", "state": "left", "wait": {"cause": "left"}}
    responses = {
        "/status": {"version": version, "tasks": [status]},
        "/peers": {"peers": [{"tasks": ["heat"]}]},
    }
    report = removal.describe_removal(
        SimpleNamespace(get=responses.get), view_response(CARD), at_once=False
    )
    assert report.is_removed is False
    assert any("need not stay on" in line for line in report.lines) == is_heard


def test_rows_in_a_frozen_secure_model_are_reported_as_included():
    control = SimpleNamespace(get={"/status": {"tasks": []}}.get)
    card = view_response(CARD | {"has_frozen_rows": True, "former_ids": ["cd"]})
    left = removal.describe_removal(control, card, at_once=False)
    [paused] = removal.describe_pause(control, [card])
    assert left.lines == paused.lines == [removal.STILL_INCLUDED, CARD["removal"]]
    assert left.is_removed is paused.is_removed is False

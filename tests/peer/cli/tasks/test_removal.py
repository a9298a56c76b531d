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
    responses = {"/status": {"tasks": [status]}, "/peers": {"peers": [{"tasks": partner_tasks}]}}
    report = removal.describe_removal(
        SimpleNamespace(get=responses.get), view_response(CARD), at_once=False
    )
    assert report.is_removed is is_removed
    assert any("Keep this device on" in line for line in report.lines) == must_stay_on
    assert (CARD["removal"] in report.lines) == (is_removed is False)

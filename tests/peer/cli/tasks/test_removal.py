"""`chinwag leave` and `pause` print the daemon's report on a withdrawal, and ask nothing."""

from types import SimpleNamespace

import pytest

from peer.cli.tasks import removal
from peer.client.responses import view_response

CARD = view_response({"id": "ab", "name": "heat", "removal": "The others rebuild their model."})


def make_status(state, is_removed, *, is_imminent=False):
    withdrawal = {"state": state, "is_removed": is_removed, "is_imminent": is_imminent}
    return {"id": "ab", "withdrawal": withdrawal | {"finding": "Finding.", "why": "Reason."}}


def report(*statuses, at_once=False, card=CARD):
    """Return the report of `leave` beside a daemon that answers with each status in turn."""
    answers = iter(statuses)
    control = SimpleNamespace(get=lambda *request: {"tasks": [next(answers)]})
    return removal.describe_removal(control, card, at_once=at_once)


@pytest.fixture(autouse=True)
def _no_pause(monkeypatch):
    monkeypatch.setattr(removal, "POLL_INTERVAL_S", 0.0)


@pytest.mark.parametrize(
    ("state", "is_removed"), [("kept", False), ("removed", True), ("never-sent", None)]
)
def test_report_is_the_daemons(state, is_removed):
    found = report(make_status(state, is_removed))
    assert found.is_removed is is_removed
    assert found.lines == ["Finding.", "Reason."]


def test_only_an_imminent_or_waived_removal_is_awaited():
    heard = make_status("heard", False)
    removed = make_status("removed", True)
    assert report(make_status("heard", False, is_imminent=True), removed).is_removed
    assert report(heard, removed, at_once=True).is_removed
    assert report(heard, removed).is_removed is False


def test_warning_of_sleepers_asks_nothing_on_a_terminal():
    notes = []
    out = SimpleNamespace(is_terminal=True, note=notes.append)
    removal.warn_of_sleepers(out, view_response([{"withdrawal_warning": "c sleeps"}, {}]))
    assert notes == ["Warning: c sleeps"]

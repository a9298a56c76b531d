"""Tests of the ranking and wording of waits."""

import pytest

from peer.status.waits import Progress, Remedy, RemedyKind, Wait, WaitCause, choose_wait
from peer.status.wording import Subject, describe_wait

SUBJECT = Subject("risk", bytes(32), "ada")
FIELDS = {
    "offline": ["c"],
    "paused": ["d"],
    "others": ["e"],
    "n_rows": 5,
    "n_devices": 3,
    "detail": "x",
    "progress": Progress(1, 3),
}


def test_every_cause_has_a_sentence_without_a_command():
    for cause in WaitCause:
        described = describe_wait(Wait(cause, ["b"], deadline=600.0, **FIELDS), SUBJECT, 0.0)
        text = described["wait"].text
        assert not any(mark in text for mark in ("{", "[", "chinwag ", " --")), text


def test_every_action_names_its_place():
    for kind in set(RemedyKind) - {RemedyKind.REPAIR}:
        described = describe_wait(
            Wait(WaitCause.ALONE, action=Remedy(kind, ["ada", "bob"], "x")), SUBJECT
        )
        assert described["next"] == "on bob and this device: " + described["wait"].action.command


@pytest.mark.parametrize("order", [1, -1])
def test_choice_does_not_depend_on_the_order_of_reports(order):
    waits = [Wait(WaitCause.FEW_NEW_ROWS), None, Wait(WaitCause.BUDGET), Wait(WaitCause.OFFLINE)]
    assert choose_wait(waits[::order]).cause == WaitCause.BUDGET


def test_names_are_not_read_as_templates_or_shell_syntax():
    wait = Wait(WaitCause.LOADING, ["[{total}]"], action=Remedy(RemedyKind.APPROVE))
    described = describe_wait(wait, Subject("a; rm {x}", bytes(32)))
    assert described["why"].endswith("[{total}]")
    assert described["next"] == "chinwag approve 00000000"


def test_every_cause_names_its_ending_unless_it_is_final():
    waits = [
        describe_wait(Wait(cause, deadline=1.0, **FIELDS), SUBJECT, 0.0) for cause in WaitCause
    ]
    final = {each["wait"].cause for each in waits if not each["wait"].until}
    assert final == {
        "left",
        "forgotten",
        "closed",
        "expired",
        "declined",
        "finished",
        "trained-once",
        "no-policy",
    }

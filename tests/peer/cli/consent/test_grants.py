from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any

import pytest

Run = Callable[..., Any]
NAS, PI = {"id": "ab" * 32, "name": "nas"}, {"id": "cd" * 32, "name": ""}


def grant(**more: Any) -> dict[str, Any]:
    """Build the REST representation of a grant with no restrictions."""
    about = {
        "id": "12" * 32,
        "name": "pumps",
        "about": "",
        "leaves": "54 sums",
        "ends": None,
        "columns": ["temp", "hum"],
        "is_whole": True,
    }
    return about | {"until": None, "hours": None, "every_s": 0.0, "only": None} | more


@pytest.fixture(autouse=True)
def no_other_activities(daemon: Any) -> None:
    daemon.respond("GET /status", {"tasks": []})
    daemon.respond("GET /tasks", {"tasks": []})


def test_device_that_answers_a_study_is_not_told_that_it_shares_nothing(
    chinwag: Run, daemon: Any
) -> None:
    study = {
        "id": "34" * 32,
        "name": "cohort",
        "about": "",
        "analyst": "north",
        "decision": "accepted",
        "state": "running",
    }
    study |= {
        "columns": [{"name": "age"}],
        "disclosure": ["Only masked sums leave."],
        "is_reviewed": False,
        "asked": 3,
        "questions": 500,
    }
    daemon.respond("GET /grants", {"grants": []})
    daemon.respond("GET /studies", {"studies": [study]})
    out = chinwag("grants").out
    assert "shares nothing" not in out
    assert (
        "study cohort\n  for     (no description)\n  reads   age\n  leaves  Only masked sums leave."
        in out
    )


def test_grants_lists_disclosures_and_terms(chinwag: Run, daemon: Any) -> None:
    until = time.mktime((2099, 12, 31, 12, 0, 0, 0, 0, -1))
    narrow = grant(
        id="34" * 32,
        name="failures",
        about="which pump fails next",
        hours=["22:00", "06:00"],
        every_s=600.0,
        only=[NAS, PI],
        until=until,
    )
    daemon.respond("GET /grants", {"grants": [grant(), narrow]})
    lines = chinwag("grants").out.splitlines()
    assert lines[:5] == [
        "pumps",
        "  for     (no description)",
        "  reads   temp, hum",
        "  leaves  54 sums",
        "  terms   with all participants, at any time, until you leave the task",
    ]
    hours = time.strftime("between 22:00 and 06:00 (%Z)")
    terms = f"with nas and cdcdcdcd only, {hours}, every 10 min at most, until 2099-12-31 12:00"
    assert lines[6::3][:1] == ["  for     which pump fails next"]
    assert f"  terms   {terms}" in lines


def test_device_conditions_and_denial_reason_are_shown(chinwag: Run, daemon: Any) -> None:
    why = "this device cannot tell whether its connection is metered"
    grants = [grant(not_on_battery=True, not_metered=True, shut=why)]
    record = {"id": "12" * 32, "obstacle": {"why": why}, "devices": []}
    daemon.respond("GET /grants", {"grants": grants, "sharing": [record]})
    lines = chinwag("grants").out.splitlines()
    assert "at any time, not on battery, not over a metered connection, until" in lines[4]
    assert f"  now     nothing leaves: {why}" in lines


def test_present_recipients_are_those_of_the_daemons_record(chinwag: Run, daemon: Any) -> None:
    excluded = {"name": "pi", "obstacle": {"why": "the device is not among your recipients"}}
    record = {"id": "12" * 32, "obstacle": None, "devices": [NAS | {"obstacle": None}, excluded]}
    daemon.respond("GET /grants", {"grants": [grant()], "sharing": [record]})
    now = "shares with nas; not with pi, because the device is not among your recipients"
    assert f"  now     {now}" in chinwag("grants").out.splitlines()


def test_tampered_grant_suggests_renewal(chinwag: Run, daemon: Any) -> None:
    daemon.respond("GET /grants", {"grants": [grant(is_whole=False)]})
    terms = next(line for line in chinwag("grants").out.splitlines() if line.startswith("  terms"))
    assert terms.startswith("  terms   nothing leaves")
    assert terms.endswith("chinwag grant pumps --no-terms")


def test_no_accepted_tasks_means_no_grants(chinwag: Run, daemon: Any) -> None:
    daemon.respond("GET /grants", {"grants": []})
    assert "takes part in no task" in chinwag("grants").out


@pytest.mark.parametrize(
    ("words", "sent"),
    [
        (
            ["--every", "10m"],
            {"until": None, "hours": ["22:00", "06:00"], "every_s": 600, "only": [NAS["id"]]},
        ),
        (
            ["--hours", "8:00-17:30", "--only", "pi"],
            {"until": None, "hours": ["8:00", "17:30"], "every_s": 5.0, "only": ["pi"]},
        ),
        (["--no-terms", "--every", "1d"], {"every_s": 86_400}),
        (["--no-terms"], {}),
        (
            ["--no-terms", "--not-on-battery", "--not-metered"],
            {"not_on_battery": True, "not_metered": True},
        ),
    ],
)
def test_omitted_terms_are_unchanged(
    chinwag: Run, daemon: Any, words: list[str], sent: dict[str, Any]
) -> None:
    daemon.respond(
        "GET /grants", {"grants": [grant(hours=["22:00", "06:00"], every_s=5.0, only=[NAS])]}
    )
    daemon.respond("GET /tasks", {"tasks": [grant()]})
    daemon.respond("POST /tasks/pumps/grant", {"id": "12" * 32})
    assert chinwag("grant", "pumps", *words).code == 0
    assert daemon.body_of("POST /tasks/pumps/grant") == sent


def test_removing_the_terms_keeps_the_publication(chinwag, daemon):
    outlet = {"broker": "mqtt://nas:1883", "topic": "pumps", "is_asked": False}
    daemon.respond("GET /grants", {"grants": [grant(hours=["22:00", "06:00"], publish=outlet)]})
    daemon.respond("GET /tasks", {"tasks": [grant()]})
    daemon.respond("POST /tasks/pumps/grant", {"id": "12" * 32})
    assert chinwag("grant", "pumps", "--no-terms").code == 0
    assert daemon.body_of("POST /tasks/pumps/grant") == {"publish": outlet}


@pytest.mark.parametrize("reference", ["pumps", "abababab", "CDCDCDCD"])
def test_terms_are_kept_for_any_reference_that_the_daemon_accepts(chinwag, daemon, reference):
    closed, current = grant(), grant(id="cd" * 32, only=[NAS])
    daemon.respond(
        "GET /tasks",
        {"tasks": [closed | {"is_closed": True}, current | {"former_ids": ["ab" * 32]}]},
    )
    daemon.respond("GET /grants", {"grants": [closed, current]})
    daemon.respond(f"POST /tasks/{reference}/grant", {"id": current["id"]})
    assert chinwag("grant", reference, "--every", "10m").code == 0
    assert daemon.body_of(f"POST /tasks/{reference}/grant")["only"] == [NAS["id"]]


@pytest.mark.parametrize("until", ["2026-12-31", "2027-01-01 00:00"])
def test_until_includes_the_whole_day_unless_a_time_is_given(
    chinwag: Run, daemon: Any, until: str
) -> None:
    daemon.respond("GET /grants", {"grants": [grant()]})
    daemon.respond("GET /tasks", {"tasks": [grant()]})
    daemon.respond("POST /tasks/pumps/grant", {"id": "12" * 32})
    chinwag("grant", "pumps", "--until", until)
    midnight = time.mktime((2027, 1, 1, 0, 0, 0, 0, 0, -1))
    assert daemon.body_of("POST /tasks/pumps/grant")["until"] == midnight


@pytest.mark.parametrize(
    "words",
    [[], ["--hours", "late"], ["--every", "often"], ["--until", "soon"], ["--until", "9999-12-31"]],
)
def test_invalid_terms_are_usage_errors(chinwag: Run, daemon: Any, words: list[str]) -> None:
    ran = chinwag("grant", "pumps", *words)
    assert ran.code == 2
    assert daemon.asked == []

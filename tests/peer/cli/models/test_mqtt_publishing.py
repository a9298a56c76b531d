"""Tests of `chinwag publish`, which stores publication settings in a task's grant."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from tests.peer.cli.consent.test_grants import grant

Run = Callable[..., Any]
NAS, AWAY = "mqtt://nas:1883", "mqtts://broker.example:8883"
OUTLET = {"broker": NAS, "topic": "chinwag/pumps/abababab", "is_asked": False}


def relays(*urls: str) -> dict[str, Any]:
    return {"peer": "ab" * 32, "relays": [{"url": url} for url in urls], "published": []}


@pytest.mark.parametrize(
    ("words", "outlet"),
    [
        ([], OUTLET),
        (
            ["--topic", "home/heating", "--listen"],
            {"broker": NAS, "topic": "home/heating", "is_asked": True},
        ),
        (["--broker", "nas"], OUTLET),
        (["--stop"], None),
    ],
)
def test_publish_updates_grant_and_keeps_other_terms(
    chinwag: Run, daemon: Any, words: list[str], outlet: Any
) -> None:
    daemon.respond("GET /tasks", {"tasks": [grant()]})
    daemon.respond("GET /grants", {"grants": [grant(hours=["22:00", "06:00"], publish=None)]})
    daemon.respond("GET /status", relays(NAS))
    daemon.respond("POST /tasks/pumps/grant", {"id": "12" * 32})
    assert chinwag("publish", "pumps", *words).code == 0
    sent = daemon.body_of("POST /tasks/pumps/grant")
    assert (sent["publish"], sent["hours"]) == (outlet, ["22:00", "06:00"])


@pytest.mark.parametrize(
    ("words", "changes"),
    [
        (["--topic", "cellar"], {"topic": "cellar"}),
        (["--broker", NAS], {"broker": NAS}),
        (["--no-listen"], {"is_asked": False}),
    ],
)
def test_publication_keeps_omitted_options(chinwag, daemon, words, changes):
    earlier = {"broker": AWAY, "topic": "attic", "is_asked": True}
    daemon.respond("GET /tasks", {"tasks": [grant()]})
    daemon.respond("GET /grants", {"grants": [grant(publish=earlier)]})
    daemon.respond("GET /status", relays(NAS, AWAY))
    daemon.respond("POST /tasks/pumps/grant", {"id": "12" * 32})
    assert chinwag("publish", "pumps", *words).code == 0
    assert daemon.body_of("POST /tasks/pumps/grant")["publish"] == earlier | changes

    daemon.respond("GET /status", relays(NAS))
    assert (chinwag("publish", "pumps", *words).code == 0) == ("--broker" in words)


@pytest.mark.parametrize("where", [None, [{"column": "consented"}]])
def test_publish_says_that_it_covers_excluded_rows(chinwag, daemon, where):
    daemon.respond("GET /tasks", {"tasks": [grant(definitions={"where": where})]})
    daemon.respond("GET /grants", {"grants": [grant(publish=None)]})
    daemon.respond("GET /status", relays(NAS))
    daemon.respond("POST /tasks/pumps/grant", {"id": "12" * 32})
    assert ("--where excludes" in chinwag("publish", "pumps").out) == (where is not None)


@pytest.mark.parametrize(
    ("words", "used", "code", "says"),
    [
        (["pumps"], [], 4, "No broker is used"),
        (["pumps"], [NAS, AWAY], 2, "Several brokers"),
        (["pumps", "--listen", "--topic", "a/b"], [NAS, AWAY], 2, "--listen --topic a/b --broker"),
        (["pumps", "--broker", "elsewhere"], [NAS], 4, "does not use mqtt://elsewhere:1883"),
        (["pumps", "--broker", "http://nas"], [NAS], 2, "mqtt://"),
        (["boilers"], [NAS], 2, "takes part in no task boilers"),
    ],
)
def test_invalid_broker_or_task_is_reported(
    chinwag: Run, daemon: Any, words: list[str], used: list[str], code: int, says: str
) -> None:
    daemon.respond("GET /grants", {"grants": [grant(publish=None)]})
    daemon.respond("GET /tasks", {"tasks": [grant()]})
    daemon.respond("GET /status", relays(*used))
    ran = chinwag("publish", *words)
    assert ran.code == code, ran.err
    assert says in ran.err


def test_publish_without_task_lists_publications(chinwag: Run, daemon: Any) -> None:
    daemon.respond(
        "GET /grants",
        {
            "grants": [
                grant(publish=OUTLET),
                grant(name="boilers", publish=OUTLET | {"broker": AWAY}),
                grant(publish=None),
            ]
        },
    )
    daemon.respond(
        "GET /status",
        relays(NAS)
        | {"published": [{"task": "pumps", **OUTLET, "is_connected": True, "trouble": None}]},
    )
    first, second, *_ = chinwag("publish").out.splitlines()
    assert first == f"pumps  chinwag/pumps/abababab at {NAS}  connected"
    assert "this device no longer uses that broker" in second
    daemon.respond("GET /grants", {"grants": []})
    assert "Nothing is published" in chinwag("publish").out

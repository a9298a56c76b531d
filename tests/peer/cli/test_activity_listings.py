"""Tests that every kind of activity appears in every listing. A new kind fails here until it has an example."""

from typing import get_args

import msgspec
import pytest

from peer.core.tasks.activity import ActivityKind, describe_activity, list_sharing
from peer.core.tasks.activity_kinds import list_activities
from peer.web.routes.activities import ActivitySummary

KINDS = get_args(ActivityKind)
ID = "12" * 32
NAME = "ward stays"


def build_responses(kind, sample, decision):
    """Return the responses to GET /status, /tasks and /studies of a device with one activity."""
    is_offered = decision == "offered"
    card = sample.card(name=NAME, decision=decision, removal="Its share stays in the model.")
    task = sample.task(name=NAME, state="offered" if is_offered else "running", notice=None)
    if kind == "task":
        return sample.status(tasks=[task]), [card], []
    if kind == "custom":
        run = {"round": 1, "rounds": 3, "cluster": None, "history": []}
        return sample.status(tasks=[task | {"custom": run}]), [card | {"custom": {}}], []
    common = {"id": ID, "name": NAME, "about": "", "why": None, "next": None}
    if kind == "vertical":
        parties = [{"name": "laptop", "columns": ["age"]}, {"name": "kitchen-pi", "columns": ["spend"]}]
        vertical = common | {"state": "offered" if is_offered else "ready", "model": "ridge", "target": "days", "parties": parties}
        vertical |= {"is_lead": False, "report": {}, "stage": None, "predictions": "never", "disclosures": ["Shared identifiers."]}
        return sample.status(vertical={"tasks": [vertical], "offers": []}), [], []
    assert kind == "study"
    study = common | {"state": "running", "decision": decision, "analyst": "laptop", "is_analyst": False, "held": []}
    study |= {"asked": 1, "questions": 100, "epsilon": None, "disclosure": ["Masked sums."]}
    return sample.status(), [], [study]


@pytest.fixture
def serve(daemon, sample):
    def respond(kind, decision):
        status, cards, studies = build_responses(kind, sample, decision)
        daemon.respond("GET /status", status)
        daemon.respond("GET /tasks", {"tasks": cards})
        daemon.respond("GET /studies", {"studies": studies})
        (daemon.home / "vertical").mkdir()

    return respond


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("command", [("status",), ("task", "list")])
def test_command_lists_the_activity(chinwag, serve, kind, command):
    serve(kind, "accepted")
    assert NAME in chinwag(*command).out


@pytest.mark.parametrize("kind", KINDS)
def test_offer_raises_one_request_with_a_quoted_command(chinwag, serve, kind):
    serve(kind, "offered")
    [activity] = chinwag("--json", "task", "list").json["activities"]
    [request] = msgspec.convert(activity, ActivitySummary).requests
    assert (activity["kind"], request.kind) == (kind, "consent")
    assert request.next.endswith(" accept 'ward stays'")


@pytest.mark.parametrize("kind", KINDS)
def test_only_an_accepted_activity_counts_as_sharing(sample, kind):
    [activity] = list_sharing(list_activities(*build_responses(kind, sample, "accepted")))
    assert describe_activity(activity)["disclosures"]
    assert list_sharing(list_activities(*build_responses(kind, sample, "offered"))) == []


@pytest.mark.parametrize("kind", KINDS)
def test_leave_reaches_the_activity(chinwag, daemon, serve, kind):
    serve(kind, "accepted")
    path = {"vertical": f"/vertical/tasks/{ID}", "study": f"/studies/{ID}"}.get(kind, "/tasks/ward%20stays")
    daemon.respond(f"POST {path}/leave", {"id": ID})
    assert chinwag("leave", NAME).code == 0
    assert daemon.body_of(f"POST {path}/leave") is not None

"""Without a terminal, an irreversible step needs --yes, and a withdrawal does not."""

import pytest

from peer.home.config import Config, Home, PeerTable, save_config

STUDY = {
    "id": "34" * 32,
    "name": "trial",
    "analyst": "attic",
    "state": "recruiting",
    "updates": "batched",
    "epsilon": None,
    "held": [1],
    "held_forms": None,
    "devices": [{"name": "barn", "decision": "offered"}],
}


@pytest.fixture
def busy(daemon, sample):
    save_config(Home(daemon.home), Config(peer=PeerTable(name="pi")))
    card = sample.card(name="pumps", decision="accepted", privacy="sums", updates="batched")
    daemon.respond("GET /tasks", {"tasks": [card]})
    daemon.respond("GET /status", sample.status(tasks=[]))
    daemon.respond("GET /studies", {"studies": [STUDY]})
    for reference in ("trial", STUDY["id"]):
        daemon.respond(f"GET /studies/{reference}", STUDY)
        daemon.respond(f"GET /studies/{reference}/questions/1", {"text": "mean age"})
    return daemon


def has_posted(daemon):
    """Return True if the daemon was asked for a change. `/mapping` only computes a plan."""
    posted = [path for method, path, _ in daemon.asked if method == "POST"]
    return any(not path.endswith("/mapping") for path in posted)


@pytest.mark.parametrize(
    "command",
    [
        "study close trial",
        "study start trial",
        "study review trial",
        "task start pumps",
        "task close pumps",
        "data map pumps temp=NA",
    ],
)
def test_irreversible_step_needs_yes(chinwag, busy, command):
    ran = chinwag(*command.split())
    assert ran.code == 2
    assert f"{command} --yes" in ran.err
    assert not has_posted(busy)
    ran = chinwag(*command.split(), "--yes")
    assert has_posted(busy), ran.err


@pytest.mark.parametrize(
    "command",
    [
        "study leave trial",
        "study review trial --decline",
        "leave pumps",
        "leave pumps --at-once",
        "leave pumps --erase",
        "pause",
    ],
)
def test_withdrawal_needs_no_yes(chinwag, busy, command):
    assert "--yes" not in chinwag(*command.split()).err
    assert has_posted(busy)

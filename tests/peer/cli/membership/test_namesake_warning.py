"""`chinwag setup LINK` warns a newcomer that has the name of another member."""

import shutil

import pytest

from protocol.membership.identity import format_short_id
from tests.peer.cli.membership.test_setup import LINK, SETUP
from tests.peer.status.test_advice import replace_device

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(("name", "is_warned"), [("c", True), ("d", False)])
def test_newcomer_is_told_how_to_retire_its_namesake(
    chinwag, daemon, home, sample, monkeypatch, name, is_warned
):
    _, task, *_, old, new = replace_device(monkeypatch, name, absence_s=2)
    shutil.rmtree(home / "identity")  # The fake daemon has only a part of one.
    status = sample.status(
        name=name, tasks=[new.get_status(task)], membership={"is_founder": False}
    )
    daemon.respond("GET /status", status)
    daemon.respond("GET /peers", {"peers": new.node.peers(new.now())})
    daemon.respond("POST /reload", {})
    daemon.respond("POST /name", {})
    monkeypatch.setattr(f"{SETUP}._join_once", lambda *_: {"has_joined": True})

    result = chinwag("setup", LINK)
    assert result.code == 0, result.err
    screen = " ".join((result.out + result.err).split())
    assert ("may count twice" in screen) == is_warned
    assert (f"on a: chinwag revoke {format_short_id(old.peer)}" in screen) == is_warned
    assert (f"This device is called {name}-4f7k." in screen) == is_warned

"""Tests of `setup`, `recover` and the offer of a second inviter that need no real daemon.
tests/lan/test_recovery.py runs them in full.
"""

import shutil
import time

import pytest

from peer.cli.system.service import Installation
from peer.home.config import Home
from peer.home.own_devices import owns_all_devices
from peer.terminal.output import CommandOutput
from protocol.membership.joining import Invite, invite_link

SETUP = "peer.cli.membership.setup"
ADDRESSES = ("192.168.1.20:8786",)
LINK = invite_link(Invite(ADDRESSES, b"i" * 32, b"t" * 16, 2_000_000_000))
RECOVERY_LINK = invite_link(
    Invite(ADDRESSES, b"i" * 32, b"t" * 16, 2_000_000_000, is_recovery=True)
)


@pytest.mark.parametrize(
    ("words", "problem"),
    [
        (("setup", LINK[:-3]), "copy it once more"),
        (("setup", RECOVERY_LINK), "chinwag recover LINK"),
        (("join", RECOVERY_LINK, "--leave-network"), "chinwag recover LINK"),
        (("recover", LINK), "not a recovery link"),
        (("setup", LINK, "--allow"), "--yes"),
        (("setup", LINK, "--trees"), "needs --allow"),
        (("setup", LINK, "--exact-answers"), "needs --allow"),
        (("setup", LINK, "--allow", "--exact-times"), "needs --allow and --exact-answers"),
        (("setup", LINK, "--map", "age=Alter"), "--map needs --data"),
        (("setup", LINK, "--data", "sklearn:iris", "--map", "age"), "THEIRS=OURS"),
        (("setup", LINK, "--allow", "--yes"), "needs --data"),
        (("setup", LINK, "--devices", "3"), "only to the first device"),
        (("setup", "--allow"), "needs LINK"),
        (("setup", LINK, "--mine"), "--mine needs --data"),
        (("setup", LINK, "--mine", "--trees", "--exact-answers"), "--mine needs --data"),
        (("setup", "--mine", "--updates", "batched"), "contradicts"),
        (("invite", "--list", "--devices", "3"), "no other options"),
    ],
)
def test_wrong_input_changes_nothing(chinwag, home, words, problem):
    result = chinwag(*words)
    assert result.code == 2
    assert problem in " ".join(result.err.split())
    assert not home.exists()


@pytest.mark.parametrize(
    ("answer", "is_promoted", "may_invite"), [(0, False, False), (1, True, False), (2, False, True)]
)
def test_only_inviter_is_offered_a_second_one(
    chinwag, daemon, sample, monkeypatch, answer, is_promoted, may_invite
):
    members = [{"id": "ab" * 32, "name": "nas", "is_online": True, "may_invite": False}]
    daemon.respond(
        "GET /status",
        sample.status(members=members, membership={"is_founder": True, "inviters": ["kitchen-pi"]}),
    )
    daemon.respond(f"POST /peers/{'ab' * 32}/promote", {"peer": "ab" * 32})
    daemon.respond(
        "POST /invites", {"link": LINK, "expires": int(time.time()) + 600, "addresses": ADDRESSES}
    )
    monkeypatch.setattr(CommandOutput, "is_terminal", True)
    monkeypatch.setattr("click.prompt", lambda *_, **__: answer)
    assert ("nas can invite" in chinwag("invite", "--no-qr").out) == is_promoted
    assert daemon.body_of("POST /invites")["may_invite"] == may_invite


@pytest.mark.parametrize(("answer", "policy"), [(None, "batched"), (3, "immediate")])
def test_owner_of_all_devices_gets_immediate_updates(chinwag, home, monkeypatch, answer, policy):
    monkeypatch.delenv("CHINWAG_DEFAULT_UPDATES", raising=False)
    monkeypatch.setattr(CommandOutput, "is_terminal", True)
    monkeypatch.setattr("click.prompt", lambda *_, default, **__: answer or default)
    assert "3  All these devices are mine" in chinwag("init").out
    assert f'default_updates = "{policy}"' in (home / "config.toml").read_text()


@pytest.mark.parametrize("can_start", [True, False])
def test_owner_of_all_devices_answers_once_and_is_offered_a_start_at_boot(
    chinwag, daemon, home, sample, monkeypatch, can_start
):
    shutil.rmtree(home / "identity")  # The fake daemon has only a part of one.
    installed = []

    def install(out, is_system, keeps_current):
        installed.append(is_system)
        return Installation({"is_on": True}, ["It starts with the computer."], "", "")

    daemon.respond("GET /status", sample.status(membership={"is_founder": True}))
    daemon.respond("POST /reload", {})
    invite = {"id": "ab", "link": LINK, "expires": int(time.time()) + 600, "addresses": ADDRESSES}
    daemon.respond("POST /invites/setup", {"invite": invite, "changed": True})
    monkeypatch.delenv("CHINWAG_DEFAULT_UPDATES", raising=False)
    monkeypatch.setattr(CommandOutput, "is_terminal", True)
    monkeypatch.setattr("click.prompt", lambda *_, default, **__: default)
    monkeypatch.setattr("click.confirm", lambda *_, **__: True)
    monkeypatch.setattr(f"{SETUP}_questions.can_start_at_boot", lambda out: can_start)
    monkeypatch.setattr(f"{SETUP}.install_service", install)
    result = chinwag("setup", "--mine")
    assert result.code == 0, result.err
    assert daemon.body_of("POST /invites/setup") == {
        "ttl_s": 86_400,
        "devices": 2,
        "may_invite": True,
    }
    assert owns_all_devices(Home(home))
    assert bool(installed) == ("--mine --service" in result.out) == can_start
    assert ("chinwag service install" in result.out) != can_start

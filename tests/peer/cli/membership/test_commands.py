from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from protocol.membership.joining import Invite, invite_link

Run = Callable[..., Any]

LINK = invite_link(
    Invite(
        addresses=("192.168.1.20:8786",), inviter=b"i" * 32, token=b"t" * 16, expires=2_000_000_000
    )
)


@pytest.fixture
def inviting(daemon: Any) -> Any:
    daemon.respond(
        "POST /invites",
        {"link": LINK, "expires": int(time.time()) + 600, "addresses": ["192.168.1.20:8786"]},
    )
    return daemon


def test_invite_prints_join_command(chinwag: Run, inviting: Any) -> None:
    ran = chinwag("invite")
    assert f"  chinwag join {LINK}\n" in ran.out
    assert "█" not in ran.out
    assert inviting.body_of("POST /invites") == {"ttl_s": 600, "may_invite": False}


def test_loopback_only_invite_warns(chinwag: Run, daemon: Any) -> None:
    daemon.respond(
        "POST /invites",
        {"link": LINK, "expires": int(time.time()) + 600, "addresses": ["127.0.0.1:8786"]},
    )
    assert (
        "on this computer only, because no network interface is in use (see: chinwag doctor)"
        in " ".join(chinwag("invite").out.split())
    )


@pytest.mark.parametrize(
    ("text", "seconds"), [("90s", 90), ("10m", 600), ("2h", 7200), ("1d", 86_400)]
)
def test_ttl_accepts_duration_units(chinwag: Run, inviting: Any, text: str, seconds: int) -> None:
    chinwag("invite", "--ttl", text, "--may-invite")
    assert inviting.body_of("POST /invites") == {"ttl_s": seconds, "may_invite": True}


def test_ttl_without_unit_is_rejected(chinwag: Run, inviting: Any) -> None:
    assert chinwag("invite", "--ttl", "10").code == 2


def test_qr_option_draws_code(chinwag: Run, inviting: Any) -> None:
    lines = [line for line in chinwag("invite", "--qr").out.splitlines() if set(line) & set("█▀▄")]
    assert len({len(line.rstrip()) for line in lines}) == 1
    assert all(len(line) <= 80 for line in lines)


def test_join_suggests_accepting_offered_task(chinwag: Run, daemon: Any, sample: Any) -> None:
    daemon.respond("GET /status", sample.status())
    daemon.respond("POST /join", {"network": "cd" * 32, "peer": "ab" * 32})
    daemon.respond("GET /tasks", {"tasks": [sample.card()]})
    ran = chinwag("join", LINK, "--name", "laptop")
    assert ran.code == 0, ran.err
    assert daemon.body_of("POST /join") == {"link": LINK, "leave_network": False, "name": "laptop"}
    assert "next: chinwag task accept pump-faults" in ran.out


@pytest.mark.parametrize(
    "broken", [LINK[:-3], "hello", LINK.replace("chinwag:", "https:"), LINK[:30] + "a" + LINK[31:]]
)
def test_damaged_link_sends_no_request(chinwag: Run, daemon: Any, broken: str) -> None:
    ran = chinwag("join", broken)
    assert ran.code == 2
    assert daemon.asked == []


def test_wrapped_link_is_rejoined(chinwag: Run, daemon: Any, sample: Any) -> None:
    daemon.respond("GET /status", sample.status())
    daemon.respond("POST /join", {"network": "cd" * 32, "peer": "ab" * 32})
    daemon.respond("GET /tasks", {"tasks": []})
    assert chinwag("join", LINK[:40], LINK[40:]).code == 0
    assert daemon.body_of("POST /join")["link"] == LINK


def test_revoke_requires_confirmation(chinwag: Run, daemon: Any) -> None:
    preview = {"peer": "ab" * 32, "name": "nas", "dependents": [], "effects": [], "refusal": None}
    daemon.respond("GET /peers/nas/revocation", preview)
    daemon.respond("POST /revocations", {"peer": "ab" * 32})
    assert chinwag("revoke", "nas").code == 2
    assert chinwag("revoke", "nas", "--yes").code == 0
    assert daemon.body_of("POST /revocations") == {"peer": "nas"}


def test_revoke_states_the_effects_before_it_asks(chinwag: Run, daemon: Any) -> None:
    preview = {
        "peer": "ab" * 32,
        "name": "nas",
        "dependents": [],
        "effects": ["The rows stay."],
        "refusal": None,
    }
    daemon.respond("GET /peers/nas/revocation", preview)
    result = chinwag("revoke", "nas")
    assert result.code == 2
    assert "The rows stay." in result.out


@pytest.mark.parametrize("verb", ["promote", "renew", "name"])
def test_membership_command_accepts_yes(chinwag: Run, daemon: Any, verb: str) -> None:
    daemon.respond(f"POST /peers/nas/{verb}", {"peer": "ab" * 32})
    assert chinwag(verb, "nas", "--yes").code == 0


def test_daemon_error_keeps_its_exit_code(chinwag: Run, daemon: Any) -> None:
    daemon.respond(
        "POST /invites",
        {"error": "This device may not invite.", "next": "ask the founder", "exit": 4},
        409,
    )
    assert chinwag("invite").code == 4


def test_switching_networks_requires_leave_network(chinwag: Run, home: Path) -> None:
    from peer.home.config import Home, save_identity
    from protocol.membership.identity import Identity, found_network, issue_leaf, key_from_seed

    founder = found_network(b"r" * 32, b"a" * 32, b"p" * 32, time.time())
    assert founder.authority_key is not None
    assert founder.authority is not None
    key = key_from_seed(b"k" * 32)
    leaf = issue_leaf(founder.authority_key, founder.authority, key.public_key(), time.time())
    chinwag("init")
    save_identity(Home(home), Identity(key, founder.root, founder.authority, leaf))
    ran = chinwag("join", LINK)
    assert ran.code == 4
    assert "--leave-network" in ran.err


GUEST = {
    "id": "ab" * 32,
    "short": "4F7K-QX2M",
    "name": "laptop",
    "since": 1.0,
    "words": ["seal", "elbow", "hockey"],
}


def test_invite_with_confirm_suggests_admit(chinwag: Run, inviting: Any) -> None:
    assert "chinwag admit" in chinwag("invite", "--confirm").out
    assert inviting.body_of("POST /invites") == {"ttl_s": 600, "may_invite": False, "confirm": True}


def test_admit_shows_words_and_confirms_or_rejects(chinwag: Run, daemon: Any) -> None:
    daemon.respond("GET /pending", {"pending": [GUEST]})
    daemon.respond(f"POST /pending/{GUEST['id']}", {"peer": GUEST["id"]})
    shown = chinwag("admit")
    assert "seal  elbow  hockey" in shown.out
    assert "chinwag admit laptop --same" in shown.out
    assert chinwag("admit", "laptop", "--same").out.startswith("laptop was admitted.")
    assert daemon.body_of(f"POST /pending/{GUEST['id']}") == {"yes": True}
    assert "was turned away" in chinwag("admit", "--other").out
    assert daemon.body_of(f"POST /pending/{GUEST['id']}") == {"yes": False}
    assert chinwag("admit", "nas", "--same").code == 2


def test_name_sets_and_clears_nickname(chinwag: Run, daemon: Any) -> None:
    daemon.respond("POST /peers/nas%201/name", {"peer": "ab" * 32})
    assert "nas 1 is called cellar here" in chinwag("name", "nas 1", "cellar").out
    assert daemon.body_of("POST /peers/nas%201/name") == {"name": "cellar"}
    assert "its own name" in chinwag("name", "nas 1").out

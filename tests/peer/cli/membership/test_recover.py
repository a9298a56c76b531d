"""Tests of when `recover` moves standing consent, against a stub daemon."""

import time

import pytest

from peer.cli.consent import standing_consent
from peer.home.config import Home, save_identity
from protocol.membership.identity import found_network

from .test_setup import RECOVERY_LINK

LOST = "11" * 32
FOUNDER = "22" * 32
GRANT = {
    "id": "g",
    "state": "active",
    "terms": {"device": LOST, "device_name": "attic", "dataset": "a", "dataset_name": "air"},
}


@pytest.fixture
def follower(daemon, monkeypatch):
    save_identity(Home(daemon.home), found_network(b"r" * 32, b"a" * 32, b"p" * 32, time.time()))
    monkeypatch.setattr(standing_consent, "format_request", lambda *_, **__: [])
    daemon.respond("GET /status", {"membership": {"former_founders": [LOST]}})
    daemon.respond("GET /peers", {"peers": [{"id": FOUNDER, "name": "barn", "own_name": "barn"}]})
    daemon.respond("GET /standing-grants", {"grants": [GRANT]})
    daemon.respond("POST /recovery/join", {"peer": "33" * 32, "founder": FOUNDER})
    daemon.respond("POST /standing-grants/g/move", GRANT)
    return daemon


def list_posts(daemon):
    return [path for method, path, _ in daemon.asked if method == "POST"]


def test_yes_alone_only_suggests_the_move(chinwag, follower):
    assert "--move-consent attic" in chinwag("recover", RECOVERY_LINK, "--yes").out
    assert list_posts(follower) == ["/recovery/join"]


def test_named_consent_is_moved(chinwag, follower):
    assert chinwag("recover", RECOVERY_LINK, "--move-consent", "attic", "--yes").code == 0
    assert follower.body_of("POST /standing-grants/g/move") == {"device": FOUNDER}


@pytest.mark.parametrize(("dataset", "is_kept"), [("a", True), ("b", False)])
def test_move_keeps_the_founders_own_consent(chinwag, follower, dataset, is_kept):
    terms = GRANT["terms"] | {"device": FOUNDER, "device_name": "barn", "dataset": dataset}
    follower.respond("GET /standing-grants", {"grants": [GRANT, GRANT | {"terms": terms}]})
    follower.respond("POST /standing-grants/g/revoke", GRANT)
    ran = chinwag("recover", RECOVERY_LINK, "--move-consent", "attic", "--yes")
    assert ran.code == 0
    assert ("chinwag allow barn --data air" in ran.err) == is_kept
    assert ("/standing-grants/g/revoke" in list_posts(follower)) == is_kept
    assert ("/standing-grants/g/move" in list_posts(follower)) != is_kept


@pytest.mark.parametrize("options", [("shed", "--yes"), ("attic",), ("attic", "--allow", "--yes")])
def test_impossible_move_is_refused_before_the_recovery(chinwag, follower, options):
    assert chinwag("recover", RECOVERY_LINK, "--move-consent", *options).code == 2
    assert list_posts(follower) == []

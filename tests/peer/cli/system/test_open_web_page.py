"""Tests of `chinwag open`, which starts the daemon and opens its web page."""

import urllib.request

import pytest

from peer.cli.membership.init import ensure_peer
from peer.cli.system import open_web_page as opening
from peer.home.config import Home


@pytest.mark.slow
def test_open_starts_daemon_at_a_stable_address(chinwag, home):
    ensure_peer(Home(home))
    config = (home / "config.toml").read_text()
    (home / "config.toml").write_text(
        config.replace("[peer]\n", '[peer]\nport = 0\ninterfaces = ["127.0.0.1"]\n')
    )
    try:
        found = chinwag("open", "--json").json
        assert found["is_shown"] is False
        with urllib.request.urlopen(found["url"]) as page:
            assert b"Chinwag" in page.read()
        chinwag("stop")
        assert (
            chinwag("open", "--json").json["url"].partition("#")[0]
            == found["url"].partition("#")[0]
        )
    finally:
        chinwag("stop")


@pytest.mark.parametrize(
    ("about", "seen"),
    [
        ({"DISPLAY": ":0"}, True),
        ({"WAYLAND_DISPLAY": "w"}, True),
        ({}, False),
        ({"DISPLAY": ":10", "SSH_CONNECTION": "a b"}, False),
    ],
)
def test_browser_requires_a_local_display(monkeypatch, about, seen):
    for name in ("DISPLAY", "WAYLAND_DISPLAY", "SSH_CONNECTION", "SSH_TTY"):
        monkeypatch.delenv(name, raising=False)
    for name, value in about.items():
        monkeypatch.setenv(name, value)
    monkeypatch.setattr(opening.sys, "platform", "linux")
    assert opening.has_display() is seen


@pytest.mark.parametrize(
    ("connection", "command"),
    [
        ("10.0.0.2 50000 10.0.0.7 22", "ssh -N -L 8123:127.0.0.1:8123 pi@10.0.0.7"),
        ("fd00::2 50000 fd00::7 2222", "ssh -N -L 8123:127.0.0.1:8123 -p 2222 pi@fd00::7"),
        ("", None),
    ],
)
def test_ssh_session_gets_the_command_for_a_tunnel(monkeypatch, connection, command):
    monkeypatch.setenv("SSH_CONNECTION", connection)
    monkeypatch.setattr("getpass.getuser", lambda: "pi")
    assert opening.format_tunnel_command("http://127.0.0.1:8123/#t=abc") == command

"""Tests of login tokens, session cookies and static files."""

import json
import os
import stat
import sys

import pytest
from starlette.datastructures import Headers

from peer.web.browser_sessions import LOGIN_TOKEN_TTL_S, MAX_LOGIN_TOKENS, Sessions
from peer.web.static import load_page_files


class Clock:
    now = 100.0

    def __call__(self):
        return self.now


@pytest.fixture
def clock():
    return Clock()


@pytest.fixture
def sessions(tmp_path, clock):
    found = Sessions(tmp_path / "page.json", clock)
    found.save_port(4321)
    return found


def log_in(sessions):
    """Return the request headers of a page that has logged in."""
    response = sessions.build_login_headers(sessions.redeem_token(sessions.create_login_token()))
    return {
        "cookie": response["Set-Cookie"].partition(";")[0],
        "x-chinwag": response["X-Chinwag-Key"],
    }


def test_login_token_is_single_use_and_expires(sessions, clock):
    word = sessions.create_login_token()
    cookie = sessions.redeem_token(word)
    assert cookie.startswith("chinwag-4321=")
    assert {"HttpOnly", "SameSite=Strict", "Path=/"} <= set(cookie.split("; "))
    assert sessions.redeem_token(word) is None
    assert sessions.redeem_token("") is None
    late = sessions.create_login_token()
    clock.now += LOGIN_TOKEN_TTL_S
    assert sessions.redeem_token(late) is None


def test_oldest_login_token_is_evicted(sessions):
    words = [sessions.create_login_token() for _ in range(MAX_LOGIN_TOKENS + 1)]
    assert sessions.redeem_token(words[0]) is None
    assert all(sessions.redeem_token(word) for word in words[1:])


@pytest.mark.parametrize("other", ['settings={"theme":"dark"}', "user=two words", "a/b=1"])
def test_cookies_of_other_local_programs_are_ignored(sessions, other):
    own = log_in(sessions)
    assert sessions.is_authenticated(Headers(own | {"cookie": f"{other}; {own['cookie']}"}), "GET")
    assert not sessions.is_authenticated(Headers(own | {"cookie": other}), "GET")


@pytest.mark.parametrize("method", ["GET", "POST"])
def test_cookie_that_reached_another_local_server_is_not_enough(sessions, method):
    cookie = log_in(sessions)["cookie"]
    assert not sessions.is_authenticated(Headers({"cookie": cookie}), method)
    assert not sessions.is_authenticated(Headers({"cookie": cookie, "x-chinwag": "page"}), method)
    assert not sessions.is_authenticated(
        Headers({"cookie": cookie, "x-chinwag": cookie.partition("=")[2]}), method
    )


def test_session_file_without_a_page_key_keeps_its_port_and_gets_a_key(tmp_path):
    (tmp_path / "page.json").write_text(json.dumps({"cookie": "x" * 40, "port": 4321}))
    upgraded = Sessions(tmp_path / "page.json")
    assert upgraded.port == 4321
    upgraded.save_port(4321)
    assert Sessions(tmp_path / "page.json").is_authenticated(Headers(log_in(upgraded)), "GET")


def test_session_survives_daemon_restart(tmp_path, sessions):
    own = log_in(sessions)
    again = Sessions(tmp_path / "page.json")
    assert again.port == 4321
    assert again.is_authenticated(Headers(own | {"host": "127.0.0.1:4321"}), "GET")
    if sys.platform != "win32":
        assert stat.S_IMODE(os.stat(tmp_path / "page.json").st_mode) == 0o600


@pytest.mark.parametrize(
    "left",
    ["", "[]", "{}", '{"cookie": "short", "port": 1}', json.dumps({"cookie": "x" * 40, "port": 0})],
)
def test_corrupt_session_file_is_replaced(tmp_path, left):
    (tmp_path / "page.json").write_text(left)
    again = Sessions(tmp_path / "page.json")
    again.save_port(4321)
    assert not again.is_authenticated(
        Headers(log_in(again) | {"cookie": f"chinwag-4321={'x' * 40}"}), "GET"
    )
    assert Sessions(tmp_path / "page.json").is_authenticated(Headers(log_in(again)), "GET")


def test_cross_origin_requests_are_rejected(sessions):
    own = log_in(sessions) | {"host": "127.0.0.1:4321"}

    def knows(method="POST", **more):
        return sessions.is_authenticated(
            Headers(own | {name.replace("_", "-"): value for name, value in more.items()}), method
        )

    assert knows(origin="http://127.0.0.1:4321", sec_fetch_site="same-origin")
    assert not knows(origin="http://127.0.0.1:8000", sec_fetch_site="same-site")
    assert not knows("GET", sec_fetch_site="same-site")
    assert not knows(origin="null")
    cookie_only = Headers({"cookie": own["cookie"]})
    assert not sessions.is_authenticated(cookie_only, "POST", query_key=own["x-chinwag"])
    assert sessions.is_authenticated(cookie_only, "GET", query_key=own["x-chinwag"])
    assert not knows(cookie="chinwag-4321=wrong")
    assert not knows(cookie="")


def test_static_files_are_complete_and_small():
    found = load_page_files()
    assert found["/"][1].startswith(b"<!doctype html>")
    assert {
        "/index.html",
        "/style.css",
        "/icon.svg",
        "/js/main.js",
        "/js/views/home.js",
    } <= found.keys()
    assert sum(len(content) for path, (_, content) in found.items() if path != "/") < 600_000

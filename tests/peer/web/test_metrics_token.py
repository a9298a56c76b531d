"""The metrics token lasts, and opens nothing but `/metrics`."""

import asyncio
from unittest.mock import AsyncMock

import pytest

from peer.local_api.api_client import API
from peer.text.errors import ControlError
from peer.web.auth import AuthMiddleware
from peer.web.browser_sessions import Sessions
from peer.web.metrics_token import FILE, load_metrics_token


def is_admitted(home, method, path, token, metrics_token):
    app = AsyncMock()
    middleware = AuthMiddleware(app, "control", Sessions(home / "page.json"), metrics_token)
    headers = [(b"host", b"127.0.0.1"), (b"authorization", b"Bearer " + token)]
    scope = {
        "type": "http",
        "scheme": "http",
        "method": method,
        "path": API + path,
        "query_string": b"",
        "headers": headers,
    }
    asyncio.run(middleware(scope, AsyncMock(), AsyncMock()))
    return app.called


def test_token_reads_only_the_metrics(tmp_path):
    token = load_metrics_token(tmp_path)
    assert is_admitted(tmp_path, "GET", "/metrics", token, token)
    assert is_admitted(tmp_path, "GET", "/metrics", b"control", token)
    assert not is_admitted(tmp_path, "GET", "/metrics", b"wrong", token)
    assert not is_admitted(tmp_path, "GET", "/metrics", b"", None)
    for method, path in [
        ("POST", "/metrics"),
        ("GET", "/status"),
        ("POST", "/invites"),
        ("POST", "/links"),
    ]:
        assert not is_admitted(tmp_path, method, path, token, token)


def test_token_lasts_until_its_file_is_deleted(tmp_path):
    token = load_metrics_token(tmp_path)
    assert load_metrics_token(tmp_path) == token
    (tmp_path / FILE).unlink()
    assert load_metrics_token(tmp_path) != token


def test_short_token_is_refused(tmp_path):
    (tmp_path / FILE).write_text("short\n")
    with pytest.raises(ControlError):
        load_metrics_token(tmp_path)

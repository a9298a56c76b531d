"""Tests of remote access, which requires both TLS and a password."""

from __future__ import annotations

import asyncio
import contextlib
import http.client
import ipaddress
import json
import socket
import ssl
import sys
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from peer.cli.membership.init import ensure_peer, update_config
from peer.home.config import ConfigError, ControlTable, Home, load_config
from peer.local_api.api_client import Control
from peer.text.errors import ControlError, Exit
from peer.web.api import Api
from peer.web.remote_access import (
    FAILED_LOGIN_WINDOW_S,
    MAX_CONNECTIONS,
    MAX_FAILED_LOGINS,
    Password,
    RemoteAccessConfig,
    TooManyGuesses,
)
from peer.web.server import WebServer
from tests.peer.web.test_api import Stub

PASSWORD = "correct horse"
PAGE = {"X-Chinwag": "page"}


@pytest.fixture
def settings(tmp_path: Path) -> ControlTable:
    return prepare(tmp_path)


def prepare(home: Path) -> ControlTable:
    """Write a loopback certificate, its key and a password to the home folder, and return matching
    settings.
    """
    key, now = ec.generate_private_key(ec.SECP256R1()), datetime.now(UTC)
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "pi")])
    builder = x509.CertificateBuilder(
        name,
        name,
        key.public_key(),
        x509.random_serial_number(),
        now - timedelta(1),
        now + timedelta(1),
    )
    builder = builder.add_extension(
        x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address("127.0.0.1"))]),
        critical=False,
    )
    (home / "page.pem").write_bytes(
        builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)
    )
    plain = (
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.NoEncryption(),
    )
    (home / "page.key").write_bytes(key.private_bytes(*plain))
    (home / "password").write_text(PASSWORD + "\n")
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        where = f"127.0.0.1:{free.getsockname()[1]}"
    return ControlTable(
        address=where, certificate="page.pem", key="page.key", password_file="password"
    )


def run_with_clients(
    home: Path, settings: ControlTable, act: Callable[[Control, http.client.HTTPSConnection], None]
) -> None:
    """Serve a stub daemon over HTTP and HTTPS, and call `act` with a client for each."""

    async def serve() -> None:
        stub, config = Stub(home), RemoteAccessConfig.load(home, settings)
        assert config is not None
        web = WebServer(home / "control.json", 0, config)
        await web.start(Api(stub).app(web.token, web.sessions))  # type: ignore[arg-type]
        trusted = ssl.create_default_context(cafile=str(config.certificate))
        remote = http.client.HTTPSConnection(*config.address, timeout=60, context=trusted)
        try:
            await asyncio.to_thread(act, Control.of(home), remote)
        finally:
            remote.close()
            stub.ring.close()
            await web.stop()

    asyncio.run(serve())


def send_request(
    connection: http.client.HTTPConnection, path: str, headers: dict[str, str], body: Any = None
) -> tuple[int, dict[str, Any], str]:
    connection.request(
        "GET" if body is None else "POST",
        f"/api/v1{path}",
        None if body is None else json.dumps(body),
        headers,
    )
    answer = connection.getresponse()
    return answer.status, json.loads(answer.read()), answer.headers.get("set-cookie", "")


def test_remote_session_lasts_until_password_changes(
    tmp_path: Path, settings: ControlTable
) -> None:
    session_headers = dict(PAGE)

    def act(control: Control, remote: http.client.HTTPSConnection) -> None:
        assert send_request(remote, "/status", PAGE)[0] == 401
        status, found, cookie = send_request(
            remote, "/session", PAGE, {"password": "correct house"}
        )
        assert (status, found["error"], cookie) == (401, "Incorrect password.", "")
        # The CSRF header is missing.
        assert send_request(remote, "/session", {}, {"password": PASSWORD})[0] == 401
        status, found, cookie = send_request(remote, "/session", PAGE, {"password": PASSWORD})
        assert (status, found) == (200, {"name": "pi"})
        assert {"Secure", "HttpOnly", "SameSite=Strict"} <= set(cookie.split("; "))
        session_headers["Cookie"] = cookie.partition(";")[0]
        assert send_request(remote, "/status", session_headers)[0] == 200
        assert (
            send_request(remote, "/status", session_headers | {"Origin": "https://evil.example"})[0]
            == 401
        )

        local = http.client.HTTPConnection(control.host, control.port, timeout=60)
        assert send_request(local, "/status", session_headers)[0] == 401
        # Loopback accepts only login links.
        assert send_request(local, "/session", PAGE, {"password": PASSWORD})[0] == 401
        claimed = PAGE | {
            "Authorization": f"Bearer {control.token}",
            "X-Forwarded-Proto": "https",
            "Host": "evil.example",
        }
        assert send_request(local, "/status", claimed)[0] == 403
        local.close()
        assert control.get("/status")["name"] == "pi"

    run_with_clients(tmp_path, settings, act)
    (tmp_path / "password").write_text("another horse")

    def after(control: Control, remote: http.client.HTTPSConnection) -> None:
        assert send_request(remote, "/status", session_headers)[0] == 401
        assert send_request(remote, "/session", PAGE, {"password": "another horse"})[0] == 200

    run_with_clients(tmp_path, settings, after)


def test_password_attempts_are_rate_limited_globally() -> None:
    now = 0.0
    password = Password(PASSWORD, lambda: now)
    assert not any(password.verify(f"guess {n}") for n in range(MAX_FAILED_LOGINS))
    with pytest.raises(TooManyGuesses) as caught:
        password.verify(PASSWORD)
    assert caught.value.wait_s == FAILED_LOGIN_WINDOW_S
    now = FAILED_LOGIN_WINDOW_S
    assert password.verify(PASSWORD)


@pytest.mark.skipif(sys.platform == "win32", reason="connections are not counted there")
def test_idle_remote_connections_do_not_block_local_api(
    tmp_path: Path, settings: ControlTable
) -> None:
    def act(control: Control, remote: http.client.HTTPSConnection) -> None:
        where = remote.host, remote.port
        silent = [socket.create_connection(where, timeout=60) for _ in range(MAX_CONNECTIONS)]
        with socket.create_connection(where, timeout=60) as late:
            assert late.recv(1) == b""
        assert control.get("/status")["name"] == "pi"
        for connection in silent:
            connection.close()
        while True:  # Retry until the daemon notices the closed connections.
            with contextlib.suppress(OSError):
                assert send_request(remote, "/status", PAGE)[0] == 401
                break
            remote.close()

    run_with_clients(tmp_path, settings, act)


@pytest.mark.parametrize("left_out", ["certificate", "key", "password_file"])
def test_remote_address_requires_tls_and_password(tmp_path: Path, left_out: str) -> None:
    lines = {
        name: f'{name} = "x"'
        for name in ("certificate", "key", "password_file")
        if name != left_out
    }
    (tmp_path / "config.toml").write_text(
        "\n".join(['[peer]\nname = "pi"\n[control]\naddress = "192.168.1.20"', *lines.values()])
    )
    with pytest.raises(ConfigError, match=f"only with TLS and a password; missing: {left_out}"):
        load_config(Home(tmp_path))


@pytest.mark.parametrize(
    ("file", "content"),
    [("page.pem", "nothing"), ("page.key", ""), ("password", "short"), ("password", None)],
)
def test_unusable_credentials_prevent_startup(
    tmp_path: Path, settings: ControlTable, file: str, content: str | None
) -> None:
    (tmp_path / file).unlink() if content is None else (tmp_path / file).write_text(content)
    with pytest.raises(
        ControlError, match="password" if file == "password" else "certificate"
    ) as caught:
        run_with_clients(tmp_path, settings, lambda *_: pytest.fail("it is served"))
    assert caught.value.exit == Exit.USAGE
    assert not (tmp_path / "control.json").exists()


def test_password_does_not_permit_naming_a_file(tmp_path: Path, settings: ControlTable) -> None:
    ensure_peer(Home(tmp_path))
    private = tmp_path / "private.csv"
    private.write_text("a,b\n1,2\n")
    requests = [
        ("/datasets", {"source": str(private)}),
        ("/datasets", {"source": str(tmp_path / "*.csv")}),
        ("/media-datasets", {"source": str(tmp_path)}),
        ("/tasks/any/accept", {"test": str(private)}),
        ("/tasks/any/preview", {"source": str(private)}),
    ]

    def act(control: Control, remote: http.client.HTTPSConnection) -> None:
        cookie = send_request(remote, "/session", PAGE, {"password": PASSWORD})[2]
        session = PAGE | {"Cookie": cookie.partition(";")[0]}
        for path, body in requests:
            status, found, _ = send_request(remote, path, session, body)
            assert (status, "only on the device itself" in found["error"]) == (403, True), path
        # The next check, of the task's name, is reached with the token or with a known file.
        token = {"Authorization": f"Bearer {control.token}"}
        assert send_request(remote, "/tasks/any/accept", token, requests[0][1])[0] == 404
        update_config(Home(tmp_path), str(private), None, None)
        assert send_request(remote, "/tasks/any/accept", session, requests[0][1])[0] == 404

    run_with_clients(tmp_path, settings, act)


@pytest.mark.parametrize("field", ["authority", "certificate", "key"])
def test_password_does_not_permit_naming_a_certificate_for_a_broker(
    tmp_path: Path, settings: ControlTable, field: str
) -> None:
    ensure_peer(Home(tmp_path))
    # The URL is invalid, so a request that passes the guard ends before any connection.
    body = {"url": "ftp://", field: str(tmp_path / "page.key")}

    def act(control: Control, remote: http.client.HTTPSConnection) -> None:
        cookie = send_request(remote, "/session", PAGE, {"password": PASSWORD})[2]
        session = PAGE | {"Cookie": cookie.partition(";")[0]}
        token = {"Authorization": f"Bearer {control.token}"}
        assert send_request(remote, "/relays", token, body)[0] == 400
        assert send_request(remote, "/relays", session, {"url": "ftp://"})[0] == 400
        assert send_request(remote, "/relays", session, body)[0] == 403

    run_with_clients(tmp_path, settings, act)


def test_busy_remote_port_is_bound_once_it_is_free(
    tmp_path: Path, settings: ControlTable, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("peer.web.server.REBIND_S", 0.01)
    config = RemoteAccessConfig.load(tmp_path, settings)
    assert config is not None

    async def serve() -> None:
        web = WebServer(tmp_path / "control.json", 0, config)
        with socket.create_server(config.address):
            await web.start(Api(Stub(tmp_path)).app(web.token, web.sessions))  # type: ignore[arg-type]
            assert str(config.address[1]) in str(web.find_remote_problem())
        async with asyncio.timeout(60):
            while web.find_remote_problem():  # noqa: ASYNC110
                await asyncio.sleep(0.01)
        with pytest.raises(OSError, match="in use"):
            socket.create_server(config.address)
        await web.stop()

    asyncio.run(serve())

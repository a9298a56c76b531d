"""Tests of the codes and sessions with which phones open the page."""

import asyncio
import http.client
import logging
import sqlite3
import ssl
from contextlib import closing
from ipaddress import ip_interface
from unittest.mock import AsyncMock, Mock
from urllib.parse import urlsplit

import pytest
from starlette.datastructures import Headers

from peer.cli.system.phone_access import manage_phones
from peer.discovery.interfaces import Interface
from peer.doctor.checks import check_phones
from peer.doctor.firewall import inspect_ufw
from peer.home.database import acquire_writer_lock
from peer.home.phone_files import read_phone_port
from peer.text.errors import ControlError
from peer.web.file_access import PROGRAM_PATHS
from peer.web.phone_certificate import names_address
from peer.web.phone_sessions import CODE_TTL_S, SESSION_TTL_S, PhoneSessions
from peer.web.remote_access import MAX_FAILED_LOGINS, TooManyGuesses
from peer.web.routes.phones import order_addresses
from tests.peer.daemon.local_daemons import ONE, get, make_home, post, running
from tests.peer.web.test_remote_access import PAGE, send_request


@pytest.fixture
def clock():
    return Mock(return_value=1000.0)


@pytest.fixture
def phones(tmp_path, clock):
    sessions = PhoneSessions(tmp_path / "phones.json", clock)
    sessions.server = Mock(serve_phones=AsyncMock(return_value=8787))
    return sessions


def create_code(phones):
    return asyncio.run(phones.create_code("192.0.2.1"))


def log_in(phones, code):
    """Return the headers of the phone's later requests, or None if it is refused."""
    cookie = phones.log_in(code, Headers({"user-agent": "Mozilla/5.0 (iPhone)"}), "192.0.2.9")
    return cookie and Headers({"cookie": cookie.partition(";")[0]})


def test_code_works_once_and_only_in_time(phones, clock):
    used = create_code(phones)
    late = create_code(phones)
    assert phones.find(log_in(phones, used)).system == "iPhone"
    assert log_in(phones, used) is None
    clock.return_value += CODE_TTL_S
    assert log_in(phones, late) is None


def test_guesses_are_limited_without_ending_a_session(phones):
    headers = log_in(phones, create_code(phones))
    code = create_code(phones)
    for guess in ["", "é", *map(str, range(MAX_FAILED_LOGINS - 2))]:
        assert log_in(phones, guess) is None
    with pytest.raises(TooManyGuesses):
        log_in(phones, code)
    assert phones.find(headers)


def test_each_session_ends_by_itself(phones, clock):
    first = log_in(phones, create_code(phones))
    second = log_in(phones, create_code(phones))
    phones.end(phones.find(first))
    assert phones.find(first) is None
    assert phones.find(second)
    clock.return_value += SESSION_TTL_S
    assert phones.find(second) is None


def test_ended_session_stays_ended_after_a_restart(phones, tmp_path, clock):
    lost = log_in(phones, create_code(phones))
    kept = log_in(phones, create_code(phones))
    phones.end(phones.find(lost))
    restarted = PhoneSessions(tmp_path / "phones.json", clock)
    assert restarted.find(lost) is None
    assert restarted.find(kept)


def test_access_is_switched_off_without_a_daemon_but_not_behind_its_back(phones, tmp_path):
    make_home(tmp_path, ONE)
    create_code(phones)
    out = Mock(home=tmp_path)
    with closing(acquire_writer_lock(tmp_path)), pytest.raises(ControlError):
        manage_phones(out, None, ends_access=True)
    assert read_phone_port(tmp_path) == 8787
    manage_phones(out, None, ends_access=True)
    assert not list(tmp_path.glob("phones.*"))


@pytest.mark.parametrize(("ports", "is_ok"), [("8786", False), ("8786:8787", True)])
def test_doctor_names_a_firewall_that_admits_only_peers(ports, is_ok):
    rules = f"Status: active\nDefault: deny (incoming)\n{ports}/tcp  ALLOW IN  Anywhere"
    check = check_phones(8787, inspect_ufw(rules, 8787), inspect_ufw(rules, 8786))
    assert check.is_ok == is_ok
    assert check.next == (None if is_ok else "sudo ufw allow 8787/tcp")


def test_port_and_certificate_follow_a_new_address_but_not_an_outage(phones, monkeypatch):
    monkeypatch.setattr("peer.web.phone_sessions.PORT_RELEASE_S", 0)
    for address in ("127.0.0.1", "192.0.2.1", "192.0.2.1", "192.0.2.2", "127.0.0.1"):
        asyncio.run(phones.create_code(address))
    hosts = [call.args[0] for call in phones.server.serve_phones.call_args_list]
    assert hosts == ["127.0.0.1", "0.0.0.0", "0.0.0.0"]
    assert names_address(phones.certificate, "192.0.2.2")


def test_link_prefers_the_network_with_the_default_route():
    home = Interface("eth1", "eth1", 2, (ip_interface("192.0.2.1/24"),), has_default_route=True)
    advertised = ["198.51.100.1:8786", "[2001:db8::1]:8786", "192.0.2.1:8786"]
    assert order_addresses(advertised, [home]) == ["192.0.2.1", "198.51.100.1"]


def test_nothing_from_before_access_was_off_works_again(phones, tmp_path):
    headers = log_in(phones, create_code(phones))
    code = create_code(phones)
    phones.switch_off()
    assert not list(tmp_path.iterdir())
    create_code(phones)
    assert phones.find(headers) is None
    assert log_in(phones, code) is None


class Phone:
    """An HTTPS client that trusts only the daemon's certificate."""

    def __init__(self, home, link):
        self.url = urlsplit(link["url"])
        self.code = self.url.fragment.removeprefix("t=")
        self.headers = dict(PAGE)
        self._context = ssl.create_default_context(cafile=home.path / "phones.pem")
        self._context.verify_flags &= ~ssl.VERIFY_X509_STRICT

    def connect(self):
        return http.client.HTTPSConnection(self.url.netloc, timeout=60, context=self._context)

    async def send(self, path, body=None, **headers):
        """Return the status of the response, and keep its cookie."""
        with closing(self.connect()) as connection:
            arguments = (connection, path, self.headers | headers, body)
            status, _, cookie = await asyncio.to_thread(send_request, *arguments)
        if cookie:
            self.headers["Cookie"] = cookie.partition(";")[0]
        return status


async def tour_phone_routes(folder):
    """Log in, outlast a restart, lose the session and then the port. Return the secrets."""
    home = make_home(folder / "camera-with-phone", ONE)
    async with running(home) as daemon:
        assert await get(daemon, "/phones") == {"port": None, "sessions": []}
        phone = Phone(home, await post(daemon, "/phones/link"))
        assert await phone.send("/status") == 401
        local_token = (await post(daemon, "/links"))["url"].partition("#t=")[2]
        assert await phone.send("/session", {"word": local_token}) == 401
        assert await phone.send("/session", {"word": phone.code}) == 200
        assert await phone.send("/session", {"word": phone.code}) == 401
        assert await phone.send("/status", Origin="https://other.example") == 401
        assert await phone.send("/datasets", {"source": str(home.control)}) == 403
        assert await phone.send("/phones/link", {}) == 403
        assert await phone.send("/links", {}) == 403
        for path in PROGRAM_PATHS:
            body = None if path.endswith("/turn") else {}
            assert await phone.send(path.format(id="any"), body) == 403, path
    secrets = [phone.code, phone.headers["Cookie"].partition("=")[2]]
    stored = b"".join(path.read_bytes() for path in home.path.rglob("*") if path.is_file())
    assert not any(secret.encode() in stored for secret in secrets)

    async with running(home) as daemon:
        assert await phone.send("/status") == 200
        [session] = (await get(daemon, "/phones"))["sessions"]
        with closing(phone.connect()) as connection:
            await asyncio.to_thread(
                connection.request, "GET", "/api/v1/events", None, phone.headers
            )
            stream = await asyncio.to_thread(connection.getresponse)
            await post(daemon, f"/phones/{session['id']}/end")
            await post(daemon, "/pause")
            assert b"sharing.paused" not in await asyncio.to_thread(stream.read)
        assert await phone.send("/status") == 401
        with pytest.raises(ControlError, match="No phone"):
            await post(daemon, f"/phones/{session['id']}/end")
        await post(daemon, "/phones/off")
        with pytest.raises(ConnectionError):
            await phone.send("/status")
    return secrets


@pytest.mark.slow
def test_secrets_of_a_phone_reach_no_log(tmp_path, caplog):
    caplog.set_level(logging.DEBUG)
    secrets = asyncio.run(tour_phone_routes(tmp_path))
    assert caplog.text
    assert not any(secret in caplog.text for secret in secrets)


@pytest.mark.slow
def test_phone_gets_neither_the_page_key_nor_another_table_of_a_database(tmp_path):
    path = tmp_path / "home.db"
    with closing(sqlite3.connect(path)) as database, database:
        for table in ("meter", "diary"):
            database.execute(f"create table {table} (amount, kind)")
            database.executemany(f"insert into {table} values (?, ?)", enumerate("ab" * 30))

    async def main():
        home = make_home(tmp_path / "hub", ONE)
        async with running(home) as daemon:
            await post(daemon, "/datasets", {"source": f"{path}#meter", "name": "meter"})
            phone = Phone(home, await post(daemon, "/phones/link"))
            with closing(phone.connect()) as connection:
                body = f'{{"word": "{phone.code}"}}'
                await asyncio.to_thread(connection.request, "POST", "/api/v1/session", body, PAGE)
                login = await asyncio.to_thread(connection.getresponse)
            assert login.getheader("X-Chinwag-Key") is None
            phone.headers["Cookie"] = login.getheader("Set-Cookie").partition(";")[0]
            for source in (f"{path}#diary", "meter#diary", str(path)):
                assert await phone.send("/datasets", {"source": source}) == 403
            assert await phone.send("/datasets", {"source": "meter"}) == 200

    asyncio.run(main())

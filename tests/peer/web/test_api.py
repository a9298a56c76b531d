"""Tests of REST endpoints, validation and authentication over real sockets."""

from __future__ import annotations

import asyncio
import contextlib
import http.client
import json
import os
import stat
import sys
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

import pytest

from peer.consent.audit_log import AuditEntry
from peer.consent.grants import Grant
from peer.core.events import (
    AddTask,
    Event,
    LeaveTask,
    Notify,
    OpenInvite,
    PauseSharing,
    ResumeSharing,
    RevokePeer,
    SetGrant,
    TaskId,
)
from peer.core.notifications import CommandRejected
from peer.daemon.core_event_loop import MonotonicWallClock
from peer.daemon.event_stream import EventRing
from peer.home.audit_log import read_audit_log
from peer.home.config import Home
from peer.home.dismissed_doubts import DismissedDoubts
from peer.home.store import Store
from peer.local_api.api_client import Control
from peer.status.wording import NEEDS_UPDATE
from peer.text.errors import ControlError, Exit
from peer.web.api import Api
from peer.web.auth import MAX_BODY_BYTES
from peer.web.server import WebServer
from protocol.cards.tasks import Task
from protocol.membership.identity import Identity, PeerId, format_short_id, found_network
from protocol.membership.joining import read_link
from protocol.signed_envelopes import card_id, open_card
from protocol.wire import decode

TASK = {
    "name": "pumps",
    "columns": [{"name": "temp"}],
    "target": {"name": "fault", "classes": ["no", "yes"]},
    "model": "lda",
    "privacy": "open",
}
NOON = 1_790_000_000.0
LAPTOP, NAS = "11" * 32, "22" * 32


class Stub:
    """A stub of the daemon interface that the API uses."""

    def __init__(self, home: Path) -> None:
        self.home = Home(home)
        self.dismissed = DismissedDoubts(home)
        self.clock = MonotonicWallClock()
        self.ring = EventRing(1)
        self.identity: Identity = found_network(b"r" * 32, b"a" * 32, b"p" * 32, self.clock.now())
        self.node = SimpleNamespace(
            get_terms=lambda task: Grant(),
            list_cohort=lambda task: (),
            describe_sharing=lambda now: [],
        )
        self.asked: list[Event] = []
        self.answer: tuple[Notify, ...] = ()
        self.known: list[dict[str, Any]] = [
            {"id": "ab" * 32, "name": "digits", "decision": "offered"}
        ]
        self.reachable = ["192.168.1.20:8786"]
        self.history = mock.Mock()
        self.fault: ControlError | None = None
        self.is_stopped = False
        self.paused_since: float | None = None

    def status(self) -> dict[str, Any]:
        if self.fault is not None:
            raise self.fault
        return {"name": "pi", "loss": float("nan"), "tasks": []} | (
            {"paused_since": self.paused_since} if self.paused_since else {}
        )

    def peers(self) -> list[dict[str, Any]]:
        return [
            {
                "id": LAPTOP,
                "short": format_short_id(PeerId(bytes.fromhex(LAPTOP))),
                "name": "laptop",
            },
            {"id": NAS, "short": format_short_id(PeerId(bytes.fromhex(NAS))), "name": "twin"},
            {"id": "33" * 32, "short": "XXXX-XXXX", "name": "twin"},
        ]

    def tasks(self) -> list[dict[str, Any]]:
        return [
            {
                "original_id": task["id"],
                "former_ids": [],
                "author": "",
                "maintainer": "",
                "is_closed": False,
            }
            | task
            for task in self.known
        ]

    def addresses(self) -> list[str]:
        return self.reachable

    async def reload(self) -> bool:
        return True

    def stop(self) -> None:
        self.is_stopped = True

    async def wait_until_saved(self):
        pass

    async def ask(self, event: Event) -> tuple[Notify, ...]:
        self.asked.append(event)
        if isinstance(event, PauseSharing | ResumeSharing):
            self.paused_since = NOON if isinstance(event, PauseSharing) else None
        if isinstance(event, AddTask):
            self.known.append(
                {"id": card_id(event.card).hex(), "name": "pumps", "decision": "offered"}
            )
        return self.answer

    async def join(
        self, link: str, name: str | None, leave_network: bool, at: tuple[str, ...]
    ) -> None:
        raise RuntimeError("a defect of ours")


def run_with_stub(
    home: Path, act: Callable[[Any, Control], None], daemon: type[Stub] = Stub
) -> None:
    """Serve the API of a stub daemon and call `act` with a client in a thread."""

    async def serve() -> None:
        stub = daemon(home)
        web = WebServer(home / "control.json", 0)
        await web.start(Api(stub).app(web.token, web.sessions))  # type: ignore[arg-type]
        try:
            await asyncio.to_thread(act, stub, Control.of(home))
        finally:
            stub.ring.close()
            await web.stop()

    asyncio.run(serve())


def expect_error(call: Callable[[], object]) -> ControlError:
    with pytest.raises(ControlError) as caught:
        call()
    return caught.value


def send_raw(
    control: Control,
    path: str,
    headers: dict[str, str],
    method: str = "GET",
    body: bytes | None = None,
) -> tuple[int, dict[str, Any]]:
    """Send a request with exactly these headers and return the status and JSON body."""
    connection = http.client.HTTPConnection(control.host, control.port, timeout=60)
    connection.putrequest(method, path, skip_host=True, skip_accept_encoding=True)
    for name, value in (
        headers | ({} if body is None else {"Content-Length": str(len(body))})
    ).items():
        connection.putheader(name, value)
    connection.endheaders(body)
    answer = connection.getresponse()
    found = answer.status, json.loads(answer.read())
    connection.close()
    return found


def test_control_file_is_private_valid_and_removed_on_stop(tmp_path: Path) -> None:
    def act(stub: Stub, control: Control) -> None:
        path = tmp_path / "control.json"
        assert json.loads(path.read_text()).keys() == {"url", "token", "pid", "version"}
        assert (tmp_path / "token").read_text() == control.token
        if sys.platform != "win32":
            assert {stat.S_IMODE(file.stat().st_mode) for file in (path, tmp_path / "token")} == {
                0o600
            }
        assert control.pid == os.getpid()
        assert control.get("/status") == {"name": "pi", "loss": None, "tasks": []}

    run_with_stub(tmp_path, act)
    assert not any((tmp_path / name).exists() for name in ("control.json", "token"))


def test_stop_keeps_control_file_of_another_daemon(tmp_path: Path) -> None:
    def act(stub: Stub, control: Control) -> None:
        (tmp_path / "control.json").write_text('{"token": "another"}')

    run_with_stub(tmp_path, act)
    assert (tmp_path / "control.json").exists()


def test_requests_without_valid_token_are_rejected(tmp_path: Path) -> None:
    wrong = [
        None,
        "",
        "Bearer",
        "Bearer ",
        "Bearer wrong",
        "Basic {token}",
        "{token}",
        "Bearer {token}x",
    ]

    def act(stub: Stub, control: Control) -> None:
        for token in wrong:
            headers = {"Host": "localhost"}
            if token is not None:
                headers["Authorization"] = token.format(token=control.token)
            for path in ("/api/v1/status", "/api/v1/nothing", "/api/v1/events"):
                status, found = send_raw(control, path, headers)
                assert status == 401
                assert found["exit"] == Exit.REFUSED

    run_with_stub(tmp_path, act)


def test_dns_rebinding_host_is_rejected(tmp_path: Path) -> None:
    def act(stub: Stub, control: Control) -> None:
        def status(host: str) -> int:
            return send_raw(
                control,
                "/api/v1/status",
                {"Host": host, "Authorization": f"Bearer {control.token}"},
            )[0]

        for host in (f"127.0.0.1:{control.port}", "localhost", "LOCALHOST:1", "[::1]:80"):
            assert status(host) == 200
        for host in (
            "evil.example",
            "127.0.0.1.evil.example",
            "localhost:80:evil",
            "evil.example:80",
            "",
        ):
            assert status(host) == 403

    run_with_stub(tmp_path, act)


def test_oversized_body_is_rejected_even_when_chunked(tmp_path: Path) -> None:
    def act(stub: Stub, control: Control) -> None:
        error = expect_error(lambda: control.post("/join", {"link": "x" * MAX_BODY_BYTES}))
        assert "256 KiB" in error.sentence
        connection = http.client.HTTPConnection(control.host, control.port, timeout=60)
        pieces = (b"x" * 65536 for _ in range(5))
        connection.request(
            "POST",
            "/api/v1/join",
            pieces,
            {"Authorization": f"Bearer {control.token}"},
            encode_chunked=True,
        )
        assert connection.getresponse().status == 413
        connection.close()

    run_with_stub(tmp_path, act)


def test_grant_resolves_peer_names_and_is_listed_with_task(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # The stub's node has no activities.
    monkeypatch.setattr("peer.web.routes.activities.list_daemon_activities", lambda daemon: [])
    away = "44" * 32
    terms = {
        "hours": ["22:00", "6:05"],
        "every_s": 60,
        "only": ["laptop", away],
        "until": NOON,
        "not_metered": True,
    }

    def act(stub: Stub, control: Control) -> None:
        assert control.get("/grants") == {"grants": [], "activities": [], "sharing": []}
        control.post("/tasks/digits/grant", terms)
        given = Grant(
            NOON, (1320, 365), 60.0, (bytes.fromhex(LAPTOP), bytes.fromhex(away)), not_metered=True
        )
        assert stub.asked == [SetGrant(TaskId(b"\xab" * 32), given)]
        card = {
            "about": "",
            "leaves": "54 sums",
            "ends": None,
            "columns": [{"name": "temp"}],
            "privacy": "open",
            "thresholds": {"min_rows": 1, "min_peers": 2},
        }
        stub.known = [
            stub.known[0]
            | card
            | {"grant": given.to_dict() | {"is_whole": True, "record": "9f" * 8, "shut": None}}
        ]
        [found] = control.get("/grants")["grants"]
        assert (found["hours"], found["columns"], found["leaves"]) == (
            ["22:00", "06:05"],
            ["temp"],
            "54 sums",
        )
        assert found["only"] == [{"id": LAPTOP, "name": "laptop"}, {"id": away, "name": ""}]
        assert (found["not_on_battery"], found["not_metered"]) == (False, True)
        control.post("/tasks/digits/grant")
        assert stub.asked[-1] == SetGrant(TaskId(b"\xab" * 32), Grant())

    run_with_stub(tmp_path, act)


@pytest.mark.parametrize(
    "terms",
    [
        {"hours": ["22:00", "22:00"]},
        {"hours": ["24:00", "6:00"]},
        {"hours": ["22", "6"]},
        {"every_s": -1},
        {"only": []},
        {"when": 1},
    ],
)
def test_invalid_terms_are_rejected(tmp_path: Path, terms: dict[str, Any]) -> None:
    def act(stub: Stub, control: Control) -> None:
        assert expect_error(lambda: control.post("/tasks/digits/grant", terms)).exit == Exit.USAGE
        assert stub.asked == []

    run_with_stub(tmp_path, act)


def test_pause_returns_start_time(tmp_path: Path) -> None:
    def act(stub: Stub, control: Control) -> None:
        assert control.post("/pause") == {"paused_since": NOON}
        assert control.post("/resume") == {"paused_since": None}
        assert stub.asked == [PauseSharing(), ResumeSharing()]

    run_with_stub(tmp_path, act)


def test_audit_log_returns_requested_entries(tmp_path: Path) -> None:
    def act(stub: Stub, control: Control) -> None:
        with contextlib.closing(Store(tmp_path)) as store:
            store.commit(
                AuditEntry(
                    NOON + k, b"t" * 32, "pumps", "statistics", b"n" * 32, "nas", 100, b"d" * 32
                )
                for k in range(3)
            )
        assert control.get("/sent") == read_audit_log(tmp_path)
        assert [line["n"] for line in control.get("/sent?last=2")["lines"]] == [2, 3]
        for wrong in ("-1", "x", "10001", "99999999999999999999"):
            assert (
                expect_error(lambda wrong=wrong: control.get(f"/sent?last={wrong}")).exit
                == Exit.USAGE
            )

    run_with_stub(tmp_path, act)


def test_reload_reports_changes(tmp_path: Path) -> None:
    run_with_stub(
        tmp_path,
        lambda stub, control: (
            None
            if control.post("/reload") == {"changed": True}
            else pytest.fail("it says otherwise")
        ),
    )


def test_errors_share_one_format(tmp_path: Path) -> None:
    def act(stub: Stub, control: Control) -> None:
        headers = {"Host": "localhost", "Authorization": f"Bearer {control.token}"}
        assert send_raw(control, "/api/v1/nothing", headers)[0] == 404
        status, found = send_raw(control, "/api/v1/status", headers, "DELETE")
        assert (status, found.keys()) == (405, {"error", "next", "exit"})
        status, found = send_raw(control, "/api/v1/join", headers, "POST", b'{"link": "x"}')
        assert (status, found["exit"]) == (500, Exit.FAILED)
        status, found = send_raw(control, "/api/v1/join", headers, "POST", b'{"lonk": "x"}')
        assert (status, found["exit"]) == (400, Exit.USAGE)
        assert "did you mean 'link'" in found["error"]
        stub.fault = ControlError(
            "The daemon is changing networks.", "chinwag status", Exit.NOT_RUNNING
        )
        status, found = send_raw(control, "/api/v1/status", headers)
        assert status == 503
        assert found.pop("action")["command"] == "chinwag status"
        assert found == {
            "error": "The daemon is changing networks.",
            "next": "chinwag status",
            "exit": Exit.NOT_RUNNING,
        }

    run_with_stub(tmp_path, act)


def test_new_task_is_signed_and_identified_by_hash(tmp_path: Path) -> None:
    def act(stub: Stub, control: Control) -> None:
        found = control.post("/tasks", TASK)
        [event] = stub.asked
        assert isinstance(event, AddTask)
        signer, body = open_card("task", event.card)
        task = decode(Task, body)
        assert (signer, task.author, task.network) == (
            stub.identity.peer,
            stub.identity.peer,
            stub.identity.network,
        )
        assert abs(task.created - stub.clock.now()) < 60
        assert found == {"id": card_id(event.card).hex()}

    run_with_stub(tmp_path, act)


def test_invalid_task_names_bad_field(tmp_path: Path) -> None:
    def act(stub: Stub, control: Control) -> None:
        error = expect_error(lambda: control.post("/tasks", TASK | {"model": "gpt"}))
        assert error.exit == Exit.SCHEMA
        assert "Task.model" in error.sentence
        assert stub.asked == []

    run_with_stub(tmp_path, act)


def test_task_from_newer_version_asks_for_update(tmp_path: Path) -> None:
    def act(stub: Stub, control: Control) -> None:
        stub.known = [
            {"id": "ab" * 32, "name": "leaves", "decision": "offered", "obstacle": NEEDS_UPDATE}
        ]
        error = expect_error(lambda: control.post("/tasks/leaves/accept", {"source": "all.csv"}))
        assert (error.exit, error.next) == (
            Exit.VERSION,
            "update Chinwag, then chinwag task accept leaves",
        )
        assert (
            error.sentence
            == "The task 'leaves' was made with a newer Chinwag; update to take part."
        )
        assert stub.asked == []

    run_with_stub(tmp_path, act)


def test_ambiguous_task_name_requires_id(tmp_path: Path) -> None:
    def act(stub: Stub, control: Control) -> None:
        stub.known.append({"id": "cd" * 32, "name": "digits", "decision": "offered"})
        assert "2 tasks" in expect_error(lambda: control.post("/tasks/digits/leave")).sentence
        assert control.post("/tasks/cdcdcdcd/leave", {"at_once": True})["id"] == "cd" * 32
        assert stub.asked == [LeaveTask(TaskId(b"\xcd" * 32), False, True)]

    run_with_stub(tmp_path, act)


def test_invite_link_matches_token_given_to_core(tmp_path: Path) -> None:
    def act(stub: Stub, control: Control) -> None:
        found = control.post("/invites", {"ttl_s": 600, "may_invite": True})
        invite = read_link(found["link"])
        [event] = stub.asked
        assert isinstance(event, OpenInvite)
        assert (event.token, event.expires, event.may_invite) == (
            invite.token,
            invite.expires,
            True,
        )
        assert invite.inviter == stub.identity.peer
        assert list(invite.addresses) == found["addresses"] == ["192.168.1.20:8786"]
        assert control.post("/invites")["link"] != found["link"]

    run_with_stub(tmp_path, act)


def test_invite_requires_permission_and_address(tmp_path: Path) -> None:
    def act(stub: Stub, control: Control) -> None:
        assert expect_error(lambda: control.post("/invites", {"ttl_s": 1})).exit == Exit.USAGE
        stub.reachable = []
        assert expect_error(lambda: control.post("/invites")).exit == Exit.UNREACHABLE
        founder = stub.identity
        stub.identity = Identity(
            founder.key,
            founder.root,
            founder.inviter,
            founder.leaf,
            founder.authority_key,
            founder.authority,
        )
        assert (
            expect_error(lambda: control.post("/invites", {"may_invite": True})).exit
            == Exit.REFUSED
        )
        stub.identity = Identity(founder.key, founder.root, founder.inviter, founder.leaf)
        assert expect_error(lambda: control.post("/invites")).exit == Exit.REFUSED
        assert stub.asked == []

    run_with_stub(tmp_path, act)


def test_peer_is_revoked_by_id_short_id_or_name(tmp_path: Path) -> None:
    def act(stub: Stub, control: Control) -> None:
        for given in (
            LAPTOP,
            LAPTOP.upper(),
            format_short_id(PeerId(bytes.fromhex(LAPTOP))).lower(),
            "laptop",
        ):
            assert control.post("/revocations", {"peer": given}) == {"peer": LAPTOP}
        assert stub.asked == [RevokePeer(PeerId(bytes.fromhex(LAPTOP)))] * 4

    run_with_stub(tmp_path, act)


def test_ambiguous_or_refused_revocation_returns_error(tmp_path: Path) -> None:
    def act(stub: Stub, control: Control) -> None:
        assert (
            "2 peers"
            in expect_error(lambda: control.post("/revocations", {"peer": "twin"})).sentence
        )
        assert (
            expect_error(lambda: control.post("/revocations", {"peer": "nobody"})).exit
            == Exit.USAGE
        )
        assert stub.asked == []
        stub.answer = (CommandRejected("this device did not invite that one"),)
        error = expect_error(lambda: control.post("/revocations", {"peer": "laptop"}))
        assert (error.sentence, error.exit) == (
            "This device did not invite that one.",
            Exit.REFUSED,
        )

    run_with_stub(tmp_path, act)


def test_event_stream_resumes_from_last_event_id(tmp_path: Path) -> None:
    def act(stub: Stub, control: Control) -> None:
        stub.ring.publish("peer.connected", {"name": "laptop"})
        stub.ring.publish("score", {"now": 0.93})
        stream = control.events(last=1)
        event = next(stream)
        assert (event.id, event.kind, event.facts) == (2, "score", {"now": 0.93})
        stream.close()
        first = next(control.events(last=0))
        assert (first.id, first.kind) == (1, "peer.connected")
        odd = http.client.HTTPConnection(control.host, control.port, timeout=60)
        odd.request(
            "GET",
            "/api/v1/events",
            headers={"Authorization": f"Bearer {control.token}", "Last-Event-ID": "-1; x"},
        )
        assert odd.getresponse().status == 200
        odd.close()

    run_with_stub(tmp_path, act)


def test_stop_responds_before_shutdown(tmp_path: Path) -> None:
    def act(stub: Stub, control: Control) -> None:
        assert control.post("/stop") == {"stopping": True}
        assert stub.is_stopped

    run_with_stub(tmp_path, act)


def test_login_link_works_once_and_cookie_replaces_token(tmp_path: Path) -> None:
    def act(stub: Stub, control: Control) -> None:
        own = {"Host": f"127.0.0.1:{control.port}", "X-Chinwag": "page"}
        address, _, word = control.post("/links")["url"].partition("#t=")
        assert address == f"http://127.0.0.1:{control.port}/"
        page = http.client.HTTPConnection(control.host, control.port, timeout=60)
        page.request("GET", "/")
        answer = page.getresponse()
        assert b"<!doctype html>" in answer.read()
        assert "default-src 'self'" in answer.headers["Content-Security-Policy"]
        page.request("POST", "/api/v1/session", json.dumps({"word": word}), own)
        answer = page.getresponse()
        assert json.loads(answer.read()) == {"name": "pi"}
        cookie = answer.headers["Set-Cookie"].partition(";")[0]
        assert send_raw(control, "/api/v1/status", own | {"Cookie": cookie})[0] == 401
        own["X-Chinwag"] = answer.headers["X-Chinwag-Key"]
        page.close()
        assert (
            send_raw(control, "/api/v1/session", own, "POST", json.dumps({"word": word}).encode())[
                0
            ]
            == 401
        )
        assert (
            send_raw(control, "/api/v1/session", {"Host": own["Host"]}, "POST", b'{"word": "x"}')[0]
            == 401
        )
        assert send_raw(control, "/api/v1/status", own | {"Cookie": cookie})[0] == 200
        assert send_raw(control, "/api/v1/pause", own | {"Cookie": cookie}, "POST")[0] == 200
        assert (
            send_raw(control, "/api/v1/pause", {"Host": own["Host"], "Cookie": cookie}, "POST")[0]
            == 401
        )

    run_with_stub(tmp_path, act)

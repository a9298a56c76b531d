"""Tests of the requests that a daemon of an older version receives."""

import json
from contextlib import contextmanager
from io import BytesIO

import pytest

from peer import __version__
from peer.local_api.api_client import API, RESTART_COMMAND, Control
from peer.text.errors import ControlError, Exit

WITHDRAWALS = (
    "/stop",
    "/pause",
    "/revocations",
    "/tasks/ab/leave",
    "/tasks/ab/decline",
    "/studies/ab/leave",
    "/vertical/tasks/ab/leave",
    "/standing-grants/ab/revoke",
)


@pytest.fixture
def connect(tmp_path, monkeypatch):
    """Return a function that gives a client of a daemon, and the paths which that daemon gets."""

    def connect(version, *, is_stored=False):
        paths = []

        @contextmanager
        def answer(self, request_line, *_):
            paths.append(request_line.split()[1].removeprefix(API))
            yield 200, BytesIO(json.dumps({"version": version}).encode())

        monkeypatch.setattr(Control, "_request", answer)
        fields = {"url": "http://127.0.0.1:1", "token": "t", "pid": 1}
        if is_stored:
            fields["version"] = version
        (tmp_path / "control.json").write_text(json.dumps(fields))
        return Control.of(tmp_path), paths

    return connect


@pytest.mark.parametrize("path", WITHDRAWALS)
def test_older_daemon_gets_every_withdrawal(connect, path):
    control, paths = connect("0.15.0")
    control.post(path)
    assert paths == [path]


@pytest.mark.parametrize("path", ["/tasks", "/tasks/leave/accept", "/resume", "/predict/leave"])
def test_other_requests_ask_for_a_restart_and_are_not_sent(connect, path):
    control, paths = connect("0.15.0")
    with pytest.raises(ControlError, match=r"still runs Chinwag 0\.15\.0") as raised:
        control.post(path)
    assert (raised.value.next, raised.value.exit) == (RESTART_COMMAND, Exit.VERSION)
    assert paths == ["/status"]


def test_current_daemon_is_not_asked_for_its_version(connect):
    control, paths = connect(__version__, is_stored=True)
    control.post("/resume")
    assert paths == ["/resume"]


def test_newer_daemon_gets_every_request(connect):
    control, paths = connect("99.0.0")
    control.post("/resume")
    assert paths[-1] == "/resume"

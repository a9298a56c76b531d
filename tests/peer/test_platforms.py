"""Tests for the behaviour on Windows and macOS, which they imitate on the current system."""

import errno
import os
import sqlite3
import sys
from contextlib import closing
from pathlib import PurePosixPath, PureWindowsPath
from types import SimpleNamespace

import pytest

from peer.cli.errors import convert_expected_error
from peer.doctor.network import check_multicast
from peer.doctor.unreachable_peers import explain_unreachable
from peer.home import atomic_files
from peer.learning.errors import describe_os_error
from peer.service.access_check import (
    NO_PEER_WARNING,
    SHARE_ADVICE,
    WINDOWS_NO_PEER_WARNING,
    check_access,
)
from peer.tabular.io.formats.structured_file_readers import build_read_only_uri


@pytest.mark.parametrize(("platform", "is_named"), [("darwin", True), ("linux", False)])
def test_local_network_permission_is_named_on_macos_only(monkeypatch, platform, is_named):
    monkeypatch.setattr(sys, "platform", platform)
    check = check_multicast(
        "192.168.1.20", OSError(errno.EHOSTUNREACH, "No route to host"), 8786, platform
    )
    advice = explain_unreachable(
        {"state": "lost", "trouble": "no route to host", "name": "kitchen", "last_heard": None}
    )
    assert ("Local Network" in check.next) == is_named
    assert ("Local Network" in advice.next) == is_named


@pytest.mark.parametrize(
    ("platform", "code", "expected"),
    [
        ("darwin", errno.EPERM, "Files and Folders"),
        ("win32", errno.EACCES, "another program may have it open"),
    ],
)
def test_denied_file_names_the_likely_cause(monkeypatch, platform, code, expected):
    error = PermissionError(code, os.strerror(code), "meter.csv")
    assert expected not in describe_os_error(error)
    monkeypatch.setattr(sys, "platform", platform)
    assert expected in describe_os_error(error)


@pytest.mark.parametrize(
    ("peer_states", "task_state", "expected"),
    [
        ([], "running", []),
        (["revoked"], "running", []),
        (["lost", "live"], "running", []),
        (["lost"], "running", [NO_PEER_WARNING]),
        (["live"], "failed", ["The task pumps fails in the service: denied"]),
        (
            ["live"],
            "preparing",
            ["The service has not read the data of pumps yet. Check later with: chinwag status"],
        ),
    ],
)
def test_service_access_check_reports_peers_and_data(peer_states, task_state, expected):
    responses = {
        "/peers": {"peers": [{"state": state} for state in peer_states]},
        "/status": {"tasks": [{"name": "pumps", "state": task_state, "why": "denied"}]},
    }
    assert check_access(SimpleNamespace(get=responses.get), timeout_s=0) == expected


def test_service_access_check_names_the_firewall_and_shares_on_windows(monkeypatch):
    sources = {"local": r"C:\lab\a.csv", "shared": r"\\nas\lab\a.csv", "mapped": r"N:\a.csv"}
    responses = {
        "/peers": {"peers": [{"state": "lost"}]},
        "/status": {"tasks": []},
        "/datasets": {
            "datasets": [{"name": name, "source": source} for name, source in sources.items()]
        },
    }
    with monkeypatch.context() as patch:
        patch.setattr(sys, "platform", "win32")
        patch.setattr(os.path, "realpath", lambda path: path.replace("N:", r"\\nas\lab"))
        warnings = check_access(SimpleNamespace(get=responses.get), timeout_s=0)
    share_warnings = [
        f"The dataset {name} is on a network share. {SHARE_ADVICE}" for name in ("shared", "mapped")
    ]
    assert warnings == [WINDOWS_NO_PEER_WARNING, *share_warnings]


def test_sqlite_uri_of_a_share_has_no_authority():
    assert (
        build_read_only_uri(PureWindowsPath(r"\\nas\lab\a b.db"))
        == "file:////nas/lab/a%20b.db?mode=ro"
    )
    assert build_read_only_uri(PureWindowsPath(r"C:\lab\a.db")) == "file:///C:/lab/a.db?mode=ro"


def test_sqlite_uri_escapes_the_characters_of_its_syntax():
    assert (
        build_read_only_uri(PurePosixPath("/lab/50% é?#.db"))
        == "file:///lab/50%25%20%C3%A9%3F%23.db?mode=ro"
    )


def test_sqlite_accepts_a_path_that_starts_with_two_slashes(tmp_path):
    path = tmp_path / "meter.db"
    with closing(sqlite3.connect(path)) as database:
        database.execute("CREATE TABLE readings (temp)")
    uri = build_read_only_uri(PureWindowsPath(f"/{path}"))
    with closing(sqlite3.connect(uri, uri=True)) as database:
        assert database.execute("SELECT name FROM sqlite_master").fetchall() == [("readings",)]


def deny_replacement(monkeypatch, n_denials):
    """Imitate a Windows program that has the target open during the first `n_denials` attempts to
    replace it.
    """
    attempts = []

    def replace(source, target):
        attempts.append(target)
        if len(attempts) <= n_denials:
            raise PermissionError(errno.EACCES, "Access is denied", str(source))
        os.rename(source, target)

    monkeypatch.setattr(sys, "platform", "win32")
    monkeypatch.setattr(os, "replace", replace)
    monkeypatch.setattr(atomic_files, "REPLACE_RETRY_DELAYS_S", (0, 0))


def test_atomic_write_outlasts_a_brief_reader(tmp_path, monkeypatch):
    deny_replacement(monkeypatch, 2)
    atomic_files.write_atomic(tmp_path / "config.toml", b"new")
    assert (tmp_path / "config.toml").read_bytes() == b"new"


def test_file_that_stays_open_is_named_and_kept(tmp_path, monkeypatch):
    target = tmp_path / "config.toml"
    target.write_bytes(b"old")
    deny_replacement(monkeypatch, 3)
    with pytest.raises(PermissionError) as caught:
        atomic_files.write_atomic(target, b"new")
    failure = convert_expected_error(caught.value)
    assert failure.sentence == f"{target}: Access is denied."
    assert "has the file open" in failure.next
    assert list(tmp_path.iterdir()) == [target]
    assert target.read_bytes() == b"old"

"""Tests that commands explain why the daemon exited, using the disk state, the log and leftover
files.
"""

from __future__ import annotations

import json
import os
import shutil
from collections import namedtuple
from pathlib import Path

import pytest

from peer.local_api.api_client import Control
from peer.text.errors import ControlError
from peer.text.exit_diagnosis import STALE_LOG_S, diagnose_exit


@pytest.fixture
def home(tmp_path: Path) -> Path:
    (tmp_path / "identity").mkdir()
    (tmp_path / "state.db").write_bytes(b"")
    return tmp_path


def test_clean_stop_has_no_diagnosis(home: Path) -> None:
    (home / "daemon.log").write_text(json.dumps({"event": "peer.stopped"}) + "\n")
    assert diagnose_exit(home) is None
    with pytest.raises(ControlError, match=r"^The daemon is not running\.$"):
        Control.of(home)


def test_last_logged_error_is_reported_unless_stale(home: Path) -> None:
    said = {"error": "Port 8786 cannot be used.", "next": "set another port", "exit": 1}
    (home / "daemon.log").write_text("a line\n" + json.dumps(said) + "\n")
    with pytest.raises(ControlError) as told:
        Control.of(home)
    assert str(told.value) == "The daemon is not running: Port 8786 cannot be used."
    assert told.value.next == "set another port"
    later = (home / "daemon.log").stat().st_mtime + STALE_LOG_S + 1
    os.utime(home / "state.db", (later, later))
    assert diagnose_exit(home) is None, "it has run in a terminal since"


def test_full_disk_is_reported(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    usage = namedtuple("usage", "total used free")
    monkeypatch.setattr(shutil, "disk_usage", lambda path: usage(10**9, 10**9, 0))
    with pytest.raises(ControlError, match="the disk is full") as told:
        Control.of(home)
    assert "make room" in str(told.value.next)


def test_leftover_control_file_means_killed(home: Path) -> None:
    left = {"url": "http://127.0.0.1:1", "token": "t", "pid": 1}
    (home / "control.json").write_text(json.dumps(left))
    with pytest.raises(ControlError, match="lack of memory"):
        Control.of(home).get("/status")

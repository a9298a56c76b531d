"""Tests of text and JSON log formatting and of log rotation."""

from __future__ import annotations

import io
import json
import logging
from pathlib import Path

import pytest

from peer.daemon import logs

COMMITTED = {"task": "digits", "part": "weights", "name": "laptop", "seconds": 0.0213, "xid": "00"}


def lines(
    is_json: bool, *events: tuple[str, dict[str, object]], level: int = logging.INFO
) -> list[str]:
    out = io.StringIO()
    logs.configure_logging(is_json=is_json, level=level, stream=out)
    for kind, facts in events:
        logs.log_event(kind, facts)
    return out.getvalue().splitlines()


def test_text_format_uses_event_template() -> None:
    [line] = lines(False, ("exchange.committed", COMMITTED))
    assert line[2] == line[5] == ":"
    assert line[10:] == "exchange with laptop committed (digits, weights, 0.0213 s)"


def test_json_format_writes_one_object_per_line() -> None:
    [line] = lines(True, ("exchange.committed", COMMITTED))
    found = json.loads(line)
    assert found.items() >= {"event": "exchange.committed", "level": "info", **COMMITTED}.items()


def test_names_cannot_inject_formats_or_terminal_escapes() -> None:
    evil = "%s{task}%(name)s\x1b[2J\u202e\n"
    [line] = lines(False, ("peer.connected", {"name": evil, "peer": "00"}))
    assert line.endswith("%s{task}%(name)s\\x1b[2J\\u202e\\n connected")
    [line] = lines(True, ("peer.connected", {"name": evil}))
    assert json.loads(line)["name"] == evil


def test_unknown_events_and_missing_fields_are_logged() -> None:
    first, second = lines(False, ("brand.new", {"n": 1.0}), ("score", {}))
    assert first.endswith("brand.new  n 1")
    assert second.endswith("?: score ? (alone ?) after ? exchanges")


def test_routine_failures_are_logged_at_debug_level() -> None:
    event = ("dial.failed", {"address": "10.0.0.1:8786", "reason": "no route"})
    assert lines(False, event) == []
    assert len(lines(False, event, level=logging.DEBUG)) == 1


def test_traceback_stays_on_one_json_line() -> None:
    out = io.StringIO()
    logs.configure_logging(is_json=True, stream=out)
    try:
        raise ValueError("odd")
    except ValueError:
        logging.getLogger("peer.daemon.core_event_loop").exception("failed at %s", "this")
    [line] = out.getvalue().splitlines()
    found = json.loads(line)
    assert found["message"] == "failed at this"
    assert "ValueError: odd" in found["traceback"]


def test_log_file_rotates_with_one_backup(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(logs, "MAX_LOG_BYTES", 1000)
    file, older = tmp_path / "daemon.log", tmp_path / "daemon.log.1"
    file.write_text("from a time without a limit\n" * 1000)
    with file.open("a") as stream:
        logs.configure_logging(is_json=True, stream=stream, file=file)
        for number in range(100):
            logs.log_event("task.left", {"task": str(number)})
            assert file.stat().st_size < 1000
            assert older.stat().st_size < 1200
    kept = [
        json.loads(line)["task"] for path in (older, file) for line in path.read_text().splitlines()
    ]
    assert kept == [str(number) for number in range(100 - len(kept), 100)]
    assert len(kept) > 10

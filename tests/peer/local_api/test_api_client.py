from __future__ import annotations

import json
import socket
import threading
from pathlib import Path
from typing import Any

import pytest

from peer import __version__
from peer.local_api.api_client import Control, read_events
from peer.text.errors import ControlError, Exit


def write(home: Path, **changed: Any) -> None:
    (home / "control.json").write_text(
        json.dumps(
            {"url": "http://127.0.0.1:1", "token": "t", "pid": 1, "version": __version__} | changed
        )
    )


def serve_responses(*answers: bytes) -> int:
    """Serve each canned response to one connection, in order, and return the port."""
    listener = socket.create_server(("127.0.0.1", 0))

    def serve() -> None:
        with listener:
            for answer in answers:
                connection, _ = listener.accept()
                with connection:
                    connection.recv(65536)
                    connection.sendall(answer)

    threading.Thread(target=serve, daemon=True).start()
    return int(listener.getsockname()[1])


def expect_error(home: Path, path: str = "/status", timeout_s: float = 60.0) -> ControlError:
    with pytest.raises(ControlError) as found:
        Control.of(home).get(path, timeout_s=timeout_s)
    return found.value


def test_missing_home_suggests_init(tmp_path: Path) -> None:
    error = expect_error(tmp_path)
    assert (error.exit, error.next) == (Exit.NOT_RUNNING, "chinwag init")


def test_stopped_daemon_suggests_start(tmp_path: Path) -> None:
    (tmp_path / "identity").mkdir()
    assert expect_error(tmp_path).next == "chinwag start"


def test_stale_control_file_means_not_running(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    write(tmp_path, url=f"http://127.0.0.1:{port}")
    assert expect_error(tmp_path).exit == Exit.NOT_RUNNING


@pytest.mark.parametrize(
    "url",
    [
        "http://192.0.2.1:80",
        "https://127.0.0.1:1",
        "http://127.0.0.1.evil.example:80",
        "http://127.0.0.1",
        "file:///x",
    ],
)
def test_only_loopback_http_urls_are_accepted(tmp_path: Path, url: str) -> None:
    write(tmp_path, url=url)
    error = expect_error(tmp_path)
    assert error.exit == Exit.NOT_RUNNING
    assert "does not name a daemon on this computer" in error.sentence


@pytest.mark.parametrize(
    "content",
    [
        b"",
        b"[]",
        b"{}",
        b'{"url": 1, "token": 2, "pid": 3}',
        b"\xff\xfe",
        b"null",
        b'{"url":"http://[","token":"t","pid":1}',
    ],
)
def test_damaged_control_file_means_not_running(tmp_path: Path, content: bytes) -> None:
    (tmp_path / "control.json").write_bytes(content)
    assert expect_error(tmp_path).exit == Exit.NOT_RUNNING


@pytest.mark.parametrize(
    "answer",
    [b"", b"SSH-2.0-x\r\n", b"HTTP/1.1 200 OK\r\n\r\nhello", b"HTTP/1.1 200 OK\r\n\r\n[1]"],
)
def test_other_program_on_port_means_not_running(tmp_path: Path, answer: bytes) -> None:
    write(tmp_path, url=f"http://127.0.0.1:{serve_responses(answer)}")
    assert expect_error(tmp_path).exit == Exit.NOT_RUNNING


def test_error_response_keeps_message_and_exit_code(tmp_path: Path) -> None:
    body = json.dumps({"error": "No.", "next": "chinwag ask", "exit": 4}).encode()
    write(
        tmp_path,
        url=f"http://127.0.0.1:{serve_responses(b'HTTP/1.1 409 Conflict' + bytes([13, 10, 13, 10]) + body)}",
    )
    error = expect_error(tmp_path)
    assert (error.sentence, error.next, error.exit) == ("No.", "chinwag ask", 4)


def test_non_json_error_response_is_a_generic_failure(tmp_path: Path) -> None:
    write(
        tmp_path,
        url=f"http://127.0.0.1:{serve_responses(b'HTTP/1.1 500 Oh' + bytes([13, 10, 13, 10]) + b'<html>')}",
    )
    assert expect_error(tmp_path).exit == Exit.FAILED


@pytest.mark.parametrize("header", [b"Content-Length: 8", b"content-length:8"])
def test_body_ends_at_its_declared_length(tmp_path: Path, header: bytes) -> None:
    answer = b"HTTP/1.1 200 OK\r\n" + header + b'\r\nDate: today\r\n\r\n{"a": 1}and more'
    write(tmp_path, url=f"http://127.0.0.1:{serve_responses(answer)}")
    assert Control.of(tmp_path).get("/status") == {"a": 1}


@pytest.mark.parametrize(
    "rest",
    [b'Content-Length: 9\r\n\r\n{"a"', b"Header: value\r\n" * 200 + b"\r\n{}"],
    ids=["cut-off", "endless-headers"],
)
def test_malformed_response_means_not_running(tmp_path: Path, rest: bytes) -> None:
    answer = b"HTTP/1.1 200 OK\r\n" + rest
    write(tmp_path, url=f"http://127.0.0.1:{serve_responses(answer)}")
    assert expect_error(tmp_path).exit == Exit.NOT_RUNNING


def test_path_cannot_add_a_header(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        write(tmp_path, url=f"http://127.0.0.1:{listener.getsockname()[1]}")
        assert expect_error(tmp_path, "/status\r\nHost: other", timeout_s=1).exit != Exit.TIMEOUT
        listener.setblocking(False)
        with pytest.raises(BlockingIOError):
            listener.accept()


def test_unresponsive_daemon_times_out(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        write(tmp_path, url=f"http://127.0.0.1:{silent.getsockname()[1]}")
        assert expect_error(tmp_path, timeout_s=0.05).exit == Exit.TIMEOUT


def test_event_ids_and_kinds_are_parsed() -> None:
    score = b'retry: 1000\n\nid: 7\nevent: score\ndata: {"now": 0.5}\n\n: ping\n\n'
    gap = b'id: 8\nevent: gap\ndata: {"missed":\ndata: 3}\n\n'
    cut_off = b"id: 9\nevent: score\ndata: {}\n"
    stream = score + gap + cut_off
    events = list(read_events(iter(stream.splitlines(keepends=True))))
    assert [(e.id, e.kind, e.facts) for e in events] == [
        (7, "score", {"now": 0.5}),
        (8, "gap", {"missed": 3}),
    ]

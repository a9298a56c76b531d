"""Fixtures for CLI tests, including a fake daemon that returns canned responses and records
requests.
"""

from __future__ import annotations

import json
import os
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest

from peer import __version__
from peer.cli import main
from peer.home.config import Home, load_config

TOKEN = "a token"


@dataclass
class FakeDaemon:
    """A stub REST server. `answers` maps "GET /status" to (status, JSON value or bytes), and
    `asked` records (method, path, body).
    """

    home: Path
    answers: dict[str, tuple[int, Any]] = field(default_factory=dict)
    asked: list[tuple[str, str, Any]] = field(default_factory=list)

    def respond(self, request: str, value: Any, status: int = 200) -> None:
        self.answers[request] = (status, value)

    def plan_acceptance(self, body: Any) -> tuple[int, Any]:
        """Answer a request for a task's mapping, as for a task without an earlier acceptance."""
        source = body["source"] or self._find_default_source()
        return 200, {"source": source, "map": body["map"], "notes": [], "former_dataset": None}

    def _find_default_source(self) -> str | None:
        home = Home(self.home)
        return load_config(home).rows.source if home.config.exists() else None

    def body_of(self, request: str) -> Any:
        """Return the body of the most recent matching request."""
        return next(
            body for method, path, body in reversed(self.asked) if f"{method} {path}" == request
        )


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Point CHINWAG_HOME at a temporary folder, so that no test touches the user's real home."""
    folder = tmp_path / "home"
    monkeypatch.setenv("CHINWAG_HOME", str(folder))
    return folder


@pytest.fixture
def daemon(home: Path) -> Iterator[FakeDaemon]:
    fake = FakeDaemon(home)
    fake.respond("GET /invites", {"invites": []})
    fake.respond("GET /tasks", {"tasks": []})
    fake.respond("GET /studies", {"studies": []})
    fake.respond("GET /pending", {"pending": []})
    fake.respond("GET /approvals", {"approvals": []})
    fake.respond("POST /approvals", {"approvals": []})
    fake.respond("POST /tasks/inherited", {"terms": [], "has_expired": False})
    fake.respond("GET /standing-grants", {"grants": []})

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self._answer(None)

        def do_POST(self) -> None:
            self._answer(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))

        def _answer(self, body: Any) -> None:
            path = self.path.removeprefix("/api/v1")
            fake.asked.append((self.command, path, body))
            if self.headers["Authorization"] != f"Bearer {TOKEN}":
                status, value = 401, {"error": "The token is wrong.", "next": None, "exit": 4}
            elif path.endswith("/mapping") and f"POST {path}" not in fake.answers:
                status, value = fake.plan_acceptance(body)
            else:
                status, value = fake.answers.get(
                    f"{self.command} {path}",
                    (404, {"error": f"no {path} here", "next": None, "exit": 2}),
                )
            raw = value if isinstance(value, bytes) else json.dumps(value).encode()
            self.send_response(status)
            self.send_header("Content-Length", str(len(raw)))
            self.end_headers()
            self.wfile.write(raw)

        def log_message(self, format: str, *args: Any) -> None:
            pass

    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    threading.Thread(
        target=server.serve_forever, kwargs={"poll_interval": 0.01}, daemon=True
    ).start()
    (home / "identity").mkdir(parents=True, exist_ok=True)
    where = {
        "url": f"http://127.0.0.1:{server.server_address[1]}",
        "token": TOKEN,
        "pid": os.getpid(),
        "version": __version__,
    }
    (home / "control.json").write_text(json.dumps(where))
    yield fake
    server.shutdown()
    server.server_close()


@dataclass(frozen=True)
class CommandResult:
    code: int
    out: str
    err: str

    @property
    def json(self) -> Any:
        """The last line of stdout, parsed as JSON."""
        return json.loads(self.out.strip().splitlines()[-1])


@pytest.fixture
def chinwag(home: Path, capsys: pytest.CaptureFixture[str]) -> Callable[..., CommandResult]:
    """Provide a function that runs a command in-process and returns its exit code, stdout and
    stderr.
    """

    def run(*words: str) -> CommandResult:
        capsys.readouterr()
        code = main(words)
        captured = capsys.readouterr()
        return CommandResult(int(code), captured.out, captured.err)

    return run


class Samples:
    """Factories for typical daemon responses. Keyword arguments override individual fields."""

    @staticmethod
    def status(**more: Any) -> dict[str, Any]:
        """Build the GET /status response of a healthy daemon."""
        return {
            "name": "kitchen-pi",
            "peer": "ab" * 32,
            "short": "4F7K-QX2M",
            "network": "cd" * 32,
            "version": __version__,
            "pid": 1,
            "since": 1_790_000_000.0,
            "port": 8786,
            "addresses": ["192.168.1.20:8786"],
            "alone_since": None,
            "live_peers": 2,
            "summing_peers": 2,
            "known_peers": 3,
            "members": [],
            "may_invite": True,
            "tasks": [],
            "last_exchange": None,
        } | more

    @staticmethod
    def task(**more: Any) -> dict[str, Any]:
        """Build a task entry of a GET /status response."""
        return {
            "id": "12" * 32,
            "name": "pump-faults",
            "model": "lda",
            "state": "running",
            "why": None,
            "next": None,
            "rows": 330,
            "test_rows": 82,
            "epoch": 4,
            "peers": 3,
            "rows_total": 1236,
            "exchanges": 41,
            "bytes_sent": 1_234_567,
            "bytes_received": 1_300_000,
            "metric": "accuracy",
            "alone": 0.712,
            "now": 0.934,
            "history": [[1.0, 1, 0.71], [2.0, 2, 0.93]],
            "is_settled": True,
            "in_doubt": 0,
        } | more

    @staticmethod
    def card(**more: Any) -> dict[str, Any]:
        """Build a task card of a GET /tasks response."""
        return {
            "id": "12" * 32,
            "name": "pump-faults",
            "about": "which pumps fail next week",
            "model": "lda",
            "alpha": 0.0,
            "columns": [
                {"name": "temp", "unit": "°C", "low": -40.0, "high": 120.0, "is_gappy": True},
                {"name": "rpm", "unit": None, "low": None, "high": None, "is_gappy": False},
            ],
            "target": "fault",
            "classes": ["no", "yes"],
            "thresholds": {"min_rows": 20, "min_peers": 2},
            "encoding": "int8",
            "privacy": "open",
            "author": "ef" * 32,
            "author_name": "laptop",
            "created": 1_790_000_000,
            "ends": None,
            "decision": "offered",
            "leaves": "14 sums per exchange. Open mode: the first partner in an epoch sees this device's own sums.",
        } | more


@pytest.fixture
def sample() -> Samples:
    return Samples()

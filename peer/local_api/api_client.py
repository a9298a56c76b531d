"""Client for the REST API of the local daemon.

Nearly every command imports this module, so it must load within a few milliseconds. It uses only
the standard library and opens one connection per request.

The client connects only to loopback addresses, so a tampered `control.json` cannot send the token
to another host. Every failure is raised as a ControlError with a message, a suggested command and
an exit code.
"""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any, BinaryIO, Final
from urllib.parse import quote, urlsplit

from protocol.light_dataclasses import dataclass

from ..text.errors import ControlError, Exit
from ..text.user_messages import NO_PEER, restore_message
from .loopback_http import MalformedMessage, encode_request, read_response
from .outdated_daemon import describe_outdated_daemon, is_always_allowed, is_outdated

API: Final = "/api/v1"

CALL_TIMEOUT_S: Final = 15.0
"""Default request timeout. Most requests are answered from memory, within a few seconds even while
a large model is processed.
"""

JOIN_TIMEOUT_S: Final = 60.0
"""Timeout for joining a network, which tries the known addresses, the discovered ones and then
each broker, for 5 to 10 s each.
"""

READ_TIMEOUT_S: Final = 660.0
"""Timeout for accepting a task. It exceeds the ten minutes that the trainer may spend reading the
dataset (`peer/daemon/trainer.py`).
"""

EVENT_TIMEOUT_S: Final = 45.0
"""Idle timeout of the event stream. The daemon sends a keepalive every 15 s, so three missed
keepalives mean that it hangs.
"""

MAX_RESPONSE_BYTES: Final = 16 * 1024 * 1024
"""Maximum response size. A list of 4,096 peers at 1 KiB each takes 4 MiB, so a Chinwag daemon stays
well below it.
"""

LOOPBACK: Final = ("127.0.0.1", "::1", "localhost")

START_COMMAND: Final = "chinwag start"

RESTART_COMMAND: Final = "chinwag stop, then chinwag start --background"
RESTART_HINT: Final = "or restart its service"

LAUNCH_ID_VARIABLE: Final = "CHINWAG_MARK"
"""Environment variable with a random launch id, which the daemon copies to control.json so that its
parent can recognize it.

The process id is not sufficient: in a virtual environment on Windows, the parent sees only the id
of a launcher process.
"""


@dataclass(frozen=True, slots=True)
class ServerEvent:
    """A server-sent event from the daemon. `kind` is "gap" if events were lost since the previous
    one.
    """

    id: int | None
    kind: str
    facts: dict[str, Any]


@dataclass(frozen=True, slots=True)
class Control:
    """A REST client for a running daemon, configured from its control.json."""

    host: str
    port: int
    token: str
    pid: int
    mark: str = ""
    home: Path | None = None
    may_be_outdated: bool = False
    """True unless control.json gives a version that is at least this code's."""

    @classmethod
    def of(cls, home: Path) -> Control:
        """Create a client for the daemon whose state folder is `home`.

        Raise ControlError (NOT_RUNNING) if control.json, which holds the daemon's URL and token, is
        missing or invalid.
        """
        path = home / "control.json"
        try:
            fields = json.loads(path.read_bytes())
            url = urlsplit(fields["url"])
            host = url.hostname
            port = url.port
            token = fields["token"]
            pid = fields["pid"]
            mark = str(fields.get("mark", ""))
            may_be_outdated = is_outdated(str(fields.get("version", "0.0.0")))
        except FileNotFoundError:
            raise make_not_running_error(home) from None
        except OSError as error:
            raise ControlError(
                f"Cannot read {path}: {error.strerror}.", "chinwag doctor", Exit.NOT_RUNNING
            ) from None
        except ValueError, KeyError, TypeError, AttributeError:
            raise ControlError(
                f"{path} is damaged.", "chinwag stop, then chinwag start", Exit.NOT_RUNNING
            ) from None
        if (
            url.scheme != "http"
            or host not in LOOPBACK
            or not port
            or not isinstance(token, str)
            or not isinstance(pid, int)
        ):
            raise ControlError(
                f"{path} does not name a daemon on this computer.",
                "chinwag start",
                Exit.NOT_RUNNING,
            )
        return cls(host, port, token, pid, mark, home, may_be_outdated)

    @classmethod
    def find(cls, home: Path) -> Control | None:
        """Return a client for the daemon of `home`, or None if no daemon answers."""
        try:
            control = cls.of(home)
        except ControlError:
            return None
        return control if control.is_answering() else None

    def get(self, path: str, timeout_s: float = CALL_TIMEOUT_S) -> dict[str, Any]:
        """Send a GET request and return the JSON response. Raise ControlError on failure."""
        return self._call("GET", path, None, timeout_s)

    def post(
        self, path: str, body: dict[str, Any] | None = None, timeout_s: float = CALL_TIMEOUT_S
    ) -> dict[str, Any]:
        """POST `body` as JSON and return the JSON response. Raise ControlError on failure."""
        return self._call("POST", path, body or {}, timeout_s)

    def _require_current_daemon(self) -> None:
        """Raise ControlError if the daemon runs an older version than this code."""
        notice = describe_outdated_daemon(self.get("/status").get("version"))
        if notice is not None:
            raise ControlError(notice, RESTART_COMMAND, Exit.VERSION)

    def is_answering(self) -> bool:
        """Return True if the daemon responds to a status request, even with an error."""
        try:
            self.get("/status", timeout_s=2.0)
        except ControlError as error:
            return error.exit not in (Exit.NOT_RUNNING, Exit.TIMEOUT)
        return True

    def events(self, last: int | None = None) -> Iterator[ServerEvent]:
        """Yield new events, or those after event id `last`, until the daemon stops. Raise
        ControlError on failure.
        """
        headers = {"Accept": "text/event-stream"} | (
            {} if last is None else {"Last-Event-ID": str(last)}
        )
        # HTTP/1.0 asks for a stream that is not chunked.
        request_line = f"GET {API}/events HTTP/1.0"
        with self._request(request_line, None, headers, EVENT_TIMEOUT_S) as (status, response):
            if status != 200:
                raise parse_error_response(status, response.read(MAX_RESPONSE_BYTES))
            yield from read_events(response)

    def _call(
        self, method: str, path: str, body: dict[str, Any] | None, timeout_s: float
    ) -> dict[str, Any]:
        if self.may_be_outdated and not is_always_allowed(method, path):
            self._require_current_daemon()
        request_line = f"{method} {API}{path} HTTP/1.1"
        with self._request(request_line, body, {}, timeout_s) as (status, response):
            raw = response.read(MAX_RESPONSE_BYTES + 1)
        if status >= 400:
            raise parse_error_response(status, raw)
        try:
            value = json.loads(raw) if raw else {}
        except ValueError:
            value = None
        if not isinstance(value, dict) or len(raw) > MAX_RESPONSE_BYTES:
            raise _make_wrong_server_error()
        return value

    @contextmanager
    def _request(
        self,
        request_line: str,
        body: dict[str, Any] | None,
        headers: dict[str, str],
        timeout_s: float,
    ) -> Iterator[tuple[int, BinaryIO]]:
        """Send a request, and provide the status code and the body of its response."""
        import socket  # --help does not need it.

        host = f"[{self.host}]" if ":" in self.host else self.host
        headers = {"Host": f"{host}:{self.port}", "Authorization": f"Bearer {self.token}"} | headers
        payload = b""
        if body is not None:
            payload = json.dumps(body).encode()
            headers["Content-Type"] = "application/json"
        try:
            request = encode_request(request_line, headers, payload)
            with (
                socket.create_connection((self.host, self.port), timeout_s) as connection,
                connection.makefile("rb") as stream,
            ):
                connection.sendall(request)
                yield read_response(stream, MAX_RESPONSE_BYTES + 1)
        except ConnectionError:
            raise make_not_running_error(self.home) from None
        except TimeoutError:
            raise ControlError(
                f"The daemon did not respond within {timeout_s:.0f} s.",
                "chinwag doctor",
                Exit.TIMEOUT,
            ) from None
        except MalformedMessage, json.JSONDecodeError:
            raise _make_wrong_server_error() from None
        except OSError as error:
            raise ControlError(
                f"Cannot reach the daemon: {error.strerror or error}.",
                START_COMMAND,
                Exit.NOT_RUNNING,
            ) from None


def reload_daemon(home: Path) -> bool:
    """Make the daemon follow the stored settings, such as feeds and MQTT brokers. Return False if
    it is not running; it then reads them when it next starts.
    """
    try:
        Control.of(home).post("/reload")
    except ControlError as error:
        if error.exit != Exit.NOT_RUNNING:
            raise
        return False
    return True


def make_not_running_error(home: Path | None) -> ControlError:
    """Return the ControlError that tells the user that the daemon is not running, with the cause
    (if known) and a suggested command.
    """
    from ..text.exit_diagnosis import diagnose_exit

    if home is not None and not (home / "identity").exists():
        return ControlError(NO_PEER.format(home=home), "chinwag init", Exit.NOT_RUNNING)
    if home is None or (diagnosis := diagnose_exit(home)) is None:
        return ControlError("The daemon is not running.", START_COMMAND, Exit.NOT_RUNNING)
    reason, remedy = diagnosis
    return ControlError(f"The daemon is not running: {reason}.", remedy, Exit.NOT_RUNNING)


def match_tasks(tasks: list[dict[str, Any]], reference: str) -> list[dict[str, Any]]:
    """Return the tasks that the user means by `reference`: a task name, or a prefix of a task's
    current or former id.

    A closed task is returned only if no open one matches, and its name belongs to the newest one.
    """
    prefix = reference.lower()
    matches = [task for task in tasks if reference in (task["name"], task["id"])] or [
        task
        for task in tasks
        if len(prefix) >= 6
        and any(id.startswith(prefix) for id in (task["id"], *task.get("former_ids", ())))
    ]
    is_dated_name = all(task["name"] == reference and "created" in task for task in matches)
    if is_dated_name and all(task.get("is_closed") for task in matches):
        return sorted(matches, key=lambda task: task["created"])[-1:]
    return [task for task in matches if not task.get("is_closed")] or matches


def lacks_package(task: Mapping[str, Any]) -> bool:
    """Return True if `task`, as returned by the REST API, needs a package that is not usable."""
    return any(value.startswith("package ") for value in task.get("unknown", ()))


def check_task_supported(task: Mapping[str, Any]) -> None:
    """Raise ControlError if `task`, as returned by the REST API, requires a newer version of
    Chinwag or another package.
    """
    if obstacle := task.get("obstacle"):
        remedy = f"update Chinwag, then chinwag task accept {shlex.quote(task['name'])}"
        if lacks_package(task):
            remedy = "ask the task's author about the package; restart Chinwag after installing it"
        raise ControlError(f"The task {task['name']!r} was {obstacle}.", remedy, Exit.VERSION)


def read_events(lines: Iterable[bytes]) -> Iterator[ServerEvent]:
    """Parse server-sent events from a stream of lines. Only the subset of the WHATWG format that
    the daemon writes is supported.
    """
    number: int | None = None
    kind = "message"
    data: list[str] = []
    for raw in lines:
        line = raw.decode("utf-8", "replace").rstrip("\r\n")
        if not line:
            if data:
                facts = json.loads("\n".join(data))
                yield ServerEvent(
                    number, kind, facts if isinstance(facts, dict) else {"value": facts}
                )
            kind, data = "message", []
            continue
        name, _, value = line.partition(":")
        value = value.removeprefix(" ")
        if name == "id" and value.isdigit():
            number = int(value)
        elif name == "event":
            kind = value
        elif name == "data":
            data.append(value)


def quote_segment(text: str) -> str:
    """Percent-encode `text` as a single URL path segment."""
    return quote(text, safe="")


def parse_error_response(status: int, raw: bytes) -> ControlError:
    """Convert an HTTP error response from the daemon to a ControlError."""
    try:
        fields = json.loads(raw)
        sentence = restore_message(str(fields["error"]), fields.get("details"))
        return ControlError(sentence, fields.get("next"), int(fields.get("exit") or Exit.FAILED))
    except ValueError, KeyError, TypeError, AttributeError:
        pass
    if status in (401, 403):
        return ControlError(
            "The daemon rejected the access token; another daemon has taken over its port.",
            "chinwag stop, then chinwag start",
            Exit.REFUSED,
        )
    return ControlError(
        f"The daemon returned HTTP status {status} without an error message.",
        "chinwag doctor",
        Exit.FAILED,
    )


def _make_wrong_server_error() -> ControlError:
    return ControlError(
        "The program on that port is not a Chinwag daemon.", START_COMMAND, Exit.NOT_RUNNING
    )

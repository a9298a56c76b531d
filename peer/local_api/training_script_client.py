"""The connection of a training script to the local daemon (`peer/web/routes/custom_models.py`). It
survives restarts of the daemon.
"""

from __future__ import annotations

import http.client
import json
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import msgspec

from ..text.errors import ControlError, Exit
from .api_client import API, MAX_RESPONSE_BYTES, Control, parse_error_response
from .script_buffer import ScriptBuffer, open_buffer
from .script_instructions import Instruction

TIMEOUT_S: Final = 300.0
"""Socket timeout in seconds. The daemon may be flushing a checkpoint of several gigabytes."""

RETRY_S: Final = 0.25

MAX_IDLE_S: Final = 2.0
"""Seconds after which an idle connection is not used again. The daemon closes it after five, and an
upload would then be lost.
"""

ATTACH_TRIES: Final = 12
"""The number of attempts to attach. The daemon needs a moment to notice that a previous script has
gone.
"""

CONNECTION_ERRORS: Final = (OSError, http.client.HTTPException)


def request_checkpoint(home: Path, task_id: str) -> None:
    """Make a running daemon bring a task's checkpoint files up to date, before they are read."""
    # A stopped daemon has nothing newer, and one of an earlier release saves every few seconds.
    with suppress(ControlError):
        Control.of(home).post(f"/tasks/{task_id}/checkpoint", timeout_s=TIMEOUT_S)


class ScriptClient:
    """The HTTP client through which a user's training script exchanges weights with the local
    daemon for one task.

    `on_wait` is called with a message while the daemon is down.
    """

    def __init__(self, home: Path, task_id: str, on_wait: Callable[[str], None]) -> None:
        self._home = home
        self._path = f"{API}/tasks/{task_id}"
        self._on_wait = on_wait
        self._control: Control | None = None
        self._attachment: tuple[http.client.HTTPConnection, http.client.HTTPResponse] | None = None
        self._connection: http.client.HTTPConnection | None = None
        self._buffer: ScriptBuffer | None = None
        self._used_at = 0.0
        self.card = b""
        self._connect()

    def close(self) -> None:
        """Disconnect the training script from the daemon, so that other devices stop waiting for
        its updates.
        """
        self._drop_connection()
        for resource in self._attachment or ():
            resource.close()
        self._attachment = None
        if self._buffer is not None:
            self._buffer.close()
            self._buffer = None

    def poll(self, have: str, last: int | None, weights: memoryview) -> Instruction:
        """Long-poll the daemon for the training script's next instruction, such as to train a
        round, and return it.

        Any new model weights are written into `weights`.
        """
        while True:
            connection = self._connect()  # This may attach again, which replaces the buffer.
            route = f"/turn?have={have}"
            if last is not None:
                route += f"&last={last}"
            if self._buffer is not None:
                route += f"&buffer={self._buffer.name}"
            instruction = self._try_request(connection, "GET", route, (), weights)
            if instruction is not None:
                return instruction
            time.sleep(RETRY_S)

    def ask(self, route: str) -> Instruction:
        """Repeat a GET request until the daemon answers it with an instruction, and return the
        instruction.
        """
        while (instruction := self._try_request(self._connect(), "GET", route, (), None)) is None:
            time.sleep(RETRY_S)
        return instruction

    def upload(
        self, route: str, header: Mapping[str, Any], *values: bytes | memoryview
    ) -> Instruction | None:
        """Upload tensors from the training script to the daemon, and return its answer.

        A failed upload gives None. It is not retried, because it may already have been applied.
        """
        pieces = [memoryview(piece).cast("B") for piece in values if len(piece)]
        return self._try_request(
            self._connect(), "POST", route, (_encode_line(header), *pieces), None
        )

    def submit_update(
        self, header: Mapping[str, Any], words: memoryview, statistics: bytes = b""
    ) -> None:
        """Upload a quantized model update, through shared memory if possible. Like `upload`, this
        is not retried.

        `statistics` holds the changes of the running statistics in single precision.
        """
        connection = self._connect()
        route = f"/update?statistics={json.dumps(bool(statistics))}"
        body: list[bytes | memoryview] = [_encode_line(header) + statistics]
        if self._buffer is None:
            body.append(words.cast("B"))
        else:
            self._buffer.update[:] = words.cast("B")
            route += f"&buffer={self._buffer.name}"
        self._try_request(connection, "POST", route, body, None)

    def _try_request(
        self,
        connection: http.client.HTTPConnection,
        method: str,
        route: str,
        body: Sequence[bytes | memoryview],
        weights: memoryview | None,
    ) -> Instruction | None:
        """Return the JSON line of the response, or None if the connection fails or the script must
        attach again.
        """
        # The connection is kept only if the whole response is read, so that a failure cannot leave
        # it in an unknown state.
        self._connection = None
        try:
            response = self._request(connection, method, route, *body)
            line = response.readline(MAX_RESPONSE_BYTES)
            answer = msgspec.convert(json.loads(line), Instruction)
            if answer.has_weights and (
                weights is None or not self._read_weights(answer, response, weights.cast("B"))
            ):
                return None
            response.read()
            self._connection = connection
        except (*CONNECTION_ERRORS, json.JSONDecodeError):
            return None
        finally:
            if self._connection is None:
                connection.close()
        self._used_at = time.monotonic()
        if answer.action == "attach":
            self.close()
            return None
        return answer

    def _read_weights(
        self, answer: Instruction, response: http.client.HTTPResponse, weights: memoryview
    ) -> bool:
        """Fill `weights` from the shared memory or from the rest of the response. Return False if
        the response is incomplete.
        """
        if not answer.is_buffered:
            return response.readinto(weights) == len(weights)
        assert self._buffer is not None, "the daemon uses the buffer only if the request names it"
        weights[:] = self._buffer.weights
        return True

    def _drop_connection(self) -> None:
        if self._connection is not None:
            self._connection.close()
        self._connection = None

    def _connect(self) -> http.client.HTTPConnection:
        """Return an HTTP connection to the daemon, first waiting for it to start and registering
        the training script if necessary.
        """
        if time.monotonic() - self._used_at > MAX_IDLE_S:
            self._drop_connection()
        while self._connection is None:
            try:
                self._connection = self._open_connection()
                self._used_at = time.monotonic()
                break
            except ControlError as error:
                if error.exit != Exit.NOT_RUNNING or not self._home.exists():
                    raise
            except CONNECTION_ERRORS:
                pass
            self._on_wait("the daemon is not running; training continues after: chinwag start")
            time.sleep(RETRY_S)
        return self._connection

    def _open_connection(self) -> http.client.HTTPConnection:
        control = Control.of(self._home)
        if control != self._control or self._attachment is None:
            self._attach(control)
        connection = http.client.HTTPConnection(control.host, control.port, timeout=TIMEOUT_S)
        connection.connect()
        return connection

    def _attach(self, control: Control, tries: int = ATTACH_TRIES) -> None:
        self.close()
        connection = http.client.HTTPConnection(control.host, control.port, timeout=TIMEOUT_S)
        self._control = control
        try:
            response = self._request(connection, "POST", "/script?buffer=true")
            card, _, address = _read_line(response).decode().rstrip().partition(" ")
            self.card = bytes.fromhex(card)
            self._attachment = (connection, response)
            if address:
                self._buffer = open_buffer(address)
        except ControlError as error:
            connection.close()
            if error.exit != Exit.REFUSED or tries == 1:
                raise
            time.sleep(RETRY_S)
            self._attach(control, tries - 1)

    def _request(
        self,
        connection: http.client.HTTPConnection,
        method: str,
        route: str,
        *body: bytes | memoryview,
    ) -> http.client.HTTPResponse:
        assert self._control is not None
        headers = {
            "Authorization": f"Bearer {self._control.token}",
            "Content-Length": str(sum(map(len, body))),
        }
        connection.request(
            method, self._path + route, body, headers | {"Content-Type": "application/octet-stream"}
        )
        response = connection.getresponse()
        if response.status in (http.HTTPStatus.UNAUTHORIZED, http.HTTPStatus.SERVICE_UNAVAILABLE):
            raise ConnectionError("the daemon is restarting")
        if response.status >= 400:
            raise parse_error_response(response.status, response.read(MAX_RESPONSE_BYTES))
        return response


def _encode_line(header: Mapping[str, Any]) -> bytes:
    return json.dumps(header).encode() + b"\n"


def _read_line(response: http.client.HTTPResponse) -> bytes:
    line = response.readline(MAX_RESPONSE_BYTES)
    if not line.endswith(b"\n"):
        raise ConnectionError("the daemon closed the connection")
    return line

"""A proxy for the REST API of a daemon that runs in another network namespace.

`python -m scenarios.testbed.api_proxy HOME` runs inside that namespace. It reads one JSON request
per line from stdin, as [method, path, body, timeout_s], and writes one response per line to stdout,
as {"answer": …} or {"error", "next", "exit", "details"}. It exits when stdin closes.
"""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

from peer.client import subprocesses
from peer.local_api.api_client import CALL_TIMEOUT_S, Control
from peer.text.errors import ControlError, Exit
from peer.text.user_messages import describe_message, restore_message

from .devices import ProcessHost


class DeviceControl:
    """A REST client that reaches a daemon through a proxy process on the daemon's host. It remains
    usable across daemon restarts.
    """

    def __init__(self, host: ProcessHost, home: Path) -> None:
        args = subprocesses.command_line("scenarios.testbed.api_proxy", str(home))
        self._process = host.popen(
            args,
            env=subprocesses.environment(),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )

    def get(self, path: str, timeout_s: float = CALL_TIMEOUT_S) -> dict[str, Any]:
        """Send a GET request and return the JSON response. Raise `ControlError` on failure."""
        return self._request("GET", path, None, timeout_s)

    def post(
        self, path: str, body: dict[str, Any] | None = None, timeout_s: float = CALL_TIMEOUT_S
    ) -> dict[str, Any]:
        """Send a POST request and return the JSON response. Raise `ControlError` on failure."""
        return self._request("POST", path, body, timeout_s)

    def close(self) -> None:
        """Stop the proxy process and wait for it to exit."""
        self._process.communicate()

    def _request(self, *request: Any) -> dict[str, Any]:
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        try:
            self._process.stdin.write(json.dumps(request) + "\n")
            self._process.stdin.flush()
            line = self._process.stdout.readline()
        except OSError:
            line = ""
        if not line:
            raise ControlError("The API proxy process exited unexpectedly.", None, Exit.FAILED)
        response = json.loads(line)
        if "error" in response:
            sentence = restore_message(response["error"], response["details"])
            raise ControlError(sentence, response["next"], response["exit"])
        answer: dict[str, Any] = response["answer"]
        return answer


def _serve_requests(home: Path) -> None:
    for line in sys.stdin:
        method, path, body, timeout_s = json.loads(line)
        response: dict[str, Any]
        try:
            control = Control.of(home)
            if method == "GET":
                response = {"answer": control.get(path, timeout_s)}
            else:
                response = {"answer": control.post(path, body, timeout_s)}
        except ControlError as error:
            response = {"error": error.sentence, "next": error.next, "exit": error.exit}
            response["details"] = describe_message(error.sentence)
        print(json.dumps(response), flush=True)


if __name__ == "__main__":
    _serve_requests(Path(sys.argv[1]))

"""Starting a client script in a process of its own, and passing messages to it. `script_client.py`
is the other end of the pipes.
"""

from __future__ import annotations

import os
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NoReturn

from flwr.app import Message

from peer.client import subprocesses
from peer.client.model_adapters import ModelError
from peer.text.errors import Exit

from ..write_guard import SCRATCH_VARIABLE, start_guarded_program
from . import script_client
from .adaptations import AppStopped
from .replies import decode_content, encode_content
from .script_client import (
    Connected,
    Disconnect,
    Failure,
    Frame,
    Reply,
    Request,
    read_frame,
    write_frame,
)
from .script_commands import ScriptCommand

FAILURE_ADVICE: Final = "correct the script or its arguments, and run the command again"


class ClientProcess:
    """Runs a client script from its first message on. By then, the server script has created any
    files that the client reads.

    The methods raise AppStopped if the script fails, because the device cannot continue without it.
    """

    def __init__(self, command: ScriptCommand) -> None:
        self._command = command
        # The server script may change both before the client starts.
        self._directory = Path.cwd()
        self._environment = dict(subprocesses.environment(PYTHONUNBUFFERED="1"))
        self._process: subprocess.Popen[bytes] | None = None

    def deliver(self, message: Any, context: Any) -> Any:
        """Return the client's reply to a message, and update `context.state`."""
        if self._process is None:
            self._start()
        metadata = message.metadata
        request = Request(
            run_id=metadata.run_id,
            node_id=context.node_id,
            message_id=metadata.message_id,
            message_type=metadata.message_type,
            group_id=metadata.group_id,
            created_at=metadata.created_at,
            ttl=metadata.ttl,
            content=encode_content(message.content),
            state=encode_content(context.state),
        )
        answer = self._exchange(request)
        if isinstance(answer, Connected):
            # The script has caught its client's exception and connected again. Flower counts that
            # as one failed reply.
            raise RuntimeError(
                f"The client of {self._command.target} failed, and the script has started it again."
            )
        if not isinstance(answer, Reply):
            self._fail(answer, "ended before the server had finished")
        context.state = decode_content(answer.state)
        return Message(decode_content(answer.content), reply_to=message)

    def disconnect(self) -> None:
        """Let the script's call of `start_client` return, and wait until the script ends or
        connects again.
        """
        if SCRATCH_VARIABLE in os.environ:  # A dry run learns nothing from the rest of the script.
            self.close()
        if self._process is None:
            return
        answer = self._exchange(Disconnect())
        if isinstance(answer, Connected):
            return
        if answer is not None or self._process.wait() != 0:
            self._fail(answer, "failed after the last round")
        self.close()

    def close(self) -> None:
        """End the script, without running the code that follows its call of `start_client`."""
        if self._process is None:
            return
        process = self._process
        self._process = None
        process.kill()
        with suppress(OSError), process:
            pass  # Leaving the block closes the pipes and waits for the process.

    def _start(self) -> None:
        # With -P, a module in the working directory cannot hide one of Chinwag's.
        arguments = [sys.executable, "-P", "-m", script_client.__name__, str(self._command)]
        environment = self._environment | dict(self._command.variables)
        if SCRATCH_VARIABLE in os.environ:
            environment[SCRATCH_VARIABLE] = os.environ[SCRATCH_VARIABLE]
        pipe = subprocess.PIPE
        self._process = start_guarded_program(
            arguments, stdin=pipe, stdout=pipe, cwd=self._directory, env=environment
        )
        answer = self._exchange(None)
        if not isinstance(answer, Connected):
            self._fail(answer, "ended without calling start_client or start_numpy_client")

    def _exchange(self, frame: Frame | None) -> Frame | None:
        assert self._process is not None
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        if frame is not None:
            with suppress(OSError):  # The script has ended, and may have left a Failure to read.
                write_frame(self._process.stdin, frame)
        return read_frame(self._process.stdout)

    def _fail(self, answer: Frame | None, event: str) -> NoReturn:
        assert self._process is not None
        if isinstance(answer, Failure):
            error = ModelError(answer.problem, answer.advice or FAILURE_ADVICE, Exit.FAILED)
        else:
            problem = f"The client script {self._command.target} {event}, with exit code {self._process.wait()}."
            error = ModelError(problem, FAILURE_ADVICE, Exit.FAILED)
        self.close()
        raise AppStopped(error)

"""The process in which a client script runs: `python -m
chinwag.custom_models.flower_apps.script_client COMMAND_LINE`.

As in Flower, the script has an interpreter of its own. In the server's process, it would share
modules, arguments and random state with the server script, and its code after `start_client` could
not wait for the end of the training. Its call of `start_client` answers the requests that arrive on
standard input, and returns when the server has finished. `client_process.py` is the other end of
the pipes.
"""

from __future__ import annotations

import os
import sys
import traceback
from contextlib import suppress
from pathlib import Path
from typing import IO, Any, Final

import msgspec
from flwr.app import Context, Message, Metadata
from flwr.clientapp import ClientApp
from flwr.common.constant import SUPERLINK_NODE_ID
from flwr.supercore.task_identity import TaskIdentity

from ..write_guard import SCRATCH_VARIABLE, protect_files
from .adaptations import AppStopped
from .entry_points import intercept
from .replies import decode_content, encode_content
from .script_commands import ScriptCommand, ScriptExited

LENGTH_BYTES: Final = 8


class Request(msgspec.Struct, tag=True):
    """A message for the client, together with the client's `context.state`."""

    run_id: int
    node_id: int
    message_id: str
    message_type: str
    group_id: str
    created_at: float
    ttl: float
    content: bytes
    state: bytes


class Disconnect(msgspec.Struct, tag=True):
    """The server has finished, so `start_client` returns."""


class Connected(msgspec.Struct, tag=True):
    """The script has called `start_client`."""


class Reply(msgspec.Struct, tag=True):
    """The client's answer to a request, and its new `context.state`."""

    content: bytes
    state: bytes


class Failure(msgspec.Struct, tag=True):
    """The script has ended with an error."""

    problem: str
    advice: str | None = None


Frame = Request | Disconnect | Connected | Reply | Failure


def write_frame(pipe: IO[bytes], frame: Frame) -> None:
    """Write a frame, preceded by its length."""
    data = msgspec.msgpack.encode(frame)
    pipe.write(len(data).to_bytes(LENGTH_BYTES))
    pipe.write(data)
    pipe.flush()


def read_frame(pipe: IO[bytes]) -> Frame | None:
    """Return the next frame, or None if the other process has ended."""
    length = int.from_bytes(pipe.read(LENGTH_BYTES))
    data = pipe.read(length)
    if not data or len(data) < length:
        return None
    frame: Frame = msgspec.msgpack.decode(data, type=Frame)
    return frame


class _Connection:
    """Takes over standard input and output for the frames. What the script prints goes to standard
    error instead.
    """

    def __init__(self) -> None:
        self._requests = os.fdopen(os.dup(0), "rb")
        self._replies = os.fdopen(os.dup(1), "wb")
        os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
        os.dup2(2, 1)
        self.client_error: str | None = None
        """The exception that ended the latest call of `serve`. The script may catch it without
        printing it.
        """

    def send(self, frame: Frame) -> None:
        with suppress(OSError):  # The next read notices that the parent has ended.
            write_frame(self._replies, frame)

    def serve(self, arguments: dict[str, Any]) -> None:
        """Take the place of `start_client` and `start_numpy_client`. As in Flower, an exception of
        the client reaches the script.
        """
        app = _build_app(arguments.get("client"), arguments.get("client_fn"))
        self.client_error = None
        self.send(Connected())
        while isinstance(frame := read_frame(self._requests), Request):
            try:
                self.send(_answer(app, frame))
            except Exception as error:  # The client can raise anything.
                self.client_error = f"{type(error).__name__}: {error}"
                raise
        if frame is None:
            # The run was interrupted. The rest of the script might save an unfinished model as the
            # result.
            os._exit(1)


def _build_app(client: Any, client_fn: Any) -> Any:
    if (client is None) == (client_fn is None):
        raise ValueError("start_client needs either a client or a client_fn.")
    if client_fn is not None:
        return ClientApp(client_fn=client_fn)
    converted = client.to_client()
    return ClientApp(client_fn=lambda context: converted)


def _answer(app: Any, request: Request) -> Reply:
    TaskIdentity.run_id = request.run_id
    TaskIdentity.task_id = 1
    TaskIdentity.node_id = request.node_id
    metadata = Metadata(
        run_id=request.run_id,
        message_id=request.message_id,
        src_node_id=SUPERLINK_NODE_ID,
        dst_node_id=request.node_id,
        reply_to_message_id="",
        group_id=request.group_id,
        created_at=request.created_at,
        ttl=request.ttl,
        message_type=request.message_type,
    )
    message = Message(content=decode_content(request.content), metadata=metadata)
    context = Context(request.run_id, request.node_id, {}, decode_content(request.state), {})
    reply = app(message, context)
    return Reply(encode_content(reply.content), encode_content(context.state))


def main(line: str) -> int:
    """Run the client script, and return the exit code of this process."""
    connection = _Connection()
    command = ScriptCommand.parse(line)
    if SCRATCH_VARIABLE in os.environ:
        protect_files(Path(os.environ[SCRATCH_VARIABLE]))
    try:
        with intercept({"start_client": connection.serve, "start_numpy_client": connection.serve}):
            command.run()
    except AppStopped as stop:
        connection.send(Failure(stop.error.sentence, stop.error.next))
        return 1
    except ScriptExited as error:
        outcome = f"{error}."
        if connection.client_error is not None:
            outcome += f" Its client had failed: {connection.client_error}"
    except KeyboardInterrupt:
        outcome = f"{command.target} was interrupted."
    except Exception as error:  # The script can raise anything.
        traceback.print_exc()
        outcome = f"{command.target} failed: {type(error).__name__}: {error}"
    else:
        if connection.client_error is None:
            return 0
        outcome = f"{command.target} ended after its client had failed: {connection.client_error}"
    connection.send(Failure(f"The client script {outcome}"))
    return 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))

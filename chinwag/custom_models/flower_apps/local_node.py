"""An in-process replacement for a Flower SuperNode, which passes messages to the ClientApp and
keeps its state.
"""

from __future__ import annotations

import copy
import time
from pathlib import Path
from typing import Any, Final, NoReturn

import msgpack
from flwr.app import Context, Message, Metadata, RecordDict
from flwr.common.constant import SUPERLINK_NODE_ID
from flwr.supercore.task_identity import TaskIdentity

from peer.client.model_adapters import ModelError
from peer.home.atomic_files import make_private_folder, write_atomic
from peer.text.errors import Exit

from .project import Project
from .replies import decode_content, encode_content

DEFAULT_RUN_ID: Final = 1
"""The run id of an app whose task does not exist yet, or has no ServerApp."""

MESSAGE_TTL_S: Final = 30 * 86_400
"""A lifetime that no message reaches. The task's deadline limits how long the devices wait."""


def derive_node_id(peer: bytes) -> int:
    """Return the Flower node id of a device. Node ids are ordered like peer ids."""
    return int(peer.hex()[:15], 16)


def derive_run_id(task_id: bytes) -> int:
    """Return the Flower run id of a task. Apps name their output after it, so it differs between
    tasks.
    """
    # 52 bits survive a conversion to floating point, as in JSON.
    return int(task_id.hex()[:13], 16)


def create_server_context(project: Project, run_id: int = DEFAULT_RUN_ID) -> Any:
    """Return the context of a ServerApp, and make it the sender of new messages."""
    TaskIdentity.run_id = run_id
    TaskIdentity.task_id = 1
    TaskIdentity.node_id = SUPERLINK_NODE_ID
    return Context(run_id, SUPERLINK_NODE_ID, {}, RecordDict(), dict(project.run_config))


class MissingNodeConfig(KeyError):
    """The ClientApp has read a key that this device's node configuration lacks."""


class _NodeConfig(dict[str, Any]):
    def __missing__(self, key: str) -> NoReturn:
        raise MissingNodeConfig(key)


def explain_setup_error(error: Exception) -> ModelError | None:
    """Return an error for the user if a ClientApp's exception means that this device is not set up
    to run it, and otherwise None.
    """
    if isinstance(error, MissingNodeConfig):
        key = error.args[0]
        advice = f"run the command again with --node-config '{key}=VALUE'"
        return ModelError(
            f"The ClientApp reads {key!r} from the node configuration, which this device does not set.",
            advice,
            Exit.USAGE,
        )
    if isinstance(error, ImportError | FileNotFoundError):
        return ModelError(
            f"The ClientApp cannot run on this device: {error}.",
            "fix that and run the command again",
            Exit.FAILED,
        )
    return None


class LocalNode:
    """Runs a project's ClientApp as the node `node_id`."""

    def __init__(self, project: Project, node_id: int, run_id: int = DEFAULT_RUN_ID) -> None:
        self.app = project.load_client()
        self.context = Context(
            run_id,
            node_id,
            _NodeConfig(project.node_config),
            RecordDict(),
            dict(project.run_config),
        )

    def can_answer(self, message_type: str) -> bool:
        """Return False if the ClientApp has no function for a type of message. One with a
        `client_fn` answers every type.
        """
        name = message_type if "." in message_type else f"{message_type}.default"
        return self.app._call is not None or name in self.app._registered_funcs

    def deliver(self, message_type: str, content: Any, group_id: str) -> Any:
        """Return the content of the ClientApp's reply to a copy of `content`. Raises ModelError for
        an error reply.
        """
        message_id = f"{message_type}-{group_id}"
        node_id = self.context.node_id
        run_id = self.context.run_id
        metadata = Metadata(
            run_id,
            message_id,
            SUPERLINK_NODE_ID,
            node_id,
            "",
            group_id,
            time.time(),
            MESSAGE_TTL_S,
            message_type,
        )
        reply = self.app(Message(content=copy.deepcopy(content), metadata=metadata), self.context)
        if reply.has_error():
            raise ModelError(
                f"The Flower app answered a {message_type} message with an error: {reply.error.reason}",
                exit=Exit.FAILED,
            )
        return reply.content


class StateFile:
    """Keeps a client's `context.state` across restarts.

    It holds the state from before and after the latest step. If that step was not completed, the
    client repeats it from the former.
    """

    def __init__(self, path: Path, context: Any) -> None:
        self._path = path
        self._context = context
        self._before = b""
        self._is_loaded = False

    def begin(self, step: int) -> None:
        """Prepare the state for the client's calls in `step`."""
        if not self._is_loaded and self._path.exists():
            last_step, before, after = msgpack.unpackb(self._path.read_bytes())
            self._context.state = decode_content(after if last_step < step else before)
        self._is_loaded = True
        self._before = encode_content(self._context.state)

    def save(self, step: int) -> None:
        after = encode_content(self._context.state)
        if after != self._before:
            make_private_folder(self._path.parent)
            write_atomic(self._path, msgpack.packb([step, self._before, after]))

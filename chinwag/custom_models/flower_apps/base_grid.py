"""The parts of Flower's `Grid` interface that can be expressed through `send_and_receive`."""

from __future__ import annotations

import itertools
from collections.abc import Iterable
from typing import Any, Final

from flwr.app import Message
from flwr.serverapp import Grid
from flwr.supercore.run import Run

from peer.text.errors import ControlError

from .adaptations import AppStopped
from .local_node import DEFAULT_RUN_ID

MAX_POLLS: Final = 10
"""The number of consecutive requests for the node ids after which an app counts as waiting for more
nodes.
"""


class BaseGrid(Grid):  # type: ignore[misc]
    """A grid that answers messages as soon as they are pushed. Subclasses implement `get_node_ids`
    and `exchange`.
    """

    def __init__(self, run_id: int = DEFAULT_RUN_ID) -> None:
        self._run = Run.create_empty(run_id)
        self._message_ids = itertools.count(1)
        self._replies: dict[str, Any] = {}

    def exchange(self, messages: list[Any]) -> list[Any]:
        """Return one reply to each message. Each subclass implements this for its own transport.
        Raises ControlError.
        """
        raise NotImplementedError

    @property
    def run(self) -> Any:
        return self._run

    def set_run(self, run: Any) -> None:
        self._run = run

    def create_message(
        self,
        content: Any,
        message_type: str,
        dst_node_id: int,
        group_id: str,
        ttl: float | None = None,
    ) -> Any:
        return Message(content, dst_node_id, message_type, ttl=ttl, group_id=group_id)

    def send_and_receive(
        self, messages: Iterable[Any], *, timeout: float | None = None
    ) -> list[Any]:
        """Return the replies in the order of their nodes. The task's deadline takes the place of
        `timeout`.
        """
        ordered = sorted(messages, key=lambda message: message.metadata.dst_node_id)
        for message in ordered:
            vars(message.metadata)["_message_id"] = str(next(self._message_ids))
        try:
            return self.exchange(ordered) if ordered else []
        except ControlError as error:
            raise AppStopped(error) from None

    def push_messages(self, messages: Iterable[Any]) -> list[str]:
        messages = list(messages)
        for reply in self.send_and_receive(messages):
            self._replies[reply.metadata.reply_to_message_id] = reply
        return [message.metadata.message_id for message in messages]

    def pull_messages(self, message_ids: Iterable[str]) -> list[Any]:
        wanted = set(message_ids)
        return [
            self._replies.pop(message_id)
            for message_id in list(self._replies)
            if message_id in wanted
        ]


def build_replies(messages: list[Any], contents: list[Any], error: Any) -> list[Any]:
    """Return the reply to each message. It carries `error` if its content is None."""
    return [
        Message(error if content is None else content, reply_to=message)
        for message, content in zip(messages, contents, strict=True)
    ]

"""The base class of protocol extensions, which add features such as federated analytics and
software updates to a peer.

`node_parts.py` lists them, and `extension_router.py` routes events to them.
"""

from __future__ import annotations

from collections.abc import Collection
from random import Random
from typing import TYPE_CHECKING, ClassVar

from protocol.frames import encode_frame
from protocol.light_dataclasses import dataclass
from protocol.membership.identity import PeerId
from protocol.messages import CHUNK_TYPE, Message
from protocol.tensors import chunks

from .events import Action, LinkId, Seconds, Send
from .jobs import Job, JobResult

if TYPE_CHECKING:
    from .deferred_writes import DeferredWrites
    from .egress import EgressGate
    from .events import ExtensionCommand, Trained
    from .node_config import NodeConfig
    from .overlay.connection_table import Link, Links
    from .overlay.dissemination import Dissemination
    from .overlay.membership import Membership
    from .overlay.partial_view import View
    from .overlay.reputation import Reputation
    from .persisted_records import Saved
    from .secagg.groups.group_assignment import GroupAssigner
    from .secagg.sum_runner import SumRunner
    from .tasks.table import TaskTable


@dataclass(frozen=True, slots=True)
class NodeContext:
    """The peer's shared services, such as its connections, task table and consent checks, for use
    by its coordinators and protocol extensions.

    None of them depends on either. A part that needs another one receives that as an argument.
    """

    me: PeerId
    config: NodeConfig
    membership: Membership
    view: View
    links: Links
    table: TaskTable
    gate: EgressGate
    sums: SumRunner
    grouping: GroupAssigner
    reputation: Reputation
    dissemination: Dissemination
    deferred: DeferredWrites
    random: Random


class Extension:
    """Base class of protocol extensions, which add a feature with its own messages, such as
    software updates, to a peer.

    Subclasses override the event handlers that they need. Handlers perform no I/O: they return
    actions, such as messages to send and database writes, for the caller to execute.
    """

    name: ClassVar[str]
    """The capability advertised in HELLO. It also addresses owner commands."""
    messages: ClassVar[tuple[type[Message], ...]] = ()
    """The message types that `on_message` receives."""
    jobs: ClassVar[tuple[type[Job[JobResult]], ...]] = ()
    """The job types whose results `on_job_done` receives."""

    def __init__(self, context: NodeContext, saved: Saved) -> None:
        self.context = context
        self.links: dict[LinkId, Link] = {}
        """Established links to confirmed members that advertise the capability."""
        self.expected_bytes: dict[tuple[LinkId, bytes], int] = {}
        """The outstanding size of each incoming transfer, by link and transfer id."""

    # Handlers

    def on_link_up(self, link: Link, now: Seconds) -> list[Action]:
        """Handle a new connection to a peer that supports this protocol extension."""
        return []

    def on_link_down(self, link: Link, now: Seconds) -> list[Action]:
        """Handle the loss of a connection to a peer that supports this protocol extension.
        Downloads on it are already cancelled.
        """
        return []

    def on_message(self, link: Link, message: Message, now: Seconds) -> list[Action]:
        """Handle a peer's message for this protocol extension. Raise WireError to close the
        connection for a protocol violation.
        """
        return []

    def on_chunk(self, link: Link, xid: bytes, data: bytes, now: Seconds) -> list[Action]:
        """Handle the next chunk of a large payload from a peer. `xid` is the transfer id that was
        passed to `expect_chunks`.
        """
        return []

    def on_command(self, command: ExtensionCommand, now: Seconds) -> list[Action]:
        """Handle a user command addressed to this protocol extension, and return the resulting
        actions.
        """
        return []

    def on_job_done(self, result: Trained, now: Seconds) -> list[Action]:
        """Handle the result of a background job that this protocol extension started."""
        return []

    def advance(self, now: Seconds) -> list[Action]:
        """Return the messages, database writes and background jobs that are due at time `now`.

        The peer calls this hook after every event. Override it to implement timeouts and retries.
        """
        return []

    def is_idle(self, now: Seconds) -> bool:
        """Return True if the chunk that was just handled has certainly left `advance` nothing to do
        and `next_deadline` unchanged.
        """
        return False

    def next_deadline(self) -> float | None:
        """Return the time of this protocol extension's next timeout or retry, or None if it has
        none.
        """
        return None

    @property
    def wanted(self) -> Collection[PeerId]:
        """The peers to connect to for this protocol extension, even if the usual number of
        connections has been reached.
        """
        return ()

    @property
    def pinned(self) -> Collection[PeerId]:
        """The peers whose connections are in use, and must not be evicted to make room for
        others.
        """
        return ()

    # Sending and receiving

    def link_to(self, peer: bytes) -> Link | None:
        """Return the newest connection to a peer that supports this protocol extension, or None if
        there is none.
        """
        return next((link for link in reversed(self.links.values()) if link.peer == peer), None)

    def send(self, link: Link, message: Message) -> Action:
        """Return the action that sends a message."""
        return self.context.links.send_message(link, message)

    def send_chunks(self, link: Link, xid: bytes, payload: bytes) -> list[Action]:
        """Return the actions that send a payload in chunks. An earlier message must have announced
        its id and size.
        """
        return [Send(link.id, encode_frame(CHUNK_TYPE, chunk)) for chunk in chunks(xid, payload)]

    def expect_chunks(self, link: Link, xid: bytes, size: int) -> None:
        """Register an incoming payload of `size` bytes with the id `xid`, so that its chunks are
        passed to `on_chunk`.

        The caller must bound the size and number of payloads.
        """
        if size > 0:
            self.expected_bytes[link.id, xid] = size

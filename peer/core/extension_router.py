"""The routing of events to a peer's protocol extensions."""

from __future__ import annotations

from protocol.custom_models.messages import CONTROL_VARIATES, PACED_GOSSIP, PRECISE_ROUNDS
from protocol.custom_models.reduce_scatter import DIRECT_ROUNDS
from protocol.media_preprocessing import MEDIA_2
from protocol.membership.identity import PeerId
from protocol.membership.membership_messages import SETTLED_REVOCATIONS
from protocol.messages import Message
from protocol.secagg.attendance import AWAY_DEVICES, RESTORED_DEVICES
from protocol.studies.messages import LARGE_STUDIES, STUDIES_2, STUDIES_3, STUDIES_4, STUDY_UNITS

from .events import Action, ExtensionCommand, Seconds, Trained
from .jobs import Job, JobResult
from .overlay.connection_table import Link
from .protocol_extension import Extension, NodeContext


class ExtensionRouter:
    """Routes messages, connection changes, user commands and job results to a peer's protocol
    extensions.
    """

    def __init__(self, context: NodeContext) -> None:
        self._context = context
        self._all: tuple[Extension, ...] = ()
        self._by_name: dict[str, Extension] = {}
        self._by_message: dict[type[Message], Extension] = {}
        self._by_job: dict[type[Job[JobResult]], Extension] = {}
        self._links_version = (0, 0)

    def register(self, *extensions: Extension) -> None:
        """Add extensions, in the order in which they handle each event."""
        self._all += extensions
        for extension in extensions:
            self._by_name[extension.name] = extension
            self._by_message |= dict.fromkeys(extension.messages, extension)
            self._by_job |= dict.fromkeys(extension.jobs, extension)

    @property
    def capabilities(self) -> tuple[str, ...]:
        return (
            *self._by_name,
            DIRECT_ROUNDS,
            RESTORED_DEVICES,
            AWAY_DEVICES,
            SETTLED_REVOCATIONS,
            MEDIA_2,
            STUDIES_2,
            STUDIES_3,
            STUDIES_4,
            STUDY_UNITS,
            LARGE_STUDIES,
            CONTROL_VARIATES,
            PACED_GOSSIP,
            PRECISE_ROUNDS,
        )

    @property
    def wanted(self) -> set[PeerId]:
        """The peers to which any protocol extension needs a connection."""
        return {peer for extension in self._all for peer in extension.wanted}

    def is_pinned(self, peer: PeerId | None) -> bool:
        """Return True if a protocol extension is using its connection to a peer."""
        return any(peer in extension.pinned for extension in self._all)

    def get[E: Extension](self, kind: type[E]) -> E:
        """Return this node's instance of an extension class."""
        extension = self._by_name[kind.name]
        assert isinstance(extension, kind)
        return extension

    def on_message(self, link: Link, message: Message, now: Seconds) -> list[Action]:
        """Pass a message to the protocol extension that handles its type.

        It is ignored unless the sender is a confirmed member that supports that extension.
        """
        extension = self._by_message.get(type(message))
        if extension is not None and link.id in extension.links:
            return extension.on_message(link, message, now)
        return []

    def find_receiver(self, link: Link, xid: bytes, size: int) -> Extension | None:
        """Return the protocol extension that is downloading the payload `xid`, and count `size`
        bytes as received.

        Return None if no extension expects that many more bytes.
        """
        for extension in self._all:
            if size <= extension.expected_bytes.get((link.id, xid), 0):
                expected = extension.expected_bytes.pop((link.id, xid))
                extension.expect_chunks(link, xid, expected - size)
                return extension
        return None

    def on_command(self, command: ExtensionCommand, now: Seconds) -> list[Action]:
        return self._by_name[command.extension].on_command(command, now)

    def has_started(self, job: Job[JobResult]) -> bool:
        """Return True if a job belongs to a protocol extension."""
        return type(job) in self._by_job

    def on_job_done(self, result: Trained, now: Seconds) -> list[Action]:
        return self._by_job[type(result.job)].on_job_done(result, now)

    def advance(self, now: Seconds) -> list[Action]:
        """Notify each protocol extension of opened and closed connections, run its timers and
        return the resulting actions.
        """
        actions = self.update_links(now)
        for extension in self._all:
            actions += extension.advance(now)
        return actions

    def list_deadlines(self) -> list[float | None]:
        return [extension.next_deadline() for extension in self._all]

    def update_links(self, now: Seconds) -> list[Action]:
        """Tell each extension which links have become usable or have closed since the last call."""
        links = self._context.links
        version = links.changes, len(self._context.membership.guests)
        if version == self._links_version:
            return []
        self._links_version = version
        confirmed = [
            (link, link.hello.capabilities)
            for link in links
            if link.hello is not None and not links.is_guest(link)
        ]
        actions: list[Action] = []
        for extension in self._all:
            before = extension.links
            after = {
                link.id: link for link, capabilities in confirmed if extension.name in capabilities
            }
            extension.links = after
            extension.expected_bytes = {
                key: size for key, size in extension.expected_bytes.items() if key[0] in after
            }
            for link_id in sorted(before.keys() - after.keys()):
                actions += extension.on_link_down(before[link_id], now)
            for link_id in sorted(after.keys() - before.keys()):
                actions += extension.on_link_up(after[link_id], now)
        return actions

"""The list of a peer's protocol extensions, such as federated analytics and software updates, and
the routing of events to them.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TypeVar

from protocol.custom_models.messages import CONTROL_VARIATES, PACED_GOSSIP
from protocol.custom_models.reduce_scatter import DIRECT_ROUNDS
from protocol.media_preprocessing import MEDIA_2
from protocol.membership.identity import PeerId
from protocol.membership.membership_messages import SETTLED_REVOCATIONS
from protocol.messages import Message
from protocol.secagg.attendance import AWAY_DEVICES, RESTORED_DEVICES
from protocol.studies.messages import LARGE_STUDIES, STUDIES_2, STUDIES_3, STUDIES_4

from .custom_models.training_coordinator import CustomModels
from .device_count_sync import DeviceCountSync
from .events import Action, ExtensionCommand, Seconds, Trained
from .exchange_coordinator import ExchangeCoordinator
from .forwarding.coordinator import Forwarding
from .jobs import Job, JobResult
from .overlay.connection_table import Link
from .overlay.membership_commands import MembershipCommands
from .overlay.record_offers import RecordOffers
from .owner_commands import OwnerCommands
from .persisted_records import Saved
from .protocol_extension import Extension, NodeContext
from .release_rule.coordinator import LedgerCoordinator
from .secagg.groups.group_runs import GroupRuns
from .software_distribution import Releases
from .statistics_forwarding import StatisticsForwarding
from .studies.coordinator import Studies
from .tasks.lifecycle import TaskLifecycle
from .training_run_sync import TrainingRunSync
from .vertical.coordinator import VerticalCoordinator

E = TypeVar("E", bound=Extension)


def create_extensions(
    context: NodeContext, saved: Saved, exchanges: ExchangeCoordinator, commands: OwnerCommands
) -> list[Extension]:
    """Create a peer's protocol extensions, in the order in which they handle each event."""
    lifecycle = TaskLifecycle(context, saved, exchanges, commands)
    ledger = LedgerCoordinator(context, saved)
    exchanges.secagg.attach_ledger(ledger, saved)
    group_runs = GroupRuns(context, saved, exchanges.secagg)
    exchanges.secagg.attach_group_runs(group_runs)
    exchanges.training_runs = TrainingRunSync(context, saved)
    exchanges.device_counts = DeviceCountSync(context, saved)
    return [
        lifecycle,
        ledger,
        group_runs,
        Studies(context, saved, ledger),
        VerticalCoordinator(context, saved),
        CustomModels(context, saved),
        Releases(context, saved),
        StatisticsForwarding(context, saved),
        exchanges.training_runs,
        exchanges.device_counts,
        RecordOffers(context, saved),
        MembershipCommands(context, saved, commands),
        Forwarding(context, saved),
    ]


class ExtensionRouter:
    """Routes messages, connection changes, user commands and job results to a peer's protocol
    extensions.
    """

    def __init__(self, context: NodeContext, extensions: Iterable[Extension]) -> None:
        self._context = context
        self._by_name = {extension.name: extension for extension in extensions}
        self._all = tuple(self._by_name.values())
        self._by_message = {
            kind: extension for extension in self._all for kind in extension.messages
        }
        self._by_job = {kind: extension for extension in self._all for kind in extension.jobs}
        self._links_version = (0, 0)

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
            LARGE_STUDIES,
            CONTROL_VARIATES,
            PACED_GOSSIP,
        )

    @property
    def wanted(self) -> set[PeerId]:
        """The peers to which any protocol extension needs a connection."""
        return {peer for extension in self._all for peer in extension.wanted}

    def is_pinned(self, peer: PeerId | None) -> bool:
        """Return True if a protocol extension is using its connection to a peer."""
        return any(peer in extension.pinned for extension in self._all)

    def get(self, kind: type[E]) -> E:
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
                extension.expect_chunks(
                    link, xid, extension.expected_bytes.pop((link.id, xid)) - size
                )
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

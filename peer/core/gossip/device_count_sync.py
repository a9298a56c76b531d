"""The exchange of device sketches, which accompany averaged statistics and weights (SPEC 7.10).

A sketch precedes the payload that it describes, and is merged only if that exchange commits. It is
not sent again while it stays the same.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from protocol.device_counts import DEVICE_COUNTS, DeviceHashes
from protocol.exchange import Epoch, Subject
from protocol.membership.identity import PeerId
from protocol.messages import Message

from ..events import Action, LinkId, Seconds, TaskId
from ..model_state import Part
from ..overlay.connection_table import Link
from ..persisted_records import Saved
from ..protocol_extension import Extension, NodeContext
from .state.device_sketch import DeviceSketch
from .state.statistics import StatisticsPart


@dataclass(slots=True)
class LinkSketches:
    """The latest sketches that have crossed a connection, in each direction."""

    sent: dict[Subject, DeviceHashes] = field(default_factory=dict)
    received: dict[Subject, DeviceHashes] = field(default_factory=dict)


class DeviceCountSync(Extension):
    """The extension that sends a part's sketch to its partners, and merges theirs."""

    name = DEVICE_COUNTS
    messages = (DeviceHashes,)

    def __init__(self, context: NodeContext, saved: Saved) -> None:
        super().__init__(context, saved)
        self._sketches: dict[LinkId, LinkSketches] = {}

    def on_link_up(self, link: Link, now: Seconds) -> list[Action]:
        self._sketches[link.id] = LinkSketches()
        return []

    def on_link_down(self, link: Link, now: Seconds) -> list[Action]:
        del self._sketches[link.id]
        return []

    def on_message(self, link: Link, message: Message, now: Seconds) -> list[Action]:
        assert isinstance(message, DeviceHashes)
        subject = Subject(message.task, message.part)
        if self._get_part(subject) is not None:
            self._sketches[link.id].received[subject] = message
        return []

    # Calls from the exchange coordinator

    def before_payload(self, subject: Subject, link: Link) -> list[Action]:
        """Send the sketch of a part that is being exchanged, unless the partner already has it."""
        part = self._get_part(subject)
        sketches = self._sketches.get(link.id)
        if part is None or part.sketch_epoch is None or sketches is None:
            return []
        if subject.part == "evaluation":
            return []  # The protocol has no sketch of this part, so it lists direct partners only.
        message = DeviceHashes(
            subject.task,
            subject.part,
            part.sketch_epoch.number,
            part.sketch_epoch.starter,
            part.devices.hashes,
            part.devices.is_partial,
        )
        if message == sketches.sent.get(subject):
            return []
        sketches.sent[subject] = message
        return [self.send(link, message)]

    def on_committed(self, subject: Subject, partner: PeerId) -> None:
        """Add the devices behind the partner's state to a part, before it applies the update."""
        part = self._get_part(subject)
        if part is None or part.sketch_epoch is None:
            return
        links = [link for link in self.links.values() if link.peer == partner]
        theirs = DeviceSketch.from_peer(partner, is_partial=not links)
        for link in links:
            message = self._sketches[link.id].received.get(subject)
            if message is None:
                continue
            if Epoch(message.number, PeerId(message.starter)) == part.sketch_epoch:
                theirs = theirs.merge(DeviceSketch(message.hashes, message.is_partial))
        part.devices = part.devices.merge(theirs)
        if isinstance(part, StatisticsPart):
            partners = self.context.view.partners(TaskId(subject.task), with_lost=True)
            part.n_known_devices = len(partners) + 1

    def _get_part(self, subject: Subject) -> Part | None:
        participation = self.context.table.supported.get(TaskId(subject.task))
        return participation.parts.get(subject.part) if participation is not None else None

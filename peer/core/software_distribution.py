"""Distribution of signed releases between neighbours (SPEC 18.3).

The daemon describes its cache with the command `configure` and runs each `ReleaseJob`. Wheels are
pulled one chunk at a time, so a transfer needs no flow control and can resume from any neighbour.

Platform and Python version travel in a message, and not in the peer record. A device therefore
knows the software only of members that it has been connected to.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field
from typing import Final

from protocol.light_dataclasses import dataclass
from protocol.messages import Message
from protocol.software_releases import (
    PART_BYTES,
    RELEASES,
    ReleaseCards,
    SoftwareStatus,
    VerifiedRelease,
    WheelPart,
    WheelRequest,
    verify_release,
)
from protocol.wire import decode

from .events import Action, ExtensionCommand, LinkId, Persist, Seconds, TaskId, Train, Trained
from .jobs import Job, JobDone, JobResult
from .overlay.connection_table import Link
from .overlay.member_fields import SoftwareFields
from .persisted_records import Saved, StoreValue
from .protocol_extension import Extension, NodeContext

SOFTWARE: Final = "member-software"
"""Store namespace of each member's last SoftwareStatus."""

REQUEST_INTERVAL_S: Final = 0.025
"""Minimum time between requests. It allows 2.4 MB/s and uses a fifth of a member's message rate."""

REPLY_TIMEOUT_S: Final = 30.0
"""Time to wait for one chunk, which is enough at 20 kbit/s."""

RETRY_S: Final = 120.0
"""Time before a neighbour that failed to supply a wheel is asked for it again."""


@dataclass(frozen=True, slots=True)
class ReleaseInventory:
    """The software update files that this device has or still needs, and whether it may transfer
    them over costly connections.
    """

    status: SoftwareStatus | None = None
    release: VerifiedRelease | None = None
    held: frozenset[bytes] = frozenset()
    missing: Mapping[bytes, int] = field(default_factory=dict)
    """The size of each wheel to download, by hash."""
    is_metered: bool = False
    allows_costly_links: bool = False


class AcceptRelease(Job[JobDone], frozen=True):
    """Store the signed metadata of a newer release."""

    link: LinkId
    cards: ReleaseCards


class WheelPartRead(JobResult, frozen=True):
    """A chunk of a stored wheel."""

    data: bytes


class ReadWheelPart(Job[WheelPartRead], frozen=True):
    """Read the chunk that a neighbour has requested."""

    link: LinkId
    digest: bytes
    offset: int


class WheelPartWritten(JobResult, frozen=True):
    """The number of bytes of a wheel that are now stored."""

    stored: int


class WriteWheelPart(Job[WheelPartWritten], frozen=True):
    """Store a chunk that the neighbour `peer` has sent."""

    link: LinkId
    peer: bytes | None
    part: WheelPart


ReleaseJob = AcceptRelease | ReadWheelPart | WriteWheelPart


class Releases(Extension):
    """The subprotocol that distributes signed software updates (Python wheels) between peers and
    tracks each member's version.
    """

    name = RELEASES
    jobs = (AcceptRelease, ReadWheelPart, WriteWheelPart)
    messages = (SoftwareStatus, ReleaseCards, WheelRequest, WheelPart)

    def __init__(self, context: NodeContext, saved: Saved) -> None:
        super().__init__(context, saved)
        self._software = {
            peer: decode(SoftwareStatus, value)
            for peer, value in saved.values.get(SOFTWARE, {}).items()
        }
        self._inventory = ReleaseInventory()
        self._roots: dict[LinkId, bytes | None] = {}
        self._offsets: dict[bytes, int] = {}
        self._failed_at: dict[tuple[bytes | None, bytes], float] = {}
        self._request: tuple[Link, WheelRequest] | None = None
        self._jobs: set[tuple[type[ReleaseJob], LinkId]] = set()
        self._due: float | None = None

    def add_software[M: SoftwareFields](self, members: list[M]) -> list[M]:
        """Add to each member's description the version, platform and Python version that it last
        reported, or None.
        """
        for member in members:
            software = self._software.get(member["id"])
            member["version"] = None if software is None else software.version
            member["platform"] = None if software is None else software.platform
            member["python"] = None if software is None else software.python
        return members

    def on_command(self, command: ExtensionCommand, now: Seconds) -> list[Action]:
        before, self._inventory = self._inventory, command.arguments["inventory"]
        if before.release != self._inventory.release:
            self._failed_at.clear()
        self._offsets = dict(command.arguments["offsets"])
        self._wake(now)
        is_completed = before.held != self._inventory.held and not self._inventory.missing
        actions: list[Action] = []
        for link in self.links.values():
            if before.status != self._inventory.status:
                actions += self.on_link_up(link, now)
            if before.release != self._inventory.release or is_completed:
                actions += self._send_cards(link)
        return actions

    def on_link_up(self, link: Link, now: Seconds) -> list[Action]:
        return [self.send(link, self._inventory.status)] if self._inventory.status else []

    def on_link_down(self, link: Link, now: Seconds) -> list[Action]:
        self._roots.pop(link.id, None)
        if self._request and self._request[0] is link:
            self._request, self._due = None, now
        return []

    def on_message(self, link: Link, message: Message, now: Seconds) -> list[Action]:
        match message:
            case SoftwareStatus():
                self._wake(now)
                return self._receive_status(link, message)
            case ReleaseCards() if self._shares_root(link):
                return self._receive_cards(link, message, now)
            case WheelRequest(digest, offset) if (
                digest in self._inventory.held and self._may_transfer(link)
            ):
                return self._start_job(ReadWheelPart(link.id, digest, offset))
            case WheelRequest(digest, offset):
                return [self.send(link, WheelPart(digest, offset, b""))]
            case WheelPart(digest, offset, data) if self._request == (
                link,
                WheelRequest(digest, offset),
            ):
                self._request, self._due = None, now + REQUEST_INTERVAL_S
                if data and len(data) == min(
                    PART_BYTES, self._inventory.missing.get(digest, 0) - offset
                ):
                    return self._start_job(WriteWheelPart(link.id, link.peer, message))
                self._failed_at[link.peer, digest] = now
        return []

    def on_job_done(self, result: Trained, now: Seconds) -> list[Action]:
        job = result.job
        outcome = result.result
        assert isinstance(job, ReleaseJob)
        self._jobs.discard((type(job), job.link))
        if isinstance(job, ReadWheelPart) and job.link in self.links:
            data = outcome.data if isinstance(outcome, WheelPartRead) else b""
            return [self.send(self.links[job.link], WheelPart(job.digest, job.offset, data))]
        if isinstance(job, WriteWheelPart):
            digest = job.part.digest
            if isinstance(outcome, WheelPartWritten):
                self._offsets[digest] = outcome.stored
            else:
                self._offsets[digest] = 0
                self._failed_at[job.peer, digest] = now
            self._wake(now)
        return []

    def advance(self, now: Seconds) -> list[Action]:
        if self._due is None or now < self._due:
            return []
        if self._request is not None:
            # The neighbour is unresponsive, so try the others first for every wheel.
            self._failed_at |= {
                (self._request[0].peer, digest): now for digest in self._inventory.missing
            }
        self._request = self._due = None
        if any(kind is WriteWheelPart for kind, _ in self._jobs):
            return []
        return self._request_part(now)

    def next_deadline(self) -> float | None:
        return self._due

    def _request_part(self, now: Seconds) -> list[Action]:
        """Request the next chunk of a missing software update file, preferring neighbours that have
        not recently failed to supply it.
        """
        wanted = [
            digest
            for digest, size in self._inventory.missing.items()
            if self._offsets.get(digest, 0) < size
        ]
        sources = [link for link in self.links.values() if self._may_transfer(link)]
        choices = [
            (self._failed_at.get((link.peer, digest), -RETRY_S), digest, link.id)
            for digest in wanted
            for link in sources
        ]
        if not choices:
            return []
        failed_at, digest, source = min(choices)
        if now < failed_at + RETRY_S:
            self._due = failed_at + RETRY_S
            return []
        self._request = (self.links[source], WheelRequest(digest, self._offsets.get(digest, 0)))
        self._due = now + REPLY_TIMEOUT_S
        return [self.send(*self._request)]

    def _receive_status(self, link: Link, status: SoftwareStatus) -> list[Action]:
        assert link.peer is not None
        actions: list[Action] = []
        if link.id not in self._roots and self._software.get(link.peer.hex()) != status:
            # A link can cause only one write.
            self._software[link.peer.hex()] = status
            actions.append(Persist((StoreValue(SOFTWARE, link.peer.hex(), status.encode()),)))
        is_changed, self._roots[link.id] = self._roots.get(link.id) != status.root, status.root
        return actions + (self._send_cards(link) if is_changed else [])

    def _receive_cards(self, link: Link, cards: ReleaseCards, now: Seconds) -> list[Action]:
        known = self._inventory.release
        if known is not None and known.cards == cards:
            # The neighbour has completed its download. It may be asked again at once, but still
            # ranks behind the others.
            self._failed_at |= {
                key: now - RETRY_S for key in self._failed_at if key[0] == link.peer
            }
            self._wake(now)
            return []
        offered = verify_release(cards, self._roots[link.id] or b"")
        is_newer = known is None or offered.manifest.rank > known.manifest.rank
        if is_newer and now < offered.expires:
            return self._start_job(AcceptRelease(link.id, cards))
        return []

    def _send_cards(self, link: Link) -> list[Action]:
        if self._inventory.release and self._shares_root(link):
            return [self.send(link, self._inventory.release.cards)]
        return []

    def _start_job(self, job: ReleaseJob) -> list[Action]:
        """Start a job on the cache, unless one of its type is running for the same connection."""
        key = (type(job), job.link)
        if key in self._jobs:
            return []
        self._jobs.add(key)
        return [Train(TaskId(b""), job)]

    def _wake(self, now: Seconds) -> None:
        if self._request is None and self._inventory.missing:
            self._due = min(now + REQUEST_INTERVAL_S, self._due or float("inf"))

    def _shares_root(self, link: Link) -> bool:
        status = self._inventory.status
        return (
            status is not None
            and status.root is not None
            and self._roots.get(link.id) == status.root
        )

    def _may_transfer(self, link: Link) -> bool:
        return self._shares_root(link) and (
            self._inventory.allows_costly_links
            or not (link.is_relayed or self._inventory.is_metered)
        )

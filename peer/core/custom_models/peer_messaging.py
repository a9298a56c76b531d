"""Messaging for tasks with user-defined models: tracking each peer's training status, and checking
consent before data is sent.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Final

from protocol.custom_models.messages import (
    CUSTOM,
    ModelRefusal,
    RunStatus,
    RunWithdrawal,
)
from protocol.exchange import Subject
from protocol.membership.identity import PeerId

from ..events import Action, LinkId, Persist, Seconds
from ..overlay.connection_table import Link
from ..persisted_records import StoreValue
from ..protocol_extension import Extension
from .training_run import CustomRun

MAX_EXPECTED_TRANSFERS: Final = 1024
"""The number of incoming transfers to remember. Abandoned ones stay for a while, because an
unexpected chunk is an offence.
"""

_ROUND_PARTS: Final = ("update", "total", "reply")
"""The kinds of data that the members of a secure round need from each other."""


class Channel:
    """Sends the messages of a task with a user-defined model, and tracks the peers with which this
    device may train it.
    """

    def __init__(self, run: CustomRun, extension: Extension) -> None:
        self._run, self.extension, self.context = run, extension, extension.context
        self.task_id = run.task_id
        self.received: dict[LinkId, RunStatus] = {}
        self.peers: dict[PeerId, RunStatus] = {}
        self.links: dict[PeerId, Link] = {}
        """The status of each participant and the link that it came on, as of the last call to
        `refresh`.
        """
        self._status: RunStatus | None = None
        self._informed: set[LinkId] = set()
        """The links on which `_status` has been announced."""
        self._allowed: set[LinkId] = set()
        self._released_versions: dict[str, object] = {}

    def refresh(self, now: Seconds) -> None:
        """Rebuild the table of connected peers that train the same model and with which the
        device's owner allows sharing.
        """
        links = self.extension.links
        self._allowed = {
            link.id for link in links.values() if link.peer and self._may_share(link.peer, now)
        }
        self.received = {link: status for link, status in self.received.items() if link in links}
        usable = [
            links[link]
            for link, status in self.received.items()
            if link in self._allowed and status.cluster == self._run.cluster
        ]
        self.links = {
            link.peer: link
            for link in sorted(usable, key=lambda link: (not link.is_relayed, link.id))
            if link.peer
        }
        self.peers = {peer: self.received[self.links[peer].id] for peer in sorted(self.links)}

    def _may_share(self, peer: PeerId, now: Seconds) -> bool:
        # A device that is away withdraws its status, so that no round waits for it.
        if self._run.is_away:
            return False
        gate = self.context.gate
        consent = gate.apply_admission(gate.get_consent(self._run), peer)
        return gate.find_denial(consent, peer, now) is None

    def admit_round(self, members: Collection[PeerId], now: Seconds) -> None:
        """Let a secure round with these members finish, even if the owner excludes one of them or
        sets an interval meanwhile. An empty collection ends the admission.
        """
        self.context.gate.admit_session(self.task_id, members, self._interval_s)
        # The next roster must not be drawn from members that only the last one admitted.
        self.refresh(now)

    def is_usable(self, link: Link) -> bool:
        """Return True if a link is open and leads to a participant."""
        return link.peer in self.peers and link.id in self.received

    def is_gossip_neighbour(self, peer: PeerId) -> bool:
        """Return False if a participant is reached only through other participants that train."""
        return self.context.links.is_gossip_neighbour(peer, self.is_training)

    def is_training(self, peer: PeerId) -> bool:
        """Return True if a connected participant's script runs and has not finished."""
        return peer in self.peers and self.peers[peer].phase not in ("idle", "finished")

    def is_listed(self, peer: PeerId) -> bool:
        """Return True if a device's signed record says that it takes part in the task."""
        neighbour = self.context.view.neighbours.get(peer)
        return neighbour is not None and neighbour.takes_part_in(self.task_id)

    def has_left(self, peer: PeerId) -> bool:
        """Return True if a device is revoked, or its signed record no longer names the task.

        A device that is switched off signs no new record, so it has not left.
        """
        if peer == self.context.me or peer in self.peers:
            return False
        if self.context.membership.is_known_revoked(peer):
            return True
        neighbour = self.context.view.neighbours.get(peer)
        return neighbour is not None and neighbour.has_left(self.task_id)

    @property
    def has_same_audience(self) -> bool:
        """True if the last status went to exactly the peers that may receive it now."""
        return self._informed == self._allowed

    def announce(self, status: RunStatus) -> list[Action]:
        """Send this device's training status to the permitted peers if it has changed, and withdraw
        it from those no longer permitted.
        """
        before = self._informed
        is_changed = status != self._status
        self._informed = self._allowed
        if status.phase == "finished" and self.task_id not in self.context.membership.announced:
            # Hundreds of old tasks would exceed a neighbour's limit on messages. A late device
            # announces its own status, and is then answered.
            self._informed = self._allowed & {*before, *self.received}
        self._status = status
        actions: list[Action] = []
        for link in self.extension.links.values():
            if link.id in self._informed and (is_changed or link.id not in before):
                actions.append(self.extension.send(link, status))
            elif link.id in before and link.id not in self._allowed:
                actions.append(self.extension.send(link, RunWithdrawal(task=status.task)))
        return actions

    def refuse(self, link: Link, xid: bytes) -> Action:
        """Return the action that declines or ends the transfer `xid`."""
        return self.extension.send(link, ModelRefusal(xid=xid, task=self.task_id))

    def expect(self, peer: PeerId, xid: bytes, size: int) -> None:
        """Allow a peer to send up to `size` bytes for the transfer with id `xid`, on any of its
        connections.
        """
        for link in self.context.links.get_established(peer):
            self.extension.expect_chunks(link, xid, size)
        expected = self.extension.expected_bytes
        while len(expected) > MAX_EXPECTED_TRANSFERS:
            del expected[next(iter(expected))]

    def release(
        self,
        peer: PeerId,
        part: str,
        version: object,
        payload: bytes | memoryview,
        now: Seconds,
        *,
        is_masked: bool = False,
        payload_digest: bytes | None = None,
    ) -> bool:
        """Check outgoing model data against the owner's consent, log it, and return True if it may
        be sent.

        `part` names the kind of data, such as "update", and `version` identifies the round that it
        belongs to. Chunks of the same round count as one disclosure for the owner's rate limit.
        """
        gate = self.context.gate
        consent = gate.get_consent(self._run)
        if part in _ROUND_PARTS:
            consent = gate.apply_admission(consent, peer)
        # A round that has begun finishes, so its total belongs to the disclosure of its update.
        counted = "update" if part == "total" else part
        versions = self._released_versions
        is_same_round = counted in versions and versions[counted] == version
        denial = gate.release_payload(
            consent,
            part,
            peer,
            payload,
            now,
            is_masked=is_masked,
            is_continuation=is_same_round,
            payload_digest=payload_digest,
        )
        if denial is not None:
            return False
        versions[counted] = version
        self._run.bytes_sent += len(payload)
        return True

    @property
    def next_update_at(self) -> float:
        """The earliest time at which the device owner's rate limit allows the next model update to
        be sent.
        """
        last = self.context.gate.get_last_time(Subject(self.task_id, "update"))
        # A backup does not know what was sent after it was made.
        last = max(last, self.context.membership.restored_at or last)
        return last + self._interval_s

    @property
    def _interval_s(self) -> float:
        grant = self.context.gate.grant(self._run)
        return grant.every_s if grant else 0.0

    def store_sending_time(self, at: float) -> list[Action]:
        """Store the time of a round if the grant has an interval. Otherwise delete any earlier
        time, which this round outdates.
        """
        stored = str(at).encode() if self._interval_s else None
        if stored == self._run.sending_time:
            return []
        self._run.sending_time = stored
        return [Persist((StoreValue(CUSTOM, self._run.sending_key, stored),))]

    def format_names(self, peers: Iterable[bytes]) -> str:
        return ", ".join(self.list_names(peers))

    def list_names(self, peers: Iterable[bytes]) -> list[str]:
        return self.context.view.list_names(map(PeerId, peers))

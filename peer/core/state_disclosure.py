"""The way by which a task's statistics and weights reach a neighbour.

Every payload is obtained from the egress gate, which checks the owner's consent, and is entered in
the audit log when it is sent.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import Final

from protocol.exchange import (
    Epoch,
    Offer,
    Refusal,
    SendMessage,
    SendPayload,
    Subject,
)
from protocol.frames import encode_frame, message_frame
from protocol.membership.identity import PeerId
from protocol.messages import CHUNK_TYPE, Accept, Fetch, Message, Propose
from protocol.result_download import RESULT_ENCODING
from protocol.tensors import Arrays, NotFiniteValue, chunks

from .events import Action, LinkId, Seconds, Send, TaskId
from .gossip.device_count_sync import DeviceCountSync
from .gossip.partner_selection import is_left_out
from .gossip.training_run_sync import TrainingRunSync
from .model_state import Part, Snapshot
from .protocol_extension import NodeContext
from .secagg.statistics import SecureStatistics

NO_RESULT_RETRY_MS: Final = 2_000
"""Retry delay in milliseconds given to a neighbour that requests a result before one exists."""

AWAY_RETRY_MS: Final = 60_000
"""Retry delay in milliseconds while this device is away. It proposes by itself when it returns."""


class StateDisclosure:
    """Supplies the payloads of exchanges and result downloads, and sends their frames."""

    def __init__(
        self, context: NodeContext, training_runs: TrainingRunSync, device_counts: DeviceCountSync
    ) -> None:
        self._tasks = context.table.supported
        self._links = context.links
        self._view = context.view
        self._gate = context.gate
        self._training_runs = training_runs
        self._device_counts = device_counts
        self._partner = context.me
        self._now = Seconds(0.0)
        self._answer: Offer | None = None
        """Result most recently encoded for a neighbour, used to distinguish results from state in
        the audit log.
        """
        self.payload_sizes: dict[Subject, int] = {}
        """Size in bytes of the state last sent for each part. An exchange sends one state."""

    def set_recipient(self, partner: PeerId, now: Seconds) -> None:
        """Name the peer for which the protocols are about to request a payload."""
        self._partner = partner
        self._now = now

    def send(self, effect: SendMessage | SendPayload, now: Seconds) -> list[Action]:
        """Return the actions that send a message or a payload."""
        link = self._links.get(LinkId(effect.link))
        subject = effect.subject
        if isinstance(effect, SendMessage):
            if link is not None:
                link.credit_bytes += self._answer_bytes(effect.message)
            return self._send(effect.link, [message_frame(effect.message)], subject)
        actions: list[Action] = []
        if link is not None and link.peer is not None:
            if self._answer is None or self._answer.payload is not effect.payload:
                actions += self._training_runs.before_payload(subject.task, subject.part, link, now)
                actions += self._device_counts.before_payload(subject, link)
            self._log_disclosure(link.peer, effect.payload, subject, now)
        frames = (encode_frame(CHUNK_TYPE, chunk) for chunk in chunks(effect.xid, effect.payload))
        return actions + self._send(effect.link, frames, subject)

    # Callbacks for protocol.exchange and protocol.result_download

    def offer(self, subject: Subject) -> Offer | Refusal:
        """Return a task's serialized statistics or weights for pairwise averaging, or a refusal if
        this peer cannot contribute them now.
        """
        participation = self._tasks.get(TaskId(subject.task))
        if participation is None:
            return Refusal("unknown-task", 60_000)
        if participation.sharing.has_ended(self._now):
            return Refusal("ended", 3_600_000)
        if participation.sharing.is_away:
            return Refusal("not-taking-part", AWAY_RETRY_MS)
        if not participation.is_contributing(
            self._view.count_present(participation.task_id), self._now
        ):
            return Refusal("not-taking-part", 5_000)
        part = participation.parts.get(subject.part)
        if part is None:
            return Refusal("schema")
        if is_left_out(participation, part, self._links.get_established(self._partner)):
            return Refusal("policy", 60_000)
        snapshot = part.snapshot()
        if isinstance(snapshot, Refusal):
            return snapshot
        partner = self._partner
        try:
            offer = self._gate.release(participation, part, snapshot, partner, self._now)
        except NotFiniteValue as error:
            participation.stop(error)
            return Refusal("not-taking-part", 60_000)
        if isinstance(offer, Offer) and snapshot.terms is not None:
            return replace(offer, terms=snapshot.terms)
        return offer

    def result(self, subject: Subject) -> Offer | Refusal:
        """Answer a neighbour's request for a task's converged statistics or weights with the
        serialized result, or with a refusal.
        """
        part = self._part(subject)
        result = part.published if part is not None else None
        if result is None:
            return Refusal("nothing-yet", NO_RESULT_RETRY_MS)
        return self._release_result(subject, result.epoch, result.arrays)

    def total(self, subject: Subject, group: str) -> Offer | Refusal:
        """Answer a neighbour's request for the sum computed by one secure aggregation group, or
        return a refusal.
        """
        part = self._part(subject)
        total = part.group_totals.get_total(group) if isinstance(part, SecureStatistics) else None
        if total is None:
            return Refusal("nothing-yet", NO_RESULT_RETRY_MS)
        return self._release_result(subject, *total)

    def _release_result(self, subject: Subject, epoch: Epoch, arrays: Arrays) -> Offer | Refusal:
        participation = self._tasks[TaskId(subject.task)]
        part = participation.parts[subject.part]
        snapshot = Snapshot(epoch, arrays, RESULT_ENCODING[part.name])
        offer = self._gate.release(participation, part, snapshot, self._partner, self._now)
        self._answer = offer if isinstance(offer, Offer) else None
        return offer

    def epoch(self, subject: Subject) -> Epoch | None:
        """Return the current averaging period (epoch) of a task's statistics or weights, or None if
        averaging has not started.
        """
        part = self._part(subject)
        return part.epoch if part is not None else None

    def objection(self, subject: Subject, arrays: Arrays, weight: int) -> str | None:
        """Return the reason for rejecting the statistics or weights that a neighbour sent for
        averaging, or None if they are valid.
        """
        participation = self._tasks.get(TaskId(subject.task))
        if participation is None:
            return "unknown-task"
        objection = participation.check_state(subject.part, arrays, weight)
        weights = participation.gossip_weights
        if weights is not None and subject.part == weights.name:
            # Too large a claim of rows ends with the next statistics, so it is no lasting fault.
            weights.state.note_partner_weights(is_valid=objection in (None, "weight"))
        return objection

    def _part(self, subject: Subject) -> Part | None:
        participation = self._tasks.get(TaskId(subject.task))
        return participation.parts.get(subject.part) if participation is not None else None

    def _log_disclosure(self, to: PeerId, payload: bytes, subject: Subject, now: Seconds) -> None:
        """Record in the audit log that a task's statistics or weights were sent to the peer
        `to`.
        """
        participation = self._tasks[TaskId(subject.task)]
        answer, self._answer = self._answer, None
        is_result = answer is not None and answer.payload is payload
        part = participation.parts[subject.part]
        epoch = answer.epoch if is_result and answer is not None else part.epoch
        consent = self._gate.get_consent(participation)
        entry = self._gate.build_entry(consent, subject.part, to, payload, now)
        number = epoch.number if epoch is not None else 0
        is_own = part.is_unmixed and not is_result
        self._gate.log_disclosure(replace(entry, epoch=number, is_result=is_result, is_own=is_own))
        if not is_result:
            self.payload_sizes[subject] = len(payload)

    def _answer_bytes(self, message: Message) -> int:
        """Return the number of payload bytes that the remote peer may send in reply to this
        message.
        """
        match message:
            case Propose() | Accept():
                return message.size
            case Fetch():
                part = self._part(Subject(message.task, message.part))
                return part.manifest.size(RESULT_ENCODING[message.part]) if part is not None else 0
        return 0

    def _send(self, link: int, frames: Iterable[bytes], subject: Subject) -> list[Action]:
        if LinkId(link) not in self._links:
            return []
        sends: list[Action] = [Send(LinkId(link), data) for data in frames]
        if participation := self._tasks.get(TaskId(subject.task)):
            participation.bytes_sent += sum(len(s.data) for s in sends if isinstance(s, Send))
        return sends

"""Download of a task's converged statistics or model weights from a neighbour (SPEC 5.7).

New and non-contributing peers predict with a fetched result until they have their own. FETCH is
answered with RESULT followed by chunks, or with REFUSE. A fetch changes neither peer's averaging
state, so it needs no durable writes.

Only results on which several peers agreed are served, because a lone peer's result is its local
statistics.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, Protocol

from .exchange import SLOWEST_BYTES_PER_S, Epoch, Offer, Refusal, SendMessage, SendPayload, Subject
from .light_dataclasses import dataclass
from .membership.identity import PeerId
from .messages import Fetch, Message, Refuse, Result
from .tensors import Arrays, BadTensor, ChunkAssembler, Manifest, decode

ANSWER_S: Final = 60.0
"""Seconds before an unanswered fetch expires. Once RESULT arrives, the deadline is extended in
proportion to its size.
"""

RESULT_ENCODING: Final[Mapping[str, str]] = {
    "statistics": "f64",
    "weights": "f32",
    "centres": "f64",
}
"""Wire encoding of each part's result, independent of the encoding used in exchanges (SPEC
5.3.4).
"""


@dataclass(frozen=True, slots=True)
class Fetched:
    """An event carrying the converged statistics or weights downloaded from a neighbour. The caller
    must validate them before use.
    """

    subject: Subject
    partner: PeerId
    epoch: Epoch
    arrays: Arrays
    group: str | None = None
    """The secure aggregation group that this aggregate covers, or None for the neighbour's overall
    result.
    """


class ResultSource(Protocol):
    """The interface that supplies this peer's converged statistics or weights when a neighbour
    requests them.
    """

    def result(self, subject: Subject) -> Offer | Refusal:
        """Return a task's serialized statistics or weights once averaging has converged, or a
        refusal if they are unavailable.
        """

    def total(self, subject: Subject, group: str) -> Offer | Refusal:
        """Return the serialized secure aggregation result of the subset of peers named `group`, or
        a refusal if it is unavailable.
        """


@dataclass(slots=True)
class _PendingFetch:
    link: int
    partner: PeerId
    subject: Subject
    manifest: Manifest
    group: str | None
    deadline: float
    result: Result | None = None
    assembly: ChunkAssembler | None = None


class Fetches:
    """The state machine that downloads converged statistics or weights from neighbours and serves
    this peer's own to them.

    A download is not requested again while it is pending.
    """

    def __init__(self, results: ResultSource) -> None:
        self._results = results
        self._pending: dict[bytes, _PendingFetch] = {}

    def request(
        self,
        link: int,
        partner: PeerId,
        subject: Subject,
        manifest: Manifest,
        xid: bytes,
        now: float,
        group: str | None = None,
    ) -> list[SendMessage]:
        """Start downloading a task's converged statistics or weights from a neighbour, and return
        the messages to send.

        The list is empty if the same download is already pending.
        """
        self.tick(now)
        if any((w.subject, w.group) == (subject, group) for w in self._pending.values()):
            return []
        self._pending[xid] = _PendingFetch(link, partner, subject, manifest, group, now + ANSWER_S)
        fetch = Fetch(xid=xid, task=subject.task, part=subject.part, group=group)
        return [SendMessage(link, fetch, subject)]

    def receive(
        self, link: int, partner: PeerId, message: Message, now: float
    ) -> list[SendMessage | SendPayload]:
        """Process a request for converged arrays (FETCH) or a reply to one (RESULT or REFUSE), and
        return the resulting actions.

        A reply with an unexpected size or encoding cancels the download.
        """
        match message:
            case Fetch():
                return self._answer(link, message)
            case Refuse() | Result():
                self._handle_response(link, message)
        return []

    def receive_chunk(self, link: int, xid: bytes, data: bytes, now: float) -> list[Fetched]:
        """Buffer a chunk of the arrays being downloaded from a neighbour.

        Return a list with a Fetched event once they are complete and valid, or else [].
        """
        pending = self._pending.get(xid)
        if (
            pending is None
            or pending.link != link
            or pending.result is None
            or pending.assembly is None
        ):
            return []
        result = pending.result
        try:
            if not pending.assembly.add(data):
                return []
            del self._pending[xid]
            if pending.assembly.digest() != result.digest:
                return []
            arrays = decode(pending.manifest, pending.assembly.payload(), result.encoding)
        except BadTensor:
            self._pending.pop(xid, None)
            return []
        epoch = Epoch(result.epoch, PeerId(result.starter))
        return [Fetched(pending.subject, pending.partner, epoch, arrays, pending.group)]

    def tick(self, now: float) -> list[Fetched]:
        self._pending = {x: w for x, w in self._pending.items() if w.deadline > now}
        return []

    def link_lost(self, link: int) -> list[Fetched]:
        self._pending = {x: w for x, w in self._pending.items() if w.link != link}
        return []

    def next_deadline(self) -> float | None:
        return None  # An expired fetch blocks nothing, and the next request removes it.

    def _answer(self, link: int, fetch: Fetch) -> list[SendMessage | SendPayload]:
        subject = Subject(fetch.task, fetch.part)
        if fetch.group is None:
            offer = self._results.result(subject)
        else:
            offer = self._results.total(subject, fetch.group)
        if isinstance(offer, Refusal):
            return [
                SendMessage(
                    link,
                    Refuse(xid=fetch.xid, reason=offer.reason, retry_ms=offer.retry_ms),
                    subject,
                )
            ]
        result = Result(
            xid=fetch.xid,
            epoch=offer.epoch.number,
            starter=offer.epoch.starter,
            encoding=offer.encoding,
            size=len(offer.payload),
            digest=offer.digest,
        )
        return [
            SendMessage(link, result, subject),
            SendPayload(link, fetch.xid, offer.payload, subject),
        ]

    def _handle_response(self, link: int, message: Result | Refuse) -> None:
        pending = self._pending.get(message.xid)
        if pending is None or pending.link != link or pending.result is not None:
            return
        if isinstance(message, Refuse) or not _matches_request(message, pending):
            del self._pending[message.xid]
            return
        pending.result, pending.assembly = message, ChunkAssembler(message.xid, message.size)
        pending.deadline += message.size / SLOWEST_BYTES_PER_S


def _matches_request(result: Result, pending: _PendingFetch) -> bool:
    """Return True if a RESULT message announces the encoding and byte size expected for the
    requested arrays.
    """
    encoding = RESULT_ENCODING.get(pending.subject.part)
    return result.encoding == encoding and result.size == pending.manifest.size(result.encoding)

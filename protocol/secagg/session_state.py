"""The per-task state of secure aggregation sessions, and the effects and callbacks through which
they reach their caller.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import field
from typing import Protocol

from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

from ..exchange import Refusal, SendMessage, SendPayload, Subject
from ..light_dataclasses import dataclass
from ..membership.identity import PeerId
from ..messages import Entry
from .cohort import (
    Cohort,
    ParticipantState,
)
from .input_collection import MaskedInputCollector
from .input_requests import InputResponder
from .masking import FixedPointVector


@dataclass(frozen=True, slots=True)
class CohortReady:
    """An event signalling that key agreement and the privacy checks have succeeded, so this peer
    may contribute to a secure aggregation.

    If its data is unchanged since it joined, the caller must durably record the contribution and
    then call `contribute`. `permit` is the hash of the agreed aggregation plan.
    """

    task: bytes
    roster: Cohort
    permit: bytes


@dataclass(frozen=True, slots=True)
class AggregateReady:
    """An event carrying the unmasked sum of a secure aggregation round.

    The caller then calls `contribute` for another round, or `finish`.
    """

    task: bytes
    roster: Cohort
    part: str
    step: int
    total: FixedPointVector


@dataclass(frozen=True, slots=True)
class SessionAborted:
    """An event signalling that a secure aggregation session failed. The task keeps its previous
    result.
    """

    task: bytes
    roster: Cohort
    reason: str


Effect = SendMessage | SendPayload | CohortReady | AggregateReady | SessionAborted


class AggregationContext(Protocol):
    """The interface through which secure aggregation finds connections to other peers and checks
    that it may send them data.
    """

    def link_to(self, peer: PeerId) -> int | None:
        """Return the id of a connection to `peer`, or None if it is disconnected or does not
        support secure aggregation.
        """

    def support_partial_sums(self, peers: Collection[PeerId]) -> bool:
        """Return True if all of these peers can serve partial sums of masked inputs."""

    def check_egress(self, subject: Subject, peer: PeerId, masked_input: bytes) -> Refusal | None:
        """Return a refusal if the data owner's sharing policy forbids sending this masked input to
        `peer`, or None if it may be sent.
        """


@dataclass(slots=True)
class JoinedCohort:
    """A secure aggregation session that this peer has joined: its participants and this peer's
    ephemeral private key.
    """

    roster: Cohort
    private_key: X25519PrivateKey
    sent_at: float
    resends: int = 0


@dataclass(frozen=True, slots=True)
class Holdouts:
    """The members that keep a session from starting: with another permit (`dissenting`), none
    (`unready`), or no ENTRY (`silent`).
    """

    permit: bytes
    n_members: int
    dissenting: frozenset[PeerId]
    unready: frozenset[PeerId]
    silent: frozenset[PeerId]

    @property
    def members(self) -> frozenset[PeerId]:
        return self.dissenting | self.unready | self.silent

    @property
    def is_minority(self) -> bool:
        return 2 * len(self.members) < self.n_members


@dataclass(slots=True)
class TaskState:
    """The secure aggregation state of one task."""

    participant: ParticipantState
    joined: JoinedCohort | None = None
    collector: MaskedInputCollector | None = None
    previous_collector: MaskedInputCollector | None = None
    """Collector of the previous session, retained because slower members may still request its
    masked inputs.
    """
    entries: dict[Cohort, dict[PeerId, Entry]] = field(default_factory=dict)
    responder: InputResponder = field(default_factory=InputResponder)
    since: float = 0.0
    """Start of the current delay: the time at which the participants last changed, or a session
    last started or ended.
    """
    tries: int = 0
    """Number of consecutive sessions that this peer started without success."""
    tried_permit: bytes | None = None
    """The last permit that this peer held. Only failures under the same permit lengthen the start
    delay.
    """

    @property
    def is_running(self) -> bool:
        return self.collector is not None and not self.collector.is_over

    @property
    def has_started(self) -> bool:
        """True if the session that this peer last joined has started, even if it has since
        ended.
        """
        return (
            self.joined is not None
            and self.collector is not None
            and self.collector.roster == self.joined.roster
        )

    @property
    def is_waiting(self) -> bool:
        """True if this peer has joined a session with the task's current participants, and that
        session has yet to start.
        """
        return (
            self.joined is not None
            and self.joined.roster.members == self.participant.members
            and not self.has_started
        )

    @property
    def highest_number(self) -> int:
        """The highest session number that this peer has seen for the task."""
        return max(
            [
                self.participant.known,
                self.participant.heard,
                *(cohort.number for cohort in self.entries),
            ]
        )

    def find_collector(self, roster: bytes) -> MaskedInputCollector | None:
        """Return the collector of the current or previous session if its digest is `roster`, or
        else None.
        """
        for collector in (self.collector, self.previous_collector):
            if collector is not None and collector.digest == roster:
                return collector
        return None

    def list_upcoming_cohorts(self, task: bytes) -> set[bytes]:
        """Return the digests of the sessions to which this peer may still contribute: its
        unfinished one and all newer proposals.
        """
        if self.joined is None:
            return {cohort.digest(task) for cohort in self.entries}
        upcoming = {cohort for cohort in self.entries if cohort > self.joined.roster}
        if self.is_running or not self.has_started:
            upcoming.add(self.joined.roster)
        return {cohort.digest(task) for cohort in upcoming}

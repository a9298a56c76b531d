"""Agreement on the members and keys of a secure aggregation session (SPEC 5.9.3 to 5.9.5). This
module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from typing import Final

from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

from ..exchange import SendMessage, Subject
from ..membership.identity import PeerId
from ..messages import Entry
from . import masking
from .cohort import Cohort, ParticipantState
from .groups import ROOT_GROUP, are_in_group
from .input_collection import MaskedInputCollector
from .session_state import (
    AggregationContext,
    CohortReady,
    Effect,
    JoinedCohort,
    SessionAborted,
    TaskState,
)

START_DELAY_S: Final = 0.25
"""Seconds for which the participants must be stable before a session starts, because peers often
arrive together.

The nth member waits n times as long, so that normally only one starts a session.
"""

MAX_START_DELAY_S: Final = 300.0
"""Maximum start delay in seconds. The delay doubles after each unsuccessful session."""

RESEND_S: Final = 15.0
MAX_RESENDS: Final = 3
"""Seconds between repeats of ENTRY to members that have not answered, and the number of repeats
after which a new cohort is proposed.
"""

MAX_BUFFERED_ENTRIES: Final = 1024
"""Maximum number of key advertisements that are held, one per task and member, until this peer's
rows have loaded.
"""

MAX_TRACKED_COHORTS: Final = 4
"""Number of cohorts whose key advertisements are retained. Peers learn of a new cohort at different
times.
"""


class CohortFormation:
    """Proposes, joins, starts and ends secure aggregation sessions. `tasks` is shared with the
    caller, which adds and removes tasks.
    """

    def __init__(
        self,
        me: PeerId,
        context: AggregationContext,
        random_bytes: Callable[[int], bytes],
        tasks: Mapping[bytes, TaskState],
    ) -> None:
        self._me, self._context, self._random_bytes, self._tasks = me, context, random_bytes, tasks
        self._buffered: dict[tuple[bytes, PeerId], Entry] = {}

    def get_deadline(self, state: TaskState) -> float | None:
        """Return the time at which a task's secure aggregation must next time out, resend its key
        or start a session, or None if nothing is scheduled.
        """
        if state.collector is not None and state.is_running:
            return state.collector.deadline
        participant = state.participant
        if participant.permit is None or len(participant.members) < participant.least:
            return None
        if state.joined is not None and state.is_waiting:
            return state.joined.sent_at + RESEND_S
        return state.since + min(
            START_DELAY_S * (1 + participant.members.index(self._me)) * 2.0**state.tries,
            MAX_START_DELAY_S,
        )

    def propose_if_due(self, task: bytes, state: TaskState, now: float) -> list[Effect]:
        """Propose a secure aggregation session to a task's participants if one is needed and the
        backoff delay has elapsed.

        If a proposal is already pending, first retry it with the peers that have not answered.
        """
        due = None if state.is_running else self.get_deadline(state)
        if due is None or due > now:
            return []
        if (
            (joined := state.joined) is not None
            and state.is_waiting
            and joined.resends < MAX_RESENDS
        ):
            entries = state.entries[joined.roster]
            joined.sent_at = now
            joined.resends += 1
            return self.broadcast_entry(
                task, [m for m in joined.roster.members if m not in entries], entries[self._me]
            )
        state.since, state.tries = now, min(state.tries + 1, 16)
        participant = state.participant
        cohort = Cohort(state.highest_number + 1, self._me, participant.members, participant.group)
        return self._join_cohort(task, state, cohort, now)

    def _join_cohort(
        self, task: bytes, state: TaskState, cohort: Cohort, now: float
    ) -> list[Effect]:
        """Join a secure aggregation session by generating an ephemeral key pair and sending the
        public key to the other participants.
        """
        private_key = X25519PrivateKey.from_private_bytes(self._random_bytes(32))
        state.joined = JoinedCohort(cohort, private_key, now)
        state.entries.setdefault(cohort, {})
        upcoming = state.list_upcoming_cohorts(task)
        return [
            *state.responder.refuse_deferred(lambda request: request.roster not in upcoming),
            *self._advertise_key(task, state, now),
        ]

    def _advertise_key(self, task: bytes, state: TaskState, now: float) -> list[Effect]:
        assert state.joined is not None
        cohort, participant = state.joined.roster, state.participant
        entry = Entry(
            task=task,
            number=cohort.number,
            starter=cohort.starter,
            members=cohort.members,
            key=state.joined.private_key.public_key().public_bytes_raw(),
            group=cohort.group or None,
            permit=participant.permit,
        )
        state.entries[cohort][self._me] = entry
        return [
            *self.broadcast_entry(task, cohort.members, entry),
            *self.start_if_ready(task, state, now),
        ]

    def broadcast_entry(
        self, task: bytes, members: Collection[PeerId], entry: Entry
    ) -> list[Effect]:
        links = [
            link
            for m in members
            if m != self._me and (link := self._context.link_to(m)) is not None
        ]
        return [SendMessage(link, entry, Subject(task, "entry")) for link in links]

    def readvertise_if_changed(self, task: bytes, state: TaskState, now: float) -> list[Effect]:
        """Resend this peer's ENTRY for a pending session if its permit has changed."""
        assert state.joined is not None
        if state.has_started:
            return []
        advertised = state.entries[state.joined.roster][self._me]
        if advertised.permit == state.participant.permit:
            return []
        return self._advertise_key(task, state, now)

    def resend_key_after_start(
        self, task: bytes, state: TaskState, peers: Collection[PeerId]
    ) -> list[Effect]:
        """Return messages that resend this peer's public key to `peers`, in case a dropped
        connection lost it.

        They need the key to mask their inputs. The list is empty after the first aggregation round.
        """
        collector = state.collector
        if collector is None or collector.is_over or len(collector.masked_inputs) > 1:
            return []
        entry = state.entries.get(collector.roster, {}).get(self._me)
        if entry is not None:
            return self.broadcast_entry(
                task, [peer for peer in peers if peer in entry.members], entry
            )
        return []

    def _buffer_entry(self, partner: PeerId, entry: Entry) -> None:
        """Save a peer's secure aggregation join message that arrived before this peer was ready for
        the task.
        """
        if self._me in entry.members:
            self._buffered[entry.task, partner] = entry
        if len(self._buffered) > MAX_BUFFERED_ENTRIES:
            del self._buffered[next(iter(self._buffered))]

    def discard_buffered(self, partner: PeerId) -> None:
        """Discard the saved join messages of a peer that has reconnected, because its keys may have
        changed.
        """
        self._buffered = {key: entry for key, entry in self._buffered.items() if key[1] != partner}

    def replay_buffered(self, task: bytes, now: float) -> list[Effect]:
        """Process the secure aggregation join messages that arrived before this peer was ready for
        a task, newest session first.
        """
        held = [(key[1], self._buffered.pop(key)) for key in list(self._buffered) if key[0] == task]
        held.sort(key=lambda item: (item[1].number, item[1].starter), reverse=True)
        return [
            effect for partner, entry in held for effect in self.handle_entry(partner, entry, now)
        ]

    def _answer_outdated(
        self, task: bytes, state: TaskState, partner: PeerId, cohort: Cohort, key: bytes
    ) -> list[Effect]:
        """Resend this peer's public key for a pending secure aggregation session to a participant
        that announced an older session or a new key.
        """
        if state.joined is None or state.has_started or partner not in state.joined.roster.members:
            return []
        entries = state.entries[state.joined.roster]
        has_rejoined = (
            cohort == state.joined.roster and partner in entries and entries[partner].key != key
        )
        if has_rejoined or cohort < state.joined.roster:
            return self.broadcast_entry(task, [partner], entries[self._me])
        return []

    def handle_entry(self, partner: PeerId, entry: Entry, now: float) -> list[Effect]:
        """Process a message in which a peer joins a secure aggregation session with its public key.

        If the message is valid and no session is running, this peer joins the newest proposed one.
        """
        state, members = self._tasks.get(entry.task), tuple(map(PeerId, entry.members))
        cohort = Cohort(entry.number, PeerId(entry.starter), members, entry.group or ROOT_GROUP)
        if state is None:
            self._buffer_entry(partner, entry)
            return []
        if self._me not in cohort.members or cohort.number > state.participant.highest:
            return []
        if len(cohort.members) < state.participant.least or not are_in_group(
            cohort.group, cohort.members
        ):
            return []
        answer = self._answer_outdated(entry.task, state, partner, cohort, entry.key)
        if partner not in cohort.members:
            return []
        collector = state.collector
        if collector is not None and collector.roster == cohort:
            if not collector.is_over and collector.secrets[partner] != self._derive_secret(
                state, entry.key
            ):
                return self.abort(entry.task, "a member restarted", now)
            return answer
        if cohort.number <= state.participant.known:
            return answer  # This peer contributed to that session before it restarted.
        entries = state.entries.setdefault(cohort, {})
        if is_duplicate_key(entry.key, partner, entries):
            return []
        entries[partner] = entry
        state.entries = {r: state.entries[r] for r in sorted(state.entries)[-MAX_TRACKED_COHORTS:]}
        return (
            [] if state.is_running else answer + self._join_highest_cohort(entry.task, state, now)
        )

    def _join_highest_cohort(self, task: bytes, state: TaskState, now: float) -> list[Effect]:
        """Join the newest secure aggregation session proposed for a task, or try to start it if
        this peer has already joined.
        """
        highest = max(state.entries, default=None)
        if highest is not None and (state.joined is None or highest > state.joined.roster):
            return self._join_cohort(task, state, highest, now)
        return self.start_if_ready(task, state, now)

    def _derive_secret(self, state: TaskState, key: bytes) -> bytes | None:
        assert state.joined is not None
        return masking.derive_shared_secret(state.joined.private_key, key)

    def start_if_ready(self, task: bytes, state: TaskState, now: float) -> list[Effect]:
        """Start a secure aggregation session if all participants have sent their keys and agree
        that it may be released.

        Derive the pairwise masking secrets and return a CohortReady event, or return [] if the
        session cannot start yet.
        """
        assert state.joined is not None
        cohort = state.joined.roster
        entries = state.entries[cohort]
        if state.has_started or len(entries) < len(cohort.members):
            return []
        permit = state.participant.permit
        if permit is None or not is_permitted(cohort.members, entries, state.participant):
            return []
        if any(
            member != self._me and self._context.link_to(member) is None
            for member in cohort.members
        ):
            # A disconnected member cannot contribute, and this peer's input would no longer be
            # fresh for the next session.
            return []
        secrets = {
            m: self._derive_secret(state, entry.key)
            for m, entry in entries.items()
            if m != self._me
        }
        valid_secrets = {m: secret for m, secret in secrets.items() if secret is not None}
        if len(valid_secrets) < len(secrets):
            return []  # A malformed or low-order key would give a mask that is not secret.
        collector = MaskedInputCollector(
            self._me,
            cohort,
            cohort.digest(task),
            valid_secrets,
            now,
            prefers_blocks=True,
        )
        state.previous_collector = state.collector
        state.collector = collector
        return [CohortReady(task, cohort, permit)]

    def end_session(self, task: bytes, state: TaskState, now: float) -> list[Effect]:
        """End a task's secure aggregation session, refuse its unanswered requests for masked
        inputs, and join any newer proposed session.
        """
        assert state.collector is not None
        state.collector.end()
        # A permit is good for one session.
        state.participant = replace(state.participant, permit=None)
        state.since, ended_digest = now, state.collector.digest
        return [
            *state.responder.refuse_deferred(lambda request: request.roster == ended_digest),
            *self._join_highest_cohort(task, state, now),
        ]

    def abort(self, task: bytes, reason: str, now: float) -> list[Effect]:
        """Abort a task's running secure aggregation session, if any, and return the actions for the
        caller to execute.
        """
        state = self._tasks.get(task)
        if state is None or state.collector is None or state.collector.is_over:
            return []
        return [
            SessionAborted(task, state.collector.roster, reason),
            *self.end_session(task, state, now),
        ]


def is_permitted(
    members: tuple[PeerId, ...], entries: Mapping[PeerId, Entry], participant: ParticipantState
) -> bool:
    """Return True if a session consists of the planned members, and all hold this peer's permit.

    Each member checks only what a plan says about its own rows, so all of them must run the same
    plan, and nobody else may take part.
    """
    if members != participant.members:
        return False
    return all(entry.permit == participant.permit for entry in entries.values())


def is_duplicate_key(key: bytes, partner: PeerId, entries: Mapping[PeerId, Entry]) -> bool:
    """Return True if a secure aggregation participant other than `partner` has already announced
    the public key `key`.
    """
    return any(member != partner and entry.key == key for member, entry in entries.items())

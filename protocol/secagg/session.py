"""The state machine of secure aggregation sessions (SPEC 5.9).

The members of a cohort compute the sum of their inputs without revealing any individual input.
Every member does the following:

1. It sends ENTRY to all other members. This key advertisement names the cohort, an ephemeral X25519
   key and the permit of the release rule.
2. With all advertisements in hand, it checks their permits and durably records its contribution.
3. It sends COLLECT requests. The other members reply with SHARE and chunks once they have masked
   their input for that round.
4. It adds up all masked inputs, which cancels the masks (`masking.py`).

`cohort_formation.py` implements steps 1 and 2, and `input_collection.py` and `input_requests.py`
the two sides of step 3. Iterative models repeat steps 3 and 4 for many rounds within one session.

A cohort has at least three members. The session aborts if a member whose input is missing stays
disconnected for 5 s, or nothing progresses for 120 s. Other members may have the sum by then. A new
session without that member must therefore pass the release rule like any later sum. A session
that costs privacy budget waits longer (SPEC 16.1.5).

Keys and masks exist only in memory. A restarted peer therefore never resumes a session. It starts a
new one, in which rows that it has already contributed are no longer fresh.

This module performs no I/O. Methods return effects, which the caller must execute in order.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from ..exchange import SendMessage, Subject
from ..membership.identity import PeerId
from ..messages import Collect, Entry, Message, Refuse, Share
from .cohort import (
    Cohort,
    ParticipantState,
)
from .cohort_formation import CohortFormation
from .input_collection import MaskedInputCollector
from .input_requests import refuse_request
from .masking import FixedPointVector
from .session_state import (
    AggregateReady,
    AggregationContext,
    CohortReady,
    Effect,
    Holdouts,
    SessionAborted,
    TaskState,
)

__all__ = [
    "SUMS",
    "AggregateReady",
    "AggregationContext",
    "CohortReady",
    "Effect",
    "SecureAggregation",
    "SessionAborted",
]

SUMS: Final = "sums"
"""HELLO capability of peers that support secure aggregation."""

REFUSED_BY_POLICY: Final = "refused: policy"
"""The reason with which a session is aborted if a member's grant forbids its input."""


class SecureAggregation:
    """Runs one peer's secure aggregation sessions for all of its tasks.

    `random_bytes(n)` must return n cryptographically secure random bytes, because private keys are
    generated from them.
    """

    def __init__(
        self, me: PeerId, context: AggregationContext, random_bytes: Callable[[int], bytes]
    ) -> None:
        self._me, self._context, self._random_bytes = me, context, random_bytes
        self._tasks: dict[bytes, TaskState] = {}
        self._cohorts = CohortFormation(me, context, random_bytes, self._tasks)

    # Local commands

    def update_participant(
        self, task: bytes, participant: ParticipantState | None, now: float
    ) -> list[Effect]:
        """Record a task's current participants and the status of this peer's data, and propose a
        secure aggregation session if one is due.

        Pass None if this peer does not participate. Return the actions for the caller to execute.
        The call is cheap if nothing has changed.
        """
        state = self._tasks.get(task)
        if participant is None:
            return self.forget(task)
        effects: list[Effect] = []
        if state is None:
            state = self._tasks[task] = TaskState(participant, since=now)
            effects += self._cohorts.replay_buffered(task, now)
        elif state.participant != participant:
            if state.participant.members != participant.members or participant.permit not in (
                None,
                state.tried_permit,
            ):
                state.since, state.tries, state.tried_permit = now, 0, participant.permit
            state.participant = participant
        if state.responder.deferred and not state.is_running:
            effects += self._refuse_unpermitted(state)
        if state.joined is not None and not state.is_running:
            effects += self._cohorts.readvertise_if_changed(task, state, now)
        return effects + self._cohorts.propose_if_due(task, state, now)

    def forget(self, task: bytes) -> list[Effect]:
        """Discard a task's secure aggregation state, and return refusals for the peers that are
        still waiting for this peer's masked input.
        """
        state = self._tasks.pop(task, None)
        return [] if state is None else [*state.responder.refuse_deferred(lambda request: True)]

    def contribute(
        self, task: bytes, part: str, step: int, point: bytes, values: FixedPointVector, now: float
    ) -> list[Effect]:
        """Submit this peer's fixed-point vector to the next secure aggregation round, and return
        the messages that exchange masked inputs.

        `point` is the hash of the model parameters from which the vector was computed. The call has
        no effect unless a session is running.
        """
        state = self._tasks.get(task)
        if state is None or state.collector is None or state.collector.is_over:
            return []
        others = [member for member in state.collector.roster.members if member != self._me]
        state.collector.start_round(
            part,
            step,
            point,
            values,
            now,
            may_ask_blocks=self._context.support_partial_sums(others),
        )
        answered = state.responder.answer_deferred(state.collector, self._context.check_egress)
        return [*answered, *self._collect(task, state.collector)]

    def set_timeout(self, task: bytes, timeout_s: float) -> None:
        """Let a task's running session wait this long for progress, and for a disconnected member.

        A member that returns is sent the same masked input again, which discloses nothing more.
        """
        collector = self._tasks[task].collector
        assert collector is not None
        collector.timeout_s = timeout_s
        collector.member_timeout_s = timeout_s

    def finish(self, task: bytes, now: float) -> list[Effect]:
        """End a task's secure aggregation session after its last round has succeeded, and return
        the actions for the caller to execute.
        """
        state = self._tasks.get(task)
        if state is None or state.collector is None:
            return []
        state.tries = 0
        return self._cohorts.end_session(task, state, now)

    def abort(self, task: bytes, reason: str, now: float) -> list[Effect]:
        """Abort a task's running secure aggregation session, if any, and return the actions for the
        caller to execute.
        """
        return self._cohorts.abort(task, reason, now)

    def peer_connected(self, link: int, partner: PeerId, now: float) -> list[Effect]:
        """Resume the secure aggregation sessions that involve a newly connected peer, resending the
        public keys and requests that it may have missed.
        """
        self._cohorts.discard_buffered(partner)
        effects: list[Effect] = []
        for task, state in self._tasks.items():
            if (
                state.joined is not None
                and partner in state.joined.roster.members
                and not state.has_started
            ):
                entry = state.entries[state.joined.roster][self._me]
                effects.append(SendMessage(link, entry, Subject(task, "entry")))
            effects += self._cohorts.resend_key_after_start(task, state, [partner])
            if (
                state.collector is not None
                and state.is_running
                and state.collector.needs_input_from(partner)
            ):
                effects += self._collect(task, state.collector)
            elif state.joined is not None and not state.is_running:
                effects += self._cohorts.start_if_ready(task, state, now)
        return effects

    def get_input_size(self, task: bytes) -> int:
        """Return the size in bytes of one masked input in the task's current round, or 0 if there
        is none.
        """
        state = self._tasks.get(task)
        return state.collector.size if state is not None and state.collector is not None else 0

    def find_request_task(self, xid: bytes) -> bytes | None:
        """Return the id of the task for which this peer requested a masked input under the request
        id `xid`, or None if no such request is pending.
        """
        return next(
            (
                task
                for task, state in self._tasks.items()
                if state.collector is not None and state.collector.has_request(xid)
            ),
            None,
        )

    # Status queries

    @property
    def joined_cohorts(self) -> list[Cohort]:
        """The participants of the secure aggregation session that this peer last joined for each
        task.

        It must stay connected to all of them.
        """
        return [state.joined.roster for state in self._tasks.values() if state.joined is not None]

    def get_running_cohort(self, task: bytes) -> Cohort | None:
        """Return the participants of a task's running secure aggregation session, or None if no
        session is running.
        """
        state = self._tasks.get(task)
        if state is not None and state.collector is not None and not state.collector.is_over:
            return state.collector.roster
        return None

    def find_holdouts(self, task: bytes) -> Holdouts | None:
        """Return the members whose latest ENTRY lacks this peer's permit, or None unless it waits
        in a session for such members.
        """
        state = self._tasks.get(task)
        if (
            state is None
            or state.joined is None
            or state.has_started
            or state.participant.permit is None
        ):
            return None
        participant = state.participant
        latest: dict[PeerId, Entry] = {}
        for cohort in sorted(state.entries):
            if state.collector is None or cohort > state.collector.roster:
                latest.update(state.entries[cohort])
        permits = {peer: latest[peer].permit for peer in participant.members if peer in latest}
        holdouts = Holdouts(
            permit=state.participant.permit,
            n_members=len(participant.members),
            dissenting=frozenset(
                peer for peer, permit in permits.items() if permit not in (None, participant.permit)
            ),
            unready=frozenset(peer for peer, permit in permits.items() if permit is None),
            silent=frozenset(participant.members).difference(permits),
        )
        if not holdouts.members:
            return None
        return holdouts

    # Incoming messages and timers

    def receive(self, link: int, partner: PeerId, message: Message, now: float) -> list[Effect]:
        """Handle a secure aggregation message. An unexpected message is ignored or answered with
        REFUSE and never raises.
        """
        match message:
            case Entry():
                return self._cohorts.handle_entry(partner, message, now)
            case Collect():
                return self._handle_collect(link, partner, message)
            case Share():
                return self._handle_share(link, message, now)
            case Refuse():
                return self._handle_refuse(link, message, now)
        return []

    def receive_chunk(self, link: int, xid: bytes, data: bytes, now: float) -> list[Effect]:
        """Handle a chunk of a masked input, and emit the aggregate if it completes the round."""
        if (found := self._find_request(link, xid)) is None:
            return []
        task, collector = found
        if (reason := collector.receive_chunk(xid, data, now)) is not None:
            return self.abort(task, reason, now)
        answered: list[Effect] = [
            *self._tasks[task].responder.answer_deferred(collector, self._context.check_egress)
        ]
        return answered + (
            self._complete_round(task, collector, now) if collector.is_complete else []
        )

    def tick(self, now: float) -> list[Effect]:
        """Abort secure aggregation sessions that have timed out, propose those that are due, and
        return the actions for the caller to execute.
        """
        effects: list[Effect] = []
        for task, state in list(self._tasks.items()):
            if (
                state.collector is not None
                and state.is_running
                and (reason := state.collector.check_timeouts(now)) is not None
            ):
                effects += self.abort(task, reason, now)
            effects += self._cohorts.propose_if_due(task, state, now)
        return effects

    def link_lost(self, link: int, now: float) -> list[Effect]:
        """Handle a closed connection by dropping the masked input requests received on it and
        resending this peer's own on other connections.
        """
        effects: list[Effect] = []
        for task, state in self._tasks.items():
            state.responder.link_lost(link)
            if state.collector is not None and state.is_running:
                effects += self._cohorts.resend_key_after_start(
                    task, state, state.collector.roster.members
                )
                state.collector.link_lost(link, now)
                effects += self._collect(task, state.collector)
        return effects

    def next_deadline(self) -> float | None:
        deadlines = [
            due
            for state in self._tasks.values()
            if (due := self._cohorts.get_deadline(state)) is not None
        ]
        return min(deadlines, default=None)

    # Aggregation rounds

    def _collect(self, task: bytes, collector: MaskedInputCollector) -> list[Effect]:
        return [*collector.request_missing(task, self._context.link_to, self._random_bytes)]

    def _find_request(self, link: int, xid: bytes) -> tuple[bytes, MaskedInputCollector] | None:
        """Find the secure aggregation session that requested a masked input under the id `xid` on
        the connection `link`.

        Return its task id and the object that gathers its masked inputs, or None if no such request
        is pending.
        """
        runs = (
            (task, state.collector)
            for task, state in self._tasks.items()
            if state.collector is not None
        )
        return next(
            ((task, collector) for task, collector in runs if collector.has_request(xid, link)),
            None,
        )

    def _handle_collect(self, link: int, partner: PeerId, request: Collect) -> list[Effect]:
        state = self._tasks.get(request.task)
        if state is None:
            return [refuse_request(link, request, "not-taking-part")]
        collector = state.find_collector(request.roster)
        is_running = collector is not None and not collector.is_over
        is_upcoming = is_running or request.roster in state.list_upcoming_cohorts(request.task)
        return [
            *state.responder.answer(
                link,
                partner,
                request,
                collector,
                self._context.check_egress,
                is_upcoming=is_upcoming,
            )
        ]

    def _refuse_unpermitted(self, state: TaskState) -> list[Effect]:
        """Refuse the deferred requests of members that hold another permit, so that they abort
        without waiting for a timeout.
        """
        entries = state.entries.get(state.joined.roster, {}) if state.joined is not None else {}
        dissenters = {
            member for member, entry in entries.items() if entry.permit != state.participant.permit
        }
        refused = [
            request
            for member, (_, request) in state.responder.deferred.items()
            if member in dissenters
        ]
        return [*state.responder.refuse_deferred(refused.__contains__)]

    def _handle_share(self, link: int, share: Share, now: float) -> list[Effect]:
        if (found := self._find_request(link, share.xid)) is None:
            return []
        reason = found[1].receive_share(share)
        return self.abort(found[0], reason, now) if reason is not None else []

    def _handle_refuse(self, link: int, message: Refuse, now: float) -> list[Effect]:
        found = self._find_request(link, message.xid)
        return self.abort(found[0], f"refused: {message.reason}", now) if found is not None else []

    def _complete_round(
        self, task: bytes, collector: MaskedInputCollector, now: float
    ) -> list[Effect]:
        if (total := collector.aggregate) is None:
            return self.abort(task, "the masks do not cancel", now)
        return [AggregateReady(task, collector.roster, collector.part, collector.step, total)]

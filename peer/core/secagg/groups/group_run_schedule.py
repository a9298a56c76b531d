"""The runs over groups of one task: when this device calls one, how it answers a call, and the
roles that it has in it (SPEC 5.11).
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from typing import Final

from protocol.exchange import Epoch
from protocol.membership.identity import PeerId
from protocol.secagg.group_run_messages import (
    BUSY,
    CALLING,
    ENDED,
    FORMING,
    READY,
    RUNNING,
    START,
    URGENT,
    Delivery,
    GroupReport,
    GroupTotal,
    RunCall,
    RunOutcome,
    RunStep,
    make_stop,
    shorten_id,
)
from protocol.secagg.group_run_starter import ANSWER_TIMEOUT_S, RunStarter, RunTerms
from protocol.secagg.groups import ROOT_GROUP, are_in_group, is_in_group

from ...events import Action, Seconds
from ...notifications import GroupsCalled
from ...protocol_extension import NodeContext
from ...tasks.participation import Participation
from ..statistics import SecureStatistics
from .group_readiness import GroupReadiness
from .group_run_membership import PEER_TIMEOUT_S, RunMembership
from .group_run_sessions import GroupSessions
from .group_run_transport import Arrival, RunTransport

CALL_JITTER_S: Final = 1.0
"""The range of the random delay before a call, so that few of the leaders that become ready
together flood calls of their own.
"""

MIN_RETRY_S: Final = 2.0
MAX_RETRY_S: Final = 900.0
"""Bounds on the pause between a run and the next call. It doubles while calls leave this device's
group out of the model.
"""

FORMING_GRACE_S: Final = 10.0
"""Seconds after the start of a run in which a slow member can still complete the key agreement that
its leader has reported.
"""

PHASE_LIFETIME_S: Final = ANSWER_TIMEOUT_S + PEER_TIMEOUT_S
"""Seconds after which a call that has not advanced from its first two phases is taken to have lost
its starter.
"""


class RunSchedule:
    """Tracks the latest call and outcome of one task, and acts as starter, leader or member as they
    require.
    """

    def __init__(
        self,
        context: NodeContext,
        sessions: GroupSessions,
        transport: RunTransport,
        participation: Participation,
        outcome: RunOutcome | None,
    ) -> None:
        assert isinstance(participation.statistics, SecureStatistics)
        self._context = context
        self._transport = transport
        self._task = participation.task_id
        self._part = participation.statistics
        self._sessions = sessions
        self._ledger = sessions.ledger
        self._called_at = -math.inf
        self._ended_at = -math.inf
        self._unlinked_since: dict[PeerId, float] = {}
        """The time since which each leader or starter that this device waits for has been
        disconnected.
        """
        self._answer: tuple[PeerId, GroupReport] | None = None
        self._early_start: Arrival | None = None
        """The order to start, if it arrived before this device had completed its group's key
        agreement.
        """
        self._joined_run: Epoch | None = None
        self._permit_digest = b""
        self._retries = 0
        self._call_at = math.inf
        self._is_forced = False
        self._is_waiting_to_call = False
        self.participation = participation
        self.readiness = GroupReadiness(context, self._ledger, participation, self._part)
        self.call: RunCall | None = None
        self.is_open = False
        """True until the latest call has ended or its starter is presumed gone."""
        self.outcome = outcome
        self.contributors = outcome.list_short_ids() if outcome is not None else frozenset()
        self.starter: RunStarter | None = None
        self.membership: RunMembership | None = None
        self.pending_since: float | None = None
        """The time since which the group has had an update that no run has taken up."""
        self.news: list[RunCall | RunOutcome] = []
        """This device's own announcements that have yet to be flooded."""

    # Queries of the secure aggregation coordinator

    @property
    def phase(self) -> str:
        return self.call.phase if self.call is not None and self.is_open else ENDED

    @property
    def is_called(self) -> bool:
        """True while a run asks for every group's rows."""
        return self.phase in (CALLING, FORMING)

    def may_form_session(self, now: float) -> bool:
        """Return True if the group may begin its secure aggregation session, which it does only for
        a run.
        """
        if self.call is None or self.phase not in (FORMING, RUNNING):
            return False
        return self.phase == FORMING or (
            self._joined_run != self.call.run and now < self._called_at + FORMING_GRACE_S
        )

    @property
    def is_outcome_current(self) -> bool:
        """True if `outcome` describes the model in use or a newer one."""
        if self.outcome is None:
            return False
        return (
            not self._part.is_shared
            or self._part.result is None
            or self.outcome.epoch >= self._part.result.epoch
        )

    @property
    def is_group_missing(self) -> bool:
        """True if the latest run went without this device's group."""
        if not self.is_outcome_current or shorten_id(self._context.me) in self.contributors:
            return False
        return not any(
            is_in_group(self._part.group, PeerId(short_id)) for short_id in self.contributors
        )

    @property
    def needs_rows(self) -> bool:
        """True if the group must plan a session even if its own rows have not changed."""
        task = self.participation.task
        if task.clusters is not None and task.hides_device_totals:
            # New clusters over the same rows could expose a device that changes its cluster
            # (SPEC 10.2.6).
            return False
        return (self.is_called or self.is_group_missing) and not self.is_final

    @property
    def is_final(self) -> bool:
        """True if the task has its model and is not trained again, because that would cost more of
        the privacy budget.
        """
        return self.participation.task.epsilon is not None and (
            self.outcome is not None or self._part.is_shared
        )

    @property
    def was_refused(self) -> bool:
        """True if a call has ended without taking up the group's pending update."""
        return self.pending_since is not None and self._ended_at > self.pending_since

    def holds_others_than(self, participants: Iterable[PeerId]) -> bool:
        """Return True if the current model has a contributor that is not among `participants`."""
        return not self._list_contributors().issubset(map(shorten_id, participants))

    def list_needed_peers(self) -> set[PeerId]:
        """Return the peers outside this device's cohort to which it needs a connection."""
        peers = set(self.starter.leaders) if self.starter is not None else set()
        if self.membership is not None:
            peers.add(self.membership.upstream)
        if self.call is not None and self.is_open:
            has_answered = self.is_called and self._answer is not None
            if has_answered or self._is_waiting_to_call:
                peers.add(self.call.run.starter)
        return peers - {self._context.me}

    def next_deadline(self, now: float) -> float:
        deadlines = [self._call_at, self.readiness.settled_at]
        if self.starter is not None:
            deadlines.append(self.starter.deadline)
        return min((deadline for deadline in deadlines if deadline > now), default=math.inf)

    def force_update(self, *, has_waited: bool) -> bool:
        """Call a run that goes on without absent devices. Return False if no update is waiting.

        `has_waited` is True if the update was waiting for members of this device's own group.
        """
        if (
            (self.pending_since is None and not has_waited)
            or self.is_final
            or not self._part.is_shared
        ):
            return False
        self._is_forced = True
        return True

    # Incoming messages

    def adopt_call(self, call: RunCall, now: Seconds) -> bool:
        """Make `call` the latest one and return True, unless a later one is known."""
        if self.call is not None and call.rank <= self.call.rank:
            return False
        if self.call is None or call.run != self.call.run:
            self._answer = None
        self.call = call
        self._called_at = now
        self._call_at = math.inf
        self.is_open = True
        if call.phase == ENDED:
            self._close_call(now)
        return True

    def adopt_outcome(self, outcome: RunOutcome) -> bool:
        """Make `outcome` the latest one and return True, unless a later one is known."""
        if self.outcome is not None and outcome.epoch <= self.outcome.epoch:
            return False
        self.outcome = outcome
        self.contributors = outcome.list_short_ids()
        if self._part.result is None or self._part.result.epoch < outcome.epoch:
            self.participation.fetches.schedule_catch_up(0)
        return True

    def expects(self, sender: PeerId, message: GroupTotal | RunStep) -> bool:
        """Return True if the payload of a message from `sender` may be needed."""
        if isinstance(message, GroupTotal):
            return self.starter is not None and sender in self.starter.leaders
        return self.membership is not None and sender == self.membership.upstream

    def receive(self, arrival: Arrival, now: Seconds) -> list[Action]:
        message = arrival.message
        if isinstance(message, RunStep):
            if self.membership is not None:
                return self.membership.receive(arrival, now)
            if message.action == START:
                self._early_start = arrival
            return []
        if self.starter is None or self.starter.run.number != message.number:
            if isinstance(message, GroupTotal) or message.members is not None:
                stop = make_stop(self._task, Epoch(message.number, self._context.me))
                self._transport.send(Delivery(arrival.sender, stop), now)
        elif isinstance(message, GroupReport):
            if self.participation.is_plausible_epoch(
                Epoch((message.session or 0) + 1, arrival.sender), now
            ):
                self.starter.receive_report(arrival.sender, message)
        else:
            self.starter.receive_total(arrival.sender, message, arrival.payload, now)
        return []

    # Roles

    def advance(self, now: Seconds) -> list[Action]:
        """Act on everything that has changed since the last event."""
        self.readiness.observe_participants(now)
        if self.is_called and now >= self._called_at + PHASE_LIFETIME_S:
            self._close_call(now)
        actions = self._advance_membership(now)
        if self._part.group != ROOT_GROUP:
            self._answer_call(now)
            actions += self._call_if_due(now)
        self._advance_starter(now)
        return actions

    def _advance_membership(self, now: Seconds) -> list[Action]:
        actions: list[Action] = []
        if self.membership is None:
            session = self._sessions.get_run(self._task)
            if session is None or not session.is_grouped:
                return []
            if self.call is None:
                return self._sessions.abort(self._task, "no run was called", now)
            self.membership = RunMembership(
                self._context,
                self._sessions,
                self._transport,
                self._task,
                self.call.run,
                session,
                now,
            )
            self._joined_run = self.call.run
            if self._early_start is not None:
                actions += self.membership.receive(self._early_start, now)
                self._early_start = None
        if not self.membership.is_over:
            actions += self.membership.advance(now)
        if self.membership.is_over:
            is_starter_lost = self.membership.has_lost_upstream and self.membership.is_leader
            if is_starter_lost and self.call is not None and self.call.run == self.membership.run:
                self._close_call(now)
            self.membership = None
        return actions

    def _answer_call(self, now: Seconds) -> None:
        """Report the group's state to the starter of an open call if this device is the leader, and
        again whenever it changes.
        """
        if self.call is None or self.phase != CALLING:
            return
        group = self._part.group
        if self.membership is not None:
            if not self.membership.is_leader or self.membership.run.starter == self.call.starter:
                return  # A report would replace the undelivered total of the running run.
            report = GroupReport(self._task, self.call.number, group, BUSY)
        else:
            state = self.readiness.get_state(now) if self.readiness.is_leader() else None
            if state is None:
                return
            permit = self._ledger.get_permit(self._task)
            members = permit.members if permit is not None else None
            if members is not None and not are_in_group(group, members):
                return
            report = GroupReport(self._task, self.call.number, group, state, members)
        answer = (self.call.run.starter, report)
        if answer != self._answer:
            self._answer = answer
            self._transport.send(Delivery(*answer), now)

    def _call_if_due(self, now: Seconds) -> list[Action]:
        """Call a run if the group has an update, this device leads it, and no other run is under
        way.
        """
        if self.is_called or self.membership is not None or self.starter is not None:
            return []
        permit = self._ledger.get_permit(self._task)
        self._is_waiting_to_call = False
        if permit is None or self.is_final:
            self.pending_since = None
            self._call_at = math.inf
            self._is_forced = False
            return []
        if self.pending_since is None:
            self.pending_since = now
        if permit.digest != self._permit_digest:
            self._permit_digest = permit.digest
            self._retries = 0
            self._call_at = math.inf
        if permit.members[0] != self._context.me and not self._is_forced:
            return []
        if self.phase == RUNNING:
            self._wait_for_run(now)
            return []
        if self._call_at == math.inf:
            pause_s = min(MIN_RETRY_S * 2.0**self._retries, MAX_RETRY_S)
            earliest = max(now, self._ended_at + pause_s, self.readiness.settled_at)
            self._call_at = earliest + CALL_JITTER_S * self._context.random.random()
        if now < self._call_at and not self._is_forced:
            return []
        if now < self.readiness.settled_at:
            self._call_at = math.inf
            return []
        if self.readiness.list_awaited(now) or self.readiness.get_state(now) not in (READY, URGENT):
            return []
        return self._call(now)

    def _wait_for_run(self, now: Seconds) -> None:
        """Stay connected to the starter of a run that lacks this group, to notice if the run will
        never end.
        """
        assert self.call is not None
        self._is_waiting_to_call = True
        if self._is_lost(self.call.run.starter, now):
            self._close_call(now)

    def _call(self, now: Seconds) -> list[Action]:
        task = self.participation.task
        numbers = [self._part.number, self._part.group_totals.highest_number]
        numbers += [known.number for known in (self.call, self.outcome) if known is not None]
        run = Epoch(max(numbers) + 1, self._context.me)
        assert self.pending_since is not None
        # A group that merely missed the last run has nothing that would justify losing other
        # devices.
        has_waited = not self.is_group_missing and now >= self.pending_since + (
            task.wait_for_absent or 0
        )
        terms = RunTerms(
            task.thresholds.min_peers, self._list_contributors(), has_waited, self._is_forced
        )
        self._is_forced = False
        self.starter = RunStarter(self._task, run, terms, self._context.random.randbytes, now)
        self._announce(run, CALLING, now)
        return [GroupsCalled(task.name, run.number)]

    def _list_contributors(self) -> frozenset[bytes]:
        """Return the short ids of the current model's devices, also if one cohort trained it before
        the task had groups.
        """
        if self.is_outcome_current or self._part.result is None or not self._part.is_shared:
            return self.contributors
        offers = self._ledger.state.offers.get(self._task, {}).values()
        latest = [offer for offer in offers if offer.number == self._part.result.epoch.number]
        return frozenset(shorten_id(member) for offer in latest for member in offer.members)

    def _advance_starter(self, now: Seconds) -> None:
        starter = self.starter
        if starter is None:
            if self.call is not None and self.is_open and self.call.starter == self._context.me:
                # This device restarted during its own run.
                self._announce(self.call.run, ENDED, now)
            return
        assert self.call is not None
        is_superseded = self.call.run != starter.run and starter.phase != RUNNING
        if is_superseded or not self.participation.would_contribute:
            starter.end()
        for leader in starter.leaders:
            if self._is_lost(leader, now):
                starter.drop(leader)
        starter.advance(self.readiness.list_participants, now)
        for delivery in starter.take_deliveries():
            self._transport.send(delivery, now)
        if starter.outcome is not None:
            self.news.append(starter.outcome)
        self._announce(starter.run, starter.phase, now)
        if starter.phase == ENDED:
            self.starter = None

    def _announce(self, run: Epoch, phase: str, now: Seconds) -> None:
        call = RunCall(self._task, run.number, run.starter, phase)
        if self.adopt_call(call, now):
            self.news.append(call)

    def _close_call(self, now: Seconds) -> None:
        self.is_open = False
        self._is_waiting_to_call = False
        self._ended_at = now
        self._retries = min(self._retries + 1, 16)
        if self.starter is None:
            self._unlinked_since.clear()

    def _is_lost(self, peer: PeerId, now: Seconds) -> bool:
        """Return True if a peer has been disconnected for too long since this device began to wait
        for it.
        """
        if peer == self._context.me or self._context.view.is_linked(peer):
            self._unlinked_since.pop(peer, None)
            return False
        return now >= self._unlinked_since.setdefault(peer, now) + PEER_TIMEOUT_S

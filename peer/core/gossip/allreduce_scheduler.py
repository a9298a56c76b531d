"""Selection of exchange partners according to an all-reduce schedule (`rounds/allreduce.py`).

No coordination is needed: peers that see the same members in the same epoch derive the same
schedule. If their views differ, or a member is slow or gone, they wait for one to eight seconds and
then fall back to random gossip. A peer that has fallen back later repeats the schedule. The others
join that repetition when it reaches them, so that all retry at the same time.

Once one peer falls back, the mean is no longer exact, and every peer needs several times as many
exchanges. The wait therefore grows with the number of members.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from protocol.exchange import BUSY_RETRY_MS, PLANS, ScheduleParameters, Subject
from protocol.membership.identity import PeerId
from protocol.messages import Propose, Refuse
from protocol.secagg.cohort_formation import START_DELAY_S

from ..model_state import Part
from ..overlay.connection_table import Link, Links
from ..overlay.partial_view import Neighbour, View
from ..tasks.participation import Participation
from .rounds.allreduce import STALL_TIMEOUT_S, AllReduceSchedule, compute_stall_timeout
from .state.gossip_average import AveragedPart

MIN_SCHEDULE_MEMBERS: Final = 3
"""Minimum number of members for a schedule. Two peers reach their mean in a single exchange."""

STALL_BACKOFF_S: Final = 10.0
"""Seconds of plain gossip after a schedule stalls. While many devices join or one is unresponsive,
a new one would stall too.
"""


class AllReduceScheduler:
    """Chooses the neighbour with which this peer averages next during an all-reduce of a task's
    statistics or weights.
    """

    def __init__(self, me: PeerId, links: Links, view: View) -> None:
        self._me, self._links, self._view = me, links, view
        self._plans: dict[Subject, AllReduceSchedule] = {}
        self._off_until: dict[Subject, float] = {}

    def filter_partners(
        self, participation: Participation, part: Part, free: Sequence[PeerId], now: float
    ) -> Sequence[PeerId] | None:
        """Narrow the available peers in `free` to the next partner in the all-reduce schedule.
        Return None if no schedule is active.
        """
        plan = self._update_schedule(participation, part, now)
        if plan is None or plan.turn is None:
            return None
        if now < plan.begins:
            part.rounds.hurry(plan.begins)
            return ()
        return [peer for peer in free if peer == plan.turn.partner]

    def get_proposal_fields(
        self, participation: Participation, part: Part, link: Link, now: float
    ) -> ScheduleParameters | None:
        """Return the all-reduce schedule id and mixing fraction to include when proposing to
        average with the peer on `link`.

        Return None if that peer is not next in the schedule or does not support schedules.
        """
        plan = self._update_schedule(participation, part, now)
        turn = plan.turn if plan is not None else None
        if turn is None or turn.partner != link.peer or not link.supports(PLANS):
            return None
        return turn.planned

    def refuse_if_out_of_turn(
        self, participation: Participation, message: Propose, partner: PeerId, now: float
    ) -> Refuse | None:
        """Return a "busy" refusal if a proposed averaging exchange is out of order in the
        all-reduce schedule, or None otherwise.
        """
        part = participation.parts.get(message.part)
        if (
            not isinstance(part, AveragedPart)
            or (plan := self._update_schedule(participation, part, now)) is None
        ):
            return None
        if plan.turn is None and (number := plan.find_repetition(message.plan)) is not None:
            plan.begin(number, part.disturbed, now)
            part.rounds.hurry(now)
        if plan.turn is None or (plan.turn.partner, plan.name) == (partner, message.plan):
            return None
        return Refuse(xid=message.xid, reason="busy", retry_ms=BUSY_RETRY_MS)

    def record_exchange(self, subject: Subject, partner: PeerId, now: float) -> bool:
        """Advance the all-reduce schedule after averaging with `partner`. Return True if the
        schedule has further steps.
        """
        plan = self._plans.get(subject)
        if plan is not None:
            plan.record_exchange(partner, now)
        return plan is not None and plan.turn is not None

    def _update_schedule(
        self, participation: Participation, part: Part, now: float
    ) -> AllReduceSchedule | None:
        subject = Subject(participation.task_id, part.name)
        if (
            part.epoch is None
            or not isinstance(part, AveragedPart)
            or part.keeps_moving
            or not part.rounds.follows_plans
        ):
            return None
        partners = self._view.partners(participation.task_id)
        members = sorted([self._me, *(n.peer for n in partners)])
        may_begin = now >= self._off_until.get(subject, now)
        plan = self._plans.get(subject)
        if plan is None or (plan.epoch, plan.members) != (part.epoch, members):
            previous = self._plans.pop(subject, None)
            if len(members) < MIN_SCHEDULE_MEMBERS or not all(map(self._can_follow, partners)):
                return None
            plan = self._plans[subject] = AllReduceSchedule(
                self._me,
                part.epoch,
                members,
                part.disturbed,
                *_compute_start_times(members, previous, now),
            )
            if not may_begin:
                plan.abandon()
        elif plan.turn is None and may_begin and self._needs_repetition(plan, part, partners):
            plan.begin(plan.number + 1, part.disturbed, now)
        if plan.is_stuck(now, self._choose_stall_timeout(plan, now)):
            plan.abandon()
            self._off_until[subject] = now + STALL_BACKOFF_S
        return plan

    def _needs_repetition(
        self, plan: AllReduceSchedule, part: AveragedPart, partners: Sequence[Neighbour]
    ) -> bool:
        """Return True if the values have changed since a run, or if it was abandoned and gossip has
        not converged in its place.
        """
        if plan.is_abandoned:
            return not part.rounds.is_settled and all(map(self._can_follow, partners))
        return plan.disturbed != part.disturbed

    def _choose_stall_timeout(self, plan: AllReduceSchedule, now: float) -> float:
        """Return the seconds to wait for the next scheduled exchange. The wait is short if there is
        a sign that it is in vain.
        """
        # Peers that know only a part of the network derive different schedules.
        if plan.turn is None or self._view.is_full:
            return STALL_TIMEOUT_S
        partner = self._view.neighbours[plan.turn.partner]
        if not self._can_follow(partner) or now < partner.backoff_until:
            return STALL_TIMEOUT_S
        return compute_stall_timeout(len(plan.members))

    def _can_follow(self, neighbour: Neighbour) -> bool:
        """Return True if a neighbour supports all-reduce schedules.

        An unconnected neighbour is assumed to, unless its connection broke or dialling it has
        failed. An orderly close means nothing, because a peer with more than 32 neighbours evicts
        idle connections.
        """
        links = self._links.get_established(neighbour.peer)
        if links:
            return all(link.supports(PLANS) for link in links)
        return not neighbour.was_cut and neighbour.last_error is None


def _compute_start_times(
    members: Sequence[PeerId], previous: AllReduceSchedule | None, now: float
) -> tuple[float, float]:
    """Debounce the start of an all-reduce while peers join or leave. Return (time of the first
    membership change, start time).
    """
    if previous is None:
        return now, now + START_DELAY_S
    if previous.members == members:
        return previous.since, max(previous.begins, now)
    since = previous.since if now < previous.begins else now
    return since, min(now + START_DELAY_S, since + STALL_TIMEOUT_S)

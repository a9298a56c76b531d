"""The search for a secure aggregate that the release rule allows (SPEC 10.2.3 and 10.2.4).

Every device plans from the same signed statements and reaches the same plan, so no coordinator is
needed. The planner only proposes. Each device applies `check.py` before it contributes, so a
mistake here can delay a model but cannot expose data.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Set
from dataclasses import replace
from typing import NamedTuple

from ..light_dataclasses import dataclass
from ..membership.identity import PeerId
from ..secagg.groups import are_in_group, is_in_group
from .plans import ACTIVE, Absences, Cause, Decision, Plan, Role, Terms, find_latest
from .statements import (
    MAX_LISTED,
    MAX_NUMBER,
    Input,
    Offer,
    Request,
    Stage,
    Status,
    Version,
    get_owner,
)
from .waivers import WaiverGraph


@dataclass(frozen=True, slots=True)
class Missing:
    """What a plan lacks before it can run."""

    offline: Set[PeerId] = frozenset()
    """The devices that must come online to begin, acknowledge or approve a waiver."""
    lost: Set[Input] = frozenset()
    """The datasets of long-absent devices that the other owners must agree to go on without."""
    waivers: Set[Input] = frozenset()
    """The datasets whose owners must approve a waiver."""
    corrections: Set[Input] = frozenset()
    """The datasets whose owners must approve a correction."""

    @property
    def is_empty(self) -> bool:
        return not (self.offline or self.lost or self.waivers or self.corrections)


class Rank(NamedTuple):
    """The sort key of a plan. The best plan lacks the least, and then exposes the least."""

    missing_devices: int
    missing_lost: int
    missing_waivers: int
    missing_corrections: int
    delays_updates: bool
    waivers: int
    corrections: int
    uses_fresh_rows: bool


class ReleasePlanner:
    """Makes one decision for one task or study. The devices in `carried` count as online, because a
    carried total holds their rows.
    """

    def __init__(
        self,
        terms: Terms,
        offers: Mapping[PeerId, Offer],
        graph: WaiverGraph,
        absences: Absences,
        carried: Set[PeerId] = frozenset(),
    ) -> None:
        self._terms = terms
        self._graph = graph
        self._absences = absences
        self._carried = carried
        in_group = [
            peer
            for peer in offers
            if is_in_group(terms.group, peer) and peer not in absences.revoked
        ]
        self._offers = {peer: offers[peer] for peer in sorted(in_group)}
        self.latest, self._included = find_latest(self._offers.values())

        available = [peer for peer in self._offers if peer in graph.online or peer in carried]
        ready = [peer for peer in available if self._offers[peer].status == Status.READY]
        # A full cohort keeps its contributors.
        ready.sort(key=lambda peer: peer not in self._included)
        self._inputs = {
            peer: graph.resolve(peer + terms.scope) for peer in sorted(ready[: terms.max_members])
        }
        # Both sides of a partition can reach the same number, so the number alone does not identify
        # the latest aggregate.
        up_to_date = {
            peer
            for peer, offer in self._offers.items()
            if offer.is_current and offer.number == self.latest
        }
        self._current = up_to_date.intersection(self._inputs, self._included)

        self._left = {peer for peer, offer in offers.items() if offer.status == Status.LEFT}
        self._left.update(absences.revoked)
        departed = self._left.intersection(self._included)
        suspended = {peer for peer in departed & self._offers.keys() if offers[peer].is_suspended}
        self._is_pause = bool(suspended)
        self._is_removal = departed != suspended or not are_in_group(terms.group, self._included)
        self._has_departures = self._is_pause or self._is_removal

    def decide(self, now: float) -> Decision:
        """Return the aggregate that may run now, or the reason why the full update must wait
        together with any partial one.
        """
        if self._terms.is_exempt and self.latest and not self._terms.is_called:
            return Decision()
        wait = self._find_reason_to_wait(now)
        if wait is not None:
            return wait
        if self._terms.is_exempt:
            return Decision(Plan(None, dict.fromkeys(self._inputs, Role.WAIVED)))

        bases = self._list_bases()
        best = min(self._list_full_plans(bases), key=self._rank)
        if self._find_missing(best).is_empty:
            return self._proceed(best, Decision())

        blocked = replace(
            self._explain(best),
            can_use_fresh_rows=self._can_use_fresh_rows(),
            is_removal=self._is_removal,
            is_pause=self._is_pause,
        )
        candidates = [self._plan_partial(version) for version in bases]
        partial = [plan for plan in candidates if plan is not None]
        if not partial:
            return blocked
        largest = max(partial, key=lambda plan: len(plan.roles))
        return self._proceed(largest, blocked)

    def _find_reason_to_wait(self, now: float) -> Decision | None:
        """Return the decision if no aggregate is due or the devices are not ready for one, and
        otherwise None.
        """
        terms = self._terms
        active = [peer for peer, offer in self._offers.items() if offer.status in ACTIVE]
        present = [peer for peer in active if peer in self._graph.online]

        if not self.latest and now < terms.start_by:
            expected = [PeerId(peer) for peer in terms.expected if peer not in self._left]
            expected = [
                peer
                for peer in expected
                if now < terms.get_start_deadline(is_online=peer in self._graph.online)
            ]
            absent = tuple(
                peer for peer in expected if is_in_group(terms.group, peer) and peer not in present
            )
            if absent:
                return Decision(cause=Cause.START, peers=absent)

        busy = tuple(peer for peer in present if self._offers[peer].status != Status.READY)
        if busy:
            return Decision(cause=Cause.LOADING, peers=busy)

        is_up_to_date = self._current == self._inputs.keys() and not self._has_departures
        if self.latest and is_up_to_date and not terms.is_called:
            return Decision()

        if len(self._inputs) < terms.floor:
            away = tuple(
                peer for peer in self._offers if peer not in self._inputs and peer not in self._left
            )
            returning = set(away) - self._absences.lost
            if len(self._inputs) + len(returning) >= terms.floor:
                return Decision(cause=Cause.OFFLINE, peers=away)
            return Decision(cause=Cause.QUORUM, peers=tuple(self._inputs))

        awaited = tuple(peer for peer in active if peer in self._absences.awaited)
        if awaited:
            return Decision(cause=Cause.OFFLINE, peers=awaited)
        return None

    # Candidate plans

    def _list_bases(self) -> list[Version | None]:
        """List the versions that some device offers to repeat, newest first. The list ends with
        None, for a plan in which all waive.
        """
        if self._terms.sums_subsets:
            return [None]
        offered: set[bytes] = set()
        for peer in self._inputs:
            offer = self._offers[peer]
            offered.update(offer.unchanged or (), offer.copies or (), offer.correctable or ())
        versions = [self._graph.versions[key] for key in offered if key in self._graph.versions]
        versions.sort(key=lambda version: (version.number, version.id), reverse=True)
        return [*versions, None]

    def _list_full_plans(self, bases: list[Version | None]) -> list[Plan]:
        """List the plans that hold the current rows of all ready devices. The last one, in which
        all waive, always exists.
        """
        plans = []
        if self._terms.sums_subsets:
            plans.append(self._plan_subset_sums())
        else:
            plans.append(self._plan_new_version())
        for version in bases:
            plans.append(self._plan_repeat(version, self._assign_roles(version)))
        return [plan for plan in plans if plan is not None]

    def _plan_new_version(self) -> Plan | None:
        """Plan a new version of all ready devices' current rows, or return None if too few of them
        are fresh.
        """
        graph = self._graph
        roles = dict.fromkeys(self._inputs, Role.NEW)
        members: list[PeerId] = []
        fresh = []
        for peer, input_ in self._inputs.items():
            if graph.get_stage(input_) == Stage.WAIVED:
                roles[peer] = Role.WAIVED
                continue
            # Rows whose waiver has begun are about to become public, so they cannot hide others.
            if self._offers[peer].is_fresh and input_ not in graph.begun:
                fresh.append(len(members))
            members.append(peer)

        highest = max(map(graph.get_highest, self._inputs.values()), default=0)
        if len(fresh) < self._terms.quorum or highest >= MAX_NUMBER:
            return None
        version = Version(
            self._terms.scope, highest + 1, self._terms.quorum, tuple(members), bytes(fresh)
        )
        return Plan(version, roles)

    def _plan_subset_sums(self) -> Plan | None:
        """Plan a protected aggregate that is also summed over secret subsets of the devices, or
        return None (SPEC 10.2.6).
        """
        if not self._terms.policy.hides_device_totals:
            return None
        members = tuple(self._inputs)
        # The same snapshots give the same subsets, so the task may retry a version of its own.
        for key in self._offers[members[0]].unchanged or ():
            version = self._graph.versions.get(key)
            if version is None or version.scope != self._terms.scope or version.members != members:
                continue
            roles = self._assign_roles(version)
            if set(roles.values()) == {Role.UNCHANGED} and len(
                self._graph.get_anchors(version)
            ) == len(members):
                return Plan(version, roles)

        # Any device may end up in any subset, so all of them must be fresh.
        plan = self._plan_new_version()
        if plan is None or plan.version is None or len(plan.version.fresh) < len(members):
            return None
        # A single later waiver could expose the rest of a subset, so the quorum is everybody.
        return replace(plan, version=replace(plan.version, quorum=len(members)))

    def _assign_roles(self, version: Version | None) -> dict[PeerId, Role]:
        """Return the least exposing role in which each ready device could contribute its current
        rows to a repeat of `version`.
        """
        roles = dict.fromkeys(self._inputs, Role.WAIVED)
        if version is None:
            return roles
        protected = self._graph.get_members(version) - self._graph.effective
        for peer, input_ in self._inputs.items():
            if input_ not in protected:
                continue
            offer = self._offers[peer]
            if version.id in (offer.unchanged or ()):
                roles[peer] = Role.UNCHANGED
            elif version.id in (offer.correctable or ()):
                roles[peer] = Role.CORRECTION
        return roles

    def _plan_repeat(self, version: Version | None, roles: Mapping[PeerId, Role]) -> Plan | None:
        """Plan a repeat of `version` with the waivers that it needs. Return None if too few anchors
        would remain.
        """
        graph = self._graph
        inputs = {self._inputs[peer] for peer in roles}
        members: Set[Input] = frozenset()
        if version is not None:
            members = graph.get_members(version)

        # Comparing the two sums exposes every dataset that is not the same in both, and that in
        # turn may expose others.
        protected = {self._inputs[peer] for peer, role in roles.items() if role != Role.WAIVED}
        exposed = graph.find_exposed((inputs | members) - protected)
        protected -= exposed
        if version is not None and not self._is_hidden(version, protected):
            return None

        final_roles = dict(roles)
        for peer in roles:
            if self._inputs[peer] not in protected:
                final_roles[peer] = Role.WAIVED
        # A device that contributes without protection must also have recorded that its waiver is in
        # effect.
        settled = {
            input_
            for input_ in graph.effective
            if input_ not in inputs or graph.get_stage(input_) == Stage.WAIVED
        }
        return Plan(version, final_roles, exposed - settled)

    def _is_hidden(self, version: Version, protected: Set[Input]) -> bool:
        """Return True if the datasets `protected` may repeat a version without its other
        members.
        """
        is_from_legacy_task = version.cohort is not None
        if (
            is_from_legacy_task
            and protected == self._graph.get_members(version)
            and version.quorum >= self._terms.quorum
        ):
            return True
        anchors = self._graph.get_anchors(version) & protected
        return len(anchors) >= max(version.quorum, self._terms.quorum)

    def _plan_partial(self, version: Version | None) -> Plan | None:
        """Plan a repeat of `version` that needs no approval, or return None if none would improve
        the model.

        A device whose current rows would need an approval contributes a kept copy, or is left out.
        """
        roles = {}
        for peer, role in self._assign_roles(version).items():
            if self._is_approved(peer, role):
                roles[peer] = role
            elif version is not None and version.id in (self._offers[peer].copies or ()):
                roles[peer] = Role.COPY
        if len(roles) < self._terms.floor:
            return None
        plan = self._plan_repeat(version, roles)
        if plan is None or not self._find_missing(plan).is_empty:
            return None

        current = {peer for peer, role in plan.roles.items() if role != Role.COPY}
        included = self._inputs.keys() & self._included
        if not (current >= self._current and roles.keys() >= included):
            return None  # It would set a connected device back.
        if (
            current > self._current
            or roles.keys() > included
            or self._has_departures
            or self._terms.is_called
        ):
            return plan
        return None

    def _is_approved(self, peer: PeerId, role: Role) -> bool:
        """Return True if a device can take a role without any further approval."""
        if role == Role.UNCHANGED:
            return True
        if role == Role.CORRECTION:
            return bool(self._offers[peer].may_correct)
        input_ = self._inputs[peer]
        if self._graph.get_stage(input_) == Stage.PROTECTED:
            return False
        waivers = self._graph.find_exposed([input_]) - self._graph.effective
        return self._find_missing(Plan(None, {}, waivers)).is_empty

    # Choosing and explaining

    def _find_missing(self, plan: Plan) -> Missing:
        """Return the devices and approvals that a plan still lacks."""
        graph = self._graph
        pending = set(plan.waivers) - graph.begun

        # A waiver needs its own device, and a quorum of witnesses in each version that it weakens.
        away = {input_ for input_ in pending if not self._can_begin_waiver(get_owner(input_))}
        away |= self._find_absent_witnesses(plan.waivers)

        # The owners can give up a long-absent device instead. That needs all its partners, of which
        # some may be absent too.
        lost = set(filter(self._may_give_up, away))
        approvers = {
            approver for input_ in lost for approver in graph.find_missing_approvers(input_)
        }
        holdouts = {approver for approver in approvers if get_owner(approver) not in graph.online}
        lost.update(filter(self._may_give_up, holdouts))

        correcting = [peer for peer, role in plan.roles.items() if role == Role.CORRECTION]
        return Missing(
            offline=set(map(get_owner, (away | holdouts) - lost)),
            lost=lost,
            waivers={
                input_ for input_ in pending - away if graph.get_stage(input_) == Stage.PROTECTED
            },
            corrections={
                self._inputs[peer] for peer in correcting if not self._offers[peer].may_correct
            },
        )

    def _can_begin_waiver(self, peer: PeerId) -> bool:
        is_paused = peer in self._offers and self._offers[peer].status == Status.PAUSED
        return peer in self._graph.online and not is_paused

    def _find_absent_witnesses(self, waivers: Set[Input]) -> set[Input]:
        """Return the offline anchors of each version in which too few online anchors could
        acknowledge the waivers.
        """
        graph = self._graph
        weakened = {
            version
            for input_ in waivers
            for version in graph.get_versions(input_)
            if get_owner(input_) in version.fresh_members
        }
        absent: set[Input] = set()
        for version in weakened:
            witnesses = graph.get_anchors(version) - waivers
            offline = {witness for witness in witnesses if get_owner(witness) not in graph.online}
            if len(witnesses) - len(offline) < version.quorum:
                absent |= offline
        return absent

    def _may_give_up(self, input_: Input) -> bool:
        return get_owner(input_) in self._absences.lost and self._graph.may_abandon(input_)

    def _rank(self, plan: Plan) -> Rank:
        missing = self._find_missing(plan)
        roles = list(plan.roles.values())
        return Rank(
            missing_devices=len(missing.offline),
            missing_lost=len(missing.lost),
            missing_waivers=len(missing.waivers),
            missing_corrections=len(missing.corrections),
            # A version would make the later updates of a per-site or immediate scope wait for a
            # quorum.
            delays_updates=plan.version is not None and not self._terms.policy.hides_device_totals,
            waivers=len(plan.waivers),
            corrections=roles.count(Role.CORRECTION),
            uses_fresh_rows=Role.NEW in roles,
        )

    def _can_use_fresh_rows(self) -> bool:
        """Return True if enough of the present devices could be fresh in a new version."""
        if not self._terms.policy.hides_device_totals:
            return False
        possible = [
            peer
            for peer, input_ in self._inputs.items()
            if peer not in self._carried and input_ not in self._graph.begun
        ]
        if self._terms.sums_subsets:
            return len(possible) == len(self._inputs)
        return len(possible) >= self._terms.quorum

    def _explain(self, plan: Plan) -> Decision:
        """Return the decision to wait for what a plan lacks."""
        graph = self._graph
        missing = self._find_missing(plan)
        if plan.version is not None:
            scopes = {plan.version.scope}
        else:
            scopes = {
                version.scope for input_ in plan.waivers for version in graph.get_versions(input_)
            }
        earlier = tuple(sorted(scopes - {self._terms.scope}))
        if missing.offline:
            return Decision(
                cause=Cause.OFFLINE, peers=tuple(sorted(missing.offline)), earlier=earlier
            )

        approvers = {
            approver for input_ in missing.lost for approver in graph.find_missing_approvers(input_)
        }
        asked = missing.waivers | missing.corrections | (approvers - missing.lost)
        request = Request(
            waivers=_sort_inputs(plan.waivers - missing.lost),
            corrections=_sort_inputs(missing.corrections),
            lost=_sort_inputs(missing.lost),
            activate=(),
        )
        return Decision(
            cause=Cause.APPROVAL, peers=_sort_owners(asked), earlier=earlier, request=request
        )

    def _proceed(self, plan: Plan, decision: Decision) -> Decision:
        """Add a plan to a decision. If approved waivers must first take effect, add the request to
        begin them instead.
        """
        if not plan.waivers:
            return replace(decision, plan=plan)
        if decision.cause is None:
            decision = Decision(cause=Cause.WAIVING, peers=_sort_owners(plan.waivers))
        request = decision.request or Request((), (), (), ())
        return replace(decision, request=replace(request, activate=_sort_inputs(plan.waivers)))


def _sort_inputs(inputs: Iterable[Input]) -> tuple[Input, ...]:
    return tuple(sorted(inputs)[:MAX_LISTED])


def _sort_owners(inputs: Iterable[Input]) -> tuple[PeerId, ...]:
    return tuple(sorted(set(map(get_owner, inputs))))

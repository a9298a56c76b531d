"""Planning of secure aggregations whose results cannot be subtracted from earlier ones to reveal a device's data (SPEC 10.2).

A *snapshot* is a dataset's content at one time. It is *fresh* if enough of its rows were never aggregated, and *protected* unless its
owner has waived this protection. A *version* is a set of snapshots that are always summed together. An aggregate may be released if

1. a quorum of its protected snapshots is fresh, which starts a new version;
2. its protected snapshots are exactly those of an earlier version, ignoring members that have since waived; or
3. it has no protected snapshot.

Every device applies the rule to the same signed statements and derives the same plan, so no coordinator is needed.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Set
from dataclasses import replace

from ..identity import PeerId
from ..secagg.groups import are_in_group, is_in_group
from .plans import ACTIVE, Absences, Decision, Plan, Terms, find_latest
from .statements import MAX_LISTED, MAX_NUMBER, Input, Offer, Request, Version, get_owner
from .waivers import WaiverGraph


class ReleasePlanner:
    """Finds an aggregate for one task or study that exposes no device to a differencing attack without its owner's approval."""

    def __init__(
        self, terms: Terms, offers: Mapping[PeerId, Offer], graph: WaiverGraph, absences: Absences, carried: Set[PeerId] = frozenset()
    ) -> None:
        self._terms, self._graph, self._absences = terms, graph, absences
        in_group = [peer for peer in offers if is_in_group(terms.group, peer) and peer not in absences.revoked]
        self._offers = {peer: offers[peer] for peer in sorted(in_group)}
        self.latest, self._included = find_latest(self._offers.values())
        ready = [peer for peer, offer in self._offers.items() if offer.status == "ready" and (peer in graph.online or peer in carried)]
        ready.sort(key=lambda peer: peer not in self._included)
        self._inputs = {peer: graph.resolve(peer + terms.scope) for peer in sorted(ready[: terms.max_members])}
        self._current = {p for p in self._inputs if self._offers[p].is_current and self._offers[p].number == self.latest}
        self._left = {peer for peer, offer in offers.items() if offer.status == "left"} | set(absences.revoked)
        self._has_departures = not self._left.isdisjoint(self._included) or not are_in_group(terms.group, self._included)

    def decide(self, now: float) -> Decision:
        """Decide which secure aggregation may run now to update the model.

        If a full update must wait, for example for an offline device, the returned decision gives the reason and any permitted partial
        update.
        """
        if self._terms.is_exempt and self.latest and not self._terms.is_called:
            return Decision()
        if (wait := self._find_reason_to_wait(now)) is not None:
            return wait
        if self._terms.is_exempt:
            return Decision(Plan(None, dict.fromkeys(self._inputs, "waived")))
        bases = self._list_bases()
        new = self._plan_subset_sums() if self._terms.sums_subsets else self._plan_new_version()
        plans = [new, *(self._plan_repeat(version, self._assign_roles(version)) for version in bases)]
        best = min((plan for plan in plans if plan is not None), key=self._rank)
        if not any(self._find_missing(best)):
            return self._proceed(best, Decision())
        partial = [plan for version in bases if (plan := self._plan_partial(version)) is not None]
        blocked = self._explain(best)
        return self._proceed(max(partial, key=lambda plan: len(plan.roles)), blocked) if partial else blocked

    def _find_reason_to_wait(self, now: float) -> Decision | None:
        """Return a decision that postpones the next secure aggregation, or None if there is no reason to wait.

        Aggregation waits if expected devices are absent or still loading, if no input has changed, or if too few devices can contribute.
        """
        terms, online = self._terms, self._graph.online
        active = [peer for peer, offer in self._offers.items() if offer.status in ACTIVE]
        if not self.latest and now < terms.start_by:
            expected = (PeerId(peer) for peer in terms.expected if peer not in self._left)
            if absent := tuple(p for p in expected if is_in_group(terms.group, p) and not (p in active and p in online)):
                return Decision(cause="start", peers=absent)
        if busy := tuple(peer for peer in active if peer in online and self._offers[peer].status != "ready"):
            return Decision(cause="loading", peers=busy)
        if self.latest and self._current == self._inputs.keys() and not self._has_departures and not terms.is_called:
            return Decision()
        if len(self._inputs) < terms.floor:
            away = tuple(peer for peer in self._offers if peer not in self._inputs and peer not in self._left)
            if len(self._inputs) + len(set(away) - self._absences.lost) >= terms.floor:
                return Decision(cause="offline", peers=away)
            return Decision(cause="quorum", peers=tuple(self._inputs))
        if awaited := tuple(peer for peer in active if peer in self._absences.awaited):
            return Decision(cause="offline", peers=awaited)
        return None

    # Candidate plans

    def _list_bases(self) -> list[Version | None]:
        """List the earlier secure aggregations whose input data some device can supply again, newest first.

        Reusing the same inputs avoids a differencing attack. The list ends with None, the option of giving up that protection.
        """
        offers = [] if self._terms.sums_subsets else [self._offers[peer] for peer in self._inputs]
        offered = {key for offer in offers for keys in (offer.unchanged, offer.copies, offer.correctable) for key in keys or ()}
        versions = [self._graph.versions[key] for key in offered if key in self._graph.versions]
        return [*sorted(versions, key=lambda version: (version.number, version.id), reverse=True), None]

    def _plan_new_version(self) -> Plan | None:
        """Plan a secure aggregation of all ready devices' current data, or return None if too few have new data to prevent a
        differencing attack.
        """
        graph = self._graph
        roles = {peer: "waived" if graph.get_stage(input_) == "waived" else "new" for peer, input_ in self._inputs.items()}
        members = tuple(peer for peer, role in roles.items() if role == "new")
        fresh = bytes(k for k, peer in enumerate(members) if self._offers[peer].is_fresh and self._inputs[peer] not in graph.begun)
        highest = max((graph.accounts[input_].highest for input_ in self._inputs.values() if input_ in graph.accounts), default=0)
        if len(fresh) < self._terms.quorum or highest >= MAX_NUMBER:
            return None
        return Plan(Version(self._terms.scope, highest + 1, self._terms.quorum, members, fresh), roles)

    def _plan_subset_sums(self) -> Plan | None:
        """Plan a secure aggregation that reveals a sum for each cluster of devices, or return None if that could expose a device's data.

        Cluster membership is secret, so every device must have new data, unless the plan exactly repeats an earlier one. The quorum is
        set to all participants, because revealing one input later could expose the rest of its cluster.
        """
        graph, members = self._graph, tuple(self._inputs)
        if not self._terms.is_batched:
            return None
        for key in self._offers[members[0]].unchanged or ():
            if (version := graph.versions.get(key)) is None or (version.scope, version.members) != (self._terms.scope, members):
                continue
            roles = self._assign_roles(version)
            if set(roles.values()) == {"unchanged"} and len(graph.get_anchors(version)) == len(members):
                return Plan(version, roles)
        plan = self._plan_new_version()
        if plan is None or plan.version is None or len(plan.version.fresh) < len(members):
            return None
        return replace(plan, version=replace(plan.version, quorum=len(members)))

    def _assign_roles(self, version: Version | None) -> dict[PeerId, str]:
        """Return how each ready device could take part in repeating the earlier secure aggregation `version`.

        In order of preference, it uses the same data ("unchanged"), uses edited data ("correction") or gives up protection against
        differencing attacks ("waived").
        """
        roles = dict.fromkeys(self._inputs, "waived")
        if version is not None:
            members = self._graph.get_members(version) - self._graph.effective
            for peer in (peer for peer, input_ in self._inputs.items() if input_ in members):
                if version.id in (self._offers[peer].unchanged or ()):
                    roles[peer] = "unchanged"
                elif version.id in (self._offers[peer].correctable or ()):
                    roles[peer] = "correction"
        return roles

    def _plan_repeat(self, version: Version | None, roles: Mapping[PeerId, str]) -> Plan | None:
        """Plan to repeat the earlier secure aggregation `version`, listing the datasets that comparing the two sums could expose.

        Return None if too few datasets would remain secret to hide one another.
        """
        graph = self._graph
        inputs = {self._inputs[peer] for peer in roles}
        members = graph.get_members(version) if version is not None else frozenset()
        protected = {self._inputs[peer] for peer, role in roles.items() if role != "waived"}
        exposed = graph.find_exposed((inputs | members) - protected)
        protected -= exposed
        if version is not None:
            is_exact_repeat = version.cohort is not None and protected == members and version.quorum >= self._terms.quorum
            if not is_exact_repeat and len(graph.get_anchors(version) & protected) < max(version.quorum, self._terms.quorum):
                return None
        settled = {m for m in graph.effective if m not in inputs or graph.get_stage(m) == "waived"}
        return Plan(version, {p: role if self._inputs[p] in protected else "waived" for p, role in roles.items()}, exposed - settled)

    def _plan_partial(self, version: Version | None) -> Plan | None:
        """Plan a partial model update that needs no further consent from data owners, or return None if none is possible or useful.

        A device whose current data would need consent contributes a saved copy of its previously aggregated data, or is left out.
        """
        roles = self._assign_roles(version)
        for peer, role in list(roles.items()):
            if not self._is_approved(peer, role):
                if version is not None and version.id in (self._offers[peer].copies or ()):
                    roles[peer] = "copy"
                else:
                    del roles[peer]
        plan = self._plan_repeat(version, roles) if len(roles) >= self._terms.floor else None
        if plan is None or any(self._find_missing(plan)):
            return None
        current = {peer for peer, role in plan.roles.items() if role != "copy"}
        included = self._inputs.keys() & self._included
        if not (current >= self._current and roles.keys() >= included):
            return None
        is_useful = current > self._current or roles.keys() > included or self._has_departures or self._terms.is_called
        return plan if is_useful else None

    def _is_approved(self, peer: PeerId, role: str) -> bool:
        """Return True if a device's planned contribution to a secure aggregation needs no further consent to the risk of a differencing
        attack.

        `role` says whether its data is the same as before ("unchanged"), edited ("correction") or unprotected ("waived").
        """
        graph, input_ = self._graph, self._inputs[peer]
        if role != "waived":
            return role == "unchanged" or bool(self._offers[peer].may_correct)
        if graph.get_stage(input_) == "protected":
            return False
        return not any(self._find_missing(Plan(None, {}, graph.find_exposed([input_]) - graph.effective)))

    # Choosing and explaining

    def _find_missing(self, plan: Plan) -> tuple[set[PeerId], set[Input], set[Input], set[Input]]:
        """Return the devices and owner approvals that a planned secure aggregation is still waiting for.

        The result is four sets: offline devices, datasets of permanently lost devices, datasets that need approval to risk exposing all
        their rows, and datasets that need approval to risk exposing their edited rows.
        """
        graph = self._graph
        pending = set(plan.waivers) - graph.begun
        away = {m for m in pending if get_owner(m) not in graph.online or self._is_paused(get_owner(m))}
        for version in {v for m in plan.waivers for v in graph.get_versions(m) if get_owner(m) in v.fresh_members}:
            witnesses = graph.get_anchors(version) - plan.waivers
            if sum(get_owner(m) in graph.online for m in witnesses) < version.quorum:
                away |= {m for m in witnesses if get_owner(m) not in graph.online}
        lost = {m for m in away if get_owner(m) in self._absences.lost and graph.may_abandon(m)}
        holdouts = {m for input_ in lost for m in graph.find_missing_approvers(input_) if get_owner(m) not in graph.online}
        lost |= {m for m in holdouts if get_owner(m) in self._absences.lost and graph.may_abandon(m)}
        waivers = {m for m in pending - away if graph.get_stage(m) == "protected"}
        corrections = {self._inputs[p] for p, role in plan.roles.items() if role == "correction" and not self._offers[p].may_correct}
        return {get_owner(m) for m in (away | holdouts) - lost}, lost, waivers, corrections

    def _is_paused(self, peer: PeerId) -> bool:
        return peer in self._offers and self._offers[peer].status == "paused"

    def _rank(self, plan: Plan) -> tuple[int, ...]:
        """Return a sort key for candidate secure aggregations, preferring those that wait for fewer devices and owner consents, then
        those that expose less data.
        """
        roles = list(plan.roles.values())
        delays_updates = not self._terms.is_batched and plan.version is not None
        missing = [len(needed) for needed in self._find_missing(plan)]
        return *missing, delays_updates, len(plan.waivers), roles.count("correction"), "new" in roles

    def _explain(self, plan: Plan) -> Decision:
        graph = self._graph
        offline, lost, waivers, corrections = self._find_missing(plan)
        versions = [plan.version] if plan.version is not None else [v for m in plan.waivers for v in graph.get_versions(m)]
        earlier = tuple(sorted({version.scope for version in versions} - {self._terms.scope}))
        if offline:
            return Decision(cause="offline", peers=tuple(sorted(offline)), earlier=earlier)
        asked = waivers | corrections | ({m for input_ in lost for m in graph.find_missing_approvers(input_)} - lost)
        request = Request(_sort_inputs(plan.waivers - lost), _sort_inputs(corrections), _sort_inputs(lost), ())
        return Decision(None, "approval", tuple(sorted(set(map(get_owner, asked)))), earlier, request)

    def _proceed(self, plan: Plan, decision: Decision) -> Decision:
        """Return a copy of `decision` that schedules the secure aggregation `plan`.

        If some datasets must first give up protection against differencing attacks, the copy asks their devices to do so instead.
        """
        if not plan.waivers:
            return replace(decision, plan=plan)
        if decision.cause is None:
            decision = Decision(cause="waiving", peers=tuple(sorted(set(map(get_owner, plan.waivers)))))
        return replace(decision, request=replace(decision.request or Request((), (), (), ()), activate=_sort_inputs(plan.waivers)))


def _sort_inputs(inputs: Iterable[Input]) -> tuple[Input, ...]:
    return tuple(sorted(inputs)[:MAX_LISTED])

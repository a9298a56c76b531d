"""Selection of each task's secure aggregation members: all participants, or one group if there are
too many (SPEC 5.10.1).

The selection is needed on every event, so it is cached until connections or peer records change.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from protocol.cards.tasks import Task
from protocol.membership.identity import PeerId
from protocol.secagg.cohort import min_group_size
from protocol.secagg.groups import GROUPS, ROOT_GROUP, are_in_group, assign_group, is_in_group

from ...events import Seconds, TaskId
from ...overlay.connection_table import Links
from ...overlay.partial_view import Neighbour, View, is_unresponsive
from ...tasks.participation import Participation
from ..statistics import SecureStatistics

REFRESH_INTERVAL_S: Final = 5.0
"""Seconds between periodic group recomputations, which exclude peers that have become
unresponsive.
"""

MIN_REFRESH_INTERVAL_S: Final = 0.1
"""Minimum seconds between group recomputations while the membership of a large task is changing."""

MAX_LAGGING_GROWTH: Final = 1.25
"""The factor by which a large task can grow before its groups are recomputed at once."""

MAX_DEVICES_IN_SMALL_GROUPS: Final = 288
"""The most devices that a run divides into groups of about 16. Such groups have 12 members on
average, and a run has at most 32.
"""

ABSENCE_TIMEOUT_S: Final = 10.0
"""Seconds of silence after which a disconnected device is left out of the next cohort. It may join
a later one.
"""


@dataclass(slots=True)
class _Group:
    """The cached list of peers with which this device runs secure aggregation for one task.

    `partners` lists the task's other participants, `near` those in this device's group, and
    `members` the group's reachable devices.
    """

    part: SecureStatistics
    partners: list[Neighbour]
    count: int
    at: float
    near: list[Neighbour]
    peers: frozenset[PeerId]
    members: tuple[PeerId, ...] = ()
    changes: int = -1
    until: float = -math.inf


class GroupAssigner:
    """Assigns this device to a secure aggregation group in each task and tracks the reachable
    members.
    """

    def __init__(self, me: PeerId, links: Links, view: View, max_cohort_size: int) -> None:
        self._me, self._links, self._view = me, links, view
        self._groups: dict[TaskId, _Group] = {}
        self.refresh_at = math.inf
        """Time of the next recomputation after the membership of a large task has changed."""
        self.max_cohort_size = max_cohort_size
        """Maximum number of devices in a cohort."""

    def members(
        self, participation: Participation, part: SecureStatistics, now: Seconds
    ) -> tuple[PeerId, ...]:
        """Return the sorted ids of the reachable devices for a task's next secure aggregation,
        truncated to the maximum cohort size.
        """
        assignment = self._group(participation, part, now)
        if assignment.changes != self._links.changes or now >= assignment.until:
            silent = {
                n.peer: n.silent_since + ABSENCE_TIMEOUT_S
                for n in assignment.near
                if not n.links and n.silent_since is not None
            }
            reachable = [
                n.peer for n in assignment.near if n.links or silent.get(n.peer, now) > now
            ]
            if part.group != ROOT_GROUP:
                reachable = [peer for peer in reachable if self.supports_groups(peer)]
            assignment.members = tuple(sorted([self._me, *reachable])[: self.max_cohort_size])
            assignment.changes = self._links.changes
            deadlines = [deadline for deadline in silent.values() if deadline > now]
            assignment.until = min(deadlines, default=math.inf)
        return assignment.members

    def supports_groups(self, peer: PeerId) -> bool:
        """Return True if a peer's software can split secure aggregation into groups. A disconnected
        peer is assumed to be able to.
        """
        return all(link.supports(GROUPS) for link in self._links.get_established(peer))

    @property
    def unlinked(self) -> set[PeerId]:
        """The unconnected peers that share a secure aggregation group with this device, in tasks
        large enough to have several groups.
        """
        return {n.peer for group in self._get_split_groups() for n in group.near if not n.links}

    def is_group_member(self, peer: PeerId) -> bool:
        """Return True if `peer` is in this device's secure aggregation group in any task that is
        split into several groups.
        """
        return any(peer in group.peers for group in self._get_split_groups())

    def may_need_statements(
        self, recipient: PeerId, signer: PeerId, offer_counts: Mapping[bytes, int]
    ) -> bool:
        """Return False if a device's ledger statements are not worth relaying to `recipient`.

        `offer_counts` holds the number of known offers for each task or study in which `signer`
        takes part.
        In a task with several groups, most devices are online without being connected to this one.
        Relaying all their statements would flood the network, so only a group's own members relay
        them, and only to each other.
        """
        for scope, offer_count in offer_counts.items():
            devices = 1 + len(self._view.partners(scope, with_lost=True))
            assignment = self._groups.get(TaskId(scope))
            group = assignment.part.group if assignment is not None else ROOT_GROUP
            if assignment is not None:
                # Offers can arrive before the records that list the task.
                devices = max(devices, offer_count)
            if devices <= self.max_cohort_size or (
                group != ROOT_GROUP and are_in_group(group, (recipient, signer))
            ):
                return True
        return not offer_counts

    def _get_max_group_size(self, task: Task, devices: int) -> int:
        """Return the size above which a group of a task with `devices` participants is split.

        A run over groups loses a whole group with each device that drops out, so it uses smaller
        ones. It does not if each group adds noise or must hide subsets of its members, or if there
        would be more groups than a run can have.
        """
        prefers_large_groups = (
            not task.has_group_runs or task.epsilon is not None or task.has_submodels
        )
        if (
            prefers_large_groups
            or not self.max_cohort_size < devices <= MAX_DEVICES_IN_SMALL_GROUPS
        ):
            return self.max_cohort_size
        return min(2 * min_group_size(task.colluders, self.max_cohort_size), self.max_cohort_size)

    def _get_split_groups(self) -> list[_Group]:
        return [
            group
            for group in self._groups.values()
            if group.part.group != ROOT_GROUP and group.part.is_taking_part
        ]

    def _may_lag(self, known: int, current: int) -> bool:
        """Return True if a group that was computed from `known` partners may briefly stay in use
        although there are now `current`.

        A device dials every member of its group, so a group that should have split would make it
        evict its own connections.
        """
        return min(known, current) >= self.max_cohort_size and current <= MAX_LAGGING_GROWTH * known

    def _group(self, participation: Participation, part: SecureStatistics, now: Seconds) -> _Group:
        """Return this device's secure aggregation group for a task, recomputing it if the cached
        one is stale.
        """
        partners = self._view.partners(participation.task_id)
        cached = self._groups.get(participation.task_id)
        if cached is not None:
            is_current = cached.partners is partners and cached.count == len(partners)
            if is_current and now < cached.at + REFRESH_INTERVAL_S:
                return cached
            if (
                not is_current
                and now < cached.at + MIN_REFRESH_INTERVAL_S
                and self._may_lag(cached.count, len(partners))
            ):
                self.refresh_at = min(self.refresh_at, cached.at + MIN_REFRESH_INTERVAL_S)
                return cached
        before, part.group = part.group, ROOT_GROUP
        task = participation.task
        if task.may_have_groups or task.has_group_runs:
            responsive = [n.peer for n in partners if n.links or not is_unresponsive(n)]
            if task.wait_for_absent is not None:
                # Sleeping devices count too. Otherwise groups would merge every night, and each
                # merge starts their totals from zero.
                responsive = self._view.list_participants(participation.task_id)
            min_size = min_group_size(task.colluders, self.max_cohort_size)
            part.group = assign_group(
                self._me, responsive, self._get_max_group_size(task, len(responsive) + 1), min_size
            )
        if before == ROOT_GROUP != part.group and task.may_have_groups:
            # Aggregates were not announced while there was only one group.
            part.news += part.group_totals.epochs
        near = [n for n in partners if is_in_group(part.group, n.peer)]
        self._groups[participation.task_id] = assignment = _Group(
            part, partners, len(partners), now, near, frozenset(n.peer for n in near)
        )
        return assignment

"""Dissemination of group aggregates by announcement and fetch (SPEC 5.10).

Each aggregate is announced to all neighbours, and those that lack it fetch it. Every device thus
receives all aggregates over existing connections and builds the same model.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from random import Random
from typing import Final

from protocol.exchange import Epoch
from protocol.membership.identity import PeerId
from protocol.messages import Total
from protocol.secagg.groups import GROUPS, is_in_group

from ...events import Action, LinkId, Seconds, TaskId
from ...overlay.connection_table import Link, Links
from ...overlay.dissemination import FANOUT
from ...tasks.owner_decision import OwnerDecision
from ...tasks.participation import Participation
from ..statistics import SecureStatistics

Fetch = Callable[[Participation, str, Link, Seconds, str], list[Action]]
"""Callback that requests a group's aggregate from a neighbour, unless a request is already
pending.
"""


MAX_OFFERS: Final = 512
"""Maximum announcements stored per neighbour. All 65,536 groups would exhaust memory; a thousand
devices form about a hundred.
"""

BATCH_DELAY_S: Final = 0.1
"""Seconds for which announcements are batched, since groups finish at about the same time."""

SECOND_WAVE_DELAY_S: Final = 1.0
"""Seconds before announcing to the remaining neighbours. By then most have announced the aggregate
themselves.
"""


class GroupSync:
    """Spreads each group's sum to all peers when a task's secure aggregation is split into several
    groups of devices.
    """

    def __init__(
        self, tasks: dict[TaskId, Participation], links: Links, random: Random, fetch: Fetch
    ) -> None:
        self._tasks, self._links, self._random, self._fetch = tasks, links, random, fetch
        self._offers: dict[LinkId, dict[tuple[TaskId, str], Epoch]] = {}
        """Epoch of the aggregate that each neighbour has announced for each task and group."""
        self._news: set[tuple[TaskId, str]] = set()
        """Groups with a new aggregate that has not been announced yet."""
        self._news_at = math.inf
        self._announced: dict[tuple[TaskId, str], set[LinkId]] = {}
        """Links that received the first wave of each announcement. The rest receive it later,
        unless they announce it first.
        """
        self._others_at = math.inf

    def on_hello(self, link: Link) -> list[Action]:
        """Tell a newly connected neighbour which secure aggregation groups' sums it can download
        from this device.
        """
        groups = []
        for task, part in self._list_secure_parts():
            if part.has_groups:
                groups += [(task, group) for group in part.group_totals.epochs]
        return self._announce(groups, link)

    def link_lost(self, link: LinkId) -> None:
        self._offers.pop(link, None)

    def receive_announcement(self, link: Link, total: Total, now: Seconds) -> list[Action]:
        """Record a neighbour's announcement that it holds a group's aggregate, and fetch that
        aggregate if it is needed.
        """
        participation = self._tasks.get(TaskId(total.task))
        epoch = Epoch(total.number, PeerId(total.starter))
        if (
            participation is None
            or not participation.is_plausible_epoch(epoch, now)
            or not is_in_group(total.group, epoch.starter)
        ):
            return []
        offers, key = self._offers.setdefault(link.id, {}), (participation.task_id, total.group)
        if key in offers or len(offers) < MAX_OFFERS:
            offers[key] = epoch
        if self._has(*key, epoch):
            return []
        if participation.decision == OwnerDecision.LEFT:
            forgotten = participation.fetches.on_total_announced(total.group, epoch)
        else:
            forgotten = []
        return [*forgotten, *self._request_total(participation, total.group, now)]

    def advance(self, participation: Participation, now: Seconds) -> None:
        """Queue announcements that tell neighbours which new secure aggregation results they can
        download from this device.
        """
        part = participation.statistics
        if isinstance(part, SecureStatistics) and part.news:
            self._news |= {(participation.task_id, group) for group in part.news}
            self._news_at, part.news = min(self._news_at, now + BATCH_DELAY_S), []

    def tick(self, now: Seconds) -> list[Action]:
        """Announce newly available sums of secure aggregation groups, first to a random subset of
        neighbours and later to the rest.
        """
        if now < self.next_deadline():
            return []
        links, actions = self._links.get_established(), []
        if now >= self._others_at:
            announced, self._announced, self._others_at = self._announced, {}, math.inf
            for link in links:
                untold = [key for key, recipients in announced.items() if link.id not in recipients]
                actions += self._announce(untold, link)
        if now >= self._news_at:
            news, self._news, self._news_at = sorted(self._news), set(), math.inf
            if len(links) > FANOUT:
                links = self._random.sample(links, FANOUT)
                self._announced |= {key: {link.id for link in links} for key in news}
                self._others_at = min(self._others_at, now + SECOND_WAVE_DELAY_S)
            actions += [action for link in links for action in self._announce(news, link)]
        return actions

    def next_deadline(self) -> float:
        return min(self._news_at, self._others_at)

    def retry_requests(self, now: Seconds) -> list[Action]:
        """Request every aggregation group's sum that a neighbour has announced and this device
        still lacks.
        """
        offered = sorted(
            {
                key
                for offers in self._offers.values()
                for key, epoch in offers.items()
                if not self._has(*key, epoch)
            }
        )
        return [
            action
            for task, group in offered
            for action in self._request_total(self._tasks[task], group, now)
        ]

    def _has(self, task: TaskId, group: str, epoch: Epoch) -> bool:
        part = self._tasks[task].statistics
        known = part.group_totals.epochs.get(group) if isinstance(part, SecureStatistics) else None
        return known is not None and known >= epoch

    def _request_total(
        self, participation: Participation, group: str, now: Seconds
    ) -> list[Action]:
        """Fetch a group's newest aggregate from a random neighbour that has it, if this device
        needs it.
        """
        known = {
            link: epoch
            for link, offers in self._offers.items()
            if (epoch := offers.get((participation.task_id, group))) is not None
        }
        newest, part = max(known.values(), default=None), participation.statistics
        if (
            newest is None
            or not isinstance(part, SecureStatistics)
            or participation.decision != OwnerDecision.ACCEPTED
        ):
            return []
        if not part.group_totals.wants(group, newest):
            return []
        link = self._links.get(
            self._random.choice([link for link, epoch in known.items() if epoch == newest])
        )
        return self._fetch(participation, part.name, link, now, group) if link is not None else []

    def _announce(self, groups: list[tuple[TaskId, str]], link: Link) -> list[Action]:
        """Tell a neighbour that the sums of the given aggregation groups are available, skipping
        those that it already has.
        """
        if not link.supports(GROUPS) or self._links.is_guest(link):
            return []
        parts, known = dict(self._list_secure_parts()), self._offers.get(link.id, {})
        actions: list[Action] = []
        for task, group in groups:
            epoch = parts[task].group_totals.epochs.get(group)
            if epoch is not None and ((task, group) not in known or known[task, group] < epoch):
                total = Total(task=task, group=group, number=epoch.number, starter=epoch.starter)
                actions.append(self._links.send_message(link, total))
        return actions

    def _list_secure_parts(self) -> list[tuple[TaskId, SecureStatistics]]:
        return [
            (task, p.statistics)
            for task, p in self._tasks.items()
            if isinstance(p.statistics, SecureStatistics)
        ]

"""The protocol extension that runs multi-step algorithms over several aggregation groups
(SPEC 5.11).

A cohort is fully connected, which limits it to 32 devices. A larger task forms one cohort per
group, each under the release rule of its own, and adds the groups' totals at every step. An
algorithm sees only the total of all groups, as if they were one cohort.

This module floods the calls and outcomes, and routes the other messages to each task's
`RunSchedule`.
"""

from __future__ import annotations

import math
from collections.abc import Collection
from typing import Final

from protocol.exchange import Epoch
from protocol.membership.identity import PeerId
from protocol.messages import Message
from protocol.secagg.group_run_messages import (
    GROUP_RUNS,
    GroupReport,
    GroupTotal,
    RunCall,
    RunOutcome,
    RunStep,
)
from protocol.wire import decode

from ...events import Action, LinkId, Persist, Seconds, TaskId
from ...notifications import GroupsFinished
from ...overlay.connection_table import Link
from ...persisted_records import Saved, StoreValue
from ...protocol_extension import Extension, NodeContext
from .group_run_schedule import RunSchedule
from .group_run_sessions import GroupSessions
from .group_run_transport import RunTransport

NAMESPACE: Final = "run-outcomes"
"""Store namespace of each task's latest outcome. The key is the task id in hexadecimal."""

FLOOD_DELAY_S: Final = 0.05
"""Seconds for which an announcement is held before it is forwarded. Neighbours that send it
meanwhile are skipped.
"""

Rank = tuple[Epoch, int]


class GroupRuns(Extension):
    """The extension through which the groups of a large task train one model."""

    name = GROUP_RUNS
    messages = (RunCall, RunOutcome, GroupReport, GroupTotal, RunStep)

    def __init__(self, context: NodeContext, saved: Saved, sessions: GroupSessions) -> None:
        super().__init__(context, saved)
        self._sessions = sessions
        self._stored = dict(saved.values.get(NAMESPACE, {}))
        self._transport = RunTransport(self)
        self._schedules: dict[TaskId, RunSchedule] = {}
        self._known: dict[LinkId, dict[tuple[TaskId, int], Rank]] = {}
        """The latest announcement of each task and message type that each neighbour is known to
        have.
        """
        self._flood_at = math.inf
        self._needed: set[PeerId] = set()
        self._now = Seconds(0.0)
        self._is_dirty = False
        """True if a schedule has changed in a way that the task must see without waiting for
        another event.
        """

    def get_schedule(self, task: TaskId) -> RunSchedule | None:
        """Return the state of a task's runs, or None if the task is unknown or never has any."""
        if task not in self._schedules:
            participation = self.context.table.supported.get(task)
            if participation is None or not participation.task.has_group_runs:
                return None
            stored = self._stored.pop(task.hex(), None)
            outcome = decode(RunOutcome, stored) if stored else None
            self._schedules[task] = RunSchedule(
                self.context, self._sessions, self._transport, participation, outcome
            )
        return self._schedules[task]

    # Handlers

    def on_link_up(self, link: Link, now: Seconds) -> list[Action]:
        self._transport.on_links_changed()
        if any(
            schedule.is_open or schedule.outcome is not None
            for schedule in self._schedules.values()
        ):
            self._schedule_flood(now)
        return []

    def on_link_down(self, link: Link, now: Seconds) -> list[Action]:
        self._transport.on_links_changed()
        self._known.pop(link.id, None)
        return []

    def on_message(self, link: Link, message: Message, now: Seconds) -> list[Action]:
        assert isinstance(message, RunCall | RunOutcome | GroupReport | GroupTotal | RunStep)
        assert link.peer is not None
        schedule = self.get_schedule(TaskId(message.task))
        if isinstance(message, RunCall | RunOutcome):
            if schedule is not None:
                return self._receive_announcement(link, schedule, message, now)
            return []
        is_expected = schedule is not None and (
            isinstance(message, GroupReport) or schedule.expects(link.peer, message)
        )
        self._transport.receive(link, message, is_expected=is_expected)
        return []

    def on_chunk(self, link: Link, xid: bytes, data: bytes, now: Seconds) -> list[Action]:
        self._transport.receive_chunk(link, xid, data)
        return []

    def advance(self, now: Seconds) -> list[Action]:
        self._now = now
        self._is_dirty = False
        if not self._schedules:
            self._transport.arrivals.clear()
            return []
        actions = self._advance_schedules(now)
        while self._transport.arrivals:
            arrival = self._transport.arrivals.pop(0)
            schedule = self._schedules.get(TaskId(arrival.message.task))
            if schedule is not None:
                schedule.participation.bytes_received += len(arrival.payload) * (
                    arrival.sender != self.context.me
                )
                actions += schedule.receive(arrival, now)
                actions += self._advance_schedules(now)
        self._needed = {
            peer for schedule in self._schedules.values() for peer in schedule.list_needed_peers()
        }
        self._is_dirty |= bool(actions)
        self._transport.expire(now)
        return actions + self._transport.flush(now) + self._flood(now)

    def next_deadline(self) -> float | None:
        if self._is_dirty:
            return self._now
        deadlines = [schedule.next_deadline(self._now) for schedule in self._schedules.values()]
        return min([self._flood_at, *deadlines])

    @property
    def wanted(self) -> Collection[PeerId]:
        return [peer for peer in self._needed if not self.context.view.is_linked(peer)]

    @property
    def pinned(self) -> Collection[PeerId]:
        return self._needed

    def _advance_schedules(self, now: Seconds) -> list[Action]:
        actions: list[Action] = []
        for schedule in self._schedules.values():
            phase = schedule.phase
            actions += schedule.advance(now)
            self._is_dirty |= schedule.phase != phase
            while schedule.news:
                announcement = schedule.news.pop(0)
                self._flood_at = now
                if isinstance(announcement, RunOutcome):
                    actions += self._adopt_outcome(schedule, announcement)
        return actions

    # Flooding

    def _receive_announcement(
        self, link: Link, schedule: RunSchedule, message: RunCall | RunOutcome, now: Seconds
    ) -> list[Action]:
        rank = _get_rank(message)
        if not schedule.participation.is_plausible_epoch(rank[0], now):
            return []
        self._note_known(link.id, message)
        self._schedule_flood(now)
        if isinstance(message, RunOutcome):
            return self._adopt_outcome(schedule, message)
        schedule.adopt_call(message, now)
        return []

    def _adopt_outcome(self, schedule: RunSchedule, outcome: RunOutcome) -> list[Action]:
        if not schedule.adopt_outcome(outcome):
            return []
        record = StoreValue(NAMESPACE, outcome.task.hex(), outcome.encode())
        name = schedule.participation.task.name
        return [
            Persist((record,)),
            GroupsFinished(name, outcome.number, len(schedule.contributors)),
        ]

    def _schedule_flood(self, now: Seconds) -> None:
        # A random delay lets one of two neighbours go first, so that an announcement crosses most
        # connections only once.
        if self._flood_at == math.inf:
            self._flood_at = now + FLOOD_DELAY_S * self.context.random.random()

    def _flood(self, now: Seconds) -> list[Action]:
        """Send each task's latest announcements to the neighbours that are not known to have
        them.
        """
        if now < self._flood_at:
            return []
        self._flood_at = math.inf
        actions: list[Action] = []
        for schedule in self._schedules.values():
            # The outcome goes first, so that a group knows whether it is in the model when the run
            # ends.
            announcements: list[RunCall | RunOutcome] = []
            if schedule.outcome is not None:
                announcements.append(schedule.outcome)
            if schedule.call is not None and schedule.call.phase == schedule.phase:
                announcements.append(schedule.call)
            for link in self.links.values():
                if link.id in self.context.links:
                    actions += [
                        self.send(link, message)
                        for message in announcements
                        if self._note_known(link.id, message)
                    ]
        return actions

    def _note_known(self, link: LinkId, message: RunCall | RunOutcome) -> bool:
        """Record that a neighbour has an announcement. Return False if it was already known to have
        that or a later one.
        """
        known = self._known.setdefault(link, {})
        key = (TaskId(message.task), message.TYPE)
        rank = _get_rank(message)
        if key in known and known[key] >= rank:
            return False
        known[key] = rank
        return True


def _get_rank(message: RunCall | RunOutcome) -> Rank:
    return message.rank if isinstance(message, RunCall) else (message.epoch, 0)

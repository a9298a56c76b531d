"""The owner's terms on recipients and intervals, applied to whole secure aggregation sessions.

A masked input is useful only if every member of the cohort receives it, and a task with noise pays
for it before it is sent. These terms therefore decide whether a session may begin. While they
forbid that, the device counts as away (SPEC 20). A session that has begun finishes.

Nothing leaves after the end of the sharing hours or of the grant, so a task with noise begins no
session just before it.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import TYPE_CHECKING, Final

import msgspec

from protocol.membership.identity import PeerId
from protocol.release_rule.statements import Status

from ...consent.grants import DenialReason
from ..events import Seconds, TaskId
from ..persisted_records import Saved, StoreValue
from ..protocol_extension import NodeContext
from ..tasks.participation import Participation
from .differential_privacy import lacks_finished_model

if TYPE_CHECKING:
    from ..release_rule.ledger_state import LedgerState

NAMESPACE: Final = "sending-times"

LINGER_S: Final = 10.0
"""Seconds for which a device stays after its session, because slower members may still fetch its
last input. It is shorter than the time after which they would report the device as stalled.
"""


class SessionTerms:
    """Decides when the grants of secure tasks allow a session, and remembers when each one sent.

    Times are kept by a task's first revision, so that an author cannot shorten an interval by
    revising the task.
    """

    def __init__(self, context: NodeContext, ledger: LedgerState, saved: Saved) -> None:
        self._context = context
        self._gate = context.gate
        self._ledger = ledger
        self._stored = {
            key: msgspec.msgpack.decode(value, type=float)
            for key, value in saved.values.get(NAMESPACE, {}).items()
        }
        self._sent_at = dict(self._stored)
        self._present_until: dict[TaskId, float] = {}

    def find_denial(self, participation: Participation, now: Seconds) -> DenialReason | None:
        """Return the reason why a session with all of a task's devices may not begin, or None."""
        grant = self._gate.grant(participation)
        if grant is None:
            return None
        # Listing the cohort is slow in a large task, and only a list of recipients needs it.
        cohort = self.list_cohort(participation.task_id) if grant.only else ()
        return self._check(participation, cohort, now)

    def find_absence(
        self, participation: Participation, now: Seconds, *, is_in_session: bool
    ) -> DenialReason | None:
        """Return the reason why the device counts as away from a task, or None."""
        if is_in_session:
            self._present_until[participation.task_id] = now + LINGER_S
        if now < self._present_until.get(participation.task_id, now):
            return None
        return self.find_denial(participation, now)

    def list_cohort(self, task: TaskId) -> set[PeerId]:
        """Return the other devices that a session of a task may include.

        Those that are away count too. Two owners who exclude each other would otherwise leave and
        return in turn for ever.
        """
        cohort = {partner.peer for partner in self._context.view.partners(task, with_lost=True)}
        _, contributors = self._ledger.get_latest(task)
        for peer, offer in self._ledger.offers.get(task, {}).items():
            can_subtract = offer.attendance is not None and offer.attendance.can_subtract
            if offer.status != Status.LEFT or (can_subtract and peer in contributors):
                cohort.add(peer)
        cohort.discard(self._context.me)
        return {peer for peer in cohort if not self._context.membership.is_barred(peer)}

    def begin(
        self, participation: Participation, members: Collection[PeerId], now: Seconds
    ) -> list[StoreValue] | DenialReason:
        """Admit a session at the egress gate, and return the records to persist before it sends
        anything. Return the reason instead if the terms forbid the session.
        """
        others = set(members) - {self._context.me}
        denial = self._check(participation, others, now)
        if denial is not None:
            return denial
        self._gate.admit_session(participation.task_id, others)
        self._present_until[participation.task_id] = now + LINGER_S
        return self._store(participation, now)

    def record_sending(self, participation: Participation, now: Seconds) -> None:
        """Note that a masked input of a task leaves."""
        self._sent_at[self._get_key(participation)] = now

    def take_writes(self, participation: Participation, now: Seconds) -> list[StoreValue]:
        """Return the records that bring a task's stored time up to date between its sessions."""
        # A clock that is not set yet must not erase a later time.
        sent_at = self._sent_at.get(self._get_key(participation), 0.0)
        return self._store(participation, max(sent_at, self._get_last(participation, now)))

    def _check(
        self, participation: Participation, others: Collection[PeerId], now: Seconds
    ) -> DenialReason | None:
        grant = self._gate.grant(participation)
        if grant is None:
            return None  # The gate decides on the last input of a device that has left.
        if grant.only is not None and not set(others) <= set(grant.only):
            return DenialReason.OTHER_PEERS
        if grant.every_s and now - self._get_last(participation, now) < grant.every_s:
            return DenialReason.TOO_SOON
        if participation.task.epsilon is not None and lacks_finished_model(participation):
            return self._gate.find_task_denial(participation, now, begins_noisy_session=True)
        return None

    def _get_last(self, participation: Participation, now: Seconds) -> float:
        """Return the time from which a task's interval counts."""
        last = self._sent_at.get(self._get_key(participation))
        if last is None or last > now:
            last = self._gate.started_at
        # A backup does not know what was sent after it was made.
        return max(last, self._context.membership.restored_at or last)

    def _store(self, participation: Participation, at: float) -> list[StoreValue]:
        """Store a time if the grant has an interval. Otherwise delete it, because later sessions
        would outdate it.
        """
        key = self._get_key(participation)
        grant = self._gate.grant(participation)
        if grant is None:
            return []
        if not grant.every_s:
            return [] if self._stored.pop(key, None) is None else [StoreValue(NAMESPACE, key, None)]
        if self._stored.get(key) == at:
            return []
        self._stored[key] = at
        return [StoreValue(NAMESPACE, key, msgspec.msgpack.encode(float(at)))]

    def _get_key(self, participation: Participation) -> str:
        task = participation.task_id
        return [task, *self._context.table.lineage.list_former(task)][-1].hex()

"""The check that an unattended fleet's models keep up with its logs, or say truthfully why they do
not.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, Final

from peer.core.events import TaskId
from peer.learning.secagg.row_fingerprints import fingerprint_rows
from protocol.release_rule.plans import Cause

from .logger_fleet import Logger, LoggerFleet
from .secagg_test_network import DAY_S, MIN_ROWS, QUORUM

TOLERANCE_S: Final = 1800.0
"""Seconds that a delay may exceed its documented wait. This covers the grace period for offline
devices and the sessions themselves.
"""

Rows = set[float]
"""The fingerprints of a device's rows."""


class DelayChecker:
    """Compares every running device's models with the logs of the devices that it can reach.

    The documented waits are these. An update needs `QUORUM` devices that can reach each other.
    Under `per-site`, a device's new rows wait until there are `MIN_ROWS` of them. Trees wait
    `wait_s` for absent contributors, and an exact model waits as long only if the latest total is
    on absent devices. Under `batched`, rows can wait longer, and the status must then give the true
    cause. Under both policies, the rows that a device has when it is restored count as released,
    and enter with its next new ones.
    """

    def __init__(self, fleet: LoggerFleet, policy: str, wait_s: float) -> None:
        self._fleet = fleet
        self._policy = policy
        self._wait_s = wait_s
        self._lacking_since: dict[tuple[TaskId, int, int], dict[float, float]] = {}
        """The time from which a task's model on one device has lacked each row of another,
        reachable device.
        """
        self._restored_rows: dict[Logger, Rows] = {}
        """The rows that each device had when it was restored from a backup. It cannot tell which of
        them it has released.
        """
        self.longest_s = 0.0
        """The longest delay so far."""
        self.explained = 0
        """The number of times that a delay beyond the documented wait was found to be shown with
        its true cause.
        """

    @property
    def has_delays(self) -> bool:
        """True if some model lacked rows of a reachable device at the last check."""
        return bool(self._lacking_since)

    def check(self) -> Iterator[str]:
        """Update the delays, and yield a message for each one that is too long. Call this when no
        session is under way.
        """
        fleet = self._fleet
        now = fleet.queue.now
        logs = {
            logger: set(fingerprint_rows(logger.rows).tolist())
            for logger in fleet.loggers
            if logger.has_usable_log
        }
        if self._policy != "immediate":
            self._restored_rows |= {
                logger: logs.get(logger, set()) for logger in fleet.just_restored
            }
        fleet.just_restored.clear()
        earlier = self._lacking_since
        self._lacking_since = {}
        for task in fleet.tasks:
            for holder in fleet.loggers:
                if len(self._fleet.list_reachable(holder)) < QUORUM:
                    continue
                lacking = self._find_lacking(task, holder, logs)
                for owner, rows in lacking.items():
                    key = task, holder.number, owner.number
                    self._lacking_since[key] = {
                        row: earlier.get(key, {}).get(row, now) for row in rows
                    }
                    delay_s = now - min(self._lacking_since[key].values())
                    self.longest_s = max(self.longest_s, delay_s)
                    problem = self._judge(task, holder, owner, delay_s, lacking)
                    if problem is not None:
                        subject = f"{fleet.tasks[task].model} on {holder.config.name} has lacked {len(rows)} rows of {owner.config.name}"
                        yield f"On day {now / DAY_S:.0f}, {subject} for {delay_s / DAY_S:.1f} days, {problem}."

    def _find_lacking(
        self, task: TaskId, holder: Logger, logs: Mapping[Logger, Rows]
    ) -> dict[Logger, Rows]:
        """Return the rows of each reachable device that are due in the holder's model but not in
        it.
        """
        result = holder.disk.results.get((task, "statistics"))
        session = None if result is None else self._fleet.exposure.find_session(task, result.epoch)
        inputs = {} if session is None else session.inputs
        min_rows = MIN_ROWS if self._policy == "per-site" else 1
        lacking = {}
        for owner in self._fleet.list_reachable(holder):
            rows = logs.get(owner, set()).difference(
                inputs.get(owner.number, ()), self._restored_rows.get(owner, ())
            )
            if len(rows) >= min_rows:
                lacking[owner] = rows
        return lacking

    def _judge(
        self,
        task: TaskId,
        holder: Logger,
        owner: Logger,
        delay_s: float,
        lacking: Mapping[Logger, Rows],
    ) -> str | None:
        """Return what is wrong with a delay, or None if it is within the documented wait or is
        shown with its true cause.
        """
        if delay_s <= TOLERANCE_S:
            return None
        status = holder.get_status(task)
        blocked = status["blocked"]
        may_wait = not self._fleet.tasks[task].carries_totals or (
            blocked is not None and blocked["cause"] == Cause.ABSENT
        )
        if may_wait and delay_s <= self._wait_s + TOLERANCE_S:
            return None
        if self._policy != "batched":
            return f"which is longer than its documented wait; its status says: {status['why']}"
        own_status = owner.get_status(task)
        if (
            self._is_true_block(holder, blocked)
            or self._lacks_new_rows(holder, blocked)
            or self._is_waiting_for_rows(own_status, lacking)
        ):
            self.explained += 1
            return None
        return f"and no status gives the true cause; the holder says: {status['why']}; the owner says: {own_status['why']}"

    def _is_true_block(self, holder: Logger, blocked: Mapping[str, Any] | None) -> bool:
        """Return True if a status blames devices that are in fact out of reach."""
        if (
            blocked is None
            or blocked["cause"] not in (Cause.OFFLINE, Cause.ABSENT)
            or not blocked["devices"]
        ):
            return False
        reachable = {logger.config.name for logger in self._fleet.list_reachable(holder)}
        return reachable.isdisjoint(blocked["devices"])

    def _lacks_new_rows(self, holder: Logger, blocked: Mapping[str, Any] | None) -> bool:
        """Return True if a status asks for new rows, and too few reachable devices do in fact have
        a batch that no task has released.
        """
        if blocked is None or blocked["cause"] != "new-rows":
            return False
        sessions = self._fleet.exposure.sessions.values()
        n_fresh = 0
        for logger in self._fleet.list_reachable(holder):
            released = [session.inputs.get(logger.number, ()) for session in sessions]
            rows = set(fingerprint_rows(logger.rows).tolist())
            unreleased = rows.difference(*released, self._restored_rows.get(logger, ()))
            if logger.has_usable_log and len(unreleased) >= MIN_ROWS:
                n_fresh += 1
        return n_fresh < QUORUM

    def _is_waiting_for_rows(
        self, status: Mapping[str, Any], lacking: Mapping[Logger, Rows]
    ) -> bool:
        """Return True if a device says that its rows wait for more, and too few devices do in fact
        have a batch of new ones.
        """
        says_so = bool(status["snapshot"]["waiting_rows"] and status["why"])
        return says_so and sum(len(rows) >= MIN_ROWS for rows in lacking.values()) < QUORUM

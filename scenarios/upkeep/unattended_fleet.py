"""A long run of a fleet of loggers that nobody watches, with an exact model and boosted trees on
each log.

Upkeep events happen on random days, and nobody ever approves anything. The idle time between them
is skipped. Four invariants are checked:

    unasked   No owner is asked for an approval.
    timely    No model lacks a reachable device's rows for longer than its documented wait, unless
              the policy is `batched` and the
              status gives the true cause (`model_delays.py`).
    named     Every device names the reachable devices whose log is short or locked, and no others.
    hidden    No device can derive rows that the update policy protects.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable
from dataclasses import dataclass
from random import Random
from typing import Final

from protocol.cards.tasks import Settings
from protocol.secagg.attendance import DEFAULT_WAIT_FOR_ABSENT_S

from ..sim.inputs_and_results import Fault
from .backups import Backup
from .idle_time import run_skipping_idle
from .logger_fleet import Logger, LoggerFleet
from .model_delays import DelayChecker
from .row_isolation import count_isolated_rows
from .secagg_test_network import DAY_S, MIN_ROWS, QUORUM

INVARIANTS: Final = ("unasked", "timely", "named", "hidden")

SETTLE_S: Final = 300.0
"""Seconds in which every possible update completes, and after which a failed dial has been
repeated.
"""

RECHECK_S: Final = 3600.0
"""Seconds after the end of a documented wait at which the delays are checked again. This is the
resolution of that check.
"""

TREES: Final = Settings(size=1, depth=1, bins=4)
"""The smallest boosted model. Its size affects only the number of sums in a session."""

WINDOW_ROWS: Final = 8 * MIN_ROWS
"""The length of a rolling log."""

MAX_OUTAGE_DAYS: Final = 8
"""The longest sleep, lock or partition. Some end within the default wait for absent devices, and
some outlast it.
"""

BACKUP_AGE_DAYS: Final = 12
REPLACEMENT_DAYS: Final = 10
"""The age of a backup when it is restored, and the time for which a failed device stays a member
before it is replaced.
"""


@dataclass(frozen=True, slots=True)
class UpkeepPlan:
    """The length of a run, and the number of events of each kind in it. `scenarios.settings.Upkeep`
    describes the fields.
    """

    devices: int
    days: int
    policy: str
    appends_every_days: int
    sleeps: int
    rotations: int
    locks: int
    windows: int
    partitions: int
    restores: int
    replacements: int
    wait_s: int = DEFAULT_WAIT_FOR_ABSENT_S


class UnattendedFleet:
    """One run of an `UpkeepPlan`. An exception in a device's core, or a wrong total, raises
    RuntimeError.
    """

    def __init__(self, plan: UpkeepPlan, seed: int) -> None:
        self._plan = plan
        self._random = Random(f"upkeep/{seed}")
        self._agenda: defaultdict[int, list[Callable[[], None]]] = defaultdict(list)
        self._day = 0
        self._is_partitioned = False
        self._reserved: set[Logger] = set()
        """The devices that must stay in service, because a restore is due."""
        self.fleet = LoggerFleet(plan.devices, plan.replacements, seed)
        self.delays = DelayChecker(self.fleet, plan.policy, plan.wait_s)
        self.faults: list[Fault] = []
        """The events that have happened."""
        self.violations: dict[str, str] = {}
        """The first violation of each invariant."""

        loggers = self.fleet.loggers
        for logger in loggers[len(loggers) - plan.windows :]:
            logger.window = WINDOW_ROWS
        self.exact_task = self.fleet.create_task(loggers, plan.policy, wait_for_absent=plan.wait_s)
        self.fleet.create_task(
            loggers,
            plan.policy,
            wait_for_absent=plan.wait_s,
            model="boosted-regressor",
            settings=TREES,
        )
        self._schedule_events()

    def run(self, on_check: Callable[[], None] = lambda: None) -> None:
        """Simulate all days, and call `on_check` after each check of the invariants."""
        run_skipping_idle(self.fleet, SETTLE_S)
        while self._agenda and min(self._agenda) <= self._plan.days:
            self._day = min(self._agenda)
            start = self._day * DAY_S
            self._skip_to(start)
            earlier_events = len(self.faults)
            for event in self._agenda.pop(self._day):
                event()
            # An event matters only if an update is due while it lasts, so readings arrive with
            # each.
            if self._day % self._plan.appends_every_days == 0 or len(self.faults) > earlier_events:
                self._append_readings()
            self._settle_and_check()
            on_check()

            # Nothing changes until the next day on the agenda, except that waits end. A delay is
            # judged just after each of them.
            next_start = min(self._agenda, default=self._plan.days) * DAY_S
            for wait_s in sorted({0, self._plan.wait_s}):
                at = start + wait_s + RECHECK_S
                if self.delays.has_delays and at < next_start:
                    self._skip_to(at)
                    self._settle_and_check()
                    on_check()
        self._check_privacy()

    def _skip_to(self, at: float) -> None:
        run_skipping_idle(self.fleet, at - self.fleet.queue.now)

    def count_events(self) -> Counter[str]:
        """Return the number of events of each kind that have happened."""
        return Counter(fault.kind for fault in self.faults)

    # Events

    def _schedule_events(self) -> None:
        plan = self._plan
        counts = {
            self._sleep: plan.sleeps,
            self._rotate: plan.rotations,
            self._lock: plan.locks,
            self._partition: plan.partitions,
            self._back_up: plan.restores,
            self._fail: plan.replacements,
        }
        # The last third of a short run, or the last month of a long one, is left for the events
        # that had to be postponed.
        last_day = max(plan.days - 30, 2 * plan.days // 3, 1)
        for event, count in counts.items():
            for _ in range(count):
                self._agenda[self._random.randint(1, last_day)].append(event)
        for day in (*range(plan.appends_every_days, plan.days, plan.appends_every_days), plan.days):
            self._agenda.setdefault(day, [])

    def _schedule(self, days: int, event: Callable[[], None]) -> None:
        self._agenda[self._day + days].append(event)

    def _record(self, kind: str, loggers: list[Logger], days: int = 0) -> None:
        now = self.fleet.queue.now
        until = now + days * DAY_S
        self.faults.append(Fault(now, kind, tuple(logger.number for logger in loggers), until))

    def _choose(self, event: Callable[[], None], candidates: list[Logger]) -> Logger | None:
        """Choose the device to which an event happens. If there is none, postpone the event by a
        day and return None.
        """
        if not candidates:
            self._schedule(1, event)
            return None
        return self._random.choice(candidates)

    def _list_healthy(self) -> list[Logger]:
        return [logger for logger in self.fleet.loggers if logger.is_up and logger.has_usable_log]

    def _append_readings(self) -> None:
        """Let every running device append a few readings. About half of the batches are too small
        to be released on their own.
        """
        for logger in self.fleet.loggers:
            if logger.is_up:
                self.fleet.append(logger, self._random.randint(1, 2 * MIN_ROWS))

    def _sleep(self) -> None:
        logger = self._choose(
            self._sleep, [logger for logger in self.fleet.loggers if logger.is_up]
        )
        if logger is None:
            return
        days = self._random.randint(1, MAX_OUTAGE_DAYS)
        self._record("sleep", [logger], days)
        logger.power_off(is_silent=False)
        self._schedule(days, lambda: self.fleet.wake(logger))

    def _rotate(self) -> None:
        logger = self._choose(self._rotate, self._list_healthy())
        if logger is not None:
            self._record("rotation", [logger])
            self.fleet.rotate(logger)

    def _lock(self) -> None:
        logger = self._choose(self._lock, self._list_healthy())
        if logger is None:
            return
        days = self._random.randint(1, MAX_OUTAGE_DAYS)
        self._record("lock", [logger], days)
        self.fleet.set_locked(logger, is_locked=True)
        self._schedule(days, lambda: self.fleet.set_locked(logger, is_locked=False))

    def _partition(self) -> None:
        if self._is_partitioned:
            self._schedule(1, self._partition)
            return
        side = self._random.sample(self.fleet.loggers, len(self.fleet.loggers) // 2)
        days = self._random.randint(1, MAX_OUTAGE_DAYS)
        self._record("partition", side, days)
        self._is_partitioned = True
        self.fleet.partition(side)
        self._schedule(days, self._heal)

    def _heal(self) -> None:
        self._is_partitioned = False
        self.fleet.heal()

    def _back_up(self) -> None:
        logger = self._choose(
            self._back_up,
            [logger for logger in self._list_healthy() if logger not in self._reserved],
        )
        if logger is not None:
            backup = Backup(logger)
            self._reserved.add(logger)
            self._schedule(BACKUP_AGE_DAYS, lambda: self._restore(logger, backup))

    def _restore(self, logger: Logger, backup: Backup) -> None:
        if logger not in self._list_healthy():
            self._schedule(1, lambda: self._restore(logger, backup))
            return
        self._record("restore", [logger])
        self._reserved.remove(logger)
        self.fleet.restore(logger, backup)

    def _fail(self) -> None:
        """Let a device fail. The founder is spared, because only it can revoke and invite."""
        founder = self.fleet.loggers[0]
        candidates = [
            logger
            for logger in self._list_healthy()
            if logger is not founder and logger not in self._reserved
        ]
        logger = self._choose(self._fail, candidates if len(self.fleet.loggers) > QUORUM else [])
        if logger is not None:
            self._record("failure", [logger], REPLACEMENT_DAYS)
            self.fleet.retire(logger)
            self._schedule(REPLACEMENT_DAYS, lambda: self._replace(logger))

    def _replace(self, failed: Logger) -> None:
        if self._is_partitioned or not self.fleet.loggers[0].is_up:
            self._schedule(1, lambda: self._replace(failed))
            return
        self.fleet.replace(failed)
        self._record("replacement", [failed, self.fleet.loggers[-1]])

    # Invariants

    def _settle_and_check(self) -> None:
        fleet = self.fleet
        run_skipping_idle(fleet, SETTLE_S)
        # Timers that a skip passes over fire at its end. Among them are the dials that reconnect a
        # healed partition.
        run_skipping_idle(fleet, SETTLE_S)
        for at, number, kind, facts in fleet.events:
            if kind == "approval.requested":
                name = fleet.devices[number].config.name
                self.violations.setdefault(
                    "unasked",
                    f"On day {at / DAY_S:.0f}, {name} asked its owner to approve a {facts['kind']}.",
                )
        fleet.events.clear()
        for message in self.delays.check():
            self.violations.setdefault("timely", message)
        for holder in fleet.loggers:
            if holder.is_up:
                self._check_names(holder)

    def _check_names(self, holder: Logger) -> None:
        reachable = self.fleet.list_reachable(holder)
        expected = {logger.config.name for logger in reachable if not logger.has_usable_log}
        named = {logger.config.name for logger in reachable}.intersection(
            holder.get_status(self.exact_task)["unreadable"]
        )
        if named != expected:
            message = f"On day {self._day}, {holder.config.name} names the logs of {sorted(named)} instead of {sorted(expected)}."
            self.violations.setdefault("named", message)

    def _check_privacy(self) -> None:
        exposure = self.fleet.exposure
        if self._plan.policy == "batched" and exposure.waiving:
            self.violations["hidden"] = (
                f"The devices {sorted(exposure.waiving)} gave up their protection without an approval."
            )
        leak = exposure.find_leak()
        if leak is not None:
            self.violations["hidden"] = f"By combining totals, {leak}."
        for number, totals in exposure.site_totals.items():
            count = count_isolated_rows(totals, set(), MIN_ROWS)
            if count:
                self.violations["hidden"] = f"{count} rows of device {number} can be isolated."

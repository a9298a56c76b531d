"""Simulated months under further conditions: clusters, groups, per-site updates, devices that come
and go, and unattended loggers.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from itertools import combinations, cycle
from random import Random
from typing import Any, ClassVar, Final

from peer.core import events as ev
from peer.core.events import TaskId
from protocol.cards.task_notices import NOTICES
from protocol.connection import DEAD_S
from scenarios.sim.network import Barrier
from scenarios.upkeep.backups import Backup
from scenarios.upkeep.row_isolation import count_isolated_rows
from scenarios.upkeep.secagg_test_network import DAY_S, MIN_ROWS, Device
from scenarios.upkeep.unattended_fleet import UnattendedFleet, UpkeepPlan
from tests.soak.simulated_month import (
    QUORUM,
    SETTLE_S,
    WAIT_FOR_ABSENT_S,
    InvariantViolation,
    Month,
)

CLUSTERS: Final = ("north", "south")

GROUPED_COHORT_SIZE: Final = 6
"""The limit on a cohort in `GroupedMonth`. It is the smallest size that can be split into two
quorums.
"""

Steps = dict[Callable[[Device], None], int]


class ClusteredMonth(Month):
    """A randomized month-long simulation of secure aggregation in which some tasks train a separate
    model per cluster of devices.
    """

    sizes = (6, 7, 7, 8)

    def __init__(self, seed: int) -> None:
        super().__init__(seed)

    def _draw_task_options(self) -> dict[str, Any]:
        devices = self._random.sample(self.world.devices, len(self.world.devices))
        declared = {"clusters": dict(zip(devices, cycle(CLUSTERS), strict=False))}
        options: list[dict[str, Any]] = [
            declared,
            declared,
            {"sums_subsets": True},
            {"sums_subsets": True},
            {},
        ]
        return self._random.choice(options)

    def _join(self, device: Device, task: TaskId, *, at_once: bool = False) -> None:
        if not self.world.tasks[task].has_submodels:
            device.feed(
                ev.ExtensionCommand(
                    NOTICES,
                    "declare",
                    {"task": task, "cluster": self._random.choice((*CLUSTERS, None))},
                )
            )
        super()._join(device, task, at_once=at_once)

    def _accept(self, device: Device) -> None:
        self._join(
            device, self._random.choice(list(self.world.tasks)), at_once=self._random.random() < 0.6
        )
        super()._accept(device)


class GroupedMonth(Month):
    """A month in a network that is larger than a cohort, so that each group runs its own sessions
    and its own check.

    A model is then a sum of several sessions. This variant therefore checks safety and planning,
    but not liveness.
    """

    sizes = (9, 10)

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self.world.limit_cohorts(GROUPED_COHORT_SIZE)

    def _create(self, author: Device) -> None:
        if self.world.tasks:
            super()._create(author)
        else:
            self._start_task(self.world.online, self._draw_policy(), self.world.online)

    def _recover(self) -> None:
        self._wake(None)
        for device in self.world.online:
            self.world.edit(device, add=2 * MIN_ROWS)
        self.world.run(SETTLE_S)
        for task in self.world.tasks:
            sizes = [device.get_status(task).get("peers") or 0 for device in self.world.online]
            self.counts["models over groups"] += max(sizes) > GROUPED_COHORT_SIZE


class CarryingMonth(Month):
    """A month in which most tasks carry totals, so that devices stay in the model while they sleep
    through updates.

    The network checks that every stored total equals the sum over the snapshots that it lists. In
    addition, no combination of the totals of a site under the per-site rule may isolate fewer than
    `MIN_ROWS` of its rows.
    """

    sizes: ClassVar[tuple[int, ...]] = (3, 4, 4, 4, 5, 5)

    def __init__(self, seed: int) -> None:
        super().__init__(seed)

    def _list_further_steps(self) -> Steps:
        return {self._update_without: 10}

    def _create(self, author: Device) -> None:
        if self.world.tasks or self._random.random() < 0.3:
            super()._create(author)
            return
        # Carrying needs an earlier total with more than a quorum of devices.
        self._start_task(self.world.online, self._draw_policy(), self.world.online)
        self.world.run(3.0)

    def _draw_task_options(self) -> dict[str, Any]:
        if self._random.random() < 0.2:
            return {}
        return {"wait_for_absent": WAIT_FOR_ABSENT_S}

    def _update_without(self, sleeper: Device) -> None:
        """Put a device to sleep, and give all others enough new rows for an update."""
        if len(self.world.online) <= QUORUM:
            self._wake(None)
            self.world.run(3.0)
        sleeper.power_off(is_silent=False)
        for device in self.world.online:
            self.world.edit(device, add=2 * MIN_ROWS)
        self.world.run(3.0)

    def _check_safety(self) -> None:
        super()._check_safety()
        exposure = self.world.exposure
        for number, totals in exposure.site_totals.items():
            count = count_isolated_rows(totals, exposure.list_approved_rows(number), MIN_ROWS)
            if count:
                raise InvariantViolation(f"safety: {count} rows of device {number} can be isolated")


class PerSiteMonth(CarryingMonth):
    """A month with per-site tasks, in some of which batched tasks share the network and owners
    answer waiver requests with per-site.

    If all tasks are per-site, no owner may be asked for anything but a correction of their own
    rows.
    """

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self._is_mixed = seed % 2 == 1

    def _draw_policy(self) -> str:
        if self._is_mixed and self._random.random() < 0.5:
            return "batched"
        return "per-site"

    def _join(self, device: Device, task: TaskId, *, at_once: bool = False) -> None:
        super()._join(device, task)

    def _give_approval(self, device: Device, task: TaskId) -> None:
        device.feed(ev.ExtensionCommand("ledger", "per-site", {"scope": device.resolve(task)}))

    def _check_safety(self) -> None:
        super()._check_safety()
        kinds = {
            facts["kind"]
            for _, _, event, facts in self.world.events
            if event == "approval.requested"
        }
        if not self._is_mixed and kinds - {"correction"}:
            raise InvariantViolation(f"liveness: per-site tasks asked for {sorted(kinds)}")


class PartitionedMonth(CarryingMonth):
    """A month with partitions that each keep a quorum, and with restored backups."""

    sizes = (4, 5, 6, 6)

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self._backups: dict[Device, Backup] = {}

    def _list_further_steps(self) -> Steps:
        steps = super()._list_further_steps()
        steps[self._restore] = 5
        if len(self.world.devices) >= 2 * QUORUM:
            steps[self._partition] = 4
        return steps

    def _start_task(
        self, members: list[Device], updates: str | None, expected: list[Device]
    ) -> None:
        if self._random.random() < 0.25:
            updates = "per-site"
        super()._start_task(members, updates, expected)

    def _pause(self) -> None:
        super()._pause()
        for device in self.world.online:
            assert device.node is not None
            has_history = any(dataset.releases for dataset in device.node.ledger.state.datasets.all)
            is_due = device not in self._backups or self._random.random() < 0.2
            if has_history and is_due:
                self._backups[device] = Backup(device)

    def _restore(self, _: Device) -> None:
        """Replace the home folder of a device by a backup. Its data file stays as it is."""
        candidates = [device for device in self.world.online if device in self._backups]
        if not candidates:
            return
        device = self._random.choice(candidates)
        self.log[-1] += f" (of {device.config.name})"
        device.power_off(is_silent=False)
        self.world.run(1.0)
        self._backups[device].restore()
        if self._random.random() < 0.5:
            self.world.edit(device, add=1)
        self.world.wake(device)
        self.counts["restored backups"] += 1

    def _partition(self, device: Device) -> None:
        world = self.world
        self._wake(None)
        side = frozenset(self._random.sample(range(len(world.devices)), QUORUM))
        barrier = Barrier(side, is_both=True)
        world.network.raise_barrier(barrier)
        world.run(DEAD_S + SETTLE_S)
        self._add_batch(device)
        world.run(3.0)
        self._approve(device)
        world.run(3.0)
        world.network.lift_barrier(barrier)
        for first, second in combinations(world.online, 2):
            first.feed(ev.Candidate(second.address))
        self._half_open_until = world.queue.now + DEAD_S
        self.counts["partitions"] += 1


class UpkeepMonth:
    """A month in which loggers sleep, rotate and lock their logs, are partitioned, restored and
    replaced, and nobody approves anything.

    `unattended_fleet.py` lists its invariants. The seed also selects the update policy.
    """

    def __init__(self, seed: int) -> None:
        random = Random(f"upkeep month/{seed}")
        plan = UpkeepPlan(
            devices=random.choice((4, 5, 6, 6)),
            days=30,
            policy=("immediate", "per-site", "batched")[seed % 3],
            appends_every_days=10,
            sleeps=random.randint(1, 3),
            rotations=random.randint(0, 2),
            locks=random.randint(0, 1),
            windows=random.randint(0, 2),
            partitions=random.randint(0, 1),
            restores=random.randint(0, 1),
            replacements=random.randint(0, 1),
        )
        self._run = UnattendedFleet(plan, seed)
        self.log = [str(plan)]
        self.counts: Counter[str] = Counter()

    def run(self) -> None:
        """Simulate the month, and raise InvariantViolation if an invariant does not hold."""
        try:
            self._run.run()
        finally:
            for fault in self._run.faults:
                end = (
                    ""
                    if not fault.until or fault.until == fault.at
                    else f" until day {fault.until / DAY_S:.0f}"
                )
                self.log.append(
                    f"day {fault.at / DAY_S:.0f}: {fault.kind} of {list(fault.peers)}{end}"
                )
        self.counts = self._run.count_events()
        if self._run.violations:
            raise InvariantViolation(
                " ".join(f"{name}: {message}" for name, message in self._run.violations.items())
            )

"""Randomized tests of secure aggregation over simulated months of data edits, membership changes and faults.

    safety      No device's data can be derived from the aggregates, unless its owner approved it or it was lost.
    liveness    Once faults stop, every task has an up-to-date model or correctly reports why it is blocked. The suggested remedy
                yields the model, provided that enough devices remain.

Run them with `python -m scenarios.sim.lifecycle_soak FIRST_SEED COUNT`. With `--clusters`, owners also declare and change clusters, and
some tasks find clusters themselves. `--per-site` uses that update policy, and `--partitions` splits the network.
"""

from __future__ import annotations

import argparse
import gc
from collections import Counter
from collections.abc import Callable
from itertools import combinations, cycle
from random import Random
from typing import Any, ClassVar, Final

from peer.core import events as ev
from peer.core.disclosure_ledger.exposure_text import CORRECTION_EXPOSURE
from peer.core.events import TaskId
from peer.learning.secagg.row_fingerprints import fingerprint_rows
from protocol.connection import DEAD_S
from protocol.secagg.differencing_protection import LOST_AFTER_S
from protocol.task_notices import NOTICES

from .inputs_and_results import Latency
from .network import Barrier
from .row_isolation import count_isolated_rows
from .secagg_test_network import DAY_S, INITIAL_ROWS, MIN_ROWS, Consortium, Device

QUORUM: Final = 3
STEPS: Final = 10
CLUSTERS: Final = ("north", "south")
UNBATCHED: Final = ("immediate", "per-site")
MAX_TASKS: Final = 3
MAX_ADVICE_ROUNDS: Final = 12
SETTLE_S: Final = 25.0

LEGACY_EVERY: Final = 5
"""One seed in this many runs a card of version 0.2.0, whose only way out of a block is new rows."""


class InvariantViolation(Exception):
    """Raised when a randomized simulation violates a privacy or liveness invariant."""


class Month:
    """One randomized test of secure aggregation, which simulates a month of data edits, new tasks, owner decisions and device failures."""

    sizes: ClassVar[tuple[int, ...]] = (3, 3, 4, 4, 4, 4, 4, 5, 5, 6)

    def __init__(self, seed: int) -> None:
        self._random = random = Random(f"month/{seed}")
        self.world = Consortium(random.choice(self.sizes), seed, Latency(random.choice((1.0, 30.0)), 0.5, 1.0))
        self.log: list[str] = []
        self.counts: Counter[str] = Counter()
        self._is_legacy = seed % LEGACY_EVERY == 0
        self._half_open_until = 0.0
        self._lost: set[Device] = set()
        self._consents: dict[str, set[int]] = {"waiver": set(), "correction": set(), "lost-device": set()}

    def run(self) -> None:
        """Simulate random events, then check that no private data leaked and that blocked tasks can recover.

        Raises InvariantViolation if not.
        """
        world, random = self.world, self._random
        steps: dict[Callable[[Device], None], int] = {self._add_batch: 2, self._accept: 4, self._leave: 3, self._sleep: 1, self._wake: 2}
        if not self._is_legacy:
            steps |= {self._create: 2, self._edit: 5, self._approve: 5, self._lose: 1, self._cut: 1, self._skip: 1, self._delete_copy: 1}
        steps |= self._list_further_steps()
        self._create(world.devices[0])
        for step in random.choices(list(steps), list(steps.values()), k=STEPS):
            self._pause()
            device = random.choice(world.online)
            self.log.append(f"{world.queue.now:.2f} s: {step.__name__[1:]} {device.config.name}")
            step(device)
        self._check_safety()
        self._recover_legacy() if self._is_legacy else self._recover()
        self._check_safety()
        exposure = world.exposure
        self.counts.update(sessions=len(exposure.sessions), waivers=len(exposure.waived), corrections=len(exposure.corrected))
        self.counts.update(
            lost=len(exposure.abandoned), interrupted=sum(len(s.inputs) < len(s.members) for s in exposure.sessions.values())
        )

    # Steps

    def _list_further_steps(self) -> dict[Callable[[Device], None], int]:
        return {}

    def _pause(self) -> None:
        """Advance the virtual clock by a random interval, sometimes after crashing one or two devices in the middle of a secure
        aggregation.
        """
        if self._random.random() < 0.15:
            self.world.run_until_contribution()
            for device in self._random.sample(self.world.online, self._random.randint(1, 2)):
                device.power_off(is_silent=False)
                self.world.wake(device, self._random.choice((0.0, 12.0)))
        self.world.run(self._random.choice((0.0, 0.3, 3.0, 3.0, 3.0, 17.0)))

    def _create(self, author: Device) -> None:
        if len(self.world.tasks) < MAX_TASKS:
            members = [author, *(device for device in self.world.online if device is not author and self._random.random() < 0.8)]
            updates = self._draw_policy()
            expected = self.world.online if self._random.random() < 0.2 else members
            self.world.create_task(members, updates, expected, **self._draw_task_options())
            self._consents["waiver"] |= {device.number for device in members if updates in UNBATCHED}

    def _draw_policy(self) -> str | None:
        if self._is_legacy:
            return None
        return "immediate" if self._random.random() < 0.15 else "batched"

    def _draw_task_options(self) -> dict[str, Any]:
        return {}

    def _accept(self, device: Device) -> None:
        task = self._random.choice(list(self.world.tasks))
        newcomer = next((other for other in self.world.online if not other.has_accepted(task)), device)
        self._join(newcomer, task, at_once=self._random.random() < 0.6)

    def _join(self, device: Device, task: TaskId, *, at_once: bool = False) -> None:
        if at_once or self.world.tasks[task].updates in UNBATCHED:
            self._consents["waiver"].add(device.number)
        device.feed(ev.AcceptTask(device.resolve(task), at_once))

    def _leave(self, device: Device) -> None:
        if at_once := self._random.random() < 0.7:
            self._consents["waiver"].add(device.number)
        erase = self._random.random() < 0.3 and not self._is_legacy
        device.feed(ev.LeaveTask(device.resolve(self._random.choice(list(self.world.tasks))), erase, at_once))

    def _edit(self, device: Device) -> None:
        if self._random.random() < 0.2 and device.trainer.sources:
            self.world.set_rows(device, self._random.choice(device.trainer.sources))
            return
        add, remove = self._random.choice(((0, 0), (1, 0), (0, 1), (2, 2), (7, 7), (10, 0), (0, 8), (INITIAL_ROWS, len(device.rows))))
        self.world.edit(device, add=add, remove=min(remove, len(device.rows) + add - MIN_ROWS))

    def _add_batch(self, _: Device) -> None:
        for device in self._random.sample(self.world.devices, self._random.randint(2, len(self.world.devices))):
            self.world.edit(device, add=2 * MIN_ROWS)

    def _approve(self, _: Device | None, probability: float = 0.7) -> None:
        for device in self.world.online:
            for task in self.world.tasks:
                if (approval := device.get_status(task).get("approval")) and self._random.random() < probability:
                    self._consents[approval["kind"]].add(device.number)
                    if CORRECTION_EXPOSURE in approval["exposes"]:  # One request can cover a lost device and a correction.
                        self._consents["correction"].add(device.number)
                    self._give_approval(device, task)

    def _give_approval(self, device: Device, task: TaskId) -> None:
        device.feed(ev.Approve(device.resolve(task)))

    def _sleep(self, device: Device) -> None:
        if len(self.world.online) > 2:
            device.power_off(is_silent=self._random.random() < 0.3)
            self._half_open_until = self.world.queue.now + DEAD_S

    def _wake(self, _: Device | None) -> None:
        for device in self.world.devices:
            if device not in self._lost and not device.is_up:
                self.world.wake(device, self._random.choice((0.0, 5.0)))

    def _lose(self, device: Device) -> None:
        if len(self.world.online) > 3:
            device.power_off(is_silent=False)
            self._lost.add(device)

    def _cut(self, device: Device) -> None:
        self.world.network.break_links([device.number], 0.7)
        self._half_open_until = self.world.queue.now + DEAD_S

    def _skip(self, _: Device) -> None:
        self.world.skip_days(self._random.uniform(0.5, 5.0))

    def _delete_copy(self, device: Device) -> None:
        device.feed(ev.DeleteSnapshots(device.resolve(self._random.choice(list(self.world.tasks)))))

    # Invariants

    def _check_safety(self) -> None:
        exposure, waivers = self.world.exposure, self._consents["waiver"]
        if unasked := (exposure.waiving | (exposure.corrected - self._consents["correction"])) - waivers:
            raise InvariantViolation(f"safety: devices {sorted(unasked)} gave up protection without approval")
        if exposure.abandoned and self.world.queue.now < LOST_AFTER_S:
            raise InvariantViolation("safety: a device was given up before 30 days had passed")
        if any(len(session.members) < QUORUM for session in exposure.sessions.values()):
            raise InvariantViolation("safety: fewer devices than the quorum were aggregated")
        if leak := exposure.find_leak(waivers if self._is_legacy else ()):
            raise InvariantViolation(f"safety: {leak}")

    def _recover_legacy(self) -> None:
        """Restart all simulated devices with new rows, and raise InvariantViolation unless the model is updated with everyone's data.

        This is the liveness check for tasks in the format of release 0.2.0.
        """
        world, [task] = self.world, self.world.tasks
        self._wake(None)
        world.run(SETTLE_S)
        for device in world.devices:
            self._join(device, task)
        world.run(SETTLE_S)
        for device in world.devices:
            device.power_off(is_silent=False)
            world.edit(device, add=2 * MIN_ROWS)
        slow = self._random.choice(world.devices)
        for device in world.devices:
            world.wake(device, 8.0 if device is slow else 4.0)
        world.run(2 * SETTLE_S)
        if not self._is_current(task, slow):
            raise InvariantViolation(f"liveness: all devices have new rows, but {slow.get_status(task)['why']}")

    def _recover(self) -> None:
        self._wake(None)
        self.world.run(max(self._half_open_until - self.world.queue.now, 0.0))
        self._follow_advice()
        if self.world.exposure.abandoned and self._random.random() < 0.5:
            self._lost.clear()
            self._wake(None)
            self._follow_advice()

    def _follow_advice(self) -> None:
        for _ in range(MAX_ADVICE_ROUNDS):
            self.world.run(SETTLE_S)
            if self._release_waiting_rows() or self._approve_site_changes():
                continue
            outdated = [(t, d) for t in self.world.tasks for d in self.world.online if d.has_accepted(t) and not self._is_current(t, d)]
            blocks = [(task, device, self._check_cause(task, device)) for task, device in outdated]
            if not (blocks := [block for block in blocks if len(self._list_members(*block[:2])) >= QUORUM]):
                return
            causes = {blocked["cause"] for _, _, blocked in blocks}
            self.counts.update(f"blocked by {cause}" for cause in causes)
            if "approval" in causes:
                self._approve(None, 1.0)
            elif "start" in causes:
                self._start({task for task, _, blocked in blocks if blocked["cause"] == "start"})
            elif self.world.queue.now < 55 * DAY_S:  # Certificates last for 90 days.
                self.world.skip_days(30.1)
        raise InvariantViolation(f"liveness: the advice does not help: {blocks[0][2]['why']}")

    def _approve_site_changes(self) -> bool:
        """Let the owners approve what the per-site rule asks them, for which no other device waits. Return True if any was asked."""
        states = [(device, state) for device in self.world.online if device.node for state in device.node.ledger.scopes.values()]
        asking = [(device, state.terms.scope) for device, state in states if state.asks_owner]
        for device, scope in asking:
            self._consents["correction"].add(device.number)
            device.feed(ev.Approve(TaskId(scope)))
        return bool(asking)

    def _release_waiting_rows(self) -> bool:
        """Let the owners release added rows that wait for more, about which nobody is asked. Return True if there were any."""
        waiting = []
        for device in self.world.online:
            assert device.node is not None
            for task in self.world.tasks:
                status = device.get_status(task)
                if (status.get("snapshot") or {}).get("waiting_rows") and not status["approval"]:
                    waiting += [(device, task)] if device.node.ledger.find_approval(device.resolve(task)) else []
        for device, task in waiting:
            self._consents["correction"].add(device.number)
            device.feed(ev.Approve(device.resolve(task)))
        return bool(waiting)

    def _start(self, tasks: set[TaskId]) -> None:
        for task in sorted(tasks):
            if author := next((device for device in self.world.online if device.peer == self.world.tasks[task].author), None):
                author.feed(ev.ExtensionCommand(NOTICES, "start", {"task": task}))
            else:
                self.world.skip_days(1.0)

    def _list_members(self, task: TaskId, member: Device) -> list[Device]:
        """Return the online devices that train the same model as `member` in a task, that is, those in its cluster of devices."""
        return [device for device in self.world.online if device.has_accepted(task) and device.resolve(task) == member.resolve(task)]

    def _is_current(self, task: TaskId, member: Device) -> bool:
        """Return True if `member` and the online devices that train with it all hold a model computed from their current data.

        Earlier contributions of permanently lost devices are ignored.
        """
        members, task = self._list_members(task, member), member.resolve(task)
        expected = {device.number: Counter(fingerprint_rows(device.rows).tolist()) for device in members}
        for device in members:
            result = device.disk.results.get((task, "statistics"))
            if result is None or (session := self.world.exposure.find_session(task, result.epoch)) is None:
                return False
            if {k: marks for k, marks in session.inputs.items() if self.world.devices[k] not in self._lost} != expected:
                return False
            if round(float(result.arrays["rows"]) * len(session.inputs)) != sum(marks.total() for marks in session.inputs.values()):
                return False
        return True

    def _check_cause(self, task: TaskId, device: Device) -> dict[str, Any]:
        """Return the reason that a device reports for a blocked model update, after verifying it against the simulation's actual state.

        Raises InvariantViolation if the reason is missing or false.
        """
        blocked: dict[str, Any] = device.get_status(task)["blocked"] or {"cause": None, "devices": []}
        assert device.node is not None
        named = [other for other in self.world.devices if device.node.ledger.context.view.name(other.peer) in blocked["devices"]]
        members = self._list_members(task, device)
        is_true = {
            "start": named and not set(named) & set(members),
            "quorum": len(members) < QUORUM,
            "offline": named and set(named) <= self._lost,
            "approval": named and all(other.is_up and other.get_status(task).get("approval") for other in named),
        }.get(blocked["cause"])
        if not is_true:
            raise InvariantViolation(f"liveness: {self.world.tasks[task].name} is outdated on {device.config.name}, which says {blocked}")
        return blocked


class ClusteredMonth(Month):
    """A randomized month-long simulation of secure aggregation in which some tasks train a separate model per cluster of devices."""

    sizes = (6, 7, 7, 8)

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self._is_legacy = False

    def _draw_task_options(self) -> dict[str, Any]:
        devices = self._random.sample(self.world.devices, len(self.world.devices))
        declared = {"clusters": dict(zip(devices, cycle(CLUSTERS), strict=False))}
        options: list[dict[str, Any]] = [declared, declared, {"sums_subsets": True}, {"sums_subsets": True}, {}]
        return self._random.choice(options)

    def _join(self, device: Device, task: TaskId, *, at_once: bool = False) -> None:
        if not self.world.tasks[task].has_submodels:
            device.feed(ev.ExtensionCommand(NOTICES, "declare", {"task": task, "cluster": self._random.choice((*CLUSTERS, None))}))
        super()._join(device, task, at_once=at_once)

    def _accept(self, device: Device) -> None:
        self._join(device, self._random.choice(list(self.world.tasks)), at_once=self._random.random() < 0.6)
        super()._accept(device)


class PerSiteMonth(Month):
    """A month with per-site tasks, in some of which batched tasks share the network and owners answer waiver requests with per-site.

    Besides the usual invariants, no combination of a site's totals may isolate fewer than `MIN_ROWS` of its rows. If all tasks are
    per-site, no owner may be asked for anything but a correction of their own rows.
    """

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self._is_legacy = False
        self._is_mixed = seed % 2 == 1

    def _draw_policy(self) -> str:
        return "batched" if self._is_mixed and self._random.random() < 0.5 else "per-site"

    def _join(self, device: Device, task: TaskId, *, at_once: bool = False) -> None:
        super()._join(device, task)

    def _give_approval(self, device: Device, task: TaskId) -> None:
        device.feed(ev.ExtensionCommand("ledger", "per-site", {"scope": device.resolve(task)}))

    def _check_safety(self) -> None:
        super()._check_safety()
        for number, totals in self.world.exposure.site_totals.items():
            approved = self.world.exposure.list_approved_rows(number)
            if count := count_isolated_rows(totals, approved, MIN_ROWS):
                raise InvariantViolation(f"safety: {count} rows of device {number} can be isolated")
        kinds = {facts["kind"] for _, _, event, facts in self.world.events if event == "approval.requested"}
        if not self._is_mixed and kinds - {"correction"}:
            raise InvariantViolation(f"liveness: per-site tasks asked for {sorted(kinds)}")


class PartitionedMonth(Month):
    """A month in which the network splits for a while into two parts that each have a quorum."""

    sizes = (6, 6, 7)

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self._is_legacy = False

    def _list_further_steps(self) -> dict[Callable[[Device], None], int]:
        return {self._partition: 6}

    def _partition(self, device: Device) -> None:
        world = self.world
        side = frozenset(self._random.sample(range(len(world.devices)), QUORUM))
        barrier = Barrier(side, is_both=True)
        world.network.raise_barrier(barrier)
        world.run(DEAD_S + SETTLE_S)
        self._add_batch(device)
        world.run(SETTLE_S)
        self._approve(device)
        world.run(SETTLE_S)
        world.network.lift_barrier(barrier)
        for first, second in combinations(world.online, 2):
            first.feed(ev.Candidate(second.address))
        self._half_open_until = world.queue.now + DEAD_S


MONTHS: Final = {"clusters": ClusteredMonth, "per-site": PerSiteMonth, "partitions": PartitionedMonth}


def main() -> int:
    parser = argparse.ArgumentParser(description="Check the safety and liveness of secure aggregation over random months.")
    parser.add_argument("first_seed", type=int)
    parser.add_argument("count", type=int)
    variants = parser.add_mutually_exclusive_group()
    for name, variant in MONTHS.items():
        variants.add_argument(f"--{name}", dest="month", action="store_const", const=variant, help=str(variant.__doc__).partition("\n")[0])
    options = parser.parse_args()
    gc.set_threshold(100_000)  # A month allocates many short-lived objects and few cycles.
    totals = Counter(months=options.count, violations=0)
    for seed in range(options.first_seed, options.first_seed + options.count):
        month = (options.month or Month)(seed)
        try:
            month.run()
        except (InvariantViolation, RuntimeError) as violation:
            totals["violations"] += 1
            print(f"seed {seed}: {violation}", *(month.log if options.count == 1 else ()), sep="\n  ", flush=True)
        totals.update(month.counts)
    print(", ".join(f"{name}: {count:,}" for name, count in totals.items()))
    return int(totals["violations"] > 0)


if __name__ == "__main__":
    raise SystemExit(main())

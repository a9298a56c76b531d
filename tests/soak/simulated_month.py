"""A simulated month of secure aggregation, with random data edits, membership changes and faults,
and its invariants.

    safety      No device's data can be derived from the aggregates, unless its owner approved it or
                it was lost.
    planning    The check of the release rule never refuses what the planner has proposed.
    liveness    Once faults stop, every task has an up-to-date model or correctly reports why it is
                blocked. The suggested remedy
                yields the model, provided that enough devices remain.

`month_variants.py` adds further conditions, and `lifecycle_soak.py` runs many months.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from random import Random
from typing import Any, ClassVar, Final

from peer.core import events as ev
from peer.core.events import TaskId
from peer.core.release_rule.exposure_text import CORRECTION_EXPOSURE
from peer.learning.secagg.row_fingerprints import fingerprint_rows
from protocol.cards.task_notices import NOTICES
from protocol.connection import DEAD_S
from protocol.release_rule.plans import LOST_AFTER_S, Cause
from scenarios.sim.inputs_and_results import Latency
from scenarios.upkeep.secagg_test_network import (
    DAY_S,
    INITIAL_ROWS,
    MIN_ROWS,
    QUORUM,
    Consortium,
    Device,
)

STEPS: Final = 10
UNBATCHED: Final = ("immediate", "per-site")
MAX_TASKS: Final = 3
MAX_ADVICE_ROUNDS: Final = 12
SETTLE_S: Final = 25.0

WAIT_FOR_ABSENT_S: Final = int(2 * DAY_S)
"""The wait on cards that carry totals."""

LONGEST_WAIT_DAYS: Final = 3.1

CORRECTION_SENTENCES: Final = (
    CORRECTION_EXPOSURE,
    "the statistics of the rows that were changed, added or removed",
)
"""The words with which a request asks for a correction. A request about a lost device
can include one.
"""


class InvariantViolation(Exception):
    """Raised when a randomized simulation violates a privacy or liveness invariant."""


def check_planning(world: Consortium) -> None:
    """Raise InvariantViolation if the check of the release rule has refused an input that the
    planner proposed.
    """
    refusals = world.list_refusals()
    if refusals:
        number, reason = refusals[0]
        raise InvariantViolation(f"planning: on device {number}, {reason}")


class Month:
    """One randomized test of secure aggregation, which simulates a month of data edits, new tasks,
    owner decisions and device failures.
    """

    sizes: ClassVar[tuple[int, ...]] = (3, 3, 4, 4, 4, 4, 4, 5, 5, 6)

    def __init__(self, seed: int) -> None:
        self._random = Random(f"month/{seed}")
        size = self._random.choice(self.sizes)
        latency = Latency(self._random.choice((1.0, 30.0)), 0.5, 1.0)
        self.world = Consortium(size, seed, latency)
        self.log: list[str] = []
        self.counts: Counter[str] = Counter()
        self._half_open_until = 0.0
        self._lost: set[Device] = set()
        self._epochs_when_waiting: dict[tuple[TaskId, Device], int] = {}
        self._consents: dict[str, set[int]] = {
            "waiver": set(),
            "correction": set(),
            "lost-device": set(),
        }

    def run(self) -> None:
        """Simulate random events, then check that no private data leaked and that blocked tasks can
        recover.

        Raises InvariantViolation if not.
        """
        world, random = self.world, self._random
        steps: dict[Callable[[Device], None], int] = {
            self._add_batch: 2,
            self._accept: 4,
            self._leave: 3,
            self._sleep: 1,
            self._wake: 2,
            self._create: 2,
            self._edit: 5,
            self._approve: 5,
            self._lose: 1,
            self._cut: 1,
            self._skip: 1,
            self._delete_copy: 1,
        }
        steps |= self._list_further_steps()
        self._create(world.devices[0])
        for step in random.choices(list(steps), list(steps.values()), k=STEPS):
            self._pause()
            device = random.choice(world.online)
            self.log.append(f"{world.queue.now:.2f} s: {step.__name__[1:]} {device.config.name}")
            step(device)
        self._check_safety()
        self._recover()
        self._check_safety()
        exposure = world.exposure
        self.counts.update(
            sessions=len(exposure.sessions),
            waivers=len(exposure.waived),
            corrections=len(exposure.corrected),
        )
        self.counts["lost"] = len(exposure.abandoned)
        self.counts["interrupted"] = sum(
            len(session.inputs) < len(session.members) for session in exposure.sessions.values()
        )
        self.counts["carrying sessions"] = exposure.carrying_sessions
        self.counts["checked totals"] = world.checked_totals

    # Steps

    def _list_further_steps(self) -> dict[Callable[[Device], None], int]:
        return {}

    def _pause(self) -> None:
        """Advance the virtual clock by a random interval, sometimes after crashing one or two
        devices in the middle of a secure aggregation.
        """
        if self._random.random() < 0.15:
            self.world.run_until_contribution()
            for device in self._random.sample(self.world.online, self._random.randint(1, 2)):
                device.power_off(is_silent=False)
                self.world.wake(device, self._random.choice((0.0, 12.0)))
        self.world.run(self._random.choice((0.0, 0.3, 3.0, 3.0, 3.0, 17.0)))

    def _create(self, author: Device) -> None:
        if len(self.world.tasks) >= MAX_TASKS:
            return
        members = [
            author,
            *(
                device
                for device in self.world.online
                if device is not author and self._random.random() < 0.8
            ),
        ]
        updates = self._draw_policy()
        expected = self.world.online if self._random.random() < 0.2 else members
        self._start_task(members, updates, expected)

    def _start_task(
        self, members: list[Device], updates: str | None, expected: list[Device]
    ) -> None:
        self.world.create_task(members, updates, expected, **self._draw_task_options())
        if updates in UNBATCHED:
            self._consents["waiver"].update(device.number for device in members)

    def _draw_policy(self) -> str:
        return "immediate" if self._random.random() < 0.15 else "batched"

    def _draw_task_options(self) -> dict[str, Any]:
        return {}

    def _accept(self, device: Device) -> None:
        task = self._random.choice(list(self.world.tasks))
        newcomer = next(
            (other for other in self.world.online if not other.has_accepted(task)), device
        )
        self._join(newcomer, task, at_once=self._random.random() < 0.6)

    def _join(self, device: Device, task: TaskId, *, at_once: bool = False) -> None:
        if at_once or self.world.tasks[task].updates in UNBATCHED:
            self._consents["waiver"].add(device.number)
        device.feed(ev.AcceptTask(device.resolve(task), at_once))

    def _leave(self, device: Device) -> None:
        if at_once := self._random.random() < 0.7:
            self._consents["waiver"].add(device.number)
        erase = self._random.random() < 0.3
        device.feed(
            ev.LeaveTask(
                device.resolve(self._random.choice(list(self.world.tasks))), erase, at_once
            )
        )

    def _edit(self, device: Device) -> None:
        if self._random.random() < 0.2 and device.trainer.sources:
            self.world.set_rows(device, self._random.choice(device.trainer.sources))
            return
        add, remove = self._random.choice(
            (
                (0, 0),
                (1, 0),
                (0, 1),
                (2, 2),
                (7, 7),
                (10, 0),
                (0, 8),
                (INITIAL_ROWS, len(device.rows)),
            )
        )
        self.world.edit(device, add=add, remove=min(remove, len(device.rows) + add - MIN_ROWS))

    def _add_batch(self, _: Device) -> None:
        for device in self._random.sample(
            self.world.devices, self._random.randint(2, len(self.world.devices))
        ):
            self.world.edit(device, add=2 * MIN_ROWS)

    def _approve(self, _: Device | None, probability: float = 0.7) -> None:
        for device in self.world.online:
            for task in self.world.tasks:
                if (
                    approval := device.get_status(task).get("approval")
                ) and self._random.random() < probability:
                    self._consents[approval["kind"]].add(device.number)
                    if any(sentence in approval["exposes"] for sentence in CORRECTION_SENTENCES):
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
        if (
            unasked := (exposure.waiving | (exposure.corrected - self._consents["correction"]))
            - waivers
        ):
            raise InvariantViolation(
                f"safety: devices {sorted(unasked)} gave up protection without approval"
            )
        if exposure.abandoned and self.world.queue.now < LOST_AFTER_S:
            raise InvariantViolation("safety: a device was given up before 30 days had passed")
        if any(exposure.count_devices(session) < QUORUM for session in exposure.sessions.values()):
            raise InvariantViolation("safety: fewer devices than the quorum were aggregated")
        if leak := exposure.find_leak():
            raise InvariantViolation(f"safety: {leak}")
        check_planning(self.world)

    def _recover(self) -> None:
        self._wake(None)
        self.world.run(max(self._half_open_until - self.world.queue.now, 0.0))
        self._follow_advice()
        if self.world.exposure.abandoned and self._random.random() < 0.5:
            self._lost.clear()
            self._wake(None)
            self._follow_advice()

    def _follow_advice(self) -> None:
        blocks = []
        for _ in range(MAX_ADVICE_ROUNDS):
            self.world.run(SETTLE_S)
            if (
                self._release_waiting_rows()
                or self._approve_site_changes()
                or self._supply_awaited_rows()
            ):
                continue
            outdated = [
                (t, d)
                for t in self.world.tasks
                for d in self.world.online
                if d.has_accepted(t) and not self._is_current(t, d)
            ]
            blocks = [(task, device, self._check_cause(task, device)) for task, device in outdated]
            if not (
                blocks := [
                    block for block in blocks if len(self._list_members(*block[:2])) >= QUORUM
                ]
            ):
                return
            causes = {blocked["cause"] for _, _, blocked in blocks}
            self.counts.update(f"blocked by {cause}" for cause in causes)
            if "approval" in causes:
                self._approve(None, 1.0)
            elif Cause.ABSENT in causes:
                self._end_waits(
                    [
                        (task, device)
                        for task, device, blocked in blocks
                        if blocked["cause"] == Cause.ABSENT
                    ]
                )
            elif "start" in causes:
                self._start({task for task, _, blocked in blocks if blocked["cause"] == "start"})
            elif self.world.queue.now < 55 * DAY_S:  # Certificates last for 90 days.
                self.world.skip_days(30.1)
        why = blocks[0][2]["why"] if blocks else "rows keep waiting"
        raise InvariantViolation(f"liveness: the advice does not help: {why}")

    def _approve_site_changes(self) -> bool:
        """Let the owners approve what the per-site rule asks them, for which no other device waits.
        Return True if any was asked.
        """
        devices = self.world.online
        states = [
            (device, state)
            for device in devices
            if device.node
            for state in device.node.ledger.state.scopes.values()
        ]
        asking = [(device, state.terms.scope) for device, state in states if state.asks_owner]
        for device, scope in asking:
            self._consents["correction"].add(device.number)
            device.feed(ev.Approve(TaskId(scope)))
        return bool(asking)

    def _release_waiting_rows(self) -> bool:
        """Let the owners release added rows that wait for more, about which nobody is asked. Return
        True if there were any.
        """
        waiting = []
        for device in self.world.online:
            assert device.node is not None
            for task in self.world.tasks:
                status = device.get_status(task)
                if (status.get("snapshot") or {}).get("waiting_rows") and not status["approval"]:
                    optional = device.node.ledger.find_approval(device.resolve(task))
                    if optional is not None and optional.kind == "correction":
                        waiting.append((device, task))
        for device, task in waiting:
            self._consents["correction"].add(device.number)
            device.feed(ev.Approve(device.resolve(task)))
        return bool(waiting)

    def _supply_awaited_rows(self) -> bool:
        """Add a batch of rows on every device if a status says that an update waits for more.
        Return True if any did.

        Tasks with different members take turns at batches, so they are never current together. Once
        every task has had its turn, the owners approve unasked instead.
        """
        waiting = [
            (task, device)
            for device in self.world.online
            for task in self.world.tasks
            if self._waits_for_rows(task, device)
        ]
        if not waiting:
            return False
        self.counts["blocked by new-rows"] += 1
        if self.counts["blocked by new-rows"] > MAX_TASKS and self._approve_unasked(waiting):
            return True
        for task, device in waiting:
            self._epochs_when_waiting.setdefault((task, device), device.get_status(task)["epoch"])
        for device in self.world.online:
            self.world.edit(device, add=2 * MIN_ROWS)
        return True

    def _waits_for_rows(self, task: TaskId, device: Device) -> bool:
        status = device.get_status(task)
        if status.get("blocked") is not None:
            return bool(status["blocked"]["cause"] == "new-rows")
        return status.get("state") == "running" and bool(
            (status["snapshot"] or {}).get("waiting_rows")
        )

    def _approve_unasked(self, waiting: list[tuple[TaskId, Device]]) -> bool:
        """Let the owners end the waits for rows, after checking that the rows so far have helped.
        Return True if any could.
        """
        has_approved = False
        for task, device in waiting:
            if device.get_status(task)["epoch"] == self._epochs_when_waiting.get((task, device)):
                raise InvariantViolation(
                    f"liveness: new rows do not update {self.world.tasks[task].name} on {device.config.name}"
                )
            assert device.node is not None
            optional = device.node.ledger.find_approval(device.resolve(task))
            if optional is not None and optional.kind is not None:
                self._consents[optional.kind].add(device.number)
                if optional.is_correction:
                    self._consents["correction"].add(device.number)
                self._give_approval(device, task)
                has_approved = True
        return has_approved

    def _end_waits(self, waiting: list[tuple[TaskId, Device]]) -> None:
        """End the waits for absent devices, either with `chinwag task start` or by letting them
        expire.
        """
        if self._random.random() < 0.5:
            self.world.skip_days(LONGEST_WAIT_DAYS)
            return
        for task, device in dict(waiting).items():
            device.feed(ev.ExtensionCommand(NOTICES, "start", {"task": task}))

    def _start(self, tasks: set[TaskId]) -> None:
        for task in sorted(tasks):
            if author := next(
                (
                    device
                    for device in self.world.online
                    if device.peer == self.world.tasks[task].author
                ),
                None,
            ):
                author.feed(ev.ExtensionCommand(NOTICES, "start", {"task": task}))
            else:
                self.world.skip_days(1.0)

    def _list_members(self, task: TaskId, member: Device) -> list[Device]:
        """Return the online devices that train the same model as `member` in a task, that is, those
        in its cluster of devices.
        """
        return [
            device
            for device in self.world.online
            if device.has_accepted(task) and device.resolve(task) == member.resolve(task)
        ]

    def _is_current(self, task: TaskId, member: Device) -> bool:
        """Return True if `member` and the online devices that train with it all hold a model
        computed from their current data.

        Earlier contributions of permanently lost devices are ignored.
        """
        members, task = self._list_members(task, member), member.resolve(task)
        expected = {
            device.number: Counter(fingerprint_rows(device.rows).tolist()) for device in members
        }
        for device in members:
            result = device.disk.results.get((task, "statistics"))
            if (
                result is None
                or (session := self.world.exposure.find_session(task, result.epoch)) is None
            ):
                return False
            if {
                k: marks
                for k, marks in session.inputs.items()
                if self.world.devices[k] not in self._lost
            } != expected:
                return False
            if round(float(result.arrays["rows"]) * len(session.inputs)) != sum(
                marks.total() for marks in session.inputs.values()
            ):
                return False
        return True

    def _list_named(self, device: Device, blocked: dict[str, Any]) -> list[Device]:
        assert device.node is not None
        return [
            other
            for other in self.world.devices
            if device.node.ledger.context.view.name(other.peer) in blocked["devices"]
        ]

    def _check_cause(self, task: TaskId, device: Device) -> dict[str, Any]:
        """Return the reason that a device reports for a blocked model update, after verifying it
        against the simulation's actual state.

        Raises InvariantViolation if the reason is missing or false.
        """
        blocked: dict[str, Any] = device.get_status(task)["blocked"] or {
            "cause": None,
            "devices": [],
        }
        named = self._list_named(device, blocked)
        members = self._list_members(task, device)
        is_true = {
            "start": named and not set(named) & set(members),
            "quorum": len(members) < QUORUM,
            "offline": named and set(named) <= self._lost,
            Cause.ABSENT: named and set(named) <= self._lost,
            "approval": named
            and all(other.is_up and other.get_status(task).get("approval") for other in named),
        }.get(blocked["cause"])
        if not is_true:
            raise InvariantViolation(
                f"liveness: {self.world.tasks[task].name} is outdated on {device.config.name}, which says {blocked}"
            )
        return blocked

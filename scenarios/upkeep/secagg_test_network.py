"""A scriptable network of simulated devices that run several secure aggregation tasks on one
dataset each.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from random import Random
from typing import Any, Final

import msgspec
import numpy as np

from peer.core import events as ev
from peer.core.events import TaskId, Train, Trained
from peer.core.jobs import LoadRows, RowsOpened
from peer.core.node import NodeConfig
from peer.core.persisted_records import HoldState
from peer.core.release_rule.coordinator import REFUSED
from peer.core.secagg.absence.attendance_record import TOTAL_PART
from peer.core.tasks.owner_decision import OwnerDecision
from peer.learning.encoded_dataset import Rows
from protocol.cards.multi_model_tasks import draft_submodels
from protocol.cards.task_drafts import draft_task
from protocol.cards.task_notices import NOTICES
from protocol.cards.tasks import Column, Target, Task, Thresholds
from protocol.signed_envelopes import card_id, sign_card

from ..sim.carried_total_invariant import CarriedExposureChecker, find_wrong_total
from ..sim.event_queue import EventQueue
from ..sim.host import CORE_FAILED_EVENT, HostContext, SimulatedHost
from ..sim.inputs_and_results import Latency, NetworkConditions
from ..sim.network import SimulatedNetwork
from ..sim.simulator import make_member_identity
from ..sim.trainer import SimulatedTrainer

QUORUM: Final = 3
MIN_ROWS: Final = 5
INITIAL_ROWS: Final = 20
DAY_S: Final = 86_400.0


class MultiTaskTrainer(SimulatedTrainer):
    """A simulated training worker that serves several tasks from one dataset. For speed, it reports
    every test score as 0.
    """

    def __init__(self, find_task: Callable[[TaskId], Task], rows: Rows) -> None:
        super().__init__(_draft_card("batched"), rows, rows, 0.0)
        self._find_task, self.snapshots_every_task = find_task, True
        self.fingerprints_every_task = True

    def run(self, request: Train, now: float) -> Trained:
        self.task = self._find_task(request.task)
        event = super().run(request, now)
        if isinstance(request.job, LoadRows) and isinstance(event.result, RowsOpened):
            return replace(event, result=msgspec.structs.replace(event.result, origin="rows"))
        return event

    def score(self, *_: Any, **__: Any) -> float:
        return 0.0

    def score_local_baseline(self) -> float:
        return 0.0


class Device(SimulatedHost):
    """A simulated device that can mimic a slow-loading dataset by delaying reads until the virtual
    time `readable_at`.
    """

    readable_at = 0.0

    def _train(self, job: Train, boots: int) -> None:
        if isinstance(job.job, LoadRows) and self.context.queue.now < self.readable_at:
            self.context.queue.at(self.readable_at, self._train, (job, boots))
        else:
            super()._train(job, boots)

    @property
    def rows(self) -> Rows:
        assert self.trainer.rows is not None
        return self.trainer.rows

    def resolve(self, task: TaskId) -> TaskId:
        """Return the id of the newest revision of a task that applies to this device, or `task`
        itself if the device is powered off.
        """
        return self.node.lineage.find_newest(task) if self.node is not None else task

    def join_cluster(self, task: TaskId, cluster: str | None, *, at_once: bool = False) -> None:
        """Make this simulated device join a task and train with the group of devices named
        `cluster`.
        """
        self.feed(ev.ExtensionCommand(NOTICES, "declare", {"task": task, "cluster": cluster}))
        self.feed(ev.AcceptTask(self.resolve(task), at_once))

    def has_accepted(self, task: TaskId) -> bool:
        task = self.resolve(task)
        return task in self.disk.tasks and self.disk.tasks[task].decision == OwnerDecision.ACCEPTED

    def get_status(self, task: TaskId) -> dict[str, Any]:
        """Return this device's status for a task, as in `chinwag status`, or {} if the device does
        not know the task yet.
        """
        assert self.node is not None
        return next(
            (
                status
                for status in self.node.status(self.now())["tasks"]
                if status["id"] == self.resolve(task).hex()
            ),
            {},
        )


DeviceFactory = Callable[[int, Rows], Device]


class Consortium:
    """A simulated network of devices on which tests script secure aggregation tasks, data edits and
    outages.

    The devices are named a, b, c and so on, run the production protocol code and start out
    connected. An exception in that code raises RuntimeError. `factories` maps the numbers of some
    devices to functions that build them from their number and rows.
    """

    def __init__(
        self,
        size: int,
        seed: int = 0,
        latency: Latency | None = None,
        factories: Mapping[int, DeviceFactory] | None = None,
    ) -> None:
        self.queue, self._generator = EventQueue(), np.random.default_rng(seed)
        self.tasks: dict[TaskId, Task] = {}
        self.events: list[tuple[float, int, str, Mapping[str, Any]]] = []
        self.checked_totals = 0
        """The number of stored carried totals that were compared with the sum over their
        snapshots.
        """
        self.devices: list[Device] = []
        for number in range(size):
            make_device = (factories or {}).get(number, self._make_device)
            self.devices.append(make_device(number, self.draw_rows(INITIAL_ROWS)))
        self.network = SimulatedNetwork(
            NetworkConditions(latency or Latency()), self.queue, Random(seed), self.devices
        )
        self.exposure = CarriedExposureChecker(self.devices)
        context = HostContext(
            self.queue, self.network, seed, 0.0, self._record_event, self._check_transaction
        )
        for device in self.devices:
            device.attach(context)
            self.wake(device)
        self.run(1.0)

    @property
    def online(self) -> list[Device]:
        return [device for device in self.devices if device.is_up]

    def run(self, seconds: float = 4.0) -> None:
        self.queue.run(self.queue.now + seconds)

    def run_until_contribution(self, seconds: float = 4.0) -> None:
        """Advance the simulation until a device contributes to a new secure aggregation session,
        for at most `seconds`.

        Tests use this to inject a fault in the middle of an aggregation.
        """
        count = len(self.exposure.sessions)
        self.queue.run(self.queue.now + seconds, lambda: len(self.exposure.sessions) > count)

    def wake(self, device: Device, loading_s: float = 0.0) -> None:
        others, device.readable_at = self.online, self.queue.now + loading_s
        if not device.is_up:
            device.boot()
            for other in others:
                device.feed(ev.Candidate(other.address))

    def skip_days(self, days: float) -> None:
        """Shut down all running devices, advance the virtual clock by `days` days, and restart
        them.
        """
        online = self.online
        for device in online:
            device.power_off(is_silent=False)
        self.run(days * DAY_S)
        for device in online:
            self.wake(device)

    def create_task(
        self,
        members: Iterable[Device],
        updates: str | None = "batched",
        expected: Iterable[Device] | None = None,
        *,
        clusters: Mapping[Device, str] | None = None,
        sums_subsets: bool = False,
        wait_for_absent: int | None = None,
        model: str = "ridge",
        **fields: Any,
    ) -> TaskId:
        """Create a secure aggregation task, make all `members` join it, and return its id. The
        first member signs it.

        `updates` is the policy for aggregating changed data ("batched" or "immediate"). Without
        one, the task has ended. `clusters` gives the cluster that each owner declares, and
        `sums_subsets` makes the task find clusters itself. A card with `wait_for_absent` keeps
        absent devices in the model. `fields` sets other fields of the card.
        """
        members = list(members)
        author = members[0]
        awaited = tuple(sorted(device.peer for device in expected or members)) if updates else None
        header: dict[str, Any] = {
            "name": f"task-{len(self.tasks)}",
            "network": author.identity.network,
            "author": author.peer,
        }
        task = _draft_card(
            updates,
            **header,
            created=int(author.now()),
            expected=awaited,
            wait_for_absent=wait_for_absent,
            model=model,
            **fields,
        )
        task = draft_submodels(task, clusters=2, prunes_clusters=True) if sums_subsets else task
        card = sign_card("task", task.encode(), author.identity.key)
        task_id = TaskId(card_id(card))
        self.tasks[task_id] = task
        for device in members:
            if clusters and device in clusters:
                device.feed(ev.AddTask(card))
                device.join_cluster(task_id, clusters[device])
            else:
                device.accept(card, task_id)
        return task_id

    def limit_cohorts(self, size: int) -> None:
        """Restart the devices with a smaller limit on a cohort, so that a small network aggregates
        in groups.
        """
        for device in self.devices:
            device.config = replace(device.config, most_together=size)
        self.skip_days(0.0)
        self.run(1.0)

    def list_refusals(self) -> list[tuple[int, str]]:
        """Return the device's number and the reason for each input that the check of the release
        rule has refused.
        """
        refusals = []
        for _, number, _, facts in self.events:
            reason = str(facts.get("reason"))
            if REFUSED in reason:
                refusals.append((number, reason))
        return refusals

    def edit(self, device: Device, *, add: int = 0, remove: int = 0) -> None:
        """Remove the oldest rows of a device's dataset and append new ones."""
        old, new = device.rows, self.draw_rows(add)
        self.set_rows(
            device,
            Rows(np.concatenate([old.X[remove:], new.X]), np.concatenate([old.y[remove:], new.y])),
        )

    def set_rows(self, device: Device, rows: Rows) -> None:
        device.trainer.rows = rows
        for task in self.tasks:
            device.feed(ev.RowsChanged(device.resolve(task)))

    def _make_device(self, number: int, rows: Rows) -> Device:
        config = NodeConfig(chr(ord("a") + number) if number < 26 else f"device-{number}")
        return Device(
            number, make_member_identity(number), config, MultiTaskTrainer(self._find_task, rows)
        )

    def _find_task(self, task: TaskId) -> Task:
        """Look up a task definition by id, first among the tasks that the test created and then on
        the running devices.
        """
        nodes = (device.node for device in self.devices if device.node is not None)
        return self.tasks.get(task) or next(
            node._tasks[task].task for node in nodes if task in node._tasks
        )

    def draw_rows(self, count: int) -> Rows:
        """Return new random rows."""
        return Rows(self._generator.random((count, 2)), self._generator.random(count))

    def _check_transaction(self, number: int, records: tuple[Any, ...]) -> None:
        self.exposure.observe(number, records)
        self.checked_totals += any(
            isinstance(record, HoldState) and record.part == TOTAL_PART for record in records
        )
        if (problem := find_wrong_total(self.devices[number], records, self.exposure)) is not None:
            raise RuntimeError(problem)

    def _record_event(self, number: int, kind: str, facts: Mapping[str, Any]) -> None:
        if kind == CORE_FAILED_EVENT or "exception" in facts:
            raise RuntimeError(f"the core of device {number} failed: {facts['error']}")
        self.events.append((self.queue.now, number, kind, facts))


def _draft_card(
    updates: str | None, model: str = "ridge", min_peers: int = QUORUM, **fields: Any
) -> Task:
    low, high = (None, None) if updates else (0.0, 1.0)
    columns = tuple(Column(name, False, low=low, high=high) for name in ("u", "v"))
    thresholds = Thresholds(MIN_ROWS, min_peers)
    return draft_task(
        columns,
        Target("y", (), low, high),
        model,
        privacy="sums",
        updates=updates,
        thresholds=thresholds,
        **fields,
    )

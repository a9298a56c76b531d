"""The answer to `GET /status`: the core's state, with what only the daemon knows added to it."""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from dataclasses import asdict, dataclass
from functools import partial
from typing import Any, Final

from .. import __version__
from ..background_loops import list_failing_loops
from ..core.events import Seconds
from ..core.overlay.membership_commands import MembershipCommands
from ..core.software_distribution import Releases
from ..core.tasks.lifecycle import TaskLifecycle
from ..core.tasks.owner_decision import OwnerDecision
from ..core.vertical.coordinator import VerticalCoordinator
from ..home.config import Home
from ..home.declined_tasks import DeclinedRequests
from ..home.dismissed_doubts import DismissedDoubts
from ..home.pending_join import load_pending_join
from ..local_api.response_model import expand_records
from ..status.task_messages import hide_doubts
from ..status.waits import Wait, WaitCause
from ..status.wording import Subject, describe_wait
from .data_sources import DataSources
from .device_warnings import UPGRADED, DeviceWarning, was_upgraded
from .membership_warnings import find_membership_warnings
from .network_advice import advise_network
from .restore_warnings import list_restore_warnings
from .runtime_supervisor import RuntimeSupervisor
from .serving_warning import (
    add_serving_warning,
    add_stored_model_facts,
    add_stored_model_notices,
    add_threshold_warning,
)

DECLINED: Final = describe_wait(Wait(WaitCause.DECLINED), Subject("", b""))
"""Status fields that replace those of an offered task once the owner has declined it."""


Cards = Callable[[], list[dict[str, Any]]]
"""A function that describes all tasks. It is called only if a status needs them."""


@dataclass(frozen=True, slots=True)
class StatusReport:
    home: Home
    sources: DataSources
    runtimes: RuntimeSupervisor
    declined: DeclinedRequests
    dismissed: DismissedDoubts

    def build(
        self, warnings: Sequence[DeviceWarning], feeds: object | None, list_cards: Cards
    ) -> dict[str, Any]:
        """Return the status, with the server's `warnings` and the description of any `feeds`."""
        node = self.runtimes.active.node
        now = self.runtimes.clock.now()
        own = self._describe_device(list(warnings), now)
        if feeds is not None:
            own["feeds"] = feeds
        request = load_pending_join(self.home.path)
        if request is not None:
            own["joining"] = {"words": list(request.words), "refusal": request.refusal}
        result = node.describe_status(now)
        tasks = self._complete_tasks(result["tasks"], list_cards)
        membership = node.extensions.get(MembershipCommands).describe(own["members"], now)
        status: dict[str, Any] = expand_records(
            {**result, "tasks": tasks, **own, "membership": membership}
        )
        status["membership"]["warnings"] = [
            warning._asdict() for warning in find_membership_warnings(status, now)
        ]
        return status

    def _describe_device(self, warnings: list[DeviceWarning], now: Seconds) -> dict[str, Any]:
        runtime = self.runtimes.active
        node = runtime.node
        if was_upgraded():
            warnings.append(UPGRADED)
        if limit := node.find_task_limit(now):
            warnings.append(DeviceWarning("task-limit", limit, "chinwag task list", "to see them"))
        warnings += list_restore_warnings(self.home.path, node, runtime.identity, now)
        return {
            "name": self.sources.config.peer.name,
            "version": __version__,
            "pid": os.getpid(),
            "since": self.runtimes.since,
            "port": runtime.port,
            "addresses": runtime.addresses(),
            "refused": runtime.refused(),
            "relays": runtime.brokers.relays(),
            "forwarding": asdict(node.forwarding.status),
            "members": node.extensions.get(Releases).add_software(
                node.extensions.get(TaskLifecycle).versions.describe()
            ),
            "updates": runtime.updates.describe(),
            "published": runtime.brokers.published(),
            "failing_loops": [
                {"name": failure.name, "error": failure.error, "n_failures": failure.n_failures}
                for failure in list_failing_loops()
            ],
            "device_warnings": [warning._asdict() for warning in warnings],
            **node.extensions.get(VerticalCoordinator).describe_status(),
        }

    def _complete_tasks(self, tasks: Sequence[Any], list_cards: Cards) -> list[dict[str, Any]]:
        """Add the owner's decisions, and the state of the files and stored models, to the tasks."""
        runtime = self.runtimes.active
        declined = (
            {task["id"] for task in list_cards() if task["declined"]} if self.declined else set()
        )
        tasks = [task | DECLINED if task["id"] in declined else task for task in tasks]
        tasks = runtime.jobs.add_data_status(tasks)
        tasks = [add_serving_warning(task) for task in self.sources.add_serving(tasks)]
        classes = {
            task_id.hex(): participation.task.target.classes
            for task_id, participation in runtime.node.participations.items()
            if participation.decision != OwnerDecision.OFFERED
        }
        tasks = [add_threshold_warning(task, classes.get(task["id"], ())) for task in tasks]
        tasks = [add_stored_model_facts(task, runtime.jobs.served) for task in tasks]
        advise = partial(advise_network, self.home, list_cards)
        tasks = [add_stored_model_notices(task, runtime.jobs.served, advise) for task in tasks]
        if self.dismissed:
            originals = {task["id"]: task["original_id"] for task in list_cards()}
            for task in tasks:
                original = originals.get(task["id"], "")
                task.update(hide_doubts(task, partial(self.dismissed.includes, original)))
        return tasks

"""The revision of a task whose model answers.

`find_serving_revision` is the only rule. The daemon applies it to the core's state, for the REST
API, the page and MQTT. Commands and the Python API apply it to the stored state.
"""

from __future__ import annotations

from base64 import b64decode
from collections.abc import Sequence
from typing import TYPE_CHECKING, NamedTuple

from ..revisions import CONTRIBUTOR_WAIT

if TYPE_CHECKING:
    from protocol.cards.tasks import Task

    from ...events import TaskId
    from ...persisted_records import KeepResult, Saved
    from ...protocol_extension import NodeContext


class RevisionState(NamedTuple):
    """A revision with its published results on this device.

    `is_held` is True for an open revision that waits for the contributors of a secure one.
    `defers_to` is the earlier revision that answers until its contributors have joined this one.
    """

    task_id: TaskId
    task: Task
    statistics: KeepResult | None
    weights: KeepResult | None
    is_held: bool = False
    defers_to: bytes | None = None

    @classmethod
    def from_saved(cls, saved: Saved, task_id: TaskId, task: Task) -> RevisionState:
        statistics = saved.results.get((task_id, "statistics"))
        weights = saved.results.get((task_id, "weights"))
        wait = saved.states.get((task_id, CONTRIBUTOR_WAIT))
        defers_to = None
        if wait is not None and wait.facts["deadline"] is not None:
            defers_to = b64decode(wait.facts["revision"])
        return cls(task_id, task, statistics, weights, defers_to=defers_to)

    @property
    def has_joint_model(self) -> bool:
        if self.statistics is None or (self.weights is None and "weights" in self.task.parts):
            return False
        # Gossip-trained weights can be those of an earlier revision, which were carried over.
        weights = None if self.task.has_private_sums else self.weights
        return any(round(each.facts["peers"]) > 1 for each in (self.statistics, weights) if each)

    @property
    def is_left_alone(self) -> bool:
        """True if the other devices have left an open revision."""
        if self.statistics is None or self.task.has_private_sums or self.is_held:
            return False
        return self.statistics.epoch.number > 0 and round(self.statistics.facts["peers"]) <= 1


def find_serving_revision(revisions: Sequence[RevisionState]) -> RevisionState:
    """Return the newest revision that has a joint model, or else the newest of all.

    `revisions` are those of one task, newest first. The newest may defer to an earlier one.
    """
    for revision in revisions:
        if revision.task_id == revisions[0].defers_to and revision.has_joint_model:
            return revision
    for revision in revisions:
        if revision.has_joint_model:
            return revision
        if revision.is_left_alone:
            break  # Earlier revisions still hold the rows that the others have withdrawn.
    return revisions[0]


def list_live_revisions(context: NodeContext, task_id: TaskId) -> list[RevisionState]:
    """Return a built-in task of a running core and its earlier revisions, newest first."""
    return [
        RevisionState(
            each.task_id,
            each.task,
            each.statistics.result,
            each.parts["weights"].result if "weights" in each.parts else None,
            context.gate.is_held(each.task_id),
            each.contributor_wait.served_revision,
        )
        for each in context.table.list_revisions(task_id)
    ]

"""Conversion of task definitions to JSON values for the CLI and the REST API."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict, dataclass, fields
from typing import Any, Final

from protocol.cards.local_columns import list_local_columns
from protocol.cards.task_revisions import accepts_proposals
from protocol.cards.tasks import DEFAULT_MAX_ROWS, Column, Task, UnsupportedTask, settings_of
from protocol.model_registry import KINDS
from protocol.tensors import BadManifest
from protocol.wire import OutOfBounds

from ....consent.short_forms import build_task_form
from ....consent.task_disclosures import derive_task_record
from ....expressions.definition_text import list_definition_lines
from ....learning.local_statistics import layout
from ....learning.multi_model_tasks.consent_text import describe_structure
from ....status.unsupported_tasks import describe_obstacle
from ....status.waits import Wait, WaitCause
from ....status.wording import Subject, describe_wait
from ....text.formatting import format_list
from ...events import TaskId
from ..owner_decision import OwnerDecision
from .consent_text import WAIVER_SCOPE, describe_removal, describe_withdrawal, disclosure_summary
from .status_fields import TaskStatus

UNLIMITED_ROWS: Final = 2**40
"""The `max_rows` reported for a secure aggregation task without a row limit. It is the largest
value that a task can declare.
"""

COLUMN_FIELDS: Final = tuple(field.name for field in fields(Column))
"""Names of the fields that describe a column in a task definition."""


@dataclass(slots=True)
class UnsupportedTaskOffer:
    """A task created by a newer software release, which this device can list but not run.

    It reports the same fields as a supported task, with unknown values left empty.
    """

    task_id: TaskId
    card: bytes
    decision: OwnerDecision
    task: UnsupportedTask

    @property
    def original_id(self) -> TaskId:
        return self.task_id

    def is_over(self, now: float) -> bool:
        return self.decision is OwnerDecision.LEFT

    def leave(self, now: float, *, erase: bool) -> None:
        self.decision = OwnerDecision.LEFT

    def describe(self) -> dict[str, Any]:
        """Return the task definition as JSON values, with placeholders for the fields that this
        software version cannot read.
        """
        description = describe_common_fields(self.task_id, self.task, self.decision)
        obstacle = describe_obstacle(self.task)
        return description | {"obstacle": obstacle, "unknown": list(self.task.unknown)}

    def status(self) -> TaskStatus:
        """Return the status of a task that needs newer software.

        If accepted, it is reported as failed so that callers do not wait forever.
        """
        state = "failed" if self.decision == OwnerDecision.ACCEPTED else self.decision.value
        status = build_empty_status(self.task_id, self.task, state, Wait(WaitCause.UNSUPPORTED))
        return status | {"why": describe_obstacle(self.task)}


def describe_common_fields(
    task_id: TaskId, task: UnsupportedTask, decision: OwnerDecision
) -> dict[str, Any]:
    """Describe the fields that tasks of every format have as JSON values. Those of built-in models
    are present but empty.
    """
    return {
        "id": task_id.hex(),
        "name": task.name,
        "about": task.about,
        "model": task.model,
        "model_title": task.model,
        "alpha": 0.0,
        "columns": [],
        "settings": {},
        "is_evaluated": False,
        "target": "",
        "classes": [],
        "thresholds": {"min_rows": 1, "min_peers": 1},
        "encoding": "",
        "privacy": "",
        "author": task.author.hex(),
        "created": task.created,
        "ends": task.ends,
        "updates": None,
        "epsilon": None,
        "min_version": None,
        "is_extensible": False,
        "accepts_proposals": False,
        "original_id": task_id.hex(),
        "expected": [],
        "leaves": "",
        "disclosure": [],
        "form": None,
        "removal": "",
        "waiver": None,
        "leaving": None,
        "stopping": "",
        "obstacle": None,
        "unknown": [],
        "decision": decision.value,
    }


def build_empty_status(
    task_id: TaskId,
    task: UnsupportedTask | Task,
    state: str,
    wait: Wait | None,
    reference: str | None = None,
) -> TaskStatus:
    """Return the status of a task without a built-in model as JSON values. Its progress and scores
    are present but empty. `reference` replaces an ambiguous name in commands.
    """
    explanation = describe_wait(wait, Subject(task.name, task_id, reference=reference))
    return {
        "id": task_id.hex(),
        "name": task.name,
        "model": task.model,
        "created": task.created,
        "state": state,
        "wait": explanation["wait"],
        "why": explanation["why"],
        "next": explanation["next"],
        "epoch": 0,
        "exchanges": 0,
        "bytes_sent": 0,
        "bytes_received": 0,
        "history": [],
        "history_alone": [],
        "history_now": [],
        "joined": [],
        "is_settled": False,
        "in_doubt": 0,
        "is_forgotten": None,
        "rows": None,
        "test_rows": None,
        "peers": None,
        "rows_total": None,
        "metric": None,
        "alone": None,
        "now": None,
        "alarm": None,
        "notice": None,
        "evaluation": None,
        "typical_error": None,
        "recall_alone": None,
        "recall": None,
        "importance": None,
        "assessment": None,
    }


def describe(task_id: bytes, task: Task) -> dict[str, Any]:
    """Return a task's definition and privacy disclosures as JSON values for the CLI and the REST
    API.
    """
    record = derive_task_record(task)
    details = record.list_details()
    target_range = [task.target.low, task.target.high]
    has_structure = task.has_submodels or task.cluster_names
    extra_targets = [target.name for target in task.extra_targets or ()]
    description = {
        "id": task_id.hex(),
        "name": task.name,
        "about": task.about,
        "model": task.model,
        "model_title": KINDS[task.model].title,
        "alpha": task.alpha,
        "columns": [
            {name: getattr(column, name) for name in COLUMN_FIELDS} for column in task.columns
        ],
        "settings": settings_of(task),
        "is_evaluated": bool(task.is_evaluated),
        "target": task.target.name,
        **({} if task.target.low is None else {"target_range": target_range}),
        "classes": list(task.target.classes),
        "thresholds": thresholds(task),
        "encoding": task.encoding,
        **({} if task.protocol == "gossip" else {"protocol": task.protocol}),
        "privacy": task.privacy,
        "author": task.author.hex(),
        "created": task.created,
        "ends": task.ends,
        "updates": task.updates,
        "epsilon": task.epsilon,
        "min_version": task.min_version,
        **({"structure": describe_structure(task)} if has_structure else {}),
        **({"forecast": asdict(task.forecast)} if task.forecast else {}),
        **({"optional_columns": True} if task.optional_columns else {}),
        **({"cluster_names": list(task.cluster_names)} if task.cluster_names else {}),
        **({"cluster": task.cluster} if task.cluster else {}),
        **({"extra_targets": extra_targets} if extra_targets else {}),
        **_describe_definitions(task),
        "is_extensible": bool(task.is_extensible),
        "accepts_proposals": accepts_proposals(task),
        "original_id": (task.amends or task_id).hex(),
        "expected": [peer.hex() for peer in task.expected or ()],
        "leaves": " ".join(details),
        "disclosure": details,
        "form": build_task_form(task, record, describe_withdrawal(task)).to_dict(),
        "removal": describe_removal(task),
        "waiver": WAIVER_SCOPE if task.uses_ledger else None,
        "leaving": disclosure_summary(task),
        "stopping": describe_withdrawal(task),
        "obstacle": None,
        "unknown": [],
    }
    add_local_columns(description, list_local_columns(task, {}))
    return description


def add_local_columns(description: dict[str, Any], names: Sequence[str]) -> None:
    """Name a task's local columns in its description and in its consent form."""
    if names:
        form = description["form"]
        phrase = f"{format_list(names)} (read only on this device, unless withheld)"
        form["also_reads"] = ", and ".join(filter(None, (form["also_reads"], phrase)))
        description["local_columns"] = list(names)


def _describe_definitions(task: Task) -> dict[str, Any]:
    if task.definitions is None:
        return {}
    return {
        "definitions": asdict(task.definitions),
        "definition_lines": list_definition_lines(task.definitions),
    }


def thresholds(task: Task) -> dict[str, int]:
    """Return a task's limits on rows per device, number of peers and tolerated colluders, with
    defaults filled in.
    """
    limits = task.thresholds
    summary = {"min_rows": limits.min_rows, "min_peers": limits.min_peers}
    max_rows = limits.max_rows or (UNLIMITED_ROWS if task.uses_ledger else DEFAULT_MAX_ROWS)
    return summary | (
        {"max_rows": max_rows, "colluders": task.colluders} if task.has_private_sums else {}
    )


def check_size(task: Task) -> None:
    """Raise OutOfBounds if a task's statistics, weights or other shared arrays exceed the size
    limit of one transfer (SPEC 7.1.6).
    """
    for part in task.parts:
        try:
            layout(task, part)
        except BadManifest as error:
            raise OutOfBounds(
                f"{part} of {task.model} would be {error}; leave out columns or classes, or ask for a smaller model"
            ) from None

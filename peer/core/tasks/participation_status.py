"""The state of a task with a built-in model, as `chinwag status` and the web page report it."""

from __future__ import annotations

from typing import Any, NamedTuple

from ...consent.grants import DenialReason
from ...learning.models import kind_of
from ...learning.stats.sufficient_statistics import pooled_rows
from .participation import Participation
from .references import format_reference


class TaskState(NamedTuple):
    """The name of a task's state, with an explanation for the owner and a suggested command."""

    name: str
    reason: str | None = None
    command: str | None = None


def describe_state(participation: Participation, partners: int, now: float) -> TaskState:
    """Return the state of a task in which `partners` other devices currently take part."""
    thresholds = participation.task.thresholds
    reference = format_reference(participation.task.name, participation.task_id)
    if participation.decision == "left":
        if participation.is_unlearned:
            return TaskState("left", "this device has left the task, and the others' model is free of its rows")
        return TaskState("left", "this device has left the task")
    if participation.is_closed:
        return TaskState("ended", "its author has closed the task; a model that this device has stays usable")
    if participation.decision == "offered":
        return TaskState("offered", "waiting for your consent; this device shares nothing", f"chinwag task show {reference}")
    if participation.denial is not None:
        reason = f"{participation.denial.value}: this device shares nothing, but its model still predicts"
        return TaskState("paused", reason, suggest_remedy(participation.denial, reference))
    if participation.problem:
        return TaskState("failed", participation.problem, participation.problem_next)
    if not participation.facts:
        return TaskState("preparing", "reading the rows")
    if participation.has_ended(now):
        return TaskState("ended", "the task's end date has passed; the model stays usable")
    if not participation.has_rows:
        rows = participation.facts.get("train_rows", 0)
        return TaskState("listening", f"{rows} training rows here, but the task needs {thresholds.min_rows}: this device only predicts")
    if partners + 1 < thresholds.min_peers:
        return _describe_missing_peers(participation, partners + 1)
    if not partners:
        return TaskState("running", "no neighbour takes part yet")
    return TaskState("running")


def suggest_remedy(denial: DenialReason, reference: str) -> str:
    """Return the command that shows or removes the reason why the owner's terms forbid sharing for the task `reference`."""
    if denial is DenialReason.PAUSED:
        return "chinwag resume"
    if denial is DenialReason.DAMAGED:
        return f"chinwag grant {reference} --no-terms"
    return "chinwag grants"


def _describe_missing_peers(participation: Participation, devices: int) -> TaskState:
    task = participation.task
    present = f"{devices} of {task.thresholds.min_peers} peers are here"
    if not (task.has_private_sums and participation.statistics.is_shared):
        return TaskState("listening", f"{present}: this device contributes nothing until there are enough")
    command = None
    if devices < task.quorum:
        command = f"chinwag task new {format_reference(f'{task.name}-open', participation.task_id)} --privacy open"
    return TaskState("listening", f"{present}: until there are more, the model stays as it is, including departed devices' data", command)


def describe_status(participation: Participation, partners: int, in_doubt: int, now: float) -> dict[str, Any]:
    """Return a task's state, progress and scores as JSON values. `in_doubt` is the number of exchanges with an unknown outcome."""
    task = participation.task
    facts = participation.facts
    scoring = participation.scoring
    state = describe_state(participation, partners, now)
    status = {
        "id": participation.task_id.hex(),
        "name": task.name,
        "model": task.model,
        "state": state.name,
        "why": state.reason,
        "next": state.command,
        "rows": facts.get("train_rows"),
        "test_rows": facts.get("test_rows"),
        "epoch": participation.statistics.number,
        "exchanges": participation.exchanges,
        "bytes_sent": participation.bytes_sent,
        "bytes_received": participation.bytes_received,
        "metric": facts.get("metric"),
        "alone": facts.get("alone"),
        "now": scoring.now,
        "history": scoring.curve(),
        "in_doubt": in_doubt,
        "is_forgotten": participation.is_unlearned,
        "alarm": scoring.alarm,
        "evaluation": None,
        **_describe_result(participation),
        **scoring.describe_metrics(facts),
    }
    if task.cluster:
        status["cluster"] = task.cluster
    if "evaluation" in participation.parts:
        status["evaluation"] = participation.parts["evaluation"].summary()
    return status


def _describe_result(participation: Participation) -> dict[str, Any]:
    """Return the numbers of devices and rows in the task's current model, and whether it has converged."""
    result = participation.statistics.result
    if result is None:
        return {"peers": None, "rows_total": None, "is_settled": False, "notice": None}
    rows = pooled_rows(result.arrays)
    return {
        "peers": round(result.facts["peers"]),
        "rows_total": None if rows is None else round(rows),
        "is_settled": bool(result.facts["is_settled"]),
        "notice": kind_of(participation.task).notice(participation.task, result.arrays),
    }

"""REST endpoints for the leave-one-site-out validation of a task. Its author requests one by
revising the task.
"""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING, Final

import msgspec
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from protocol.cards.site_validation import count_required_sites, find_validation_obstacle
from protocol.cards.task_requirements import SITE_VALIDATION
from protocol.cards.tasks import Task
from protocol.model_registry import KINDS

from ...analytics.validation_report import (
    build_forest_plot,
    format_table,
    list_footnotes,
    read_report,
)
from ...core.events import TaskId
from ...core.tasks.owner_decision import OwnerDecision
from ...daemon.data_sources import has_chosen_split
from ...home.config import TaskTable
from ...local_api.api_client import check_task_supported
from ...reports.plots import render_svg
from ...schemas.responses import Status, TaskStatus
from ...schemas.responses import Task as TaskSummary
from ...schemas.responses.validation import ValidationStatus
from ...status.waits import WaitCause
from ...tabular.mapping.column_names import fold_name
from ...text.formatting import join_names
from ..routing import json_route, resolve_task
from ..static import HEADERS

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon

NO_SCORES_IMAGE: Final = '<svg xmlns="http://www.w3.org/2000/svg" width="400" height="30"><text y="20">No site has scores.</text></svg>'


def routes(daemon: Daemon) -> list[Route]:
    async def get_validation(request: Request) -> ValidationStatus:
        """Return the scores of each site on a model that was trained without it, or the reason why
        there are none.
        """
        return describe_validation(daemon, request)

    async def get_plot(request: Request) -> Response:
        """Return the forest plot of a task's validation by site, or an image that says that there
        are no scores.
        """
        report = describe_validation(daemon, request).result
        plot = build_forest_plot(report) if report is not None else None
        image = NO_SCORES_IMAGE if plot is None else render_svg(plot)
        return Response(image, media_type="image/svg+xml", headers=HEADERS)

    return [
        json_route("GET", "/models/{id}/validation", get_validation, command="chinwag validate"),
        json_route(
            "GET",
            "/models/{id}/validation/plot",
            get_plot,
            "image/svg+xml",
            command="chinwag validate --output",
        ),
    ]


def describe_validation(daemon: Daemon, request: Request) -> ValidationStatus:
    """Return the state of the validation of the task in the request path."""
    task_id, fields = resolve_task(daemon, request)
    check_task_supported(fields)
    summary = msgspec.convert(fields, TaskSummary)
    status = ValidationStatus(id=summary.id, name=summary.name, state="unavailable")
    task = daemon.node.built_in_tasks.get(task_id)
    if task is None:
        return msgspec.structs.replace(
            status, why="Only a built-in model can be validated by site."
        )
    device = msgspec.convert(daemon.status(), Status)
    progress = next((each for each in device.tasks if each.id == summary.id), None)
    if not task.is_validated:
        obstacle = _find_obstacle(
            task, summary, progress, device, _suggest_new_task(daemon, task_id, task)
        )
        if obstacle is None:
            return msgspec.structs.replace(status, state="available")
        return msgspec.structs.replace(status, why=obstacle[0], next=obstacle[1])

    arrays = daemon.node.get_model_arrays(task_id) or {}
    statistics = {name.removeprefix("statistics/"): array for name, array in arrays.items()}
    names = {bytes.fromhex(member.id): member.name for member in device.members}
    names[bytes.fromhex(device.peer)] = device.name
    report = read_report(task, statistics, names)
    if report is not None:
        footnotes = list_footnotes(report)
        for site in report.sites:
            if site.name == device.name and summary.decision == OwnerDecision.ACCEPTED:
                table = daemon.sources.table(task_id, task.name)
                footnotes += _describe_own_rows(task, table, progress, site.rows)
        return msgspec.structs.replace(
            status, state="done", result=report, table=format_table(report), footnotes=footnotes
        )
    if summary.is_closed:
        return msgspec.structs.replace(
            status, why=f"{task.name} was closed before its validation finished."
        )
    if summary.decision != OwnerDecision.ACCEPTED:
        why = f"This device has not accepted {task.name} with its validation."
        return msgspec.structs.replace(
            status, why=why, next=shlex.join(["chinwag", "task", "accept", task.name])
        )
    why = "training the model, and one more without each site"
    # While the task trains, its own text changes with every step.
    if progress and progress.why and progress.wait and progress.wait.cause != WaitCause.TRAINING:
        why = progress.why
    return msgspec.structs.replace(
        status,
        state="waiting",
        why=f"{why[:1].upper()}{why[1:].rstrip('.')}.",
        next=progress.next if progress else None,
    )


def _describe_own_rows(
    task: Task, table: TaskTable, progress: TaskStatus | None, n_scored: int
) -> list[str]:
    """Say whether all of this device's rows were scored, and how to include the rest. The other
    sites' files are not known here.
    """
    if progress is None or progress.rows is None:
        return []
    name = shlex.quote(task.name)
    sentences = []
    n_held_out = progress.test_rows
    if n_held_out and table.test:
        sentences.append("This device did not score the rows of its test file.")
    elif n_held_out:
        reason = "by its owner's choice" if has_chosen_split(table) else "as it did before"
        sentences.append(
            f"This device holds out {n_held_out:,} of its rows {reason}, and did not score them."
        )
        sentences.append(f"To include them, run: chinwag task accept {name} --holdout 0")

    n_waiting = progress.snapshot.waiting_rows if progress.snapshot else 0
    if n_waiting:
        minimum = task.thresholds.min_rows
        sentences.append(
            f"This device did not score {n_waiting:,} of its rows, because adding fewer than {minimum} could reveal them."
        )
        sentences.append(
            f"They wait for more rows. To accept that risk and include them now, run: chinwag approve {name}"
        )
    elif n_scored != progress.rows or not progress.is_current:
        sentences.append(
            "These scores are not yet of this device's current rows. For the reason, run: chinwag status"
        )
    if not sentences:
        sentences.append(f"This device scored all of its {n_scored:,} rows.")
    sentences.append(
        f"To see whether another site left rows out, run there: chinwag validate {name}"
    )
    return sentences


def _suggest_new_task(daemon: Daemon, task_id: TaskId, task: Task) -> str:
    """Return the command that creates a validated task on the same columns, under another name."""
    table = daemon.sources.table(task_id, task.name)
    dataset = daemon.datasets.registry.find(table.source) if table.source else None
    options = ["--privacy", "sums", "--updates", "per-site", "--validate"]
    if dataset is None or task.definitions is not None:
        return f"create a task of another name with {' '.join(options)}"
    target = task.target.name
    names = [target, *(column.origin for column in task.columns)]
    used = {fold_name(table.map.get(name, name)) for name in names}
    words = ["chinwag", "task", "new", f"{task.name}-validated", "--data", dataset.name]
    words += ["--target", table.map.get(target, target), "--model", task.model]
    words += [f"--drop={name}" for name in dataset.columns if fold_name(name) not in used]
    return shlex.join([*words, *options])


def _find_obstacle(
    task: Task, summary: TaskSummary, progress: TaskStatus | None, device: Status, new_task: str
) -> tuple[str, str | None] | None:
    """Return the reason why this device cannot request a task's validation now and a remedy, or
    None if it can. `new_task` is the remedy if no revision would help.
    """
    name = shlex.quote(task.name)
    obstacle = find_validation_obstacle(task)
    if obstacle is not None:
        remedy = None
        if task.has_private_sums and "per-site" in obstacle:
            remedy = f"chinwag task revise {name} --updates per-site"
        elif "per-site" in obstacle:
            remedy = new_task
        return f"{task.name} cannot be validated: {obstacle}.", remedy
    if summary.is_closed:
        return f"{task.name} is closed.", new_task
    if summary.maintainer != device.peer:
        author = summary.maintainer_name or "a member that takes it over"
        return (
            f"{task.name} has not been validated, and only its author can request that.",
            f"ask {author} to run chinwag validate {name}",
        )

    contributors: list[str] = []
    if progress is not None:
        contributors = progress.contributors or []
    members = [member for member in device.members if member.name in contributors]
    lacking = [member.name for member in members if SITE_VALIDATION not in member.capabilities]
    if lacking:
        return (
            f"The software on {join_names(lacking)} lacks validation by site.",
            "update Chinwag there",
        )
    required = count_required_sites(task)
    if 0 < len(contributors) < required:
        title = KINDS[task.model].title
        return (
            f"Validating {title} needs {required} sites, and {task.name} has {len(contributors)}.",
            None,
        )
    return None

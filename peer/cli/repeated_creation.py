"""The detection of a repeated `task new` or `study new`, so that a script can run twice.

Only the typed options are compared, because defaults follow the data and the size of the network,
and both change. An option matches if it was typed when the work was created here, or if the first
or the current revision has its value. The first test covers the options that no card states, and
the second covers revisions and work that was created in another way.
"""

from __future__ import annotations

import hashlib
import json
import shlex
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Literal

import click
from click.core import ParameterSource

from ..client import routes
from ..client.responses import unwrap_response
from ..client.sources import resolve_storable_source
from ..core.tasks.activity_kinds import StudyActivity
from ..core.tasks.owner_decision import OwnerDecision
from ..local_api.api_client import Control
from ..terminal.output import CommandOutput
from ..text.errors import ControlError, Exit
from .tasks.evaluation_options import get_evaluation_fields
from .tasks.resolve import decode_activities, fetch_studies

if TYPE_CHECKING:
    from ..core.tasks.activity import Activity

FOLDER: Final = "typed-options"
"""The folder with a file for each task or study that a command has created here. It holds digests,
because a source can name a password.
"""

NOT_COMPARED: Final = ("name", "is_sure", "is_dry_run")

REMEDIES: Final = {
    "task": (
        "Revise it, or close it first. This device's own choices change with chinwag task accept.",
        "chinwag task revise {} --help",
    ),
    "study": ("Close it first, or choose another name.", "chinwag study close {}"),
}
"""The advice and the next command after other options, for each group of commands."""


def _fetch_tasks(control: Control) -> list[Activity]:
    return decode_activities(routes.STATUS.call(control), routes.TASKS.call(control).tasks, [])


def _fetch_studies(control: Control) -> list[Activity]:
    return [StudyActivity(unwrap_response(each)) for each in fetch_studies(control)]


LISTINGS: Final = {"task": _fetch_tasks, "study": _fetch_studies}


def record_creation(out: CommandOutput, created_id: str) -> None:
    """Store the options with which the current command has created a task or study."""
    from ..home.atomic_files import make_private_folder, write_atomic

    digests = {name: _digest(value) for name, value in _list_typed_options().items()}
    make_private_folder(out.home / FOLDER)
    write_atomic(out.home / FOLDER / f"{created_id}.json", json.dumps(digests).encode())


def report_repetition(out: CommandOutput, name: str, group: Literal["task", "study"]) -> bool:
    """Print the result and return True if the current command's task or study is running already.

    Raises ControlError if it runs with other options. Another device's namesake counts only once
    this device takes part in it.
    """
    activities = LISTINGS[group](Control.of(out.home))
    for activity in (each for each in activities if each.name == name):
        recorded = _load_digests(out.home, activity)
        is_own = recorded is not None or activity.decision is OwnerDecision.ACCEPTED
        if is_own and not activity.is_closed and activity.state != "ended":
            _check_options(out.home, activity, recorded or {}, group)
            _report_unchanged(out, activity, group)
            return True
    return False


def _check_options(home: Path, activity: Activity, recorded: Mapping[str, str], group: str) -> None:
    typed = _list_typed_options()
    unrecorded = [name for name, value in typed.items() if recorded.get(name) != _digest(value)]
    revisions = _describe_revisions(home, activity) if unrecorded else []
    flags = {each.name: each.opts[0] for each in click.get_current_context().command.params}
    others = [
        flags[name]
        for name in unrecorded
        if not any(_has_option(revision, name, typed[name]) for revision in revisions)
    ]
    if not others:
        return
    advice, command = REMEDIES[group]
    sentence = f"The {group} {activity.name} is running already, and was not created with this {' and '.join(others)}."
    remedy = command.format(shlex.quote(activity.name))
    raise ControlError(f"{sentence} {advice}", remedy, Exit.REFUSED)


def _report_unchanged(out: CommandOutput, activity: Activity, group: str) -> None:
    found = f"{activity.name} ({activity.id[:8]}) exists already"
    accept = shlex.join(["chinwag", group, "accept", activity.name])
    is_analyst_only = _list_typed_options().get("no_contribute")
    if activity.decision is OwnerDecision.OFFERED and not is_analyst_only:
        raise ControlError(f"{found}, but lacks this device's rows.", accept, Exit.FAILED)
    result = {"id": activity.id, "name": activity.name, "changed": False}
    out.print_result({**activity.description, **result}, f"{found}, so nothing was changed.")
    if activity.decision is OwnerDecision.LEFT:
        out.next(accept, "to take part again")


def _list_typed_options() -> dict[str, Any]:
    """Return the values of the options on the current command line, by parameter name."""
    context = click.get_current_context()
    typed = {
        name: value
        for name, value in context.params.items()
        if context.get_parameter_source(name) is ParameterSource.COMMANDLINE
        and name not in NOT_COMPARED
    }
    if "source" in typed and Path(typed["source"]).exists():
        typed["source"] = resolve_storable_source(typed["source"])
    return typed | get_evaluation_fields()


def _digest(value: object) -> str:
    """Hash an option's value. For a plan, that is the content of its file."""
    content = value.read_bytes() if isinstance(value, Path) else repr(value).encode()
    return hashlib.sha256(content).hexdigest()


def _load_digests(home: Path, activity: Activity) -> dict[str, str] | None:
    """Return the recorded options of any revision, or None if no command has created it here."""
    for each in (activity.id, *activity.description.get("former_ids", ())):
        try:
            return dict(json.loads((home / FOLDER / f"{each}.json").read_bytes()))
        except OSError, ValueError:
            continue
    return None


def _describe_revisions(home: Path, activity: Activity) -> list[dict[str, Any]]:
    """Return the values of the current and the first revision, and this device's settings."""
    import msgspec

    from protocol.cards.tasks import open_built_in_task

    from ..client.task_lookup import load_saved_task, open_data_sources
    from ..core.tasks.reporting.summary import describe
    from ..core.tasks.revisions import TaskLineage

    if not activity.reports_convergence:
        return [dict(activity.description)]
    task_id, task, saved = load_saved_task(home, activity.id)
    table = open_data_sources(home, saved).table(task_id, task.name)
    local = msgspec.structs.asdict(table) | table.serving
    first_id = [task_id, *TaskLineage(saved).list_former(task_id)][-1]
    revisions = []
    for each in (task_id, first_id):
        card = describe(each, open_built_in_task(saved.tasks[each].card))
        targets = [card["target"], *card.get("extra_targets", ())]
        revisions.append(local | card | card["settings"] | card["thresholds"] | {"target": targets})
    return revisions


def _has_option(revision: Mapping[str, Any], name: str, value: Any) -> bool:
    """Return True if a revision is known to have an option's value."""
    if name == "drop":
        return all(
            column.get("source") not in value and column["name"] not in value
            for column in revision.get("columns", ())
        )
    if name == "classes":
        labels = [label.strip() for text in value for label in text.split(",")]
        return set(labels) <= set(revision.get("classes", ()))
    return json.dumps(revision.get(name), default=str) == json.dumps(value, default=str)

"""Lookup of a task by name or id, in the local store or in the daemon's list."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from ..local_api.api_client import Control, match_tasks
from ..text.errors import ControlError, Exit
from . import routes
from .responses import unwrap_response, view_response

if TYPE_CHECKING:
    from protocol.cards.tasks import Task, UnsupportedTask

    from ..core.events import TaskId
    from ..core.persisted_records import Saved
    from ..core.tasks.serving.serving_revision import RevisionState
    from ..daemon.data_sources import DataSources
    from ..schemas.responses import Task as TaskSummary
    from ..schemas.responses import TaskStatus
    from ..schemas.study_schemas import StudySummary
    from ..web.routes.disclosure_approvals import OpenApproval


def open_task(card: bytes) -> Task | UnsupportedTask:
    """Decode a stored, signed task definition."""
    from protocol.cards.tasks import open_task

    return open_task(card)[1]


def decode_built_in_tasks(saved: Saved) -> dict[TaskId, Task]:
    """Return the definitions of the stored tasks that have built-in models."""
    from protocol.cards.tasks import NotBuiltIn, open_built_in_task

    tasks = {}
    for task_id, stored in saved.tasks.items():
        with suppress(NotBuiltIn):
            tasks[task_id] = open_built_in_task(stored.card)
    return tasks


def _list_custom_names(saved: Saved) -> list[str]:
    """Return the names of the stored tasks that train custom models."""
    from protocol.custom_models.task_definition import open_custom_task

    definitions = [open_custom_task(stored.card) for stored in saved.tasks.values()]
    return [definition.name for definition in definitions if definition is not None]


def _reject_vertical_task(saved: Saved, name: str | None) -> None:
    """Raise ControlError if a stored vertical task has this name. None matches any name."""
    import msgspec

    from ..core.vertical.stored_state import TASKS, VerticalTask

    for value in saved.values.get(TASKS, {}).values():
        task = msgspec.msgpack.decode(value, type=VerticalTask)
        if name in (None, task.card.name):
            raise ControlError(
                f"{task.card.name} is a vertical task. Its model needs the partners' columns, so it cannot be exported or used by this command.",
                "chinwag predict FILE",
                Exit.USAGE,
            )


def _reject_missing_package(saved: Saved, name: str | None) -> None:
    """Raise ControlError if a stored task with this name, or any if it is None, lacks a package."""
    from protocol.cards.tasks import find_missing_package

    from ..status.unsupported_tasks import describe_missing_package

    for stored in saved.tasks.values():
        package = find_missing_package(stored.card)
        if package is None:
            continue
        task = open_task(stored.card)
        if name in (None, task.name):
            sentence = f"The task {task.name!r} was {describe_missing_package(package)}."
            raise ControlError(sentence, "ask the task's author about the package", Exit.VERSION)


def load_saved_task(
    home: Path, name: str | None, *, for_model: bool = False
) -> tuple[TaskId, Task, Saved]:
    """Look up a task in the local database by name or id prefix, and return its id, its definition
    and the peer's stored state.

    Without a name, select the only task that has a result. Raise ControlError unless exactly one
    task matches. No daemon is required. The newest revision is returned, unless `for_model` is set
    and only an earlier one has a federated model.
    """
    from ..core.tasks.revisions import TaskLineage
    from ..core.tasks.serving.serving_revision import find_serving_revision
    from ..home.config import Home, load_config
    from ..home.store import read_saved

    load_config(Home(home))
    saved = read_saved(home)
    known = decode_built_in_tasks(saved)
    if name is None:
        matches = {task for task, _ in saved.results if task in known} or set(known)
    else:
        matches = {t for t, card in known.items() if card.name == name} or {
            t for t in known if len(name) >= 6 and t.hex().startswith(name.lower())
        }
    if not matches and any(
        name in (None, custom_name) for custom_name in _list_custom_names(saved)
    ):
        sentence = (
            "This command needs a built-in model. A custom model runs only in its own script."
        )
        raise ControlError(sentence, "chinwag model export TASK -o model.safetensors", Exit.USAGE)
    if not matches:
        _reject_missing_package(saved, name)
        _reject_vertical_task(saved, name)
    lineage = TaskLineage(saved)
    matches = {lineage.find_newest(task) for task in matches} & known.keys()
    if len(matches) > 1:
        matches = _narrow_namesakes(saved, {t: known[t] for t in matches}, for_model=for_model)
    if len(matches) == 1:
        [task] = matches
        if for_model and (former := lineage.list_former(task)):
            revisions = {each: known[each] for each in (task, *former) if each in known}
            task = find_serving_revision(_list_saved_revisions(saved, revisions)).task_id
        return task, known[task], saved
    names = ", ".join(
        sorted(
            f"{known[t].name} ({t.hex()[:8]})"
            for t in matches or known
            if not lineage.is_superseded(t)
        )
    )
    if not known:
        raise ControlError("This device knows no task yet.", "chinwag task list", Exit.FAILED)
    if not matches:
        raise ControlError(
            f"There is no task {name!r} here; there are: {names}.", "chinwag task list", Exit.USAGE
        )
    remedy = "name one, with --task for predict and evaluate, and otherwise as the argument TASK"
    raise ControlError(f"More than one task matches: {names}.", remedy, Exit.USAGE)


def _narrow_namesakes(
    saved: Saved, cards: Mapping[TaskId, Task], *, for_model: bool
) -> set[TaskId]:
    """Return the open ones of several tasks, or else the newest closed one of each name.

    With `for_model`, a name stays with its model until the owner has accepted its new task.
    """
    from ..core.tasks.notices import NoticeBoard
    from ..core.tasks.revisions import TaskLineage

    if for_model:
        lineage = TaskLineage(saved)
        joined = {lineage.find_newest(task) for task, _ in saved.results}
        joined |= {task for task in cards if saved.tasks[task].decision in ("accepted", "left")}
        cards = {task: card for task, card in cards.items() if task in joined} or cards
    board = NoticeBoard(saved)
    closed = {
        task for task, card in cards.items() if board.is_closed(card.amends or task, card.author)
    }
    by_age = sorted(closed, key=lambda task: cards[task].created)
    return (cards.keys() - closed) or set({cards[task].name: task for task in by_age}.values())


def open_data_sources(home: Path, saved: Saved) -> DataSources:
    """Return this device's data settings, which a task inherits from its earlier revisions."""
    from ..core.tasks.revisions import TaskLineage
    from ..daemon.data_sources import DataSources
    from ..home.config import Home, load_config

    return DataSources(Home(home), load_config(Home(home)), TaskLineage(saved).list_former)


def has_saved_task(home: Path, name: str) -> bool:
    """Return True if the local database holds a task with exactly this name."""
    from ..home.store import read_saved

    return any(open_task(stored.card).name == name for stored in read_saved(home).tasks.values())


def _list_saved_revisions(saved: Saved, revisions: Mapping[TaskId, Task]) -> list[RevisionState]:
    from ..core.release_rule.ledger import read_hidden_scopes
    from ..core.tasks.serving.serving_revision import RevisionState

    hides_sums = not read_hidden_scopes(saved).isdisjoint(revisions)
    states = [RevisionState.from_saved(saved, *revision) for revision in revisions.items()]
    return [each._replace(is_held=hides_sums and not each.task.has_private_sums) for each in states]


def describe_local_model(name: str) -> str:
    """Return the warning for a model that no other device has contributed to."""
    return f"This is a local model, trained on one device's rows alone: {name} has no joint model here. See chinwag status."


def has_joint_model(saved: Saved, task_id: TaskId) -> bool:
    """Return True if another device has contributed to the stored model of a revision."""
    from protocol.cards.tasks import open_built_in_task

    from ..core.tasks.serving.serving_revision import RevisionState

    task = open_built_in_task(saved.tasks[task_id].card)
    return RevisionState.from_saved(saved, task_id, task).has_joint_model


def describe_model_caveat(saved: Saved, task_id: TaskId, task: Task) -> str | None:
    """Return a warning if a stored model was trained only on local data or belongs to an earlier
    task revision, or None otherwise.
    """
    from ..core.tasks.revisions import TaskLineage

    if not has_joint_model(saved, task_id):
        return describe_local_model(task.name)
    if TaskLineage(saved).is_superseded(task_id):
        earlier = "revision or cluster" if task.cluster else "revision"
        return f"This is the model of an earlier {earlier} of {task.name}; this device has no joint model of the current one. See chinwag status."
    if "unfinished_after" in saved.results[task_id, "statistics"].facts:
        return f"The training of {task.name} was interrupted, so this is the model of its last completed step. See chinwag status."
    return None


def fetch_task(control: Control, name: str) -> TaskSummary:
    """Fetch the definition of a task by name or id prefix. Raise ControlError unless exactly one
    matches.
    """
    return find_task(routes.TASKS.call(control).tasks, name)


def match_entries[Entry: ("TaskSummary", "TaskStatus", "StudySummary", "OpenApproval")](
    entries: Sequence[Entry], reference: str
) -> list[Entry]:
    """Return the entries of a listing that a name or id prefix refers to (see `match_tasks`)."""
    descriptions = [unwrap_response(entry) for entry in entries]
    matches: list[Entry] = view_response(match_tasks(descriptions, reference))
    return matches


def find_task[Entry: ("TaskSummary", "TaskStatus", "StudySummary", "OpenApproval")](
    tasks: Sequence[Entry], name: str
) -> Entry:
    """Find a task, study or approval request in a listing by name or id prefix. Raise ControlError
    unless exactly one matches.
    """
    matches = match_entries(tasks, name)
    if len(matches) == 1:
        return matches[0]
    if matches:
        ids = ", ".join(t.id[:8] for t in matches)
        raise ControlError(
            f"{len(matches)} tasks are called {name}; name one by its id: {ids}.",
            "chinwag task list",
            Exit.USAGE,
        )
    import difflib

    near = difflib.get_close_matches(name, [t.name for t in tasks], 1)
    raise ControlError(
        f"There is no task {name!r} here{f'; did you mean {near[0]!r}?' if near else '.'}",
        "chinwag task list",
        Exit.USAGE,
    )

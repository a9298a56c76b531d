"""The `chinwag pause` and `resume` commands, which suspend and restore all sharing."""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

import click

from ...client import routes
from ...core.tasks.owner_decision import OwnerDecision
from ...local_api.api_client import READ_TIMEOUT_S, Control
from ...terminal.output import format_time, get_output
from ...text.errors import ControlError, Exit
from ..activity_lists import describe_sharing
from ..membership.commands import unneeded_yes_option
from ..root_command import Command
from ..tasks.removal import Removal, describe_withdrawals, warn_of_sleepers

if TYPE_CHECKING:
    from ...schemas.responses import Paused, Task, TaskStatus


@click.command(cls=Command, short_help="Pause all sharing.")
@unneeded_yes_option
def pause() -> None:
    """Stop sharing anything derived from this device's rows until `chinwag resume`. The pause
    persists across restarts.

    Its rows leave the others' models with the next update that each task allows, and the command
    reports whether they have. Its models remain available for predictions. To rest without
    withdrawing the rows, set sharing hours with `chinwag grant TASK --hours` instead.
    """
    out = get_output()
    warn_of_sleepers(out, _fetch_tasks(out.home))
    since = _update_pause(
        out.home, routes.PAUSE, lambda since: time.time() if since is None else since
    )
    removals = _fetch_removals(out.home)
    lines = [
        f"Sharing is paused since {format_time(since or 0.0)}: nothing derived from this device's rows leaves it."
    ]
    if removals is None:
        lines.append("Chinwag is not running, so the rows stay in the others' models until it is.")
    tasks = []
    for card, removal in removals or ():
        lines.append(f"{card.name}: {' '.join(removal.lines)}")
        tasks.append({"name": card.name, "is_removed": removal.is_removed, "why": removal.why})
    out.print_result({"paused_since": since, "tasks": tasks}, *lines)
    out.print_info(*describe_sharing(out.home, "Paused"))
    if removals:
        out.print_info(
            "To rest without withdrawing the rows, resume and set sharing hours: chinwag grant TASK --hours 22:00-06:00"
        )
    out.next("chinwag resume", "to continue sharing")


def _fetch_tasks(home: Path) -> list[TaskStatus]:
    try:
        return routes.STATUS.call(Control.of(home)).tasks
    except ControlError:
        return []  # A pause must also work without the daemon.


def _fetch_removals(home: Path) -> list[tuple[Task, Removal]] | None:
    """Return what the pause has done to each accepted task with a built-in model, or None if the
    daemon does not answer.
    """
    try:
        control = Control.of(home)
        cards = [
            card
            for card in routes.TASKS.call(control).tasks
            if card.decision == OwnerDecision.ACCEPTED and not (card.custom or card.obstacle)
        ]
        return list(zip(cards, describe_withdrawals(control, cards), strict=True))
    except ControlError:
        return None


@click.command(cls=Command, short_help="Resume sharing after a pause.")
def resume() -> None:
    """Resume all tasks that were active before `chinwag pause`.

    A task that has ended gets back the statistics that this device had shared last.
    """
    out = get_output()
    restored = [task.id for task in _fetch_tasks(out.home) if _is_restored_by_resume(task)]
    _update_pause(out.home, routes.RESUME, lambda since: None)
    out.print_result({"paused_since": None}, "Sharing has resumed.")
    out.print_info(*describe_sharing(out.home, "Sharing again"))
    for task in _list_changed_tasks(out.home, restored):
        out.note(f"Warning: {task.name} has ended, and {_describe_own_rows(task)}")


def _describe_own_rows(task: TaskStatus) -> str:
    own_rows = task.served and task.served.own_rows
    if own_rows == "absent":
        return "its model does not hold this device's rows. Resuming cannot add them."
    change = "has changed" if own_rows == "outdated" else "may have changed"
    return (
        "its model holds this device's rows as they were last shared. "
        f"The file {change} since. To withdraw those rows, run: chinwag leave {task.id[:8]}"
    )


def _is_restored_by_resume(task: TaskStatus) -> bool:
    has_ended = task.served and task.served.phase == "ended" and task.state != "left"
    return bool(has_ended and task.withdrawal and task.withdrawal.state == "heard")


def _list_changed_tasks(home: Path, ids: list[str]) -> list[TaskStatus]:
    """Return the given tasks whose file is not known to equal the rows in their model."""
    if not ids:
        return []
    # The answer comes once the reads that the end of the pause has begun are over.
    with suppress(ControlError):
        routes.READ_SOURCE.call(Control.of(home), ids[0], timeout_s=READ_TIMEOUT_S)
    tasks = [task for task in _fetch_tasks(home) if task.id in ids]
    return [task for task in tasks if task.served and task.served.own_rows != "current"]


def _update_pause(
    home: Path, route: routes.Route[Paused], change: Callable[[float | None], float | None]
) -> float | None:
    """Pause or resume data sharing through the daemon, or directly in its database if it is
    stopped.

    Return the Unix time at which the pause began, or None if sharing is active.
    """
    try:
        return route.call(Control.of(home)).paused_since
    except ControlError as error:
        if error.exit != Exit.NOT_RUNNING or not (home / "identity").exists():
            raise
    from ...core.events import Seconds
    from ...core.persisted_records import KeepPause
    from ...home.store import Store

    store = Store(home)
    try:
        since = change(store.load().paused_since)
        store.commit((KeepPause(Seconds(since) if since is not None else None),))
    finally:
        store.close()
    return since

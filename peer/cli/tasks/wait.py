"""The `chinwag task wait` command, with which a script waits for a converged joint model."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Final

import click

from ...client import routes
from ...client.responses import unwrap_response
from ...client.task_lookup import fetch_task
from ...local_api.api_client import Control, ControlError, Exit
from ...terminal.output import get_output
from ...text.formatting import format_duration, plural
from ..duration_option import DurationOption
from ..root_command import Command
from .resolve import resolve_activity

if TYPE_CHECKING:
    from ...web.responses import TaskStatus

POLL_S: Final = 0.5

BUSY_CAUSES: Final = (
    "file-changed", "reading", "loading", "forming", "turn", "training", "groups-forming",
    "groups-training", "earlier-model",
)  # fmt: skip
"""The waits during which the model is about to be replaced."""


@click.command(cls=Command, short_help="Wait until the joint model has converged.")
@click.argument("name", metavar="TASK")
@click.option(
    "--devices",
    type=click.IntRange(min=2),
    default=2,
    show_default=True,
    help="The number of devices that the model must hold, including sleeping ones.",
)
@click.option(
    "--timeout",
    "timeout_s",
    type=DurationOption(),
    default="10m",
    show_default=True,
    help="The longest wait, such as 90s or 2h.",
)
def wait(name: str, devices: int, timeout_s: int) -> None:
    """Wait until this device serves a converged joint model of TASK.

    After the timeout, the command names the cause and exits with 8. It fails at once if the task
    was left or has ended without such a model.
    """
    out = get_output()
    control = Control.of(out.home)
    if not resolve_activity(out, control, name).reports_convergence:
        sentence = "Only a task with a built-in model that every device holds can be awaited."
        raise ControlError(sentence, "chinwag watch", Exit.USAGE)
    deadline = time.monotonic() + timeout_s
    with out.busy(f"Waiting for {name}") as show:
        task = _fetch_confirmed_status(control, name, devices)
        while obstacle := find_obstacle(task, devices):
            if task.state in ("left", "ended"):
                raise ControlError(f"{task.name} has stopped: {obstacle}.", task.next, Exit.FAILED)
            if time.monotonic() >= deadline:
                sentence = (
                    f"{task.name} is not ready after {format_duration(timeout_s)}: {obstacle}."
                )
                raise ControlError(sentence, task.next or "chinwag status", Exit.TIMEOUT)
            show(f"{task.name}: {obstacle}")
            time.sleep(POLL_S)
            task = _fetch_confirmed_status(control, name, devices)
    out.print_result(
        unwrap_response(task),
        f"{task.name} has converged, with the rows of {plural(task.peers or 0, 'device')}.",
    )
    if task.why:
        out.note(task.why)
    if task.coverage and task.coverage.summary:
        out.note(task.coverage.summary)


def _fetch_confirmed_status(control: Control, name: str, n_devices: int) -> TaskStatus:
    """Return a task's status. If it looks ready, renew the served model and look again.

    A task also looks ready for a moment between reading new rows and training on them.
    """
    task = _fetch_status(control, name)
    if find_obstacle(task, n_devices):
        return task
    time.sleep(POLL_S)
    routes.RENEW_MODEL.call(control, task.id)
    return _fetch_status(control, name)


def _fetch_status(control: Control, name: str) -> TaskStatus:
    """Return the status of a task's newest revision, which can change between two requests."""
    while True:
        card = fetch_task(control, name)
        for task in routes.STATUS.call(control).tasks:
            if task.id == card.id:
                return task


def find_obstacle(task: TaskStatus, n_devices: int) -> str | None:
    """Return the reason why a task has no converged model of `n_devices` yet, or None if it has."""
    others = task.other_waits or []
    causes = [wait.cause for wait in (task.wait, *(each.wait for each in others)) if wait]
    reasons = [why.rstrip(".") for why in (task.why, *(each.why for each in others)) if why]
    if (task.peers or 0) < n_devices:
        reasons.insert(0, f"the model holds {task.peers or 0} of {n_devices} devices")
    elif isinstance(task.training_progress, float):
        reasons.insert(0, f"training {100 * task.training_progress:.0f} %")
    elif not task.is_settled or task.served_id or (task.coverage and task.coverage.is_unfinished):
        reasons.insert(0, "the model has not converged")
    elif not any(cause in BUSY_CAUSES for cause in causes):
        return None
    return "; ".join(reasons)

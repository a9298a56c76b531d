"""The `chinwag task wait` command, with which a script waits for a converged joint model."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

import click

from ...client import routes
from ...client.responses import unwrap_response
from ...client.task_lookup import fetch_task
from ...local_api.api_client import Control
from ...schemas.served_records import read_served
from ...terminal.output import get_output
from ...text.errors import ControlError, Exit
from ...text.formatting import format_duration, plural
from ..duration_option import DurationOption
from ..root_command import Command
from .resolve import resolve_activity

if TYPE_CHECKING:
    from ...schemas.responses import TaskStatus

POLL_S: Final = 0.5

MIN_READ_TIMEOUT_S: Final = 5.0
"""Seconds for the examination of the source, so that a short timeout can still report a model."""

SOURCE_GRACE_S: Final = 10.0
"""Seconds for which an unusable source is read again, in case it is being written."""

OWN_ROWS_NOTES: Final = {
    "absent": "The model does not hold this device's rows.",
    "outdated": "The model does not reflect the latest changes to this device's rows yet.",
}

REMOVED_ROWS_NOTE: Final = "The model may hold rows that were deleted or withdrawn."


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

    The model covers what this device's data held when the command began, and all work that the
    device has heard of and that proceeds by itself. If a change awaits a sleeping device, a
    deadline, more rows, an approval or budget, the command returns with a note. It forces no
    release and spends no budget. If this device holds back the new model, the command says so
    and succeeds. Custom models, vertical tasks and studies cannot be awaited.

    After the timeout, the command names the cause and exits with 8. It fails at once if the task
    was left or has ended without such a model. Instead of succeeding while this device's data
    cannot be used, it tries the data for ten more seconds and then fails.
    """
    out = get_output()
    control = Control.of(out.home)
    if not resolve_activity(out, control, name).reports_convergence:
        sentence = "Only a task with a built-in model that every device holds can be awaited."
        raise ControlError(sentence, "chinwag watch", Exit.USAGE)
    deadline = time.monotonic() + timeout_s
    with out.busy(f"Waiting for {name}") as show:
        task = _await_model(control, name, devices, timeout_s, deadline, show)
        grace_end = min(time.monotonic() + SOURCE_GRACE_S, deadline)
        while read_served(task).is_source_unusable:
            reasons = " ".join(_list_reasons(task))
            if time.monotonic() >= grace_end:
                sentence = f"The model of {task.name} may lack rows of this device, whose data cannot be used. {reasons}"
                raise ControlError(sentence, task.next or "chinwag status", Exit.FAILED)
            show(f"{task.name}: {reasons}")
            time.sleep(POLL_S)
            task = _await_model(control, name, devices, timeout_s, deadline, show)
    out.print_result(
        unwrap_response(task),
        f"{task.name} has converged, with the rows of {plural(task.peers or 0, 'device')}.",
    )
    for note in list_notes(task):
        out.note(note)


def _await_model(
    control: Control,
    name: str,
    n_devices: int,
    timeout_s: float,
    deadline: float,
    show: Callable[[str], object],
) -> TaskStatus:
    """Read the source, and return the task's status once it has a converged model."""
    _read_source(control, name, timeout_s)
    task = _fetch_renewed_status(control, name, n_devices)
    while obstacle := find_obstacle(task, n_devices):
        if read_served(task).phase == "ended":
            raise ControlError(f"{task.name} has stopped: {obstacle}.", task.next, Exit.FAILED)
        if time.monotonic() >= deadline:
            sentence = f"{task.name} is not ready after {format_duration(timeout_s)}: {obstacle}."
            raise ControlError(sentence, task.next or "chinwag status", Exit.TIMEOUT)
        show(f"{task.name}: {obstacle}")
        time.sleep(POLL_S)
        task = _fetch_renewed_status(control, name, n_devices)
    return task


def _read_source(control: Control, name: str, timeout_s: float) -> None:
    """Have the daemon begin to read whatever the task's source holds now."""
    card = fetch_task(control, name)
    try:
        routes.READ_SOURCE.call(control, card.id, timeout_s=max(timeout_s, MIN_READ_TIMEOUT_S))
    except ControlError as error:
        if error.exit == Exit.TIMEOUT:
            sentence = f"{card.name} is not ready after {format_duration(timeout_s)}: its data is still being read."
            raise ControlError(sentence, "chinwag status", Exit.TIMEOUT) from None
        raise


def _fetch_renewed_status(control: Control, name: str, n_devices: int) -> TaskStatus:
    """Return a task's status. If it is ready, first renew the stored variant that answers."""
    task = _fetch_status(control, name)
    if find_obstacle(task, n_devices):
        return task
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
    served = read_served(task)
    reasons = [why.rstrip(".") for why in _list_reasons(task)]
    # A kept model gains no devices, so the training that goes on behind it counts.
    n_held = (task.peers if served.version else served.n_devices) or 0
    if n_held < n_devices:
        reasons.insert(0, f"the model holds {n_held} of {n_devices} devices")
    elif served.is_converged:
        return None
    elif served.phase == "working" and served.progress is not None:
        reasons.insert(0, f"training {100 * served.progress:.0f} %")
    elif served.origin == "earlier-revision":
        reasons.insert(0, "only an earlier revision has a joint model here")
    else:
        reasons.insert(0, "the model has not converged")
    return "; ".join(reasons)


def list_notes(task: TaskStatus) -> list[str]:
    """Return the limits of a converged model: what it awaits, lacks or cannot erase."""
    served = read_served(task)
    notes = [*_list_reasons(task), OWN_ROWS_NOTES.get(served.own_rows), task.notice]
    history = task.model_history
    if history and history.is_notable and (history.summary or "") not in (task.notice or ""):
        notes.append(history.summary)
    if task.coverage:
        notes.append(task.coverage.summary)
    if served.may_hold_removed_rows:
        notes.append(REMOVED_ROWS_NOTE)
    return [note for note in notes if note]


def _list_reasons(task: TaskStatus) -> list[str]:
    reasons = [task.why, *(each.why for each in task.other_waits or ())]
    return [why for why in reasons if why]

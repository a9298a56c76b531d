"""`chinwag model use` for forecast tasks, which switches a task of version 0.5 to the mixture on
this device.

Each owner switches for their own device. Only the author could revise the task, and a revision
would repeat the secure sum and change the numbers that other owners' automations read.
"""

from __future__ import annotations

import shlex

import msgspec

from protocol.cards.tasks import Task

from ...home.config import TaskTable
from ...terminal.output import CommandOutput
from ...text.errors import ControlError, Exit


def choose_forecast_method(task: Task, table: TaskTable, use: str | None) -> TaskTable:
    """Return a task's settings with the owner's choice, if there is one. Raises ControlError if it
    does not suit the task.
    """
    if task.forecast is None:
        raise ControlError(
            f"{task.name} is not a forecast task, so it has no mixture.",
            "chinwag model use --help",
            Exit.USAGE,
        )
    if use is None:
        return table
    if use not in ("shared", "mixture"):
        remedy = shlex.join(["chinwag", "model", "use", task.name, "mixture"])
        raise ControlError(
            f"A forecast has no {use} model. Its mixture adapts to this device instead.",
            remedy,
            Exit.USAGE,
        )
    return msgspec.structs.replace(table, serves_mixture=use == "mixture")


def print_forecast_method(out: CommandOutput, task: Task, table: TaskTable) -> None:
    """Say what this device serves for a forecast task."""
    assert task.forecast is not None
    served = "mixture"
    if task.forecast.is_mixed:
        sentence = "this task always serves the shared model in a mixture with simple forecasts."
    elif table.serves_mixture:
        sentence = "this device serves a mixture of the shared model and simple forecasts, and adds the column `expected`."
    else:
        served = "shared"
        sentence = "this device serves the shared model, or a naive forecast while that is better."
    out.print_result(
        {"task": task.name, **table.serving, "served": served},
        f"{out.strong(task.name)}: {sentence}",
    )
    out.next(shlex.join(["chinwag", "forecast", task.name]))

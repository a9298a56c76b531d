"""The `chinwag scores` command, which shows the results of federated evaluation on all devices'
held-out rows.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from ...client import routes
from ...client.responses import unwrap_response
from ...local_api.api_client import Control
from ...terminal.output import CommandOutput, get_output
from ...text.errors import ControlError, Exit
from ..root_command import Command
from ..tasks.status import format_evaluation

if TYPE_CHECKING:
    from ...schemas.responses import Evaluation, TaskStatus


@click.command(cls=Command, short_help="Show the model's score across all devices.")
@click.argument("task", required=False)
def scores(task: str | None) -> None:
    """Show how the model of TASK scores on the held-out rows of all devices. By default, show every
    evaluated task.

    This requires a task created with --evaluate. Each device scores its own rows and shares only
    summary statistics.
    """
    out = get_output()
    tasks = routes.STATUS.call(Control.of(out.home)).tasks
    matches = [
        t
        for t in tasks
        if task is None
        or task in (t.name, t.id)
        or (len(task) >= 6 and t.id.startswith(task.lower()))
    ]
    if not matches:
        raise ControlError(
            f"There is no task {task!r} here." if task else "There is no task here.",
            "chinwag task list",
            Exit.USAGE,
        )
    evaluations = {t.name: t.evaluation and unwrap_response(t.evaluation) for t in matches}
    if not any(evaluations.values()):
        message = "There is no network-wide score yet. It requires a task created with --evaluate and a few exchanges."
        raise ControlError(message, "chinwag task show " + matches[0].name, Exit.FAILED)
    lines = [line for t in matches if t.evaluation for line in _format_scores(out, t, t.evaluation)]
    out.print_result(evaluations, *lines)


def _format_scores(out: CommandOutput, task: TaskStatus, evaluation: Evaluation) -> list[str]:
    devices = f"{round(evaluation.devices):,}" if evaluation.devices else "several"
    lines = [f"{out.strong(task.name)}  {devices} devices: {format_evaluation(task, evaluation)}"]
    if not evaluation.recall:
        return lines
    table = [["class", "recall", *(["confused with"] if evaluation.confusion else [])]]
    labels = list(evaluation.recall)
    for k, (label, recall) in enumerate(evaluation.recall.items()):
        row = [label, f"{100 * recall:.0f} %" if recall is not None else "–"]
        if evaluation.confusion:
            row.append(_format_confusions(labels, evaluation.confusion[k], k))
        table.append(row)
    lines += ["  " + line for line in out.table(table)]
    assert evaluation.calibration
    error = evaluation.calibration.error
    lines.append(f"  mean calibration error: {100 * error:.1f} percentage points")
    return lines


def _format_confusions(labels: list[str], counts: list[float], k: int) -> str:
    """Format the three classes most often predicted in place of class `k`, given its row of the
    confusion matrix.
    """
    total = sum(counts)
    wrong = sorted(
        ((n, labels[j]) for j, n in enumerate(counts) if j != k and n > 0.005 * total), reverse=True
    )
    return (
        ", ".join(f"{label} {100 * n / total:.0f} %" for n, label in wrong[:3]) if total > 0 else ""
    )

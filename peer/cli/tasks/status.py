"""The status block of a task with a built-in model."""

from __future__ import annotations

import shlex
import time
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from ...client.responses import unwrap_response
from ...reports.metric_display import format_worst_score, list_advice
from ...schemas.served_records import read_served
from ...schemas.task_headline import DOUBTFUL_CAUSES, Headline, build_headline, is_training
from ...terminal.output import CommandOutput
from ...terminal.status_blocks import StatusBlock, format_commands
from ...text.formatting import format_bytes, format_count, format_list, format_score, plural
from .served_scores import describe_certainty, describe_served_model

if TYPE_CHECKING:
    from ...learning.forecasting.report import ForecastSummary
    from ...learning.score_fields import Evaluation
    from ...schemas.responses.model_report import ModelReport
    from ...schemas.responses.task_status import SourceSize, TaskStatus
    from ...status.task_messages import TaskMessage
    from ...status.task_records import ClassCoverage, UnreadRows

JOINT_R2_REMARK: Final = ". This R² describes the shared model. It credits the differences between devices, so it can exceed that of every device."


def build_task_block(
    out: CommandOutput, task: TaskStatus, served: ModelReport | None, *, is_author: bool
) -> StatusBlock:
    """Describe a task's entry in `GET /status`. `served` is the result of `fetch_served_scores`."""
    qualifier = task.model
    if task.cluster:
        qualifier += f", cluster {task.cluster}"
    details = [task.why]
    if task.classes and task.wait and task.wait.cause == "start":
        # A new class has revised the task, so this is not its first aggregate for the owner.
        devices = format_list(task.wait.devices)
        details = [f"the model keeps answering; its update with the new class waits for {devices}"]
    if task.withdrawal and not task.is_forgotten:
        if task.blocked and task.blocked.why in task.withdrawal.why:
            details.clear()  # The withdrawal gives the same reason.
        details.append(f"{task.withdrawal.finding} {task.withdrawal.why}".strip())
    headline = build_headline(task, served)
    wait = task.wait
    is_running = task.state == "running" and not (wait and wait.cause in DOUBTFUL_CAUSES)
    if wait and wait.until and not is_running and not (wait.action or wait.deadline):
        details.append(f"this lasts until {wait.until}")
    commands = [task.next]
    others = task.other_waits or []
    if any(other.wait.action and other.wait.action.kind == "erase" for other in others):
        # The task's own step usually ends the block, but a repair must precede a destructive one.
        details += _format_step(out, commands.pop())
    for other in others:
        details += [other.why, *_format_step(out, other.next)]
    if task.submodels:
        details += task.submodels.summary
    if task.forecast:
        from ..models.forecast_display import offer_mixture

        result, score_details = _describe_forecast(out, task.name, task.forecast)
        score_details += offer_mixture(task.name, task.forecast)
    else:
        result, *lines = headline.list_lines() or ["no score yet"]
        result = out.strong(result)
        details = [*lines, *details]
        score_details = _list_model_advice(task, headline)
    if task.classes:
        waiting, command = describe_waiting_classes(task, task.classes)
        details.append(waiting)
        commands.append(command)
        if task.classes.waiting and task.classes.can_share:
            details.append(_describe_sharing(task.classes))
            commands.insert(0, shlex.join(["chinwag", "approve", task.name]))
    if task.forecast_problem:
        details.append(f"{out.bad('warning')}: There is no forecast. {task.forecast_problem}")
    if task.network_advice:
        runner = "Run" if is_author else "The author runs"
        score_details.append(f"{task.network_advice.text} {runner}: {task.network_advice.next}")
    details += [*score_details, *_list_notices(out, task), _describe_rows(task, served)]
    if task.local_columns:
        details.append(f"also reads {format_list(task.local_columns)}, only on this device")
    if task.unread:
        details.append(_describe_unread_rows(task.unread))
    if task.source_size:
        details.append(f"{out.bad('warning')}: {_describe_source_size(task, task.source_size)}")
    if task.coverage:
        details.append(task.coverage.summary)
    if task.in_doubt and not is_training(task):
        details.append(
            f"{plural(task.in_doubt, 'exchange')} in doubt, to be resolved at the next contact"
        )
    return StatusBlock("task", task.name, qualifier, headline.state, result, details, commands)


def _format_step(out: CommandOutput, command: str | None) -> list[str]:
    return ["  " + line.lstrip() for line in format_commands(out, [command])]


def list_task_details(task: TaskStatus, served: ModelReport | None) -> list[str]:
    """Return the headline, and the figures that `chinwag status` leaves to `chinwag task show`."""
    lines = build_headline(task, served).list_lines()
    if scores := served or task.assessment:
        lines.append(describe_certainty(scores, served.served if served else "shared"))
    if task.evaluation:
        lines.append(f"joint score: {format_evaluation(task, task.evaluation)}")
    if task.exchanges:
        lines.append(
            f"{plural(task.exchanges, 'exchange')}, sent {format_bytes(task.bytes_sent)}, received {format_bytes(task.bytes_received)} "
            "(this task's traffic since the daemon started)"
        )
    return lines


def describe_waiting_classes(
    task: TaskStatus, classes: ClassCoverage
) -> tuple[str | None, str | None]:
    """Return a line on the device's classes that the shared model lacks, and a command for it."""
    if not classes.waiting:
        return None, None
    line = f"waiting for the next update of the shared model: {format_list(classes.waiting)}"
    if not classes.can_personalize:
        return line, None
    if task.serving and task.serving.use != "shared":
        return f"{line}; this device knows them already", None
    command = shlex.join(["chinwag", "model", "use", task.name, "personalized"])
    return f"{line}; the personalized model knows them already, and sends nothing", command


def _describe_sharing(classes: ClassCoverage) -> str:
    rows = plural(classes.fewest_waiting or 0, "example")
    return f"you can share them now; the others would see {rows} of one class as one sum"


def _describe_forecast(
    out: CommandOutput, name: str, summary: ForecastSummary
) -> tuple[str, list[str]]:
    """Return a forecast's answer as the headline, and the lines that qualify it."""
    from ..models.forecast_answer import MAX_STATUS_SERIES, format_answers, format_warnings

    lines = format_answers(summary, MAX_STATUS_SERIES) + format_warnings(out, name, summary)
    if summary.series:
        return f"{len(summary.series):,} series", lines
    return out.strong(lines[0]), lines[1:]


def _list_model_advice(task: TaskStatus, headline: Headline) -> list[str]:
    if not task.serving or not task.assessment:
        return []
    advice = []
    assessment = unwrap_response(task.assessment)
    if task.auto_gain:  # This replaces the advice that has no number.
        advice.append(f"{task.auto_gain.text} Run: {task.auto_gain.next}")
    elif headline.advice and not task.is_worse_than_local:  # That warning has the same advice.
        advice.append(headline.format_advice(task.name))
    if task.auto_gain or task.is_worse_than_local or headline.advice:
        assessment["better"] = None
    return advice + list_advice(task.name, assessment, unwrap_response(task.serving))


def format_evaluation(task: TaskStatus, evaluation: Evaluation) -> str:
    """Format the network-wide score, the lowest device score and the spread between devices."""
    metric = task.metric
    parts = [format_score(evaluation.score, metric)]
    if evaluation.rows:
        parts[0] += f" on {plural(round(evaluation.rows), 'row')}"
    if evaluation.worst is not None:
        parts.append(f"worst device {format_worst_score(evaluation.worst, metric)}")
    parts.append(f"they differ by ±{format_score(evaluation.spread, metric)}")
    remark = JOINT_R2_REMARK if metric == "r2" else ""
    return ", ".join(parts) + remark


def _list_notices(out: CommandOutput, task: TaskStatus) -> list[str]:
    notices = []
    if task.approval and not (task.wait and task.wait.cause == "replaced"):
        notices.append(f"{out.strong('your approval is requested')}: {task.approval.exposes}")
    if task.messages:
        return notices + _format_messages(out, task.name, task.messages)
    if task.notice:
        notices.append(f"{out.strong('note')}: {task.notice}")
    return notices + [
        f"{out.bad('warning')}: {text}" for text in (task.warning, task.alarm) if text
    ]


def _format_messages(out: CommandOutput, name: str, messages: Sequence[TaskMessage]) -> list[str]:
    """Return one line for each message. Faults come first, and only they are highlighted."""
    faults = []
    others = []
    for message in messages:
        if message.doubt:
            command = shlex.join(["chinwag", "task", "dismiss", name, message.doubt.kind])
            command = out.settings.add_home_option(command)
            others += [f"doubt: {message.text}", f"  To hide this until it changes: {command}"]
        elif message.field == "notice":
            others.append(f"{out.strong('note')}: {message.text}")
        else:
            faults.append(f"{out.bad('warning')}: {message.text}")
    return faults + others


def _describe_rows(task: TaskStatus, served: ModelReport | None) -> str:
    facts = []
    count = task.peers
    if task.submodels and len(task.submodels.targets) > 1:
        # The row count is that of the largest shared model, too.
        shared = [each for each in task.submodels.targets if each.is_shared is not False]
        count = max((each.devices for each in shared), default=0)
    if task.peers and task.model == "forecast":
        facts.append(
            f"learned from {plural(task.peers, 'device')}, {plural(task.rows_total or 0, 'row')}"
        )
    elif task.served and task.served_id:
        record = task.served
        peers = format_count(record.n_devices or 0, "peer", is_estimated=record.is_estimated)
        facts.append(f"made of {peers}, {plural(record.n_rows or 0, 'row')} (an earlier revision)")
    elif count:
        epoch = f"epoch {task.epoch}"
        if read_served(task).is_unfinished and not is_training(task):
            epoch += ", still converging"
        peers = format_count(count, "peer", is_estimated=task.is_peers_estimated is True)
        is_rows_estimated = task.is_rows_estimated is True
        rows = format_count(task.rows_total or 0, "row", is_estimated=is_rows_estimated)
        # The statistics of a newcomer arrive before the weights have learned from its rows.
        coverage = task.coverage
        is_ahead = coverage and coverage.missing and len(coverage.devices) < count
        facts.append(f"{'statistics' if is_ahead else 'made'} of {peers}, {rows} ({epoch})")
    if task.rows is not None:
        record = read_served(task)
        # A running task explains this with a wait.
        is_left_out = record.phase == "ended" and record.own_rows == "absent"
        remark = " (not included)" if is_left_out and record.origin == "joint" else ""
        facts.append(f"own rows {task.rows:,}{remark}")
    if model := describe_served_model(task, served):
        facts.append(model)
    return "   ".join(facts)


def _describe_unread_rows(unread: UnreadRows) -> str:
    condition = f"at {unread.due_rows:,} rows"
    if unread.rows >= unread.due_rows:
        condition = "with the next update"
    deadline = time.strftime("%a %H:%M", time.localtime(unread.due_at))
    return f"{plural(unread.rows, 'new row')} waiting, to be read {condition} or by {deadline} (at once: chinwag reload)"


def _describe_source_size(task: TaskStatus, size: SourceSize) -> str:
    sentences = [
        f"The data has {size.size_bytes / 2**20:,.0f} MiB, and a task can learn from no more than {size.limit_bytes >> 20} MiB."
    ]
    if task.model == "forecast":
        sentences.append("Beyond that, forecasts go on from its newest part.")
    sentences.append("Move the oldest rows or files elsewhere.")
    return " ".join(sentences)

"""Terminal output for vertical federated learning: the task summary that an owner reads before
consenting, and the training status.
"""

from __future__ import annotations

from collections.abc import Mapping
from shlex import quote
from typing import TYPE_CHECKING, Any

from ..status.references import format_reference
from ..text.formatting import format_bytes, format_duration, plural
from .output import CommandOutput, UserText
from .status_blocks import StatusBlock, format_block

if TYPE_CHECKING:
    from ..schemas.responses import ScoreRequest, Status, VerticalTaskStatus


def format_offer(offer: Mapping[str, Any], to: str, *, is_dry_run: bool = False) -> list[str]:
    """Format the columns that this device offers to the device `to`, and the disclosure, as lines
    of text.
    """
    action = "Would offer" if is_dry_run else "Offered"
    summary = f"{action} {plural(len(offer['columns']), 'column')} to {to}: {', '.join(offer['columns'])}."
    return [
        summary,
        offer["disclosure"],
        f"The table has {plural(offer['rows'], 'identifier')}.",
        *offer["notes"],
    ]


def format_vertical_card(
    out: CommandOutput, task: VerticalTaskStatus, *, reuses_identifiers: bool = False
) -> list[str]:
    """Format a vertical federated learning task's purpose, columns, estimated time and traffic, and
    disclosures as lines of text.
    """
    if task.bucket_s:
        rule = f"in buckets of {task.bucket_s / 60:g} min"
    else:
        rule = f"compared as {task.id_kind}"
    return [
        f"vertical task {out.strong(task.name)} by {task.parties[0].name}",
        *([UserText(f"  {task.about}")] if task.about else []),
        f"  model     {task.model}{' with splines' if task.splines else ''}{' for ' if task.target else ''}{task.target}",
        f"  table     {task.source}, joined on {task.join_on} ({rule})",
        *(
            f"  columns   {party.name}: {', '.join(party.columns) or 'only the target'}"
            for party in task.parties
        ),
        f"  cost      {describe_cost(task)}",
        *(f"  {sentence}" for sentence in (*(task.notes or ()), *task.disclosures)),
        f"  {out.bad('warning')}: {task.warning}",
        *([f"  {task.reuse_warning}"] if reuses_identifiers else []),
    ]


def describe_cost(task: VerticalTaskStatus) -> str:
    """Describe the estimated time and traffic of training a vertical task."""
    return f"about {format_duration(task.estimated_s)} on laptops, and {format_bytes(task.estimated_bytes)} of traffic"


def format_vertical_grant(out: CommandOutput, task: VerticalTaskStatus) -> list[str]:
    """Return display lines that describe a vertical federated learning task and which prediction
    requests this device will answer.
    """
    return format_vertical_card(out, task) + (
        [] if task.is_lead else [f"  scores    allowed: {task.predictions}"]
    )


def build_offer_blocks(status: Status) -> list[StatusBlock]:
    """Describe the columns that other devices have offered for vertical tasks, unless a task uses
    them already.
    """
    vertical = status.vertical
    if not vertical:
        return []
    parties = [
        (party.name, party.columns)
        for task in vertical.tasks
        if task.state != "left"
        for party in task.parties
    ]
    blocks = []
    for offer in vertical.offers:
        if (offer.name, offer.columns) in parties:
            continue
        details = [f"{offer.name} offers these columns: {', '.join(offer.columns)}"]
        command = (
            f"chinwag task new NAME --join-on COLUMN --with {quote(offer.name)} --target COLUMN"
        )
        blocks.append(
            StatusBlock(
                "offer from", offer.name, "for a vertical task", details=details, commands=[command]
            )
        )
    return blocks


def format_vertical_task(out: CommandOutput, task: VerticalTaskStatus) -> list[str]:
    """Format a vertical task's training progress or test scores as lines of text."""
    return format_block(out, build_vertical_block(task))


def build_vertical_block(task: VerticalTaskStatus) -> StatusBlock:
    """Describe a vertical task's entry in `GET /status`."""
    report = task.report
    lead, *partners = (party.name for party in task.parties)
    role = f"with {', '.join(partners)}" if task.is_lead else f"led by {lead}"
    details: list[str | None] = []
    if report.batches:
        batches = plural(report.batches, "batch", "batches")
        details.append(
            f"matched {plural(report.matched_rows or 0, 'row')} in {batches}, of which {report.train_rows:,} for training"
        )
    if report.dropped:
        details.append(
            f"dropped as too rare to stay hidden (add rows or merge categories): {'; '.join(report.dropped)}"
        )
    if report.clipped:
        details.append(f"clipped a few values far from the usual ones: {', '.join(report.clipped)}")
    if report.replaced_rows:
        details.append(
            f"replaced {plural(report.replaced_rows, 'row')} that stood out from all others"
        )
    if not task.is_lead and task.state not in ("offered", "left"):
        details.append(
            f"scores allowed: {task.predictions}; {plural(report.answered_rows or 0, 'row')} answered on request"
        )
    details += [report.note or None, task.why]
    commands = [task.next]
    if report.request:
        details.append(describe_request(task, report.request))
        commands.insert(0, f"chinwag task answer {format_reference(task.name, task.id)}")
    return StatusBlock(
        "task",
        task.name,
        f"vertical {task.model} {role}",
        task.state,
        _describe_result(task),
        details,
        commands,
    )


def _describe_result(task: VerticalTaskStatus) -> str:
    report = task.report
    if task.stage:
        return f"{100 * (task.progress or 0):.0f} %: {task.stage}"
    if report.metric and report.alone is not None:
        metric = {"auc": "AUC", "r2": "R²"}.get(report.metric, report.metric)
        return f"{metric} {report.joint:.3f} (alone {report.alone:.3f}) on {report.test_rows:,} held-out rows"
    if isinstance(report.joint, float):
        return f"explains {100 * report.joint:.1f} % of the variance of the scaled features"
    return ""


def describe_request(task: VerticalTaskStatus, request: ScoreRequest) -> str:
    """Describe a pending prediction request in a vertical task: which device asks, for how many
    rows, and some of their identifiers.
    """
    examples = ", ".join(request.examples) + (", …" if request.rows > len(request.examples) else "")
    return (
        f"{task.parties[0].name} asks for the scores of {plural(request.rows, 'row')}: {examples}"
    )

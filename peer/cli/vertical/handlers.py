"""The parts of `task new`, `task accept`, `watch` and `predict` that handle vertical tasks."""

from __future__ import annotations

import time
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from ...client.responses import has_field, unwrap_response, view_response
from ...client.sources import resolve_source
from ...client.vertical import check_policy, read_predictions
from ...status.references import format_reference
from ...terminal.output import CommandOutput, get_output
from ...terminal.short_form import format_request
from ...terminal.vertical_tasks import describe_cost, format_vertical_card, format_vertical_task
from ...text.errors import ControlError, Exit
from ...text.formatting import plural
from ..datasets.options import parse_mapping, resolve_table
from ..tasks.display import require_consent
from .commands import post_from_cli, post_with_answers, require_vertical_task
from .options import TABLE_PARAMETERS, reject_horizontal_options

if TYPE_CHECKING:
    from ...schemas.responses import VerticalTaskStatus
    from ...schemas.responses.vertical import JointPredictions
    from ..tasks.option_records import AcceptOptions, NewOptions

WATCH_INTERVAL_S: Final = 1.0

_FORWARDED_ON_CREATION: Final = (
    "about", "model", "alpha", "drop", "join_on", "splines", "id_kind", "bucket_s", "timezone",
    "duplicates", "reuse_identifiers",
)  # fmt: skip
"""The parameters of `task new` that are fields of `POST /vertical/tasks` as they are."""


def create_vertical_task(out: CommandOutput, name: str, chosen: NewOptions) -> None:
    """Create a vertical task from the options of `chinwag task new`, after asking the owner."""
    from ..repeated_creation import record_creation

    shared = (
        *_FORWARDED_ON_CREATION,
        *TABLE_PARAMETERS,
        "target",
        "kinds",
        "meanings",
        "size",
        "components",
        "is_sure",
        "is_dry_run",
    )
    reject_horizontal_options(shared)
    request = _build_creation_request(out, name, chosen)
    is_preview = chosen.is_dry_run or not chosen.is_sure
    entries = dict(chosen.meanings)
    task: VerticalTaskStatus = view_response(
        post_with_answers("/tasks", entries, is_dry_run=is_preview, **request)
    )
    if chosen.is_dry_run:
        out.print_info(
            *format_vertical_card(out, task, reuses_identifiers=chosen.reuse_identifiers), ""
        )
        out.print_result({"card": unwrap_response(task)}, "Dry run: nothing was created or sent.")
        return
    out.print_info(*_format_consent_request(out, task, task.source, chosen.reuse_identifiers), "")
    if is_preview:
        require_consent(out, False, "Create this task and take part in it?")
        task = view_response(post_with_answers("/tasks", entries, **request))
    record_creation(out, task.id)
    out.print_result(
        unwrap_response(task) | {"changed": True}, f"Created {out.strong(name)} ({task.id[:8]})."
    )
    out.next(
        "chinwag status",
        f"the other owners take part with: chinwag task accept {format_reference(name, task.id)}",
    )


def _build_creation_request(out: CommandOutput, name: str, chosen: NewOptions) -> dict[str, Any]:
    from protocol.vertical import MAX_PARTIES, MODELS

    defaults = out.load_config().rows
    source = chosen.source or defaults.source
    partners = [device.strip() for text in chosen.partners for device in text.split(",")]
    if not (chosen.join_on and source and 0 < len(partners) < MAX_PARTIES):
        raise click.UsageError(
            "A vertical task needs --data FILE, --join-on COLUMN, and --with DEVICE for one to three devices."
        )
    if chosen.model not in (None, *MODELS):
        raise click.UsageError(f"A vertical task can train only these models: {', '.join(MODELS)}.")
    if len(chosen.target) > 1:
        raise click.UsageError("A vertical task has one target.")
    if chosen.components and chosen.model != "pca":
        raise click.UsageError("--components applies only to --model pca.")
    target = None
    if chosen.target:
        target = chosen.target[0]
    elif chosen.model != "pca":
        target = defaults.target
    return {
        **{field: getattr(chosen, field) for field in _FORWARDED_ON_CREATION},
        "name": name,
        "source": resolve_table(out, source, chosen.sheet),
        "partners": partners,
        "target": target,
        "kinds": dict(chosen.kinds),
        "size": chosen.components or chosen.size,
    }


def accept_vertical_task(
    out: CommandOutput, task: VerticalTaskStatus, chosen: AcceptOptions
) -> None:
    """Take part in a vertical task with the options of `chinwag task accept`, after asking the
    owner.
    """
    reject_horizontal_options((*TABLE_PARAMETERS, "texts", "is_sure"))
    source = resolve_table(out, chosen.source, chosen.sheet)
    predictions = chosen.predictions
    if predictions is not None:
        check_policy(predictions)
    out.print_info(
        *_format_consent_request(out, task, source or task.source, chosen.reuse_identifiers), ""
    )
    if predictions is None and task.state == "offered" and out.is_terminal and not chosen.is_sure:
        predictions = click.prompt(
            "Allow predictions? Enter never, ask or a quota such as 1000/day",
            "ask",
            value_proc=check_policy,
        )
    require_consent(out, chosen.is_sure, "Take part in this task?")
    response = post_with_answers(
        f"/tasks/{task.id}/accept",
        parse_mapping(chosen.texts),
        source=source,
        predictions=predictions,
        disclose_values=chosen.disclose_values or None,
        reuse_identifiers=chosen.reuse_identifiers or None,
        timezone=chosen.timezone,
        duplicates=chosen.duplicates,
    )
    task = view_response(response)
    message = f"This device takes part in {out.strong(task.name)}."
    if not task.is_lead:
        message += f" Predictions allowed: {task.predictions} (change this with --predictions)."
    out.print_result(unwrap_response(task), message)
    out.next("chinwag status")


def _format_consent_request(
    out: CommandOutput, task: VerticalTaskStatus, source: str, reuses_identifiers: bool
) -> list[str]:
    assert task.form
    lines = [*(task.notes or ()), f"Training takes {describe_cost(task)}."]
    if reuses_identifiers:
        lines.append(f"{out.bad('warning')}: {task.reuse_warning}")
    is_new = has_field(task, "notes")  # Only the response to a creation has notes.
    details = "add --dry-run" if is_new else None
    return lines + format_request(
        out, task.form, dataset=Path(source).name, is_own=is_new, details=details
    )


def watch_vertical_task(out: CommandOutput, task: VerticalTaskStatus) -> None:
    """Print the status of a vertical task whenever it changes, until training has ended."""
    shown = None
    while True:
        lines = format_vertical_task(out, task)
        if lines != shown:
            out.print_result(unwrap_response(task), *lines)
            shown = lines
        if task.state not in ("waiting", "training"):
            return
        time.sleep(WATCH_INTERVAL_S)
        task = require_vertical_task(task.id)


def predict_jointly(
    task: VerticalTaskStatus,
    file: str,
    target: str,
    form: str,
    sheet: str | None,
    require_all: bool,
    timezone: str | None,
    *,
    probabilities: bool = False,
    keep_outliers: tuple[str, ...] = (),
) -> None:
    """Write the rows of `file` to `target` with the predictions of a vertical task, which its
    partners help to compute.
    """
    from ..models.input_source import open_source

    reject_horizontal_options(
        (*TABLE_PARAMETERS, "name", "target", "form", "probabilities", "keep_outliers")
    )
    out = get_output()
    with open_source(file, sheet) as source:
        response = post_from_cli(
            f"/tasks/{task.id}/predict",
            source=resolve_source(source),
            timezone=timezone,
            probabilities=probabilities,
            keep_outliers=keep_outliers,
        )
        result = read_predictions(response, require_all=require_all)
        _write_predictions(source, task.join_on, result, target, form)
    count = len(result.rows)
    joint = result.joint_rows
    if target != "-" and not result.refused:
        summary = {
            "task": task.name,
            "rows": count,
            "joint_rows": joint,
            "out": str(Path(target).absolute()),
            "notes": result.notes,
        }
        out.print_result(summary, f"{plural(count, 'row')} predicted into {target}")
    for note in (
        f"model: joint for {plural(joint, 'row')}, local for {count - joint - result.refused:,}",
        *result.notes,
    ):
        out.note(note)
    if result.next:
        out.note(f"next: {result.next}")
    if result.refused:
        problem = f"No prediction for {result.refused:,} of {plural(count, 'row')}."
        raise ControlError(problem, 'see the rows whose column `used` is "none"', Exit.SCHEMA)


def _write_predictions(
    source: str, join_on: str, result: JointPredictions, target: str, form: str | None
) -> None:
    """Write the table in the file `source` to `target`, with the prediction columns from `result`
    appended.
    """

    from ...vertical.prediction_table import append_predictions
    from ..models.input_stream import write_rows

    header, rows, style = append_predictions(
        source, join_on, {"columns": result.columns, "rows": result.rows}, target, form
    )
    write_rows(get_output(), target, header, rows, style, origins=[source])

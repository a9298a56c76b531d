"""Helpers with which commands look up a task, display its definition and ask the user for
consent.
"""

from __future__ import annotations

import re
import time
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from protocol.model_registry import KINDS

from ...client.responses import has_field, unwrap_response
from ...reports.task_descriptions import (
    MAX_NAMES_SHOWN,
    describe_source_columns,
    get_alpha_label,
    get_model_title,
)
from ...terminal.output import CommandOutput, UserText
from ...text.errors import ControlError, Exit
from ...text.formatting import format_list, plural

if TYPE_CHECKING:
    from ...schemas.responses import Accepted, Column, Task
    from ...schemas.responses.tasks import ForecastSettings


DIFFERENCING_WARNING = "With --at-once, anyone who kept the previous total can compute this device's sums by comparing it with the next."
"""Warning shown before the owner waives the release rule."""

NO_LIMIT = 2**40
"""The `max_rows` of a task without a row limit."""


def format_acceptance(answer: Accepted) -> list[str]:
    """Format the report for an accepted task: training and held-out row counts, and any notes."""
    report = answer.report
    if not report or report.train_rows is None:
        return []
    summary = f"{plural(report.train_rows, 'training row')}, {report.test_rows or 0:,} held out."
    return [summary, *(report.notes or ())]


def format_consent_request(
    out: CommandOutput, task: Task, source: str | None, mapping: Mapping[str, str]
) -> list[str]:
    """Format the short form on which an owner decides, or the whole definition if the daemon is too
    old to provide that form.
    """
    from ...client.own_columns import name_own_columns
    from ...terminal.short_form import format_request

    if not task.form:
        return format_task_card(out, task)
    form = name_own_columns(task.form, mapping)
    return format_request(
        out, form, author=name_requester(out, task), dataset=source and Path(source).name
    )


def is_own_task(out: CommandOutput, task: Task) -> bool:
    """Return True if this device is the author of a task."""
    from ...home.config import Home, NoPeerHere, load_identity

    try:
        return task.author == load_identity(Home(out.home)).peer.hex()
    except NoPeerHere:
        return False


def name_requester(out: CommandOutput, task: Task) -> str:
    """Return the name of a task's author, or "" if that is this device."""
    return "" if is_own_task(out, task) else name_author(task)


def name_author(task: Task) -> str:
    """Return the name of a task's author, or the start of its id if the name is unknown."""
    return task.author_name or task.author[:8]


def format_model_summary(out: CommandOutput, task: Task) -> list[str]:
    """Format a task's model, its ranges and its less common options, which the short consent form
    omits.
    """
    lines = [f"task {out.strong(task.name)}", f"  learns    {_describe_model(task)}"]
    ranges = _format_ranges(get_secagg_ranges(task), task.columns)
    lines += _label_lines("with", task.definition_lines or ())
    return lines + _label_lines("ranges", ranges) + _format_options(task)


def _label_lines(label: str, lines: Iterable[str]) -> list[str]:
    """Indent `lines` by the width of a label, and put `label` before the first."""
    return [f"  {'' if index else label:9} {line}" for index, line in enumerate(lines)]


def format_custom_card(out: CommandOutput, card: Task) -> list[str]:
    """Format the author, settings and disclosures of a task that trains a user-defined model as
    lines of text.
    """
    assert card.custom
    return [
        f"task {out.strong(card.name)} by {card.author_name}",
        *([UserText(f"  {card.about}")] if card.about else []),
        *(f"  {label:9} {text}" for label, text in card.custom.terms.items()),
        "  this device sends:",
        *(f"    {sentence}" for sentence in card.disclosure),
        f"  {card.stopping}",
    ]


def format_task_card(out: CommandOutput, task: Task) -> list[str]:
    """Format the definition of a task with a built-in model, as the REST API describes it, as lines
    of text.
    """
    thresholds = task.thresholds
    author = f" by {name_author(task)}" if task.author else ""
    created = f", {time.strftime('%Y-%m-%d', time.localtime(task.created))}" if task.created else ""
    lines = [f"task {out.strong(task.name)}{author}{created}"]
    if task.maintainer not in (None, task.author):
        lines.append(f"  {task.maintainer_name} has taken it over.")
    elif has_field(task, "maintainer") and task.maintainer is None and not task.is_closed:
        lines.append(
            "  Its author was revoked. Any member can take it over with: chinwag task take-over TASK"
        )
    if task.about:
        lines.append(UserText(f"  {task.about}"))
    ranges = _format_ranges(get_secagg_ranges(task), task.columns)
    lines += [
        f"  learns    {_describe_model(task)}",
        *_label_lines("from", _format_inputs(task)),
        *_label_lines("with", task.definition_lines or ()),
        *_label_lines("ranges", ranges),
        f"  missing   values {_describe_missing_values(task)}",
        f"  requires  {plural(thresholds.min_rows, 'row')} or more on a device, and {plural(thresholds.min_peers, 'device')} or more",
    ]
    if thresholds.max_rows and thresholds.max_rows < NO_LIMIT:
        lines.append(f"  limit     {thresholds.max_rows:,} rows per device")
    if task.updates:
        lines.append(f"  updates   {task.updates}")
    end = "closed by its author" if task.is_closed else _format_end(task.ends)
    lines.append(f"  ends      {end}")
    lines += _format_options(task)
    if task.leaves:
        first, *others = task.disclosure or [task.leaves]
        lines += [f"  this device sends: {first}", *(f"    {sentence}" for sentence in others)]
    if task.stopping:
        lines.append(f"  {task.stopping}")
    return lines


def _format_options(task: Task) -> list[str]:
    """Return a line for each of the less common options that a task has."""
    lines = []
    if task.cluster:
        lines.append(f"  cluster   {task.cluster}: this device trains only with that cluster")
    if task.protocol == "robust":
        lines.append(
            "  protocol  robust: devices count equally, and outlying weights are discarded"
        )
    if task.is_evaluated:
        lines.append("  scores    shared, so that each device sees the joint score (--evaluate)")
    if task.min_version:
        lines.append(f"  requires  Chinwag {task.min_version} or newer")
    return lines + [f"  {sentence}" for sentence in task.structure or ()]


def _describe_model(task: Task) -> str:
    """Describe a task's target, model and hyperparameters."""
    if task.forecast:
        return _describe_forecast(task, task.forecast)
    model = task.model
    if task.classes:
        kind = f"one of {len(task.classes)} classes ({format_list(task.classes, MAX_NAMES_SHOWN)})"
        if len(task.classes) == 1:
            kind = f"{task.classes[0]}, or a class that another device adds"
    else:
        kind = "a number"
    if task.target:
        clauses = [f"{task.target}: {kind}, by {get_model_title(model)}"]
    else:
        clauses = [get_model_title(model)]
    settings = dict(unwrap_response(task.settings)) if task.settings else {}
    if settings.pop("auto_tune", False):
        clauses.append(f"tuned automatically from alpha {task.alpha:g}")
    elif (word := get_alpha_label(task.model, task.target)) is not None:
        clauses.append(f"{word} {task.alpha:g}")
    clauses += [f"{name} {_format_setting(value)}" for name, value in settings.items()]
    return ", ".join(clauses)


def _describe_forecast(task: Task, settings: ForecastSettings) -> str:
    from protocol.cards.forecasts import format_span  # It loads the wire format.

    subject = task.columns[1].name
    if settings.is_counter:
        subject = f"the increase of {subject}"
    return f"a forecast of {subject}, {format_span(settings.step * settings.horizon)} ahead in steps of {format_span(settings.step)}"


def _format_setting(value: Any) -> str:
    if isinstance(value, list | tuple):
        return ",".join(map(str, value))
    if isinstance(value, float):
        return f"{value:g}"
    return str(value)


def _format_inputs(task: Task) -> list[str]:
    """List the task's input columns, with a separate line for each categorical or date column."""
    if task.forecast:
        return [f"{_format_column(task.columns[1])}, with the times in {task.columns[0].source}"]
    from ...learning.embeddings import NOUNS, parse_embedding

    embedding = parse_embedding([column.name for column in task.columns])
    if embedding is not None:
        vectors = f"vectors of {len(task.columns)} numbers"
        return [f"{NOUNS[embedding.medium]}s, as {vectors} from {embedding.encoder}"]
    ranges = get_secagg_ranges(task)  # These are listed separately.
    direct = [_format_column(c, has_bounds=not ranges) for c in task.columns if not c.source]
    value_type = "text" if any(c.is_category for c in task.columns) else "numbers"
    if direct:
        lines = [
            f"{plural(len(direct), 'column')} of {value_type}: {format_list(direct, MAX_NAMES_SHOWN)}"
        ]
    else:
        lines = []
    local = [f"{name}: read only on this device" for name in task.local_columns or ()]
    return [
        *lines,
        *(
            f"{source}: {description}"
            for source, description in describe_source_columns(task.columns).items()
        ),
        *local,
    ]


def get_secagg_ranges(task: Task) -> dict[str, tuple[float, float]]:
    """Return the declared (low, high) bounds of a task's numeric columns and target, or {} if it
    does not use secure aggregation.
    """
    if task.privacy != "sums":
        return {}
    ranges = {}
    for column in task.columns:
        if column.low is not None and column.high is not None:
            ranges[column.name] = (column.low, column.high)
    if task.target_range:
        low, high = task.target_range
        ranges[task.target] = (low, high)
    return ranges


def _format_ranges(
    ranges: Mapping[str, tuple[float, float]], columns: Iterable[Column]
) -> list[str]:
    """Format the (low, high) bounds of numeric columns as text, with one line for all columns that
    have the same bounds and unit.
    """
    units = {c.name: f" {c.unit}" for c in columns if c.unit}
    groups: dict[str, list[str]] = {}
    for name, (low, high) in ranges.items():
        groups.setdefault(f"{low:g} to {high:g}{units.get(name, '')}", []).append(name)
    return [f"{span}: {format_list(names, MAX_NAMES_SHOWN)}" for span, names in groups.items()]


def _format_end(ends: int | None) -> str:
    """Format a task's end time. Midnight is shown as the end of the preceding day."""
    if ends is None:
        return "when its members leave"
    if time.localtime(ends)[3:6] == (0, 0, 0):
        return f"with {time.strftime('%Y-%m-%d', time.localtime(ends - 1))}"
    return time.strftime("%Y-%m-%d %H:%M", time.localtime(ends))


def _format_column(column: Column, *, has_bounds: bool = True) -> str:
    low = column.low if has_bounds else None
    high = column.high if has_bounds else None
    if low is not None and high is not None:
        bounds = f" {low:g} to {high:g}"
    elif low is not None:
        bounds = f" from {low:g}"
    else:
        bounds = ""
    bounds = bounds or (f" up to {high:g}" if high is not None else "")
    unit = column.unit or ""
    unit = f" {unit}" if unit and unit not in re.split(r"[\s_()\[\]]+", column.name) else ""
    return f"{column.name}{bounds}{unit}"


def _describe_missing_values(task: Task) -> str:
    columns = task.columns
    allowed = [c for c in columns if c.is_gappy or c.texts]
    if not allowed:
        return "are not allowed in any column"
    if len(allowed) == len(columns):
        where = "in any column"
    else:
        where = f"in {format_list(list(dict.fromkeys(c.source or c.name for c in allowed)), MAX_NAMES_SHOWN)}"
    filled = KINDS[task.model].gaps if any(c.is_gappy for c in columns) else ""
    return f"are allowed {where}{filled}{'; in categorical columns they form a category' if any(c.texts for c in columns) else ''}"


def describe_at_once(task: Task) -> str:
    """Return the warning shown before a user waives the release rule with the --at-once option."""
    return f"{DIFFERENCING_WARNING} {task.waiver or ''}".rstrip()


def require_consent(out: CommandOutput, is_sure: bool, question: str) -> None:
    """Ask the user a yes/no question unless --yes was given (`is_sure`). Raise ControlError if they
    refuse or there is no terminal.
    """
    if is_sure:
        return
    if not out.is_terminal:
        raise ControlError(
            "Confirmation is required, but this session is not interactive.",
            out.settings.extend_command("--yes"),
            Exit.USAGE,
        )
    if not click.confirm(question, default=False):
        raise ControlError("Nothing was changed.", None, Exit.REFUSED)


def confirm_withdrawal(out: CommandOutput, is_sure: bool, question: str) -> None:
    """Ask the question only at a terminal, because a script's withdrawal must never be refused."""
    require_consent(out, is_sure or not out.is_terminal, question)

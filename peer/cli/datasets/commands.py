"""The `chinwag data` commands, which profile a local dataset and map its columns to those of a
task.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from ...client import routes
from ...client.responses import unwrap_response, view_response
from ...client.sources import resolve_source
from ...client.task_lookup import find_task, load_saved_task, match_entries
from ...core.tasks.owner_decision import OwnerDecision
from ...local_api.api_client import Control, check_task_supported
from ...tabular.mapping.column_names import ABSENCE_COST, ABSENT, KIND_KEY_SUFFIX
from ...terminal.output import CommandOutput, align_columns, get_output
from ...text.errors import ControlError, Exit
from ...text.formatting import format_list, plural
from ...text.reading_doubt import spell_out_questions
from ..consent.repeated_options import repeat_typed_options
from ..consent.term_options import TermOptions, add_term_options
from ..models.daemon_forecast import fetch_summary, print_first_answer
from ..root_command import Command, Group
from ..tasks.display import format_acceptance, require_consent
from ..tasks.series_kinds import KindChoice, build_kind_entries, readings_option, require_series
from ..vertical.commands import offer
from .options import (
    ColumnValueParam,
    accept_task,
    add_dataset_options,
    build_dataset_fields,
    column_type_option,
    load_mapping,
    parse_mapping,
    select_sheet,
    sheet_option,
    value_map_option,
)
from .profile_cache import load_profile
from .registry import add, list_datasets, refresh, remove
from .withheld import withhold

if TYPE_CHECKING:
    from ...schemas.responses import Task
    from ...tabular.profiling.column_profile import ColumnReport
    from ...tabular.profiling.dataset_profile import DataReport

MAX_CATEGORIES_SHOWN: Final = 5
"""Maximum number of categories listed per column, so that each column fits on one line of the
report.
"""


local_unit_option = click.option(
    "--unit",
    "units",
    type=ColumnValueParam("COLUMN=UNIT"),
    multiple=True,
    help="Unit of a column in the local file, e.g. temp=°F.",
)


@click.group(cls=Group)
def data() -> None:
    """Manage and inspect local datasets, and map them to a task."""


data.add_command(add)
data.add_command(list_datasets)
data.add_command(refresh)
data.add_command(remove)
data.add_command(withhold)
data.add_command(offer)


@data.command(cls=Command)
@click.argument("file", required=False)
@click.option("--target", help="Column to predict.")
@click.option("--task", "name", help="Also check that the data is compatible with this task.")
@column_type_option
@value_map_option
@sheet_option
def check(
    file: str | None,
    target: str | None,
    name: str | None,
    kinds: tuple[tuple[str, str], ...],
    meanings: tuple[tuple[str, str], ...],
    sheet: str | None,
) -> None:
    """Summarize a data file without sharing any of it.

    FILE may also be a folder or a quoted glob pattern. It defaults to the file given to init.
    """
    from ...home.dataset_mappings import describe_saved_mapping, list_recodes
    from ...worker.dataset_registration import load_saved_mapping

    out = get_output()
    if file is None:
        config = out.load_config()
        file, target = config.rows.source, target or config.rows.target
        if file is None:
            raise ControlError("Specify the file to check.", "chinwag data check FILE", Exit.USAGE)
    source = resolve_source(select_sheet(out, file, sheet) or file)
    recodes = list_recodes(load_saved_mapping(out.home, source)) | dict(meanings)
    profile = load_profile(out, source, target, dict(kinds), recodes)
    if target and any(column.tree_categories for column in profile.columns):
        from ..tasks.column_question import advise_columns

        profile = replace(profile, notes=(*profile.notes, *advise_columns(out, profile, recodes)))
    lines = format_profile(out, profile) + describe_saved_mapping(recodes, dict(meanings))
    row_count = _count_usable_rows(out.home, name, source) if name is not None else None
    if row_count is not None:
        lines.append(f"It fits the task {name}: {plural(row_count, 'row')}.")
    out.print_result(
        profile.to_json() | ({"task": name, "fits": True} if row_count is not None else {}), *lines
    )


@data.command("map", cls=Command)
@click.argument("task")
@click.argument("texts", metavar="THEIRS=OURS...", nargs=-1)
@local_unit_option
@readings_option
@click.option(
    "--cluster",
    metavar="NAME",
    help="Also declare this device's cluster, as in `chinwag task accept`.",
)
@click.option(
    "--no-propose", is_flag=True, help="On joining, add no classes or categories to the card."
)
@add_dataset_options
@add_term_options
def map_columns(
    task: str,
    terms: TermOptions,
    no_propose: bool,
    cluster: str | None,
    texts: tuple[str, ...],
    units: tuple[tuple[str, str], ...],
    readings: tuple[KindChoice, ...],
    source: str | None,
    sheet: str | None,
    test: str | None,
    holdout: float | None,
    is_sure: bool,
) -> None:
    """Map the columns of TASK to those of the local file.

    temp=Temp_C reads the task's column temp from the local column Temp_C. color_green=0 sets a
    column to 0 in every row. fault:Yes=1 maps the local value Yes in the column fault to the task's
    value 1. chol=NA declares a column that the file lacks as missing. If the file has that column,
    the entry withholds it, also from every later task and study.

    temp:-200=-200 defines how a value in a numeric column is read: as a number, or as missing (NA).
    A single example such as 1.476=1476 sets the number format of the whole column.

    --unit temp=°F declares the local unit of temp. Its values are converted to the task's unit. If
    Chinwag does not know the conversion, add the factor: --unit "glucose=mmol/L*18.016".

    --readings water=total says what a series of a forecast measures on this device.

    The mapping is saved in config.toml, and later tasks and studies on the same dataset start from
    it. THEIRS= with an empty right side removes an entry.

    A task that is only offered is joined, on the terms given as in `chinwag task accept`.
    """
    from ...client.own_columns import list_named_columns
    from ...client.proposals import ProposalQuery, find_proposal, select_proposed
    from ..consent.grants import print_terms
    from ..consent.own_columns import fetch_task_plan
    from ..tasks.accept import format_proposal
    from ..tasks.display import format_consent_request

    if not texts and not units and not readings:
        raise click.UsageError("Specify a column mapping (THEIRS=OURS), --unit or --readings.")
    out = get_output()
    source = select_sheet(out, source, sheet)
    try:
        control = Control.of(out.home)
        tasks = routes.TASKS.call(control).tasks
        if not match_entries(tasks, task):
            _refer_to_study(control, task, source, texts, units)
        task_info = find_task(tasks, task)
    except ControlError as error:
        if error.exit != Exit.NOT_RUNNING or cluster is not None or terms.to_body():
            raise
        card = _load_task_card(out.home, task)
        saved = _save_mapping(
            out.home,
            task,
            parse_mapping(texts, card) | _parse_units(units, card) | _parse_kinds(readings, card),
            build_dataset_fields(source, test, holdout),
        )
        out.print_result(
            {"task": task, "map": saved},
            f"Saved in config.toml; the daemon uses it when it starts: {_format_mapping(saved)}",
        )
        return
    check_task_supported(unwrap_response(task_info))
    updates = parse_mapping(texts, task_info) | _parse_units(units, task_info)
    updates |= _parse_kinds(readings, task_info)
    if readings and not texts and source is None:
        _check_series(control, task_info, readings)
    fields = build_dataset_fields(source, test, holdout)
    fields |= {} if cluster is None else {"cluster": cluster}
    share = list_named_columns(updates)
    plan = fetch_task_plan(control, task_info.id, fields, updates, share)
    mapping = dict(plan.map)
    proposed = None
    if task_info.decision != OwnerDecision.ACCEPTED:
        query = ProposalQuery(
            fields.get("source"), updates, False if no_propose else None, share=share
        )
        proposal = find_proposal(control, task_info, query)
        lines = [*format_proposal(task_info, proposal), *plan.notes]
        out.print_info(*lines, *format_consent_request(out, task_info, plan.source, mapping), "")
        require_consent(out, is_sure, "Take part in this task with these columns?")
        proposed = select_proposed(proposal)
    else:
        _confirm_absent_columns(out, updates, is_sure=is_sure)
    with repeat_typed_options([f"{key}={value}" for key, value in updates.items()]):
        answer = accept_task(
            out, control, task_info.id, task_info.name, fields, updates, terms, proposed, share
        )
    out.print_result(
        unwrap_response(answer) | {"map": mapping},
        f"{task_info.name}: {_format_mapping(mapping)}",
        *format_acceptance(answer),
    )
    if terms.to_body():
        print_terms(out, control, task_info.id)
    if readings:
        print_first_answer(out, control, task_info.id)
    elif out.is_terminal and not is_sure:
        _offer_to_other_tasks(out, control, task_info.id, updates)


def _confirm_absent_columns(out: CommandOutput, updates: dict[str, str], *, is_sure: bool) -> None:
    """Say what it costs to declare whole columns absent, and ask for confirmation."""
    absent = [name for name, local in updates.items() if local == ABSENT and ":" not in name]
    if not absent:
        return
    out.print_info(f"This declares {format_list(absent)} absent. {ABSENCE_COST}")
    require_consent(out, is_sure, "Go on without the column?")


def _offer_to_other_tasks(
    out: CommandOutput, control: Control, repaired: str, updates: dict[str, str]
) -> None:
    """Offer the same mapping entries to each other task that waits for exactly those."""
    entries = [f"{theirs}={ours}" for theirs, ours in updates.items()]
    for task in routes.STATUS.call(control).tasks:
        steps = [entry.next for entry in (task, *(task.other_waits or ()))]
        is_needed = (
            task.id != repaired
            and shlex.join(["chinwag", "data", "map", task.name, *entries]) in steps
        )
        if is_needed and click.confirm(f"Repair {task.name} in the same way?", default=True):
            accept_task(out, control, task.id, task.name, {}, updates)


@repeat_typed_options()
def _refer_to_study(
    control: Control,
    name: str,
    source: str | None,
    texts: Iterable[str],
    units: Iterable[tuple[str, str]],
) -> None:
    """Raise ControlError with the equivalent command if `name` is a study, whose mapping is given
    when it is accepted.
    """
    from ..tasks.resolve import fetch_studies

    if all(study.name != name for study in fetch_studies(control)):
        return
    words = ["chinwag", "study", "accept", name]
    if source is not None:
        words += ["--data", source]
    for text in texts:
        words += ["--map", text]
    for column, unit in units:
        words += ["--unit", f"{column}={unit}"]
    raise ControlError(
        f"{name} is a study. Accept it again to change its mapping.", shlex.join(words), Exit.USAGE
    )


def format_profile(out: CommandOutput, profile: DataReport) -> list[str]:
    """Format a dataset profile as a summary line, a table of columns, and any problems and
    notes.
    """
    target = f", target '{profile.target}'" if profile.target else ""
    if profile.classes:
        target += f" ({plural(len(profile.classes), 'class', 'classes')}: {_format_class_counts(profile.classes)})"
    lines = [
        out.strong(
            f"{plural(profile.rows, 'row')}, {plural(len(profile.columns), 'column')}{target}."
        )
    ]
    missing = [
        f"{c.name} {_format_percent(c.missing, profile.rows)}" for c in profile.columns if c.missing
    ]
    lines.append(f"Missing: {', '.join(missing)}." if missing else "No missing values.")
    features = [c for c in profile.columns if c.name != profile.target][:12]
    cells = [
        [
            c.name,
            c.holds,
            _describe_values(c, profile.units.get(c.name)),
            f"{_format_distinct(c.distinct)} different",
        ]
        for c in features
    ]
    lines += [f"  {line}" for line in align_columns(cells)]
    if len(profile.columns) - 1 > len(features):
        lines.append(
            f"  and {len(profile.columns) - len(features) - bool(profile.target)} more columns"
        )
    problems = [out.bad("! ") + text for text in profile.problems]
    return [*lines, *problems, *map(spell_out_questions, profile.notes)]


def _format_class_counts(classes: dict[str, int]) -> str:
    items = [f"{name} {count:,}" for name, count in list(classes.items())[:10]]
    return ", ".join(items) + (" …" if len(classes) > 10 else "")


def _format_percent(part: int, total: int) -> str:
    per_cent = 100 * part / total
    return f"{per_cent:.0f} %" if per_cent >= 1 else "under 1 %"


def _describe_values(column: ColumnReport, unit: str | None) -> str:
    """Describe a column's numeric range, categories or date parts, or return "left out" if it is
    not usable as a feature.
    """
    if column.low is not None:
        return f"{column.low:g} to {column.high:g}{f' {unit}' if unit else ''}"
    if column.date_range:
        return f"{column.date_range}: {', '.join(column.parts) or 'left out'}"
    if not column.is_usable:
        return "left out"
    texts = [text or "(missing)" for text in column.texts] or list(column.parts)
    return ", ".join(texts[:MAX_CATEGORIES_SHOWN]) + (
        " …" if len(texts) > MAX_CATEGORIES_SHOWN else ""
    )


def _format_distinct(count: int) -> str:
    from protocol.cards.tasks import MAX_CLASSES

    return f"more than {MAX_CLASSES}" if count > MAX_CLASSES else str(count)


def _count_usable_rows(home: Path, name: str | None, source: str) -> int:
    """Return the number of rows in `source` that the task can use. Raise DataError if the file is
    incompatible with the task.
    """
    from ...tabular.loader import read_rows

    task_id, task, _ = load_saved_task(home, name)
    return len(read_rows(task, source, load_mapping(home, task_id.hex(), task.name)))


def _parse_units(units: Iterable[tuple[str, str]], task: Task | None) -> dict[str, str]:
    """Convert the measurement units given with --unit to a dict of per-column settings. Raise
    ControlError for an unknown column.
    """
    from ...tabular.mapping.unit_conversion import UNIT_KEY_SUFFIX

    return {
        column + UNIT_KEY_SUFFIX: unit
        for column, unit in parse_mapping(
            (f"{column}={unit}" for column, unit in units), task
        ).items()
    }


def _parse_kinds(choices: Sequence[KindChoice], task: Task | None) -> dict[str, str]:
    """Convert --readings to mapping entries. Raise UsageError unless the task is a forecast."""
    if choices and task is not None and not task.forecast:
        raise click.UsageError(f"--readings applies to forecasts, and {task.name} is none.")
    return build_kind_entries(choices)


def _check_series(control: Control, task: Task, choices: Sequence[KindChoice]) -> None:
    """Raise UsageError if --readings names a series that this device does not forecast."""
    summary = fetch_summary(control, task.id)
    if summary is not None:
        require_series(choices, [each.column for each in summary.series or [summary]])


def _load_task_card(home: Path, name: str) -> Task | None:
    """Return a stored task definition in its REST representation, or None if this device has not
    received it.
    """
    from ...core.tasks.reporting.summary import describe

    try:
        task_id, task, _ = load_saved_task(home, name)
    except ControlError:
        return None
    card: Task = view_response(describe(task_id, task))
    return card


def _merge_mappings(before: dict[str, str], updates: dict[str, str]) -> dict[str, str]:
    from ...tabular.series.series_selection import matches

    # A kind for several series replaces their own, which would take precedence.
    patterns = [key for key in updates if key.endswith(KIND_KEY_SUFFIX)]
    kept = {
        key: value
        for key, value in before.items()
        if not any(matches(pattern, key) for pattern in patterns)
    }
    return {theirs: ours for theirs, ours in (kept | updates).items() if ours}


def _save_mapping(
    home: Path, task: str, updates: dict[str, str], fields: dict[str, Any]
) -> dict[str, str]:
    """Save a task's column mapping changes and dataset options to config.toml, and return the
    merged mapping.

    This is used while the daemon is stopped.
    """
    import msgspec

    from ...home.config import Home, TaskTable, load_config
    from ...home.config_changes import save_changes
    from ...home.datasets import DatasetRegistry
    from ...home.withheld_columns import list_withheld_by

    folder = Home(home)
    config = load_config(folder)
    table = config.tasks.get(task, TaskTable())
    registry = DatasetRegistry(home)
    deleted = [name for name in table.map if updates.get(name) == ""]
    # Without an entry, a column would be read by its name.
    kept = dict.fromkeys(registry.load_withheld().select(deleted), ABSENT)
    mapping = _merge_mappings(dict(table.map), updates | kept)
    table = msgspec.structs.replace(table, map=mapping, **fields)
    changed = msgspec.structs.replace(config, tasks={**config.tasks, task: table})
    save_changes(folder, config, changed)
    dataset = registry.find(table.source or config.rows.source or "")
    registry.change_withheld(added=list_withheld_by(updates, updates, dataset))
    return mapping


def _format_mapping(mapping: dict[str, str]) -> str:
    return (
        ", ".join(
            f"{theirs.removesuffix(KIND_KEY_SUFFIX)} is {ours}" for theirs, ours in mapping.items()
        )
        or "all columns are matched by name"
    )

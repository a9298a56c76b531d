"""Data for the web page's file views: a profile with a proposed task, and a preview of rows as a
task reads them.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Container, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, replace
from itertools import chain, compress, islice
from typing import Any, Final

from protocol.cards.task_record import list_derived_names
from protocol.cards.tasks import MAX_CLASSES, Task

from ..expressions.task_definitions import list_leaking_columns
from ..learning.encoded_dataset import Rows
from ..learning.errors import DataError
from ..learning.trees.privacy_limits import find_tree_alternative
from ..text.cell_text import MISSING, parse_float
from ..text.reading_doubt import list_doubts
from ..text.user_messages import UserMessage, get_cause
from .dates.date_formats import detect_date_format
from .dates.split_timestamps import find_clock_column, find_date_column, lacks_time_of_day
from .encoding.row_display import EMPTY_PREVIEW, decode_row
from .io.delimited.tokenizer import Block
from .io.file_validation import source_id, source_label
from .io.growing_file_reader import ProgressCallback
from .io.table import Table, process_table, read_table
from .loader import read_rows_to_join
from .mapping.column_mapping import ColumnMismatch, locate_columns, resolve_task_mapping
from .mapping.column_request import request_task_columns
from .mapping.target_columns import find_first_target_task
from .mapping.unit_conversion import UnitMismatch
from .new_task_request import propose_card, warn_of_lost_gaps
from .profiling.column_inference import infer_definitions
from .profiling.dataset_profile import DataReport, derive_card_fields, profile_source
from .profiling.ignored_columns import describe_ignored_columns
from .profiling.rare_classes import find_rare_classes, list_class_choices, omit_classes
from .series.readings import years_to_seconds
from .series.series_selection import find_selection

TARGET_NAME: Final = re.compile(r"(target|label|class|outcome|result|answer|y)", re.IGNORECASE)
"""Conventional names for a target column."""

LAYOUT_OPTIONS: Final = ("header", "pivot", "carry")
"""The options that select another header or reshape the table."""

UserOverrides = Mapping[str, Mapping[str, str]]
"""User overrides: column types under "kinds" and cell values under "map"."""

PREVIEW_ROWS: Final = 3
"""Number of rows in a preview."""

FIRST_ROWS: Final = 5
"""Number of rows in a profile, from which the owner can tell whether the layout is right."""


def inspect_source(
    source: str,
    target: str | None,
    overrides: UserOverrides,
    tasks: Mapping[str, tuple[Task, Mapping[str, str]]],
    on_progress: ProgressCallback | None = None,
    *,
    require_target: bool = False,
    units: Mapping[str, str] | None = None,
    define: Sequence[str] = (),
    where: Sequence[str] = (),
    withheld: Container[str] = (),
) -> dict[str, Any]:
    """Profile a source and propose a task for it, returning a JSON-serializable dict.

    If the file lacks `target`, another column is guessed, unless `require_target` makes this a
    DataError. An unreadable source also raises DataError. `units` holds the units that the dataset
    has saved, and `define` and `where` the texts of the task's definitions. The proposed task lacks
    the `withheld` columns.

    In the result, `card` is the proposed task, or None with the reason in `obstacle`.
    `unfit` lists the `tasks` whose columns the file lacks, `choices` the decisions the user can
    override, `layout_choices` the proposed header and reshaping options, and `remarks` all other
    notes. `left_out` repeats the remarks on unused columns.
    """
    table = read_table(source)
    chosen = target if target in table.names or require_target else guess_target(table)
    definitions = infer_definitions(
        source, define, where, kinds=overrides["kinds"], recodes=overrides["map"], units=units
    )
    profile = profile_source(
        source, chosen, overrides["kinds"], on_progress, overrides["map"], definitions
    )
    profile = replace(profile, units={**profile.units, **(units or {})})
    card, obstacle = None, _describe_empty_target(profile)
    needed = [chosen, *(column.name for column in definitions.columns)] if definitions else [chosen]
    unread = [name for name in table.names if name in withheld]
    for name in set(unread).intersection(needed):
        obstacle = f"The task would need the column {name}, which you withhold."
    try:
        if chosen is not None and obstacle is None:
            fields = derive_card_fields(profile, leave_out=unread, min_classes=1)
            card = propose_card(omit_classes(fields, find_rare_classes(fields, profile.classes)))
            profile = replace(profile, notes=(*profile.notes, *warn_of_lost_gaps(fields, profile)))
    except DataError as error:
        obstacle = error.sentence
    used_columns = (
        {column.get("source") or column["name"] for column in card["columns"]} if card else set()
    )
    columns = [
        {
            **asdict(column),
            "unit": profile.units.get(column.name),
            "is_used": column.name in used_columns,
        }
        for column in profile.columns
    ]
    if definitions is not None:
        leaking = list_leaking_columns(definitions, [chosen or ""])
        for column in columns:
            column["is_derived"] = column["name"] not in table.names
            column["is_leaking"] = column["name"] in leaking
        if card:
            card["definitions"] = asdict(definitions)
    unfit: dict[str, str] = {}
    for key, (task, mapping) in tasks.items():
        try:
            locate_columns(
                find_first_target_task(task, table, mapping),
                table,
                mapping,
                needs_target=task.has_target,
            )
        except ColumnMismatch as error:
            plain = f"The file has no column {', '.join(error.missing)}."
            unfit[key] = UserMessage(error.sentence, plain)
        except DataError as error:
            unfit[key] = error.sentence
    about = {"source": source_label(source), "columns": columns, "said": overrides}
    about |= {"dataset": source_id(source), "layout": dict(table.source.layout)}
    converted = None if table.dialect is None else table.dialect.converted
    if converted is not None and len(converted.sheets) > 1:
        about |= {"sheet": converted.part, "sheets": list(converted.sheets)}
    about["first_rows"] = _read_first_rows(source)
    about |= _group_notes([*profile.problems, *profile.notes], overrides)
    if card:
        fields = derive_card_fields(
            profile, leave_out=unread, min_classes=1, keep_single_categories=True
        )
        extended = propose_card(fields)
        about["extensible_columns"] = extended["columns"][len(card["columns"]) :]
        about["class_choices"] = list(map(asdict, list_class_choices(profile.classes)))
        about["tree_columns"] = [
            column
            for column in _list_tree_columns(profile, card["model"])
            if column["source"] not in withheld
        ]
    return profile.to_json() | about | {"card": card, "obstacle": obstacle, "unfit": unfit}


def _read_first_rows(source: str) -> list[list[str]]:
    def read(table: Table) -> list[list[str]]:
        rows = chain.from_iterable(zip(*block.columns, strict=True) for block in table.blocks())
        return [list(row) for row in islice(rows, FIRST_ROWS)]

    return process_table(source, read)


def _list_tree_columns(profile: DataReport, model: str) -> list[dict[str, Any]]:
    """Return the feature definitions of the high-cardinality categorical columns, which only
    boosted trees can use.
    """
    if names := {column.name for column in profile.columns if column.tree_categories}:
        with suppress(DataError):  # The trees can do without these columns.
            card = propose_card(
                derive_card_fields(profile, find_tree_alternative(model), min_classes=1)
            )
            return [column for column in card["columns"] if column.get("source") in names]
    return []


def _describe_empty_target(found: DataReport) -> str | None:
    """Return an error message if the target is missing in every row, or else None."""
    n_missing = next((column.missing for column in found.columns if column.name == found.target), 0)
    if n_missing and n_missing == found.rows:
        return (
            f"{found.target} is missing in every row. Fill in some values, then add the file again."
        )
    return None


def _group_notes(notes: Iterable[str], overrides: UserOverrides) -> dict[str, list[Any]]:
    """Separate the notes that offer another reading or layout of a file from the plain remarks."""
    remarks = []
    choices = []
    layout_choices = []
    for note in notes:
        if any(question.source for question in list_doubts([note])):
            continue  # The profile's `questions` hold it.
        if not isinstance(note, UserMessage) or not note.options:
            remarks.append(note)
            continue
        [(option, value)] = note.options.items()
        if option in LAYOUT_OPTIONS:
            layout_choices.append({"note": note.plain, "option": option, "value": value})
            continue
        key, _, meaning = value.rpartition("=")
        if option == "kind":
            choices.append(
                {"note": note.plain, "otherwise": note.label, "kinds": {key: meaning}, "map": {}}
            )
        elif overrides["map"].get(key) != meaning:
            choices.append(
                {"note": note.plain, "otherwise": note.label, "kinds": {}, "map": {key: meaning}}
            )
    left_out = [note for note in remarks if get_cause(note) == "left-out"]
    return {
        "remarks": remarks,
        "left_out": left_out,
        "choices": choices,
        "layout_choices": layout_choices,
    }


def guess_target(table: Table) -> str | None:
    """Guess the target column: one with a conventional name, or else the last numeric or
    categorical column.
    """
    block = next(iter(table.blocks()), None)
    if block is None:
        return None
    found = [
        name
        for name, cells in zip(table.names, block.columns, strict=True)
        if _is_target_candidate(cells)
    ]
    return next(
        (name for name in found if TARGET_NAME.fullmatch(name)), found[-1] if found else None
    )


def _is_target_candidate(cells: Sequence[str]) -> bool:
    """Return True if the cells could be a target, meaning that they are not constant, dates or
    identifiers.
    """
    present = [cell for cell in cells if cell.lower() not in MISSING]
    distinct = set(present)
    if len(distinct) < 2:
        return False
    if all(parse_float(cell.replace(",", ".")) is not None for cell in distinct):
        return True
    return detect_date_format(present) is None and len(distinct) <= min(
        MAX_CLASSES, len(present) // 2
    )


def preview(
    task: Task, source: str, mapping: Mapping[str, str], on_progress: ProgressCallback | None = None
) -> dict[str, Any]:
    """Return a JSON-serializable preview of how a task would interpret a data file: its three
    newest rows, the columns used and their mapping.

    If the file does not fit the task, the result holds the `error` and a suggested fix (`next`)
    instead. Raises DataError if the source is not a table.
    """
    table = read_table(source)
    result: dict[str, Any] = {
        **EMPTY_PREVIEW,
        "source": source_label(source),
        "columns": list(table.names),
    }
    mapping = resolve_task_mapping(task, table, mapping)
    if task.epsilon is not None:
        result["dataset"] = source_id(source)
    targets = (
        [each.name for each in (task.target, *task.extra_targets)] if task.extra_targets else []
    )
    extra_targets = [name for name in targets if mapping.get(name, name) in table.names]
    task = find_first_target_task(task, table, mapping)
    if targets:
        result["absent_targets"] = [
            name for name in targets if name not in (*extra_targets, task.target.name)
        ]
    try:
        rows, parsed, is_kept = read_rows_to_join(task, source, mapping, on_progress)
    except DataError as error:
        result |= {"error": error.sentence, "next": error.next}
        if isinstance(error, ColumnMismatch):
            result |= {"missing": list(error.missing), "suggested": error.suggested}
        if isinstance(error, UnitMismatch):
            result["units"] = [question.to_dict() for question in error.questions]
        return result
    wanted = dict.fromkeys(column.origin for column in task.columns) | (
        {task.target.name: None} if task.has_target else {}
    )
    wanted |= dict.fromkeys(extra_targets)
    wanted |= dict.fromkeys(request_task_columns(task, needs_target=task.has_target).names)
    selection = find_selection(task, table.names, mapping)
    if selection is not None:
        del wanted[task.columns[1].origin]  # It is a pattern, and not a column of the file.
        wanted |= dict.fromkeys(selection.columns)
        if selection.by is not None:
            wanted[selection.by] = None
    if task.forecast is not None:
        wanted |= dict.fromkeys(_find_other_time_columns(task, table, mapping, rows))
    task_names = {mapping.get(name, name): name for name in wanted}
    # A column of the file that has the name of a derived one is not read.
    task_names |= {
        name: f"{name} (in the file)"
        for name in list_derived_names(task)
        if name not in mapping.values()
    }
    columns = [task_names.get(name, name) for name in table.names]
    columns += [name for name in wanted if name not in columns]
    sample = []
    for at, cells in process_table(
        source, lambda table: _find_newest_rows(table.blocks(), is_kept)
    ):
        seen = dict(zip(columns, cells, strict=False)) | decode_row(task, rows, at)
        sample.append([seen.get(name, "") for name in columns])
    other = {name: mapping[name] for name in wanted if mapping.get(name, name) != name}
    ignored = describe_ignored_columns(task, parsed, mapping, targets)
    more = {
        "rows": len(rows),
        "columns": columns,
        "map": other,
        "used": list(wanted),
        "three": sample,
        "notes": [*rows.notes, ignored] if ignored else list(rows.notes),
    }
    return result | more


def _find_other_time_columns(
    task: Task, table: Table, mapping: Mapping[str, str], rows: Rows
) -> list[str]:
    """Return the column with the date or the time of day that completes a forecast's times."""
    time_column, value_column = (mapping.get(each.origin, each.origin) for each in task.columns)
    other = find_date_column(table, time_column)
    if other is None and lacks_time_of_day(years_to_seconds(rows.X[:, 0])):
        other = find_clock_column(table, [time_column, value_column])
    return [] if other is None else [other]


def _find_newest_rows(
    blocks: Iterable[Block], is_kept: Iterable[bool]
) -> list[tuple[int, tuple[str, ...]]]:
    """Return (row index, cells) for the newest few rows of a table: the last ones, or the first if
    its dates descend.

    Only the rows that `is_kept` marks are considered and numbered.
    """
    all_rows = chain.from_iterable(zip(*block.columns, strict=True) for block in blocks)
    rows = enumerate(compress(all_rows, is_kept))
    first = list(islice(rows, PREVIEW_ROWS))
    last = deque(first, PREVIEW_ROWS)
    last.extend(rows)
    if _has_descending_dates([cells for _, cells in (*first, *last)]):
        return first
    return list(last)[::-1]


def _has_descending_dates(rows: Sequence[Sequence[str]]) -> bool:
    """Return True if the first date column is in descending order."""
    for cells in zip(*rows, strict=True):
        form = detect_date_format(cells)
        if form is not None and form.has_date and not all(map(parse_float, cells)):
            moments = form.parse(cells)
            return bool(moments[0] > moments[-1])
    return False

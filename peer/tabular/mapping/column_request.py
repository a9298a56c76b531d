"""The columns that a task or study requests from a table, in the form that the loader uses for
both.

Tasks and studies differ in three rules. A study converts between units with an exact factor without
asking, whereas a task asks first. A study may read one column under two names. A study refuses a
cell of a date column that is not a date, whereas a task counts it as missing. Removing a difference
would change rows that have been released, or stop work that is running.
"""

from __future__ import annotations

import shlex
from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace
from typing import Literal

from protocol.cards.task_definitions import TaskDefinitions
from protocol.cards.task_record import list_derived_names
from protocol.cards.tasks import Column, Task
from protocol.studies.queries import StudyColumn
from protocol.wire import WireError

from ...expressions.errors import StudyError
from ...expressions.task_definitions import select_task_definitions
from ...learning.errors import DataError

ColumnKind = Literal["number", "category", "date", "timestamp"]
"""How a column is read. A date is a whole day in an expression, and a timestamp is the source of a
task's calendar features.
"""


@dataclass(frozen=True, slots=True)
class RequestedColumn:
    """A column of a card.

    `categories` holds the values that the card lists. A column that `is_required`, such as a
    target, must be in the file. Any other can be mapped to a constant or declared absent, which is
    worth suggesting only if it `allows_missing` values.
    """

    name: str
    kind: ColumnKind
    unit: str | None = None
    categories: tuple[str, ...] = ()
    allows_missing: bool = True
    is_required: bool = False


@dataclass(frozen=True, slots=True)
class MapCommand:
    """The command with which an owner adds entries to a mapping: its first `words`, and the
    `option` that precedes each entry, if any.
    """

    words: tuple[str, ...]
    option: str | None = None

    @classmethod
    def for_task(cls, name: str) -> MapCommand:
        return cls(("chinwag", "data", "map", name))

    @property
    def prefix(self) -> str:
        """The command line to which one quoted entry can be appended."""
        return shlex.join(self.words if self.option is None else (*self.words, self.option))

    def format(self, entries: Mapping[str, str], units: Mapping[str, str] | None = None) -> str:
        """Return the command line that adds mapping entries and declares local units."""
        words = list(self.words)
        for key, value in entries.items():
            if self.option is not None:
                words.append(self.option)
            words.append(f"{key}={value}")
        for name, unit in (units or {}).items():
            words += ["--unit", f"{name}={unit}"]
        return shlex.join(words)


@dataclass(frozen=True, slots=True)
class ColumnRequest:
    """The columns that a task or study reads. A name occurs twice if its column is read in two
    ways.

    `is_private` is true under differential privacy, where no row may influence how another is read.
    A column of the file with a `reserved` name, such as the target in a prediction, is never
    suggested for another column. `definitions` holds the part of a task's definitions that is to be
    computed from these columns. With `converts_units`, a unit that has an exact conversion is
    converted without asking the owner.
    """

    noun: Literal["task", "study"]
    name: str
    columns: tuple[RequestedColumn, ...]
    command: MapCommand
    is_private: bool = False
    reserved: frozenset[str] = frozenset()
    definitions: TaskDefinitions | None = None
    converts_units: bool = False

    @property
    def names(self) -> list[str]:
        return list(dict.fromkeys(column.name for column in self.columns))

    def select(self, kind: ColumnKind) -> list[RequestedColumn]:
        return [column for column in self.columns if column.kind == kind]


def request_study_column(column: StudyColumn) -> RequestedColumn:
    """Return the request for a column that expressions can read."""
    if column.is_date:
        return RequestedColumn(column.name, "date")
    if column.is_numeric:
        return RequestedColumn(column.name, "number", column.unit)
    return RequestedColumn(column.name, "category", categories=column.levels or ())


def list_feature_columns(task: Task) -> list[RequestedColumn]:
    """Return the columns from which a task's features are encoded, including the derived ones."""
    features: dict[tuple[str, ColumnKind], list[Column]] = {}
    for column in task.columns:
        features.setdefault((column.origin, _get_kind(column)), []).append(column)
    columns = []
    for (name, kind), group in features.items():
        categories = tuple(text for column in group for text in column.texts or ())
        allows_missing = any(column.is_gappy or column.texts for column in group)
        columns.append(RequestedColumn(name, kind, group[0].unit, categories, allows_missing))
    return columns


def request_task_columns(
    task: Task,
    *,
    needs_target: bool,
    has_population: bool = True,
    absent_targets: Collection[str] = (),
) -> ColumnRequest:
    """Return the request for the source columns of a task's features and, if `needs_target`, of its
    target.

    A prediction is made for every row, so it passes `has_population=False`. A table may lack some
    of several targets, which are then named in `absent_targets`. Raises DataError if the task's
    definitions are not valid.
    """
    used = list_feature_columns(task)
    if needs_target:
        for target in (task.target, *(task.extra_targets or ())):
            if target.name not in absent_targets:
                kind: ColumnKind = "category" if target.classes else "number"
                column = RequestedColumn(target.name, kind, categories=target.classes)
                used.append(replace(column, allows_missing=False, is_required=True))
    derived = list_derived_names(task)
    columns = {(column.name, column.kind): column for column in used if column.name not in derived}
    definitions = None
    if task.definitions is not None:
        try:
            definitions = select_task_definitions(
                task.definitions, [column.name for column in used], has_population=has_population
            )
        except (StudyError, WireError) as error:
            raise describe_invalid_definitions(task.name, error) from None
    for column in map(request_study_column, definitions.columns if definitions is not None else ()):
        known = columns.setdefault((column.name, column.kind), column)
        columns[column.name, column.kind] = replace(known, unit=known.unit or column.unit)
    command = MapCommand.for_task(task.name)
    reserved = frozenset([task.target.name])
    return ColumnRequest(
        "task",
        task.name,
        tuple(columns.values()),
        command,
        task.epsilon is not None,
        reserved,
        definitions,
    )


def describe_invalid_definitions(task_name: str, error: Exception) -> DataError:
    """Return the error for a card whose expressions cannot be evaluated. No version of Chinwag
    writes such a card.
    """
    return DataError(
        f"The definitions of {task_name} are not valid. {error}",
        "ask the task's author for a new task",
    )


def _get_kind(column: Column) -> ColumnKind:
    if column.part is not None:
        return "timestamp"
    return "category" if column.texts is not None or column.is_category else "number"

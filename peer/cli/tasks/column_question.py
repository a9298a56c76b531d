"""The advice to keep a text column of many values, at the prompt and in `data check`."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import TYPE_CHECKING

import click

from protocol.cards.task_definitions import TaskDefinitions
from protocol.cards.task_drafts import replace_task
from protocol.cards.tasks import MAX_TEXTS, Task
from protocol.model_registry import KINDS
from protocol.wire import WireError

from ...drafting.network_view import NetworkView
from ...drafting.options import TaskOptions
from ...home.datasets import DatasetRegistry
from ...learning.local_statistics import uses_stored_statistics
from ...tabular.profiling.column_types import CATEGORY, make_one_hot_columns
from ...tabular.profiling.override_notes import offer_kind
from ...terminal.output import CommandOutput

if TYPE_CHECKING:
    from ...tabular.profiling.dataset_profile import DataReport
    from ...worker.column_evidence import TellingColumn
    from .schema import TableSchema


def advise_columns(
    out: CommandOutput, profile: DataReport, mapping: Mapping[str, str]
) -> list[str]:
    """Return a note on each telling column, with the option that keeps it."""
    return [
        offer_kind(
            column.describe(profile.target or ""),
            "To keep it, and show its values to every member",
            column.name,
            CATEGORY,
        )
        for column in _test_columns(out, profile, mapping)
    ]


def ask_for_columns(
    out: CommandOutput, task: Task, table: TableSchema, options: TaskOptions, network: NetworkView
) -> list[str]:
    """Offer each telling column that the drafted `task` lacks, and return those to keep."""
    from ...learning.variants.local_trees import can_have_trees

    has_test = can_have_trees(task) and task.epsilon is None and not task.extra_targets
    if not has_test or KINDS[task.model].is_boosted or options.is_split_by_time:
        return []
    n_devices = 1 if options.propose is False else 1 + len(network.members)
    kept = []
    for column in _test_columns(
        out, table.profile, table.mapping, table.dropped, table.definitions
    ):
        statement = column.describe(task.target.name)
        widened = _add_values(task, column.name, len(column.values) * n_devices)
        if widened is None:
            problem = "With all devices' values, the statistics could become too large to keep the rows of a sleeping device."
            note = offer_kind(f"{statement} {problem}", "To keep it anyway", column.name, CATEGORY)
            out.print_info("", note)
            continue
        values = ", ".join(value or "(missing)" for value in column.values)
        out.print_info(
            "",
            statement,
            f"  {values}",
            "Every member will see these values. Answer no if they are names of people: Chinwag judges that only by the column's header.",
        )
        if options.propose is not False:
            out.print_info(
                "Other devices add their own frequent values, unasked under standing consent."
            )
        if click.confirm(f"Keep {column.name} as a category?", default=False, err=True):
            kept.append(column.name)
            task = widened
    return kept


def _test_columns(
    out: CommandOutput,
    profile: DataReport,
    mapping: Mapping[str, str],
    dropped: Collection[str] = (),
    definitions: TaskDefinitions | None = None,
) -> list[TellingColumn]:
    """Return the telling columns, in view of the split that the file's dataset has saved."""
    from ...worker.column_evidence import find_telling_columns

    dataset = DatasetRegistry(out.home).find(profile.source)
    if dataset is not None and dataset.split_time:
        return []
    split_by = [dataset.split_by] if dataset is not None and dataset.split_by else []
    return find_telling_columns(profile, mapping, [*dropped, *split_by], definitions)


def _add_values(task: Task, name: str, count: int) -> Task | None:
    """Return the task with a column of `count` made-up values, or None if that makes it invalid or
    its statistics too large to be stored.
    """
    values = [str(number) for number in range(min(count, MAX_TEXTS))]
    try:
        columns = (*task.columns, *make_one_hot_columns(name, values, ()))
        widened = replace_task(task, columns=columns)
    except WireError:
        return None
    return widened if uses_stored_statistics(widened) == uses_stored_statistics(task) else None

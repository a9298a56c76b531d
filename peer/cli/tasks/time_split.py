"""The offer to test on the latest rows of a table that is a time series.

Neighbouring rows of such a table resemble each other, so random test rows can give a score that
later rows never reach.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import click

from ...terminal.output import CommandOutput

if TYPE_CHECKING:
    from ...web.responses import Task


SPLIT_FIELDS: Final = frozenset({"test", "holdout", "split_by", "split_time"})


def offer_time_split(out: CommandOutput, card: Task, fields: dict[str, Any]) -> None:
    """Ask whether to split by time, and add the answer to the request `fields` that accepts a task.

    Only the first task on a file asks, because a later one must keep that file's test rows.
    """
    from ...home.config import Home, load_config

    if not card.target or card.epsilon:
        return
    config = load_config(Home(out.home))
    source = fields.get("source") or config.rows.source
    used_sources = [table.source or config.rows.source for table in config.tasks.values()]
    if source is None or source in used_sources or not SPLIT_FIELDS.isdisjoint(fields):
        return
    column = _find_time_axis(source, card.target)
    if column is None:
        return
    out.print_info(f"The rows form a time series in {column}, so random test rows flatter a model.")
    if click.confirm("Test on the latest rows instead?", default=True, err=True):
        fields["split_time"] = column


def _find_time_axis(source: str, target: str) -> str | None:
    """Return the column by which a table is ordered in time, unless its rows also form groups."""
    import numpy as np

    from ...learning.errors import DataError
    from ...tabular.io.table import read_table
    from ...tabular.train_test_split_keys import read_split_columns
    from ..datasets.profile_cache import is_large

    if is_large(source):
        return None  # The advice after the acceptance covers it without reading it twice.
    try:
        table = read_table(source)
        n_rows = sum(len(block.lines) for block in table.blocks())
        columns = read_split_columns(table, np.ones(n_rows, bool), table.names[:1], None, None)
    except DataError:
        return None  # The acceptance reports this with its remedy.
    suggested = columns.suggest_split(target)
    if "split_by" in suggested:
        return None
    return suggested.get("split_time")

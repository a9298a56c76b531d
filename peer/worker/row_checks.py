"""The worker job that reads a file as a task would, without changing what any task holds."""

from __future__ import annotations

from ..learning.multi_model_tasks.multi_target import is_partly_labelled
from ..learning.trees.privacy_limits import check_tree_limits
from ..tabular.loader import check_skipped_labels
from .dataset_split import load_split
from .remembered_headers import restore_header
from .requests import CheckRows, RowsChecked


def check_rows(job: CheckRows, home: str) -> RowsChecked:
    """Return the notes on a task's rows. Raises DataError if an acceptance would refuse them."""
    check_tree_limits(job.task, job.tree_limits)
    source = restore_header(home, job.settings["source"])
    split = load_split(job.task, {**job.settings, "source": source}, is_trial=job.is_new_source)
    if job.is_new_source:
        check_skipped_labels(job.task, source, job.settings["map"], split.rows)
    return RowsChecked(list(split.notes), is_partly_labelled(split.rows))

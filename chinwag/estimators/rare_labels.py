"""The rows that a fit skips, because their label is too rare to be shown to other devices."""

from __future__ import annotations

import shlex
from collections import Counter
from typing import Any

import numpy as np
from sklearn.utils import _safe_indexing

from peer.learning.unknown_labels import UnknownLabel, list_revision_options
from peer.tabular.mapping.class_label_mapping import class_key
from peer.tabular.profiling.column_profile import MAX_INTEGER_CLASSES
from peer.tabular.profiling.column_types import MIN_CATEGORY_ROWS
from peer.text.cell_text import parse_float
from peer.text.formatting import format_list, plural
from protocol.cards.task_revisions import accepts_proposals
from protocol.cards.tasks import Task

from ..caller_warnings import warn_caller
from ..dataframe_encoding import _to_strings
from .input_validation import validate_sample_weight


def skip_rare_labels(task: Task, X: Any, y: Any, sample_weight: Any) -> tuple[Any, Any, Any]:
    """Return X, y and the weights without the rows of rare labels that are no classes of `task`,
    and warn of those rows. Any other unknown label is left to the estimator's validation.
    """
    is_frame = hasattr(X, "columns") and np.shape(y) == (len(X),)
    if not is_frame or not accepts_proposals(task):
        return X, y, sample_weight
    labels = _to_strings(y)
    known = set(map(class_key, task.target.classes))
    counts = Counter(label for label in labels if label and class_key(label) not in known)
    rare = {label: n_rows for label, n_rows in counts.items() if n_rows < MIN_CATEGORY_ROWS}
    kept = [index for index, label in enumerate(labels) if label not in rare]
    # Many different numbers are amounts or identifiers, so y is the wrong column.
    is_quantity = len(rare) > MAX_INTEGER_CLASSES and None not in map(parse_float, rare)
    if not rare or not kept or is_quantity:
        return X, y, sample_weight
    unknown = [UnknownLabel(task.target.name, label, n_rows) for label, n_rows in rare.items()]
    command = ["chinwag", "task", "revise", task.name, *list_revision_options(task, unknown)]
    warn_caller(
        f"{plural(len(labels) - len(kept), 'row is', 'rows are')} skipped, because the task has no class "
        f"{format_list(list(map(repr, rare)))}, and so rare a label stays on this device. "
        f"To add it, which shows its name to all members, the task's author runs: {shlex.join(command)}",
        UserWarning,
    )
    if sample_weight is not None:
        sample_weight = validate_sample_weight(sample_weight, len(labels))[kept]
    return _safe_indexing(X, kept), _safe_indexing(y, kept), sample_weight

"""The check whether a new task's linear model falls short on its author's file.

The result is only shown to the author, who decides. A task with noise is never checked, because a
choice that follows from private rows would be outside its guarantee.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import Final

import numpy as np

from protocol.cards.tasks import Task

from ..learning.errors import DataError
from ..learning.local_statistics import compute_statistics
from ..learning.local_trees import adapt_model, assign_blocks, can_have_trees, sample_rows
from ..learning.models import fit
from ..learning.stats.pooled_moments import NothingLearned
from ..learning.tree_gain import measure_tree_gain
from ..learning.trees.privacy_limits import find_tree_alternative
from ..tabular.io.memory_source import MemorySource
from ..tabular.io.source_spec import SourceLike, stat_source
from ..tabular.io.table import read_table
from .dataset_split import read_related_rows
from .requests import ModelSuggested

LINEAR_DEFAULTS: Final = {"lda": "mlp-classifier", "ridge": "mlp-regressor"}
"""The default models, and the neural networks that an open task can use instead."""

MIN_ROWS: Final = 60
MAX_ROWS: Final = 2000
"""Bounds on the rows of the check. The author waits for it, so a larger file is sampled."""

MAX_SOURCE_BYTES: Final = 2_000_000
"""The part of a large file that is encoded."""

TEST_BLOCKS: Final = (1, 4, 8)
"""The stretches that are held out. They are spread, because a file may be sorted by its target."""


def suggest_model(task: Task, source: str, mapping: Mapping[str, str]) -> ModelSuggested:
    """Return a model that suits the file clearly better than the task's, with both scores."""
    is_default = task.model in LINEAR_DEFAULTS and can_have_trees(task)
    if is_default and task.epsilon is None and not task.has_submodels:
        # Accepting the task reports a problem with the file, together with its remedy.
        with suppress(DataError, NothingLearned):
            return _compare(task, source, mapping)
    return ModelSuggested()


def _compare(task: Task, source: str, mapping: Mapping[str, str]) -> ModelSuggested:
    rows = read_related_rows(task, _thin_source(source), mapping)
    rows = sample_rows(rows, MAX_ROWS)
    is_test = np.isin(assign_blocks(rows), TEST_BLOCKS)
    if len(rows) < MIN_ROWS or not is_test.any():
        return ModelSuggested()
    train = rows.take(np.flatnonzero(~is_test))
    linear = fit(task, {**compute_statistics(task, train), "starter": np.array(1.0)})
    test = rows.take(np.flatnonzero(is_test))
    gain = measure_tree_gain(linear, adapt_model(linear, linear, train), train, test)
    if not gain.is_clear:
        return ModelSuggested()
    scores = f"A linear model falls short on this file, where trees reach {gain.describe()}."
    if task.uses_ledger:
        offer = "Boosted trees learn from all devices, but their totals can reveal single rows."
        return ModelSuggested(find_tree_alternative(task.model), f"{scores} {offer}")
    offer = "Shared trees need secure aggregation among three devices, but a neural network can also learn such patterns."
    return ModelSuggested(LINEAR_DEFAULTS[task.model], f"{scores} {offer}")


def _thin_source(source: str) -> SourceLike:
    """Return the source, or the first rows of each of its blocks if it is large."""
    stamp = stat_source(source)
    if stamp is None or stamp[1] <= MAX_SOURCE_BYTES:
        return source
    table = read_table(source)
    columns: dict[str, list[str]] = {name: [] for name in table.names}
    for block in table.blocks():
        n_rows = 1 + len(block.lines) * MAX_SOURCE_BYTES // stamp[1]
        for column, cells in zip(columns.values(), block.columns, strict=True):
            column.extend(cells[:n_rows])
    return MemorySource(table.source.label, columns=columns)

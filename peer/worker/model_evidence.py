"""The evidence in an author's file for the choice between a linear model and a neural network.

It decides only under `--model auto`. Otherwise it is shown to the author.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import Final

import numpy as np

from protocol.cards.task_drafts import replace_task
from protocol.cards.tasks import Settings, Task
from protocol.model_registry import KINDS

from ..drafting.model_choice import NEURAL_NETWORKS
from ..learning.encoded_dataset import Rows
from ..learning.errors import DataError
from ..learning.fitted_models import Model
from ..learning.local_statistics import compute_statistics
from ..learning.models import fit
from ..learning.stats.pooled_moments import NothingLearned
from ..learning.training.local_baseline import fit_local_baseline
from ..learning.variants.local_trees import assign_blocks, sample_rows
from ..learning.variants.tree_gain import measure_tree_gain
from ..tabular.io.memory_source import MemorySource
from ..tabular.io.source_spec import SourceLike, stat_source
from ..tabular.io.table import read_table
from ..tabular.train_test_split_keys import find_time_axis
from .dataset_split import read_related_rows
from .requests import FileExamined

MIN_ROWS: Final = 60
MAX_ROWS: Final = 2000
"""Bounds on the rows of the check. The author waits for it, so a larger file is sampled."""

MAX_SOURCE_BYTES: Final = 2_000_000
"""The part of a large file that is encoded."""

TEST_BLOCKS: Final = (1, 4, 8)
"""The stretches that are held out. They are spread, because a file may be sorted by its target."""


def examine_file(
    task: Task, source: str, mapping: Mapping[str, str], *, with_gain: bool
) -> FileExamined:
    """Find out whether a file is a log, and otherwise, `with_gain`, whether a neural network is
    clearly better on it than the linear model of `task`.
    """
    # Accepting the task reports a problem with the file, together with its remedy.
    with suppress(DataError, NothingLearned):
        target = mapping.get(task.target.name, task.target.name)
        time_axis = find_time_axis(read_table(source), target)
        if time_axis is not None or not with_gain:
            return FileExamined(time_axis)
        rows = read_related_rows(task, thin_source(source), mapping)
        return FileExamined(gain=compare_with_network(task, rows))
    return FileExamined()


def tune_as_network(task: Task) -> Task:
    """Return a copy of a linear task with an automatically tuned neural network."""
    model = NEURAL_NETWORKS[task.model]
    settings = Settings(auto_tune=True)
    return replace_task(task, model=model, alpha=KINDS[model].alpha, settings=settings)


def compare_with_network(task: Task, rows: Rows) -> str | None:
    """Return the scores of a neural network and of the linear `task` if the first is clearly
    better, and otherwise None.
    """
    rows = sample_rows(rows, MAX_ROWS)
    is_test = np.isin(assign_blocks(rows), TEST_BLOCKS)
    if len(rows) < MIN_ROWS or not is_test.any():
        return None
    train = rows.take(np.flatnonzero(~is_test))
    linear = _fit_alone(task, train)
    network = _fit_alone(tune_as_network(task), train)
    gain = measure_tree_gain(linear, network, train, rows.take(np.flatnonzero(is_test)))
    return gain.describe() if gain.is_clear else None


def _fit_alone(task: Task, rows: Rows) -> Model:
    statistics = {**compute_statistics(task, rows), "starter": np.array(1.0)}
    weights = fit_local_baseline(task, rows, statistics) if KINDS[task.model].is_trained else None
    return fit(task, statistics, weights)


def thin_source(source: str) -> SourceLike:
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

"""The reuse of a device's local boosted trees in a revision that only adds categories.

Every device that joins a task may cause such a revision, and growing the trees again would take as
long as the joint training. The trees go on treating the added categories as *other*.
"""

from __future__ import annotations

import numpy as np

from protocol.cards.tasks import Task
from protocol.model_registry import KINDS
from protocol.tensors import Arrays

from ..learning.encoded_dataset import Rows
from ..learning.secagg.multi_step_algorithm import run_locally
from ..learning.stats.sufficient_statistics import MOMENTS
from ..learning.trees.features import Feature, list_features
from ..learning.trees.forest import CODES, FEATURE, Split, build_table
from ..learning.trees.objective import pool_totals


def carry_trees(former: Task, statistics: Arrays, task: Task, rows: Rows) -> Arrays | None:
    """Return the local trees of the revision `former` as the statistics of `task`, or None if they
    must be grown again. Both tasks must read the same `rows`.
    """
    if not KINDS[task.model].is_boosted or not _only_adds_categories(former, task):
        return None
    former_codes = list(
        map(_list_former_codes, list_features(former), list_features(task), strict=False)
    )
    table = statistics["splits"][: int(statistics["length"])]
    splits = [_recode_split(row, former_codes[int(row[FEATURE])]) for row in table.tolist()]
    extended = build_table(splits, list_features(task))
    padded = np.pad(extended, ((0, len(statistics["splits"]) - len(splits)), (0, 0)))
    [totals] = run_locally([pool_totals(task, rows)])
    return {**statistics, MOMENTS: totals.moments, "splits": padded}


def _only_adds_categories(former: Task, task: Task) -> bool:
    old = list_features(former)
    new = list_features(task)
    if _describe_model(former) != _describe_model(task) or len(old) != len(new):
        return False
    return all(
        (before.name, bool(before.categories)) == (after.name, bool(after.categories))
        and set(before.categories) <= set(after.categories)
        for before, after in zip(old, new, strict=True)
    )


def _describe_model(task: Task) -> tuple[object, ...]:
    """Return everything but the categories that decides which trees grow from a file's rows."""
    numeric = [column for column in task.columns if column.texts is None]
    return task.model, task.alpha, task.settings, task.target, task.definitions, numeric


def _list_former_codes(before: Feature, after: Feature) -> list[int]:
    """Return the former code for each code of a feature. An added category had that of *other*."""
    codes = {category: code for code, category in enumerate(before.categories)}
    other = len(codes)
    return [*(codes.get(category, other) for category in after.categories), other]


def _recode_split(row: list[float], former_codes: list[int]) -> Split:
    """Return a row of the table of splits with the bit set of its feature's new codes."""
    former = sum(int(word) << 32 * k for k, word in enumerate(row[CODES:]))
    codes = sum((former >> old & 1) << new for new, old in enumerate(former_codes))
    return Split._make([*row[:CODES], codes])

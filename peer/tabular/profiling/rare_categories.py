"""A warning about listed categories with few local rows, whose sums come close to the rows
themselves.
"""

from __future__ import annotations

import shlex

from protocol.cards.tasks import Task

from ...learning.encoded_dataset import Rows
from ...learning.trees.features import list_features
from ...text.user_messages import add_hint
from .column_types import MIN_CATEGORY_ROWS


def describe_rare_categories(task: Task, rows: Rows) -> list[str]:
    """Return a note on each column with categories of fewer than MIN_CATEGORY_ROWS rows, if others
    may learn this device's own sums.
    """
    if task.epsilon is not None or task.hides_device_totals:
        return []
    notes: list[str] = []
    sums = rows.X.sum(axis=0)
    for feature in list_features(task):
        if not feature.categories:
            continue
        # The first category has no indicator.
        counts = sums[list(feature.columns)].tolist()
        counts.insert(0, len(rows) - sum(counts))
        rare = [
            text
            for text, count in zip(feature.categories, counts, strict=False)
            if 0 < count < MIN_CATEGORY_ROWS
        ]
        if rare:
            names = ", ".join(text or "a missing value" for text in rare)
            command = shlex.join(
                ["chinwag", "data", "map", task.name, f"{feature.name}:{rare[0]}=CATEGORY"]
            )
            problem = f"{feature.name}: fewer than {MIN_CATEGORY_ROWS} training rows have {names}"
            statement = f"{problem}, so this device's sums say much about those rows."
            notes.append(add_hint(statement, f"To count them under a larger category: {command}"))
    return notes

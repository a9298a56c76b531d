"""The features on which trees split. The indicator columns of one categorical source form a single
feature.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np

from protocol.cards.tasks import Column, Task

from ..stats.sufficient_statistics import Floats


class Feature(NamedTuple):
    """A variable on which trees can split: one numeric column, or the one-hot columns of one
    categorical variable.

    A category is coded as its index in `categories`, and all unknown categories as
    `len(categories)`.
    """

    name: str
    columns: tuple[int, ...]
    categories: tuple[str, ...] = ()

    @property
    def n_codes(self) -> int:
        """The number of category codes, or 0 for a numeric feature."""
        return len(self.categories) + bool(self.categories)

    def extract(self, X: Floats) -> Floats:
        """Return this feature's values in the matrix X as an (n, 1) column of numbers or category
        indices.

        Only operations that can be exported to ONNX may be used here.
        """
        values = X[:, np.array(self.columns)]
        if not self.categories:
            return values
        codes: Floats = np.where(values > 0.5, np.arange(1.0, self.n_codes), 0.0).max(
            axis=1, keepdims=True
        )
        return codes


def list_features(task: Task) -> list[Feature]:
    """List the variables on which a task's trees can split, treating each group of one-hot columns
    as one categorical variable.
    """
    groups: dict[str | int, list[int]] = {}
    for k, column in enumerate(task.columns):
        groups.setdefault(k if column.texts is None else column.origin, []).append(k)
    features = []
    for indices in groups.values():
        indices.sort(key=lambda k: bool(task.columns[k].is_other))
        if categories := _list_categories([task.columns[k] for k in indices]):
            features.append(Feature(task.columns[indices[0]].origin, tuple(indices), categories))
        else:
            features += [Feature(task.columns[k].name, (k,)) for k in indices]
    return features


def _list_categories(columns: list[Column]) -> tuple[str, ...]:
    """Return the category names that a group of one-hot columns encodes, or () if the columns are
    not one-hot.

    The reference category, which has no column of its own, comes first.
    """
    *indicators, other = columns
    if not other.is_other or any(
        column.is_other or len(column.texts or ()) != 1 for column in indicators
    ):
        return ()
    encoded = [text for column in indicators for text in column.texts or ()]
    categories = (*(text for text in other.texts or () if text not in encoded), *encoded)
    if len(categories) == len(columns) and sorted(categories) == sorted(other.texts or ()):
        return categories
    return ()

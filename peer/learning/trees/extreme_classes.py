"""The search for a rare class that lies at one end of a column, where the default bins of boosted
trees mix it with other rows.
"""

from __future__ import annotations

from typing import Final, NamedTuple

import numpy as np

from ..encoded_dataset import Rows
from .binning import AUTO_BINS

MIN_ROWS: Final = 5
"""The fewest rows of the class that count as evidence."""

PURE_SHARE: Final = 0.8
"""The share of a bin's rows that a class needs to be isolated."""


class ExtremeClass(NamedTuple):
    """The index of a class, and that of the column at whose end it lies."""

    label: int
    column: int


def find_extreme_class(rows: Rows) -> ExtremeClass | None:
    """Return a class that the finest bins isolate and the coarsest do not, or None."""
    coarse = len(rows) // AUTO_BINS[0]
    fine = max(len(rows) // AUTO_BINS[-1], MIN_ROWS)
    counts = np.bincount(rows.y)
    for column, values in enumerate(rows.X.T):
        for signed in (values, -values):
            order = np.argsort(signed, kind="stable")
            label = int(np.bincount(rows.y[order[:fine]]).argmax())
            is_member = rows.y[order[:coarse]] == label
            # Equal values share a bin, and a column of missing values has no end.
            if coarse <= fine or not signed[order[fine]] < signed[order[coarse]]:
                continue
            is_isolated = is_member[:fine].mean() >= PURE_SHARE
            is_mixed = is_member.mean() < PURE_SHARE
            if is_isolated and is_mixed and 2 * is_member.sum() >= counts[label]:
                return ExtremeClass(label, column)
    return None

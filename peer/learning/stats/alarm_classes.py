"""The classes of a classifier that can be an alarm, and the side of each column on which they lie.

Nobody tells a model which of its classes is the fault. The usual state is the commonest class, so
the rare ones can be alarms. On a test stand, two classes are about equally common, and either can.
"""

from __future__ import annotations

from typing import Final

import numpy as np

from .sufficient_statistics import Floats

ALARM_CLASSES: Final = "alarm_classes"
"""The entry of `Model.about` with the indices of the classes that can be an alarm."""

FURTHEST_CLASSES: Final = "furthest_classes"
"""The entry with each column's `Sides`. It holds no measurement."""

NO_CLASS: Final = -1

CLEARLY_COMMONER: Final = 1.5
"""The ratio of their rows from which the commoner of two classes is the usual state."""

MAX_ALARM_RATIO: Final = 0.5
"""Among more classes, an alarm has less than this fraction of the commonest class's rows."""

MIN_GAP_DEVIATIONS: Final = 0.5
MIN_GAP_ERRORS: Final = 3.0
"""The distance by which a class's mean must exceed all others, in deviations within the classes and
in standard errors. In an irrelevant column, some class lies furthest by chance.
"""

type Sides = tuple[int, int]
"""The classes whose means are clearly the lowest and the highest in a column, or NO_CLASS."""


def list_alarm_classes(counts: Floats) -> list[int]:
    """Return the classes that can be an alarm, given the rows (K,) of each."""
    present = np.flatnonzero(counts > 0.0)
    limit = MAX_ALARM_RATIO * counts.max()
    if len(present) == 2:
        limit = CLEARLY_COMMONER * counts[present].min()
    return [int(k) for k in present if counts[k] < limit]


def find_furthest_classes(means: Floats, counts: Floats, deviation: float) -> Sides:
    """Return the sides of a column, given each class's mean (K,) and rows (K,), and the `deviation`
    within the classes.
    """
    present = np.flatnonzero(counts >= 0.5)  # Less than half a row is a rounding error.
    order = present[np.argsort(means[present])].tolist()
    if len(order) < 2:
        return NO_CLASS, NO_CLASS

    def select(outer: int, inner: int) -> int:
        error = np.sqrt(1.0 / counts[outer] + 1.0 / counts[inner])
        min_gap = deviation * max(MIN_GAP_DEVIATIONS, MIN_GAP_ERRORS * error)
        return outer if abs(means[outer] - means[inner]) > min_gap else NO_CLASS

    return select(order[0], order[1]), select(order[-1], order[-2])

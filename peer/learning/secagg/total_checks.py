"""Detection of secure totals that no rows can produce (SPEC 11.3.5).

The first sum of a session gives each standardized column's count, mean and deviation. They
determine what the column and its squares add up to in the statistics. A difference shows that some
member scales or orders its values wrongly, which would otherwise spoil every member's model without
a sign. The check finds mistakes, not lies: false values that agree in both sums pass it.
"""

from __future__ import annotations

from typing import Final

import numpy as np

from protocol.cards.tasks import Task
from protocol.tensors import Arrays

from ..local_statistics import StateRefused
from ..stats.sufficient_statistics import (
    MOMENTS,
    Floats,
    list_standardized,
    sum_squares,
    target_unit,
    units,
)

CHECKED_MODELS: Final = frozenset(
    {
        "gaussian-nb",
        "imputation",
        "k-means",
        "lda",
        "linear-sgd",
        "logistic",
        "mlp-classifier",
        "mlp-regressor",
        "multinomial-nb",
        "pca",
        "poisson",
        "qda",
        "ridge",
        "ridge-classifier",
        "standard-scaling",
        "svm",
        "truncated-svd",
    }
)
"""The models whose `sums` hold the standardized columns themselves, and not bits or random features
that are derived from them.
"""

TOLERANCE: Final = 1e-3
"""Accepted difference per row, in units of the scaling. Rounding stays below 1e-9, and a difference
this small barely moves a model.
"""

RELATIVE_ROUNDING: Final = 1e-12
"""Bound on the relative error of a mean or mean square. It matters if a column's mean is many times
its deviation.
"""

ABSOLUTE_ROUNDING: Final = 1e-20
"""Bound on the absolute error of a mean or deviation. Wide values resolve a deviation only down to
3e-23.
"""


def check_total(
    task: Task, statistics: Arrays, moments: Floats | None = None, *, checks_squares: bool = True
) -> None:
    """Check that aggregated statistics agree with the pooled moments of the same rows.

    Columns with a range have no moments, so clipping does not affect the check. Totals with noise
    are not checked.

    Parameters
    ----------
    statistics : mapping
        The mean per device, in the units of its own array `moments`.
    moments : ndarray of shape (3, d + 1), optional
        The counts, means and deviations of the rows, if the statistics keep an older scaling.

    Raises
    ------
    StateRefused
        If they disagree. The message names the first such column.
    """
    if task.model not in CHECKED_MODELS or task.epsilon is not None or task.has_submodels:
        return
    if MOMENTS not in statistics or "sums" not in statistics or not statistics["starter"] > 0.0:
        return
    if moments is None:
        moments = statistics[MOMENTS]
    count, mean, deviation = moments
    shift, divisor = np.column_stack([units(task, statistics), target_unit(task, statistics)])
    scaled_mean = (mean - shift) / divisor
    mean_square = scaled_mean**2 + (deviation / divisor) ** 2
    devices = 1.0 / float(statistics["starter"])

    # The extra row covers the rounding of fixed point, which does not shrink with the sample
    # weights.
    rounding = (RELATIVE_ROUNDING * np.abs(mean) + ABSOLUTE_ROUNDING) / divisor
    slack = (count + 1.0) * (TOLERANCE * np.sqrt(1.0 + mean_square) + rounding)
    _compare(task, "values", devices * _get_sums(task, statistics), count * scaled_mean, slack)

    squares = _get_squares(task, statistics)
    if squares is not None and checks_squares:
        rounding = (RELATIVE_ROUNDING * mean**2 + ABSOLUTE_ROUNDING**2) / divisor**2
        slack = (count + 1.0) * (TOLERANCE * (1.0 + mean_square) + rounding)
        _compare(task, "squares", devices * squares, count * mean_square, slack)


def _get_sums(task: Task, statistics: Arrays) -> Floats:
    """Return the sums (d + 1,) of the columns and the target over all classes. The last is
    meaningless without a numeric target.
    """
    sums = np.atleast_2d(statistics["sums"]).sum(axis=0)
    target = statistics["target"][0] if "target" in statistics else sums[-1]
    return np.append(sums[: len(task.columns)], target)


def _get_squares(task: Task, statistics: Arrays) -> Floats | None:
    """Return the sums of squares in the layout of `_get_sums`, or None if the model has none."""
    if "squares" not in statistics and "second" not in statistics:
        return None
    squares = sum_squares(statistics)
    target = statistics["target"][1] if "target" in statistics else squares[-1]
    return np.append(squares[: len(task.columns)], target)


def _compare(task: Task, quantity: str, actual: Floats, expected: Floats, slack: Floats) -> None:
    names = [*(column.name for column in task.columns), task.target.name]
    for index in list_standardized(task):
        if abs(actual[index] - expected[index]) > slack[index]:
            raise StateRefused(
                f"the total was refused, because the standardized {quantity} of {names[index]} add up to {actual[index]:.6g} instead of "
                f"{expected[index]:.6g}; a member's software computes its statistics wrongly"
            )

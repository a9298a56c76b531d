"""Missing-value imputation, like scikit-learn's SimpleImputer on the pooled data. The task's
`strategy` selects the statistics:

    mean             sums (e,)
    median           bins (d, B)                         a histogram of B equal bins over each
                                                         column's range
    most-frequent    bins (d, B)  bin_sums (d, B)        also the sum of the values in each bin, in
                                                         shared units

Medians and modes cannot be averaged, so they are read from histograms. B is the setting `size`, 256
by default. The two middle values are interpolated within their bins, so the median is accurate to
(high - low) / B. The mode is the mean of the fullest bin. It is exact if no two distinct values
share a bin, as with a range of at most B integers. Ties go to the lowest bin, as in scikit-learn.
"""

from __future__ import annotations

from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from protocol.cards.task_record import DEFAULT_STRATEGY
from protocol.cards.tasks import DEFAULT_BINS, Task
from protocol.light_dataclasses import dataclass
from protocol.tensors import Arrays

from ..fitted_models import Transformer
from ..stats.pooled_moments import mean_row_count, means
from ..stats.sufficient_statistics import Floats, nullable_columns, presence_mask, units
from .base import Kind, Shapes

COUNT_TOLERANCE: Final = 1e-9
"""Relative tolerance for equality of averaged counts. Converged averages differ by 1e-12, and
distinct counts by at least one row.
"""

CONSISTENCY_TOLERANCE: Final = 1e-6
"""Relative tolerance between the row count and the histogram total of a non-nullable column."""


@dataclass(frozen=True, slots=True, eq=False)
class Imputer(Transformer):
    """A fitted imputer that replaces each column's missing values with that column's entry in
    `fill`.
    """

    def transform(self, X: Floats) -> Floats:
        return self.filled(X)


class Imputation(Kind):
    """Mean, median or mode imputation (`imputation`)."""

    def shapes(self, task: Task) -> Shapes:
        d, size = len(task.columns), task.setting("size", DEFAULT_BINS)
        match task.setting("strategy", DEFAULT_STRATEGY):
            case "mean":
                return {"sums": (d + len(nullable_columns(task)),)}
            case "median":
                return {"bins": (d, size)}
        return {"bins": (d, size), "bin_sums": (d, size)}

    def add(
        self, task: Task, found: dict[str, Floats], z: Floats, y: NDArray[Any], weight: Floats
    ) -> None:
        if "sums" in found:
            found["sums"] += weight @ z
            return
        d, size = found["bins"].shape
        u, is_present = z[:, :d], presence_mask(task, z)
        # The upper edge belongs to the last bin.
        bin_index = np.clip((u + 1.0) * (size / 2.0), 0, size - 1).astype(np.intp)
        cell = (bin_index + size * np.arange(d))[is_present]
        cell_weights = np.broadcast_to(weight[:, None], u.shape)[is_present]
        found["bins"] += np.bincount(cell, cell_weights, d * size).reshape(d, size)
        if "bin_sums" in found:
            found["bin_sums"] += np.bincount(cell, cell_weights * u[is_present], d * size).reshape(
                d, size
            )

    def bounds(self, task: Task, value: float) -> dict[str, float]:
        return {"sums": value, "bins": 1.0, "bin_sums": value}

    def objection(self, task: Task, arrays: Arrays) -> str | None:
        if "bins" not in arrays:
            return None
        rows = float(arrays["rows"])
        non_nullable = np.delete(arrays["bins"], nullable_columns(task), axis=0)
        size = np.abs(non_nullable).max(axis=1, initial=0.0) + abs(rows)
        is_consistent = (
            np.abs(non_nullable.sum(axis=1) - rows) <= CONSISTENCY_TOLERANCE * size
        ).all()
        return None if is_consistent else "the bins of a column do not sum to the row count"

    def fit(
        self, task: Task, statistics: Arrays, weights: Arrays | None, about: dict[str, Any]
    ) -> Imputer:
        rows, strategy = mean_row_count(statistics), task.setting("strategy", DEFAULT_STRATEGY)
        if strategy == "mean":
            fill = means(task, statistics["sums"], rows)
            known: NDArray[np.bool_] = np.ones(len(fill), dtype=np.bool_)
            known[nullable_columns(task)] = statistics["sums"][len(fill) :] > COUNT_TOLERANCE * rows
        else:
            bins = np.where(
                np.abs(statistics["bins"]) > COUNT_TOLERANCE * rows,
                np.maximum(statistics["bins"], 0.0),
                0.0,
            )
            known = np.asarray(bins.any(axis=1))
            if strategy == "median":
                fill = _estimate_medians(bins)
            else:
                fill = _estimate_modes(bins, statistics["bin_sums"])
        middle, half = units(task, statistics)
        fill = middle + half * np.where(known, fill, 0.0)
        empty_columns = [
            c.name for c, is_known in zip(task.columns, known, strict=True) if not is_known
        ]
        about = {
            **about,
            "columns_without_values": empty_columns,
            "predicts": "gaps filled with fill",
        }
        return Imputer(task, fill, about)

    def as_sklearn(self, model: Imputer) -> Any:
        """Return an identity transformer, since every exported Pipeline already starts with an
        imputer.
        """
        from sklearn.preprocessing import FunctionTransformer

        return FunctionTransformer()


def _estimate_medians(bins: Floats) -> Floats:
    """Estimate each column's median from the counts of an equal-width histogram over [-1, 1]."""
    cumulative = np.cumsum(bins, axis=1)
    half = cumulative[:, -1:] / 2.0
    lower = (cumulative >= half * (1.0 - COUNT_TOLERANCE)).argmax(axis=1)
    upper = (cumulative > half * (1.0 + COUNT_TOLERANCE)).argmax(axis=1)
    return (
        _interpolate(bins, cumulative, half[:, 0], lower)
        + _interpolate(bins, cumulative, half[:, 0], upper)
    ) / 2.0


def _interpolate(
    bins: Floats, cumulative: Floats, half: Floats, bin_index: NDArray[np.intp]
) -> Floats:
    """Interpolate each column's median within the histogram bin that contains it. The histogram
    spans [-1, 1].
    """
    column = np.arange(len(bins))
    count = bins[column, bin_index]
    fraction = np.divide(
        half - (cumulative[column, bin_index] - count),
        count,
        out=np.zeros(len(bins)),
        where=count > 0.0,
    )
    return np.asarray((bin_index + np.clip(fraction, 0.0, 1.0)) * (2.0 / bins.shape[1]) - 1.0)


def _estimate_modes(bins: Floats, bin_sums: Floats) -> Floats:
    """Estimate each column's mode as the mean of the normalized values in its fullest histogram
    bin.
    """
    column = np.arange(len(bins))
    bin_index = (bins >= bins.max(axis=1, keepdims=True) * (1.0 - COUNT_TOLERANCE)).argmax(axis=1)
    count: Floats = bins[column, bin_index]
    sums: Floats = bin_sums[column, bin_index]
    modes = np.zeros(len(bins))
    np.divide(sums, count, out=modes, where=count > 0.0)
    return modes

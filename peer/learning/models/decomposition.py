"""Dimensionality reduction from second moments.

The models equal scikit-learn's PCA(size) and TruncatedSVD(size) on the pooled, mean-imputed data.
PCA centres the data and truncated SVD does not.

    pca, truncated-svd    sums (e,)  second (e(e+1)/2,)
"""

from __future__ import annotations

from typing import Any, ClassVar, Final

import numpy as np
from numpy.typing import NDArray

from protocol.cards.tasks import Task
from protocol.light_dataclasses import dataclass
from protocol.tensors import Arrays

from ..encoded_dataset import Rows
from ..fitted_models import Transformer
from ..stats.pooled_moments import compute_pooled_moments, mean_row_count
from ..stats.sufficient_statistics import (
    Floats,
    estimate_peer_count,
    nullable_columns,
    pack_triangle,
    units,
    unpack_triangle,
)
from .base import Kind, Shapes

DEFAULT_SIZE: Final = 2
"""Default number of components, chosen so that the result can be plotted."""


@dataclass(frozen=True, slots=True, eq=False)
class Projection(Transformer):
    """A linear projection onto `components` (size, d) after subtracting `centre` (d,).

    `variance` (size,) is the explained variance and `share` (size,) the explained variance ratio.
    As in scikit-learn, PCA divides variances by n - 1 and truncated SVD by n.
    """

    centre: Floats
    components: Floats
    variance: Floats
    share: Floats

    @property
    def outputs(self) -> tuple[str, ...]:
        return tuple(f"component_{k + 1}" for k in range(len(self.components)))

    def transform(self, X: Floats) -> Floats:
        result: Floats = (self.filled(X) - self.centre) @ self.components.T
        return result

    def restored(self, transformed: Floats) -> Floats:
        """Reconstruct approximate rows (n, d) from their projections (n, size)."""
        result: Floats = transformed @ self.components + self.centre
        return result

    def score(self, rows: Rows) -> float:
        """Return the fraction of the rows' squared distance from the centre that the projection
        preserves.
        """
        X = self.filled(rows.X)
        total_squares = float(np.square(X - self.centre).sum())
        if total_squares > 0.0:
            return (
                1.0 - float(np.square(X - self.restored(self.transform(X))).sum()) / total_squares
            )
        return 1.0


class PrincipalComponents(Kind):
    """Principal component analysis (`pca`)."""

    is_centred: ClassVar[bool] = True

    def shapes(self, task: Task) -> Shapes:
        e = len(task.columns) + len(nullable_columns(task))
        return {"sums": (e,), "second": (e * (e + 1) // 2,)}

    def add(
        self, task: Task, found: dict[str, Floats], z: Floats, y: NDArray[Any], weight: Floats
    ) -> None:
        found["sums"] += weight @ z
        found["second"] += pack_triangle((z * weight[:, None]).T @ z)

    def fit(
        self, task: Task, statistics: Arrays, weights: Arrays | None, about: dict[str, Any]
    ) -> Projection:
        """Fit the principal components from the network-averaged first and second moments of the
        features.

        Explained variances omit Bessel's correction until the total row count is known.
        """
        rows = mean_row_count(statistics)
        size = min(int(task.setting("size", DEFAULT_SIZE)), len(task.columns))
        moments = compute_pooled_moments(
            task, statistics["sums"], unpack_triangle(statistics["second"]), rows
        )
        (middle, half) = units(task, statistics)
        fill = middle + half * moments.mean
        covariance = half[:, None] * moments.covariance * half
        peers = estimate_peer_count(statistics)
        n = rows * peers if peers is not None else None
        if self.is_centred:
            centre = fill
            formula = "(x - centre) @ components.T"
            variance, components = top_eigenpairs(covariance, size)
        else:
            centre = np.zeros(len(fill))
            formula = "x @ components.T"
            _, components = top_eigenpairs(covariance + np.outer(fill, fill), size)
            variance = np.einsum("kd,de,ke->k", components, covariance, components)
        total = float(covariance.trace())
        share = variance / total if total > 0.0 else np.zeros(size)
        if self.is_centred and n is not None and n > 1.0:
            variance = variance * (n / (n - 1.0))
        about = {**about, "predicts": f"gaps filled with fill, {formula}"}
        return Projection(task, fill, about, centre, components, variance, share)

    def as_sklearn(self, model: Projection) -> Any:
        from sklearn.decomposition import PCA

        estimator = PCA(len(model.components))
        estimator.mean_ = model.centre
        estimator.components_ = model.components
        estimator.n_components_ = len(model.components)
        estimator.explained_variance_ = model.variance
        estimator.explained_variance_ratio_ = model.share
        return estimator


class TruncatedDecomposition(PrincipalComponents):
    """Truncated singular value decomposition (`truncated-svd`)."""

    is_centred = False

    def as_sklearn(self, model: Projection) -> Any:
        from sklearn.decomposition import TruncatedSVD

        estimator = TruncatedSVD(len(model.components))
        estimator.components_ = model.components
        estimator.explained_variance_ = model.variance
        estimator.explained_variance_ratio_ = model.share
        return estimator


def top_eigenpairs(square: Floats, size: int) -> tuple[Floats, Floats]:
    """Return the largest eigenvalues (size,) and their eigenvectors (size, d).

    The largest-magnitude entry of each eigenvector is positive, as in scikit-learn 1.5 and later.
    """
    value, direction = np.linalg.eigh(square)
    value, direction = np.maximum(value[::-1][:size], 0.0), direction[:, ::-1][:, :size].T
    sign = np.sign(direction[np.arange(size), np.abs(direction).argmax(axis=1)])
    return value, direction * sign[:, None]

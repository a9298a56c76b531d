"""Statistics shared by several classifiers: per-class counts and sums, and the overall second
moments.
"""

from __future__ import annotations

from typing import Any

import numpy as np
from numpy.typing import NDArray

from protocol.cards.tasks import Task

from ..fitted_models import Classifier, Linear
from ..stats.sufficient_statistics import Floats, nullable_columns, one_hot, pack_triangle
from .base import Kind, Shapes


class ClassMoments(Kind):
    """Base class of classifiers fitted from class counts (K,), class sums (K, e) and second
    moments.

    The array `second` (e(e+1)/2,) is the row-major upper triangle of the sum of z z'.
    """

    def shapes(self, task: Task) -> Shapes:
        k, e = len(task.target.classes), len(task.columns) + len(nullable_columns(task))
        return {"counts": (k,), "sums": (k, e), "second": (e * (e + 1) // 2,)}

    def add(
        self, task: Task, found: dict[str, Floats], z: Floats, y: NDArray[Any], weight: Floats
    ) -> None:
        add_by_class(found, z, y, weight)
        found["second"] += pack_triangle((z * weight[:, None]).T @ z)


def add_by_class(found: dict[str, Floats], z: Floats, y: NDArray[Any], weight: Floats) -> None:
    """Add a batch's weighted per-class row counts and sums of the features `z` to the running
    statistics `found`, in place.
    """
    member = one_hot(y, len(found["counts"])) * weight[:, None]
    found["counts"] += member.sum(0)
    found["sums"] += np.asarray(member.T @ z)


def copy_classes(estimator: Any, model: Classifier) -> Any:
    """Set a scikit-learn estimator's `classes_` to the classes that have rows, and return the
    estimator.
    """
    estimator.classes_ = np.array(model.task.target.classes)[model.is_known]
    return estimator


def copy_coefficients(estimator: Any, model: Linear) -> Any:
    """Copy the classes, coefficients and intercepts of a linear model into a scikit-learn
    estimator, and return it.

    For two classes, scikit-learn stores only the second class's parameters minus the first's.
    """
    result = copy_classes(estimator, model)
    coef = model.coef[model.is_known]
    intercept = model.intercept[model.is_known]
    is_binary = len(coef) == 2
    result.coef_ = coef[1:] - coef[:1] if is_binary else coef
    result.intercept_ = intercept[1:] - intercept[:1] if is_binary else intercept
    return result

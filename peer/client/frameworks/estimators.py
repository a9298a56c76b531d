"""scikit-learn estimators with `partial_fit`."""

from __future__ import annotations

import traceback
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import DTypeLike

from .array_trees import ArrayTree
from .interface import Array, ModelError, ModelTensor


class Estimator(ArrayTree):
    """The fitted arrays of an estimator."""

    is_replaceable = False

    def list_tensors(self) -> dict[str, ModelTensor]:
        arrays = _list_fitted_arrays(self.model)
        return {name: ModelTensor(array, "parameter") for name, array in arrays.items()}

    def list_labels(self, names: Collection[str]) -> list[str]:
        return [str(name) for name in getattr(self.model, "feature_names_in_", ())]


@dataclass(frozen=True, slots=True)
class DataShape:
    """The shapes and the type of the data on which an unfitted estimator will be trained."""

    n_features: int | None
    classes: Sequence[Any] | None
    n_targets: int | None = None
    dtype: DTypeLike | None = None


def initialize_estimator(model: Any, shape: DataShape) -> bool:
    """Allocate the weights of an unfitted estimator by fitting it on a few synthetic rows. Return
    False for any other model, which is left unchanged.

    Real rows are not used, because the initial weights are sent to other devices.
    """
    if not hasattr(model, "partial_fit") or _list_fitted_arrays(model):
        return False
    is_classifier = (
        hasattr(model, "__sklearn_tags__")
        and model.__sklearn_tags__().estimator_type == "classifier"
    )
    if shape.n_features is None or (is_classifier and shape.classes is None):
        arguments = "n_features=... and classes=[...]" if is_classifier else "n_features=..."
        raise ModelError(
            f"This {type(model).__name__} is not fitted, so its shapes are unknown. Pass {arguments} to participate()."
        )
    try:
        _fit_synthetic_rows(model, shape, shape.n_features)
    except (TypeError, ValueError) as error:
        raise ModelError(
            f"This {type(model).__name__} cannot be fitted on synthetic rows: {error} Check "
            "n_features, classes, n_targets and dtype, or fit it once on rows that are not private."
        ) from error
    return True


def _fit_synthetic_rows(model: Any, shape: DataShape, n_features: int) -> None:
    options = {}
    labels = np.zeros(getattr(model, "n_clusters", 1))
    if shape.classes is not None:
        labels = np.asarray(shape.classes)
        options["classes"] = labels
    targets = np.tile(labels, 2)
    if shape.n_targets not in (None, 1):
        # For a classifier, several targets are an indicator matrix with one column for each class.
        targets = np.zeros((len(targets), shape.n_targets), int)
    rows = 1e-3 * np.random.default_rng(0).random((len(targets), n_features))
    model.partial_fit(rows.astype(shape.dtype), targets, **options)


def explain_failed_fit(model: Any, error: BaseException | None) -> None:
    """Raise ModelError from `error` if it came from the `partial_fit` of an estimator that
    `initialize_estimator` has fitted.
    """
    if not isinstance(error, TypeError | ValueError):
        return
    for frame, _ in traceback.walk_tb(error.__traceback__):
        if frame.f_code.co_name == "partial_fit" and frame.f_locals.get("self") is model:
            raise ModelError(
                f"The first partial_fit of this {type(model).__name__} failed: {error}\n"
                "participate() has fitted it on synthetic rows, by default of float64 with one "
                "target. If your data differs, pass dtype=X.dtype and n_targets=y.shape[1]."
            ) from error


def _list_fitted_arrays(estimator: Any) -> dict[str, Array]:
    if getattr(estimator, "average", False):
        raise ModelError(
            "An estimator with average=True trains private copies of its weights, which cannot be shared. Set average=False."
        )
    values: dict[str, Any] = {}
    for name, value in vars(estimator).items():
        if not name.endswith("_") or name.startswith("_") or name == "classes_":
            continue
        if isinstance(value, list):
            values |= {f"{name}.{index}": item for index, item in enumerate(value)}
        else:
            values[name] = value
    arrays = {name: value for name, value in values.items() if isinstance(value, np.ndarray)}
    if any(array.dtype.kind == "f" for array in arrays.values()):
        # A helper beside the weights, such as a scaler, can describe private columns.
        return arrays
    for name, value in values.items():
        if not hasattr(value, "partial_fit"):
            continue
        # A wrapper holds one estimator per target or class.
        if not hasattr(value, "predict"):
            raise ModelError(
                f"The {type(value).__name__} in {name!r} describes this device's columns, so it "
                "cannot be shared. Transform the rows equally on all devices, and pass the inner "
                "estimator to participate()."
            )
        inner = _list_fitted_arrays(value)
        arrays |= {f"{name}.{key}": array for key, array in inner.items()}
    return arrays

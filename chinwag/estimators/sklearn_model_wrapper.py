"""Support for user-supplied scikit-learn estimators, fitted locally or across simulated peers.

A wrapper gives them the interface of the built-in models, with classes represented by their
indices.
"""

from __future__ import annotations

import inspect
from typing import Any

import numpy as np
from numpy.typing import NDArray
from sklearn.base import clone, is_classifier, is_regressor

from peer.learning.encoded_dataset import Rows
from peer.learning.stats.sufficient_statistics import Floats
from peer.learning.training.gossip_sgd import BATCH
from peer.learning.training.model_adapters import SklearnAdapter
from protocol.model_registry import ModelKind

REQUIRED_METHODS = ("partial_fit", "get_params")
"""Methods that an estimator needs for gossip training. Once fitted, it must also have `coef_` and
`intercept_`.
"""


def describe_estimator(estimator: Any, does: str) -> ModelKind:
    """Return model registry metadata for a user-supplied scikit-learn estimator.

    `does` is "classifies" for a classifier or "estimates" for a regressor. Raises ValueError if the
    estimator is of another type or lacks `partial_fit`.
    """
    has_type = {"classifies": is_classifier, "estimates": is_regressor}.get(does)
    if (
        has_type is None
        or not all(hasattr(estimator, name) for name in REQUIRED_METHODS)
        or not has_type(estimator)
    ):
        raise ValueError(
            f"{estimator!r} is neither the name of a model that {does}, nor a scikit-learn estimator that does, with partial_fit"
        )
    return ModelKind(does, type(estimator).__name__, learned_by="", is_trained=True, has_gaps=False)


class CustomEstimator:
    """A wrapper that gives a fitted, user-supplied scikit-learn estimator the prediction interface
    of the built-in models.
    """

    def __init__(self, estimator: Any) -> None:
        self.estimator = estimator

    def predict(self, X: Floats) -> NDArray[Any]:
        return np.asarray(self.estimator.predict(X))

    def predict_proba(self, X: Floats) -> Floats:
        return np.asarray(self.estimator.predict_proba(X))

    def decision(self, X: Floats) -> Floats:
        """Return decision scores of shape (n_samples, n_classes). For a binary classifier, the
        first class gets a score of zero.
        """
        scores = np.asarray(self.estimator.decision_function(X))
        return np.column_stack([np.zeros(len(scores)), scores]) if scores.ndim == 1 else scores

    def score(self, rows: Rows) -> float:
        return float(self.estimator.score(rows.X, rows.y))


def fit_custom(
    estimator: Any,
    rows: Rows,
    classes: int,
    *,
    before: CustomEstimator | None,
    is_partial: bool = False,
) -> CustomEstimator:
    """Fit a clone of a user-supplied scikit-learn estimator on local rows, or continue training the
    earlier fit `before`.

    Incremental fits, and classifiers whose rows lack some of the classes, use one pass of
    `partial_fit` instead of `fit`.
    """
    instance = clone(estimator) if before is None else before.estimator
    is_full_fit = classes == len(np.unique(rows.y)) if classes else not is_partial
    fit = instance.fit if before is None and is_full_fit else instance.partial_fit
    settings: dict[str, NDArray[np.number[Any]]] = {}
    if classes and fit == instance.partial_fit:
        settings["classes"] = np.arange(classes)
    if rows.weight is not None:
        if "sample_weight" not in inspect.signature(fit).parameters:
            raise ValueError(f"{type(instance).__name__} takes no sample_weight")
        settings["sample_weight"] = rows.weight
    fit(rows.X, rows.y, **settings)
    return CustomEstimator(instance)


def unwrap_adapter(adapter: Any) -> CustomEstimator:
    """Return the scikit-learn estimator inside a gossip training adapter, wrapped in the interface
    of the built-in models.
    """
    return CustomEstimator(adapter.estimator)


def make_adapter(estimator: Any, classes: int) -> SklearnAdapter:
    """Clone a scikit-learn estimator and wrap it for gossip SGD on one simulated peer.

    The learning rate is made constant, because drift correction with control variates requires a
    known step size.
    """
    instance, labels = clone(estimator), np.arange(classes) if classes else None
    probe = clone(estimator)
    probe.partial_fit(np.zeros((1, 1)), np.zeros(1), **({"classes": labels} if classes else {}))
    if not hasattr(probe, "coef_"):
        raise ValueError(
            f"{type(estimator).__name__} has no coef_, so the peers cannot average it. Use a linear estimator such as SGDClassifier "
            "or SGDRegressor, or the name of a built-in model such as mlp-classifier or mlp-regressor."
        )
    rate = getattr(instance, "learning_rate", None)
    if rate == "constant":
        return SklearnAdapter(instance, labels, rate=instance.eta0 * BATCH)
    return SklearnAdapter(
        instance.set_params(learning_rate="constant") if rate is not None else instance, labels
    )

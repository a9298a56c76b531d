"""The `class_weights` and `threshold` parameters of GossipClassifier, which change predicted
classes but not probabilities.

They are a local decision rule, because prevalence and the cost of a miss differ between sites. The
name differs from scikit-learn's `class_weight`, which weights training rows and for which
`check_estimator` requires support for negative features.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from numbers import Real
from typing import Any

import numpy as np
from numpy.typing import NDArray

from peer.learning.encoded_dataset import Rows
from peer.learning.fitted_models import Model
from peer.learning.variants.model_selection import apply_decision_rule
from peer.tabular.mapping.class_label_mapping import class_key


def check_decision_rule(class_weights: Any, threshold: Any, classes: Any) -> None:
    """Raise ValueError if the parameters are invalid, contradict each other or do not suit the
    class labels.
    """
    if threshold is not None:
        if not (isinstance(threshold, Real) and 0.0 < float(threshold) < 1.0):
            raise ValueError(f"threshold is a probability between 0 and 1, not {threshold!r}")
        if class_weights is not None:
            raise ValueError(
                "class_weights and threshold both move the decision boundary; give only one"
            )
        if len(classes) != 2:
            raise ValueError(
                f"threshold needs exactly two classes, not {len(classes)}; use class_weights"
            )
    elif isinstance(class_weights, Mapping):
        _list_weights(class_weights, classes)
    elif not (isinstance(class_weights, str) and class_weights == "balanced"):
        raise ValueError(
            f'class_weights is None, "balanced" or a dict of weights by class, not {class_weights!r}'
        )


def add_decision_rule(
    model: Model, rows: Rows, classes: NDArray[Any], class_weights: Any, threshold: float | None
) -> Model:
    """Return a copy of a classifier that predicts classes using the given probability threshold or
    class weights.

    `rows` supplies the class frequencies if `class_weights` is "balanced".
    """
    if threshold is not None:
        weights = [threshold, 1.0 - threshold]
        rule = f"{classes[1]} if its probability exceeds {threshold:g}"
    elif isinstance(class_weights, Mapping):
        weights, rule = _list_weights(class_weights, classes), "custom class weights"
    else:
        return apply_decision_rule(model, rows, class_weights, 0.5)
    return replace(
        model,
        about={**model.about, "decision_rule": rule, "decision_offsets": np.log(weights).tolist()},
    )


def _list_weights(class_weights: Mapping[Any, Any], classes: Any) -> list[float]:
    """Return the weight of each class, which is 1 unless given. Raises ValueError for an unknown
    class or an invalid weight.
    """
    weights = [1.0] * len(classes)
    indices = {class_key(str(label)): index for index, label in enumerate(classes)}
    for label, weight in class_weights.items():
        if (index := indices.get(class_key(str(label)))) is None:
            raise ValueError(
                f"class_weights names {label!r}, but the classes are {', '.join(indices)}"
            )
        if not (isinstance(weight, Real) and 0.0 < float(weight) < np.inf):
            raise ValueError(f"a class weight is a positive number, not {weight!r}")
        weights[index] = float(weight)
    return weights

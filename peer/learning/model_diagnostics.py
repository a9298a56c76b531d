"""Model diagnostics: median error, per-class recall and coefficients.

They are computed on the local held-out rows and never leave the device.
"""

from __future__ import annotations

from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from .encoded_dataset import Rows
from .fitted_models import Linear, Model, Regression
from .metrics import get_positive_class, predict_in_blocks
from .models.linear import LogLinear
from .score_fields import Coefficient, Detail
from .variants.adapted_models import AdaptedModel

MAX_COEFFICIENTS: Final = 200
"""Number of coefficients listed for display. An exported model has all of them."""


def compute_error_metrics(
    model: Model, rows: Rows, predicted: NDArray[Any] | None = None
) -> Detail:
    """Return the median absolute `error` of a regressor or the per-class `recall` of a classifier.

    A metric that does not apply is None, as is the recall of a class without rows.
    `predicted` holds the model's predictions, if they are already made.
    """
    if not model.task.has_target or not len(rows):
        return Detail(error=None, recall=None)
    if predicted is None:
        predicted = predict_in_blocks(model, rows.X)
    if not model.task.is_classification:
        return Detail(error=float(np.median(np.abs(rows.y - predicted))), recall=None)
    hits_by_class = [predicted[rows.y == k] == k for k in range(len(model.task.target.classes))]
    recall = [float(hits.mean()) if len(hits) else None for hits in hits_by_class]
    return Detail(error=None, recall=dict(zip(model.task.target.classes, recall, strict=True)))


def list_coefficients(model: Model, train: Rows) -> list[Coefficient]:
    """List a linear model's coefficients for display, sorted by decreasing effect per standard
    deviation of the feature.

    Binary coefficients refer to the positive class. Multiclass coefficients are relative to their
    mean over the classes.
    """
    served = model
    if isinstance(model, AdaptedModel) and not model.adaptation.has_trees:
        model = model.adaptation.base
    outputs = model.task.target.classes or (model.task.target.name,)
    if type(model) is Linear and len(outputs) == 2:
        positive = get_positive_class(served, train.y)
        coef, outputs = model.coef[[positive]] - model.coef[1 - positive], (outputs[positive],)
    elif type(model) is Linear:
        coef = (model.coef - model.coef[model.is_known].mean(axis=0)) * model.is_known[:, None]
    elif type(model) is Regression or type(model) is LogLinear:
        coef = model.coef[None]
    else:
        return []
    effects = coef * model.filled(train.X).std(axis=0)
    largest = np.argsort(-np.abs(effects), axis=None, kind="stable")[:MAX_COEFFICIENTS]
    order = zip(*np.unravel_index(largest, coef.shape), strict=True)
    return [
        Coefficient(
            feature=model.task.columns[j].name,
            output=outputs[k],
            value=float(coef[k, j]),
            standardized=float(effects[k, j]),
        )
        for k, j in order
        if coef[k, j]
    ]

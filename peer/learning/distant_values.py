"""The answers that stand although a value lies beyond the model's limits.

A fault that grows leaves the training rows behind, and must not end its alarm. A column on which a
regression hardly depends must not cost a row its prediction. Neither rule changes an answer, and
neither applies to a model from before these facts were stored.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

import numpy as np
from numpy.typing import NDArray

from .fitted_models import Classifier, Model
from .learned_ranges import TARGET_DEVIATION, read_pooled_scales
from .stats.alarm_classes import (
    ALARM_CLASSES,
    FURTHEST_CLASSES,
    NO_CLASS,
    Sides,
    find_furthest_classes,
)
from .stats.sufficient_statistics import Floats

MAX_EFFECT: Final = 0.1
"""The most by which a distant value may move a regression, in deviations of the target."""

_GRID: Final = np.linspace(-5.0, 5.0, 21)
"""The values at which a column is tried, in deviations from its mean."""


def mark_kept_answers(model: Model, X: Floats, index: int) -> NDArray[np.bool_]:
    """Return a mask (n,) of the rows (n, d) that keep their answer, although the feature `index`
    lies beyond its limits in all of them.
    """
    mean = model.fill[index]
    if TARGET_DEVIATION in model.about:
        usual = X.copy()
        usual[:, index] = mean
        effects = np.abs(model.predict(X) - model.predict(usual))
        return np.asarray(effects < MAX_EFFECT * model.about[TARGET_DEVIATION])
    if ALARM_CLASSES not in model.about or not isinstance(model, Classifier):
        return np.zeros(len(X), dtype=bool)
    known: Mapping[str, Sides] = model.about.get(FURTHEST_CLASSES, {})
    low, high = known.get(model.task.columns[index].name) or _infer_sides(model, index)
    furthest = np.where(X[:, index] > mean, high, low)
    is_alarm = np.isin(furthest, model.about[ALARM_CLASSES])
    return np.asarray(is_alarm & (model.predict(X) == furthest))


def _infer_sides(model: Classifier, index: int) -> Sides:
    """Return the sides of a column from the class means that the model's probabilities imply.

    The totals of a network or of trees hold no class means, and a device may lack the class.
    """
    scale = read_pooled_scales(model).get(model.task.columns[index].name)
    if scale is None:
        return NO_CLASS, NO_CLASS
    X = np.tile(model.fill, (len(_GRID), 1))
    X[:, index] = scale[0] + scale[1] * _GRID
    # Bayes' rule, for a normal column and with all other features at their means.
    weights = np.exp(-0.5 * _GRID[:, None] ** 2) * model.predict_proba(X)
    means = _GRID @ weights / np.maximum(weights.sum(axis=0), np.finfo(float).tiny)
    return find_furthest_classes(means, np.where(model.is_known, np.inf, 0.0), 1.0)

"""The conversion of a trained model to a revision of its task with further classes or categories.

Predictions stay the same. A new class is unknown to the model, and a new category counts as
"other", as it did before.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final, NamedTuple

import numpy as np

from protocol.cards.tasks import Column, Task
from protocol.tensors import Arrays

from ..learners.layers import layer_names
from ..models import learner_of
from ..stats.pooled_moments import compute_scaling
from ..stats.sufficient_statistics import nullable_columns

NEW_CLASS_HANDICAP: Final = 5.0
"""The amount by which the output of a new class lies below the mean of the others."""


class ScaledWeights(NamedTuple):
    """Weights with the statistics that give their feature scaling."""

    scaling: Arrays
    weights: Arrays


def convert_model(old: Task, new: Task, model: ScaledWeights) -> ScaledWeights | None:
    """Return a model of `old` in the layout of `new`, or None if that does more than extend it."""
    found = [_find_column(old, column) for column in new.columns]
    if set(found) != set(range(len(old.columns))) or not _has_same_purpose(old, new):
        return None
    sources = np.array(found)
    n_present = np.full(len(old.columns), float(model.scaling["rows"]))
    n_present[nullable_columns(old)] = model.scaling["sums"][len(old.columns) :]
    scaling = dict(model.scaling)
    scaling["sums"] = np.append(scaling["sums"][sources], n_present[sources][nullable_columns(new)])
    scaling["squares"] = scaling["squares"][sources]

    before = compute_scaling(old, model.scaling)
    after = compute_scaling(new, scaling)
    weights = dict(model.weights)
    slopes = weights["coef"] * before.factor[:, None]
    weights["coef"] = slopes[sources] / np.where(after.factor > 0.0, after.factor, 1.0)[:, None]
    weights["intercept"] = (
        weights["intercept"] + after.mean @ slopes[sources] - before.mean @ slopes
    )
    if new.is_classification:
        placement = np.equal.outer(old.target.classes, new.target.classes)
        is_new = ~placement.any(axis=0)
        mixture = placement + is_new / len(placement)
        coef, intercept = layer_names(len(weights) // 2)[-1]
        weights[coef] = weights[coef] @ mixture
        weights[intercept] = weights[intercept] @ mixture - NEW_CLASS_HANDICAP * is_new
        scaling["counts"] = scaling["counts"] @ placement
    return ScaledWeights(scaling, weights)


def _has_same_purpose(old: Task, new: Task) -> bool:
    return (
        (old.model, old.definitions, old.cluster) == (new.model, new.definitions, new.cluster)
        and learner_of(old).hidden(old) == learner_of(new).hidden(new)
        and replace(new.target, classes=old.target.classes) == old.target
        and set(old.target.classes) <= set(new.target.classes)
    )


def _find_column(old: Task, column: Column) -> int | None:
    """Return the index of the earlier feature that has covered `column`, if there is one."""
    for same in (column, replace(column, is_gappy=False)):
        if same in old.columns:
            return old.columns.index(same)
    others = {each.origin: k for k, each in enumerate(old.columns) if each.is_other}
    return None if column.texts is None else others.get(column.origin)

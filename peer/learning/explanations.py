"""The contribution of each column to one row's answer, as Shapley values.

A column's contribution is the mean change of the answer when the row's value replaces that of a
reference row, over all orders of the columns. Linear models and boosted trees have closed forms.
For other models, orders are sampled with a fixed seed (Štrumbelj and Kononenko 2014), each together
with its reverse.

The reference rows are private, and explanations reveal them. Neither is ever stored or sent.
"""

from __future__ import annotations

from typing import Final

import numpy as np
from numpy.typing import NDArray

from protocol.cards.tasks import Task
from protocol.cards.tree_settings import count_outputs

from .encoded_dataset import Rows
from .errors import DataError
from .fitted_models import Classifier, Linear, Model, Regression
from .models.boosted import BoostedModel
from .score_fields import Explanation
from .stats.sufficient_statistics import Floats
from .trees.features import list_features
from .trees.tree_shap import TreeShap
from .variants.local_trees import can_have_trees, sample_rows

MAX_EVALUATED_ROWS: Final = 8000
"""Rows that the model predicts for one explanation. Local trees take a fifth of a second."""

MIN_ORDERS: Final = 4
MAX_ORDERS: Final = 250
"""Bounds on the number of sampled orders. Each starts from another reference row."""


def check_explainable(task: Task) -> None:
    """Raise DataError unless a task predicts a target from the columns of a table."""
    if not can_have_trees(task):
        raise DataError(
            f"{task.name} predicts no target from the columns of a table, so it has no explanations."
        )


class Explainer:
    """Explains a model's answers, relative to its average answer for the `reference` rows.

    Raises DataError if the model has no explanations, or if there are no reference rows.
    """

    def __init__(self, model: Model, reference: Rows | None) -> None:
        check_explainable(model.task)
        if not reference:
            raise DataError(f"An explanation needs this device's rows for {model.task.name}.")
        self._model = model
        origins = model.list_origins()
        self.names = list(dict.fromkeys(origins))
        """The source columns, in the order of the model's inputs."""
        self._groups = np.array([self.names.index(origin) for origin in origins])
        self._trees: TreeShap | None = None
        if type(model) in (Linear, Regression):
            self._means = model.filled(reference.X).mean(axis=0)
        elif isinstance(model, BoostedModel) and len(model.splits):
            features = list_features(model.task)
            X = sample_rows(reference).X
            self._trees = TreeShap(model.splits, features, count_outputs(model.task), X)
            self._groups = self._groups[[feature.columns[0] for feature in features]]
        else:
            sample = sample_rows(reference)
            self._reference = model.build_inputs(sample.X, sample.local_values)
            self._outputs = self._evaluate(self._reference)

    def explain(self, row: Floats) -> Explanation:
        """Explain the answer to a row of inputs. That of a classifier is its predicted class."""
        model = self._model
        contrast = np.ones(1)
        label = None
        if isinstance(model, Classifier):
            index = int(model.predict(row[None])[0])
            label = model.task.target.classes[index]
            contrast = _build_contrast(model.is_known, index)
        value = float(self._evaluate(row[None])[0] @ contrast)
        if type(model) is Linear or type(model) is Regression:
            deviations = model.filled(row[None])[0] - self._means
            effects = contrast @ np.atleast_2d(model.coef) * deviations
            contributions = np.bincount(self._groups, effects)
        elif self._trees is not None:
            # The trees of two classes have one output, which is the score of the second.
            effects = self._trees.explain(row, contrast[-count_outputs(model.task) :])
            contributions = np.bincount(self._groups, effects, len(self.names))
        else:
            contributions = self._sample_contributions(row, value, contrast)
        order = np.argsort(-np.abs(contributions), kind="stable")
        return Explanation(
            scale="value" if label is None else "log-odds",
            label=label,
            average=value - float(contributions.sum()),
            value=value,
            contributions={self.names[k]: float(contributions[k]) for k in order},
        )

    def _evaluate(self, X: Floats) -> Floats:
        """Return a regressor's answers (n, 1), or the scores (n, K) of the known classes."""
        if isinstance(self._model, Classifier):
            return np.where(self._model.is_known, self._model.decision(X), 0.0)
        return self._model.predict(X)[:, None]

    def _sample_contributions(self, row: Floats, value: float, contrast: Floats) -> Floats:
        n_columns = len(self.names)
        n_orders = min(max(MAX_EVALUATED_ROWS // (2 * n_columns), MIN_ORDERS), MAX_ORDERS)
        answers = self._outputs @ contrast
        # One row from each quantile of the answers varies much less than a random sample.
        quantiles = (np.arange(n_orders) + 0.5) / n_orders
        chosen = np.argsort(answers, kind="stable")[(quantiles * len(answers)).astype(np.intp)]
        starts = self._reference[np.tile(chosen, 2)]

        ranks = np.tile(np.arange(n_columns), (n_orders, 1))
        ranks = np.random.default_rng(0).permuted(ranks, axis=1)
        ranks = np.concatenate([ranks, n_columns - 1 - ranks])
        # At step s of a path, the columns of a rank below s have the row's values.
        is_replaced = ranks[:, None, self._groups] < np.arange(n_columns + 1)[:, None]
        paths = np.where(is_replaced, row, starts[:, None])
        scores = self._evaluate(paths.reshape(-1, len(row))) @ contrast
        changes = np.diff(scores.reshape(len(ranks), -1), axis=1)
        changes = np.take_along_axis(changes, ranks, axis=1)
        contributions = changes.mean(axis=0)

        # The chosen rows miss the average slightly. A column without effect must stay at zero.
        remainder = value - answers.mean() - contributions.sum()
        sizes = np.abs(changes).sum(axis=0)
        return np.asarray(contributions + remainder * sizes / (sizes.sum() or 1.0))


def _build_contrast(is_known: NDArray[np.bool_], index: int) -> Floats:
    """Return the weights (K,) that compare the score of one class with the mean of the others."""
    contrast = -1.0 * is_known / max(is_known.sum() - 1, 1)
    contrast[index] = 0.0
    contrast[index] = -contrast.sum()
    return np.asarray(contrast)

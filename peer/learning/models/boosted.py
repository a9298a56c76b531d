"""Gradient-boosted trees, which `trees/boosting.py` trains.

Trees have no sufficient statistics, so the `statistics` part holds the model itself and is never
averaged:

    counts (K,), for classes    base (outputs,)    length ()
        splits (capacity, fields), of which `length` rows are used
"""

from __future__ import annotations

from dataclasses import replace
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final

import numpy as np
from numpy.typing import NDArray

from protocol.cards.tasks import Task
from protocol.cards.tree_settings import (
    TreeSettings,
    count_max_splits,
    count_outputs,
    resolve_tree_settings,
)
from protocol.light_dataclasses import dataclass
from protocol.tensors import Arrays

from ..encoded_dataset import Rows
from ..fitted_models import Classifier, Model, classes_about
from ..secagg.multi_step_algorithm import Algorithm, run_locally
from ..stats.pooled_moments import counts_of, mean_row_count
from ..stats.sufficient_statistics import MOMENTS, Floats
from ..trees.binning import choose_auto_settings
from ..trees.features import list_features
from ..trees.forest import (
    FEATURE,
    GAIN,
    LEFT_VALUE,
    RIGHT_VALUE,
    ROOT,
    SLOT,
    Forest,
    check_table,
    concatenate_tables,
    count_fields,
    route_to_larger_child,
)
from ..unknown_categories import is_other_learned
from .base import CohortInfo, Kind, Shapes, TrainedParts

if TYPE_CHECKING:
    from ..differential_privacy.noisy_sums import Allowance
    from ..trees.boosting import Ensemble

FINE_TUNING: Final = TreeSettings(
    size=30, learning_rate=0.1, depth=3, min_leaf=10, column_fraction=0.5, patience=0
)
"""Settings of the few small trees that personalize a model. Cross-validation decides whether they
are kept.
"""

NO_TREE_NOTICE: Final = (
    "the model has no tree and gives every row the same answer, because no split improved it; "
    "it needs more rows or columns that predict the target"
)

MAX_REPEATS: Final = 10
"""Largest whole sample weight that a local fit treats as a repetition of its row, as scikit-learn
defines weights.
"""


@dataclass(frozen=True, slots=True, eq=False)
class BoostedClassifier(Classifier):
    """A fitted gradient-boosted tree classifier.

    Its logits are the initial scores `base` plus the outputs of the trees stored in `splits`.
    """

    base: Floats
    splits: Floats

    def decision(self, X: Floats) -> Floats:
        margins = compute_margins(self, X)
        return np.where(
            self.is_known,
            margins * np.array([0.0, 1.0]) if len(self.is_known) == 2 else margins,
            -np.inf,
        )

    def fine_tune(self, rows: Rows) -> BoostedClassifier:
        """Return a personalized copy of the classifier, with additional trees boosted on the given
        local rows.
        """
        return _add_local_trees(self, rows)


@dataclass(frozen=True, slots=True, eq=False)
class BoostedRegressor(Model):
    """A fitted gradient-boosted tree regressor. It predicts the initial score `base` plus the
    outputs of the trees stored in `splits`.
    """

    base: Floats
    splits: Floats

    def predict(self, X: Floats) -> NDArray[Any]:
        return compute_margins(self, X)[:, 0]

    def fine_tune(self, rows: Rows) -> BoostedRegressor:
        """Return a personalized copy of the regressor: recalibrate its predictions linearly on the
        local rows, and boost additional trees on them.

        The calibration slope is capped at 1, because the trees fit these training rows better than
        new ones.
        """
        predicted, weights = self.predict(rows.X), rows.weights / rows.weights.sum()
        centred, target_mean = predicted - weights @ predicted, weights @ rows.y
        factor = np.clip(
            weights @ (centred * (rows.y - target_mean)) / (weights @ centred**2 or 1.0), 0.0, 1.0
        )
        splits = self.splits.copy()
        splits[:, [LEFT_VALUE, RIGHT_VALUE]] *= factor
        base = target_mean + factor * (self.base - weights @ predicted)
        return _add_local_trees(replace(self, base=base, splits=splits), rows)


BoostedModel = BoostedClassifier | BoostedRegressor


def compute_margins(model: BoostedModel, X: Floats) -> Floats:
    """Return the boosted trees' raw scores (n, outputs) for the rows X: the base score plus the
    leaf values of all trees.
    """
    return _index_forest(model).predict(X) + model.base


@lru_cache(maxsize=4)
def _index_forest(model: BoostedModel) -> Forest:
    return Forest(model.splits, list_features(model.task), count_outputs(model.task))


def compute_gain_importance(model: BoostedModel) -> dict[str, float]:
    """Return the gain-based feature importance of boosted trees: each input column's fraction of
    the total loss reduction.
    """
    features = list_features(model.task)
    shares = {column.origin: 0.0 for column in model.task.columns}
    gains = np.bincount(
        model.splits[:, FEATURE].astype(np.intp), model.splits[:, GAIN], len(features)
    )
    for feature, share in zip(features, gains / (gains.sum() or 1.0), strict=True):
        shares[model.task.columns[feature.columns[0]].origin] += float(share)
    return shares


def _add_local_trees[M: (BoostedClassifier, BoostedRegressor)](model: M, rows: Rows) -> M:
    from ..trees.boosting import boost

    settings = FINE_TUNING._replace(class_weight=model.task.setting("class_weight", None))
    [added] = run_locally([boost(model.task, rows, settings, compute_margins(model, rows.X))])
    _route_unknown_categories(model.task, added.splits, model.fill, model.about.get("rows"))
    splits = concatenate_tables(model.splits, added.splits)
    return replace(model, splits=splits, about=model.about | _describe_trees(splits))


def _route_unknown_categories(
    task: Task, splits: Floats, means: Floats, n_rows: float | None
) -> None:
    """Send unknown categories to the larger child of each split, in the columns where few training
    rows had one.
    """
    if task.epsilon is not None:  # Private trees have neither column means nor row counts.
        return
    for index, feature in enumerate(list_features(task)):
        if feature.categories and not is_other_learned(feature, means, n_rows):
            route_to_larger_child(splits, index, len(feature.categories))


def _repeat_rows(rows: Rows) -> Rows:
    """Convert weighted rows to unweighted ones by repeating each row as often as its weight.

    Return them unchanged unless all weights are small integers.
    """
    if (
        rows.weight is None
        or rows.weight.max(initial=0.0) > MAX_REPEATS
        or (rows.weight % 1.0).any()
    ):
        return rows
    return replace(rows, weight=None).take(np.arange(len(rows)).repeat(rows.weight.astype(np.intp)))


def _describe_trees(splits: Floats) -> dict[str, int | str]:
    return {
        "trees": int((splits[:, SLOT] == ROOT).sum()),
        "predicts": "base + the leaf values of the trees in splits",
    }


def pack_ensemble(task: Task, ensemble: Ensemble, devices: int) -> TrainedParts:
    """Convert trained trees to the fixed-shape named arrays in which a task's model is stored and
    sent to peers.
    """
    totals, length = ensemble.totals, len(ensemble.splits)
    header = {
        "rows": np.array(totals.rows / devices),
        "starter": np.array(1.0 / devices),
        MOMENTS: totals.moments,
    }
    rows_per_weight = totals.rows / (totals.moments[0, -1] or 1.0)
    if task.is_classification:
        counts = {"counts": totals.class_weights * rows_per_weight / devices}
    else:
        counts = {}
    splits = np.pad(ensemble.splits, ((0, count_max_splits(task) - length), (0, 0)))
    return {
        "statistics": {
            **header,
            **counts,
            "base": ensemble.base,
            "length": np.array(float(length)),
            "splits": splits,
        }
    }


class BoostedTrees(Kind):
    """The model family that trains, validates and builds gradient-boosted tree classifiers and
    regressors.
    """

    def score_priors(self, task: Task, shares: Floats) -> Floats:
        is_balanced = task.setting("class_weight", None) == "balanced"
        return super().score_priors(task, np.ones(len(shares)) if is_balanced else shares)

    def shapes(self, task: Task) -> Shapes:
        counts: Shapes = {"counts": (len(task.target.classes),)} if task.is_classification else {}
        table = count_max_splits(task), count_fields(list_features(task))
        return {**counts, "base": (count_outputs(task),), "length": (), "splits": table}

    def add(
        self, task: Task, found: dict[str, Floats], z: Floats, y: NDArray[Any], weight: Floats
    ) -> None:
        raise NotImplementedError("trees have no additive statistics")

    def train(self, task: Task, rows: Rows, cohort: CohortInfo) -> Algorithm[TrainedParts]:
        from ..trees.boosting import boost

        settings = resolve_tree_settings(task)
        if cohort.size == 1:
            # A local fit discloses nothing, so a small table may have smaller leaves.
            rows = _repeat_rows(rows)
            settings = settings._replace(
                min_leaf=task.setting("min_leaf", min(settings.min_leaf, max(len(rows) // 7, 1)))
            )
        if task.setting("auto_bins", False):
            settings = yield from choose_auto_settings(
                settings,
                len(list_features(task)),
                len(rows),
                rows.max_bins,
                refine_tails=task.setting("refine_tails", False),
            )
        return pack_ensemble(task, (yield from boost(task, rows, settings)), cohort.size)

    def train_privately(
        self, task: Task, rows: Rows, ranges: Floats, allowance: Allowance
    ) -> Algorithm[TrainedParts]:
        from ..trees.dp_boosting import boost_privately

        return pack_ensemble(
            task, (yield from boost_privately(task, rows, ranges, allowance)), allowance.devices
        )

    def objection(self, task: Task, arrays: Arrays) -> str | None:
        length = float(arrays["length"])
        if not (length.is_integer() and 0 <= length <= len(arrays["splits"])):
            return "the number of splits is out of range"
        try:
            check_table(arrays["splits"][: int(length)], list_features(task), count_outputs(task))
        except ValueError as error:
            return str(error)
        return None

    def notice(self, task: Task, statistics: Arrays) -> str | None:
        notice = super().notice(task, {"rows": np.array(1.0), "sums": statistics[MOMENTS][1]})
        if statistics["length"]:
            return notice
        return "; ".join(filter(None, (NO_TREE_NOTICE, notice)))

    def fit(
        self, task: Task, statistics: Arrays, weights: Arrays | None, about: dict[str, Any]
    ) -> BoostedModel:
        mean_row_count(statistics)
        means = statistics[MOMENTS][1, :-1]
        splits = np.array(statistics["splits"][: int(statistics["length"])])
        _route_unknown_categories(task, splits, means, about.get("rows"))
        if not task.is_classification:
            return BoostedRegressor(
                task, means, about | _describe_trees(splits), statistics["base"], splits
            )
        is_known = counts_of(statistics) > 0.0
        about = classes_about(task, is_known, about, "") | _describe_trees(splits)
        return BoostedClassifier(task, means, about, is_known, statistics["base"], splits)

"""The model that a device serves for one task, and its evaluation on the device's test rows. No
result here is sent to peers.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final

import msgspec
import numpy as np
from numpy.typing import NDArray

from protocol.model_registry import KINDS
from protocol.tensors import Arrays

from ..drafting.model_choice import find_neural_network
from ..learning.embeddings import find_embedding
from ..learning.encoded_dataset import Rows
from ..learning.errors import DataError
from ..learning.fitted_models import Classifier, Model
from ..learning.metrics import Predictions, compute_diagnostics
from ..learning.model_comparison import Comparison
from ..learning.model_diagnostics import list_coefficients
from ..learning.models import fit
from ..learning.pooled_classes import PooledClasses
from ..learning.score_fields import Assessment, Estimate, HiddenClass, RareClass, TreeGain
from ..learning.stats.sufficient_statistics import has_several_peers
from ..learning.threshold_table import tabulate_thresholds
from ..learning.variants.adapted_models import AdaptedModel, remove_local_columns
from ..learning.variants.local_trees import adapt_model, sample_rows
from ..learning.variants.model_selection import ModelVariants
from ..learning.variants.own_classes import learn_own_classes
from ..learning.variants.personalization import has_all_classes
from ..learning.variants.tree_gain import is_gain_current, measure_tree_gain
from ..learning.variants.unsent_statistics import Total
from ..local_api.response_model import expand_records
from .dataset_split import DatasetSplit

VARIANTS: Final = ("local", "shared", "personalized")

RARE_SHARE: Final = 0.2
"""A class is rare below this fraction of an equal share, which is 10 % of the rows for two
classes.
"""

HIDDEN_RECALL: Final = 0.1
"""The estimated recall below which a model is said to hardly separate a class."""

USEFUL_RECALL: Final = 0.7
"""The estimated recall under balanced class weights from which they are worth advising."""

MAX_TRIAL_ROWS: Final = 1000
"""Training rows used to check whether personalization would help. The check runs after every model
update, so it must be cheap.
"""


class ModelServer:
    """Selects the federated, personalized or local model for this device's predictions, and scores
    them on its test rows.

    `local` is the model fitted on the local training rows only, if it is already known. In a task
    that `has_clusters`, another variant replaces a shared model that fits this device badly.
    """

    def __init__(
        self,
        split: DatasetSplit,
        fit_local: Callable[[Rows], Model],
        local: Model | None = None,
        *,
        has_clusters: bool = False,
    ) -> None:
        self._has_clusters = has_clusters
        self.split, self._fit_local, self._local = split, fit_local, local
        self._variants: ModelVariants | None = None
        self.predictions: dict[str, Predictions] = {}
        """The predictions for the test rows from the last call of `assess`, by variant."""
        self._better: str | None = None
        self._default = "shared"
        self.total: Total | None = None
        """The total of a summed classifier. Set it before asking for a variant of its model."""
        self.model_arrays: tuple[Arrays, Arrays] = {}, {}
        """The statistics and the weights of the shared model, which are set likewise."""

    def select(self, shared: Model, serving: Mapping[str, Any]) -> Model:
        """Return the model to predict with: the federated model `shared`, a personalized version or
        the local-only model, as the user's `serving` settings specify.
        """
        use = self._choose_variant(shared, serving["use"], serving.get("local_columns", ()))
        return self._get_variants(shared).get(**{**serving, "use": use})

    def _choose_variant(self, shared: Model, use: str, local_columns: tuple[str, ...] = ()) -> str:
        variants = self._get_variants(shared)
        if use == "shared" and self._has_clusters:
            return variants.cluster_default
        return variants.resolve(use, local_columns)

    def measure_gain(
        self, shared: Model, use: str, known: TreeGain | None, local_columns: tuple[str, ...] = ()
    ) -> TreeGain | None:
        """Compare the variant `use` with `auto` on samples of the rows, unless the `known` result
        still holds. If `auto` is in use, compare `best` with it. Return None without test rows.
        """
        train = self.split.train
        test = sample_rows(self.split.test)
        if not test:
            return None
        present = self.select(shared, {"use": "best" if use == "auto" else use})
        if known is not None and is_gain_current(known, present, train, test):
            return known
        if use == "auto":
            adapted = self.select(shared, {"use": use, "local_columns": local_columns})
        elif use != "best" and KINDS[shared.task.model].is_one_sum:
            adapted = ModelVariants(shared, sample_rows(train), self._fit_local).get("auto")
        else:
            # Choosing the base of an iterative model would train it five more times.
            adapted = adapt_model(shared, present, train) or present
        gain = measure_tree_gain(present, adapted, train, test)
        if gain.is_clear and find_neural_network(shared.task) and isinstance(adapted, AdaptedModel):
            # A network cannot pass on the part of the gain that comes from personalization.
            # Nor does it read the local columns.
            plain = remove_local_columns(adapted)
            trees = measure_tree_gain(adapted.adaptation.base, plain, train, test)
            has_trees = adapted.adaptation.local is not None
            return msgspec.structs.replace(gain, favours_network=has_trees and trees.is_clear)
        return gain

    def assess(self, shared: Model, *, is_settled: bool) -> Assessment | None:
        """Score the federated model against the local model and a constant baseline, or return None
        without test rows.

        Once training has converged (`is_settled`), also report whether a personalized or local
        model would be better.
        """
        train = self.split.train
        if not len(self.split.test):
            return None
        models = {"shared": shared, "local": self._get_variants(shared).get("local")}
        self.predictions.pop("shared", None)  # Only the local model stays the same.
        comparison = Comparison(
            models, train, self.split.test, self.split.test_groups, self.predictions
        )
        self.predictions = comparison.predictions
        if is_settled:
            self._better = self._find_better(shared, comparison)
            self._default = self._choose_variant(shared, "shared")
        scored = select_scored_rows(shared, self.split.test)
        if not isinstance(scored, slice):
            if not len(scored):
                return None
            groups = None if self.split.test_groups is None else self.split.test_groups[scored]
            comparison = Comparison(models, train, self.split.test.take(scored), groups)
        names = ("baseline", "local", "shared")
        return self._summarize(comparison, shared, "shared", names, self._better)

    def _find_better(self, shared: Model, comparison: Comparison) -> str | None:
        """Return "personalized" or "local" if that variant is significantly better than the
        federated model, or else None.
        """
        # Personalization takes most of a scoring job, and a small or nearly perfect test set could
        # not confirm any gain.
        if not comparison.can_be_beaten("shared"):
            return None
        train = self.split.train
        is_federated = has_several_peers(shared.about.get("peers") or 2.0)
        if is_federated:
            sample = np.random.default_rng(0).permutation(len(train))[:MAX_TRIAL_ROWS]
            folds = None if self.split.folds is None else self.split.folds[sample]
            personalized = ModelVariants(shared, train.take(sample), self._fit_local, folds).get(
                "personalized"
            )
            trial = Comparison(
                {"shared": shared, "personalized": personalized},
                train,
                self.split.test,
                self.split.test_groups,
                comparison.predictions,
            )
            if trial.judge("personalized", "shared") == "better":
                return "personalized"
        if has_all_classes(shared, train) and comparison.judge("local", "shared") == "better":
            return "local"
        return None

    def report(
        self, shared: Model, serving: Mapping[str, Any], *, with_auto: bool = False
    ) -> dict[str, Any]:
        """Return an evaluation report that compares the local-only, federated and personalized
        models on this device's test rows, which must exist.

        It includes diagnostic plot data for the model that is selected for predictions. The trees
        of `auto` are fitted only if they are served, or `with_auto`. If they are served, so are
        those of the local model ("alone"), so that joining gets no credit for their gain.
        """
        variants = self._get_variants(shared)
        served = self._choose_variant(shared, serving["use"], serving.get("local_columns", ()))
        names: tuple[str, ...] = (*VARIANTS, "auto") if with_auto else VARIANTS
        alone = "alone" if served == "auto" else "local"
        if served == "auto":
            names = (*VARIANTS, "auto", "alone")
        models = {name: variants.get(**{**serving, "use": name}) for name in names}
        comparison = Comparison(models, self.split.train, self.split.test, self.split.test_groups)
        rivals = VARIANTS[::-1] if has_all_classes(shared, self.split.train) else VARIANTS[:0:-1]
        better = next((name for name in rivals if comparison.judge(name, served) == "better"), None)
        assessment = self._summarize(comparison, shared, served, ("baseline", *names), better)
        thresholds = tabulate_thresholds(models[served], comparison.predictions[served])
        return {
            **expand_records(assessment),
            "served": served,
            "versus_alone": comparison.judge(served, alone),
            "thresholds": expand_records(thresholds),
            "default": self._choose_variant(shared, "shared"),
            "suggested_split": self.split.suggested,
            "classes": list(comparison.classes),
            "coefficients": expand_records(list_coefficients(models[served], self.split.train)),
            **compute_diagnostics(comparison.predictions[served], comparison.positive),
        }

    def assess_export(self, model: Model, serving: Mapping[str, Any]) -> Assessment:
        """Score an exported variant under the name "shared", and under "local" the model that would
        take its place without the other devices. There must be test rows.
        """
        rival = "alone" if model.about.get("variant") == "auto" else "local"
        choice = {**serving, "use": rival, "local_columns": tuple(model.local_columns)}
        models = {"shared": model, "local": self._get_variants(model).get(**choice)}
        comparison = Comparison(models, self.split.train, self.split.test, self.split.test_groups)
        return self._summarize(comparison, model, "shared", ("baseline", *models), None)

    def _get_variants(self, shared: Model) -> ModelVariants:
        fit_updated = partial(self._fit_updated, shared)
        if self._variants is None:
            self._variants = ModelVariants(
                shared,
                self.split.train,
                self._fit_local,
                self.split.folds,
                self._local,
                fit_updated,
            )
        elif self._variants.shared is not shared:
            self._variants = self._variants.with_shared(shared, fit_updated)
        return self._variants

    def _fit_updated(self, shared: Model) -> Model | None:
        """Return the federated model with the rows that its total lacks, or None if it has all."""
        scaling, weights = self.model_arrays
        if weights:
            return learn_own_classes(shared.task, scaling, weights, self.split.train)
        if self.total is None:
            return None
        statistics = self.total.update(shared.task, self.split.train)
        return None if statistics is None else fit(shared.task, statistics)

    def _summarize(
        self,
        comparison: Comparison,
        shared: Model,
        subject: str,
        names: tuple[str, ...],
        better: str | None,
    ) -> Assessment:
        baseline, classes = comparison.predictions["baseline"], comparison.classes
        untested = list_untested_classes(shared, self.split.test)
        baseline_error = None
        if not classes:
            baseline_error = float(np.median(np.abs(baseline.truth - baseline.predicted)))
        scores = {name: comparison.describe(name) for name in names}
        return Assessment(
            test_rows=len(baseline.truth),
            lacks_test_rows=not comparison.allows_verdict(),
            metric=comparison.metric,
            positive=classes[comparison.positive] if len(classes) == 2 else None,
            rare_class=find_rare_class(classes, self.split.train, shared.pooled_classes),
            untested_classes=untested,
            hidden_class=find_hidden_class(shared, untested),
            scores=msgspec.convert(scores, dict[str, dict[str, Estimate]]),
            versus_baseline=comparison.judge(subject, "baseline"),
            versus_local=comparison.judge(subject, "local"),
            baseline_error=baseline_error,
            better=better,
            default=self._default,
            shortage=comparison.estimate_shortage(self.split.train, self.split.test),
        )


def select_scored_rows(shared: Model, test: Rows) -> NDArray[np.intp] | slice:
    """Return the test rows on which the status scores a shared model.

    A class of pictures, sounds or text that the owner has taught but not shared is left out.
    Teaching it would otherwise look like a loss of accuracy.
    """
    if not isinstance(shared, Classifier) or find_embedding(shared.task) is None:
        return slice(None)
    is_known = shared.is_known[test.y]
    if is_known.all():
        return slice(None)
    return np.flatnonzero(is_known)


def get_target_serving(serving: Mapping[str, Any], index: int) -> Mapping[str, Any]:
    """Return the prediction settings for target number `index`. A custom decision threshold applies
    only to the first target.
    """
    return {**serving, "threshold": 0.5, "positive": None} if index else serving


def require_test_rows(server: ModelServer | None, task: str) -> ModelServer:
    """Return `server` unchanged, or raise DataError if this device has no labelled test rows on
    which to evaluate the task.
    """
    if server is None or not len(server.split.test):
        raise DataError(
            f"This device has no labelled test rows for {task}.",
            f"chinwag task accept {shlex.quote(task)} --holdout 0.2",
        )
    return server


def list_untested_classes(shared: Model, test: Rows) -> list[str]:
    """Return the classes that the shared model knows, and of which there is no test row."""
    if not isinstance(shared, Classifier):
        return []
    indices = np.setdiff1d(np.flatnonzero(shared.is_known), test.y)
    return [shared.task.target.classes[k] for k in indices]


def find_hidden_class(shared: Model, untested: list[str]) -> HiddenClass | None:
    """Return the untested class that the shared model predicts least, if it hardly ever does."""
    pooled = shared.pooled_classes
    if pooled is None or not pooled.recall or not untested:
        return None
    classes = shared.task.target.classes
    k = min(map(classes.index, untested), key=pooled.recall.__getitem__)
    if pooled.recall[k] >= HIDDEN_RECALL:
        return None
    is_separable = pooled.balanced_recall[k] >= USEFUL_RECALL
    model = None if is_separable else find_neural_network(shared.task)
    return HiddenClass(name=classes[k], recall=pooled.recall[k], model=model)


def find_rare_class(
    classes: tuple[str, ...], rows: Rows, pooled: PooledClasses | None = None
) -> RareClass | None:
    """Return the rarest class's `name` and fraction of the rows (`share`) if that is below
    `RARE_SHARE / n_classes`, or else None.

    A class that `rows` lack is rated by its share of the `pooled` rows.
    """
    if not classes:
        return None
    present, counts = np.unique(rows.y, return_counts=True)
    share = float(counts.min() / len(rows))
    if share < RARE_SHARE / len(present):
        return RareClass(name=classes[present[counts.argmin()]], share=share)
    shares = np.array(pooled.shares if pooled else ())
    absent = np.setdiff1d(np.flatnonzero(shares), present)
    if len(absent) and shares[absent].min() < RARE_SHARE / np.count_nonzero(shares):
        rarest = absent[shares[absent].argmin()]
        return RareClass(name=classes[rarest], share=float(shares[rarest]))
    return None

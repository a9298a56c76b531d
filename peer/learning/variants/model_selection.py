"""The choice between the shared, personalized and local models of a task, and the decision rule
applied to it.

Only training rows are used, so the test rows remain a fair measure of the choice.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import cached_property
from typing import Final

import numpy as np
from numpy.typing import NDArray

from ..encoded_dataset import Rows
from ..fitted_models import POSITIVE_CLASS, Classifier, Model
from ..holdout import N_FOLDS
from ..metrics import find_positive_class
from ..stats.sufficient_statistics import Floats
from .local_trees import adapt_model, assign_blocks
from .personalization import (
    STANDARD_ERRORS,
    CrossValidation,
    build_problem,
    choose_candidate,
    compute_row_losses,
    has_all_classes,
    personalize,
)

SHARED_MARGIN: Final = 2.0
PERSONALIZED_MARGIN: Final = 3.0
"""Standard errors by which these models must beat the local one on a device that no cluster fits.

Their losses are optimistic, because the shared model has seen the validation rows. The personalized
model is also the best of many candidates.
"""


class ModelVariants:
    """Provides the federated, personalized and local-only models of a task on one device, fitting
    the last two on first use.

    `shared` is the federated model, and `fit_local` trains a model from scratch on given rows. The
    local-only model (`local`) and each training row's cross-validation fold (`folds`) may be
    supplied if known. `fit_updated` returns the federated model with this device's unsent rows, on
    which personalization then builds, or None if there are none.
    """

    def __init__(
        self,
        shared: Model,
        train: Rows,
        fit_local: Callable[[Rows], Model],
        folds: NDArray[np.intp] | None = None,
        local: Model | None = None,
        fit_updated: Callable[[], Model | None] | None = None,
    ) -> None:
        self._fit_updated = fit_updated
        self.shared = shared
        self.train = train
        self._fit_local = fit_local
        self._folds = folds
        self._local = local
        self._local_losses: Floats | None = None
        self._alone: dict[tuple[str, ...], Model] = {}
        self._adapted: dict[tuple[str, ...], Model | None] = {}
        """Both hold only their last model, under the local columns that it was allowed."""

    def with_shared(
        self, shared: Model, fit_updated: Callable[[], Model | None] | None = None
    ) -> ModelVariants:
        """Return a copy for an updated federated model, reusing the local-only model and its
        cross-validation losses.
        """
        updated = ModelVariants(
            shared, self.train, self._fit_local, self._folds, self._local, fit_updated
        )
        updated._local_losses = self._local_losses
        updated._alone = self._alone
        return updated

    def get(
        self,
        use: str = "shared",
        class_weight: str = "none",
        threshold: float = 0.5,
        positive: str | None = None,
        local_columns: tuple[str, ...] = (),
    ) -> Model:
        """Return the "shared" (federated), "personalized", "local", "best" or "auto" model, with
        the class weighting or the threshold on the class `positive` applied.

        "alone" is the model that "auto" would be without the other devices. Both may read the
        `local_columns`.
        """
        use = self.resolve(use, local_columns)
        model = self.shared
        if use == "personalized":
            model = self._personalized[0]
        elif use == "local":
            model = self._local = self._local or self._fit_local(self.train)
        elif use == "auto":
            model = self._adapt(local_columns) or model
        elif use == "alone":
            if local_columns not in self._alone:
                local = self.get("local")
                adapted = adapt_model(local, local, self.train, local_columns=local_columns)
                self._alone = {local_columns: adapted or local}
            model = self._alone[local_columns]
        if use != "shared":
            model = replace(model, about={**model.about, "variant": use})
        return apply_decision_rule(model, self.train, class_weight, threshold, positive)

    def resolve(self, use: str, local_columns: tuple[str, ...] = ()) -> str:
        """Return the name of the model that a choice stands for at present."""
        if use == "auto" and self._adapt(local_columns) is None:
            return self._base_of_auto
        return self.best if use == "best" else use

    @property
    def _base_of_auto(self) -> str:
        """The name of the model that local trees extend."""
        if not self.shared.task.is_auto_tuned:
            return self.best
        # Validating the local network would train it five times, and half of the trees learn from
        # the own rows alone anyway.
        return "shared" if self._personalized[0] is self.shared else "personalized"

    @cached_property
    def best(self) -> str:
        """The name of the model with the lowest cross-validation loss.

        Near ties favour "shared" (federated), then "personalized", then "local".
        """
        personalized, losses = self._personalized
        has_rival = self._validation.is_possible and has_all_classes(self.shared, self.train)
        if has_rival and choose_candidate([losses, self._validate_local()]):
            return "local"
        return "shared" if personalized is self.shared else "personalized"

    @cached_property
    def cluster_default(self) -> str:
        """The name of the model that a task with clusters serves unless the owner chooses another.

        A departure can dissolve this device's cluster, whose model must go because it holds the
        rows of the device that left. The model that takes its place is kept if the own rows improve
        nothing, or nothing clearly if it is a cluster's. Otherwise the local model is served,
        unless another is clearly better.
        """
        if not self._validation.is_possible:
            return "shared"
        personalized, losses = self._personalized
        shared = compute_row_losses(self.shared, self._validation.rows)
        local = self._validate_local()
        margin = SHARED_MARGIN if "cluster" in self.shared.about else STANDARD_ERRORS
        if not choose_candidate([shared, losses, local], margin):
            return "shared"
        is_beaten = choose_candidate([local, losses], PERSONALIZED_MARGIN) or choose_candidate(
            [local, shared], SHARED_MARGIN
        )
        if not is_beaten and has_all_classes(self.shared, self.train, min_rows=1):
            return "local"
        return "shared" if personalized is self.shared else "personalized"

    def _validate_local(self) -> Floats:
        """Return the local model's cross-validation loss for each row."""
        if self._local_losses is None:
            self._local_losses = self._validation.compute_losses(
                lambda rows, _: self._fit_local(rows)
            )
        return self._local_losses

    @cached_property
    def _validation(self) -> CrossValidation:
        folds = self._folds
        if folds is None and self.shared.task.is_auto_tuned:
            # A network's hidden units can memorize a row, so its copies must not validate it.
            folds = assign_blocks(self.train) % N_FOLDS
        return CrossValidation.plan(self.train, len(self.shared.task.target.classes), folds)

    @cached_property
    def _updated(self) -> Model:
        updated = None if self._fit_updated is None else self._fit_updated()
        return updated or self.shared

    @cached_property
    def _personalized(self) -> tuple[Model, Floats]:
        return personalize(self._updated, self.train, self._validation)

    def _adapt(self, local_columns: tuple[str, ...]) -> Model | None:
        if local_columns not in self._adapted:
            base = self.get(self._base_of_auto)
            is_corrected = self._personalized[0] is not self._updated
            model = adapt_model(
                self._updated,
                base,
                self.train,
                site_differs=is_corrected,
                local_columns=local_columns,
            )
            self._adapted = {local_columns: model}
        return self._adapted[local_columns]


def apply_decision_rule(
    model: Model,
    train: Rows,
    class_weight: str | None,
    threshold: float,
    positive: str | None = None,
) -> Model:
    """Return a copy of a classifier that picks classes by a custom probability threshold or,
    failing that, by balanced class weights.

    The threshold applies to the class `positive`, which by default follows from the rows.
    Predicted probabilities do not change. Other models are returned as they are.
    """
    if not isinstance(model, Classifier):
        return model
    classes = model.task.target.classes
    about = dict(model.about)
    if threshold != 0.5 and len(classes) == 2:
        index = classes.index(positive) if positive in classes else find_positive_class(train.y)
        offsets = np.zeros(2)
        offsets[index] = np.log((1.0 - threshold) / threshold)
        rule = f"{classes[index]} if its probability exceeds {threshold:g}"
        about[POSITIVE_CLASS] = classes[index]
    elif class_weight == "balanced":
        offsets, rule = _fit_balanced_offsets(model, train), "balanced class weights"
    else:
        return model
    about |= {"decision_rule": rule, "decision_offsets": offsets.tolist()}
    return replace(model, about=about)


def _fit_balanced_offsets(model: Classifier, train: Rows) -> Floats:
    """Fit per-class offsets to a classifier's scores that compensate for class imbalance in the
    local training rows.

    Unlike dividing by the class prior, this also works for uncalibrated scores. A class of which
    this device has no rows is weighted by its share of the pooled rows instead.
    """
    counts = np.bincount(train.y, train.weights, minlength=len(model.is_known))
    offsets, is_present = np.zeros(len(counts)), model.is_known & (counts > 0.0)
    if is_present.sum() > 1:
        weighted = replace(
            train, weight=train.weights / np.where(counts > 0.0, counts, 1.0)[train.y]
        )
        offsets[is_present] = build_problem(
            model, weighted, np.ones((len(train), 1)), is_present
        ).fit(np.array([0.01]))[0]
    if model.pooled_classes is not None and is_present.any():
        priors = np.array(model.pooled_classes.prior_scores)
        level = (offsets + priors)[is_present].mean()
        is_absent = model.is_known & ~is_present
        offsets[is_absent] = level - priors[is_absent]
    return offsets

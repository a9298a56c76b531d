"""Personalization: a penalized linear model, fitted on the device's own rows with the shared
model's score as offset.

Cross-validation chooses the penalty on a path from "no change" through "intercept only" to "almost
local". Nothing is sent, and the result is never served to peers. Classes that the device has hardly
seen keep their shared probabilities.

With two classes, a nearly absent class still corrects the intercept, or a site where an outcome is
rare would keep the network's prevalence.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

import numpy as np
from numpy.typing import NDArray

from ..encoded_dataset import Rows
from ..fitted_models import Classifier, Model
from ..holdout import N_FOLDS
from ..models.linear import LogLinear
from ..models.neural import HiddenLayers
from ..stats.sufficient_statistics import Floats
from .offset_glm import OffsetGlm
from .personalized_models import Correction, extract_features
from .steady_columns import restrict_basis

PENALTIES: Final = (
    (10.0, np.inf),
    (0.01, np.inf),
    *((0.01, slope) for slope in (1e3, 300.0, 100.0, 30.0, 10.0, 3.0, 1.0, 0.1, 0.001)),
)
"""Penalties on the intercept and on the standardized slopes, strongest first. A penalty of p weighs
about as much as p rows.
"""

MIN_ROWS: Final = 2 * N_FOLDS
"""Minimum number of rows for cross-validation. Below it, the shared model is kept."""

MIN_CLASS_ROWS: Final = 5
"""Number of local rows from which a class counts as seen."""

MIN_PREVALENCE_ROWS: Final = 1
"""Rows of the rarer of two classes from which the intercept alone is corrected. That leaves the
ranking of rows unchanged.
"""

MAX_COMPONENTS: Final = 128
"""Number of principal components that the correction may use, which bounds the cost for wide
models.
"""

MAX_VALIDATION_CELLS: Final = 20_000
"""Limit on rows times classes in cross-validation. The penalty acts as a prior, so it carries over
from a sample to all rows.
"""

STANDARD_ERRORS: Final = 0.25
"""Margin by which a candidate must beat a more conservative one, in standard errors of the paired
difference.
"""

NETWORK_STANDARD_ERRORS: Final = 1.0
MIN_NETWORK_PENALTY: Final = 10.0
"""The margin and the weakest penalty for a tuned network. Some of its hidden units are rarely
active in a small table, so a correction that wins by chance can be far off on new rows.
"""


@dataclass(frozen=True, slots=True, eq=False)
class CrossValidation:
    """A sample of the local training rows, divided into folds, for comparing the federated,
    personalized and local models.
    """

    rows: Rows
    indices: NDArray[np.intp]
    folds: NDArray[np.intp]

    @classmethod
    def plan(
        cls, rows: Rows, n_classes: int, folds: NDArray[np.intp] | None = None
    ) -> CrossValidation:
        """Sample training rows for cross-validation and assign them to folds, stratified by class
        unless `folds` is given.
        """
        indices = np.random.default_rng(0).permutation(len(rows))[
            : max(MAX_VALIDATION_CELLS // max(n_classes, 2), 2000)
        ]
        if n_classes:
            indices = indices[np.argsort(rows.y[indices], kind="stable")]
        return cls(
            rows.take(indices),
            indices,
            np.arange(len(indices)) % N_FOLDS if folds is None else folds[indices],
        )

    @property
    def is_possible(self) -> bool:
        return len(self.rows) >= MIN_ROWS and len(np.unique(self.folds)) > 1

    def compute_losses(
        self,
        fit: Callable[[Rows, int], Model],
        loss: Callable[[Model, Rows], Floats] | None = None,
    ) -> Floats:
        """Cross-validate a training procedure and return each row's out-of-fold loss.

        `fit(training rows, fold index)` must return a fitted model. The default `loss` is
        `compute_row_losses`.
        """
        loss = loss or compute_row_losses
        losses = np.empty(len(self.rows))
        for fold in np.unique(self.folds).tolist():
            inside, outside = np.flatnonzero(self.folds == fold), np.flatnonzero(self.folds != fold)
            losses[inside] = loss(fit(self.rows.take(outside), fold), self.rows.take(inside))
        return losses


def compute_row_losses(model: Model, rows: Rows) -> Floats:
    """Return each row's weighted loss: the squared error for a regressor, or the Brier score for a
    classifier.

    Unlike log loss, the Brier score is not dominated by one confident mistake.
    """
    if not isinstance(model, Classifier):
        return np.asarray(rows.weights * (model.predict(rows.X) - rows.y) ** 2)
    errors = model.predict_proba(rows.X)
    errors[np.arange(len(rows)), rows.y] -= 1.0
    return np.asarray(rows.weights * (errors**2).sum(axis=1))


def choose_candidate(losses: list[Floats], margin: float = STANDARD_ERRORS) -> int:
    """Return the index of the first candidate model whose mean loss is within `margin` standard
    errors of the lowest.

    `losses` holds each candidate's per-row losses, in order of preference.
    """
    lowest = min(losses, key=lambda loss: np.nan_to_num(loss.mean(), nan=np.inf))
    for index, loss in enumerate(losses):
        excess = loss - lowest
        if excess.mean() <= margin * excess.std() / len(excess) ** 0.5:
            return index
    return 0


def find_seen_classes(
    model: Classifier, rows: Rows, min_rows: int = MIN_CLASS_ROWS
) -> NDArray[np.bool_]:
    """Return the mask of the model's classes that have enough local rows to learn from."""
    return model.is_known & (
        np.bincount(rows.y[rows.weights > 0.0], minlength=len(model.is_known)) >= min_rows
    )


def has_all_classes(model: Model, rows: Rows, min_rows: int = MIN_CLASS_ROWS) -> bool:
    """Return True if the rows have enough examples of every class that the model knows, or if it is
    not a classifier.
    """
    return not isinstance(model, Classifier) or bool(
        (find_seen_classes(model, rows, min_rows) == model.is_known).all()
    )


def personalize(shared: Model, rows: Rows, validation: CrossValidation) -> tuple[Model, Floats]:
    """Adapt the federated model `shared` to the local rows, and return the adapted model and its
    per-row cross-validation losses.

    Cross-validation chooses between no change, adding a linear function of the features to the
    model's scores, and the model's own `fine_tune(rows)` method, if it has one.
    """
    losses = [compute_row_losses(shared, validation.rows)]
    is_corrected: NDArray[np.bool_] = np.ones(1, dtype=bool)
    path = list(PENALTIES)
    margin = STANDARD_ERRORS
    if shared.task.is_auto_tuned:
        path = [pair for pair in path if pair[1] >= MIN_NETWORK_PENALTY]
        margin = NETWORK_STANDARD_ERRORS
    if isinstance(shared, Classifier):
        is_corrected = find_seen_classes(shared, rows)
        if len(is_corrected) == 2 and not is_corrected.all():
            is_corrected = find_seen_classes(shared, rows, MIN_PREVALENCE_ROWS)
            path = [pair for pair in path if np.isinf(pair[1])]
    if not validation.is_possible or is_corrected.sum() < min(len(is_corrected), 2):
        return shared, losses[0]
    fitter = _CorrectionFitter(shared, rows, is_corrected, validation.rows)
    losses += [fitter.validate(validation, penalties) for penalties in path]
    fine_tune = getattr(shared, "fine_tune", None)
    if fine_tune is not None and has_all_classes(shared, rows):
        losses.append(validation.compute_losses(lambda train, _: fine_tune(train)))
    chosen = choose_candidate(losses, margin)
    if fine_tune is not None and chosen > len(PENALTIES):
        return fine_tune(rows), losses[chosen]
    return fitter.fit(np.arange(len(rows)), PENALTIES[chosen - 1]) if chosen else shared, losses[
        chosen
    ]


class _CorrectionFitter:
    """Personalizes a federated model by fitting a ridge-penalized linear function of the features
    to add to its output scores.

    Features are decorrelated by PCA first to speed up the optimizer.
    """

    def __init__(
        self, shared: Model, rows: Rows, is_corrected: NDArray[np.bool_], sample: Rows
    ) -> None:
        self._shared, self._is_corrected = shared, is_corrected
        features = extract_features(shared, rows.X)
        self._mean = features.mean(axis=0)
        extent = np.ptp(features, axis=0)
        # Each step replaces the last, because a copy of a long table takes much memory.
        features = features - self._mean
        floor = _find_floor(shared, features, extent)
        self._basis = _compute_basis(features, extent, floor)
        if not shared.task.is_auto_tuned:  # Its stronger penalty restrains such a slope already.
            self._basis = restrict_basis(shared, sample, self._basis)
        features = features @ self._basis
        design = np.column_stack([np.ones(len(rows)), features])
        del features
        self._problem = build_problem(shared, rows, design, self._is_corrected)
        self._warm_starts: dict[tuple[int | None, int], Floats] = {}

    def validate(self, validation: CrossValidation, penalties: tuple[float, float]) -> Floats:
        return validation.compute_losses(
            lambda _, fold: self.fit(validation.indices[validation.folds != fold], penalties, fold)
        )

    def fit(
        self, indices: NDArray[np.intp], penalties: tuple[float, float], fold: int | None = None
    ) -> Model:
        width = self._basis.shape[1] if np.isfinite(penalties[1]) else 0
        penalty = np.array([penalties[0], *[penalties[1]] * width])
        solution = self._problem.take(indices, 1 + width).fit(
            penalty, self._warm_starts.get((fold, width))
        )
        self._warm_starts[fold, width] = solution
        padded = np.zeros((1 + width, len(self._is_corrected)))
        padded[:, self._is_corrected] = solution
        coef = self._basis[:, :width] @ padded[1:]
        return Correction(coef, padded[0] - self._mean @ coef, self._is_corrected).apply(
            self._shared
        )


def _find_floor(shared: Model, centred: Floats, extent: Floats) -> Floats:
    """Return the least deviation (h,) by which each feature is divided.

    It keeps a rare category, or a hidden unit that is hardly ever active, from being scaled up
    until the penalty no longer restrains it. Hidden units have a common scale, and columns do not.
    """
    if isinstance(shared, HiddenLayers):
        return np.full(len(extent), np.linalg.norm(centred) / centred.size**0.5)
    return np.where(extent == 1.0, 0.5, 0.0)


def _compute_basis(centred: Floats, extent: Floats, floor: Floats) -> Floats:
    """Return the matrix (h, r) that maps centred features to the principal components of their
    standardized values.
    """
    covariance = centred.T @ centred / len(centred)
    deviation = np.maximum(np.sqrt(covariance.diagonal()), floor)
    factor = np.divide(
        1.0, deviation, out=np.zeros(len(extent)), where=(extent > 0.0) & (deviation > 0.0)
    )
    variances, axes = np.linalg.eigh(covariance * factor * factor[:, None])
    return np.asarray(factor[:, None] * axes[:, variances > 1e-10][:, -MAX_COMPONENTS:])


def build_problem(
    model: Model, rows: Rows, design: Floats, is_corrected: NDArray[np.bool_]
) -> OffsetGlm:
    """Set up a generalized linear model that learns a local adjustment to `model`, using that
    model's scores as a fixed offset.

    For a classifier, only the classes selected by the mask `is_corrected` and their rows take part.
    """
    weight = rows.weights / rows.weights.mean()
    if isinstance(model, Classifier):
        target = (rows.y[:, None] == np.flatnonzero(is_corrected)).astype(np.float64)
        return OffsetGlm(
            "softmax",
            design,
            model.decision(rows.X)[:, is_corrected],
            target,
            weight * is_corrected[rows.y],
        )
    predicted, target = model.predict(rows.X)[:, None], rows.y[:, None]
    if isinstance(model, LogLinear):
        unit = float(target.mean()) or 1.0
        return OffsetGlm(
            "log", design, np.log(np.maximum(predicted / unit, 1e-300)), target / unit, weight
        )
    return OffsetGlm("identity", design, predicted, target, weight)

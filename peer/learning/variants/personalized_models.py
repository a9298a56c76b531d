"""Models that add a linear correction to the scores of a shared model.

Where possible, the correction is folded into the output layer, so the result is an ordinary model
that every export format supports.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any, Final, cast

import numpy as np
from numpy.typing import NDArray

from ..embeddings import find_embedding
from ..fitted_models import Classifier, Linear, Model, Regression
from ..models.linear import LogLinear
from ..models.neural import NeuralClassifier, NeuralRegression
from ..models.random_fourier import FourierClassifier, FourierFeatures, FourierRegression
from ..stats.sufficient_statistics import Floats
from .offset_glm import log_sum_exp

ARRAY_NAMES: Final = ("correction_coef", "correction_intercept", "correction_outputs")
"""Names of a correction's arrays in model files."""


@dataclass(frozen=True, slots=True, eq=False)
class Correction:
    """A locally fitted adjustment, `features @ coef + intercept`, that is added to a federated
    model's scores to personalize it.

    `is_corrected` marks the model outputs that it changes.
    """

    coef: Floats
    intercept: Floats
    is_corrected: NDArray[np.bool_]

    def arrays(self) -> dict[str, Floats]:
        values = (self.coef, self.intercept, self.is_corrected.astype(np.float64))
        return dict(zip(ARRAY_NAMES, values, strict=True))

    def apply(self, shared: Model) -> Model:
        """Return a personalized copy of the federated model `shared`, with this linear correction
        added to its scores.
        """
        if self.is_corrected.all() and (folded := self._fold(shared)) is not None:
            return cast(Model, folded)
        if isinstance(shared, Classifier):
            return CorrectedClassifier(
                shared.task, shared.fill, shared.about, shared.is_known, shared, self
            )
        return CorrectedRegressor(shared.task, shared.fill, shared.about, shared, self)

    def _fold(self, model: Any) -> Any:
        if type(model) in (Linear, FourierClassifier):
            return replace(
                model, coef=model.coef + self.coef.T, intercept=model.intercept + self.intercept
            )
        if type(model) in (Regression, LogLinear, FourierRegression):
            return replace(
                model,
                coef=model.coef + self.coef[:, 0],
                intercept=np.asarray(model.intercept + self.intercept[0]),
            )
        if type(model) not in (NeuralClassifier, NeuralRegression):
            return None
        if model.coef3.size:
            return replace(
                model, coef3=model.coef3 + self.coef, intercept3=model.intercept3 + self.intercept
            )
        return replace(
            model, coef2=model.coef2 + self.coef, intercept2=model.intercept2 + self.intercept
        )


@dataclass(frozen=True, slots=True, eq=False)
class CorrectedClassifier(Classifier):
    """A federated classifier personalized by adding a locally fitted linear function of the
    features to its logits.
    """

    shared: Classifier
    correction: Correction

    def decision(self, X: Floats) -> Floats:
        before, columns = self.shared.decision(X), np.flatnonzero(self.correction.is_corrected)
        after = (
            before
            + extract_features(self.shared, X) @ self.correction.coef
            + self.correction.intercept
        )
        if find_embedding(self.task) is not None:
            # The best of the device's own classes keeps its score, so it never displaces a class
            # that was learned from others.
            own_before = before[:, columns].max(axis=1, keepdims=True)
            own_after = after[:, columns].max(axis=1, keepdims=True)
            return np.where(self.correction.is_corrected, after - own_after + own_before, before)
        return np.where(
            self.correction.is_corrected,
            after - log_sum_exp(after[:, columns]) + log_sum_exp(before[:, columns]),
            before,
        )

    def arrays(self) -> dict[str, Floats]:
        return self.shared.arrays() | self.correction.arrays()

    def describe(self) -> dict[str, Any]:
        return _describe_corrected(self)


@dataclass(frozen=True, slots=True, eq=False)
class CorrectedRegressor(Model):
    """A federated regressor personalized by adding a locally fitted linear function of the features
    to its predictions.
    """

    shared: Model
    correction: Correction

    def predict(self, X: Floats) -> NDArray[Any]:
        change = extract_features(self.shared, X) @ self.correction.coef + self.correction.intercept
        result: Floats = self.shared.predict(X) + change[:, 0]
        return result

    def arrays(self) -> dict[str, Floats]:
        return self.shared.arrays() | self.correction.arrays()

    def describe(self) -> dict[str, Any]:
        return _describe_corrected(self)


def _describe_corrected(model: CorrectedClassifier | CorrectedRegressor) -> dict[str, Any]:
    """Return the metadata to save with a personalized model: that of the federated model, with an
    updated prediction formula.

    The model type is changed too, so that older releases reject the file instead of loading it
    without personalization.
    """
    card = model.shared.describe()
    formula = f"{card.get('predicts')}; features @ correction_coef + correction_intercept is added to the scores of correction_outputs"
    return (
        card
        | model.describe_training()
        | {"form": "Corrected", "shared_form": card["form"], "predicts": formula}
    )


def restore_correction(shared: Model, arrays: Mapping[str, Floats]) -> Model:
    """Rebuild a personalized model from the federated model `shared` and the personalization
    coefficients saved in `arrays`.

    Raises KeyError or ValueError if the arrays are malformed.
    """
    coef, intercept, outputs = (np.asarray_chkfinite(arrays[name]) for name in ARRAY_NAMES)
    return Correction(coef, intercept, outputs.astype(bool)).apply(shared)


def extract_features(model: Model, X: Floats) -> Floats:
    """Return the features (n, h) used to personalize a model: its last hidden layer, its random
    features or the imputed columns.
    """
    X = model.filled(X)
    if isinstance(model, NeuralClassifier | NeuralRegression):
        hidden: Floats = np.maximum(
            ((X - model.fill) * model.factor) @ model.coef + model.intercept, 0.0
        )
        return (
            np.maximum(hidden @ model.coef2 + model.intercept2, 0.0) if model.coef3.size else hidden
        )
    if isinstance(model, FourierClassifier | FourierRegression):
        return FourierFeatures(model.frequency, model.phase).transform(X)
    return X

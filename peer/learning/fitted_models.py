"""Fitted model classes, which the families in `models/` build from averaged statistics.

A class without training rows is never predicted. The CLI imports this module, so it uses NumPy but
not scikit-learn.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping
from dataclasses import asdict, fields
from typing import Any, ClassVar, Final

import numpy as np
from numpy.typing import NDArray

from protocol.cards.task_definitions import TaskDefinitions
from protocol.cards.tasks import Task, settings_of
from protocol.light_dataclasses import dataclass
from protocol.tensors import Arrays

from ..expressions.definition_text import format_derived_columns, format_population
from .embeddings import find_embedding
from .encoded_dataset import Rows
from .pooled_classes import POOLED_CLASSES, PooledClasses
from .stats.sufficient_statistics import Floats, get_clipping_bounds, units
from .unfamiliar_inputs import ClassRegions
from .unknown_categories import Imputation, plan_imputation

REGIONS: Final = "class_regions"
"""The entry of `Model.about` that holds `ClassRegions`. Model files store them as arrays."""

LOCAL_COLUMNS: Final = "local_columns"
"""The entry of `Model.about` that names the local columns of an adapted model."""

POSITIVE_CLASS: Final = "threshold_class"
"""The entry of `Model.about` that names the class to which a decision threshold applies."""


@dataclass(frozen=True, slots=True, eq=False)
class Model(ABC):
    """Base class of fitted models. `fill` (d,) replaces missing values, and `about` holds training
    metadata.
    """

    form: ClassVar[str]
    """Name of this class in model files, if it differs from the class name. It keeps old files
    loadable after a rename.
    """

    needs_whole_categories: ClassVar[bool] = False
    """True if the model cannot score a mix of categories, because it fits a narrow density to each
    indicator.
    """

    task: Task
    fill: Floats
    about: dict[str, Any]

    @abstractmethod
    def predict(self, X: Floats) -> NDArray[Any]:
        """Predict class indices (n,) as int64, or values (n,) as float64, for rows (n, d) with NaN
        for missing values.
        """

    def arrays(self) -> dict[str, Floats]:
        """Return all model parameters by name, for export. `describe` gives the prediction
        formula.
        """
        names = [field.name for field in fields(self) if field.name not in ("task", "about")]
        return {name: getattr(self, name) for name in names}

    def words(self) -> tuple[tuple[str, ...], ...]:
        """Return the categories of each categorical column in index order, or () if the model has
        none.
        """
        return ()

    def list_origins(self) -> list[str]:
        """Return the name of the source column of each input."""
        return [*(column.origin for column in self.task.columns), *self.local_columns]

    @property
    def local_columns(self) -> list[str]:
        """The local columns that the model reads. It also predicts from the features alone."""
        return list(self.about.get(LOCAL_COLUMNS, ()))

    def build_inputs(self, X: Floats, local_values: Mapping[str, Floats]) -> Floats:
        """Return the features (n, d), followed by the hashed values of the local columns."""
        absent = np.full(len(X), np.nan)
        columns = [local_values.get(name, absent) for name in self.local_columns]
        return np.column_stack([X, *columns]) if columns else X

    def score(self, rows: Rows) -> float:
        """Return the accuracy of a classifier or the R² of a regressor on `rows`."""
        return self.score_predictions(
            rows.y, self.predict(self.build_inputs(rows.X, rows.local_values))
        )

    def score_predictions(self, truth: NDArray[Any], predicted: NDArray[Any]) -> float:
        """Return the accuracy or the R² of predictions that are already made."""
        if self.task.is_classification:
            return float((predicted == truth).mean())
        residual_squares = float(np.square(truth - predicted).sum())
        total_squares = float(np.square(truth - truth.mean()).sum())
        if total_squares > 0.0:
            return 1.0 - residual_squares / total_squares
        return float(residual_squares == 0.0)

    def describe(self) -> dict[str, Any]:
        """Return the model card as JSON-compatible values."""
        columns, target = zip(self.task.columns, self.fill.tolist(), strict=True), self.task.target
        privacy = {}
        if self.task.has_private_sums:
            privacy = {"privacy": self.task.privacy, "target_range": [target.low, target.high]}
        return {
            "task": self.task.name,
            "model": self.task.model,
            "form": form_of(type(self)),
            "alpha": self.task.alpha,
            "settings": settings_of(self.task),
            "columns": [{**asdict(c), "fill": fill} for c, fill in columns],
            "target": self.task.target.name,
            "classes": list(self.task.target.classes),
            **privacy,
            **({"updates": self.task.updates} if self.task.uses_ledger else {}),
            **_describe_definitions(self.task.definitions),
            **_describe_encoder(self.task),
            **self.describe_training(),
        }

    def describe_training(self) -> dict[str, Any]:
        """Return the entries of `about` that belong in the model card."""
        internal = (REGIONS, POOLED_CLASSES)
        return {name: value for name, value in self.about.items() if name not in internal}

    @property
    def pooled_classes(self) -> PooledClasses | None:
        """The facts about the classes in a classifier's total. A model file has none."""
        return self.about.get(POOLED_CLASSES)

    @property
    def regions(self) -> ClassRegions | None:
        """The regions outside which an input is unfamiliar, if the model can tell."""
        return self.about.get(REGIONS)

    def filled(self, X: Floats) -> Floats:
        """Impute the missing values and unknown categories of `X`, and clip its features to the
        bounds used in training, if any.
        """
        X = np.where(np.isnan(X), self.fill, X)
        imputation = self.plan_imputation()
        if imputation is not None:
            X = imputation.apply(X)
        bounds = self.compute_input_bounds()
        return X if bounds is None else np.clip(X, *bounds)

    def compute_input_bounds(self) -> tuple[Floats, Floats] | None:
        """Return the lower and upper bounds (d,) of the features, or None if there are none."""
        return get_clipping_bounds(self.task)

    def compute_column_means(self) -> Floats:
        """Return the mean of each feature in the training rows."""
        return self.fill

    def plan_imputation(self) -> Imputation | None:
        """Return the rule for the categories that the model has not learned, or None if it needs
        none.
        """
        return plan_imputation(
            self.task,
            self.compute_column_means(),
            self.about.get("rows"),
            uses_mode=self.needs_whole_categories,
        )


def form_of(model: type[Model]) -> str:
    """Return the type name under which a model class is saved: its own `form` attribute, or else
    its class name.
    """
    return str(vars(model).get("form", model.__name__))


@dataclass(frozen=True, slots=True, eq=False)
class Classifier(Model):
    """Base class of fitted classifiers. `is_known` (K,) marks the classes that have training
    rows.
    """

    is_known: NDArray[np.bool_]

    @abstractmethod
    def decision(self, X: Floats) -> Floats:
        """Return unnormalized log probabilities (n, K), with -inf for classes without training
        rows.
        """

    def predict(self, X: Floats) -> NDArray[Any]:
        return self._choose_classes(self.decision(X))

    def predict_with_proba(self, X: Floats) -> tuple[NDArray[Any], Floats]:
        """Return the results of `predict` and `predict_proba`, evaluating the model only once."""
        form = type(self)
        if (form.predict, form.predict_proba) != (Classifier.predict, Classifier.predict_proba):
            return self.predict(X), self.predict_proba(X)  # A plug-in may have rules of its own.
        scores = self.decision(X)
        return self._choose_classes(scores), _apply_softmax(scores)

    def _choose_classes(self, scores: Floats) -> NDArray[Any]:
        if "decision_offsets" in self.about:
            # A threshold or class weights change the decision but not the probabilities.
            scores = scores + np.array(self.about["decision_offsets"], dtype=np.float64)
        indices: NDArray[Any] = scores.argmax(axis=1)
        return indices

    def predict_proba(self, X: Floats) -> Floats:
        """Return the class probabilities, with shape (n, K)."""
        return _apply_softmax(self.decision(X))

    def arrays(self) -> dict[str, Floats]:
        arrays = Model.arrays(self)
        del arrays["is_known"]  # Model files list it last.
        return arrays | {"is_known": self.is_known.astype(np.float64)}


@dataclass(frozen=True, slots=True, eq=False)
class Linear(Classifier):
    """A linear classifier with `coef` (K, d) and `intercept` (K,) in the original feature units."""

    coef: Floats
    intercept: Floats

    def decision(self, X: Floats) -> Floats:
        result: Floats = np.where(
            self.is_known, self.filled(X) @ self.coef.T + self.intercept, -np.inf
        )
        return result

    def arrays(self) -> dict[str, Floats]:
        # A plug-in's subclass may add fields that are no parameters.
        arrays = {"fill": self.fill, "coef": self.coef, "intercept": self.intercept}
        return arrays | {"is_known": self.is_known.astype(np.float64)}


@dataclass(frozen=True, slots=True, eq=False)
class Bayes(Classifier):
    """A Gaussian naive Bayes classifier with `mean` (K, d), `variance` (K, d) and `log_prior` (K,)
    in the original units.
    """

    needs_whole_categories = True

    mean: Floats
    variance: Floats
    log_prior: Floats

    def decision(self, X: Floats) -> Floats:
        X = self.filled(X)
        distances = [
            ((X - mean) ** 2 / variance).sum(axis=1, keepdims=True)
            for mean, variance in zip(self.mean, self.variance, strict=True)
        ]
        log = self.log_prior - 0.5 * (
            np.log(2.0 * np.pi * self.variance).sum(axis=1) + np.concatenate(distances, axis=1)
        )
        return np.where(self.is_known, log, -np.inf)

    def arrays(self) -> dict[str, Floats]:
        return Classifier.arrays(self) | {"log_prior": np.where(self.is_known, self.log_prior, 0.0)}


@dataclass(frozen=True, slots=True, eq=False)
class Regression(Model):
    """A linear regressor with `coef` (d,) and a scalar `intercept` in the original feature
    units.
    """

    coef: Floats
    intercept: Floats

    def predict(self, X: Floats) -> NDArray[Any]:
        result: NDArray[Any] = self.filled(X) @ self.coef + self.intercept
        return result

    def arrays(self) -> dict[str, Floats]:
        return {"fill": self.fill, "coef": self.coef, "intercept": self.intercept}


@dataclass(frozen=True, slots=True, eq=False)
class Transformer(Model):
    """Base class of fitted models that map input columns to new columns."""

    @property
    def outputs(self) -> tuple[str, ...]:
        """The names of the output columns, which default to the input names."""
        return tuple(c.name for c in self.task.columns)

    @abstractmethod
    def transform(self, X: Floats) -> Floats:
        """Transform rows (n, d), with NaN for missing values, into an array of shape (n,
        len(outputs)).
        """

    def predict(self, X: Floats) -> NDArray[Any]:
        return self.transform(X)

    def score(self, rows: Rows) -> float:
        """Return the reconstruction quality. Transformers that do not measure it raise
        NotImplementedError.
        """
        raise NotImplementedError(f"{self.task.model} is not scored")


def _apply_softmax(scores: Floats) -> Floats:
    p = np.exp(scores - scores.max(axis=1, keepdims=True))
    probabilities: Floats = p / p.sum(axis=1, keepdims=True)
    return probabilities


def build_linear_classifier(
    task: Task,
    is_known: NDArray[np.bool_],
    mean: Floats,
    coef: Floats,
    intercept: Floats,
    about: dict[str, Any],
    statistics: Arrays | None = None,
) -> Linear:
    """Build a linear classifier for raw features from coefficients that were fitted on normalized,
    centred features.

    `coef` and `intercept` cover only the classes marked in `is_known`. `mean` holds the means of
    the normalized features.
    """
    middle, half = units(task, statistics)
    fill = middle + half * mean
    all_coef, all_intercept = np.zeros((len(is_known), len(mean))), np.zeros(len(is_known))
    all_coef[is_known] = coef / half
    all_intercept[is_known] = intercept - all_coef[is_known] @ fill
    return Linear(
        task,
        fill,
        classes_about(task, is_known, about, "argmax over classes of coef @ x + intercept"),
        is_known,
        all_coef,
        all_intercept,
    )


def classes_about(
    task: Task, is_known: NDArray[np.bool_], about: dict[str, Any], formula: str
) -> dict[str, Any]:
    """Return a classifier's metadata (`about`), extended with its prediction formula and the
    classes that have no training rows.
    """
    unknown = [c for c, known in zip(task.target.classes, is_known, strict=True) if not known]
    return {
        **about,
        "classes_without_rows": unknown,
        "predicts": f"gaps filled with fill, {formula}",
    }


def _describe_encoder(task: Task) -> dict[str, dict[str, str]]:
    """Return a model card's entry for the encoder whose vectors the model takes, if it has one."""
    embedding = find_embedding(task)
    if embedding is None:
        return {}
    encoder = {"name": embedding.encoder, "medium": embedding.medium, "digest": embedding.digest}
    return {"encoder": encoder}


def _describe_definitions(definitions: TaskDefinitions | None) -> dict[str, Any]:
    """Return a model card's entries for a task's definitions: their text for readers, and their
    trees for Chinwag.
    """
    if definitions is None:
        return {}
    return {
        "derived_columns": format_derived_columns(definitions),
        "population": format_population(definitions),
        "definitions": asdict(definitions),
    }

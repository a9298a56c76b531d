"""The models of the variant `auto`: a base model with local trees, which yields to the shared model
beyond the device's own range of values.

`local_trees.py` fits them. Predictions use only operations that can be exported to ONNX, except
those with local columns, which `remove_local_columns` takes out.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any, Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from ..fitted_models import LOCAL_COLUMNS, Classifier, Model
from ..models.linear import LogLinear
from ..stats.sufficient_statistics import Floats
from ..trees.extra_trees import ExtraTrees

FORM: Final = "Adapted"
"""The form in a model card. Releases that do not know it refuse the file."""

MIN_KEPT_FRACTION: Final = 0.1
"""Trees leave at least this part of a probability or a count, which keeps the log loss bounded."""

HALF_WEIGHT_DISTANCE: Final = 0.25
"""Distance from the own range, in widths of that range, at which the adapted and the shared
model count equally.
"""

FADES: Final = "fades_to_shared"
"""The entry of `Model.about` that marks a regressor which fades into the shared model. One that was
stored without it keeps its correction at any distance.
"""

PLAIN_VARIANT: Final = "variant_without_local_columns"
"""The entry of `Model.about` that names the variant which a model is without its local columns."""

TINY: Final = 1e-12


@dataclass(frozen=True, slots=True, eq=False)
class LocalTrees:
    """Trees whose sum is added to `base_weight` times the base model's prediction.

    For a classifier, they predict the shares of the classes with the indices `outputs`.
    """

    trees: ExtraTrees
    base_weight: float
    outputs: NDArray[np.int64]

    def arrays(self) -> dict[str, Floats]:
        outputs = self.outputs.astype(np.float64)
        return self.trees.arrays() | {
            "base_weight": np.array(self.base_weight),
            "tree_outputs": outputs,
        }

    @classmethod
    def from_arrays(cls, arrays: Mapping[str, Floats], n_inputs: int) -> LocalTrees:
        trees = ExtraTrees.from_arrays(arrays, n_inputs)
        return cls(trees, float(arrays["base_weight"]), arrays["tree_outputs"].astype(np.int64))


class ColumnTrees(NamedTuple):
    """Trees that also read indicators of the hashed `values` of one more local column."""

    values: Floats
    local: LocalTrees


class TreeOutput(NamedTuple):
    """The `change` (n, outputs) that trees add to `base_weight` times the base's prediction."""

    base_weight: Floats | float
    change: Floats


@dataclass(frozen=True, slots=True, eq=False)
class Adaptation:
    """The shared model, the model that `best` has chosen, and the trees on the errors of that one.

    `own_range` (2, d) holds the bounds of each feature beyond which only other devices have rows.
    Each of `columns` replaces the earlier trees for a row whose values so far are all known.
    """

    shared: Model
    base: Model
    own_range: Floats
    local: LocalTrees | None
    columns: tuple[ColumnTrees, ...] = ()

    def __setstate__(self, state: list[Any]) -> None:
        Adaptation.__init__(self, *state)  # An earlier pickle lacks the last field.

    @property
    def has_trees(self) -> bool:
        return self.local is not None or bool(self.columns)

    def split_inputs(self, X: Floats) -> tuple[Floats, Floats | None]:
        """Return the features, and the hashed values of any local columns that follow them."""
        if not self.columns:
            return X, None
        return X[:, : len(self.base.fill)], X[:, len(self.base.fill) :]

    def evaluate_trees(self, X: Floats, hashes: Floats | None) -> TreeOutput:
        inputs = build_tree_inputs(self.base, X)
        if self.local is None:
            output = TreeOutput(1.0, np.zeros((len(X), 1)))
        else:
            output = TreeOutput(self.local.base_weight, self.local.trees.predict(inputs))
        is_known = np.True_
        for (values, local), column in zip(
            self.columns, () if hashes is None else hashes.T, strict=False
        ):
            indicators = column[:, None] == values
            is_known = is_known & indicators.any(axis=1, keepdims=True)
            inputs = np.hstack([inputs, indicators])
            output = TreeOutput(
                np.where(is_known, local.base_weight, output.base_weight),
                np.where(is_known, local.trees.predict(inputs), output.change),
            )
        return output

    def build_model(self, about: dict[str, Any]) -> Model:
        base = self.base
        if isinstance(base, Classifier):
            return AdaptedClassifier(base.task, base.fill, about, base.is_known, self)
        return AdaptedRegressor(base.task, base.fill, about, self)

    def clip(self, X: Floats) -> Floats:
        """Move each value into the own range. Missing values stay missing."""
        return np.where(np.isnan(X), X, np.clip(X, *self.own_range))

    def measure_distances(self, X: Floats) -> Floats:
        """Return each row's distance (n, 1) from the own range, in half-weight distances."""
        excess = np.where(np.isnan(X), 0.0, np.abs(X - self.clip(X)))
        distance = (excess / (np.ptp(self.own_range, axis=0) + TINY)).max(axis=1, keepdims=True)
        scaled: Floats = distance / HALF_WEIGHT_DISTANCE
        return scaled

    def arrays(self) -> dict[str, Floats]:
        arrays = {"fill": self.base.fill, "own_range": self.own_range}
        for part, model in (("shared", self.shared), ("base", self.base)):
            arrays |= {f"{part}.{name}": array for name, array in model.arrays().items()}
        if self.local is not None:
            arrays |= self.local.arrays()
        for k, (values, local) in enumerate(self.columns):
            own = local.arrays() | {"values": values}
            arrays |= {f"column{k}.{name}": array for name, array in own.items()}
        return arrays

    def describe(self, model: Model) -> dict[str, Any]:
        """Return the card of the adapted `model`, whose `parts` describe the two that it holds."""
        parts = {}
        for part, each in (("shared", self.shared), ("base", self.base)):
            card = each.describe()
            forms = {name: card[name] for name in ("form", "shared_form") if name in card}
            parts[part] = each.describe_training() | forms
        formula = "base_weight * base + the leaf values of the trees; shared beyond own_range"
        return Model.describe(model) | {"form": FORM, "parts": parts, "predicts": formula}

    @classmethod
    def restore(
        cls, shared: Model, base: Model, arrays: Mapping[str, Floats], n_columns: int
    ) -> Adaptation:
        """Rebuild an adaptation. Raises KeyError or ValueError if the arrays are malformed."""
        arrays = {name: np.asarray_chkfinite(array) for name, array in arrays.items()}
        n_inputs = 2 * len(base.fill)
        local = LocalTrees.from_arrays(arrays, n_inputs) if "base_weight" in arrays else None
        columns = []
        for k in range(n_columns):
            own = select_part(arrays, f"column{k}")
            n_inputs += len(own["values"])
            columns.append(ColumnTrees(own["values"], LocalTrees.from_arrays(own, n_inputs)))
        return cls(shared, base, arrays["own_range"], local, tuple(columns))


def select_part(arrays: Mapping[str, Floats], part: str) -> dict[str, Floats]:
    """Return the arrays of one part of an adapted model, without the part's prefix."""
    prefix = f"{part}."
    return {name.removeprefix(prefix): arrays[name] for name in arrays if name.startswith(prefix)}


@dataclass(frozen=True, slots=True, eq=False)
class AdaptedRegressor(Model):
    """A regressor that fades into the shared model with the distance from the own range."""

    adaptation: Adaptation

    def predict(self, X: Floats) -> NDArray[Any]:
        parts = self.adaptation
        X, hashes = parts.split_inputs(X)
        inside = parts.clip(X)
        predicted: Floats = parts.base.predict(inside)
        floor = MIN_KEPT_FRACTION * predicted
        if parts.has_trees:
            base_weight, change = parts.evaluate_trees(X, hashes)
            predicted = np.squeeze(base_weight) * predicted + change[:, 0]
        shared: Floats = parts.shared.predict(X)
        at_edge: Floats = parts.shared.predict(inside)
        if isinstance(parts.shared, LogLinear):  # Its predictions are positive, and multiply.
            predicted = (shared + TINY) / (at_edge + TINY) * np.maximum(predicted, floor)
        else:
            predicted = predicted + (shared - at_edge)
        if not self.about.get(FADES):
            return predicted
        # Any remaining weight shows in a number, so it falls faster than a classifier's.
        weights = np.exp(-np.log(2.0) * np.square(parts.measure_distances(X)[:, 0]))
        faded: Floats = weights * predicted + (1.0 - weights) * shared
        return faded

    def arrays(self) -> dict[str, Floats]:
        return self.adaptation.arrays()

    def describe(self) -> dict[str, Any]:
        return self.adaptation.describe(self)


@dataclass(frozen=True, slots=True, eq=False)
class AdaptedClassifier(Classifier):
    """A classifier that fades into the shared model with the distance from the own range."""

    adaptation: Adaptation

    def decision(self, X: Floats) -> Floats:
        parts = self.adaptation
        assert isinstance(parts.shared, Classifier)
        assert isinstance(parts.base, Classifier)
        X, hashes = parts.split_inputs(X)
        inside = parts.clip(X)
        adapted = parts.base.predict_proba(inside) + TINY
        if parts.has_trees:
            outputs = (parts.local or parts.columns[0].local).outputs
            adapted = _move_probability(adapted, parts.evaluate_trees(X, hashes), outputs)
        weight = 1.0 / (1.0 + np.square(parts.measure_distances(X)))
        mixed = weight * adapted + (1.0 - weight) * parts.shared.predict_proba(X)
        return np.where(self.is_known, np.log(mixed), -np.inf)

    def arrays(self) -> dict[str, Floats]:
        return self.adaptation.arrays()

    def describe(self) -> dict[str, Any]:
        return self.adaptation.describe(self)


AdaptedModel = AdaptedClassifier | AdaptedRegressor


def remove_local_columns(model: Model) -> Model:
    """Return the model that the device would serve if its file had no local columns."""
    if not isinstance(model, AdaptedModel) or not model.local_columns:
        return model
    about = {name: value for name, value in model.about.items() if name != LOCAL_COLUMNS}
    about["variant"] = about.pop(PLAIN_VARIANT)
    if about["variant"] == "auto":
        return replace(model.adaptation, columns=()).build_model(about)
    del about[FADES]
    return replace(model.adaptation.base, about=model.adaptation.base.about | about)


def mark_local_rows(model: Model, inputs: Floats) -> NDArray[np.bool_]:
    """Return a mask of the rows that a model predicts with at least one local column."""
    if not isinstance(model, AdaptedModel) or not model.local_columns:
        return np.zeros(len(inputs), dtype=bool)
    return np.isin(inputs[:, len(model.fill)], model.adaptation.columns[0].values)


def build_tree_inputs(base: Model, X: Floats) -> Floats:
    """Return the imputed features, followed by an indicator of each one's missing values."""
    return np.concatenate([base.filled(X), np.isnan(X).astype(np.float64)], axis=1)


def _move_probability(
    probabilities: Floats, trees: TreeOutput, outputs: NDArray[np.int64]
) -> Floats:
    """Apply the trees to the shares of the device's own classes, which are the `outputs`.

    The best of them keeps its rank against the classes that were learned from others.
    """
    before = probabilities[:, outputs]
    shares = before / before.sum(axis=1, keepdims=True)
    shares = np.maximum(trees.base_weight * shares + trees.change, MIN_KEPT_FRACTION * shares)
    after = shares * before.max(axis=1, keepdims=True) / shares.max(axis=1, keepdims=True)
    placement = np.eye(probabilities.shape[1])[outputs]
    moved = np.where(placement.any(axis=0), after @ placement, probabilities)
    normalized: Floats = moved / moved.sum(axis=1, keepdims=True)
    return normalized

"""The reading that rows to predict or score inherit from a model's training rows."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Final, NamedTuple

import msgspec

from protocol.model_registry import KINDS

from ...learning.encoded_dataset import InputConventions, NumberConvention
from ...learning.fitted_models import Model
from ...learning.trees.features import list_features
from ...learning.unknown_categories import is_other_learned
from ...learning.variants.adapted_models import AdaptedModel
from ..dates.time_zones import add_time_zones
from ..profiling.number_conventions import find_usual_ranges, widen_to_pooled_ranges

OTHER: Final = "counts as other"
"""The treatment of an unlisted category in training, and in a model that has learned it."""

OTHER_OR_IMPUTED: Final = "is imputed, unless the model has learned enough about other categories"
"""The treatment that is stated if the reader does not know the model."""


class TrainingReading(msgspec.Struct, frozen=True):
    """How the training rows were read, by the card's column names.

    `InputConventions` explains `numbers`, `date_orders`, `date_ranges` and `unlisted`. The other
    fields describe the model. They only word the notes, and change no value.

    Attributes
    ----------
    usual_ranges
        The range in which a number that looks like a code is an ordinary value.
    treatments
        The phrase that describes how an unlisted category is read, such as "counts as other".
    """

    numbers: Mapping[str, NumberConvention] = {}
    date_orders: Mapping[str, str] = {}
    date_ranges: Mapping[str, str] = {}
    unlisted: Mapping[str, tuple[str, ...]] = {}
    usual_ranges: Mapping[str, tuple[float, float]] = {}
    treatments: Mapping[str, str] = {}

    def accept_codes(self, names: Collection[str]) -> TrainingReading:
        """Return a reading under which the named columns have only the automatic distant codes."""
        numbers = {
            name: convention.accept_codes() if name in names else convention
            for name, convention in self.numbers.items()
        }
        return msgspec.structs.replace(self, numbers=numbers)


NO_TRAINING: Final = TrainingReading()
"""The record for the training rows themselves, and for a model whose rows are unknown."""


class InheritedReading(NamedTuple):
    """The column `mapping` of new rows, and the reading of the `training` rows."""

    mapping: Mapping[str, str]
    training: TrainingReading


def inherit_reading(
    mapping: Mapping[str, str], conventions: InputConventions | None, model: Model | None = None
) -> InheritedReading:
    """Return the column mapping and the reading of new rows.

    `mapping` and `conventions` are those of the local training rows. The `model` adds what it has
    learned from all devices.
    """
    conventions = conventions or InputConventions({}, {})
    training = TrainingReading(
        conventions.numbers, conventions.date_orders, conventions.date_ranges
    )
    if model is not None:
        training = msgspec.structs.replace(
            training,
            numbers=widen_to_pooled_ranges(conventions, model, mapping).numbers,
            unlisted=conventions.unlisted,
            usual_ranges=find_usual_ranges(conventions, model, mapping),
            treatments=_list_treatments(model),
        )
        mapping = {**conventions.missing_words, **mapping}
    return InheritedReading(add_time_zones(mapping, conventions.time_zones), training)


def _list_treatments(model: Model) -> dict[str, str]:
    """Return how a model treats the unlisted categories of each one-hot encoded column."""
    if isinstance(model, AdaptedModel):
        model = model.adaptation.base
    if KINDS[model.task.model].is_boosted:
        is_routed = model.task.epsilon is None
        treatment = "follows the majority of the rows at each split" if is_routed else OTHER
    elif model.needs_whole_categories:
        treatment = "is replaced by the most frequent category"
    else:
        treatment = "is replaced by the average category"
    means = model.compute_column_means()
    n_rows = model.about.get("rows")
    return {
        feature.name: OTHER if is_other_learned(feature, means, n_rows) else treatment
        for feature in list_features(model.task)
        if feature.categories
    }

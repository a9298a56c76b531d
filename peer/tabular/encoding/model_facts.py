"""The facts about a model that the notes on new rows need.

Like the conventions of the training rows, they reach the reader as an entry of the column mapping.
They change no value.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

import msgspec

from protocol.model_registry import KINDS

from ...learning.encoded_dataset import InputConventions
from ...learning.fitted_models import Model
from ...learning.trees.features import list_features
from ...learning.unknown_categories import is_other_learned
from ...learning.variants.adapted_models import AdaptedModel
from ..profiling.number_conventions import find_usual_ranges

FACTS_KEY: Final = "(model facts)"
"""The mapping key that holds the `ModelFacts` as JSON."""

OTHER: Final = "counts as other"
"""The treatment of an unlisted category in training, and in a model that has learned it."""

OTHER_OR_IMPUTED: Final = "is imputed, unless the model has learned enough about other categories"
"""The treatment that is stated if the reader does not know the model."""


class ModelFacts(msgspec.Struct, frozen=True):
    """Facts by column name. They are empty if the reader was given no model."""

    usual_ranges: Mapping[str, tuple[float, float]] = {}
    """The range in which a number that looks like a code is an ordinary value."""
    treatments: Mapping[str, str] = {}
    """The phrase that describes how an unlisted category is read, such as "counts as other"."""
    unlisted: Mapping[str, tuple[str, ...]] = {}
    """The keys of such categories in this device's training file."""


def collect_model_facts(
    model: Model, conventions: InputConventions, mapping: Mapping[str, str]
) -> ModelFacts:
    """Return the facts about a model, given the local training rows' conventions and mapping."""
    ranges = find_usual_ranges(conventions, model, mapping)
    return ModelFacts(ranges, _list_treatments(model), conventions.unlisted)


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


def parse_model_facts(mapping: Mapping[str, str]) -> ModelFacts:
    """Return the facts that a mapping for new rows states."""
    return msgspec.json.decode(mapping.get(FACTS_KEY, "{}"), type=ModelFacts)

"""Descriptions of a task's model and features, which the terminal and the model card share."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Protocol

from protocol.model_registry import KINDS

MAX_NAMES_SHOWN = 16
"""Maximum number of names listed on a task card. The remainder is shown as a count."""


MODEL_TITLES = {name: kind.title for name, kind in KINDS.items()}
"""Display title of each built-in model family."""


class Feature(Protocol):
    """A column of a task or a model card. One that is derived from a date has a `part`, and one
    that is derived from categories has `texts`.
    """

    @property
    def source(self) -> str | None: ...

    @property
    def part(self) -> str | None: ...

    @property
    def texts(self) -> Sequence[str] | None: ...

    @property
    def is_other(self) -> bool | None: ...


def get_model_title(model: str) -> str:
    """Return the display title of a model family, or its name if this device does not know it."""
    kind = KINDS.get(model)
    return model if kind is None else kind.title


def get_alpha_label(model: str, target: str) -> str | None:
    """Return the display name of the model's `alpha` hyperparameter, or None if the task's model
    does not use it.
    """
    return KINDS[model].alpha_word if target else None


def describe_source_columns(columns: Iterable[Feature]) -> dict[str, str]:
    """Describe the features derived from each categorical or date column, such as "Medicine,
    Surgery or other" or "weekday, season".
    """
    groups: dict[str, list[Feature]] = {}
    for column in columns:
        if source := column.source:
            groups.setdefault(source, []).append(column)
    return {source: _describe_features(features) for source, features in groups.items()}


def _describe_features(columns: list[Feature]) -> str:
    """List the date parts or categories encoded by the features of one source column."""
    from ..tabular.profiling.column_types import PARTS

    if parts := {column.part for column in columns if column.part}:
        return ", ".join(name for name, features in PARTS.items() if parts & set(features))
    # The "other" feature comes last and lists every category.
    texts = dict.fromkeys(
        text or "(missing)" for column in reversed(columns) for text in column.texts or ()
    )
    rest = " or any unlisted value" if "other" in texts else " or other"
    return ", ".join(texts) + (rest if any(column.is_other for column in columns) else "")

"""The labels of an author's table that so few rows have that naming one on a card could identify a
person. A new task lists them only if its author chooses to.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from ...text.formatting import format_list, plural
from ..io.cells.label_text import fold_label
from ..mapping.class_label_mapping import class_key
from .column_types import MIN_CATEGORY_ROWS

if TYPE_CHECKING:
    from .dataset_profile import CardFields


@dataclass(frozen=True, slots=True)
class ClassChoice:
    """A label and its number of rows. If it `is_rare`, the proposed card omits it."""

    label: str
    rows: int
    is_rare: bool


def list_class_choices(counts: Mapping[str, int]) -> list[ClassChoice]:
    """Return a choice for each label, in the order of `counts`."""
    return [ClassChoice(label, rows, rows < MIN_CATEGORY_ROWS) for label, rows in counts.items()]


def find_rare_classes(
    fields: CardFields, counts: Mapping[str, int], named: Collection[str] = ()
) -> dict[str, int]:
    """Return the row count of each rare class of a proposed target that the author has not
    `named`.
    """
    chosen = {fold_label(class_key(label)) for label in named}
    return {
        choice.label: choice.rows
        for choice in list_class_choices(counts)
        if choice.is_rare
        and choice.label in fields.target.classes
        and fold_label(choice.label) not in chosen
    }


def omit_classes(fields: CardFields, labels: Collection[str]) -> CardFields:
    """Return the fields of a proposed task without the given classes."""
    classes = tuple(label for label in fields.target.classes if label not in labels)
    return replace(fields, target=replace(fields.target, classes=classes))


def describe_rare_classes(target: str, rare: Mapping[str, int]) -> str:
    """Name the rare classes with their counts, and say why a card does not list them unasked."""
    counted = format_list(f"{label!r} ({plural(rows, 'row')})" for label, rows in rare.items())
    return (
        f"Fewer than {MIN_CATEGORY_ROWS} rows have the {target} {counted}. "
        "Every member sees the names of the classes, and so rare a name can identify a person."
    )

"""Construction of the `POST /tasks` request for a new task from a data profile and the author's
overrides.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Final

from protocol.model_registry import KINDS

from ..text.user_messages import add_hint
from .profiling.dataset_profile import CardFields, DataReport

ENCODING_FIELDS: Final = ("is_category", "source", "texts", "is_other", "part")
"""Column fields that appear only on encoded or categorical features."""

MAX_NULLABLE_COLUMNS: Final = 32
"""Up to this many features, missing values are allowed by default, since other devices may have
them. This quadruples the statistics.
"""


def propose_card(fields: CardFields, *, units: Mapping[str, str] | None = None) -> dict[str, Any]:
    """Build the JSON definition of a new task from the features, target and model inferred from a
    data file.

    `units` are per-column overrides.
    """
    # Columns with a single category may be removed again when the task is planned, so they do not
    # affect the others.
    n_features = sum(
        not column.is_other or len(column.texts or ()) > 1
        for column in fields.columns
        if column.origin not in fields.uncounted
    )
    kind = KINDS[fields.model]
    # Trees need only one more bin.
    is_nullable_by_default = kind.is_boosted or (
        n_features <= MAX_NULLABLE_COLUMNS and kind.has_gaps
    )
    columns = []
    for column in fields.columns:
        is_gappy = column.is_gappy or is_nullable_by_default
        entry = {
            "name": column.name,
            "is_gappy": is_gappy and column.texts is None,
            "unit": (units or {}).get(column.name, column.unit),
            "low": None,
            "high": None,
        }
        for field in ENCODING_FIELDS:
            if getattr(column, field) is not None:
                entry[field] = getattr(column, field)
        columns.append(entry)
    target = {"name": fields.target.name, "classes": list(fields.target.classes)}
    card = {"columns": columns, "target": target, "model": fields.model, "alpha": fields.alpha}
    return card | {"local_columns": list(fields.local_columns)} if fields.local_columns else card


def warn_of_lost_gaps(fields: CardFields, profile: DataReport) -> list[str]:
    """Return a warning if only its columns of many values make a task too wide to allow blanks."""
    names = profile.list_many_valued()
    if propose_card(fields) == propose_card(replace(fields, uncounted=names)):
        return []
    statement = (
        f"With the many values of {', '.join(names)}, the task may allow blanks only where this "
        "file has some. Other rows with blanks are then left out."
    )
    return [add_hint(statement, "To allow them everywhere, add --gaps.")]

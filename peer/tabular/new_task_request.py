"""Construction of the `POST /tasks` request for a new task from a data profile and the author's
overrides.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Final

from protocol.cards.tasks import DEFAULT_MAX_ROWS
from protocol.model_registry import KINDS

from ..text.user_messages import add_hint
from .profiling.dataset_profile import CardFields, DataReport

ENCODING_FIELDS: Final = ("is_category", "source", "texts", "is_other", "part")
"""Column fields that appear only on encoded or categorical features."""

MAX_NULLABLE_COLUMNS: Final = 32
"""Up to this many features, missing values are allowed by default, since other devices may have
them. This quadruples the statistics.
"""


ROW_HEADROOM: Final = 8
"""With secure aggregation, the row limit allows for at least this multiple of the author's row
count.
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
    return {"columns": columns, "target": target, "model": fields.model, "alpha": fields.alpha}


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


def with_secure_aggregation(
    card: Mapping[str, Any], profile: DataReport, ranges: Mapping[str, tuple[float, float]]
) -> dict[str, Any]:
    """Return a copy of the task definition `card` with secure aggregation enabled.

    The copy has the value ranges and row limit that fixed-point encoding needs. Columns that
    `ranges` does not cover get their observed range, widened to round numbers to hide the exact
    extremes.
    """
    observed = {
        c.name: coarsen_range(c.low, c.high)
        for c in profile.columns
        if c.low is not None and c.high is not None
    }
    known = {
        name: dict(zip(("low", "high"), span, strict=True))
        for name, span in (observed | dict(ranges)).items()
    }
    columns = [
        column if column.get("source") else column | known.get(column["name"], {})
        for column in card["columns"]
    ]
    is_number = KINDS[card["model"]].does == "estimates"
    target = card["target"] | (known[card["target"]["name"]] if is_number else {})
    thresholds = dict(card["thresholds"])
    if "max_rows" not in thresholds and ROW_HEADROOM * profile.rows > DEFAULT_MAX_ROWS:
        thresholds["max_rows"] = 1 << (ROW_HEADROOM * profile.rows - 1).bit_length()
    return {
        **card,
        "privacy": "sums",
        "columns": columns,
        "target": target,
        "thresholds": thresholds,
    }


def coarsen_range(low: float, high: float) -> tuple[float, float]:
    """Widen a range to include 0 and hide the exact extremes. Each bound becomes 0, or 1, 2 or 5
    times a power of ten.
    """
    above = _round_up(high)
    below = _round_up(-low)
    return (-below if below else 0.0), above if above or below else 1.0


def _round_up(size: float) -> float:
    """Round up to 1, 2 or 5 times a power of ten. Return 0 for non-positive values."""
    if size <= 0.0:
        return 0.0
    first = math.floor(math.log10(size))
    return next(
        bound
        for power in (first, first + 1)
        for digit in (1, 2, 5)
        if (bound := float(f"{digit}e{power}")) >= size
    )

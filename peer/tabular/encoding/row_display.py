"""Decoding of feature rows into readable text, shown to the user before they approve a task."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from datetime import date, timedelta
from typing import Any, Final

from protocol.cards.tasks import Column, Task

from ...learning.encoded_dataset import Rows

MONTHS: Final = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
]

YEAR_DAYS: Final = 365.25

MISSING_TEXT: Final = "–"

EMPTY_PREVIEW: Final[Mapping[str, Any]] = {
    "source": None, "rows": 0, "columns": [], "map": {}, "used": [], "three": [], "notes": [],
    "error": None, "next": None, "missing": [], "suggested": {},
}  # fmt: skip
"""An empty preview with every field present."""


def decode_row(task: Task, rows: Rows, row: int) -> dict[str, str]:
    """Convert one encoded row of features and target back to readable text, as {original column
    name: value}.
    """
    by_source: dict[str, list[int]] = {}
    for k, column in enumerate(task.columns):
        by_source.setdefault(column.origin, []).append(k)
    decoded = {
        origin: _decode_cell(
            [task.columns[k] for k in indices],
            rows.X[row, indices].tolist(),
            rows.texts[indices[0]] if rows.texts else (),
        )
        for origin, indices in by_source.items()
    }
    if task.has_target:
        y = rows.y[row].item()
        decoded[task.target.name] = task.target.classes[y] if task.target.classes else f"{y:g}"
    return decoded


def _decode_cell(
    columns: Sequence[Column], values: Sequence[float], categories: Sequence[str]
) -> str:
    """Reconstruct a cell's display text from the features that encode it."""
    if any(map(math.isnan, values)):
        return MISSING_TEXT
    if columns[0].source is None:
        return categories[int(values[0])] if columns[0].is_category else f"{values[0]:g}"
    if columns[0].part is not None:
        return _decode_date(
            {str(column.part): value for column, value in zip(columns, values, strict=True)}
        )
    return _decode_category(columns, values)


def _decode_category(columns: Sequence[Column], values: Sequence[float]) -> str:
    """Decode one-hot values into a category name. All zeros denote the reference category."""
    listed = next((column.texts or () for column in columns if column.is_other), ())
    for column, value in zip(columns, values, strict=True):
        if value == 1.0:
            return "other" if column.is_other else (column.texts or ("",))[0] or MISSING_TEXT
    for text in listed:
        if all(column.is_other or text not in (column.texts or ()) for column in columns):
            return text
    return MISSING_TEXT


def _decode_date(parts: Mapping[str, float]) -> str:
    """Decode date features into a weekday, date and time, as far as they are available."""
    words = []
    clock = _cycle_fraction(parts["day-sin"], parts["day-cos"]) if "day-sin" in parts else 0.0
    if "monday" in parts:
        weekdays = (name for name, value in parts.items() if name.endswith("day") and value == 1.0)
        words.append(next(weekdays, "sunday").capitalize())
    if "years" in parts:
        day = date(2000, 1, 1) + timedelta(days=int(YEAR_DAYS * parts["years"] + 1e-6))
        words.append(f"{day.day} {MONTHS[day.month - 1]} {day.year}")
    elif "year-sin" in parts:
        # The fractional day is 0, 1/4, 1/2 or 3/4, and is 0 only in a leap year.
        days = (
            YEAR_DAYS * _cycle_fraction(parts["year-sin"], parts["year-cos"]) - clock + 1e-6
        ) % YEAR_DAYS
        day = date(2000 if days % 1.0 < 0.125 else 2001, 1, 1) + timedelta(days=int(days))
        words.append(f"{day.day} {MONTHS[day.month - 1]}")
    if "day-sin" in parts:
        minutes = round(24 * 60 * clock) % (24 * 60)
        words.append(f"{minutes // 60:02}:{minutes % 60:02}")
    elif list(parts) == ["years"]:
        # This is the time of a forecast's reading, whose time of day matters.
        minutes = int(24 * 60 * YEAR_DAYS * parts["years"] + 1e-3) % (24 * 60)
        if minutes:
            words.append(f"{minutes // 60:02}:{minutes % 60:02}")
    return " ".join(words)


def _cycle_fraction(sine: float, cosine: float) -> float:
    """Convert a sine and cosine to a fraction of a full cycle, from 0 to 1."""
    return math.atan2(sine, cosine) / (2.0 * math.pi) % 1.0

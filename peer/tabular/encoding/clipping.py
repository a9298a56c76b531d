"""Clipping of values to the ranges declared by a secure aggregation task.

A range is optional, except in a secure task without an update policy. A declared one scales the
column and bounds each row's influence. Occasional outliers, such as typing errors, are clipped and
reported. If most of a column is out of range, it probably holds a different quantity or unit and is
rejected.
"""

from __future__ import annotations

from collections import Counter
from shlex import quote
from typing import Final

import numpy as np

from protocol.cards.tasks import Column, Task

from ...learning.errors import DataError
from ...learning.stats.sufficient_statistics import Floats, column_bounds
from ...text.user_messages import add_hint
from ..mapping.unit_conversion import format_map_command, guess_unit_from_range

TYPICAL_QUANTILES: Final = (0.1, 0.9)
"""Quantiles used to guess a column's unit, so that mistyped outliers do not affect the guess."""

HEAVY_CLIPPING: Final = 0.1
"""Fraction of clipped values from which a range distorts a result rather than trimming its
outliers.
"""


def describe_heavy_clipping(
    name: str, values: Floats, low: float | None, high: float | None
) -> str | None:
    """Return a warning for the owner of the values if many of them lie outside a declared range,
    and otherwise None.
    """
    if low is None or high is None:
        return None
    n_present = np.count_nonzero(~np.isnan(values))
    n_clipped = np.count_nonzero((values < low) | (values > high))
    if n_clipped <= HEAVY_CLIPPING * n_present:
        return None
    share = n_clipped / n_present
    return f"{share:.0%} of the values of {name} are outside its range, {low:g} to {high:g}. They are clipped, which distorts the result."


def count_beyond_range(task: Task, column: Column, values: Floats) -> Counter[tuple[str, str]]:
    """Count the values beyond the range that the task declares, by side and formatted edge."""
    low, high = column_bounds(task, column)
    if low is None or high is None:
        return Counter()
    below = "below", _format_value(column, low)
    above = "above", _format_value(column, high)
    return Counter({below: int((values < low).sum()), above: int((values > high).sum())})


def describe_beyond_range(column: Column, counts: Counter[tuple[str, str]]) -> list[str]:
    """Return the notes on prediction inputs beyond a declared range, which the model clips."""
    return [
        f"{column.origin}: {_format_count(count)} {side} {edge}, where the task's range ends."
        for (side, edge), count in counts.items()
        if count
    ]


def clip_to_range(
    task: Task, column: Column, values: Floats, *, has_unit: bool = True
) -> list[str]:
    """Clip a column's values in place to the range that the task declares, and return warnings
    about the clipped values.

    Raises DataError if most values are out of range, unless the task has noise: a filter could
    leave one row to decide that.
    """
    low, high = column_bounds(task, column)
    if low is None or high is None:
        return []
    is_beyond = (values < low) | (values > high)
    if not is_beyond.any():
        return []
    counts = count_beyond_range(task, column, values)
    usual = np.nanquantile(values, TYPICAL_QUANTILES)
    if has_unit or (low <= usual[0] and usual[1] <= high):
        other = None
    else:
        other = guess_unit_from_range(column, usual)
    command = format_map_command(task.name, {column.name: other.name}) if other is not None else ""
    if task.epsilon is None and 2 * is_beyond.sum() > (~np.isnan(values)).sum():
        example = _format_value(column, float(values[is_beyond][0]))
        range_text = f"{_format_value(column, low)} to {_format_value(column, high)}"
        remedy = f"make the task with a wider range: chinwag task new NAME --range {quote(column.name)}=LOW:HIGH"
        if column.source is not None:
            remedy = f"make the task without the column: chinwag task new NAME --drop {quote(column.origin)}"
        raise DataError(
            f"Most values of {column.origin}, such as {example}, are outside the task's range, {range_text}.",
            f"{command}   if it is in {other.name}; or {remedy}" if other is not None else remedy,
        )
    np.clip(values, low, high, out=values)
    notes = [
        f"{column.origin}: {_format_count(count)} {side} the task's range, clipped to {edge}."
        for (side, edge), count in counts.items()
        if count
    ]
    if other is None:
        return notes
    return [add_hint(note, f"If it is in {other.name}: {command}") for note in notes]


def _format_count(count: int) -> str:
    return f"{count:,} value{' is' if count == 1 else 's are'}"


def _format_value(column: Column, value: float) -> str:
    """Format a value with its unit, or as a calendar year if the column is derived from a date."""
    if column.source is not None:
        return f"{2000 + value:.0f}"
    return f"{value:g}{f' {column.unit}' if column.unit else ''}"

"""Notes on the values of new rows that a party's features impute or do not know.

They describe the party's own columns, and never leave its device.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from typing import Any, Final

import numpy as np
from msgspec import Struct
from numpy.typing import NDArray

from ..learning.stats.sufficient_statistics import Floats
from ..tabular.profiling.missing_codes import FAR_DISTANCE
from ..text.formatting import plural
from .features import Columns, Feature, Ramp, list_ramps

MIN_DISTINCT_VALUES: Final = 10
"""Number of different values from which a column's scale is judged as a whole."""

MIN_UNIT_RATIO: Final = 10.0
"""Factor by which all values must fall short of the training median to suggest another unit."""

MISSING_DEVIATIONS: Final = 5.0
"""Binomial standard deviations by which the missing values must exceed their expected number."""


class ColumnSummary(Struct, frozen=True):
    """The facts about a training column that its features do not hold.

    The defaults stand in for a model of release 0.11 or older, which stored none.
    """

    missing_fraction: float = 0.5
    categories: list[str] | None = None


def summarize_column(values: NDArray[Any]) -> ColumnSummary:
    """Return the summary of a numeric or categorical column of the training rows."""
    categories = sorted(set(values)) if values.dtype == object else None
    return ColumnSummary(float(_find_missing(values).mean()), categories)


def describe_unusable_values(
    features: Sequence[Feature], summaries: Mapping[str, ColumnSummary], columns: Columns
) -> list[str]:
    """Return a note for each problem in the `columns` that the `features` read."""
    notes = []
    for name in dict.fromkeys(feature.column for feature in features):
        summary = summaries.get(name, ColumnSummary())
        ramps = list_ramps(features, name)
        is_missing = _find_missing(columns[name])
        present = columns[name][~is_missing]
        problems = [_describe_missing(is_missing, summary.missing_fraction)]
        if summary.categories is not None:
            problems.append(_describe_unknown(present, set(summary.categories)))
        if ramps:
            problems.append(_describe_range(present, ramps))
        notes += [f"{name}: {problem}." for problem in problems if problem]
    return notes


def mark_rows_without_inputs(features: Sequence[Feature], columns: Columns) -> NDArray[np.bool_]:
    """Return a mask of the rows that lack every column that the `features` read."""
    masks = [_find_missing(columns[name]) for name in {each.column for each in features}]
    return np.asarray(np.all(masks, axis=0) & bool(masks))


def mark_distant_rows(features: Sequence[Feature], columns: Columns) -> NDArray[np.bool_]:
    """Return a mask of the rows with a value unlike all that the model has learned from."""
    is_distant = np.zeros(len(next(iter(columns.values()), ())), dtype=bool)
    for name in {each.column for each in features if isinstance(each, Ramp)}:
        ramps = list_ramps(features, name)
        values = columns[name]
        excess = np.maximum(ramps[0].low - values, values - ramps[-1].high)
        is_distant |= excess > FAR_DISTANCE * (ramps[-1].high - ramps[0].low)
        if _is_too_small(values[~np.isnan(values)], ramps):
            is_distant |= excess > 0.0
    return is_distant


def _is_too_small(values: Floats, ramps: Sequence[Ramp]) -> bool:
    """Return True if a whole column seems to be in a larger unit than the training rows."""
    has_scale = len(np.unique(values)) >= MIN_DISTINCT_VALUES
    return has_scale and bool(MIN_UNIT_RATIO * np.abs(values).max() < abs(ramps[0].median))


def _find_missing(values: NDArray[Any]) -> NDArray[np.bool_]:
    return np.asarray(values == "" if values.dtype == object else np.isnan(values))


def _describe_missing(is_missing: NDArray[np.bool_], usual_fraction: float) -> str | None:
    count = int(is_missing.sum())
    expected = len(is_missing) * usual_fraction
    limit = expected + MISSING_DEVIATIONS * math.sqrt(expected * (1.0 - usual_fraction))
    if count <= max(limit, len(is_missing) / 2):
        return None
    return f"the value is missing in {count:,} of {plural(len(is_missing), 'row')}; check that the file is complete"


def _describe_unknown(values: NDArray[Any], categories: set[str]) -> str | None:
    unknown = [value for value in values if value not in categories]
    if not unknown:
        return None
    return (
        f"categories that the training rows lack, such as {unknown[0][:40]!r}, count as the most frequent one "
        f"({plural(len(unknown), 'row')}); check their spelling"
    )


def _describe_range(values: Floats, ramps: Sequence[Ramp]) -> str | None:
    low = ramps[0].low
    high = ramps[-1].high
    median = ramps[0].median
    excess = np.maximum(low - values, values - high)
    has_scale = len(np.unique(values)) >= MIN_DISTINCT_VALUES
    # A few values slightly beyond the training range are ordinary, but a majority is not.
    is_shifted = has_scale and np.median(excess) > 0.0
    beyond = values[excess > (0.0 if is_shifted else FAR_DISTANCE * (high - low))]
    if len(beyond):
        return (
            f"values such as {beyond[0]:g} lie outside the training range of {low:g} to {high:g} "
            f"({plural(len(beyond), 'row')}); check their unit"
        )
    if _is_too_small(values, ramps):
        return (
            f"all values are far smaller than the training median of {median:g}; check their unit"
        )
    return None

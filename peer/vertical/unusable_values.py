"""Notes on the values of new rows that a party's features impute or do not know.

They describe the party's own columns, and never leave its device.
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

import numpy as np
from msgspec import Struct, structs
from numpy.typing import NDArray

from ..learning.stats.sufficient_statistics import Floats
from ..tabular.profiling.missing_codes import FAR_DISTANCE
from ..text.formatting import plural
from .features import Columns, Feature, Ramp

MIN_DISTINCT_VALUES: Final = 10
"""Number of different values from which a column's scale is judged as a whole."""

MIN_UNIT_RATIO: Final = 10.0
"""Factor by which all values must fall short of the training median to suggest another unit."""

MISSING_DEVIATIONS: Final = 5.0
"""Binomial standard deviations by which the missing values must exceed their expected number."""


STORED_RAMP_LABEL: Final = re.compile(r"(.*): (-?[\d.]+(?:e[-+]\d+)?) to (-?[\d.]+(?:e[-+]\d+)?)")
"""The column and the two ends of a dropped segment, as releases up to 0.15.0 have stored them."""


class ColumnSummary(Struct, frozen=True):
    """The facts about a training column that its features do not hold.

    The defaults stand in for a model of an earlier release, which stored fewer or none.
    """

    missing_fraction: float = 0.5
    categories: list[str] | None = None
    extremes: tuple[float, float] | None = None


def summarize_column(values: NDArray[Any]) -> ColumnSummary:
    """Return the summary of a numeric or categorical column of the training rows."""
    is_missing = _find_missing(values)
    missing_fraction = float(is_missing.mean())
    if values.dtype == object:
        return ColumnSummary(missing_fraction, sorted(set(values)))
    if is_missing.all():
        return ColumnSummary(missing_fraction)
    extremes = float(np.nanmin(values)), float(np.nanmax(values))
    return ColumnSummary(missing_fraction, extremes=extremes)


def find_spans(
    features: Sequence[Feature], summaries: Mapping[str, ColumnSummary]
) -> dict[str, Ramp]:
    """Return one ramp over the training range of each numeric column that the `features` read.

    The features cover less if a privacy check has dropped an outer segment of a spline.
    """
    ramps = [each for each in features if isinstance(each, Ramp)]
    spans = {}
    for name in dict.fromkeys(each.column for each in ramps):
        segments = [each for each in ramps if each.column == name]
        summary = summaries.get(name, ColumnSummary())
        low, high = summary.extremes or (segments[0].low, segments[-1].high)
        spans[name] = Ramp(name, low, high, segments[0].median)
    return spans


def restore_extremes(
    features: Sequence[Feature], dropped: Sequence[str], summaries: Mapping[str, ColumnSummary]
) -> dict[str, ColumnSummary]:
    """Return the summaries with the extremes that releases up to 0.15.0 did not store.

    Only the labels of its `dropped` segments tell how far a column reaches beyond its features.
    """
    restored = dict(summaries)
    segments = [match for match in map(STORED_RAMP_LABEL.fullmatch, dropped) if match]
    for name, span in find_spans(features, summaries).items():
        summary = summaries.get(name, ColumnSummary())
        ends = [float(end) for match in segments if match[1] == name for end in match.group(2, 3)]
        if ends and summary.extremes is None:
            extremes = min(span.low, *ends), max(span.high, *ends)
            restored[name] = structs.replace(summary, extremes=extremes)
    return restored


def describe_unusable_values(
    features: Sequence[Feature], summaries: Mapping[str, ColumnSummary], columns: Columns
) -> list[str]:
    """Return a note for each problem in the `columns` that the `features` read."""
    notes = []
    spans = find_spans(features, summaries)
    for name in dict.fromkeys(feature.column for feature in features):
        summary = summaries.get(name, ColumnSummary())
        is_missing = _find_missing(columns[name])
        present = columns[name][~is_missing]
        problems = [_describe_missing(is_missing, summary.missing_fraction)]
        if summary.categories is not None:
            problems.append(_describe_unknown(present, set(summary.categories)))
        if name in spans:
            problems.append(_describe_range(present, spans[name]))
        notes += [f"{name}: {problem}." for problem in problems if problem]
    return notes


def mark_rows_without_inputs(features: Sequence[Feature], columns: Columns) -> NDArray[np.bool_]:
    """Return a mask of the rows that lack every column that the `features` read."""
    masks = [_find_missing(columns[name]) for name in {each.column for each in features}]
    return np.asarray(np.all(masks, axis=0) & bool(masks))


def mark_distant_rows(spans: Iterable[Ramp], columns: Columns) -> NDArray[np.bool_]:
    """Return a mask of the rows with a value unlike all that the model has learned from."""
    is_distant = np.zeros(len(next(iter(columns.values()), ())), dtype=bool)
    for span in spans:
        values = columns[span.column]
        excess = np.maximum(span.low - values, values - span.high)
        is_distant |= excess > FAR_DISTANCE * (span.high - span.low)
        if _is_too_small(values[~np.isnan(values)], span):
            is_distant |= excess > 0.0
    return is_distant


def _is_too_small(values: Floats, span: Ramp) -> bool:
    """Return True if a whole column seems to be in a larger unit than the training rows."""
    has_scale = len(np.unique(values)) >= MIN_DISTINCT_VALUES
    return has_scale and bool(MIN_UNIT_RATIO * np.abs(values).max() < abs(span.median))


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


def _describe_range(values: Floats, span: Ramp) -> str | None:
    low = span.low
    high = span.high
    median = span.median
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
    if _is_too_small(values, span):
        return (
            f"all values are far smaller than the training median of {median:g}; check their unit"
        )
    return None

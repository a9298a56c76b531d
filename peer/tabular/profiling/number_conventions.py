"""The decimal mark and the missing-value codes that new rows inherit from the training rows.

A few new rows cannot show whether 999 is a weight or a code, or whether 1,476 has decimals. The
training rows can, and their answer is the same for every row. Distances are measured in standard
deviations, because the extremes of a column move apart as it gains rows.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final

import numpy as np
from numpy.typing import NDArray

from protocol.cards.tasks import Column

from ...learning.encoded_dataset import InputConventions, NumberConvention
from ...learning.fitted_models import Model
from ...learning.learned_ranges import estimate_pooled_ranges
from ...learning.missing_value_codes import (
    AUTOMATIC_CODE_LIMIT,
    CODES,
    LARGE_CODES,
    USUAL_DEVIATIONS,
)
from ...learning.stats.sufficient_statistics import Floats
from ..io.cells.fast_numbers import NumberCells
from ..mapping.column_names import UNIT_KEY_SUFFIX
from .missing_codes import FAR_DISTANCE

FAR_DEVIATIONS: Final = 12.0
"""The distance from the mean, in standard deviations, beyond which a code is missing. It leaves
room for a site with 1 % of the rows whose values are ten times those of the others.
"""

_LARGE_CODE_ARRAY: Final = np.array(sorted(LARGE_CODES))

TAIL_FACTOR: Final = 1.5
"""The multiple of the most extreme value's distance from the mean that a long tail may reach."""


def learn_convention(
    values: Sequence[float],
    codes: Collection[float] = (),
    decimal: str = "",
    *,
    has_semicolons: bool = False,
    sample: Floats | None = None,
) -> NumberConvention:
    """Return the convention of a column whose measurements span `values`, and in which `codes` are
    missing. `sample` (n,) holds the measurements, with NaN where one is missing.

    Only numbers from the fixed list of codes are kept, so the result holds no measurement.
    """
    low = min(values)
    high = max(values)
    reach = max(FAR_DISTANCE * (high - low), abs(low), abs(high))
    lowest = 0.0 if low >= 0.0 else low - reach
    plausible = [code for code in CODES if lowest <= code <= max(high + reach, 0.0)]
    if sample is not None:
        sample = np.ascontiguousarray(sample)  # Passes over a column of a matrix are slow.
        sample = sample[~np.isnan(sample)]
    if sample is not None and len(sample):
        mean = float(sample.mean())
        extreme = max(high - mean, mean - low)
        radius = max(FAR_DEVIATIONS * float(sample.std()), abs(mean), TAIL_FACTOR * extreme)
        plausible = [code for code in plausible if abs(code - mean) <= radius]
    listed = tuple(sorted(CODES.intersection(codes)))
    return NumberConvention(decimal, has_semicolons, listed, min(plausible), max(plausible))


def learn_feature_conventions(columns: Sequence[Column], X: Floats) -> dict[str, NumberConvention]:
    """Return the conventions of the numeric columns of X (n, d), in which only NaN is missing."""
    ranges = zip(columns, X.T, np.fmin.reduce(X).tolist(), np.fmax.reduce(X).tolist(), strict=True)
    return {
        column.name: learn_convention([low, high], sample=values)
        for column, values, low, high in ranges
        if column.source is None and not column.is_category and low <= high
    }


def widen_to_pooled_ranges(
    conventions: InputConventions, model: Model, mapping: Mapping[str, str]
) -> InputConventions:
    """Return conventions under which no code is distant that another device may have measured.

    A column that has no convention, as in a model of simulated devices, gets the pooled range.
    """
    numbers = dict(conventions.numbers)
    is_joint = round(model.about.get("peers") or 1) > 1
    for name, (low, high) in estimate_pooled_ranges(model, FAR_DEVIATIONS).items():
        own = numbers.get(name)
        if own is None and name + UNIT_KEY_SUFFIX not in mapping:
            lowest = max(low, AUTOMATIC_CODE_LIMIT) if low + high >= 0.0 else low
            numbers[name] = NumberConvention("", False, (), lowest, high)
        if own is None or not is_joint:
            continue
        # A range is symmetric about the mean, so its lower end is no evidence of negative values.
        lowest = 0.0 if own.low >= 0.0 and low + high >= 0.0 else low
        plausible = [own.low, own.high, *(code for code in CODES if lowest <= code <= high)]
        numbers[name] = own._replace(low=min(plausible), high=max(plausible))
    return conventions._replace(numbers=numbers)


def find_usual_ranges(
    conventions: InputConventions, model: Model, mapping: Mapping[str, str]
) -> dict[str, tuple[float, float]]:
    """Return the range of each column in which both the local and the pooled rows make a code an
    ordinary value. `conventions` must not have been widened.
    """
    ranges = {name: (own.low, own.high) for name, own in conventions.numbers.items()}
    for name, (low, high) in estimate_pooled_ranges(model, USUAL_DEVIATIONS).items():
        # The pooled range is in the task's unit, and says nothing about cells in another.
        if name + UNIT_KEY_SUFFIX not in mapping:
            own_low, own_high = ranges.get(name, (low, high))
            ranges[name] = (max(low, own_low), min(high, own_high))
    return ranges


def list_missing_codes(convention: NumberConvention) -> set[float]:
    """Return the numbers that stand for a missing value in any new row."""
    return {*list_unusual_codes(LARGE_CODES, convention.low, convention.high), *convention.codes}


def mark_distant_codes(convention: NumberConvention, values: Floats) -> NDArray[np.bool_]:
    """Return a mask of the `values` (n,) that are large codes beyond the plausible range."""
    is_distant = (values < convention.low) | (values > convention.high)
    if is_distant.any():
        is_distant &= np.isin(values, _LARGE_CODE_ARRAY)
    return is_distant


def list_unusual_codes(values: Iterable[float], low: float, high: float) -> list[float]:
    """Return the large codes among `values` that lie outside a range."""
    return sorted(code for code in LARGE_CODES.intersection(values) if not low <= code <= high)


def has_only_measurements(
    columns: Iterable[Sequence[str]], conventions: Iterable[NumberConvention]
) -> bool:
    """Return True if all cells are plain numbers, none of which could be a code."""
    codes = LARGE_CODES.union(*(each.codes for each in conventions))
    return all(
        isinstance(cells, NumberCells) and codes.isdisjoint(cells.values.tolist())
        for cells in columns
    )

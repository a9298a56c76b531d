"""The decimal mark and the missing-value codes that new rows inherit from the training rows.

A few new rows cannot show whether 999 is a weight or a code, or whether 1,476 has decimals. The
training rows can, and their answer is the same for every row.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final

import msgspec
import numpy as np

from protocol.cards.tasks import Column

from ...learning.encoded_dataset import InputConventions, NumberConvention
from ...learning.fitted_models import Model
from ...learning.learned_ranges import estimate_pooled_ranges
from ...learning.stats.sufficient_statistics import Floats
from ..io.fast_numbers import NumberCells
from .missing_codes import CODES, FAR_DISTANCE, SENTINELS

FORMAT_KEY_SUFFIX: Final = ": training format"
"""Suffix of the mapping key that holds a column's `NumberConvention` as JSON."""

LARGE_CODES: Final = SENTINELS | {code for code in CODES if abs(code) > 100.0}
"""The codes that need no other evidence than their distance from the training values. Smaller ones,
such as -1 or 88, are also ordinary values of a column that has drifted.
"""


def learn_convention(
    values: Sequence[float],
    codes: Collection[float] = (),
    decimal: str = "",
    *,
    has_semicolons: bool = False,
) -> NumberConvention:
    """Return the convention of a column whose measurements span `values`, and in which `codes` are
    missing.

    Only numbers from the fixed list of codes are kept, so the result holds no measurement.
    """
    low = min(values)
    high = max(values)
    reach = max(FAR_DISTANCE * (high - low), abs(low), abs(high))
    lowest = 0.0 if low >= 0.0 else low - reach
    plausible = [code for code in CODES if lowest <= code <= max(high + reach, 0.0)]
    listed = tuple(sorted(CODES.intersection(codes)))
    return NumberConvention(decimal, has_semicolons, listed, min(plausible), max(plausible))


def learn_feature_conventions(columns: Sequence[Column], X: Floats) -> dict[str, NumberConvention]:
    """Return the conventions of the numeric columns of X (n, d), in which only NaN is missing."""
    ranges = zip(columns, np.fmin.reduce(X).tolist(), np.fmax.reduce(X).tolist(), strict=True)
    return {
        column.name: learn_convention([low, high])
        for column, low, high in ranges
        if column.source is None and not column.is_category and low <= high
    }


def widen_to_pooled_ranges(
    conventions: InputConventions | None, model: Model
) -> InputConventions | None:
    """Return conventions under which no code is distant that another device may have measured."""
    if conventions is None or round(model.about.get("peers") or 1) <= 1:
        return conventions
    numbers = dict(conventions.numbers)
    for name, (low, high) in estimate_pooled_ranges(model).items():
        own = numbers.get(name)
        if own is None:
            continue
        # A range is symmetric about the mean, so its lower end is no evidence of negative values.
        lowest = 0.0 if own.low >= 0.0 and low + high >= 0.0 else low
        plausible = [own.low, own.high, *(code for code in CODES if lowest <= code <= high)]
        numbers[name] = own._replace(low=min(plausible), high=max(plausible))
    return conventions._replace(numbers=numbers)


def list_missing_codes(convention: NumberConvention) -> set[float]:
    """Return the numbers that stand for a missing value in any new row."""
    distant = {code for code in LARGE_CODES if not convention.low <= code <= convention.high}
    return distant.union(convention.codes)


def has_only_measurements(columns: Iterable[Sequence[str]], mapping: Mapping[str, str]) -> bool:
    """Return True if the cells of one row are plain numbers, none of which could be a code."""
    codes = LARGE_CODES.union(*(each.codes for each in parse_conventions(mapping).values()))
    return all(isinstance(cells, NumberCells) and cells.values[0] not in codes for cells in columns)


def parse_conventions(mapping: Mapping[str, str]) -> dict[str, NumberConvention]:
    """Return the conventions that a mapping for new rows states, by the card's column names."""
    return {
        key.removesuffix(FORMAT_KEY_SUFFIX): msgspec.json.decode(text, type=NumberConvention)
        for key, text in mapping.items()
        if key.endswith(FORMAT_KEY_SUFFIX)
    }

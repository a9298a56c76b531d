"""Standardization by the pooled mean and variance, which fits unbounded features into fixed-point
secure sums (SPEC 11.3).

The array `moments` (3, d + 1) holds the count, mean and standard deviation of each column and of
the target. It is zero for those that need no scaling. It is sent with the statistics and defines
their normalization (`sufficient_statistics.units`). No sum of products of standardized columns
exceeds the number of rows, so the statistics fit 64 bits without clipping.
"""

from __future__ import annotations

from collections.abc import Sequence
from fractions import Fraction
from typing import Final

import numpy as np

from protocol.cards.tasks import Task
from protocol.secagg.masking import FixedPointVector
from protocol.tensors import Arrays

from ..encoded_dataset import Rows
from ..errors import DataError
from ..secagg.multi_step_algorithm import Algorithm, Step
from ..secagg.wide_range_sums import compute_power_sums, decode_wide, derive_moments, encode_wide
from .sufficient_statistics import (
    MOMENTS,
    Floats,
    list_standardized,
    nullable_columns,
    pack_triangle,
    target_unit,
    units,
    unpack_triangle,
)

MAX_MAGNITUDE: Final = 1e28
"""Largest value that can be standardized. The squares of 2^40 such values fit a wide integer."""


def compute_column_moments(task: Task, rows: Rows) -> Floats:
    """Compute the local count, mean and standard deviation of the d features and the target, with
    shape (3, d + 1).

    Columns with a declared value range are scaled by that range instead, and get zeros.
    """
    return _arrange(task, _compute_local_sums(task, rows))


def pool_column_moments(task: Task, rows: Rows) -> Algorithm[tuple[float, Floats]]:
    """Securely compute the total sample weight, and each unbounded column's count, mean and
    standard deviation, over all devices.
    """
    total = yield Step(encode_column_sums(task, rows))
    return decode_column_sums(task, total)


def encode_column_sums(task: Task, rows: Rows) -> FixedPointVector:
    """Encode the sample weight and each unbounded column's count, sum and sum of squares as wide
    integers.
    """
    return encode_wide([float(rows.weights.sum()), *_compute_local_sums(task, rows)])


def decode_column_sums(task: Task, total: FixedPointVector) -> tuple[float, Floats]:
    """Convert a sum of `encode_column_sums` vectors to the total sample weight and the moments of
    the columns.
    """
    weight, *power_sums = decode_wide(total)
    return float(weight), _arrange(task, power_sums)


def _compute_local_sums(task: Task, rows: Rows) -> list[Fraction]:
    sums: list[Fraction] = []
    names = [*(column.origin for column in task.columns), task.target.name]
    weights = rows.weights
    for k in list_standardized(task):
        values = rows.X[:, k] if k < len(task.columns) else rows.y
        sums += compute_power_sums(check_magnitude(names[k], values), weights)
    return sums


def check_magnitude(name: str, values: Floats) -> Floats:
    """Return a column's values, or raise DataError if one is too large to standardize."""
    if (np.abs(values) > MAX_MAGNITUDE).any():
        message = f"{name} has a value beyond {MAX_MAGNITUDE:g}, which is too large for secure aggregation."
        raise DataError(
            message, "correct the value, or ask for a task with a --range for this column"
        )
    return values


def _arrange(task: Task, power_sums: list[Fraction]) -> Floats:
    moments = np.zeros((3, len(task.columns) + 1))
    moments[:, list_standardized(task)] = derive_moments(power_sums)
    return moments


def _merge_moments(parts: Sequence[Floats]) -> Floats:
    """Combine the per-column counts, means and standard deviations of disjoint datasets into those
    of their union.
    """
    sums = [Fraction(0)] * parts[0].size
    for part in parts:
        for k, column in enumerate(part.T.tolist()):
            count, mean, deviation = map(Fraction, column)
            for power, value in enumerate((Fraction(1), mean, mean**2 + deviation**2)):
                sums[3 * k + power] += count * value
    return derive_moments(sums)


def convert_to_common_units(task: Task, parts: Sequence[Arrays]) -> list[Arrays]:
    """Rescale the sufficient statistics of separately standardized device groups to one
    standardization, so that they can be added.
    """
    if MOMENTS not in parts[0]:
        return list(parts)
    common = _merge_moments([part[MOMENTS] for part in parts])
    return [convert_units(task, part, common) for part in parts]


def convert_units(task: Task, statistics: Arrays, moments: Floats) -> Arrays:
    """Return sufficient statistics as if the columns had been standardized with `moments`."""
    scaling = {MOMENTS: moments}
    return {**statistics, **_convert(task, statistics, scaling), **scaling}


def _convert(task: Task, old: Arrays, new: Arrays) -> dict[str, Floats]:
    """Rescale the sufficient statistics `old` as if the features had been standardized with the
    means and deviations in `new`.

    Return the changed arrays.
    """
    if task.model == "bernoulli-nb" or not list_standardized(task):
        return {}  # These sums do not depend on the moments.
    d, nullable, width = len(task.columns), nullable_columns(task), old["sums"].shape[-1]
    (middle, half), (new_middle, new_half) = units(task, old), units(task, new)
    ratio, shift, presence = np.ones(width + 1), np.zeros(width + 1), np.full(width + 1, width)
    ratio[:d] = half / new_half
    shift[:d] = (middle - new_middle) / new_half
    presence[nullable] = d + np.arange(len(nullable))
    if width > d + len(nullable):
        (offset, unit), (new_offset, new_unit) = target_unit(task, old), target_unit(task, new)
        ratio[-2], shift[-2] = unit / new_unit, (offset - new_offset) / new_unit

    def transform(array: Floats) -> Floats:
        return np.asarray(array * ratio + array[..., presence] * shift)

    def transform_products(triangle: Floats, sums: Floats) -> Floats:
        products = np.block([[unpack_triangle(triangle), sums[:-1, None]], [sums[None]]])
        return pack_triangle(transform(transform(products).T)[:-1, :-1])

    first = np.concatenate(
        [old["sums"], np.asarray(old["counts" if old["sums"].ndim == 2 else "rows"])[..., None]],
        axis=-1,
    )
    converted = {"sums": transform(first)[..., :-1]}
    if "squares" in old:
        converted["squares"] = (
            old["squares"] * ratio[:d] ** 2
            + (2.0 * ratio * shift * first + shift**2 * first[..., presence])[..., :d]
        )
    if "second" in old and old["second"].ndim == 2:
        converted["second"] = np.array(
            list(map(transform_products, old["second"], first, strict=False))
        )
    elif "second" in old:
        converted["second"] = transform_products(old["second"], np.atleast_2d(first).sum(axis=0))
    return converted

"""The arithmetic from rows to sufficient statistics (SPEC 7.1, 7.3 and 11.3), from which cases and
vectors take their expected values.

It follows the text of the specification and shares no code with the daemon, so that each checks the
other. All rows must be valid.
"""

from __future__ import annotations

import hashlib
import math
from collections.abc import Mapping
from datetime import datetime, timedelta
from fractions import Fraction
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from protocol.cards.tasks import Column, Task
from protocol.tensors import Arrays, Manifest, TensorSpec

from .sample_tables import Table
from .verdicts import Failed

Floats = NDArray[np.float64]

ARRAYS: Final[Mapping[str, tuple[str, ...]]] = {
    "lda": ("counts", "sums by class", "second"),
    "ridge": ("sums", "second"),
    "gaussian-nb": ("counts", "sums by class", "squares by class"),
    "logistic": ("counts", "sums", "squares"),
    "min-max-scaling": ("sums", "minima", "maxima"),
    "imputation": ("sums",),
    "ridge-classifier": ("counts", "sums by class", "second"),
    "qda": ("counts", "sums by class", "second by class"),
    "multinomial-nb": ("counts", "sums by class"),
    "bernoulli-nb": ("counts", "sums by class"),
    "rff-ridge": ("sums", "second", "values"),
    "rff-ridge-classifier": ("counts", "sums by class", "second", "values"),
    "pca": ("sums", "second"),
    "truncated-svd": ("sums", "second"),
    "standard-scaling": ("sums", "squares"),
    "linear-sgd": ("sums", "squares", "target"),
    "poisson": ("sums", "squares", "target"),
    "svm": ("counts", "sums", "squares"),
    "mlp-classifier": ("counts", "sums", "squares"),
    "mlp-regressor": ("sums", "squares", "target"),
}
"""The arrays that follow `rows` and `starter` (SPEC 7.3.2)."""

RULES: Final = {"minima": "min", "maxima": "max"}

WEEKDAYS: Final = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday")


def encode_table(task: Task, table: Table) -> Floats:
    """Return the features and then the target or class index of each row, with shape (n, d + 1) and
    NaN for missing values.
    """
    encoded = []
    for row in table:
        features = [_encode_cell(column, row[column.origin]) for column in task.columns]
        target = row.get(task.target.name, 0.0)
        if task.is_classification:
            target = task.target.classes.index(target)
        encoded.append([*features, target])
    return np.array(encoded, dtype=np.float64)


def _encode_cell(column: Column, cell: Any) -> float:
    if column.texts is not None:
        is_listed = (cell or "") in column.texts
        return float(is_listed != bool(column.is_other))
    if cell is None:
        return math.nan
    if column.part is not None:
        return _encode_date_part(column.part, datetime.fromisoformat(cell))
    return float(cell)


def _encode_date_part(part: str, moment: datetime) -> float:
    if part in WEEKDAYS:
        return float(WEEKDAYS.index(part) == moment.weekday())
    days = (moment - datetime(2000, 1, 1)) / timedelta(days=1)
    if part == "years":
        return days / 365.25
    period, _, wave = part.rpartition("-")
    angle = math.tau * days / {"day": 1.0, "half-day": 0.5, "year": 365.25}[period]
    return math.sin(angle) if wave == "sin" else math.cos(angle)


def list_standardized(task: Task) -> list[int]:
    """Return the positions in an encoded row of the values that a task with an update policy
    standardizes.
    """
    positions = []
    for index, column in enumerate(task.columns):
        if column.low is None and (column.source is None or column.part == "years"):
            positions.append(index)
    if task.does == "estimates" and task.target.low is None:
        positions.append(len(task.columns))
    return positions


def compute_power_sums(task: Task, table: Table) -> list[Fraction]:
    """Return the number of rows, and then the exact count, sum and sum of squares of each
    standardized column (SPEC 11.3.1).
    """
    encoded = encode_table(task, table)
    sums = [Fraction(len(table))]
    for index in list_standardized(task):
        present = [Fraction(value) for value in encoded[:, index] if not math.isnan(value)]
        for power in range(3):
            sums.append(Fraction(sum(value**power for value in present)))
    return sums


def derive_moments(task: Task, power_sums: list[Fraction]) -> Floats:
    """Return the array `moments`, of shape (3, d + 1), that belongs to pooled power sums
    (SPEC 11.3.2).
    """
    moments = np.zeros((3, len(task.columns) + 1))
    for place, index in enumerate(list_standardized(task)):
        count, total, squares = power_sums[1 + 3 * place : 4 + 3 * place]
        if count == 0:
            continue
        mean = total / count
        variance = squares / count - mean**2
        deviation = math.sqrt(variance) if variance > 2.0**-150 else 0.0
        moments[:, index] = float(count), float(mean), deviation
    return moments


def compute_statistics(
    task: Task, table: Table, moments: Floats | None = None
) -> dict[str, Floats]:
    """Return one peer's `statistics` in manifest order, with `starter` at 0. `moments` standardizes
    a task of `ridge` or `lda`.
    """
    encoded = encode_table(task, table)
    statistics = {"rows": np.array(float(len(table))), "starter": np.array(0.0)}
    if moments is not None:
        statistics["moments"] = moments
        _, mean, deviation = moments
        encoded = (encoded - mean) / np.where(deviation > 0.0, deviation, 1.0)
    for index, column in enumerate(task.columns):
        if column.low is not None and column.high is not None:
            encoded[:, index] -= column.low / 2 + column.high / 2
            encoded[:, index] /= column.high / 2 - column.low / 2

    for description in ARRAYS[task.model]:
        name = description.removesuffix(" by class")
        if name == description:
            statistics[name] = _sum_rows(task, name, encoded)
        else:
            by_class = [
                encoded[encoded[:, -1] == index] for index in range(len(task.target.classes))
            ]
            statistics[name] = np.array([_sum_rows(task, name, rows) for rows in by_class])
    return statistics


def _sum_rows(task: Task, name: str, scaled: Floats) -> Floats:
    """Return one array of SPEC 7.3.3 or 7.3.7."""
    features = scaled[:, :-1]
    target = scaled[:, -1]
    z = _build_z(task, features, target)
    match name:
        case "counts":
            array: Any = np.bincount(target.astype(int), minlength=len(task.target.classes))
        case "sums":
            array = z.sum(axis=0)
        case "second":
            array = (z.T @ z)[np.triu_indices(z.shape[1])]
        case "squares":
            array = np.nansum(features**2, axis=0)
        case "values":
            array = features.sum(axis=0)
        case "target":
            array = [target.sum(), target @ target]
        case "minima":
            array = np.nanmin(features, axis=0)
        case _:
            array = np.nanmax(features, axis=0)
    return np.asarray(array, dtype=np.float64)


def _build_z(task: Task, features: Floats, target: Floats) -> Floats:
    nullable = [column.is_gappy for column in task.columns]
    z = np.column_stack([np.nan_to_num(features), ~np.isnan(features[:, nullable])])
    if task.model == "bernoulli-nb":
        z = np.where(z > 0.0, 1.0, 0.0)
    if task.model.startswith("rff-"):
        z = _compute_random_features(task, z)
    if task.model in ("ridge", "rff-ridge"):
        z = np.column_stack([z, target])
    return z


def _compute_random_features(task: Task, z: Floats) -> Floats:
    """Return the features of SPEC 7.3.10."""
    n_columns = z.shape[1]
    size = task.setting("size", 128)
    count = n_columns * size
    stream = hashlib.shake_256(
        b"chinwag features\0" + task.setting("seed", 0).to_bytes(8, "big")
    ).digest(8 * (2 * count + size))
    uniform = (np.frombuffer(stream, "<u8") >> 11) / 2.0**53
    radii, angles, phases = np.split(uniform, [count, 2 * count])
    normal = np.sqrt(-2.0 * np.log(1.0 - radii)) * np.cos(math.tau * angles)
    frequencies = math.sqrt(2.0 * task.setting("gamma", 1.0 / n_columns)) * normal.reshape(
        n_columns, size
    )
    return np.asarray(math.sqrt(2.0 / size) * np.cos(z @ frequencies + math.tau * phases))


def compute_result(task: Task, tables: list[Table]) -> dict[str, Floats]:
    """Return the result that peers with these tables agree on: the mean of their statistics."""
    pooled = [row for table in tables for row in table]
    moments = None
    if task.uses_ledger:
        moments = derive_moments(task, compute_power_sums(task, pooled))
    totals = compute_statistics(task, pooled, moments) | {"starter": np.array(1.0)}
    return {
        name: array if name == "moments" else array / len(tables) for name, array in totals.items()
    }


def build_manifest(statistics: Arrays) -> Manifest:
    return Manifest(
        tuple(
            TensorSpec(name, np.shape(array), RULES.get(name, "mean"))
            for name, array in statistics.items()
        )
    )


CANCELLATION_ERROR: Final = 1e-14
"""The share of a sum that may remain after it is subtracted again, about 50 rounding errors."""


def check_statistics(
    actual: Arrays,
    expected: Arrays,
    what: str,
    tolerance: float = 1e-9,
    peaks: Arrays | None = None,
) -> None:
    """Raise Failed, naming the first value that differs by more than rounding.

    `peaks` holds the largest magnitudes that each value has had. Their rounding errors remain if a
    later update cancels them.
    """
    for name, array in expected.items():
        residue = CANCELLATION_ERROR * peaks[name] if peaks else 0.0
        is_close = np.isclose(actual[name], array, rtol=tolerance, atol=tolerance + residue)
        if not is_close.all():
            index = tuple(np.argwhere(~is_close)[0].tolist())
            raise Failed(
                f"{what}: {name}{list(index) or ''} is {actual[name][index]:.12g}, not {array[index]:.12g}"
            )

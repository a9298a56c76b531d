"""Heuristic limits on what the Gram matrix and the partial scores reveal about single rows.

They assume that all parties follow the protocol, and give no formal guarantee. `storage.py` adds
the guard against differencing.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from hashlib import sha256
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from ..core.vertical.stored_state import SCORE_BITS
from ..learning.stats.sufficient_statistics import Floats
from ..text.user_messages import UserMessage
from .protocol_generators import StepError

MIN_SUPPORT: Final = 20
"""Minimum number of rows in which any feature differs from its most frequent value."""

MIN_ROWS: Final = 200
ROWS_PER_FEATURE: Final = 10
"""Minimum size of a training set. With as many features as rows, the Gram matrix would determine
every value.
"""

MIN_MATCHES: Final = MIN_ROWS * 5 // 4
"""Minimum number of shared identifiers, of which a fifth is held out."""

MAX_LEVERAGE: Final = 0.5
"""Leverage above which a row counts as isolated. At 1, a linear combination of the columns is the
row's indicator.
"""

MAX_REPLACED_FRACTION: Final = 0.05

SAMPLE_ROWS: Final = 2048
"""The support within this many rows is a cheap lower bound that settles most checks."""

SCORE_LEVELS: Final[int] = 2**SCORE_BITS
SCORE_DEVIATIONS: Final = 4.0
"""A partial score is rounded to 5 bits over this many standard deviations on either side of its
mean.
"""

MAX_DETERMINED_FRACTION: Final = 0.2
"""Fraction of rows for which a score may determine a column. The extreme scores of any useful model
determine a few.
"""

MAX_MEASURED_ROWS: Final = 20_000
"""Number of rows on which that fraction is measured. It leaves about 200 rows for a value that 1 %
of the rows have.
"""


def compute_min_support(other_width: int) -> int:
    """Return the minimum number of rows in which a feature must differ from its most frequent value
    to be used in joint training.

    With fewer, another party with `other_width` columns could identify those rows from the Gram
    matrix by linear programming.
    """
    return max(MIN_SUPPORT, 2 * other_width)


def describe_small_classes(class_rows: Mapping[str, int], minimum: int) -> str | None:
    """Return a sentence that names all classes with fewer than `minimum` training rows, or None."""
    small = [f"{label!r} has {count}" for label, count in class_rows.items() if count < minimum]
    if not small:
        return None
    return f"A class needs {minimum} training rows to hide them from the partners, but {', '.join(small)}."


def count_support(values: Floats) -> int:
    """Count the values that differ from the most frequent one."""
    return len(values) - int(np.unique(values.round(9), return_counts=True)[1].max())


def find_supported(matrix: Floats, minimum: int) -> list[int]:
    """Return the indices of the feature columns that differ from their most frequent value in at
    least `minimum` rows.

    Rarer features could identify individuals. A column is also dropped if its sum with or
    difference from a kept column is that rare.
    """

    def marks_small_group(first: Floats, second: Floats, sign: int) -> bool:
        if count_support(first[:SAMPLE_ROWS] + sign * second[:SAMPLE_ROWS]) >= minimum:
            return False
        return 0 < count_support(first + sign * second) < minimum

    kept: list[int] = []
    for index, column in enumerate(matrix.T):
        if count_support(column) >= minimum and not any(
            marks_small_group(column, matrix[:, k], sign) for k in kept for sign in (1, -1)
        ):
            kept.append(index)
    return kept


def compute_leverage(matrix: Floats) -> Floats:
    """Return each row's statistical leverage: the diagonal of the hat matrix for a regression on
    these columns with an intercept.
    """
    centred = matrix - matrix.mean(axis=0)
    centred /= np.maximum(np.linalg.norm(centred, axis=0), 1e-9)
    values, vectors = np.linalg.eigh(centred.T @ centred)
    whitened = centred @ (vectors[:, values > 1e-13] / np.sqrt(values[values > 1e-13]))
    return np.asarray(1 / len(matrix) + np.einsum("ij,ij->i", whitened, whitened))


def replace_isolated_rows(matrix: Floats) -> int:
    """Replace high-leverage rows, which a Gram matrix could expose, in place with copies of random
    other rows.

    Return the number replaced, or raise StepError if there are too many. Column means are not used
    as replacements, because their fractional parts would mark the row in otherwise integer counts.
    The private data seeds the choice, which makes it repeatable here and unpredictable elsewhere.
    """
    random = np.random.default_rng(list(sha256(matrix.tobytes()).digest()))
    is_replaced, replacements = np.zeros(len(matrix), bool), 0
    while count := int((is_isolated := compute_leverage(matrix) > MAX_LEVERAGE).sum()):
        is_replaced |= is_isolated
        replacements += count
        if replacements > MAX_REPLACED_FRACTION * len(matrix):
            raise StepError(
                "too-few-rows",
                "Too many rows stand out from all others.",
                "add rows, or exclude columns with --drop",
            )
        matrix[is_isolated] = matrix[random.choice(np.flatnonzero(~is_replaced), count)]
    return int(is_replaced.sum())


def check_row_count(rows: int, width: int) -> None:
    """Raise StepError if a training set is too small for its number of features."""
    if rows < (minimum := max(MIN_ROWS, ROWS_PER_FEATURE * width)):
        message = f"The shared rows leave {rows:,} for training, but at least {minimum:,} are needed to hide single rows."
        raise StepError(
            "too-few-rows",
            message,
            UserMessage(
                "add rows, or create a task with fewer columns (--drop) or without --splines",
                "add rows, or create a task with fewer columns or without splines",
            ),
        )


def fit_score_grid(scores: Floats) -> Floats:
    """Fit a uniform quantization grid to a party's linear model scores on the training rows.

    Return an array of shape (2, outputs) with the lowest level and the step size for each model
    output.
    """
    step = 2 * SCORE_DEVIATIONS * scores.std(axis=0) / SCORE_LEVELS
    return np.array([scores.mean(axis=0) - SCORE_LEVELS // 2 * step, step])


def quantize_scores(scores: Floats, grid: Floats) -> NDArray[np.uint8]:
    """Quantize model scores to the uint8 index of the nearest level on `grid`, which holds the
    lowest level and the step size.
    """
    levels = np.rint((scores - grid[0]) / np.where(grid[1] > 0, grid[1], np.inf))
    return np.asarray(np.clip(levels, 0, SCORE_LEVELS - 1), np.uint8)


def find_determined_columns(
    matrix: Floats, columns: Sequence[str], levels: NDArray[np.uint8]
) -> list[str]:
    """Return the columns whose values can often be read from a row's quantized score by a party
    that knows the weights.

    Parameters
    ----------
    matrix : ndarray of shape (n_rows, n_features)
        The encoded training rows.
    columns : sequence of str
        The table column of each feature.
    levels : ndarray of shape (n_rows, n_outputs)
        The quantized score of each row.
    """
    stride = 1 + len(matrix) // MAX_MEASURED_ROWS
    scores = _number_distinct_rows(levels[::stride])
    determined = []
    for column in dict.fromkeys(columns):
        features = [index for index, name in enumerate(columns) if name == column]
        values = _number_distinct_rows(matrix[::stride, features])
        if measure_determination(values, scores) > MAX_DETERMINED_FRACTION:
            determined.append(column)
    return determined


def measure_determination(values: NDArray[np.intp], scores: NDArray[np.intp]) -> float:
    """Return the fraction of rows whose score occurs only with their own value, beyond what chance
    would give.

    Both arguments hold one non-negative code per row. Rows with the most frequent value are not
    counted, because guessing that value needs no score. The correction for chance keeps a score
    that only a few rows share from counting as a disclosure.
    """
    value_counts = np.bincount(values)
    is_counted = values != value_counts.argmax()
    if not is_counted.any():
        return 0.0
    pairs = _number_distinct_rows(np.column_stack([values, scores]))
    rows_with_score = np.bincount(scores)[scores]
    is_determined = np.bincount(pairs)[pairs] == rows_with_score
    chance = (value_counts[values] / len(values)) ** (rows_with_score - 1)
    return float((is_determined - chance)[is_counted].mean())


def _number_distinct_rows(matrix: NDArray[Any]) -> NDArray[np.intp]:
    """Return one code per row, such that equal rows have equal codes."""
    return np.unique(matrix, axis=0, return_inverse=True)[1].reshape(-1)

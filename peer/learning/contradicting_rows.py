"""The detection of later rows that contradict the earlier ones of a table.

Columns that change places, a stuck sensor and exchanged labels have one symptom: a linear model of
the earlier rows stops predicting the target, and does not recover. The change may be real, so the
owner is only told. In a log, the errors also drift with the seasons, so there the change must be
abrupt and stay. `benchmarks/data_warnings` measures the false alarms. The cost does not
grow with the table, because a sample of the rows is used.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from protocol.cards.multi_model_tasks import list_target_tasks
from protocol.cards.tasks import Task

from ..text.user_messages import UserMessage
from .encoded_dataset import Rows
from .stats.sufficient_statistics import Floats, one_hot
from .suspect_cells import CONTRADICTING_ROWS

MIN_EARLIER_ROWS: Final = 80
MIN_ROWS_PER_FEATURE: Final = 5
MIN_LATER_ROWS: Final = 20

MAX_FEATURES: Final = 64
"""Number of features above which a table is not tested, because the cost grows with its square."""

SAMPLE_ROWS: Final = 400
"""Number of rows that are sampled from each end of a table, and at equal distances between them."""

N_STARTS: Final = 8
"""Number of beginnings of the table to which a model is fitted."""

MAX_EARLIER_LOSS: Final = 0.5
"""Largest share of the target's variance that the earlier rows' own model may leave unexplained."""

MIN_ERROR_RATIO: Final = 3.0
MIN_RELATIVE_ERROR: Final = 0.4
"""A number is mispredicted if its error exceeds both this multiple of the model's usual error, and
this share of the target's deviation.
"""

MIN_MISPREDICTED_SHARE: Final = 0.3
MIN_SHARE_RATIO: Final = 4.0
"""Smallest share of mispredicted later rows, and its smallest ratio to that of the earlier rows."""

MIN_CLASS_RATIO: Final = 2.0
MIN_CLASS_EXCESS: Final = 6.0
"""Smallest ratio of the mispredicted later rows to the number that their classes explain, and
smallest difference. A handful of errors can double by chance.
"""

MAX_NOTES: Final = 3
"""Number of changes that are named, so that one that is real does not hide a later fault."""

HISTORY_ROWS: Final = 2000
"""Number of consecutive rows before a change that show how the errors usually move."""

MIN_AUTOCORRELATION: Final = 0.15
"""Correlation of consecutive errors from which they are taken to drift."""

MIN_LASTING_SHARE: Final = 0.7
"""Share of the later rows that a fault spoils in a log. The days and seasons come back."""

MIN_JUMP: Final = 2.0
MIN_SHIFT: Final = 5.0
"""A change is abrupt if two consecutive errors differ by `MIN_JUMP` times the 99th percentile of
the earlier differences, and the next errors are typically `MIN_SHIFT` times the usual one. The jump
must also account for half of those errors.
"""


@dataclass(frozen=True, slots=True, eq=False)
class _EarlierModel:
    """A ridge regression of the target, or of its class indicators, on the earlier rows.

    `loss` is its mean squared error on them, and `variance` that of always predicting `offset`.
    """

    means: Floats
    coef: Floats
    offset: Floats
    loss: float
    variance: float

    @classmethod
    def fit(cls, X: Floats, Y: Floats) -> _EarlierModel:
        means = X.mean(axis=0)
        offset = Y.mean(axis=0)
        centred = X - means
        gram = centred.T @ centred
        # A constant column gets no weight.
        variances = gram.diagonal() / len(X)
        is_varying = (np.ptp(X, axis=0) > 0.0) & (variances > 0.0)
        gram[np.diag_indices_from(gram)] += np.where(is_varying, variances, 1.0)
        coef = np.linalg.solve(gram, centred.T @ (Y - offset))
        loss = np.mean(np.square(Y - offset - centred @ coef))
        return cls(means, coef, offset, float(loss), float(np.mean(np.square(Y - offset))))

    def predict(self, X: Floats) -> Floats:
        result: Floats = self.offset + (X - self.means) @ self.coef
        return result

    def mark_mispredicted(self, X: Floats, Y: Floats) -> NDArray[np.bool_]:
        predicted = self.predict(X)
        if Y.shape[1] > 1:
            classes = Y.argmax(axis=1)
            # A class that the earlier rows lack is new, and contradicts nothing.
            is_known = self.offset[classes] > 0.0
            is_wrong = predicted.argmax(axis=1) != classes
            return np.asarray(is_wrong & is_known)
        deviations = np.maximum(np.abs(Y - self.offset), np.sqrt(self.variance))
        tolerances = np.maximum(MIN_RELATIVE_ERROR * deviations, MIN_ERROR_RATIO * self.loss**0.5)
        return np.asarray(np.abs(Y - predicted) > tolerances).ravel()


def note_contradiction(task: Task, rows: Rows, describe_row: Callable[[int], str]) -> Rows:
    """Return the rows, with a note for each line from which they contradict the earlier ones."""
    features = [k for k, column in enumerate(task.columns) if not column.is_category]
    if not task.has_target or not 0 < len(features) <= MAX_FEATURES:
        return rows
    labels = [rows.y] if rows.targets is None else rows.targets.T
    notes: list[str] = []
    for each, y in zip(list_target_tasks(task), labels, strict=True):
        row = 0
        while len(notes) < MAX_NOTES:
            start = find_contradiction(rows.X[row:], features, y[row:], len(each.target.classes))
            if start is None:
                break
            row += max(start, 1)
            name = each.target.name
            text = (
                f"From about {describe_row(row)} on, the rows contradict the earlier ones, which no longer predict {name}. "
                "Check whether columns have changed places, a sensor is stuck or labels are exchanged. The rows are used as they are."
            )
            notes.append(UserMessage(text, cause=CONTRADICTING_ROWS, column=name, row=row))
    return replace(rows, notes=(*rows.notes, *notes))


def find_contradiction(
    X: Floats, features: list[int], y: NDArray[Any], n_classes: int
) -> int | None:
    """Return the first of the rows that the earlier ones do not predict, or None.

    Parameters
    ----------
    X : ndarray of shape (n_rows, n_columns)
        The rows in the order of their file, with NaN for missing values.
    features : list of int
        The columns of `X` from which to predict.
    y : ndarray of shape (n_rows,)
        Numbers or class indices, with NaN for missing ones.
    n_classes : int
        The number of classes, or 0 for a numeric target.
    """
    oldest = np.arange(min(SAMPLE_ROWS, len(y)))
    spread = np.arange(0, len(y), len(y) // SAMPLE_ROWS + 1)
    sample = np.unique(np.concatenate([oldest, spread, len(y) - 1 - oldest]))
    rows, X_sample, Y_sample = _select(X, features, y, n_classes, sample)
    first = max(MIN_EARLIER_ROWS, MIN_ROWS_PER_FEATURE * len(features))
    last = len(rows) - MIN_LATER_ROWS
    if last < first:
        return None
    # Exchanging two of many labels concerns only a small share of the rows.
    min_share = min(MIN_MISPREDICTED_SHARE, 1.0 / max(n_classes, 1))
    sizes = np.unique(np.linspace(first, last, N_STARTS + 1, dtype=int)).tolist()
    for size, next_size in zip(sizes, [*sizes[1:], last], strict=True):
        model = _EarlierModel.fit(X_sample[:size], Y_sample[:size])
        is_wrong = model.mark_mispredicted(X_sample, Y_sample)
        start = _find_start(is_wrong, min_share)
        # A later beginning gives a better model, so each one judges only the rows up to the next.
        is_useful = model.loss < MAX_EARLIER_LOSS * model.variance
        if n_classes > 0:
            is_useful = not _is_explained_by_mix(is_wrong, Y_sample, size, start)
        if is_useful and size <= start <= next_size and _is_lasting(is_wrong, start, min_share):
            # Exchanging two of many labels spoils only their rows.
            later_share = is_wrong[start:].mean() * max(n_classes / 2, 1.0)
            nearby = np.arange(rows[start - MIN_LATER_ROWS], rows[start + MIN_LATER_ROWS - 1] + 1)
            nearby, X_nearby, Y_nearby = _select(X, features, y, n_classes, nearby)
            is_wrong = model.mark_mispredicted(X_nearby, Y_nearby)
            row = int(nearby[_find_start(is_wrong, min_share)])
            window = np.arange(max(row - HISTORY_ROWS, 0), min(row + SAMPLE_ROWS, len(y)))
            window, X_window, Y_window = _select(X, features, y, n_classes, window)
            if not _is_drift(X_window, Y_window, int(np.searchsorted(window, row)), later_share):
                return row
    return None


def _is_drift(X: Floats, Y: Floats, start: int, later_share: float) -> bool:
    """Return True if the errors of consecutive rows drift, and the change at `start` is gradual or
    passes. `later_share` is the share of all later rows that are mispredicted.
    """
    if start < 2 * MIN_LATER_ROWS or start == len(Y):
        return False
    model = _EarlierModel.fit(X[:start], Y[:start])
    errors = Y - model.predict(X)
    if np.mean(errors[1:start] * errors[: start - 1]) <= MIN_AUTOCORRELATION * model.loss:
        return False
    # A stuck sensor keeps its last value, so it causes no jump. Many sensors rest at 0.
    values = np.hstack([X, Y])
    moves = np.diff(values, axis=0) != 0.0
    is_stuck = (moves[:start].mean(axis=0) > 0.5) & ~moves[start:].any(axis=0)
    if (is_stuck & (values[-1] != 0.0)).any():
        return False
    if later_share < MIN_LASTING_SHARE:
        return True
    if Y.shape[1] > 1:
        return False  # Every change of the class is a jump.
    steps = np.abs(np.diff(errors.ravel()))
    usual_step = np.quantile(steps[: start - MIN_LATER_ROWS], 0.99)
    jump = steps[start - MIN_LATER_ROWS : start + MIN_LATER_ROWS].max()
    shift = np.median(np.abs(errors[start : start + MIN_LATER_ROWS]))
    is_abrupt = jump > MIN_JUMP * usual_step and jump > shift / 2
    return not (is_abrupt and shift > MIN_SHIFT * model.loss**0.5)


def _select(
    X: Floats, features: list[int], y: NDArray[Any], n_classes: int, rows: NDArray[np.intp]
) -> tuple[NDArray[np.intp], Floats, Floats]:
    """Return those of `rows` that can be judged, with their imputed features and targets.

    A row contradicts nothing if it lacks its label, or a feature that all of the first rows have.
    """
    required = np.compress(~np.isnan(X[:MIN_EARLIER_ROWS, features]).any(axis=0), features)
    is_incomplete = np.isnan(X[np.ix_(rows, required)]).any(axis=1)
    rows = rows[~is_incomplete & ~np.isnan(y[rows])]
    selected = X[np.ix_(rows, features)]
    is_missing = np.isnan(selected)
    means = np.nansum(selected, axis=0) / np.maximum(np.count_nonzero(~is_missing, axis=0), 1)
    targets = one_hot(y[rows].astype(np.intp), n_classes) if n_classes else y[rows, None]
    return rows, np.where(is_missing, means, selected), targets


def _find_start(is_wrong: NDArray[np.bool_], min_share: float) -> int:
    """Return the row from which the mispredicted ones most exceed their tolerated share (CUSUM)."""
    excess = np.cumsum(is_wrong[::-1] - min_share / 2)[::-1]
    return int(excess.argmax())


def _is_lasting(is_wrong: NDArray[np.bool_], start: int, min_share: float) -> bool:
    """Return True if a model fails from `start` on, in each half of the later rows."""
    earlier_share = (np.count_nonzero(is_wrong[:start]) + 1) / start
    later_share = min(half.mean() for half in np.array_split(is_wrong[start:], 2))
    return bool(later_share >= max(min_share, MIN_SHARE_RATIO * earlier_share))


def _is_explained_by_mix(is_wrong: NDArray[np.bool_], Y: Floats, size: int, start: int) -> bool:
    """Return True if the rows from `start` on fail because they hold more of the classes that were
    rare or hard among the `size` rows of the model.
    """
    counts = Y[:size].sum(axis=0)
    # The error rate of a class with few rows is uncertain, so it gets one further error.
    rates = (is_wrong[:size] @ Y[:size] + (counts > 0)) / (counts + 1)
    expected = Y[start:].sum(axis=0) @ rates
    limit = max(MIN_CLASS_RATIO * expected, expected + MIN_CLASS_EXCESS)
    return bool(np.count_nonzero(is_wrong[start:]) < limit)

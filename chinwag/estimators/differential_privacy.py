"""Differentially private training for the scikit-learn estimators, controlled by their `epsilon`
and `ranges` parameters.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import replace
from numbers import Real
from typing import Any, TypedDict

import numpy as np

from peer.learning.differential_privacy.adaptive_clipping import describe_clipped_tail
from peer.learning.differential_privacy.training import train_privately_alone
from peer.learning.encoded_dataset import Rows
from peer.learning.secagg.multi_step_algorithm import StepFailed
from peer.learning.stats.sufficient_statistics import get_clipping_bounds
from peer.privacy.accounting import MAX_EPSILON, MIN_EPSILON
from peer.tabular.encoding.clipping import describe_heavy_clipping
from protocol.cards.task_drafts import draft_private_task
from protocol.cards.tasks import PRIVATE_MODELS, Task
from protocol.wire import WireError

from ..caller_warnings import warn_caller
from .backend_interface import TrainingResult


def check_epsilon(estimator: Any) -> None:
    """Raise ValueError if the estimator's `epsilon` or `ranges` is invalid. `check_parameters`
    compares them with the other parameters.
    """
    if (epsilon := estimator.epsilon) is None:
        if estimator.ranges is not None:
            raise ValueError("ranges applies only together with epsilon")
        return
    if not (isinstance(epsilon, Real) and MIN_EPSILON <= float(epsilon) <= MAX_EPSILON):
        raise ValueError(
            f"epsilon is a number from {MIN_EPSILON:g} to {MAX_EPSILON:g}, not {epsilon!r}"
        )
    if estimator._has_custom_estimator():
        raise ValueError(
            f"{estimator._name()} has no differentially private variant; choose one of {', '.join(PRIVATE_MODELS)}"
        )


def add_epsilon(task: Task, epsilon: float, ranges: Any) -> Task:
    """Return a copy of a task definition that trains with differential privacy at the given
    `epsilon`.

    Column ranges and missing-value flags derived from the data are discarded, because they would
    leak it. `ranges` supplies public bounds: None, one (low, high) for all numeric features, or
    such pairs by column name. Raises ValueError if it is invalid.
    """
    numeric = [column.name for column in task.columns if column.source is None]
    if not isinstance(ranges, Mapping):
        ranges = {} if ranges is None else dict.fromkeys(numeric, ranges)
    known = numeric + [task.target.name] * (task.does == "estimates")
    if unknown := [name for name in ranges if name not in known]:
        raise ValueError(
            f"ranges names {unknown[0]!r}, but the numeric columns are {', '.join(known)}"
        )
    try:
        columns = tuple(
            replace(c, is_gappy=c.texts is None, **_parse_range(ranges.get(c.name)))
            for c in task.columns
        )
        target = replace(task.target, **_parse_range(ranges.get(task.target.name)))
        return replace(draft_private_task(task, float(epsilon)), columns=columns, target=target)
    except WireError as error:
        raise ValueError(str(error)) from None


class _Range(TypedDict):
    low: float | None
    high: float | None


def _parse_range(pair: Any) -> _Range:
    try:
        low, high = (None, None) if pair is None else map(float, pair)
    except TypeError, ValueError:
        raise ValueError(f"a range is a pair of numbers (low, high), not {pair!r}") from None
    return {"low": low, "high": high}


def clip_to_ranges(task: Task, rows: Rows) -> Rows:
    """Clip the features and a numeric target to the task's declared ranges, as a device does when
    it reads its file.

    Warn about each column in which many values are clipped, and about a long tail of the target.
    """
    bounds, target = get_clipping_bounds(task), task.target
    X = rows.X if bounds is None else np.clip(rows.X, *bounds)
    y = rows.y if target.low is None else np.clip(rows.y, target.low, target.high)
    columns = [
        (column.name, rows.X[:, k], column.low, column.high)
        for k, column in enumerate(task.columns)
    ]
    for name, values, low, high in [*columns, (target.name, rows.y, target.low, target.high)]:
        if message := describe_heavy_clipping(name, values, low, high):
            warn_caller(f"{message} Give `ranges` in the units of the data.", UserWarning)
    for message in describe_clipped_tail(task, y):
        warn_caller(message, UserWarning)
    return replace(rows, X=X, y=y)


def fit_with_noise(task: Task, rows: Rows) -> TrainingResult:
    """Train a differentially private model on local rows only. Raises ValueError if there are too
    few rows.
    """
    try:
        parts = train_privately_alone(task, clip_to_ranges(task, rows), os.urandom)
    except StepFailed as error:
        raise ValueError(str(error)) from None
    return TrainingResult(parts["statistics"], parts.get("weights"))

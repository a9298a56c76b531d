"""A forecast of the noise in a differentially private task. It reads no rows and spends no
budget.
"""

from __future__ import annotations

import math
from typing import Final

import numpy as np

from protocol.cards.tasks import Task

from ...privacy.accounting import epsilon_to_rho
from .feature_scaling import BIN_THRESHOLD, MEANS_FRACTION, list_declared_ranges
from .noisy_sums import Allowance
from .training import RANGES_FRACTION, SCALES_FRACTION

FULLEST_BIN_SHARE: Final = 1 / 3
"""The assumed share of a column's values in its fullest bin. Each bin spans a factor of two."""


def describe_expected_error(task: Task, rows_per_device: int) -> list[str]:
    """Return messages that tell the user how much differential privacy noise to expect in a task,
    assuming `rows_per_device` rows each.
    """
    allowance = _assume_allowance(task)
    advice = []
    if needed := _count_needed_rows(task):
        advice.append(
            f"Undeclared ranges cost {RANGES_FRACTION:.0%} of the budget. Training will probably fail unless all devices together "
            f"have about {needed:,} or more values in each such column."
        )
        allowance = allowance.take(1 - RANGES_FRACTION)
    if task.does == "estimates":
        advice.append(
            f"The most extreme values of {task.target.name} are clipped. If it has a long tail, as costs do, the predictions "
            "will be too low, unless the rows are many or epsilon is large."
        )
    # This mirrors `estimate_scales`, which maps each range to an interval of length 2.
    error = (
        allowance.take(SCALES_FRACTION * MEANS_FRACTION).deviation
        * math.sqrt(1.25 * len(list_declared_ranges(task)))
        / 2
    )
    percent = min(100 * error / max(allowance.devices * rows_per_device, 1), 50.0)
    assumption = f"With {allowance.devices} devices of {rows_per_device:,} rows"
    return [
        f"{assumption}, noise shifts a column's mean by roughly {percent:.2g}% of its range.",
        *advice,
    ]


def describe_row_shortage(task: Task, rows_per_device: int) -> str | None:
    """Return the reason why a task would spend budget and then fail if every device had
    `rows_per_device` rows, or None if it can work.
    """
    devices = _assume_allowance(task).devices
    needed = _count_needed_rows(task)
    if devices * rows_per_device >= needed:
        return None
    return (
        f"With {devices} devices of {rows_per_device:,} rows, training would probably spend budget and then fail, because "
        f"estimating the ranges needs about {needed:,} rows. Declare the range of every numeric column, or raise epsilon."
    )


def _assume_allowance(task: Task) -> Allowance:
    """Return the task's whole budget among the devices that it waits for."""
    assert task.epsilon is not None
    devices = max(len(task.expected or ()), task.thresholds.min_peers, task.quorum)
    return Allowance(epsilon_to_rho(task.epsilon), devices, task.colluders)


def _count_needed_rows(task: Task) -> int:
    """Return the number of rows from which undeclared ranges can be estimated, or 0 without any."""
    undeclared = np.isnan(list_declared_ranges(task)).any(axis=1).sum()
    deviation = _assume_allowance(task).take(RANGES_FRACTION).deviation
    return math.ceil(BIN_THRESHOLD * deviation * math.sqrt(undeclared) / FULLEST_BIN_SHARE)

"""A forecast of the noise in a differentially private task. It reads no rows and spends no
budget.
"""

from __future__ import annotations

import math

import numpy as np

from protocol.cards.tasks import Task

from ...privacy.accounting import epsilon_to_rho
from .feature_scaling import BIN_THRESHOLD, MEANS_FRACTION, list_declared_ranges
from .noisy_sums import Allowance
from .training import RANGES_FRACTION, SCALES_FRACTION


def describe_expected_error(task: Task, rows_per_device: int) -> list[str]:
    """Return messages that tell the user how much differential privacy noise to expect in a task,
    assuming `rows_per_device` rows each.
    """
    assert task.epsilon is not None
    devices = max(len(task.expected or ()), task.thresholds.min_peers, task.quorum)
    ranges = list_declared_ranges(task)
    allowance, advice = Allowance(epsilon_to_rho(task.epsilon), devices, task.colluders), []
    if undeclared := int(np.isnan(ranges).any(axis=1).sum()):
        needed = BIN_THRESHOLD * allowance.take(RANGES_FRACTION).deviation * math.sqrt(undeclared)
        advice = [
            f"Undeclared ranges cost {RANGES_FRACTION:.0%} of the budget. Training fails unless each such column has about "
            f"{math.ceil(needed):,} or more values of similar magnitude on all devices together."
        ]
        allowance = allowance.take(1 - RANGES_FRACTION)
    # This mirrors `estimate_scales`, which maps each range to an interval of length 2.
    error = (
        allowance.take(SCALES_FRACTION * MEANS_FRACTION).deviation
        * math.sqrt(1.25 * len(ranges))
        / 2
    )
    percent = min(100 * error / max(devices * rows_per_device, 1), 50.0)
    assumption = f"With {devices} devices of {rows_per_device:,} rows"
    return [
        f"{assumption}, noise shifts a column's mean by roughly {percent:.2g}% of its range.",
        *advice,
    ]

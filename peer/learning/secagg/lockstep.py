"""Several multi-step algorithms that share their secure sums, so that they take no more round trips
than the longest.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from typing import Any

from .multi_step_algorithm import Algorithm, sum_arrays, sum_within_group, tolerate_dropouts


def gather[R](algorithms: Sequence[Algorithm[R]]) -> Algorithm[list[R]]:
    """Run several secure aggregation algorithms in lockstep, batching their sums into shared
    rounds, and return their results.
    """
    results: dict[int, R] = {}
    totals: dict[int, Any] = dict.fromkeys(range(len(algorithms)))
    while True:
        steps = {}
        for index, total in totals.items():
            try:
                steps[index] = algorithms[index].send(total)
            except StopIteration as stop:
                results[index] = stop.value
        if not steps:
            return [results[index] for index in range(len(algorithms))]
        point = hashlib.sha256(b"".join(step.point for step in steps.values())).digest()
        shared_sum = sum_arrays(
            [step.values for step in steps.values()], point, steps[min(steps)].progress
        )
        if all(step.tolerates_dropouts for step in steps.values()):
            shared_sum = tolerate_dropouts(shared_sum)
        if any(step.is_within_group for step in steps.values()):
            assert len(steps) == 1, "a sum within a group cannot be shared"
            shared_sum = sum_within_group(shared_sum)
        sums = yield from shared_sum
        totals = dict(zip(steps, sums, strict=True))

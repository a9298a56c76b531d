"""The interface of algorithms that take several secure sums.

An algorithm is a generator that runs in the trainer, beside the local rows. It yields its local
integer vector for each step, receives the cohort's total and finally returns its result:

    def mean(x):
        count, total = yield Step(np.array([len(x), x.sum()]))
        return total / count

Algorithms compose with `yield from`. The core only moves vectors, so a new algorithm does not
change it. No coordinator distributes the next step: whatever decides the length or meaning of a
vector must follow from earlier totals, bit-identically on every machine.
"""

from __future__ import annotations

from collections.abc import Generator, Mapping, Sequence
from dataclasses import field, replace
from itertools import accumulate
from typing import Any, Final

import numpy as np
from numpy.typing import ArrayLike, NDArray

from protocol.light_dataclasses import dataclass
from protocol.secagg.masking import NO_POINT, FixedPointVector

MAX_RUNS: Final = 16
"""Default number of unfinished algorithms that a trainer keeps. It is not told about aborted
sessions, so the oldest are dropped.
"""


class StepFailed(Exception):
    """A multi-step secure aggregation algorithm cannot continue. The message is reported as the
    reason for aborting.
    """


class Interrupted(StepFailed):
    """No further total will arrive. An algorithm can catch this at a `yield` and return the model
    that it has so far.
    """


@dataclass(frozen=True, slots=True, eq=False)
class Step:
    """One device's input to one secure sum.

    Attributes
    ----------
    values
        An int64 vector that has the same length on all members. Sums wrap modulo 2^64.
    point
        The digest of the state from which the vector was computed. The sum fails unless all members
        agree on it.
    part
        The name of the sum on the wire and in the audit log.
    progress
        Counters for the owner's status display. They stay on the device.
    rho
        The step's cost in zero-concentrated differential privacy, or None for an exact sum.
    keep
        Arrays for the core to retain before it sends the vector. They stay on the device.
    is_replayable
        False for a sum that is no part of the algorithm, so that a resumed run does not replay its
        total.
    tolerates_dropouts
        True if the algorithm can use a total that covers fewer devices than earlier ones. Otherwise
        a run that has lost a group starts the algorithm again.
    is_within_group
        True if a run over groups returns the total of this device's group only. Other groups may
        take other such steps meanwhile.
    """

    values: FixedPointVector
    point: bytes = NO_POINT
    part: str = "statistics"
    progress: Mapping[str, int] = field(default_factory=dict)
    rho: float | None = None
    keep: Mapping[str, NDArray[Any]] = field(default_factory=dict)
    is_replayable: bool = True
    tolerates_dropouts: bool = False
    is_within_group: bool = False


type Algorithm[R] = Generator[Step, FixedPointVector, R]


def sum_arrays(
    arrays: Sequence[FixedPointVector],
    point: bytes = NO_POINT,
    progress: Mapping[str, int] | None = None,
) -> Algorithm[list[FixedPointVector]]:
    """Sum several integer arrays over all devices in a single secure aggregation step, and return
    totals of the same shapes.
    """
    total = yield Step(
        np.concatenate([array.ravel() for array in arrays], dtype=np.int64),
        point,
        progress=progress or {},
    )
    ends = accumulate(array.size for array in arrays)
    return [
        total[end - array.size : end].reshape(array.shape)
        for array, end in zip(arrays, ends, strict=True)
    ]


def tolerate_dropouts[R](algorithm: Algorithm[R]) -> Algorithm[R]:
    """Run an algorithm whose every step can use a total over fewer devices than the step before."""
    return _mark_steps(algorithm, tolerates_dropouts=True)


def sum_within_group[R](algorithm: Algorithm[R]) -> Algorithm[R]:
    """Run an algorithm among the members of this device's group only. Its result can differ between
    groups.
    """
    return _mark_steps(algorithm, is_within_group=True)


def _mark_steps[R](algorithm: Algorithm[R], **fields: Any) -> Algorithm[R]:
    try:
        step = next(algorithm)
        while True:
            try:
                total = yield replace(step, **fields)
            except Interrupted as error:
                step = algorithm.throw(error)
            else:
                step = algorithm.send(total)
    except StopIteration as stop:
        result: R = stop.value
        return result


def run_locally[R](algorithms: Sequence[Algorithm[R]]) -> list[R]:
    """Simulate a multi-step secure aggregation in one process, without masks or noise, and return
    each device's result.

    `algorithms` holds one generator per device. Raises StepFailed if they request different sums.
    """
    total: FixedPointVector | None = None
    while True:
        steps, results = [], []
        for algorithm in algorithms:
            try:
                steps.append(next(algorithm) if total is None else algorithm.send(total.copy()))
            except StopIteration as stop:
                results.append(stop.value)
        if not steps:
            return results
        if results or len({(step.part, step.point, len(step.values)) for step in steps}) > 1:
            raise StepFailed("the members disagree about the next step")
        total = np.sum([step.values for step in steps], axis=0, dtype=np.int64)


class AlgorithmRuns[R]:
    """Keeps the state of each running multi-step secure aggregation algorithm while it waits for
    the next sum from the network.
    """

    def __init__(self, max_runs: int = MAX_RUNS) -> None:
        self._max_runs = max_runs
        self._runs: dict[bytes, Algorithm[R]] = {}

    def start(self, session: bytes, algorithm: Algorithm[R]) -> Step | R:
        """Run a new algorithm up to its first sum. Return its input to that, or else its result.
        Raises StepFailed.
        """
        return self._advance(session, algorithm, None)

    def resume(self, session: bytes, total: ArrayLike) -> Step | R:
        """Pass an algorithm the total of its latest sum. Return its next input, or else its result.
        Raises StepFailed.
        """
        algorithm = self._runs.pop(session, None)
        if algorithm is None:
            raise StepFailed("the trainer restarted")
        return self._advance(session, algorithm, np.asarray(total, dtype=np.int64))

    def _advance(
        self, session: bytes, algorithm: Algorithm[R], total: FixedPointVector | None
    ) -> Step | R:
        try:
            step = next(algorithm) if total is None else algorithm.send(total)
        except StopIteration as stop:
            result: R = stop.value
            return result
        self._runs[session] = algorithm
        if len(self._runs) > self._max_runs:
            del self._runs[next(iter(self._runs))]
        return step

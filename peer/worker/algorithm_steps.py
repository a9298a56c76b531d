"""The trainer's side of the jobs that advance a multi-step algorithm. The core's side is
`peer/core/secagg/trainer_jobs.py`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from numpy.typing import NDArray

from protocol.tensors import Arrays

from ..core.jobs import AlgorithmFailed, AlgorithmJob, JobDone, NextStep
from ..learning.secagg.multi_step_algorithm import Algorithm, AlgorithmRuns, Step, StepFailed
from .requests import JobOutput


def advance_algorithm(
    runs: AlgorithmRuns[JobOutput],
    job: AlgorithmJob[Any],
    arrays: Arrays,
    start: Callable[[], Algorithm[JobOutput]],
) -> JobOutput:
    """Return this device's input to the next secure sum, or the algorithm's result or failure.

    `start` creates the algorithm at the first step.
    """
    try:
        if job.step == 0:
            step = runs.start(job.session, start())
        else:
            step = runs.resume(job.session, arrays["total"])
    except StepFailed as error:
        return {}, AlgorithmFailed(str(error))
    if not isinstance(step, Step):
        return step
    result = NextStep(
        point=step.point,
        part=step.part,
        progress=dict(step.progress),
        rho=step.rho,
        is_replayable=step.is_replayable,
        tolerates_dropouts=step.tolerates_dropouts,
        is_within_group=step.is_within_group,
    )
    # The pipe keeps the dtype of integer arrays.
    outputs: dict[str, NDArray[Any]] = {"values": step.values, **step.keep}
    return outputs, result


def return_arrays(algorithm: Algorithm[Arrays]) -> Algorithm[JobOutput]:
    """Run an algorithm whose whole result is its arrays."""
    arrays = yield from algorithm
    return arrays, JobDone()

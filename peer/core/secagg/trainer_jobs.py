"""The trainer jobs that advance one multi-step algorithm
(`peer/learning/secagg/multi_step_algorithm.py`).
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import msgspec
import numpy as np
from numpy.typing import NDArray

from protocol.light_dataclasses import dataclass
from protocol.secagg.masking import FixedPointVector
from protocol.tensors import Arrays

from ...learning.secagg.multi_step_algorithm import Step
from ..events import TaskId, Train, Trained
from ..jobs import AlgorithmFailed, AlgorithmJob, JobResult, NextStep


@dataclass(frozen=True, slots=True)
class Finished:
    """The final result of a multi-step secure aggregation algorithm."""

    arrays: Arrays
    result: JobResult


@dataclass(frozen=True, slots=True)
class Failed:
    """The failure of a multi-step secure aggregation algorithm, after which its session must be
    aborted.
    """

    reason: str


class StepJobs:
    """Creates the worker jobs that compute each input of a multi-step secure aggregation. `owner`
    is the id of the task or study, and `job` the first job.
    """

    def __init__(self, owner: bytes, job: AlgorithmJob[JobResult]) -> None:
        self._owner = TaskId(owner)
        self._job = job
        self.completed = 0
        """Number of totals passed to the algorithm so far."""

    def start(self, arrays: Mapping[str, NDArray[Any]] | None = None) -> Train:
        """Return the worker job that starts a multi-step algorithm and computes this device's input
        to its first secure sum.
        """
        return self._make_job(arrays or {})

    def resume(self, total: FixedPointVector) -> Train:
        """Return the worker job that consumes the latest secure sum and computes the next input or
        the final result.
        """
        self.completed += 1
        return self._make_job({"total": total})

    def read(self, event: Trained) -> Step | Finished | Failed | None:
        """Convert a worker job's output to the next input to sum, the final result or a failure.
        Return None for another session's job.
        """
        job = event.job
        if event.task != self._owner or not isinstance(job, type(self._job)):
            return None
        if event.error is not None:
            return Failed(str(event.error))
        if job.session != self._job.session:
            return None
        result = event.result
        if isinstance(result, AlgorithmFailed):
            return Failed(result.reason)
        if not isinstance(result, NextStep):
            return Finished(event.arrays, result)
        arrays = dict(event.arrays)
        values = np.asarray(arrays.pop("values"), dtype=np.int64)
        return Step(values, keep=arrays, **msgspec.structs.asdict(result))

    def _make_job(self, arrays: Mapping[str, NDArray[Any]]) -> Train:
        return Train(self._owner, msgspec.structs.replace(self._job, step=self.completed), arrays)

"""The trainer jobs that advance one multi-step algorithm
(`peer/learning/secagg/multi_step_algorithm.py`).
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import numpy as np

from protocol.light_dataclasses import dataclass
from protocol.secagg.masking import FixedPointVector
from protocol.tensors import Arrays

from ...learning.secagg.multi_step_algorithm import Step
from ..events import TaskId, Train, Trained


@dataclass(frozen=True, slots=True)
class Finished:
    """The final result of a multi-step secure aggregation algorithm, as arrays and metadata."""

    arrays: Arrays
    facts: Mapping[str, Any]


@dataclass(frozen=True, slots=True)
class Failed:
    """The failure of a multi-step secure aggregation algorithm, after which its session must be
    aborted.
    """

    reason: str


class StepJobs:
    """Creates the worker jobs that compute each input of a multi-step secure aggregation. `owner`
    is the id of the task or study.
    """

    def __init__(
        self, owner: bytes, job: str, session: bytes, settings: Mapping[str, Any] | None = None
    ) -> None:
        self._owner = TaskId(owner)
        self._job = job
        self._session = session
        self._settings = settings or {}
        self.completed = 0
        """Number of totals passed to the algorithm so far."""

    def start(self, arrays: Mapping[str, Any] | None = None) -> Train:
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
        if (event.task, event.job) != (self._owner, self._job):
            return None
        if event.error is not None:
            return Failed(str(event.error))
        if event.facts["session"] != self._session:
            return None
        if "failure" in event.facts:
            return Failed(event.facts["failure"])
        if "result" in event.facts:
            return Finished(event.arrays, event.facts["result"])
        arrays = {name: np.asarray(array, dtype=np.int64) for name, array in event.arrays.items()}
        values = arrays.pop("values")
        return Step(values, keep=arrays, **event.facts["step"])

    def _make_job(self, arrays: Mapping[str, Any]) -> Train:
        return Train(
            self._owner,
            self._job,
            arrays,
            {**self._settings, "session": self._session, "step": self.completed},
        )

"""One cohort's run of a task's training algorithm. The trainer computes every input (`peer/learning/secagg/training.py`)."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Any, Final

from protocol.identity import PeerId
from protocol.secagg.cohort import Cohort
from protocol.secagg.masking import FixedPointVector
from protocol.tensors import Arrays

from ...learning.secagg.multi_step_algorithm import Step
from ..events import Train, Trained
from ..tasks.participation import Participation
from .model_weights import SecureWeights
from .statistics import SecureEvaluation, SecureStatistics
from .trainer_jobs import Failed, Finished, StepJobs

if TYPE_CHECKING:
    from ..disclosure_ledger.task_state import Permit

AGGREGATE_JOB: Final = "aggregate"

SecurePart = SecureStatistics | SecureWeights | SecureEvaluation


class TaskRun:
    """One training run under secure aggregation. It passes each sum to the worker process and persists only the final model."""

    def __init__(self, me: PeerId, participation: Participation, cohort: Cohort, permit: Permit | None, spent: float) -> None:
        self._participation, self.cohort = participation, cohort
        view, is_protected = (permit.view, bool(permit.protected)) if permit is not None else (None, True)
        index = cohort.members.index(me)
        settings = {"size": len(cohort.members), "index": index, "view": view, "spent": spent, "is_protected": is_protected}
        self._jobs = StepJobs(participation.task_id, AGGREGATE_JOB, cohort.digest(participation.task_id), settings)
        self._steps: Counter[str] = Counter()
        self.is_computing = True
        """True while the trainer works on the next step or on the result."""
        self.progress: dict[str, Any] = {"sums": 0}
        """The number of completed sums, and whatever else the algorithm reports."""

    def start(self, own: Arrays) -> Train:
        """Return the worker job that starts training under secure aggregation. `own` holds the local statistics."""
        tensors = () if self._participation.task.uses_ledger else self._participation.statistics.manifest.tensors
        return self._jobs.start({spec.name: own[spec.name] for spec in tensors})

    def resume(self, total: FixedPointVector) -> Train:
        """Return the worker job that continues training from the latest secure sum."""
        self.is_computing = True
        return self._jobs.resume(total)

    @property
    def has_total(self) -> bool:
        """True once this training run has completed its first secure aggregation step."""
        return self._jobs.completed > 0

    def read(self, event: Trained) -> Step | Finished | Failed | None:
        """Convert a worker job's output to the next input to sum, the trained model or a failure. Return None for a stale job."""
        output = self._jobs.read(event)
        self.is_computing &= output is None
        if isinstance(output, Step):
            self.progress = {"sums": self._jobs.completed, **output.progress}
        return output

    def assign_number(self, step: Step) -> int:
        """Return the zero-based index of a new secure aggregation step, counting statistics, weights and evaluation steps separately."""
        self._steps[step.part] += 1
        return self._steps[step.part] - 1

    def store(self, result: Finished) -> tuple[str, list[Any]]:
        """Adopt the trained model. Return "weights" if it has weights or else "statistics", together with the records to persist."""
        statistics, weights = self._participation.statistics, self._participation.parts.get("weights")
        assert isinstance(statistics, SecureStatistics)
        records = statistics.store_aggregate(self.cohort, _select_arrays(result, statistics))
        if isinstance(weights, SecureWeights):
            return weights.name, [*records, weights.store_weights(_select_arrays(result, weights))]
        return statistics.name, records


def _select_arrays(result: Finished, part: SecurePart) -> Arrays:
    return {spec.name: result.arrays[f"{part.name}/{spec.name}"] for spec in part.manifest.tensors}

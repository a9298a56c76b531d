"""The base classes of trainer jobs, and the jobs that read, train and score a task's model.

A job is a frozen record, whose type parameter is the type of its result. Tensors travel beside both
as named arrays. The jobs of the protocol extensions are declared in their packages, and those that
only the daemon requests in `model_jobs.py` and `peer/worker/requests.py`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

import msgspec
from msgspec import Struct

from ..learning.score_fields import Assessment, Detail, Submodels
from ..learning.suspect_cells import SuspectCell
from ..learning.unknown_labels import UnknownLabel
from ..text.user_messages import UserMessage

if TYPE_CHECKING:
    from ..learning.secagg.training_plan import TrainingPlan


NO_SOURCE: Final = "no-source"
"""The cause of the failure to read the rows of a task for which no source is configured."""


class JobResult(Struct, frozen=True):
    """Base class of the results of jobs."""

    def to_json(self) -> dict[str, Any]:
        """Return the fields as JSON values."""
        values: dict[str, Any] = msgspec.to_builtins(self, builtin_types=[UserMessage])
        return values


class Job[R: JobResult](Struct, frozen=True):
    """Base class of the requests to the trainer."""


class JobDone(JobResult, frozen=True):
    """The result of a job that returns nothing, or only arrays."""


class JobFailed(JobResult, frozen=True):
    """The result of any failed job, with the suggested remedy and a command's exit code."""

    error: str
    next: str | None = None
    exit: int = 1
    is_memory_short: bool = False
    """True if the job ran out of memory, and may succeed later."""
    is_file_unusable: bool = False
    """True if a restarted trainer could not read the task's rows again."""


class RowsOpened(JobResult, frozen=True, kw_only=True):
    """The description of a task's rows on this device. The arrays hold their statistics, and under
    secure aggregation also their fingerprints and the version of their file.
    """

    rows: int
    train_rows: int
    test_rows: int
    missing: int | None = None
    classes: Mapping[str, int] = {}
    train_classes: Mapping[str, int] = {}
    metric: str | None = None
    alone: float | None = None
    """The score of the local baseline, to which `detail` belongs too."""
    detail: Detail | None = None
    notes: Sequence[str] = ()
    origin: str | None = None
    """The id of the privacy budget, which is equal for tasks that use the same table."""
    origin_label: str | None = None
    view: str | None = None
    """The id of the rows in their snapshot, if one was stored."""
    file_problem: str | None = None
    """The reason why earlier rows stand in for the file (`peer/worker/last_reads.py`)."""
    file_advice: str | None = None
    unknown_labels: Sequence[UnknownLabel] = ()
    lacks_newest_rows: bool = False
    """True if the file's newest rows were all left out, for missing values or unknown labels."""
    ignored_columns: str | None = None
    """A note on the usable columns that the task does not read."""
    is_partly_labelled: bool | None = None
    """None unless the task has several targets."""
    suspect_cells: Sequence[SuspectCell] = ()
    lacks_target: bool = False
    """True if the training rows have no labels for one of several targets."""
    first_rows_hash: str | None = None
    """The hash of the statistics of the first training rows, if the job has asked for it."""
    columns: Sequence[str] = ()
    """The local columns that were read. The daemon adds them, since it knows the mapping."""

    def to_json(self) -> dict[str, Any]:
        values = super().to_json()
        del values["suspect_cells"]  # The notes describe them.
        del values["unknown_labels"]  # The same holds for these.
        del values["lacks_newest_rows"]  # The status lists the device as `unreadable`.
        del values["ignored_columns"]  # A first acceptance adds it to the notes.
        del values["lacks_target"]  # The notes say so, where it matters.
        del values["first_rows_hash"]  # Only the core compares it.
        del values["columns"]  # Only the audit log names them.
        del values["train_classes"]  # Only the list of classes shows them.
        for name in ("view", "file_problem", "file_advice", "is_partly_labelled"):
            if values[name] is None:
                del values[name]
        return values


class LoadRows(Job[RowsOpened], frozen=True):
    """Read a task's rows. The core knows no files, so the daemon runs `OpenRows` for this job."""


class ComputeStatistics(Job[JobDone], frozen=True):
    """Return the local statistics for the iteration that starts from the job's arrays."""


class UpdateWeights(Job[JobDone], frozen=True):
    """Run local SGD from the arrays `statistics/…`, `weights/…` and `control/…`, and return the new
    `weights/…`. With a `rehearsal_weight`, `teacher/…` labels rows that are drawn from `absent/…`.
    """

    seed: int
    round: int
    steps: int | None = None
    rate_factor: float = 1.0
    rehearsal_weight: float = 0.0


class VersionQuery(Struct, frozen=True):
    """A request to compare a job's model with the kept `versions` in the arrays `kept/<version>/…`.

    Only those from `first_rival` on can cause a hold. `served` is the one that the device serves
    instead of the job's model. If a hold `is_confirmed`, the local model need not be validated.
    """

    versions: tuple[int, ...]
    first_rival: int = 0
    served: int | None = None
    is_settled: bool = True
    is_confirmed: bool = False


class VersionVerdict(Struct, frozen=True):
    """The scores of kept models and of the newest, and how that compares with the `best`."""

    scores: dict[int, float]
    newest_score: float
    best: int | None = None
    is_worse: bool = False
    has_recovered: bool = True


class ModelScored(JobResult, frozen=True):
    """A model's scores on this device's test rows. `now` is None if they have no labels."""

    now: float | None
    detail: Detail | None = None
    assessment: Assessment | None = None
    submodels: Submodels | None = None
    verdict: VersionVerdict | None = None


class ScoreModel(Job[ModelScored], frozen=True):
    """Score the model in the arrays `statistics/…` and `weights/…`."""

    is_evaluated: bool = False
    """True to return the evaluation statistics, which the devices pool."""
    is_explained: bool = False
    """True to look for a better model variant."""
    comparison: VersionQuery | None = None
    """If this names a served version, all but the evaluation statistics describe that one."""


class NextStep(JobResult, frozen=True):
    """The description of a `Step` (`peer/learning/secagg/multi_step_algorithm.py`). The arrays hold
    its `values` and what it keeps.
    """

    point: bytes
    part: str
    progress: Mapping[str, int]
    rho: float | None
    is_replayable: bool
    tolerates_dropouts: bool
    is_within_group: bool


class AlgorithmFailed(JobResult, frozen=True):
    """A multi-step algorithm cannot continue, so its session must be aborted."""

    reason: str


class AlgorithmJob[R: JobResult](Job[NextStep | AlgorithmFailed | R], frozen=True, kw_only=True):
    """Start a multi-step algorithm, or resume it with the array `total` after `step` sums."""

    session: bytes
    step: int = 0


class TrainSecurely(AlgorithmJob[JobDone], frozen=True, kw_only=True):
    """Train a task's model by secure aggregation. The last job returns the model's arrays."""

    plan: TrainingPlan
    view: str | None
    """The stored rows that the release rule permits, or None for the loaded ones."""


class ReadCheckpoint(Job[JobDone], frozen=True):
    """Return the rows of a custom model's latest checkpoint as the array `state`, or no array if
    the file is missing or corrupt. The daemon runs this job itself.
    """


class ReleaseMemory(Job[JobDone], frozen=True):
    """Return the daemon's free memory to the system, after a custom model has been unloaded."""


class ReadAppStep(Job[JobDone], frozen=True):
    """Return up to `size` bytes of a replicated app's stored step as the array `window`, which is
    empty if the step is no longer stored.
    """

    step: int
    offset: int
    size: int

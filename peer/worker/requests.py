"""The trainer jobs that name the owner's files, which only the daemon can request.

The daemon imports this module, so it loads none of the code that runs the jobs. `card` is always a
signed task definition.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final, TypedDict

from msgspec import Struct, field

from protocol.tensors import Arrays

from ..core.jobs import Job, JobDone, JobResult, RowsOpened
from ..core.model_jobs import ModelQuery, UseModel

if TYPE_CHECKING:
    from protocol.cards.tasks import Task

    from ..home.served_files import Basis
    from ..learning.trees.privacy_limits import TreeLimits
    from ..tabular.series.forecast_proposal import ForecastChoices
    from .media_review import Review

JobOutput = tuple[Arrays, JobResult]
"""The arrays and the result that a job returns."""

FormatOverrides = Mapping[str, Mapping[str, str]]
"""The owner's corrections to format inference: column types under `kinds` and value substitutions
under `map`.
"""


class SnapshotSettings(TypedDict, total=False):
    """The settings that belong to a snapshot of a dataset rather than to a task.

    Views store them. A study sets only `source`, and a task that reads its snapshot supplies the
    others, so an absent key differs from every value.
    """

    source: str
    test: str | None
    is_growing: bool
    holdout: float
    seed: int
    plans: str | None
    """The file that stores the splits shared by several tasks, or None to split by `seed`."""
    split_by: str | None
    split_time: str | None
    keep_outliers: bool
    """True for rows that were released before tasks with secure aggregation clipped outliers."""
    is_legacy: bool
    """True for rows that were released as version 0.8 read them, if the present rules differ."""


class ReadSettings(SnapshotSettings, total=False):
    """The files from which a task or study reads its rows, and how it splits them."""

    map: Mapping[str, str]
    share_rare_columns: bool
    local_columns: Sequence[str]
    view: str | None
    """The id of stored rows to load instead of the files."""


class EarlierRead(Struct, frozen=True):
    """The card and view of the last read of a task or of one of its earlier revisions."""

    card: bytes
    view: str


class OpenRows(Job[RowsOpened], frozen=True, kw_only=True):
    """Read a task's rows, and keep them for its later jobs."""

    card: bytes
    settings: ReadSettings
    tree_limits: TreeLimits
    is_trial: bool = False
    """True if the read validates the owner's choice, for which earlier rows never stand in."""
    is_new_source: bool = False
    """True if the task does not run on this file yet, so that frequent unknown labels fail."""
    former_ids: Sequence[bytes] = ()
    """The task's earlier revisions, newest first."""
    with_fingerprints: bool = False
    """True if the core must notice deleted rows, although the task's own model forgets them."""
    n_first_rows: float | None = None
    """The weighted number of rows that the result's `first_rows_hash` covers."""
    freed_ids: Sequence[bytes] = ()
    """The tasks whose rows are freed before the read, so that no table is in memory twice."""
    earlier: EarlierRead | None = None
    """The read that returned the job's arrays. They are reused if the rows are still the same."""


class RowsChecked(JobResult, frozen=True):
    """The fields of `RowsOpened` by which an acceptance can be refused."""

    notes: list[str]
    is_partly_labelled: bool


class CheckRows(Job[RowsChecked], frozen=True):
    """Read rows like `OpenRows`, but keep nothing. The task need not have been published."""

    task: Task
    settings: ReadSettings
    tree_limits: TreeLimits
    is_new_source: bool


class ModelRenewed(JobResult, frozen=True):
    """The CPU time that a renewal took."""

    cpu_s: float


REPORT_KEY: Final = "chinwag.report.1"
"""Key of the JSON report in the metadata of a stored model."""


class RenewModel(Job[ModelRenewed], frozen=True):
    """Store the served variant of the model in the arrays `statistics/…` and `weights/…`.

    The rows are read with `settings`, or are the task's opened ones if that is None. `problem` says
    why those are an earlier snapshot. A model that `is_interim` is not compared with `auto`, which
    would delay its training by seconds. `with_report` also stores the scores of a variant.
    If the model `is_final`, later ones use no other rows. `epoch` is that of the arrays.
    """

    card: bytes
    basis: Basis
    settings: ReadSettings | None
    problem: str | None = None
    is_interim: bool = False
    with_report: bool = False
    epoch: int | None = None
    is_final: bool = False


class MappedTask(Struct, frozen=True):
    """A task with the column mapping by which it reads a file."""

    card: bytes
    mapping: Mapping[str, str]


class FileProfiled(JobResult, frozen=True):
    """The JSON profile of `peer.tabular.preview.inspect_source`, and what the daemon acts on."""

    profile: Mapping[str, Any]
    target: str | None
    columns: list[str]
    unfit: list[str]
    """The keys of the tasks that cannot read the file."""


class ProfileFile(Job[FileProfiled], frozen=True):
    """Infer the column types and statistics of a file, and check whether `tasks` can read it."""

    source: str
    target: str | None
    overrides: FormatOverrides
    require_target: bool = False
    tasks: Mapping[str, MappedTask] = {}
    define: Sequence[str] = ()
    where: Sequence[str] = ()


class RowsPreviewed(JobResult, frozen=True):
    """The JSON preview of `peer.tabular.preview.preview`, with the `unmatched` values."""

    preview: Mapping[str, Any]


class PreviewRows(Job[RowsPreviewed], frozen=True):
    """Show three rows of a file as a task would encode them."""

    card: bytes
    source: str
    mapping: Mapping[str, str]


class FileExamined(JobResult, frozen=True):
    """The column by which a file is a log, and the scores of a neural network and of the linear
    model if the network is clearly better.
    """

    time_axis: str | None = None
    gain: str | None = None


class ExamineFile(Job[FileExamined], frozen=True):
    """Look for evidence on the model of a drafted task in its author's file."""

    task: Task
    source: str
    mapping: Mapping[str, str]
    with_gain: bool


class FindTimeSplit(Job[FileExamined], frozen=True):
    """Find the column by whose latest rows a file should be tested, if it is a log."""

    source: str
    target: str


class CategoriesProposed(JobResult, frozen=True):
    """The fields of a `peer.tabular.mapping.category_proposals.Proposal`, and a preview of the rows
    once it is adopted.
    """

    classes: list[str] = field(default_factory=list)
    categories: dict[str, list[str]] = field(default_factory=dict)
    doubtful: list[str] = field(default_factory=list)
    rare: dict[str, int] = field(default_factory=dict)
    preview: Mapping[str, Any] | None = None
    omitted: list[str] = field(default_factory=list)


class ProposeCategories(Job[CategoriesProposed], frozen=True):
    """Find the classes and categories in a file that a task lacks."""

    card: bytes
    source: str
    mapping: Mapping[str, str]
    is_forced: bool = False
    with_preview: bool = False
    named: Sequence[str] = ()


class RegisterSources(Job[JobDone], frozen=True):
    """Register files as datasets. Those that cannot be read are skipped."""

    sources: Sequence[str]
    adopt_layout: bool


class SourceInspected(JobResult, frozen=True):
    """The fields of a `peer.home.datasets.Dataset`."""

    dataset: dict[str, Any]


class InspectSource(Job[SourceInspected], frozen=True):
    """Find the dataset that the registration of a file would create, without storing it."""

    source: str


class DatasetAdded(JobResult, frozen=True):
    """The id of a dataset and its number of rows."""

    id: str
    rows: int | None
    notes: list[str]


class AddDataset(Job[DatasetAdded], frozen=True):
    """Add a dataset, or point the dataset `name` at another file if `replace` is true."""

    source: str
    name: str | None
    replace: bool
    mapping: Mapping[str, str]


class ForecastComputed(JobResult, frozen=True):
    """A `ForecastReport` as JSON. If the log can be followed, the arrays hold its tail."""

    report: bytes
    duration_s: float


class ComputeForecast(Job[ForecastComputed], frozen=True):
    """Forecast a log, with the model in the arrays `statistics/…` if there is one."""

    card: bytes
    source: str
    mapping: Mapping[str, str]
    serves_mixture: bool = False
    is_copy: bool = False
    """True if the log is an uploaded copy."""


class ForecastProposed(JobResult, frozen=True):
    """The request for a new forecast task, without its name, and notes on what was chosen."""

    card: Mapping[str, Any]
    notes: list[str]
    questions: Sequence[Mapping[str, Any]]


class ProposeForecast(Job[ForecastProposed], frozen=True):
    """Propose a forecast task for a file."""

    source: str
    choices: ForecastChoices
    mapping: Mapping[str, str] = {}


class FollowLog(Job[JobDone], frozen=True):
    """Return the array `tail`, from which the daemon predicts appended rows, if the log can be
    followed.
    """

    card: bytes
    source: str
    mapping: Mapping[str, str]


class ModelReviewed(JobResult, frozen=True):
    """The mistakes of a model of pictures, sounds or text."""

    review: Review


class ReviewModel(ModelQuery[ModelReviewed], frozen=True):
    """List the held-out rows that the served model misclassifies."""


def needs_opened_rows(job: Job[JobResult]) -> bool:
    """Return True if a task's rows must have been read before a job can run."""
    if isinstance(job, UseModel):
        return job.needs_rows
    if isinstance(job, RenewModel):
        return job.settings is None
    return not isinstance(job, OpenRows)

"""The trainer jobs that use a task's served model: predictions, their input form, evaluation and
export.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence
from typing import Any, Final

from msgspec import UNSET, Struct, UnsetType

from protocol.cards.tasks import Task

from ..learning.encoded_dataset import InputConventions
from ..learning.score_fields import Explanation
from ..text.errors import ControlError, Exit
from .jobs import Job, JobResult

Values = Mapping[str, str | float | None]
"""Values entered by the user, keyed by source column name."""

REFUSAL: Final = "The row has no input, or a value that is unreadable or unlike all that the model has learned from."
"""The refusal that names no value, which may be one of this device's own."""


class Serving(Struct, frozen=True):
    """The model variant with which the owner predicts, and its decision rule. `auto` may read the
    `local_columns`, which the card names and the owner does not withhold.
    """

    use: str = "shared"
    class_weight: str = "none"
    threshold: float = 0.5
    positive: str | None = None
    local_columns: tuple[str, ...] = ()

    def is_plain(self, task: Task) -> bool:
        """Return True if the served model is the shared one, whatever this device's rows are."""
        return not task.has_submodels and (self == Serving() or not task.has_target)

    def add_rules_version(self, digest: str) -> str:
        """Mark a shared model's digest with the version of the rules that personalize it.

        A stored model of other rules then counts as outdated. It is fitted again once its rows can
        be read, and keeps its numbers if the rules agree on it.
        """
        return digest if self.use in ("shared", "local") else f"{digest} rules 2"


def name_variant(variant: str, *, has_joint_model: bool) -> str:
    """Return the name under which a variant answers. Until a joint model exists, the place of the
    shared one is taken by a model of this device's rows.
    """
    return "local" if variant == "shared" and not has_joint_model else variant


def explain_missing_joint_model(name: str) -> ControlError:
    """Return the refusal to hand out a model of this device's rows in place of the shared one."""
    command = shlex.join(["chinwag", "task", "wait", name])
    return ControlError(
        f"{name} has no joint model on this device yet.",
        f"{command}   or choose the model of this device's rows by its name, local",
        Exit.FAILED,
    )


class ModelQuery[R: JobResult](Job[R], frozen=True, kw_only=True):
    """Base class of the uses of a model. `target` selects one of several targets."""

    target: str | None = None


class UseModel[R: JobResult](Job[R], frozen=True):
    """Answer a query with the model in the arrays `statistics/…` and `weights/…`.

    If the served model `is_stored`, the trainer answers from its file.
    """

    card: bytes
    serving: Serving
    query: ModelQuery[R]
    is_stored: bool = False

    @property
    def needs_rows(self) -> bool:
        """True if the trainer must load this device's rows to answer."""
        return not self.is_stored or isinstance(self.query, ExplainRow)


class FormField(Struct, frozen=True, kw_only=True):
    """The input field of one source column, with its typical values on this device."""

    name: str
    unit: str | None = None
    low: float | None = None
    high: float | None = None
    usual: float | str | None = None
    histogram: list[int] = []
    is_whole: bool = False
    texts: list[str] = []
    kind: str
    is_local: bool = False


class InputForm(JobResult, frozen=True):
    """The fields in which a row is entered."""

    columns: list[FormField]


class DescribeForm(ModelQuery[InputForm], frozen=True):
    """Describe the model's input fields."""


class Prediction(JobResult, frozen=True):
    """A class with the `chances` of all classes, a number with its `margin`, or the columns that a
    transformer has `made`. `unfamiliar` is True if the input resembles none of the classes.
    """

    answer: str | float | None = None
    chances: dict[str, float | None] | None = None
    margin: float | None = None
    made: dict[str, float | None] | None = None
    unfamiliar: bool | UnsetType = UNSET


class TargetPrediction(Struct, frozen=True):
    """The predictions for one of several targets."""

    name: str
    now: Prediction
    alone: Prediction | None


class RowPredicted(JobResult, frozen=True):
    """The predictions of the served model (`now`) and the local baseline (`alone`) for one row.

    `imputed` names the inputs that the row lacks, and `has_inputs` is False if it lacks all.
    `is_doubtful` is True if a note concerns the row's values, or the row is unfamiliar. If the row
    cannot be predicted, `refusal` says why, and the predictions are empty. A row that `is_distant`
    is answered although a value lies beyond the training rows. Here and in the other results,
    `epoch` is that of the model, and `model_version` names a kept one that is served instead of the
    newest.
    """

    variant: str
    now: Prediction
    alone: Prediction | None = None
    notes: Sequence[str] = ()
    targets: list[TargetPrediction] | UnsetType = UNSET
    imputed: Sequence[str] = ()
    has_inputs: bool = True
    is_doubtful: bool = False
    is_distant: bool = False
    refusal: str | None = None
    epoch: int | None = None
    model_version: int | UnsetType = UNSET
    explanation: Explanation | UnsetType = UNSET


class PredictRow(ModelQuery[RowPredicted], frozen=True):
    """Predict a row that the user has entered."""

    values: Values
    keep_outliers: Sequence[str] = ()


class ExplainRow(PredictRow, frozen=True):
    """Predict an entered row, and explain its first target's answer. Only the owner may ask."""


class RowsPredicted(JobResult, frozen=True):
    """The predictions for several entered rows, in their order, and the notes on them all."""

    rows: list[RowPredicted]
    notes: Sequence[str] = ()


class PredictRows(ModelQuery[RowsPredicted], frozen=True):
    """Predict several entered rows, as the rows of one file."""

    rows: Sequence[Values]
    keep_outliers: Sequence[str] = ()


class NewestPredicted(JobResult, frozen=True):
    """The prediction for the last of a log's `n_rows` rows with inputs, or None if the later rows
    rule it out. `margin` and the last two fields are the model's, and hold for later rows.
    `peer.tabular.series.newest_row` explains the times.
    """

    row: RowPredicted | None
    margin: float | None
    n_rows: int = 0
    stale_at: float | None = None
    written_at: float | None = None
    has_zone: bool = False
    row_at: float | None = None
    imputed_margins: Mapping[str, float] = {}
    conventions: InputConventions | None = None


class PredictNewest(ModelQuery[NewestPredicted], frozen=True):
    """Predict the last row of a file that has any input."""

    source: str
    mapping: Mapping[str, str]
    is_growing: bool


class FilePredicted(JobResult, frozen=True):
    """The number of rows that were written, of which `refused` have no prediction, and notes on how
    they were read.
    """

    variant: str
    rows: int
    notes: list[str]
    refused: int = 0
    epoch: int | None = None
    model_version: int | UnsetType = UNSET


class PredictFile(ModelQuery[FilePredicted], frozen=True):
    """Copy the file `source` to `out`, with prediction columns appended."""

    source: str
    mapping: Mapping[str, str]
    out: str


class VariantsCompared(JobResult, frozen=True):
    """The JSON report of `peer.worker.serving.ModelServer.report`."""

    report: Mapping[str, Any]


class CompareVariants(ModelQuery[VariantsCompared], frozen=True):
    """Score all variants of the model, and compute plot data for the served one."""


class ModelExported(JobResult, frozen=True):
    """The model variant that was written, and a `warning` if it has local columns."""

    variant: str
    epoch: int | None = None
    model_version: int | UnsetType = UNSET
    warning: str | UnsetType = UNSET


class ExportModel(ModelQuery[ModelExported], frozen=True):
    """Write the served model to `out`. `count` replaces the numbers of devices and rows in its
    model card, and names the model there.
    """

    format: str
    out: str
    count: Mapping[str, float | str | None]

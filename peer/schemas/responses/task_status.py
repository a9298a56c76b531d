"""Response schemas for a task's training progress and scores on this device."""

from __future__ import annotations

from msgspec import UNSET, UnsetType

from ...learning.forecasting.report import ForecastSummary
from ...learning.score_fields import Assessment, Evaluation, Submodels, TypicalError
from ...local_api.response_model import Number, ResponseModel
from ...status.status_fields import BlockedCause, OtherWait, WaitStatus
from ...status.task_messages import TaskMessage
from ...status.task_records import (
    ClassCoverage,
    Coverage,
    CustomProgress,
    ModelVersions,
    OpenQuestion,
    PendingApproval,
    Served,
    SnapshotStatus,
    SuspectCell,
    UnreadRows,
    Withdrawal,
)


class AutoGain(ResponseModel, frozen=True):
    """The test scores of the served model and of the variant `auto`, which is clearly better.

    `text` says so, and `next` is the command that serves it.
    """

    metric: str
    served: float
    auto: float
    text: str
    next: str


class NetworkAdvice(ResponseModel, frozen=True):
    """The advice to replace a linear model by a neural network, because local trees clearly help
    or the model cannot separate a class.

    `next` is the author's command, which revises the task with this `model` and `privacy`.
    """

    text: str
    next: str
    model: str
    privacy: str | None


class Serving(ResponseModel, frozen=True):
    """The model variant, class weighting and decision threshold with which this device makes
    predictions for a task. `positive` is the class to which a threshold other than 0.5 applies.
    """

    use: str
    class_weight: str
    threshold: float
    positive: str | UnsetType = UNSET


class SourceSize(ResponseModel, frozen=True):
    """The size of a data source that is near or beyond the limit on what a task can learn from."""

    size_bytes: int
    limit_bytes: int


class TaskStatus(ResponseModel, frozen=True):
    """The progress of one task on this device.

    `alone` and `now` are the held-out scores of the local baseline and the federated model.
    `history` holds recent (time, exchanges, score) points. `in_doubt` counts exchanges whose
    outcome is unresolved. After leaving, `is_forgotten` tells whether the others' model is free of
    this device's data, or is null if that is unknown.

    The following fields are never shared with peers. `typical_error` applies to regression, and
    `recall_alone` and `recall` give per-class recall. `importance` gives each column's share in
    the served model. `history_alone` and `history_now` are downsampled (time, score) series since
    the task started on this device. `joined` lists when other devices joined, and their names.
    """

    id: str
    name: str
    model: str
    state: str
    wait: WaitStatus | None
    why: str | None
    next: str | None
    rows: int | None
    test_rows: int | None
    epoch: int
    peers: int | None
    rows_total: int | None
    exchanges: int
    bytes_sent: int
    bytes_received: int
    metric: str | None
    alone: Number
    now: Number
    history: list[tuple[float, int, Number]]
    is_settled: bool
    in_doubt: int
    is_forgotten: bool | None
    blocked: BlockedCause | None
    approval: PendingApproval | None
    contributors: list[str] | None
    coverage: Coverage | None
    is_included: bool | None
    is_current: bool | None
    snapshot: SnapshotStatus | None
    unreadable: list[str]
    warning: str | None
    alarm: str | None
    notice: str | None
    evaluation: Evaluation | None
    typical_error: TypicalError | None
    recall_alone: dict[str, Number] | None
    recall: dict[str, Number] | None
    importance: dict[str, float] | None
    assessment: Assessment | None
    serving: Serving
    history_alone: list[tuple[float, float]]
    history_now: list[tuple[float, float]]
    joined: list[tuple[float, str]]
    is_undescribed: bool | UnsetType = UNSET
    """True if a fault has prevented this task's description. `why` names it."""
    importance_intervals: dict[str, tuple[float, float]] | UnsetType = UNSET
    """The 95 % intervals of `importance`. A column whose interval includes 0 has no share."""
    local_columns: list[str] | UnsetType = UNSET
    """The text columns that only this device's served model reads."""
    created: int | UnsetType = UNSET
    training_progress: float | UnsetType = UNSET
    """The completed share of the gossip training that is under way. `is_settled` is then false."""
    withdrawal_warning: str | UnsetType = UNSET
    """The warning that pausing or leaving now would drop sleeping devices from the model."""
    served: Served | UnsetType = UNSET
    """Present for every task with a built-in model."""
    model_history: ModelVersions | UnsetType = UNSET
    """Present once a gossip-trained task has kept a model."""
    withdrawal: Withdrawal | UnsetType = UNSET
    """Present after leaving, during a pause, and once a grant has expired."""
    custom: CustomProgress | UnsetType = UNSET
    is_peers_estimated: bool | UnsetType = UNSET
    is_rows_estimated: bool | UnsetType = UNSET
    classes: ClassCoverage | UnsetType = UNSET
    cluster: str | UnsetType = UNSET
    served_id: str | UnsetType = UNSET
    """The earlier revision whose model answers, because this one has no joint model yet."""
    messages: list[TaskMessage] | UnsetType = UNSET
    dismissed: list[TaskMessage] | UnsetType = UNSET
    suspect_cells: list[SuspectCell] | UnsetType = UNSET
    questions: list[OpenQuestion] | UnsetType = UNSET
    auto_gain: AutoGain | UnsetType = UNSET
    network_advice: NetworkAdvice | UnsetType = UNSET
    is_worse_than_local: bool | UnsetType = UNSET
    other_waits: list[OtherWait] | UnsetType = UNSET
    forecast: ForecastSummary | UnsetType | None = UNSET
    submodels: Submodels | UnsetType | None = UNSET
    unread: UnreadRows | UnsetType = UNSET
    source_size: SourceSize | UnsetType = UNSET
    forecast_problem: str | UnsetType = UNSET

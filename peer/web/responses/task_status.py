"""Response schemas for a task's training progress and scores on this device."""

from __future__ import annotations

from typing import Literal

from msgspec import UNSET, UnsetType

from ...learning.forecasting.report import ForecastSummary
from ...status.task_messages import DoubtKind, MessageField
from .base import Number, ResponseModel
from .waits import OtherWait, WaitStatus


class Tenth(ResponseModel, frozen=True):
    """One calibration bin: its fraction of all predictions (`share`), mean confidence (`said`) and
    accuracy (`true`).
    """

    share: float
    said: float
    true: float


class Calibration(ResponseModel, frozen=True):
    """A model's calibration in confidence bins. `error` is the mean difference between confidence
    and accuracy.
    """

    error: float
    tenths: list[Tenth]


class Evaluation(ResponseModel, frozen=True):
    """Federated evaluation results, aggregated over the devices that score the model.

    `spread` and `worst` describe the per-device scores. `recall`, `calibration` and `confusion` are
    present only for classifiers.
    """

    rows: Number
    devices: Number
    score: Number
    spread: Number
    worst: Number
    recall: dict[str, Number] | UnsetType = UNSET
    calibration: Calibration | UnsetType = UNSET
    confusion: list[list[float]] | UnsetType = UNSET


class TypicalError(ResponseModel, frozen=True):
    """Typical prediction error of the local baseline (`alone`) and the federated model (`now`), in
    the target's unit if known.
    """

    alone: Number
    now: Number
    unit: str | None


class Estimate(ResponseModel, frozen=True):
    """A test metric with its 95 % confidence interval. A value that cannot be computed is null."""

    value: Number
    low: Number
    high: Number


class RareClass(ResponseModel, frozen=True):
    """An underrepresented class and the fraction of rows that belong to it."""

    name: str
    share: float


class HiddenClass(ResponseModel, frozen=True):
    """A class without test rows that the shared model hardly ever predicts.

    `recall` is estimated from the pooled total. `model` names a model that may separate the class,
    or is null if balanced class weights are the remedy.
    """

    name: str
    recall: float
    model: str | None


class Assessment(ResponseModel, frozen=True):
    """The scores of a task's models on this device's test rows, by model variant and metric.
    `metric` names the main metric.

    `versus_baseline` and `versus_local` rate the assessed model as "better", "worse" or "unclear"
    against a constant predictor and a locally trained model. `better` names a variant that clearly
    beats it, and `baseline_error` is the median absolute error of always predicting the mean.
    `default` names the variant that is served unless the owner chooses. It is "shared", except on
    a device that none of a task's clusters fits. The model knows the `untested_classes`, but the
    scores say nothing about them, because they have no test rows. If the device `lacks_test_rows`,
    no paired test is made, and every rating is "unclear".
    """

    test_rows: int
    lacks_test_rows: bool
    metric: str
    positive: str | None
    rare_class: RareClass | None
    untested_classes: list[str]
    hidden_class: HiddenClass | None
    scores: dict[str, dict[str, Estimate]]
    versus_baseline: str
    versus_local: str
    baseline_error: Number
    better: str | None
    default: str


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


class RoundSummary(ResponseModel, frozen=True):
    """The number of devices and examples, and the averaged metrics, in one training round of a
    user-defined model.
    """

    round: int
    devices: int
    examples: int
    metrics: dict[str, float]


class DeviceShare(ResponseModel, frozen=True):
    """A device that trains a user-defined model, with its pace and its `share` of the model.

    `rounds` counts its own updates. Facts that the protocol does not disclose are None.
    """

    name: str
    state: Literal["training", "late", "idle", "absent", "left", "finished"]
    seconds_per_round: float | None
    rounds: int | None
    examples: int | None
    share: float | None


class CustomProgress(ResponseModel, frozen=True):
    """The training progress of a user-defined model, in rounds. `stopped` is the stopping criterion
    that was met, if any.
    """

    round: int
    rounds: int
    is_endless: bool
    epsilon: float | None
    devices: list[DeviceShare]
    cluster: str | None
    stopped: Literal["rounds", "plateau", "target"] | None
    history: list[RoundSummary]


class Contributor(ResponseModel, frozen=True):
    """A device whose rows are in a model. `as_of` is the Unix time at which it contributed them, if
    that is known.
    """

    name: str
    as_of: int | None
    is_online: bool


class Coverage(ResponseModel, frozen=True):
    """The devices whose rows a securely aggregated model holds or lacks. `summary` is None if all
    are online and in a finished model.
    """

    devices: list[Contributor]
    missing: list[str]
    is_unfinished: bool
    summary: str | None


class ClassCoverage(ResponseModel, frozen=True):
    """The number of classes that a shared classifier knows, compared with this device's rows.

    This device has no row of the classes `learned_from_others`. The shared model has none yet of
    those that are `waiting`, but if `can_personalize` is true, the personalized model knows them.
    If `can_share` is true, the owner's approval releases them. `fewest_waiting` is the smallest
    group that this approval exposes, or else the number of training rows in the smallest waiting
    class.
    """

    known: int
    learned_from_others: list[str]
    waiting: list[str]
    can_personalize: bool
    can_share: bool
    fewest_waiting: int | None


class BlockedCause(ResponseModel, frozen=True):
    """The reason why a task's model cannot be updated, such as the risk of a differencing attack.

    `tasks` names the earlier tasks whose aggregates conflict with the update, and `next` suggests a
    fix.
    """

    cause: str
    devices: list[str]
    tasks: list[str]
    why: str
    next: str | None


class PendingApproval(ResponseModel, frozen=True):
    """A request for the owner's permission to release an aggregate that could expose data through a
    differencing attack.

    `exposes` describes the risk. `kind` is "correction" (changed rows), "waiver" (a whole dataset)
    or "lost-device". `rows` counts the rows of a correction. `per_site` describes the milder risk
    of answering a waiver request with the per-site policy.
    """

    kind: str
    exposes: str
    rows: int | None
    smallest_group: int | None
    """The size of the smallest group of rows that a correction exposes."""
    per_site: str | None
    devices: list[str]
    next: str


class SnapshotStatus(ResponseModel, frozen=True):
    """The state of this device's snapshot of the rows that it last contributed to secure
    aggregation.

    `has_copy` is true if the snapshot exists. `is_waived` is true if the owner has waived the
    release rule.
    `policy` is the update policy that really protects the dataset, and `waiting_rows` counts added
    rows that wait for more.
    """

    has_copy: bool
    is_waived: bool
    policy: str
    waiting_rows: int


class TargetScore(ResponseModel, frozen=True):
    """A target's score on this device's test rows, and the number of devices that have labels for
    it. A model that is not `is_shared` was fitted on this device's rows alone.
    """

    name: str
    metric: str
    score: Number
    devices: int
    has_model: bool
    is_shared: bool


class Submodels(ResponseModel, frozen=True):
    """The status of a clustered or multi-target task: the cluster that this device belongs to, and
    its test score for each target.
    """

    cluster: str | None
    targets: list[TargetScore]
    summary: list[str]


class UnreadRows(ResponseModel, frozen=True):
    """The `rows` that were appended to a large table and wait for more. They are due at `due_rows`,
    or at the Unix time `due_at`.
    """

    rows: int
    due_rows: int
    due_at: float


class SourceSize(ResponseModel, frozen=True):
    """The size of a data source that is near or beyond the limit on what a task can learn from."""

    size_bytes: int
    limit_bytes: int


class SuspectCell(ResponseModel, frozen=True):
    """A cell of this device that is probably an error. To confirm it, accept the task with `key`
    mapped to `value`. To confirm all values of its column, map "COLUMN: outliers" to "keep".
    """

    location: str
    column: str
    key: str
    value: str


class Doubt(ResponseModel, frozen=True):
    """The identity of a doubt about data. `POST /tasks/{id}/dismiss` takes its `kind`."""

    kind: DoubtKind
    cause: int
    row: int


class TaskMessage(ResponseModel, frozen=True):
    """One of the messages that the status field named `field` joins. A doubt may be false, whereas
    any other warning reports a fault.
    """

    field: MessageField
    text: str
    doubt: Doubt | None


class Served(ResponseModel, frozen=True):
    """The shared model with which this device predicts, as far as the device can know it.

    `revision` and `run` identify it; only gossip-trained models have runs. `contributors` is null
    where only their number is known. `own_rows` compares it with the rows that were last read.
    They are not "current" if `is_source_unusable`, which only a running task reports.
    `is_unfinished` marks the intermediate result of a training.

    In the `phase` "working", the model changes by itself. "waiting" needs a device, a deadline or
    an owner, which `wait` names if there is a cause. "stalled" needs a repair. `is_converged` is
    true for a finished joint model that nothing is about to change.
    """

    revision: str
    run: int | None
    origin: Literal["none", "local", "joint", "previous-run", "earlier-revision"]
    n_devices: int | None
    n_rows: int | None
    is_estimated: bool
    contributors: list[str] | None
    own_rows: Literal["absent", "current", "outdated", "unknown"]
    is_source_unusable: bool
    may_hold_removed_rows: bool
    is_unfinished: bool
    is_converged: bool
    phase: Literal["working", "waiting", "stalled", "converged", "ended"]
    progress: float | None
    wait: str | None


class Withdrawal(ResponseModel, frozen=True):
    """Whether the others' model holds the rows of this device after it has withdrawn them.

    `is_removed` is true only on evidence, and null if a device has sent nothing for an open task.
    `is_imminent` tells that the state is likely to change within seconds. `finding` and `why` are
    sentences.
    """

    state: Literal["never-sent", "unheard", "heard", "removed", "kept"]
    is_removed: bool | None
    is_imminent: bool
    finding: str
    why: str


class TaskStatus(ResponseModel, frozen=True):
    """The progress of one task on this device.

    `alone` and `now` are the held-out scores of the local baseline and the federated model.
    `history` holds recent (time, exchanges, score) points. `in_doubt` counts exchanges whose
    outcome is unresolved. After leaving, `is_forgotten` tells whether the others' model is free of
    this device's data, or is null if that is unknown.

    The following fields are never shared with peers. `typical_error` applies to regression, and
    `recall_alone` and `recall` give per-class recall. `importance` gives relative feature
    importance. `history_alone` and `history_now` are downsampled (time, score) series since the
    task started on this device. `joined` lists when other devices joined, and their names.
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
    created: int | UnsetType = UNSET
    training_progress: float | UnsetType = UNSET
    """The completed share of the gossip training that is under way. `is_settled` is then false."""
    withdrawal_warning: str | UnsetType = UNSET
    """The warning that pausing or leaving now would drop sleeping devices from the model."""
    served: Served | UnsetType = UNSET
    """Present for every task with a built-in model."""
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
    auto_gain: AutoGain | UnsetType = UNSET
    network_advice: NetworkAdvice | UnsetType = UNSET
    is_worse_than_local: bool | UnsetType = UNSET
    other_waits: list[OtherWait] | UnsetType = UNSET
    forecast: ForecastSummary | UnsetType | None = UNSET
    submodels: Submodels | UnsetType | None = UNSET
    unread: UnreadRows | UnsetType = UNSET
    source_size: SourceSize | UnsetType = UNSET
    forecast_problem: str | UnsetType = UNSET

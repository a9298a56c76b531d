"""The JSON values of a task's status. `peer/web/responses/task_status.py` describes their meaning.

They are dictionaries because several parts of the core and the daemon each add or replace some.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, TypedDict

from ...learning.score_fields import Assessment, SubmodelReport

if TYPE_CHECKING:
    from ...learning.evaluation import PooledEvaluation
    from ...status.status_fields import BlockFields, WaitExplanation, WaitFields
    from ...status.task_messages import MessageFields


class CoveredDevice(TypedDict):
    name: str
    as_of: int | None
    is_online: bool


class CoverageFields(TypedDict):
    """The devices whose rows a model holds, and those whose rows it lacks."""

    devices: list[CoveredDevice]
    missing: list[str]
    is_unfinished: bool
    summary: str | None


class ApprovalFields(TypedDict):
    """An approval that the owner can give."""

    kind: str
    exposes: str
    rows: int | None
    smallest_group: int | None
    per_site: str | None
    devices: list[str]
    next: str


class SnapshotFields(TypedDict):
    """The stored copy of a dataset, and the policy that protects it."""

    has_copy: bool
    is_waived: bool
    policy: str
    waiting_rows: int


class LedgerStatus(TypedDict):
    """The release rule's part in the status of a task or study."""

    blocked: BlockFields | None
    approval: ApprovalFields | None
    contributors: list[str]
    is_included: bool
    is_current: bool
    snapshot: SnapshotFields | None


class ServedFields(TypedDict):
    """The record of the served model (`served_record.py`)."""

    revision: str
    run: int | None
    origin: str
    n_devices: int | None
    n_rows: int | None
    is_estimated: bool
    contributors: list[str] | None
    own_rows: str
    is_source_unusable: bool
    may_hold_removed_rows: bool
    is_unfinished: bool
    is_converged: bool
    phase: str
    progress: float | None
    wait: str | None


class WithdrawalFields(TypedDict):
    """The fate of the rows of a device that has left, is paused, or whose grant has expired."""

    state: str
    is_removed: bool | None
    is_imminent: bool
    finding: str
    why: str


class UnreadRows(TypedDict):
    """The appended rows that wait for an update, and when they are due."""

    rows: int
    due_rows: int
    due_at: float


class RoundFields(TypedDict):
    round: int
    devices: int
    examples: int
    metrics: dict[str, float]


class TrainingFields(TypedDict):
    """The progress of a custom model's training run."""

    round: int
    rounds: int
    is_endless: bool
    epsilon: float | None
    devices: list[dict[str, Any]]
    cluster: str | None
    stopped: str | None
    history: list[RoundFields]


class SuspectCellFields(TypedDict):
    """A cell that the warning names, with the mapping entry that confirms it."""

    location: str
    column: str
    key: str
    value: str


class TaskStatus(TypedDict, total=False):
    """The status of a task, or the fields that one component contributes to it."""

    id: str
    name: str
    model: str
    created: int
    cluster: str
    served: ServedFields
    served_id: str
    state: str
    wait: WaitFields | None
    why: str | None
    next: str | None
    notice: str | None
    warning: str | None
    messages: list[MessageFields]
    other_waits: list[WaitExplanation]
    unreadable: list[str]
    suspect_cells: list[SuspectCellFields]
    is_forgotten: bool | None
    withdrawal: WithdrawalFields

    rows: int | None
    test_rows: int | None
    peers: int | None
    rows_total: int | None
    is_peers_estimated: bool
    is_rows_estimated: bool
    is_settled: bool
    training_progress: float
    withdrawal_warning: str
    epoch: int
    exchanges: int
    in_doubt: int
    bytes_sent: int
    bytes_received: int

    metric: str | None
    alone: float | None
    now: float | None
    alarm: str | None
    history: list[list[float]]
    history_alone: list[list[float]]
    history_now: list[list[float]]
    joined: list[list[float | str]]
    typical_error: Mapping[str, float | str | None] | None
    recall_alone: Mapping[str, float | None] | None
    recall: Mapping[str, float | None] | None
    importance: Mapping[str, float] | None
    evaluation: PooledEvaluation | None
    assessment: Assessment | None
    submodels: SubmodelReport | None
    custom: TrainingFields

    blocked: BlockFields | None
    approval: ApprovalFields | None
    contributors: list[str] | None
    is_included: bool | None
    is_current: bool | None
    snapshot: SnapshotFields | None
    coverage: CoverageFields | None

"""The fields that the core contributes to a task's status.

They stay a dictionary of records, because several components each add or replace some, and the
order in which they do so is the order of the JSON keys. `peer/schemas/responses/task_status.py`
has the schema of the whole status, with the daemon's own fields.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TypedDict

from ....learning.score_fields import Assessment, Evaluation, Submodels, TypicalError
from ....status.status_fields import BlockedCause, OtherWait, WaitStatus
from ....status.task_messages import TaskMessage
from ....status.task_records import (
    Coverage,
    CustomProgress,
    ModelVersions,
    PendingApproval,
    Served,
    SnapshotStatus,
    SuspectCell,
    Withdrawal,
)


class LedgerStatus(TypedDict):
    """The release rule's part in the status of a task or study."""

    blocked: BlockedCause | None
    approval: PendingApproval | None
    contributors: list[str]
    is_included: bool
    is_current: bool
    snapshot: SnapshotStatus | None


class TaskStatus(TypedDict, total=False):
    """The status of a task, or the fields that one component contributes to it."""

    id: str
    name: str
    model: str
    created: int
    is_undescribed: bool
    cluster: str
    served: Served
    served_id: str
    model_history: ModelVersions
    state: str
    wait: WaitStatus | None
    why: str | None
    next: str | None
    notice: str | None
    warning: str | None
    messages: list[TaskMessage]
    other_waits: list[OtherWait]
    unreadable: list[str]
    suspect_cells: list[SuspectCell]
    is_forgotten: bool | None
    withdrawal: Withdrawal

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
    typical_error: TypicalError | None
    recall_alone: Mapping[str, float | None] | None
    recall: Mapping[str, float | None] | None
    importance: Mapping[str, float] | None
    evaluation: Evaluation | None
    assessment: Assessment | None
    submodels: Submodels | None
    custom: CustomProgress

    blocked: BlockedCause | None
    approval: PendingApproval | None
    contributors: list[str] | None
    is_included: bool | None
    is_current: bool | None
    snapshot: SnapshotStatus | None
    coverage: Coverage | None

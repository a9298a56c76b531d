"""Response schemas for vertical federated learning tasks."""

from __future__ import annotations

from typing import Literal

from msgspec import UNSET, UnsetType

from ...consent.short_forms import ShortForm
from ...local_api.response_model import ResponseModel
from ...status.status_fields import WaitStatus


class DeviceColumns(ResponseModel, frozen=True):
    """A device's name and the feature columns that it provides for vertical federated learning."""

    name: str
    columns: list[str]


class ReceivedOffer(DeviceColumns, frozen=True):
    """The columns that the device with the given `id` has offered to this one."""

    id: str


class ScoreRequest(ResponseModel, frozen=True):
    """Another device's request for this device's partial predictions in a vertical task, which
    awaits the owner's approval.

    `rows` counts the requested records, and `examples` lists a few of their identifiers.
    """

    digest: str
    rows: int
    examples: list[str]


class VerticalReport(ResponseModel, frozen=True):
    """This device's row counts and test scores for a vertical federated learning task.

    Only the device that created the task, which holds any labels, has scores. `dropped` names the
    features that were excluded because their rare values could identify individual rows.
    `clipped` names the columns whose gross errors are clipped, and `determined_columns` those whose
    values the scores would reveal.
    """

    batches: int | UnsetType = UNSET
    matched_rows: int | UnsetType = UNSET
    train_rows: int | UnsetType = UNSET
    test_rows: int | UnsetType = UNSET
    replaced_rows: int | UnsetType = UNSET
    answered_rows: int | UnsetType = UNSET
    columns: int | UnsetType = UNSET
    determined_columns: list[str] | UnsetType = UNSET
    dropped: list[str] | UnsetType = UNSET
    clipped: list[str] | UnsetType = UNSET
    metric: str | UnsetType | None = UNSET
    alone: float | UnsetType | None = UNSET
    joint: float | UnsetType | None = UNSET
    log_loss: float | UnsetType | None = UNSET
    note: str | UnsetType | None = UNSET
    request: ScoreRequest | UnsetType = UNSET
    is_erased: bool | UnsetType = UNSET


class VerticalTaskStatus(ResponseModel, frozen=True):
    """The definition and state of a vertical federated learning task.

    The first of `parties` created the task and holds any labels. `progress` is the completed
    fraction of training. `form` is the consent text of the task, and `request_form` that of a
    request for scores that waits for the owner.
    """

    id: str
    name: str
    about: str
    model: str
    target: str
    splines: bool
    is_lead: bool
    source: str
    join_on: str
    id_kind: str
    bucket_s: int
    parties: list[DeviceColumns]
    estimated_s: int
    estimated_bytes: int
    form: ShortForm
    request_form: ShortForm | None
    disclosures: list[str]
    warning: str
    reuse_warning: str
    disclose_values: bool
    predictions: str
    reveals_values: bool
    state: Literal["offered", "waiting", "training", "ready", "failed", "left"]
    stage: str | None
    progress: float | None
    wait: WaitStatus | None
    why: str | None
    next: str | None
    report: VerticalReport
    notes: list[str] | UnsetType = UNSET


class VerticalStatus(ResponseModel, frozen=True):
    """This device's vertical federated learning tasks, and the feature columns that other devices
    have offered for such tasks.
    """

    tasks: list[VerticalTaskStatus]
    offers: list[ReceivedOffer]
    offered_to: list[str]
    """The names of the devices to which this one has offered columns."""


class JointPredictions(ResponseModel, frozen=True):
    """The predictions of a vertical federated model, with one row per input row.

    The column `used` is "joint", or "local" if only this device's features were available. It is
    "none" in the `refused` rows, whose other cells are empty. If a partner has repeated scores that
    predate a change to its table, a further column, `scored_on`, has their dates. `notes` explain
    all three.
    """

    columns: list[str]
    rows: list[list[str | float]]
    joint_rows: int
    classes: list[str]
    notes: list[str]
    next: str | None
    refused: int = 0

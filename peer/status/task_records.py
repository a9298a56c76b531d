"""The records in a task's status that describe its model, its contributors and its training."""

from __future__ import annotations

from typing import Literal

from ..local_api.response_model import ResponseModel
from ..text.reading_doubt import ReadingDoubt

DeviceState = Literal["training", "late", "idle", "absent", "left", "finished"]
StopReason = Literal["rounds", "plateau", "target"]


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
    state: DeviceState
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
    stopped: StopReason | None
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


class UnreadRows(ResponseModel, frozen=True):
    """The `rows` that were appended to a large table and wait for more. They are due at `due_rows`,
    or at the Unix time `due_at`.
    """

    rows: int
    due_rows: int
    due_at: float


class OpenQuestion(ResponseModel, frozen=True):
    """A question about how this device's file is read, with the command for either answer. If it
    `has_waiting_rows`, the task goes on without the new rows or files in question. `doubt` holds
    the answers as mapping entries, or as options of the source.
    """

    text: str
    if_yes: str
    if_no: str
    has_waiting_rows: bool
    doubt: ReadingDoubt


class SuspectCell(ResponseModel, frozen=True):
    """A cell of this device that is probably an error. To confirm it, accept the task with `key`
    mapped to `value`. To confirm all values of its column, map "COLUMN: outliers" to "keep".
    """

    location: str
    column: str
    key: str
    value: str


class Served(ResponseModel, frozen=True):
    """The shared model with which this device predicts, as far as the device can know it.

    `revision` and `run` identify it; only gossip-trained models have runs. `version` names a kept
    model that is served instead of the newest. `contributors` is null where only their number is
    known. `own_rows` compares it with the rows that were last read.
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
    version: int | None = None


class KeptVersion(ResponseModel, frozen=True):
    """A settled model that this device has kept, with its accuracy or R² on the device's rows.

    In a large network, `devices` names only some of the `n_devices`.
    """

    version: int
    kept_at: float
    n_devices: int
    n_rows: int
    devices: list[str]
    score: float | None


class ModelVersions(ResponseModel, frozen=True):
    """The kept models of a gossip-trained task, oldest first.

    The device serves the version `pinned`, or the version `held` while the newest model is clearly
    worse, or the newest if both are null. `changed_devices` have changed their rows since the
    better model, as far as this device knows. `summary` explains this, or the last deletion of kept
    models. It `is_notable` if it concerns the served model.
    """

    models: list[KeptVersion]
    pinned: int | None
    held: int | None
    changed_devices: list[str] | None
    summary: str | None
    is_notable: bool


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

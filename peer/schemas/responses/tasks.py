"""Response schemas for task definitions and their acceptance."""

from __future__ import annotations

from typing import Literal

import msgspec
from msgspec import UNSET, UnsetType

from protocol.cards.forecasts import ReadingKind
from protocol.cards.task_definitions import TaskDefinitions

from ...consent.short_forms import ShortForm
from ...learning.score_fields import Detail
from ...local_api.response_model import Number, ResponseModel
from .device_status import Outlet


class CustomModel(ResponseModel, frozen=True):
    """A summary of a user-defined model: its parameter count, its memory use and, in `terms`, its
    training settings as text.

    `total_epsilon` is this device's privacy loss after all rounds, including those of earlier
    tasks, or null without noise.
    """

    protocol: str
    parameters: int
    tensors: int
    memory_bytes: int
    terms: dict[str, str]
    earlier_rounds: int
    total_epsilon: float | None


class Column(ResponseModel, frozen=True):
    """A feature column of a task, with its unit, range and encoding. `is_gappy` is true if it may
    have missing values.
    """

    name: str
    is_gappy: bool
    unit: str | None
    low: float | None
    high: float | None
    is_category: bool | None
    source: str | None
    texts: list[str] | None
    is_other: bool | None
    part: str | None


class Thresholds(ResponseModel, frozen=True):
    """The minimum number of devices, and of rows per device, that a task requires.

    Under secure aggregation, `max_rows` limits the rows per device, and `colluders` is the number
    of colluding devices to tolerate.
    """

    min_rows: int
    min_peers: int
    max_rows: int | UnsetType = UNSET
    colluders: int | UnsetType = UNSET


class Settings(ResponseModel, frozen=True):
    """A task's model hyperparameters, other than the regularization strength."""

    size: int | UnsetType = UNSET
    gamma: float | UnsetType = UNSET
    hidden: list[int] | UnsetType = UNSET
    strategy: str | UnsetType = UNSET
    solver: str | UnsetType = UNSET
    seed: int | UnsetType = UNSET
    learning_rate: float | UnsetType = UNSET
    depth: int | UnsetType = UNSET
    bins: int | UnsetType = UNSET
    min_leaf: int | UnsetType = UNSET
    column_fraction: float | UnsetType = UNSET
    patience: int | UnsetType = UNSET
    class_weight: str | UnsetType = UNSET
    auto_tune: bool | UnsetType = UNSET


class PlainGrant(ResponseModel, frozen=True, kw_only=True):
    """The owner's consent terms for a task in their stored form, with times of day in minutes since
    midnight and peers by id.
    """

    until: float | None
    hours: tuple[int, int] | None
    every_s: float
    only: list[str] | None
    not_on_battery: bool
    not_metered: bool
    publish: Outlet | None
    is_whole: bool
    record: str | None
    shut: str | None
    standing: str | UnsetType = UNSET
    ends_apart: tuple[float | None, float | None] | UnsetType = UNSET


class Leaving(ResponseModel, frozen=True):
    """A summary of the information that this device discloses by taking part in a task.

    `sums`, `weights` and `scores` count the values of each type, and `bytes` is the size of the
    statistics per transfer. `texts` tells whether row counts are revealed for each category or each
    pair of categories. `shows` describes any values of individual rows that all peers see.
    `is_own_seen` is true if the first partner in an epoch sees this device's unmixed statistics.
    `is_exact` is true if a rebuilt model retains no influence of devices that left.
    """

    sums: int
    bytes: int
    weights: int
    scores: int
    texts: Literal["each", "pair"] | None
    shows: str | None
    is_own_seen: bool
    is_exact: bool


class ForecastSettings(ResponseModel, frozen=True):
    """The `step` of a forecast task in seconds and its `horizon` in steps. If `is_counter` is null,
    each device detects running totals.
    """

    step: int
    horizon: int
    is_counter: bool | None
    readings: ReadingKind | None = None
    is_mixed: bool | None = None


class Task(ResponseModel, frozen=True, kw_only=True):
    """A learning task's definition, with the owner's decision on whether this device takes part.

    `target_range` bounds a numeric target under secure aggregation. `obstacle` explains why this
    device cannot take part. `unknown` lists settings that require newer software. `leaves`
    summarizes the data that participants disclose, and `disclosure` states it in sentences.
    `removal` says when a departed device's rows leave the model. `expected` lists the devices that
    the first aggregate waits for.

    Any change to the definition changes `id`. `original_id` identifies the author's latest
    revision, without classes or categories that others added. Routes still accept the `former_ids`.
    """

    id: str
    name: str
    about: str
    model: str
    alpha: float
    columns: list[Column]
    settings: Settings
    is_evaluated: bool
    target: str
    target_range: tuple[float, float] | UnsetType = UNSET
    classes: list[str]
    thresholds: Thresholds
    encoding: str
    protocol: str | UnsetType = UNSET
    structure: list[str] | UnsetType = UNSET
    cluster_names: list[str] | UnsetType = UNSET
    cluster: str | UnsetType = UNSET
    extra_targets: list[str] | UnsetType = UNSET
    optional_columns: bool | UnsetType = UNSET
    local_columns: list[str] | UnsetType = UNSET
    """The text columns that each device may read for its own model. Nothing about them is sent."""
    definitions: TaskDefinitions | UnsetType = UNSET
    definition_lines: list[str] | UnsetType = UNSET
    """The derived columns and the population as text."""
    forecast: ForecastSettings | UnsetType = UNSET
    custom: CustomModel | UnsetType = UNSET
    privacy: str
    author: str
    author_name: str
    maintainer: str | UnsetType | None = UNSET
    maintainer_name: str | UnsetType | None = UNSET
    created: int
    ends: int | None
    leaves: str
    leaving: Leaving | None
    disclosure: list[str]
    form: ShortForm | UnsetType | None = UNSET
    removal: str
    has_frozen_rows: bool | UnsetType = UNSET
    """True if this device's rows stay in the last secure model while this revision waits."""
    waiver: str | None
    model_title: str
    updates: Literal["immediate", "per-site", "batched"] | None
    epsilon: float | None
    min_version: str | None
    expected: list[str]
    is_extensible: bool
    accepts_proposals: bool
    original_id: str
    former_ids: list[str]
    is_closed: bool
    stopping: str
    obstacle: str | None
    unknown: list[str]
    decision: str
    declined: Literal["later", "forever"] | None
    grant: PlainGrant | None


class Tasks(ResponseModel, frozen=True):
    """The definitions of all tasks that this device knows."""

    tasks: list[Task]


class TaskNamed(ResponseModel, frozen=True):
    """The full id of the task that the request referred to."""

    id: str


class RowsReport(ResponseModel, frozen=True):
    """A summary of the local data loaded for a task: its row and class counts, and the scores of a
    model trained on it alone.

    Under secure aggregation, `origin` identifies the dataset across all tasks that use it.
    """

    rows: int
    train_rows: int
    test_rows: int
    missing: int
    classes: dict[str, int]
    metric: str | None
    alone: Number
    detail: Detail | None
    notes: list[str]
    origin: str | UnsetType = UNSET
    view: str | UnsetType = UNSET
    origin_label: str | UnsetType = UNSET


class Accepted(ResponseModel, frozen=True):
    """The response to accepting a task: its id and a summary of the local data loaded for it."""

    id: str
    report: RowsReport | UnsetType = UNSET


class TaskLeft(ResponseModel, frozen=True):
    """The response to leaving a task: its id, and notes on erased rows that other work keeps."""

    id: str
    notes: list[str]


class ProposedValues(ResponseModel, frozen=True):
    """The local classes and categories that this device could propose for a task.

    `doubtful` lists labels that may be other names for existing classes. If there are any, nothing
    is proposed. `rare` counts the rows of each label that is left out, because fewer than five have
    it. `omitted` names the columns for whose values the card has no room.
    """

    classes: list[str]
    categories: dict[str, list[str]]
    doubtful: list[str]
    rare: dict[str, int] = msgspec.field(default_factory=dict)
    omitted: tuple[str, ...] = ()

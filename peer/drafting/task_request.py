"""The body of `POST /tasks`: a task card without the fields that the daemon adds when it signs
it.
"""

from __future__ import annotations

import unicodedata
from typing import Annotated, Any, Final

import msgspec
from msgspec import Meta

from protocol.cards.forecasts import ReadingKind
from protocol.cards.task_definitions import TaskDefinitions
from protocol.cards.task_drafts import derive_needs
from protocol.cards.tasks import DEFAULT_MIN_ROWS, Task
from protocol.model_registry import KINDS
from protocol.secagg.attendance import DEFAULT_WAIT_FOR_ABSENT_S
from protocol.versions import parse_version
from protocol.wire import WireError

from .. import __version__
from ..local_api.request_model import RequestModel

DEFAULT_UPDATES: Final = "batched"
"""The update policy of a secure task whose request names none."""

_ORIGINAL_COLUMN_FIELDS: Final = {"unit": None, "low": None, "high": None}
"""The optional fields of a column that requests state even if they are empty."""


class NewColumn(RequestModel, frozen=True):
    """A feature column in a request to create a task. `is_gappy` is true if it may have missing
    values.
    """

    name: str
    is_gappy: bool = False
    unit: str | None = None
    low: float | None = None
    high: float | None = None
    is_category: bool | None = None
    source: str | None = None
    texts: tuple[str, ...] | None = None
    is_other: bool | None = None
    part: str | None = None

    @property
    def origin(self) -> str:
        """The name of the table column from which this feature is read or derived."""
        return self.source or self.name

    @property
    def has_single_category(self) -> bool:
        """True if this feature encodes a categorical column of which only one category is known."""
        return bool(self.is_other) and len(self.texts or ()) == 1


class NewTarget(RequestModel, frozen=True):
    """The target column of a new task. `low` and `high` bound a numeric target under secure
    aggregation.
    """

    name: str = ""
    classes: tuple[str, ...] = ()
    low: float | None = None
    high: float | None = None


class NewThresholds(RequestModel, frozen=True):
    """The minimum number of devices, and of rows per device, that a new task requires.

    Under secure aggregation, `max_rows` limits the rows per device, and `colluders` is the number
    of colluding devices to tolerate.
    """

    min_rows: int = DEFAULT_MIN_ROWS
    min_peers: int = 2
    max_rows: int | None = None
    colluders: int | None = None


class NewSettings(RequestModel, frozen=True):
    """The model hyperparameters in a request to create a task. Omitted fields use the model's
    defaults.
    """

    size: int | None = None
    gamma: float | None = None
    hidden: tuple[int, ...] | None = None
    strategy: str | None = None
    solver: str | None = None
    seed: int | None = None
    learning_rate: float | None = None
    depth: int | None = None
    bins: int | None = None
    min_leaf: int | None = None
    column_fraction: float | None = None
    patience: int | None = None
    class_weight: str | None = None
    auto_bins: bool | None = None
    auto_tune: bool | None = None
    refine_tails: bool | None = None


class NewForecast(RequestModel, frozen=True):
    """The `step` of a forecast in seconds, and its `horizon` in steps. `is_counter` and `readings`
    tell what the column measures.

    Devices serve a mixture of the model and simple forecasts, unless `is_mixed` is false or null.
    """

    step: int
    horizon: int
    is_counter: bool | None = None
    readings: ReadingKind | None = None
    is_mixed: bool | None = True


class NewTask(RequestModel, frozen=True):
    """A request to create a task. The daemon adds the network, author, creation time and required
    capabilities.

    `POST /tasks` requires `privacy`, which is "sums" for secure aggregation or "open". A draft for
    `POST /tasks/plan` omits it.
    """

    name: str
    columns: tuple[NewColumn, ...]
    model: str
    target: NewTarget = NewTarget()
    about: str = ""
    alpha: float | None = None
    protocol: str = "gossip"
    encoding: str = "int8"
    privacy: str | None = None
    thresholds: NewThresholds = NewThresholds()
    ends: int | None = None
    settings: NewSettings | None = None
    is_evaluated: bool = False
    updates: str | None = None
    expected: tuple[Annotated[str, Meta(pattern="^[0-9a-f]{64}$")], ...] | None = None
    is_extensible: bool | None = None
    epsilon: float | None = None
    min_version: str | None = None
    clusters: int | None = None
    prunes_clusters: bool | None = None
    cluster_names: tuple[str, ...] | None = None
    extra_targets: tuple[NewTarget, ...] | None = None
    optional_columns: bool | None = None
    stores_statistics: bool | None = None
    wait_for_absent: int | None = None
    is_validated: bool | None = None
    definitions: TaskDefinitions | None = None
    forecast: NewForecast | None = None
    has_adaptive_clipping: bool | None = None
    local_columns: tuple[str, ...] | None = None

    @property
    def has_submodels(self) -> bool:
        """True if the task trains several models: one per cluster of devices, per target or per set
        of available columns.
        """
        return bool(self.clusters or self.extra_targets or self.optional_columns)

    @property
    def needs(self) -> tuple[str, ...]:
        """The capabilities that a peer needs to take part."""
        return derive_needs(msgspec.structs.asdict(self)) or ()

    def to_json(self) -> dict[str, Any]:
        """Return the request as JSON values. Unset fields are omitted."""
        fields: dict[str, Any] = _normalize(msgspec.to_builtins(self))
        fields["columns"] = [_ORIGINAL_COLUMN_FIELDS | column for column in fields["columns"]]
        return fields

    def build_card(self, network: bytes, author: bytes, created: int) -> Task:
        """Build an unsigned task definition from this request. Raises WireError naming the invalid
        field.
        """
        if self.privacy is None:
            raise WireError(
                'Task.privacy: choose "sums" for secure aggregation or "open", or let POST /tasks/plan choose'
            )
        if self.privacy == "sums" and self.updates is None:
            wait_s = self.wait_for_absent
            if wait_s is None:
                wait_s = DEFAULT_WAIT_FOR_ABSENT_S
            request = msgspec.structs.replace(self, updates=DEFAULT_UPDATES, wait_for_absent=wait_s)
            return request.build_card(network, author, created)
        if self.ends is not None and self.ends <= created:
            raise WireError("Task.ends: the task would be over before it begins")
        fields = _normalize(msgspec.to_builtins(self))
        fields["is_evaluated"] = self.is_evaluated or None
        if self.alpha is None:
            fields["alpha"] = KINDS[self.model].alpha if self.model in KINDS else 0.0
        if self.expected is not None:
            fields["expected"] = tuple(sorted(set(map(bytes.fromhex, self.expected))))
        if parse_version(self.min_version) > parse_version(__version__):
            raise WireError(f"Task.min_version: this device itself runs {__version__}")
        return Task(
            **fields, needs=self.needs or None, network=network, author=author, created=created
        )


def _normalize(value: Any) -> Any:
    """Recursively drop fields that are None and normalize text to NFC, which the wire format
    requires.
    """
    match value:
        case dict():
            return {k: _normalize(v) for k, v in value.items() if v is not None}
        case list() | tuple():
            return tuple(_normalize(v) for v in value)
        case str():
            return unicodedata.normalize("NFC", value)
        case _:
            return value

"""Request body schemas of the REST API and their parsing.

An unknown field is an error that suggests the closest known name, so that a misspelled threshold is never silently ignored.
"""

from __future__ import annotations

import difflib
import re
import unicodedata
from collections.abc import Mapping
from typing import Annotated, Any, Literal, TypeVar

import msgspec
from msgspec import Meta

from protocol.model_registry import KINDS
from protocol.task_drafts import derive_needs
from protocol.tasks import DEFAULT_MIN_ROWS, Task
from protocol.versions import parse_version
from protocol.wire import WireError

from .. import __version__
from ..api_client import ControlError, Exit
from ..home.config import TaskTable

MIN_INVITE_S = 60
"""Minimum lifetime of an invite in seconds, which leaves time to type it on another device."""

MAX_INVITE_S = 7 * 24 * 3600
"""Maximum lifetime of an invite in seconds. It is limited because an invite is a credential that may linger in a chat history."""

DEFAULT_INVITE_S = 600

MAX_AUDIT_ENTRIES = 10_000
"""Maximum number of audit log entries per response, about 4 MB."""


class RequestModel(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Base class of request bodies, which rejects unknown fields."""


class NewColumn(RequestModel, frozen=True):
    """A feature column in a request to create a task. `is_gappy` is true if it may have missing values."""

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


class NewTarget(RequestModel, frozen=True):
    """The target column of a new task. `low` and `high` bound a numeric target under secure aggregation."""

    name: str = ""
    classes: tuple[str, ...] = ()
    low: float | None = None
    high: float | None = None


class NewThresholds(RequestModel, frozen=True):
    """The minimum number of devices, and of rows per device, that a new task requires.

    Under secure aggregation, `max_rows` limits the rows per device, and `colluders` is the number of colluding devices to tolerate.
    """

    min_rows: int = DEFAULT_MIN_ROWS
    min_peers: int = 2
    max_rows: int | None = None
    colluders: int | None = None


class NewSettings(RequestModel, frozen=True):
    """The model hyperparameters in a request to create a task. Omitted fields use the model's defaults."""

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


class NewTask(RequestModel, frozen=True):
    """A request to create a task. The daemon adds the network, author, creation time and required capabilities."""

    name: str
    columns: tuple[NewColumn, ...]
    model: str
    target: NewTarget = NewTarget()
    about: str = ""
    alpha: float | None = None
    protocol: str = "gossip"
    encoding: str = "int8"
    privacy: str = "open"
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

    def build_card(self, network: bytes, author: bytes, created: int) -> Task:
        """Build an unsigned task definition from this request. Raises WireError naming the invalid field."""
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
        needs = derive_needs(fields | {"columns": self.columns})
        return Task(**fields, needs=needs, network=network, author=author, created=created)


class ServingChoice(RequestModel, frozen=True):
    """A request to change the model variant, class weights or decision threshold used for predictions. Omitted fields are unchanged."""

    use: Literal["shared", "personalized", "local", "best"] | None = None
    class_weight: Literal["none", "balanced"] | None = None
    threshold: Annotated[float, msgspec.Meta(gt=0, lt=1)] | None = None

    def apply(self, table: TaskTable, task: Mapping[str, Any]) -> TaskTable:
        """Return a task's local configuration updated with the requested prediction and train/test split options.

        Raises ControlError if an option does not suit the task.
        """
        if self.use not in (None, "shared") and not task["target"]:
            raise ControlError(f"{task['name']} has no target, so it has only a shared model.", None, Exit.USAGE)
        if self.class_weight == "balanced" and not task["classes"]:
            raise ControlError(f"{task['name']} has no classes to weight.", None, Exit.USAGE)
        if self.threshold not in (None, 0.5) and len(task["classes"]) != 2:
            raise ControlError("A decision threshold needs a task with exactly two classes.", None, Exit.USAGE)
        given = {name: getattr(self, name, None) for name in (*table.serving, "split_by", "split_time", "sample_weight")}
        if (is_shared := getattr(self, "share_rare_columns", None)) is not None:
            given["share_rare_columns"] = is_shared and task["id"]  # A later task of the same name must not inherit the approval.
        if self.class_weight is not None and self.threshold is None:
            given["threshold"] = 0.5  # An earlier threshold would override the class weights.
        return msgspec.structs.replace(table, **{name: value or None for name, value in given.items() if value is not None})


class Acceptance(ServingChoice, frozen=True):
    """A request to take part in a task, with the local data to use.

    Omitted fields keep their current value or default to [rows] in config.toml. If `at_once` is true, the data is aggregated
    immediately, even if other members could then infer it by subtracting two aggregates.
    """

    source: str | None = None
    map: dict[str, str] | None = None
    test: str | None = None
    holdout: float | None = None
    split_by: str | None = None
    split_time: str | None = None
    at_once: bool = False
    cluster: str | None = None
    share_rare_columns: bool | None = None
    sample_weight: str | None = None


class Departure(RequestModel, frozen=True):
    """A request to leave a task.

    `erase` also deletes its local state. If `at_once` is true, this device's data is removed from the model immediately, even if other
    members could then infer it by subtracting two aggregates.
    """

    erase: bool = False
    at_once: bool = False


class Entry(RequestModel, frozen=True):
    """A login request with the token of a login link (`word`) or, from another device, the owner's password."""

    word: str = ""
    password: str = ""


class Newest(RequestModel, frozen=True):
    """Query parameters of the audit log endpoint. `last` is the number of most recent entries to return."""

    last: Annotated[int, Meta(ge=0, le=MAX_AUDIT_ENTRIES)] = 0


B = TypeVar("B", bound=RequestModel)


def parse_body(schema: type[B], data: bytes) -> B:
    """Parse and validate a JSON request body, treating an empty body as `{}`. Raises ControlError if it is invalid."""
    try:
        return msgspec.json.decode(data or b"{}", type=schema)
    except msgspec.ValidationError as error:
        raise ControlError(_format_validation_error(schema, str(error)), None, Exit.USAGE) from None
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise ControlError(f"The request body is not valid JSON: {error}.", None, Exit.USAGE) from None


def _format_validation_error(schema: type[RequestModel], text: str) -> str:
    if not (unknown := re.search(r"unknown field `(.*?)`", text)):
        return text.replace("`", "'") + "."
    name, known = unknown[1][:64], sorted(_collect_field_names(schema))
    close = difflib.get_close_matches(name, known, n=1)
    return f"There is no field {name!r}" + (f"; did you mean {close[0]!r}?" if close else f"; there are: {', '.join(known)}.")


def _collect_field_names(schema: type[RequestModel]) -> set[str]:
    """Return the field names of a schema, including those of its nested schemas."""
    names = set(schema.__struct_fields__)
    for part in _NESTED_SCHEMAS.get(schema, ()):
        names |= _collect_field_names(part)
    return names


_NESTED_SCHEMAS: dict[type[RequestModel], tuple[type[RequestModel], ...]] = {NewTask: (NewColumn, NewTarget, NewThresholds, NewSettings)}


def _normalize(value: Any) -> Any:
    """Recursively drop fields that are None and normalize text to NFC, which the wire format requires."""
    match value:
        case dict():
            return {k: _normalize(v) for k, v in value.items() if v is not None}
        case list() | tuple():
            return tuple(_normalize(v) for v in value)
        case str():
            return unicodedata.normalize("NFC", value)
        case _:
            return value

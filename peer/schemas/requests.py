"""Request body schemas of the REST API and their parsing.

An unknown field is an error that suggests the closest known name, so that a misspelled threshold is
never silently ignored.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Annotated, Any, Literal

import msgspec
from msgspec import Meta

from ..drafting.task_request import NewColumn, NewSettings, NewTarget, NewThresholds
from ..drafting.task_request import NewTask as NewTask
from ..home.config import TaskTable
from ..local_api.request_model import RequestModel as RequestModel
from ..text.errors import ControlError, Exit

MIN_INVITE_S = 60
"""Minimum lifetime of an invite in seconds, which leaves time to type it on another device."""

MAX_INVITE_S = 30 * 24 * 3600
"""Maximum lifetime of an invite in seconds. It is limited because an invite is a credential that
may linger in a chat history.
"""

DEFAULT_INVITE_S = 600

MAX_AUDIT_ENTRIES = 10_000
"""Maximum number of audit log entries per response, about 4 MB."""


Caller = Literal["owner", "accept", "fit"]


class ServingChoice(RequestModel, frozen=True):
    """A request to change the model variant, class weights or decision threshold used for
    predictions. `positive` names the class of the threshold. Omitted fields are unchanged.
    """

    use: Literal["shared", "personalized", "local", "best", "auto"] | None = None
    class_weight: Literal["none", "balanced"] | None = None
    threshold: Annotated[float, msgspec.Meta(gt=0, lt=1)] | None = None
    positive: str | None = None

    def apply(self, table: TaskTable, task: Mapping[str, Any]) -> TaskTable:
        """Return a task's local configuration updated with the requested prediction and train/test
        split options.

        Raises ControlError if an option does not suit the task.
        """
        if self.use not in (None, "shared") and not task["target"]:
            raise ControlError(
                f"{task['name']} has no target, so it has only a shared model.", None, Exit.USAGE
            )
        if self.class_weight == "balanced" and not task["classes"]:
            raise ControlError(f"{task['name']} has no classes to weight.", None, Exit.USAGE)
        if self.threshold not in (None, 0.5) and len(task["classes"]) != 2:
            raise ControlError(
                "A decision threshold needs a task with exactly two classes.", None, Exit.USAGE
            )
        if self.positive is not None and self.positive not in task["classes"]:
            remedy = f"name one of: {', '.join(task['classes'])}" if task["classes"] else None
            raise ControlError(
                f"{task['name']} has no class {self.positive!r}.", remedy, Exit.USAGE
            )
        given = {
            name: getattr(self, name, None)
            for name in (*table.serving, "positive", "split_by", "split_time", "sample_weight")
        }
        if (is_shared := getattr(self, "share_rare_columns", None)) is not None:
            # A later task of the same name must not inherit the approval.
            given["share_rare_columns"] = is_shared and task["id"]
        if self.class_weight is not None and self.threshold is None:
            given["threshold"] = 0.5  # An earlier threshold would override the class weights.
        if (given["threshold"] or table.threshold) == 0.5:
            if self.positive is not None and self.threshold is None:
                raise ControlError(
                    "A positive class needs a threshold.", "add --threshold", Exit.USAGE
                )
            given["positive"] = ""
        return msgspec.structs.replace(
            table, **{name: value or None for name, value in given.items() if value is not None}
        )


class Proposal(RequestModel, frozen=True):
    """A request to add classes and categories to a task definition, where every member sees
    them.
    """

    classes: tuple[str, ...] = ()
    categories: dict[str, tuple[str, ...]] = msgspec.field(default_factory=dict)


class Acceptance(ServingChoice, frozen=True):
    """A request to take part in a task, with the local data to use.

    Omitted fields keep the value that they last had for a task of this name, or default to [rows]
    in config.toml. So do the entries of `map`, where an empty value removes one. If `at_once` is
    true, the data is aggregated immediately, even if other members could then infer it by
    subtracting two aggregates. `proposal` is added to the task's card first. `share` names the
    task's columns that it may read although this device withholds them. No entry of `map` does.

    The Python API sets `caller`. With "fit", the request only gives rows to an accepted task. With
    "accept", it cannot undo a refusal or agree to more than the owner last did.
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
    proposal: Proposal | None = None
    caller: Caller = "owner"
    share: tuple[str, ...] = ()


class Departure(RequestModel, frozen=True):
    """A request to leave a task.

    `erase` also deletes its local state. If `at_once` is true, this device's data is removed from
    the model immediately, even if other members could then infer it by subtracting two aggregates.
    """

    erase: bool = False
    at_once: bool = False


class Entry(RequestModel, frozen=True):
    """A login request with the token of a login link (`word`) or, from another device, the owner's
    password.
    """

    word: str = ""
    password: str = ""


class Newest(RequestModel, frozen=True):
    """Query parameters of the audit log endpoint. `last` is the number of most recent entries to
    return.
    """

    last: Annotated[int, Meta(ge=0, le=MAX_AUDIT_ENTRIES)] = 0


def parse_body[B: RequestModel](schema: type[B], data: bytes) -> B:
    """Parse and validate a JSON request body, treating an empty body as `{}`. Raises ControlError
    if it is invalid.
    """
    try:
        return msgspec.json.decode(data or b"{}", type=schema)
    except msgspec.ValidationError as error:
        raise ControlError(_format_validation_error(schema, str(error)), None, Exit.USAGE) from None
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise ControlError(
            f"The request body is not valid JSON: {error}.", None, Exit.USAGE
        ) from None


def _format_validation_error(schema: type[RequestModel], text: str) -> str:
    import difflib

    if not (unknown := re.search(r"unknown field `(.*?)`", text)):
        return text.replace("`", "'") + "."
    name, known = unknown[1][:64], sorted(_collect_field_names(schema))
    close = difflib.get_close_matches(name, known, n=1)
    return f"There is no field {name!r}" + (
        f"; did you mean {close[0]!r}?" if close else f"; there are: {', '.join(known)}."
    )


def _collect_field_names(schema: type[RequestModel]) -> set[str]:
    """Return the field names of a schema, including those of its nested schemas."""
    names = set(schema.__struct_fields__)
    for part in _NESTED_SCHEMAS.get(schema, ()):
        names |= _collect_field_names(part)
    return names


_NESTED_SCHEMAS: dict[type[RequestModel], tuple[type[RequestModel], ...]] = {
    NewTask: (NewColumn, NewTarget, NewThresholds, NewSettings)
}

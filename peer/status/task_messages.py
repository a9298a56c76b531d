"""The warnings and notes in a task's status, and the doubts about data among them.

The fields `warning`, `notice` and `alarm` each join their messages into one text. The list
`messages` keeps them apart, so that an interface can rank them and an owner can dismiss a doubt.
"""

from __future__ import annotations

import zlib
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, Literal

from ..local_api.response_model import ResponseModel
from ..text.user_messages import join_messages
from .doubt_kinds import DoubtKind

MessageField = Literal["warning", "notice", "alarm"]
MESSAGE_FIELDS: Final[tuple[MessageField, ...]] = ("warning", "notice", "alarm")


class Doubt(ResponseModel, frozen=True):
    """The identity of a doubt about data. `POST /tasks/{id}/dismiss` takes its `kind`.

    `cause` is a checksum, against which a guessed value can be tested. `row` is the first row that
    is doubted, if that is only an estimate, and 0 otherwise.
    """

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


def make_message(field: MessageField, text: str) -> TaskMessage:
    """Return a message that cannot be dismissed."""
    return TaskMessage(field, text, None)


def make_doubt(
    field: MessageField, text: str, kind: DoubtKind, cause: str, row: int = 0
) -> TaskMessage:
    """Return a message that stays dismissed while `cause` is equal and `row` is close."""
    doubt = Doubt(kind, zlib.crc32(cause.encode()), row)
    return TaskMessage(field, text, doubt)


def add_messages(status: Mapping[str, Any], messages: Sequence[TaskMessage]) -> Any:
    """Return the fields of a task's status that change with further messages."""
    joined = [*_list_messages(status), *messages]
    return _join_fields(joined) if joined else {}


def hide_doubts(status: Mapping[str, Any], is_dismissed: Callable[[Doubt], bool]) -> dict[str, Any]:
    """Return the fields of a task's status that change without its dismissed doubts."""
    messages = _list_messages(status)
    hidden = [each for each in messages if each.doubt and is_dismissed(each.doubt)]
    if not hidden:
        return {}
    shown = [each for each in messages if each not in hidden]
    return _join_fields(shown) | {"dismissed": hidden}


def _list_messages(status: Mapping[str, Any]) -> list[TaskMessage]:
    if "messages" in status:
        return list(status["messages"])
    fields: tuple[MessageField, ...] = ("warning", "notice")
    messages = [make_message(field, status[field]) for field in fields if status.get(field)]
    if status.get("alarm"):
        messages.append(make_doubt("alarm", status["alarm"], "score", status["alarm"]))
    return messages


def _join_fields(messages: list[TaskMessage]) -> dict[str, Any]:
    fields: dict[str, Any] = {"messages": messages}
    for field in MESSAGE_FIELDS:
        texts = [each.text for each in messages if each.field == field]
        separator = "; " if field == "notice" else " "
        fields[field] = join_messages(*texts, separator=separator) if texts else None
    return fields

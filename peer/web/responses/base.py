"""The base class of response schemas, and the error response."""

from __future__ import annotations

from typing import Any, ClassVar

import msgspec

from ...text.user_messages import UserMessage

Number = float | None
"""A numeric value, or None if it is unavailable or not a number."""


class ResponseModel(msgspec.Struct, frozen=True, kw_only=True):
    """Base class of response schemas. Declare a field that may be absent as
    `... | UnsetType = UNSET`.
    """

    key_order: ClassVar[str] = ""
    """The first keys of the JSON object, separated by spaces. The other fields follow in their own
    order.

    Some released responses order their keys differently from their OpenAPI schema. Generated
    clients depend on the order of the schema, and `--json` prints that of the response.
    """

    def to_dict(self) -> dict[str, Any]:
        """Return the JSON values of the response, for code that the daemon shares with clients."""
        fields: dict[str, Any] = msgspec.to_builtins(order_keys(self), builtin_types=[UserMessage])
        return fields


def order_keys(value: object) -> object:
    """Replace the response records in a value by dictionaries that follow their `key_order`."""
    if isinstance(value, list) and value and isinstance(value[0], ResponseModel):
        return [order_keys(item) for item in value]
    if not isinstance(value, ResponseModel):
        return value
    names = dict(zip(value.__struct_encode_fields__, value.__struct_fields__, strict=True))
    fields = {}
    for key in dict.fromkeys([*value.key_order.split(), *names]):
        item = getattr(value, names[key])
        if item is not msgspec.UNSET:
            fields[key] = order_keys(item)
    return fields


class WaitAction(ResponseModel, frozen=True):
    """The action that ends a wait or repairs an error.

    `place` is null if it is taken on this device, and `control` if the page cannot take it.
    `options` names the options that a repair sets, and `operands` holds the last arguments of the
    command, such as the id of a device.
    """

    kind: str
    devices: list[str]
    place: str | None
    command: str
    control: str | None
    options: list[str] | msgspec.UnsetType = msgspec.UNSET
    operands: list[str] | msgspec.UnsetType = msgspec.UNSET


class MessageDetails(ResponseModel, frozen=True):
    """The values behind an error message: its wording without commands, the options that it
    suggests, its cause and its column.
    """

    plain: str
    options: dict[str, str]
    label: str | None
    cause: str | None
    column: str | None


class Fault(ResponseModel, frozen=True):
    """An error response: the message, a suggested next step and the corresponding CLI exit code."""

    error: str
    next: str | None
    exit: int
    action: WaitAction | msgspec.UnsetType = msgspec.UNSET
    details: MessageDetails | msgspec.UnsetType = msgspec.UNSET

"""The base class of the records that the daemon reports, and their conversion to JSON values.

A record is declared once, in the layer that computes it. The same class gives the OpenAPI schema of
the REST API, so its name, fields and docstring are public.
"""

from __future__ import annotations

from typing import Any, ClassVar

import msgspec

from ..text.user_messages import UserMessage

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


def expand_records(value: object) -> Any:
    """Replace every record in nested dictionaries and lists by a dictionary.

    Unlike `to_dict`, this keeps all other values as they are, including NumPy's scalars.
    """
    if isinstance(value, ResponseModel):
        value = order_keys(value)
    if isinstance(value, dict):
        return {key: expand_records(item) for key, item in value.items()}
    if isinstance(value, list) and value and isinstance(value[0], ResponseModel | dict):
        return [expand_records(item) for item in value]
    return value

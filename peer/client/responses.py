"""Typed access to the daemon's responses, whose schemas are in `peer.schemas.responses`.

`decode_response` validates a response and builds its schema. `view_response` gives the same
attributes without importing the schema, which would add a third to the start of `chinwag status`. A
view keeps the JSON value intact for `--json`. The routes in `routes.py` return views.
"""

from __future__ import annotations

import json
from typing import Any

from ..text.errors import ControlError, Exit


def decode_response[Response](value: object, schema: type[Response]) -> Response:
    """Convert a JSON response to its schema. Raise ControlError if it does not fit, as when an
    older daemon is still running.
    """
    import msgspec  # Commands that only print their help do not need it.

    try:
        return msgspec.convert(value, schema)
    except msgspec.ValidationError as error:
        sentence = f"The running daemon answered as another version of Chinwag: {error}."
        raise ControlError(sentence, "chinwag stop, then chinwag start", Exit.VERSION) from None


class _ResponseView(dict[str, Any]):
    """A JSON object whose fields are also attributes."""

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):
            raise AttributeError(name)
        return self.get(name)

    @property
    def copy(self) -> Any:
        """The field of `Status`, which the method of `dict` would hide."""
        return self.get("copy")


def view_response(value: object) -> Any:
    """Return a JSON response with attribute access. Annotate the result with its schema, so that
    mypy checks every field.

    A field that the daemon did not send reads as None, not as UNSET, so test it by its truth value.
    A field named `keys` is hidden by the method of `dict`, and must be read from `unwrap_response`.
    """
    if isinstance(value, dict):
        return _ResponseView({key: view_response(item) for key, item in value.items()})
    if isinstance(value, list | tuple):
        return [view_response(item) for item in value]
    return value


def has_field(view: object, name: str) -> bool:
    """Return True if the daemon sent a field of a view, even with the value null."""
    assert isinstance(view, _ResponseView), type(view)
    return name in view


def unwrap_response(view: object) -> dict[str, Any]:
    """Return the JSON object behind a result of `view_response`, exactly as the daemon sent it."""
    assert isinstance(view, _ResponseView), type(view)
    fields: dict[str, Any] = json.loads(json.dumps(view))
    return fields

"""Decoding of the daemon's responses into the schemas of `peer.web.responses`."""

from __future__ import annotations

from typing import TypeVar

from ..api_client import ControlError, Exit

Response = TypeVar("Response")


def decode_response(value: object, schema: type[Response]) -> Response:
    """Convert a JSON response to its schema. Raise ControlError if it does not fit, as when an older daemon is still running."""
    import msgspec  # Commands that only print their help do not need it.

    try:
        return msgspec.convert(value, schema)
    except msgspec.ValidationError as error:
        sentence = f"The running daemon answered as another version of Chinwag: {error}."
        raise ControlError(sentence, "chinwag stop, then chinwag start", Exit.VERSION) from None

"""The part of HTTP that a command needs for one request to the local daemon (RFC 9112).

`http.client` imports `ssl` and `email`, which would take a fifth of the time of `chinwag peers`.
Chunked responses are not supported. The daemon sends one only for a stream, and never to an
HTTP/1.0 client, so streams are requested with that version.
"""

from __future__ import annotations

import io
import re
from collections.abc import Mapping
from typing import BinaryIO, Final

MAX_LINE_BYTES: Final = 65_536
"""Maximum length of a line of the response head, as in `http.client`."""

MAX_HEADERS: Final = 100
"""Maximum number of response headers, as in `http.client`."""


class MalformedMessage(Exception):
    """The request cannot be written as HTTP, or the response is not HTTP."""


def encode_request(request_line: str, headers: Mapping[str, str], body: bytes) -> bytes:
    """Return the bytes of a request. Raise MalformedMessage if a value could break its line."""
    lines = [request_line, f"Content-Length: {len(body)}"]
    lines += [f"{name}: {value}" for name, value in headers.items()]
    if not all(line.isascii() and line.isprintable() for line in lines):
        raise MalformedMessage
    head = "\r\n".join(lines) + "\r\n\r\n"
    return head.encode() + body


def read_response(stream: BinaryIO, max_body_bytes: int) -> tuple[int, BinaryIO]:
    """Return the status code and the body of a response.

    A body with a declared length is read at once, up to `max_body_bytes`. Any other body ends with
    the connection, and is left in `stream`.

    Raises
    ------
    ConnectionResetError
        If the server closed the connection without answering.
    MalformedMessage
        If the answer is not an HTTP response.
    """
    status_line = stream.readline(MAX_LINE_BYTES)
    if not status_line:
        raise ConnectionResetError
    status = re.match(rb"HTTP/1\.[01] (\d{3})\s", status_line)
    if status is None:
        raise MalformedMessage
    length = _read_content_length(stream)
    if length is None:
        return int(status[1]), stream
    body = stream.read(min(length, max_body_bytes))
    return int(status[1]), io.BytesIO(body)


def _read_content_length(stream: BinaryIO) -> int | None:
    """Read the headers, and return the length of the body if they declare it."""
    length = None
    for _ in range(MAX_HEADERS):
        header = stream.readline(MAX_LINE_BYTES).strip()
        if not header:
            return length
        if match := re.fullmatch(rb"content-length:\s*(\d{1,18})", header.lower()):
            length = int(match[1])
    raise MalformedMessage

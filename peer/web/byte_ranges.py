"""Responses to requests for a part of a clip (RFC 9110, section 14). Safari plays no others."""

from __future__ import annotations

import re
from typing import Final

from starlette.responses import Response

SINGLE_RANGE: Final = re.compile(r"bytes=([0-9]{1,18})-([0-9]{1,18})?")
"""The form that browsers send. A server may answer any other with the whole content."""


def build_range_response(content: bytes, media_type: str, range_header: str) -> Response:
    """Return the part of the content that a Range header asks for, or else all of it."""
    headers = {"Cache-Control": "no-store", "Accept-Ranges": "bytes"}
    match = SINGLE_RANGE.fullmatch(range_header)
    if match is None:
        return Response(content, 200, headers, media_type)
    first = int(match[1])
    last = min(int(match[2] or len(content)), len(content) - 1)
    if first > last:
        return Response(b"", 416, {"Content-Range": f"bytes */{len(content)}"})
    headers["Content-Range"] = f"bytes {first}-{last}/{len(content)}"
    return Response(content[first : last + 1], 206, headers, media_type)

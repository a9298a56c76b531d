"""Tests of requests for a part of a clip."""

import pytest

from peer.web.byte_ranges import build_range_response


@pytest.mark.parametrize(
    ("header", "status", "body", "content_range"),
    [
        ("", 200, b"abcde", None),
        ("bytes=0-1,3-4", 200, b"abcde", None),
        ("bytes=0-0", 206, b"a", "bytes 0-0/5"),
        ("bytes=2-", 206, b"cde", "bytes 2-4/5"),
        ("bytes=3-99", 206, b"de", "bytes 3-4/5"),
        ("bytes=5-", 416, b"", "bytes */5"),
    ],
)
def test_response_holds_the_requested_bytes(header, status, body, content_range):
    response = build_range_response(b"abcde", "audio/wav", header)
    assert (response.status_code, response.body) == (status, body)
    assert response.headers.get("content-range") == content_range

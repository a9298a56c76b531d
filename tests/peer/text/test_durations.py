"""Tests of the grammar of durations."""

import pytest

from peer.text.durations import parse_duration, parse_whole_seconds


@pytest.mark.parametrize(
    ("text", "seconds"),
    [("500ms", 0.5), ("90s", 90), ("10m", 600), (" 10 MIN", 600), ("1.1h", 3960), ("2d", 172_800)],
)
def test_every_unit_is_converted_to_seconds(text, seconds):
    assert parse_duration(text) == seconds


@pytest.mark.parametrize("text", ["", "10", "m", "-1s", "1e3s", "1h30m", "1w", "1" * 9 + "s"])
def test_other_text_is_no_duration(text):
    assert parse_duration(text) is None


def test_whole_seconds_refuse_a_fraction():
    assert parse_whole_seconds("1.1h") == 3960
    assert parse_whole_seconds("1500ms") is None

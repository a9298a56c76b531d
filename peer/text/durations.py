"""The grammar of the durations that options and parameters take, such as 500ms, 10m or 1.5h."""

from __future__ import annotations

import re
from typing import Final

UNIT_SECONDS: Final = {"ms": 0.001, "s": 1, "m": 60, "min": 60, "h": 3_600, "d": 86_400}

DURATION: Final = re.compile(r"([0-9]{1,8}(?:\.[0-9]{1,6})?)\s*(ms|s|min|m|h|d)")


def parse_duration(text: str) -> float | None:
    """Return a duration in seconds, or None if the text is not one."""
    match = DURATION.fullmatch(text.strip().lower())
    if match is None:
        return None
    return round(float(match[1]) * UNIT_SECONDS[match[2]], 6)


def parse_whole_seconds(text: str) -> int | None:
    """Return a duration in seconds, or None unless the text is a whole number of them."""
    seconds = parse_duration(text)
    if seconds is None or not seconds.is_integer():
        return None
    return int(seconds)

"""Parsing of durations such as 00:31:40, 31:40:00, 75:10 or a pace of 6:18.

A two-part duration is always minutes and seconds unless the user overrides it. Inferring this from
local rows could make devices disagree on the unit.
"""

from __future__ import annotations

import re
from typing import Final

DAY_S: Final = 86_400

DURATION: Final = re.compile(
    r"(?:(?P<days>\d{1,4}) days?,? )?(?P<first>\d{1,4}):(?P<second>[0-5]\d)(?::(?P<third>[0-5]\d))?(?P<rest>[.,]\d{1,9})?"
)
"""Duration pattern, including fractional seconds and the day prefix written by Python and
pandas.
"""

DURATION_NAME: Final = re.compile(
    r"durat|duraci|dur[ée]e|dauer|elapsed|(?<![^\W_])pace(?![^\W_])", re.IGNORECASE
)
"""Column names that suggest a duration, in several languages."""


def parse_duration(cell: str, *, has_hours: bool = False) -> float | None:
    """Parse a duration into seconds, or return None. If `has_hours` is True, read two parts as
    hours and minutes.
    """
    match = DURATION.fullmatch(cell.removeprefix("-"))
    if match is None:
        return None
    first, second = int(match["first"]), int(match["second"])
    total = 60 * first + second
    if match["third"] or (has_hours and is_ambiguous_duration(cell)):
        total = 60 * total + int(match["third"] or 0)
    seconds = total + float((match["rest"] or ".0").replace(",", "."))
    sign = -1 if cell.startswith("-") else 1
    # Python negates only the days.
    return sign * DAY_S * int(match["days"]) + seconds if match["days"] else sign * seconds


def is_ambiguous_duration(cell: str) -> bool:
    """Return True if a duration could be either h:mm or m:ss."""
    first, colon, second = cell.removeprefix("-").partition(":")
    return bool(colon) and first.isdecimal() and second.isdecimal()

"""Conversion of timestamps with a UTC offset to the local time that a model learned from.

Date features describe the wall clock (SPEC 7.1.11), so the same instant must be converted before it
is predicted in another offset. A time zone is either a name, such as Europe/Berlin, or the offsets
that occur in the training rows, such as "+01:00 +02:00", most frequent first.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Final
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

import numpy as np

from ...learning.errors import DataError
from ...learning.stats.sufficient_statistics import Floats
from ..io.cells.fast_numbers import factorize

ZONE_KEY_SUFFIX: Final = ": zone"
"""Suffix of the mapping key that declares a column's time zone, as in {"time: zone":
"Europe/Berlin"}.
"""

UTC: Final = "+00:00"

OFFSET: Final = r"(?P<sign>[+-])(?P<hours>[01]?\d)(?::?(?P<minutes>[0-5]\d))?"
STATED_OFFSET: Final = re.compile(
    rf":\d\d[^+-]*?(?:{OFFSET}|(?<![A-Y])(?:Z|UTC|GMT))(?: \d{{4}}| \(.*\))?$"
)
"""Pattern for the end of a time with an offset. A year or the name of the zone may follow."""

UNIX_TIME: Final = re.compile(r"1[0-8]\d{8}(?:\d{3}){0,3}(?:[.,]\d+)?")
"""Pattern for Unix timestamps, which are in UTC. Larger numbers may be compact dates such as
2026123118.
"""

TRANSITION_STEP_S: Final = 900
"""Time zones change their offset only on quarter hours."""

MAX_SUMMER_SHIFT_S: Final = 3600
"""Offsets that differ by more than summer time does belong to different time zones."""


def parse_offsets(cells: Sequence[str]) -> Floats:
    """Return the UTC offset that each timestamp states, in seconds, or NaN if it states none."""
    distinct, indices = factorize(cells)
    endings = [cell[cell.find(":") :] if ":" in cell else cell for cell in distinct]
    offsets = {ending: _parse_offset(ending) for ending in set(endings)}
    return np.array([offsets[ending] for ending in endings], dtype=np.float64)[indices]


def _parse_offset(text: str) -> float:
    if UNIX_TIME.fullmatch(text):
        return 0.0
    match = STATED_OFFSET.search(text)
    return np.nan if match is None else _to_seconds(match)


def _to_seconds(offset: re.Match[str]) -> float:
    seconds = 3600.0 * int(offset["hours"] or 0) + 60.0 * int(offset["minutes"] or 0)
    return -seconds if offset["sign"] == "-" else seconds


def format_offset(offset_s: float) -> str:
    """Format a UTC offset as in ISO 8601, such as -07:00."""
    hours, minutes = divmod(int(abs(offset_s)) // 60, 60)
    return f"{'-' if offset_s < 0 else '+'}{hours:02}:{minutes:02}"


def describe_offsets(counts: Counter[float]) -> str:
    """Return the time zone of a column with the given row count per offset, or "" if it has no
    offsets.
    """
    return " ".join(format_offset(offset_s) for offset_s, _ in counts.most_common())


def compute_shifts(wall_times_s: Floats, offsets_s: Floats, zone: str) -> Floats:
    """Return the seconds to add to each wall-clock time to express it in `zone`. Times without an
    offset are not shifted.

    Raises DataError if the time zone is unknown.
    """
    matches = [re.fullmatch(OFFSET, word) for word in zone.replace("UTC", UTC).split()]
    if matches and all(matches):
        known = [_to_seconds(match) for match in matches if match]
        return np.nan_to_num(np.where(np.isin(offsets_s, known), 0.0, known[0] - offsets_s))

    rules = load_zone(zone)
    instants = wall_times_s - offsets_s
    # This excludes NaN and the years that `datetime` cannot convert.
    is_known = np.abs(instants) < 2**35
    steps, indices = np.unique(instants[is_known] // TRANSITION_STEP_S, return_inverse=True)
    local_times = (
        datetime.fromtimestamp(step * TRANSITION_STEP_S, rules) for step in steps.tolist()
    )
    local_offsets = np.array(
        [offset.total_seconds() if (offset := time.utcoffset()) else 0.0 for time in local_times]
    )
    shifts = np.zeros(len(instants))
    shifts[is_known] = local_offsets[indices] - offsets_s[is_known]
    return shifts


def load_zone(name: str) -> ZoneInfo:
    """Return the time zone with this name. Raises DataError if it is unknown."""
    try:
        return ZoneInfo(name)
    except ZoneInfoNotFoundError, ValueError, OSError:
        remedy = "use a name such as Europe/Berlin or an offset such as +01:00"
        raise DataError(f"The time zone {name!r} is unknown.", remedy) from None


def add_time_zones(mapping: Mapping[str, str], zones: Mapping[str, str]) -> dict[str, str]:
    """Return a column mapping that also declares the time zones in `zones`, unless it declares
    others for those columns.
    """
    return {name + ZONE_KEY_SUFFIX: zone for name, zone in zones.items()} | dict(mapping)

"""The rule by which tasks and studies notice that a site's values lie on another scale, as with another unit or an undeclared code.

`benchmarks/scale_check.py` measures its false alarms and its misses on tables with real sites.
"""

from __future__ import annotations

from typing import Final, NamedTuple

DISTANT_MEANS: Final = 1.5
"""Distance between two means, in sums of their standard deviations, that suggests another unit. Adult weights in kg and lb give 1.9."""

MIN_UNIT_RATIO: Final = 1.25
"""Ratio of two means below which they are not attributed to units, as with coordinates or years. Miles and kilometres give 1.6."""

DISTANT_SCALES: Final = 6.0
"""Ratio of both the means and the standard deviations that suggests another unit. Metric prefixes give 10, give or take sampling error."""

DISTANT_SPREADS: Final = 10.0
"""Ratio of the standard deviations that is suspicious by itself. Ages of which 2% hold the code 999 give 11."""


class Scale(NamedTuple):
    """The mean and the standard deviation of a column in some rows."""

    mean: float
    deviation: float


def are_distant(first: Scale, second: Scale) -> bool:
    """Return True if two sets of values seem to be measured differently. Constant values say nothing about their scale."""
    narrow, wide = sorted((first, second), key=lambda scale: scale.deviation)
    if not narrow.deviation > 0.0:
        return False
    if wide.deviation > DISTANT_SPREADS * narrow.deviation:
        return True
    if wide.deviation > DISTANT_SCALES * narrow.deviation and abs(wide.mean) > DISTANT_SCALES * abs(narrow.mean):
        return True
    distance = abs(wide.mean - narrow.mean)
    is_separated = distance > DISTANT_MEANS * (narrow.deviation + wide.deviation)
    return is_separated and distance > (MIN_UNIT_RATIO - 1.0) * min(abs(narrow.mean), abs(wide.mean))

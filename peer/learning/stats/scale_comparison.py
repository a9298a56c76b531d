"""The rule by which tasks and studies notice that a site's values lie on another scale, as with
another unit or an undeclared code.

`benchmarks/scale_check.py` measures its false alarms and its misses on tables with real sites.
Tasks use the stricter `suggest_other_unit`, because their devices often cover different ranges.
A study refuses questions, so it also demands a known conversion (`suggest_conversion`).
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

DISTANT_MEANS: Final = 1.5
"""Distance between two means, in sums of their standard deviations, that suggests another unit.
Adult weights in kg and lb give 1.9.
"""

MIN_UNIT_RATIO: Final = 1.25
"""Ratio of two means below which they are not attributed to units, as with coordinates or years.
Miles and kilometres give 1.6.
"""

DISTANT_SCALES: Final = 6.0
"""Ratio of both the means and the standard deviations that suggests another unit. Metric prefixes
give 10, give or take sampling error.
"""

DISTANT_SPREADS: Final = 10.0
"""Ratio of the standard deviations that is suspicious by itself. Ages of which 2% hold the code 999
give 11.
"""

MIN_STANDARDIZED_MEAN: Final = 0.3
DISTANT_SPARSE_SPREADS: Final = 30.0
"""A column whose mean is below this share of its deviation may be nearly always 0. Its deviation
then depends on a few rows, and the ratio must be this large.
"""

MAX_SHAPE_RATIO: Final = 1.5
"""Ratio within which a change of unit preserves the mean divided by the deviation."""

MAX_MIXTURE_MEAN: Final = 1.6
"""Mean, in deviations, below which a column may hold values in two units."""

MAX_SPREAD_ERROR: Final = 0.35
"""Share by which the deviations of temperatures may differ once they are in the same unit."""

TEMPERATURE_SCALES: Final = ((1.8, 32.0), (1.0, 273.15))
"""The factors and offsets from degrees Celsius to Fahrenheit and to kelvins."""

UNIT_FACTORS: Final = (2.20462, 2.54, 3.28084, 7.50062, 10.0, 12.0)
"""The factors of pounds, inches, feet, kilopascals, a metric prefix and years."""

MAX_FACTOR_ERROR: Final = 1.1
"""Ratio by which two sites' means may differ once they are in the same unit."""

ANY_FACTOR_RATIO: Final = 15.0
"""Ratio of two means above which every factor counts, because laboratory units have so many."""

MIXED_FACTOR: Final = 50.0
"""The factor that stands for all large ones in a mixture, whose moments hardly depend on it."""

MIXED_SHARES: Final = (0.6, 0.95)
MIN_MIXED_MEAN: Final = 2.0
MAX_MIXED_SPREAD_RATIO: Final = 1.1
"""A mixture needs such a share of converted rows, a site whose mean is this many deviations, and a
deviation within this ratio of the predicted one. Sound sites fit wider limits by chance. A smaller
share would also ask both sound sites of three about the third one's unit.
"""

MAX_NAMED_SITES: Final = 6


class Scale(NamedTuple):
    """The mean and the standard deviation of a column in some rows."""

    mean: float
    deviation: float


ScaleRule = Callable[[Scale, Scale], bool]


def are_distant(first: Scale, second: Scale) -> bool:
    """Return True if two sets of values seem to be measured differently. Constant values say
    nothing about their scale.
    """
    narrow, wide = sorted((first, second), key=lambda scale: scale.deviation)
    if not narrow.deviation > 0.0:
        return False
    if wide.deviation > DISTANT_SPREADS * narrow.deviation:
        return True
    if wide.deviation > DISTANT_SCALES * narrow.deviation and abs(wide.mean) > DISTANT_SCALES * abs(
        narrow.mean
    ):
        return True
    distance = abs(wide.mean - narrow.mean)
    is_separated = distance > DISTANT_MEANS * (narrow.deviation + wide.deviation)
    return is_separated and distance > (MIN_UNIT_RATIO - 1.0) * min(
        abs(narrow.mean), abs(wide.mean)
    )


def suggest_other_unit(first: Scale, second: Scale, *, has_other_ranges: bool = False) -> bool:
    """Return True if two sets of values are distant in a way that another range does not explain.

    `has_other_ranges` is true if other columns show that the sites cover different ranges.
    """
    if not are_distant(first, second):
        return False
    if _are_temperatures(first, second):
        return True
    narrow, wide = sorted((first, second), key=lambda scale: scale.deviation)
    ratio = wide.deviation / narrow.deviation
    smaller, larger = sorted(abs(scale.mean) / scale.deviation for scale in (first, second))
    if smaller < MIN_STANDARDIZED_MEAN:
        return ratio > DISTANT_SPARSE_SPREADS
    low, high = sorted((abs(first.mean), abs(second.mean)))
    if ratio > DISTANT_SCALES:
        is_mixture = abs(wide.mean) < MAX_MIXTURE_MEAN * wide.deviation
        return is_mixture or high > DISTANT_SCALES / 2 * low
    if high > DISTANT_SCALES * low and ratio > DISTANT_SCALES / 2:
        return True
    return larger < MAX_SHAPE_RATIO * smaller and not has_other_ranges


def match_known_units(first: Scale, second: Scale) -> bool:
    """Return True if two sets of values suggest another unit, and a usual conversion would make
    them alike. Values that are spread more widely than their mean, such as counts and amounts of
    money, differ by any factor between sound sites.
    """
    if not suggest_other_unit(first, second):
        return False
    if _are_temperatures(first, second):
        return True
    smaller, larger = sorted(abs(scale.mean) / scale.deviation for scale in (first, second))
    if first.mean * second.mean <= 0.0 or smaller <= 1.0 or larger >= MAX_SHAPE_RATIO * smaller:
        return False
    ratio = max(first.mean / second.mean, second.mean / first.mean)
    is_known = any(
        max(ratio / factor, factor / ratio) < MAX_FACTOR_ERROR for factor in UNIT_FACTORS
    )
    return is_known or ratio > ANY_FACTOR_RATIO


def match_mixed_units(own: Scale, others: Scale) -> bool:
    """Return True if the others' values look like a mixture of a site's own and of much smaller
    ones. Several sites in the same unit would otherwise hide each other.

    The others' mean gives the share of converted rows, and that share predicts their deviation.
    """
    if not 0.0 < MIN_MIXED_MEAN * own.deviation <= abs(own.mean):
        return False
    share = (1.0 - others.mean / own.mean) / (1.0 - 1.0 / MIXED_FACTOR)
    if not MIXED_SHARES[0] <= share <= MIXED_SHARES[1]:
        return False
    mean_square = (own.mean**2 + own.deviation**2) * (1.0 - share + share / MIXED_FACTOR**2)
    ratio = others.deviation / math.sqrt(mean_square - others.mean**2)
    return 1.0 / MAX_MIXED_SPREAD_RATIO < ratio < MAX_MIXED_SPREAD_RATIO


def suggest_conversion(own: Scale, others: Scale) -> bool:
    """Return True if a study should ask a site for the unit of its values."""
    return match_known_units(own, others) or match_mixed_units(own, others)


def _are_temperatures(first: Scale, second: Scale) -> bool:
    """Return True if one set of values resembles the other after a conversion of temperatures."""
    low, high = sorted((first, second))
    return any(
        abs(factor * low.mean + offset - high.mean) < high.deviation
        and abs(high.deviation / (factor * low.deviation) - 1.0) < MAX_SPREAD_ERROR
        for factor, offset in TEMPERATURE_SCALES
    )


def find_distant_sites(scales: Sequence[Scale], are_distant: ScaleRule = are_distant) -> list[int]:
    """Return the indices of the sites that lie far from more than half of the others. Sites without
    a deviation are ignored.
    """
    known = [scale for scale in scales if scale.deviation > 0.0]
    if len(known) < 2:
        return []
    # Most sites are close to the middle and to both ends, which spares them the comparison with all
    # others.
    known.sort()
    landmarks = (known[0], known[len(known) // 2], known[-1])
    distant = []
    for index, scale in enumerate(scales):
        if not any(are_distant(scale, landmark) for landmark in landmarks):
            continue
        n_distant = sum(are_distant(scale, other) for other in known)
        if 2 * n_distant >= len(known):
            distant.append(index)
    return distant


def describe_distant_sites(
    names: Sequence[str], scales: Sequence[Scale], rule: ScaleRule = are_distant
) -> str | None:
    """Return a phrase such as "3.8 (SD 0.4) at east and 38 (SD 4) at a typical other site", or None
    if no site is distant.
    """
    distant = find_distant_sites(scales, rule)
    if not distant:
        return None
    parts = [
        f"{format_scale(scales[index])} at {names[index]}" for index in distant[:MAX_NAMED_SITES]
    ]
    if len(distant) > MAX_NAMED_SITES:
        parts.append(f"also far off at {len(distant) - MAX_NAMED_SITES} more")
    others = sorted(
        scale
        for index, scale in enumerate(scales)
        if index not in distant and scale.deviation > 0.0
    )
    if others:
        parts.append(f"{format_scale(others[len(others) // 2])} at a typical other site")
    return f"{', '.join(parts[:-1])} and {parts[-1]}"


def format_scale(scale: Scale) -> str:
    mean = float(f"{scale.mean:.4g}")
    deviation = float(f"{scale.deviation:.2g}")
    return f"{mean:g} (SD {deviation:g})"

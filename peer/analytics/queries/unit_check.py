"""The check that refuses a question on a column which one site seems to measure in another unit
(SPEC 13.12).

The sites sum the moments of the column over all their rows. Each subtracts its own share, compares
itself with the others, and adds to one bit per column that names no site.

Exact totals would expose the few rows that a population excludes, by subtraction from its mean.
Each site therefore winsorizes its values and gives each row a secret weight. The weights are
derived from the frozen values, so every question on a snapshot repeats the same totals.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import compress
from typing import Final

import numpy as np

from ...expressions.errors import StudyError
from ...expressions.local_table import Floats, Frame
from ...learning.secagg.multi_step_algorithm import Algorithm
from ...learning.stats.scale_comparison import Scale, format_scale, suggest_conversion
from ...tabular.mapping.column_names import SAME_SCALE, SCALE_KEY_SUFFIX, UNIT_KEY_SUFFIX
from ...text.formatting import format_list
from ...text.reading_doubt import ReadingDoubt
from ..disclosure.suppression import Suppressor
from ..statistics.order_statistics import sum_reals
from .scale_check import has_shareable_scale

WEIGHT_RANGE: Final = (0.5, 1.5)
"""These weights blur a total of n rows by 0.3 sqrt(n) values, and hardly change its mean."""


@dataclass(slots=True)
class UnitReview:
    """One site's part in the check. It never leaves the device.

    The owner has `confirmed` the unit of some columns. The check adds to `doubts` each other
    column in which this site differs.
    """

    confirmed: Collection[str] = ()
    doubts: list[ReadingDoubt] = field(default_factory=list)

    @classmethod
    def from_mapping(cls, mapping: Mapping[str, str]) -> UnitReview:
        keys = [key for key in mapping if key.endswith(SCALE_KEY_SUFFIX)]
        return cls(
            [key.removesuffix(SCALE_KEY_SUFFIX) for key in keys if mapping[key] == SAME_SCALE]
        )


def check_units(
    frame: Frame, names: Sequence[str], suppressor: Suppressor, review: UnitReview
) -> Algorithm[None]:
    """Raise StudyError on every device if a site's unit of a named column is in doubt. `frame` is
    not filtered.
    """
    if not names:
        return
    local = np.array(
        [sum_blurred_powers(frame.values[name], suppressor.min_cell) for name in names]
    )
    totals = yield from sum_reals(local)
    is_distant = []
    for name, own, others in zip(names, local, totals - local, strict=True):
        scales = derive_scale(own), derive_scale(others)
        is_distant.append(name not in review.confirmed and suggest_conversion(*scales))
        if is_distant[-1]:
            review.doubts.append(_build_doubt(name, *scales))
    is_doubted = yield from suppressor.test_any(is_distant)
    if is_doubted.any():
        raise StudyError(
            f"A site seems to have {format_list(list(compress(names, is_doubted)))} in another "
            "unit. Its owner is asked to confirm or convert the values, in the study's status. "
            "Ask again after a confirmation, or refresh the study after a conversion."
        )


def _build_doubt(name: str, own: Scale, others: Scale) -> ReadingDoubt:
    statement = (
        f"{name}: the mean is about {format_scale(own)} here, and {format_scale(others)} at the "
        "other sites, so questions on it are refused."
    )
    confirmation = {name + SCALE_KEY_SUFFIX: SAME_SCALE}
    conversion = {name + UNIT_KEY_SUFFIX: "UNIT*FACTOR"}
    return ReadingDoubt(statement, "Is it in the study's unit?", confirmation, conversion)


def sum_blurred_powers(values: Floats, min_cell: int) -> Floats:
    """Return the weighted count, sum and sum of squares of a site's winsorized values, or zeros if
    they would describe only a few rows.
    """
    values = np.sort(values[~np.isnan(values)])
    if not has_shareable_scale(values, min_cell):
        return np.zeros(3)
    seed = int.from_bytes(hashlib.sha256(values.tobytes()).digest())
    weights = np.random.default_rng(seed).uniform(*WEIGHT_RANGE, len(values))
    n_clipped = min(min_cell, len(values) // 4)
    values = np.clip(values, values[n_clipped], values[-1 - n_clipped])
    return np.array([weights.sum(), weights @ values, weights @ values**2])


def derive_scale(sums: Floats) -> Scale:
    """Return the mean and the standard deviation for a count, a sum and a sum of squares."""
    count, first, second = sums.tolist()
    if count < 1.0:
        return Scale(0.0, 0.0)
    mean = first / count
    return Scale(mean, max(second / count - mean**2, 0.0) ** 0.5)

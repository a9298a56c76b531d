"""Detection of numbers that stand for missing values, such as -999, 88 on a scale from 1 to 7, or a
cholesterol level of 0.

A number is suspicious if it has the form of a code and lies outside the range of the column's other
values. If it is far outside, it counts as missing; if it is nearer, it is kept and the user is
asked.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Collection
from dataclasses import dataclass, field, replace
from typing import Final

import numpy as np

from ...learning.missing_value_codes import CODES, NINES, SENTINELS
from ...learning.stats.sufficient_statistics import Floats

_CODE_ARRAY: Final = np.array(sorted(CODES))

SENTINEL_DISTANCE: Final = 10.0
FAR_DISTANCE: Final = 3.0
NEAR_DISTANCE: Final = 0.15
"""Distances from the other values, as multiples of their range, at which a single code is missing,
a repeated code is missing, and a repeated code is worth a question.
"""

MIN_OTHERS: Final = 3
"""Minimum number of ordinary values for the distance test. With fewer, as in a prediction file,
only NINES are missing.
"""

MIN_RANGE_VALUES: Final = 15
"""Minimum number of ordinary values whose range is reliable enough to judge codes other than
SENTINELS.
"""

MIN_SPIKE: Final = 3
"""Minimum count of a code that is worth a question although it is near the other values."""

MAX_CHANCE: Final = 1e-4
"""Largest probability that a gap above zero arises by chance, for which zero is worth a question. A
study reads hundreds of columns.
"""


@dataclass(slots=True)
class MissingCodeDetector:
    """A detector of numbers that stand for missing values in a column, such as -999.

    It counts candidates and tracks the range of the other values. The inner range lacks their
    lowest and their highest cell.
    """

    low: float = math.inf
    high: float = -math.inf
    inner_low: float = math.inf
    inner_high: float = -math.inf
    count: int = 0
    codes: Counter[float] = field(default_factory=Counter)
    plausible: tuple[float, float] = (-math.inf, math.inf)
    """A range beyond which every code is counted, whatever the other values are."""

    def add(self, value: float, count: int = 1) -> None:
        self.count += count
        if value in CODES:
            self.codes[value] += count
        elif not self.inner_low <= value <= self.inner_high:
            self._widen([value] * min(max(count, 1), 2))

    def _widen(self, values: list[float]) -> None:
        self.low, self.inner_low, *_ = sorted([self.low, self.inner_low, *values])
        *_, self.inner_high, self.high = sorted([self.high, self.inner_high, *values])

    def add_array(self, values: Floats) -> None:
        """Update the column's range and its counts of possible missing-value codes with an array of
        finite values.

        Only values outside the inner or the plausible range are considered as codes.
        """
        self.count += len(values)
        low = max(self.inner_low, self.plausible[0])
        high = min(self.inner_high, self.plausible[1])
        if len(outside := values[(values < low) | (values > high)]):
            is_code = np.isin(outside, _CODE_ARRAY)
            self.codes.update(outside[is_code].tolist())
            others = np.sort(outside[~is_code])
            self._widen([*others[:2].tolist(), *others[2:][-2:].tolist()])

    def list_hidden_codes(self, known: Collection[float]) -> list[float]:
        """Return the codes that are missing values if the most extreme cells are strays. One such
        cell must not turn all codes of its column into measurements.
        """
        if self.count < MIN_RANGE_VALUES or self.inner_low >= self.inner_high:
            return []
        return replace(self, low=self.inner_low, high=self.inner_high).classify(known)[0]

    def classify(self, known: Collection[float] = ()) -> tuple[list[float], list[float]]:
        """Return two lists of the column's suspected missing-value codes: those to treat as missing
        and those to ask the user about.

        `known` holds the codes confirmed in other columns.
        """
        if self.low <= self.high:
            ordinary = [self.low, self.high]
        else:
            ordinary = [code for code in self.codes if code not in SENTINELS]
        low, high = min(ordinary, default=math.inf), max(ordinary, default=-math.inf)
        outside = sorted(
            (code for code in self.codes if not low <= code <= high),
            key=lambda code: (max(low - code, code - high), code),
        )
        n_others = self.count - sum(self.codes[code] for code in outside if abs(code) > 9)
        if n_others < MIN_OTHERS:
            return [code for code in outside if code in NINES and low >= 0.0], []
        missing: list[float] = []
        doubtful: list[float] = []
        # The nearest comes first, so that 8 and 9 extend a scale that has reached 7.
        for code in outside:
            is_reliable = n_others >= MIN_RANGE_VALUES and high > low
            if code + 1.0 not in doubtful and self._is_missing(
                code, low, high, is_known=code in known, is_reliable=is_reliable
            ):
                missing.append(code)
            elif is_reliable and self._is_doubtful(code, low, high):
                doubtful.append(code)
            else:
                low, high = min(low, code), max(high, code)
        return sorted(missing), sorted(doubtful)

    def _is_missing(
        self, code: float, low: float, high: float, *, is_known: bool, is_reliable: bool
    ) -> bool:
        gap, span = max(low - code, code - high), high - low
        if code in SENTINELS and (
            low - code > SENTINEL_DISTANCE * span or (low >= 0.0 and (code in NINES or is_known))
        ):
            return True
        if not is_reliable or 0.0 <= code < 10.0 or gap <= 1.0:
            return False
        is_repeated = is_known or self.codes[code] > 1
        if code < 0.0 <= low:
            return (
                is_known
                or gap > FAR_DISTANCE * span
                or (is_repeated and max(low, gap / 3) > NEAR_DISTANCE * span)
            )
        return (
            abs(code) > max(-low, high)
            and gap > (FAR_DISTANCE if is_repeated else SENTINEL_DISTANCE) * span
        )

    def _is_doubtful(self, code: float, low: float, high: float) -> bool:
        gap, span, count = max(low - code, code - high), high - low, self.codes[code]
        if code < 0.0 <= low and span >= 10.0:
            return (
                count >= MIN_SPIKE
                and (gap > 1.0 or (code - 1.0 not in self.codes and count > self.codes[0.0]))
            ) or low > NEAR_DISTANCE * span
        if 0.0 <= code < low:  # Zero is an ordinary value next to small counts.
            is_measured = low >= 5.0 or not float(low).is_integer()
            # A sensor that reports 0 below its threshold also repeats its lowest reading.
            distance = 2 * NEAR_DISTANCE if self.inner_low == low else NEAR_DISTANCE
            if count < MIN_SPIKE:
                distance = 1.0
            is_usual = 3 * count > self.count
            if code != 0.0 or is_usual or not is_measured or gap <= distance * span:
                return False
            # A few values that are spread evenly above zero, such as start times, leave a gap by
            # chance.
            chance: float = (span / (gap + span)) ** (self.count - count)
            return chance < MAX_CHANCE
        return gap > 1.0 and gap > (NEAR_DISTANCE if count >= MIN_SPIKE else 1.0) * span

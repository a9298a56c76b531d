"""Detection of readings that their neighbours contradict.

A running total that leaves its course and comes back cannot have been right. A level can do just
that, as when a kettle is switched on, so only error codes are removed from levels and amounts.
Their other outliers are reported as unusual readings.
"""

from __future__ import annotations

from typing import Final

import numpy as np

from protocol.cards.forecasts import DAY_S

from ..missing_value_codes import ERROR_CODES, RESTART_CODES, is_far_outside
from ..stats.sufficient_statistics import Floats
from .series import Integers, Mask

HISTORY: Final = 512
"""Number of earlier readings or changes that show what is usual."""

BLOCK: Final = 64
"""Number of changes that share one estimate of their usual size."""

LARGE_FACTOR: Final = 10.0
"""A change is large if it is this many times the usual one."""

MAX_SHORT_RUN: Final = 3
MAX_RUN: Final = 2000
"""Numbers of consecutive readings in a glitch. A run that is not short needs more evidence. 2,000
minutes are more than a day.
"""

RETURN_FRACTION: Final = 0.8
"""The two edges of a glitch cancel at least to this fraction. The meter goes on counting in
between.
"""

RESET_FRACTION: Final = 0.5
"""A total that falls below this fraction of its previous reading may have been reset."""


def find_error_codes(values: Floats) -> Mask:
    """Mark the error codes that are further from the surrounding readings than those are from each
    other.
    """
    is_code = np.isin(values, ERROR_CODES)
    ordinary = values[~is_code]
    is_error = np.zeros(len(values), bool)
    for n_earlier_codes, row in enumerate(np.flatnonzero(is_code).tolist()):
        position = row - n_earlier_codes
        nearby = ordinary[max(position - HISTORY, 0) : max(position + MAX_SHORT_RUN, BLOCK)]
        if len(nearby) < MAX_SHORT_RUN:
            continue
        # A code can recur often, but a value that fills much of the log is a real one, such as the
        # 85 W of a lamp.
        recent = values[max(row - HISTORY, 0) : max(row + 1, BLOCK)]
        is_common = (
            values[row] in RESTART_CODES
            and np.count_nonzero(recent == values[row]) > len(recent) / 8
        )
        is_error[row] = is_far_outside(values[row], nearby.min(), nearby.max()) and not is_common
    return is_error


def measure_usual_sizes(changes: Floats) -> Floats:
    """Return, for each change that is not zero, the size that four in five of the preceding ones do
    not exceed.
    """
    moving = np.flatnonzero(changes)
    sizes = np.abs(changes[moving])
    usual = np.zeros(len(changes))
    for start in range(0, len(sizes), BLOCK):
        reference = sizes[max(start - HISTORY, 0) : max(start, BLOCK)]
        rank = 4 * (len(reference) - 1) // 5
        usual[moving[start : start + BLOCK]] = np.partition(reference, rank)[rank]
    return usual


def find_backward_motion(changes: Floats, usual_sizes: Floats) -> Mask:
    """Mark the falls of a meter that is running backwards: those of an ordinary size that come in a
    row, or frequently.
    """
    moving = np.flatnonzero(changes)
    sizes = -changes[moving]
    is_fall = (sizes > 0.0) & (sizes <= LARGE_FACTOR * usual_sizes[moving])
    padded = np.pad(is_fall, 1)
    has_neighbour = padded[:-2] | padded[2:]
    n_recent = np.cumsum(is_fall & has_neighbour, dtype=np.int64)
    n_recent[BLOCK:] -= n_recent[:-BLOCK].copy()
    is_backward = np.zeros(len(changes), bool)
    is_backward[moving] = is_fall & (has_neighbour | (n_recent > MAX_SHORT_RUN))
    return is_backward


def find_excursions(times_s: Integers, totals: Floats) -> Mask:
    """Mark the runs of readings in which a total jumps away from its course, and after which it
    jumps back.
    """
    is_wrong = np.zeros(len(totals), bool)
    changes = np.diff(totals)
    if not (changes < 0.0).any():
        return is_wrong
    usual_sizes = measure_usual_sizes(changes)
    is_suspect = (changes < 0.0) & ~find_backward_motion(changes, usual_sizes)
    # Every excursion has a fall, at the end of a high run or at the start of a low one.
    for row in np.flatnonzero(is_suspect).tolist():
        if is_wrong[row + 1]:
            continue
        earlier = np.arange(row, max(row - MAX_RUN, -1), -1)
        earlier = earlier[~is_wrong[earlier]]
        later = np.arange(row + 1, min(row + MAX_RUN, len(totals)))
        is_wrong[_explain_fall(times_s, totals, earlier, later, usual_sizes[row])] = True
    return is_wrong


def _explain_fall(
    times_s: Integers, totals: Floats, earlier: Integers, later: Integers, usual_size: float
) -> Integers:
    """Return the rows of the excursion that explains a fall, if any. The rows `earlier` and `later`
    lead away from the fall.
    """
    before = totals[earlier[0]]
    after = totals[later[0]]
    fall = before - after
    is_large = fall > LARGE_FACTOR * usual_size
    crosses_midnight = (times_s[earlier[0]] - 1) // DAY_S != times_s[later[0]] // DAY_S
    is_daily_reset = crosses_midnight and after < RESET_FRACTION * before
    if is_daily_reset and not is_large:
        return later[:0]

    tolerance = 0.0
    if is_large:
        tolerance = (1.0 - RETURN_FRACTION) * fall
    n_high = _measure_run(times_s[earlier], totals[earlier] - after, tolerance, usual_size)
    n_low = _measure_run(times_s[later], before - totals[later], tolerance, usual_size)
    # A daily total of rain can consist of one jump, which the reset undoes. Many meters report zero
    # for as long as they are unreachable.
    if (n_high > MAX_SHORT_RUN and (is_daily_reset or not is_large)) or (
        after == 0.0 and not is_large
    ):
        n_high = 0
    if n_low > MAX_SHORT_RUN and (is_daily_reset or not (is_large or after == 0.0)):
        n_low = 0
    if n_high and (is_large or not n_low or n_high < n_low):
        return earlier[:n_high]
    return later[:n_low]


def _measure_run(times_s: Integers, deviations: Floats, tolerance: float, usual_size: float) -> int:
    """Return the number of leading deviations before they vanish in one jump, or 0 if they vanish
    gradually or never.
    """
    length = int(np.argmax(deviations <= tolerance))
    if not length:
        return 0
    jump = deviations[length - 1] - deviations[length]
    if jump < RETURN_FRACTION * deviations[0]:
        return 0
    if length > MAX_SHORT_RUN:
        # After a reset, the consumption during an outage can look like a jump back, and so can an
        # unrelated glitch.
        intervals_s = np.abs(np.diff(times_s[: length + 1]))
        is_gradual = jump * np.median(intervals_s) < usual_size * intervals_s[-1]
        overshoots = -deviations[length] > LARGE_FACTOR * usual_size * length
        if is_gradual or overshoots:
            return 0
    return length

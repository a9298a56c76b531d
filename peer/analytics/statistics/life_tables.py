"""Pooled numbers at risk and events over time, and the log-rank tests that compare them.

Event times are pooled into intervals of at least `min_cell` events unless the owners have consented
to exact times. Intervals are closed on the right, and the last one is unbounded.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

import numpy as np

from ...expressions.errors import StudyError
from ...expressions.local_table import Floats, Ints, Mask, count_cells
from ...learning.secagg.multi_step_algorithm import Algorithm
from ..disclosure.suppression import Suppressor, sum_counts
from .order_statistics import compute_moments, find_ranges, make_bin_edges, merge_bins, sum_reals

MAX_EXACT_TIMES: Final = 8192
"""Maximum number of distinct event times, which covers 22 years of daily follow-up."""

CENSORING_STEPS: Final = 4
"""A censored row is at risk for a fraction of its interval. The fraction is rounded to quarters so
that it reveals no exact time.
"""

POSITION_STEPS: Final = 64
"""The resolution with which the events of an interval contribute to their mean position and spread
within it.
"""

SHORT_RANGE: Final = 0.25
"""A group whose events end within this fraction of the pooled range gets a finer grid of its
own.
"""


class FollowUp(NamedTuple):
    """One device's survival data: each row's follow-up time, whether it ended in an event, and any
    delayed time of entry.
    """

    time: Floats
    event: Mask
    entry: Floats | None = None

    def select(self, rows: Mask) -> FollowUp:
        return FollowUp(
            self.time[rows], self.event[rows], None if self.entry is None else self.entry[rows]
        )

    def count_at_risk(self, times: Floats) -> Ints:
        """Count the rows that have entered before each of `times` and are still followed at that
        time. Time 0 counts an entry at 0.
        """
        counts = len(self.time) - np.searchsorted(np.sort(self.time), times)
        if self.entry is None:
            return np.asarray(counts)
        entries = np.sort(self.entry)
        entered = np.where(
            times > 0, np.searchsorted(entries, times), np.searchsorted(entries, 0.0, "right")
        )
        return np.asarray(counts - (len(entries) - entered))


class LifeTable(NamedTuple):
    """One group's survival life table over all devices: the number at risk and the number of events
    in each time interval.

    `exposed` is the number at risk adjusted for censoring within the interval. `spread` says where
    in it the events lie. The table of a cumulative incidence also counts the `competing` events,
    which are then not censored.
    """

    times: Floats
    at_risk: Ints
    events: Ints
    exposed: Floats
    spread: EventSpread | None = None
    competing: Ints | None = None

    @property
    def all_events(self) -> Ints:
        """The number of events of any kind in each interval."""
        if self.competing is None:
            return self.events
        return self.events + self.competing

    @property
    def is_exhausted(self) -> Mask:
        """A mask of the intervals in which every remaining row has had an event."""
        return np.asarray((self.all_events == self.at_risk) & (self.all_events > 0))

    def select(self, intervals: Mask) -> LifeTable:
        table = LifeTable(
            self.times[intervals],
            self.at_risk[intervals],
            self.events[intervals],
            self.exposed[intervals],
        )
        if self.spread is not None:
            table = table._replace(
                spread=EventSpread(self.spread.centres[intervals], self.spread.widths[intervals])
            )
        if self.competing is not None:
            table = table._replace(competing=self.competing[intervals])
        return table

    def locate_event(self, interval: int, fraction: float) -> float:
        """Estimate the time by which the given fraction of an interval's events has happened."""
        start = self.times[interval - 1] if interval else 0.0
        width = self.times[interval] - start
        if self.spread is None:
            return float(start + fraction * width)
        steps_to_end = (
            self.spread.centres[interval] + 0.5 + (0.5 - fraction) * self.spread.widths[interval]
        )
        return float(start + np.clip(1 - steps_to_end / POSITION_STEPS, 0.0, 1.0) * width)


def find_intervals(
    samples: Sequence[FollowUp], bins: int, suppressor: Suppressor
) -> Algorithm[list[Floats]]:
    """Divide follow-up time into intervals that each hold enough events to be disclosed, and return
    the cut points for each group.

    `samples` holds each group's local survival data. The first group must include the rows of all
    the others. A group whose events all happen early gets its own grid, because the pooled one
    would put them in a few bins.
    """
    times = [np.sort(sample.time[sample.event]) for sample in samples]
    sizes = yield from sum_counts(list(map(len, times)))
    moments = yield from compute_moments(times, sizes)
    _, highs = yield from find_ranges(times, moments, suppressor)
    grids = [make_bin_edges(0.0, highs[0], bins)] * len(times)
    for group, high in enumerate(highs):
        if high < SHORT_RANGE * highs[0]:
            grids[group] = make_bin_edges(0.0, high, bins)

    size = max(map(len, grids)) - 1
    counts = [
        count_cells(np.searchsorted(grid[1:-1], own), size)
        for own, grid in zip(times, grids, strict=True)
    ]
    inner = yield from merge_bins(np.array(counts), suppressor)
    return [grid[cuts] for grid, cuts in zip(grids, inner, strict=True)]


def insert_times(
    samples: Sequence[FollowUp], edges: Sequence[Floats], times: Floats, suppressor: Suppressor
) -> Algorithm[list[Floats]]:
    """Add `times` to the cut points of each group, and merge the intervals that then hold a few
    events.

    A stated time is dropped only if a few events separate it from the start or from the previous
    stated time.
    """
    cuts = [np.union1d(own, times) for own in edges]
    while True:
        counts = [_count_events(sample, ends) for sample, ends in zip(samples, cuts, strict=True)]
        passes = yield from suppressor.test_threshold(np.concatenate(counts), allow_zero=True)
        if passes.all():
            return cuts
        for group, verdicts in enumerate(np.split(passes, np.cumsum(list(map(len, counts)))[:-1])):
            if not verdicts.all():
                cuts[group] = np.delete(cuts[group], _choose_merges(cuts[group], verdicts, times))


def _choose_merges(ends: Floats, passes: Mask, times: Floats) -> list[int]:
    """Return the indices of the cut points to remove. Each removal joins a failing interval with
    one neighbour.
    """
    is_stated = np.isin(ends, times)
    removed: list[int] = []
    for index in np.flatnonzero(~passes).tolist():
        if removed and removed[-1] >= index - 2:
            continue  # The last removal may have changed this interval or its neighbour.
        prefers_start = is_stated[index] and index > 0 and not is_stated[index - 1]
        removed.append(index - 1 if prefers_start else index)
    return removed


def _count_events(sample: FollowUp, ends: Floats) -> Ints:
    return count_cells(np.searchsorted(ends, sample.time[sample.event]), len(ends) + 1)[:-1]


class EventSpread(NamedTuple):
    """The centre and width, in POSITION_STEPS, of the uniform distribution that best describes the
    events of each interval.
    """

    centres: Floats
    widths: Floats


def _locate(times: Floats, ends: Floats) -> tuple[Ints, Floats]:
    """Return the interval of each time up to the last of `ends`, and the fraction of that interval
    that lies after the time.
    """
    intervals = np.searchsorted(ends, times)
    is_inside = intervals < len(ends)
    intervals = intervals[is_inside]
    widths = np.diff(ends, prepend=0.0)[intervals]
    return intervals, (ends[intervals] - times[is_inside]) / np.maximum(widths, 1e-300)


def measure_event_spread(
    samples: Sequence[FollowUp], edges: Sequence[Floats]
) -> Algorithm[list[EventSpread]]:
    """Find where in each interval its events lie. This sums two moments over events that already
    form a large enough cell.

    Without it, events count as spread over their whole interval. If they all precede the end of a
    trial's follow-up within a wide interval, the rows that are censored then would seem to have
    missed most of the risk.
    """
    local = []
    for sample, ends in zip(samples, edges, strict=True):
        intervals, remaining = _locate(sample.time[sample.event], ends)
        steps = np.floor(POSITION_STEPS * remaining)
        local.append([np.bincount(intervals, steps**power, len(ends)) for power in range(3)])
    totals = yield from sum_counts(np.hstack(local))
    spreads = []
    for events, sums, squares in _split_by_group(totals, edges):
        centres = sums / np.maximum(events, 1)
        variances = np.maximum(squares / np.maximum(events, 1) - centres**2, 0.0)
        spreads.append(EventSpread(centres, np.sqrt(12 * variances + 1)))
    return spreads


def _split_by_group(totals: Ints, edges: Sequence[Floats]) -> list[Ints]:
    return np.split(totals, np.cumsum(list(map(len, edges)))[:-1], axis=1)


def _count_departures(times: Floats, ends: Floats, spread: EventSpread) -> Floats:
    """Return how much of each interval's risk, in steps of CENSORING_STEPS, the rows that leave at
    `times` miss in total.
    """
    intervals, missed = _locate(times, ends)
    # A row is still at risk of the events in its own step, as it is of tied events in a
    # Kaplan-Meier estimate.
    distances = np.floor(POSITION_STEPS * missed) - 0.5 - spread.centres[intervals]
    missed = np.clip(0.5 + distances / spread.widths[intervals], 0.0, 1.0)
    return np.asarray(np.bincount(intervals, np.rint(CENSORING_STEPS * missed), len(ends)), float)


def _count_reaching(times: Floats, ends: Floats) -> Ints:
    """Count the `times` that lie in each interval or a later one."""
    return np.cumsum(count_cells(np.searchsorted(ends, times), len(ends) + 1)[::-1])[::-1][:-1]


def tabulate_intervals(
    samples: Sequence[FollowUp], edges: Sequence[Floats], spreads: Sequence[EventSpread]
) -> Algorithm[list[LifeTable]]:
    """Build each group's actuarial life table for the intervals that end at its `edges`."""
    local = []
    for sample, ends, spread in zip(samples, edges, spreads, strict=True):
        at_risk = _count_reaching(sample.time, ends)
        lost = _count_departures(sample.time[~sample.event], ends, spread)
        if sample.entry is not None:
            # A late row is absent at the start of the interval in which it enters, and exposed for
            # the rest of it.
            late = sample.entry[sample.entry > 0]
            at_risk -= _count_reaching(late, ends)
            lost -= _count_departures(late, ends, spread)
        local.append([at_risk, _count_events(sample, ends), lost])
    totals = _split_by_group((yield from sum_counts(np.hstack(local))), edges)
    tables = []
    for ends, (n, events, lost), spread in zip(edges, totals, spreads, strict=True):
        tables.append(LifeTable(ends, n, events, n - lost / CENSORING_STEPS, spread))
    return tables


def compute_exposure(rows: FollowUp, ends: Floats) -> Floats:
    """Return each row's time at risk in each interval, with shape (n_rows, n_intervals)."""
    exposure = _clip_to_intervals(rows.time, ends)
    return exposure if rows.entry is None else exposure - _clip_to_intervals(rows.entry, ends)


def _clip_to_intervals(times: Floats, ends: Floats) -> Floats:
    starts = np.append(0.0, ends)
    return np.asarray(np.clip(times[:, None] - starts, 0.0, np.diff(starts, append=np.inf)))


def _total_exposure(times: Floats | None, ends: Floats) -> Floats:
    distinct, counts = np.unique([] if times is None else times, return_counts=True)
    return np.asarray(counts @ _clip_to_intervals(distinct, ends))


def approximate_log_rank(
    pooled: FollowUp, samples: Sequence[FollowUp], ends: Floats
) -> Algorithm[float]:
    """Return an approximate log-rank chi-square statistic that compares the groups' survival over
    all devices.

    It is the score test under a piecewise constant hazard, because a life-table test would be
    biased by wide intervals.
    """
    exposure = np.array(
        [
            _total_exposure(sample.time, ends) - _total_exposure(sample.entry, ends)
            for sample in samples
        ]
    )
    own_events = count_cells(np.searchsorted(ends, pooled.time[pooled.event]), len(ends) + 1)
    events, total = yield from sum_reals([own_events, exposure.sum(0)])
    observed, expected = yield from sum_reals(
        [[sample.event.sum() for sample in samples], exposure @ (events / np.maximum(total, 1e-30))]
    )
    return float((np.square(observed - expected) / np.maximum(expected, 1e-30)).sum())


def _find_distinct_times(times: Floats, suppressor: Suppressor) -> Algorithm[Floats]:
    """Return the sorted distinct event times of all devices, without revealing which device has
    which.

    The non-negative times are found by testing ever longer prefixes of their bits, four more per
    round.
    """
    bits, prefixes = np.unique(times).view(np.int64), np.zeros(1, np.int64)
    for shift in range(60, -1, -4):
        children = (16 * prefixes[:, None] + np.arange(16)).ravel()
        flags = yield from suppressor.test_any(
            np.append(np.isin(children, bits >> shift), (bits % 2**shift).any())
        )
        prefixes = children[flags[:-1]]
        if len(prefixes) > MAX_EXACT_TIMES:
            raise StudyError(
                f"There are more than {MAX_EXACT_TIMES:,} distinct event times. To group them, set bins to 256."
            )
        if not flags[-1]:
            break
    return (prefixes << shift).view(np.float64)


def tabulate_exact_times(
    pooled: FollowUp, samples: Sequence[FollowUp], suppressor: Suppressor
) -> Algorithm[tuple[list[LifeTable], float]]:
    """Build each group's Kaplan-Meier table, and return the tables with the log-rank statistic.
    This reveals every event time.
    """
    times = yield from _find_distinct_times(pooled.time[pooled.event], suppressor)
    own_at_risk = [sample.count_at_risk(times) for sample in samples]
    at_risk, events = yield from sum_counts(
        [own_at_risk, [_count_events(sample, times) for sample in samples]]
    )
    n, d = at_risk.sum(axis=0), events.sum(axis=0)
    share, weight = at_risk / n, d * (n - d) / np.maximum(n - 1, 1)
    excess = (events - share * d).sum(axis=1)
    variance = np.diag(share @ weight) - share * weight @ share.T
    chi2 = float(excess[1:] @ np.linalg.pinv(variance[1:, 1:]) @ excess[1:])
    return [
        LifeTable(times[e > 0], r[e > 0], e[e > 0], r[e > 0].astype(float))
        for r, e in zip(at_risk, events, strict=True)
    ], chi2

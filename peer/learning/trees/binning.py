"""Federated quantile binning of features, which takes five rounds of secure aggregation and needs
no declared value ranges.

The first sum counts values by the top byte of their ordered float32 bit pattern. Each later sum
divides the crowded cells into 16.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import numpy as np
from numpy.typing import NDArray

from protocol.cards.tree_settings import TreeSettings
from protocol.light_dataclasses import dataclass

from ..secagg.multi_step_algorithm import Algorithm, StepFailed, sum_arrays
from ..stats.sufficient_statistics import Floats, split_into_blocks
from .features import Feature

Ints = NDArray[np.int64]

SHIFTS: Final = (24, 20, 16, 12, 8)
"""The base-2 logarithm of the cell width in each sum."""

MAX_OFFSET: Final = 16.0
"""Distance of the mean from zero, in standard deviations, beyond which a column is centred.
Timestamps would otherwise share one cell.
"""

AUTO_BINS: Final = (32, 64, 128, 255)
"""The numbers of bins from which trees choose automatically."""

MIN_ROWS_PER_AUTO_BIN: Final = 150
"""Pooled rows per bin that a finer binning needs in general. It is the only rule that every member
knows.
"""

LONG_TABLE_ROWS: Final = 5000
LONG_TABLE_BINS: Final = 128
"""A table with this many pooled rows gets at least this many bins. Smaller tables gain nothing from
more than 32.
"""

NARROW_TABLE_FEATURES: Final = 10
"""A long table with at most this many features gets the most bins, and offers all features to every
split.

Sampling features regularizes small tables and saves traffic on wide ones. Otherwise it mostly hides
the few features that matter.
"""

CURRENT_RULE_MARK: Final = 1 << 24
"""Added to a device's entry in the vector of limits. A member without these rules only tests
whether an entry is positive, and so ignores it.
"""

TAIL_SHARE: Final = 1 / 16
"""The share of the rows at each end of a column that can get finer bins. It is two of the coarsest
bins, which cannot isolate a smaller group.
"""

TAIL_GROWTH: Final = 2
"""The factor by which the rows beyond a cut grow from one cut of a tail to the next."""


def choose_auto_settings(
    settings: TreeSettings,
    n_features: int,
    n_rows: int,
    limit: int | None,
    *,
    refine_tails: bool = False,
) -> Algorithm[TreeSettings]:
    """Agree on the number of bins and the sampling of features in one secure sum, given this
    device's row count and its owner's limit.

    The bins grow with the pooled row count and never exceed the lowest limit. The sum shows which
    limits occur, but not whose. With `refine_tails`, the ends of a column get finer bins.
    """
    most = AUTO_BINS[-1]
    own_limit = np.arange(most + 1) == min(limit or most, most)
    own_entries = own_limit.astype(np.int64) * (1 + CURRENT_RULE_MARK)
    total_rows, limits = yield from sum_arrays([np.array(n_rows, np.int64), own_entries])
    lowest_limit = int(np.flatnonzero(own_limit | (limits > 0))[0])
    if lowest_limit < 2:
        raise StepFailed("the summed counts are inconsistent")

    affordable = [bins for bins in AUTO_BINS if bins * MIN_ROWS_PER_AUTO_BIN <= int(total_rows)]
    wanted = max(affordable, default=AUTO_BINS[0])

    # Devices that choose differently cannot add their histograms, so the rules for long tables
    # apply only if all devices know them.
    n_current, n_devices = divmod(int(limits.sum()), CURRENT_RULE_MARK)
    if n_current == n_devices and int(total_rows) >= LONG_TABLE_ROWS:
        wanted = max(wanted, LONG_TABLE_BINS)
        if n_features <= NARROW_TABLE_FEATURES:
            wanted = most
            settings = settings._replace(column_fraction=settings.column_fraction or 1.0)
    if refine_tails and wanted < lowest_limit:
        settings = settings._replace(tail_bins=lowest_limit)
    return settings._replace(bins=min(wanted, lowest_limit))


@dataclass(frozen=True, slots=True, eq=False)
class BinnedRows:
    """This device's rows, discretized into histogram bins for gradient boosting.

    `codes` (features, rows) holds the bin indices, `thresholds` the bin edges that all devices
    share, and `sizes` the number of bins per feature. Missing values, if any, take the last bin.
    """

    codes: NDArray[np.uint16]
    thresholds: list[Floats]
    sizes: Ints
    is_categorical: NDArray[np.bool_]
    has_missing: NDArray[np.bool_]


def bin_rows(
    X: Floats,
    features: Sequence[Feature],
    moments: Floats,
    total_rows: int,
    bins: int,
    min_rows: int,
    tail_bins: int = 0,
) -> Algorithm[BinnedRows]:
    """Find up to `bins` quantile bins per numeric feature by secure sums, and convert the local
    rows to bin indices.

    A value range that holds at most `min_rows` rows over all devices is not subdivided. Both ends
    of a feature get further bins, at the resolution of `tail_bins` bins and within that number.
    """
    numeric = {
        j: feature.columns[0] for j, feature in enumerate(features) if not feature.categories
    }
    sketches = {
        j: _QuantileSketch(X[:, k], moments[:, k], bins, min_rows, tail_bins)
        for j, k in numeric.items()
    }
    for shift in SHIFTS if sketches else ():
        totals = yield from sum_arrays([sketch.count(shift) for sketch in sketches.values()])
        for sketch, counts in zip(sketches.values(), totals, strict=True):
            sketch.refine(counts, shift)
    thresholds = [
        sketches.pop(j).compute_thresholds() if j in numeric else np.empty(0)
        for j in range(len(features))
    ]
    codes = np.empty((len(features), len(X)), np.uint16)
    for j, feature in enumerate(features):
        values = np.concatenate([feature.extract(block) for block in split_into_blocks(X)])[:, 0]
        codes[j] = (
            values if feature.categories else thresholds[j].searchsorted(values) + np.isnan(values)
        )
    has_missing = np.array(
        [j in numeric and moments[0, numeric[j]] < total_rows for j in range(len(features))]
    )
    n_values = [
        feature.n_codes or len(cuts) + 1 for feature, cuts in zip(features, thresholds, strict=True)
    ]
    sizes = np.array(n_values) + has_missing
    if (codes.max(axis=1, initial=0) >= sizes).any():
        raise StepFailed("the summed counts are inconsistent")
    return BinnedRows(
        codes,
        thresholds,
        sizes,
        np.array([bool(feature.categories) for feature in features]),
        has_missing,
    )


class _QuantileSketch:
    """An adaptive histogram that approximates one feature's quantiles over all devices.

    After each round of secure aggregation, the intervals that hold many rows are subdivided.
    """

    def __init__(
        self, values: Floats, moments: Floats, bins: int, min_rows: int, tail_bins: int
    ) -> None:
        count, mean, deviation = moments.tolist()
        self._bins, self._min_rows, self._rows = bins, min_rows, int(count)
        self._tail_bins = tail_bins
        self._centre = (
            round_to_scale(mean, deviation) if abs(mean) > MAX_OFFSET * deviation else 0.0
        )
        offsets = values[~np.isnan(values)] - self._centre + 0.0
        self._keys = np.sort(_order_bits(offsets.astype(np.float32).view(np.int32)))
        self._starts = np.arange(-128, 128, dtype=np.int64) << SHIFTS[0]
        self._open_rows = self._rows
        self._cells: list[tuple[int, int, int]] = []
        """The first key, last key and row count of each cell that is not divided further."""

    def count(self, shift: int) -> Ints:
        first = self._starts.astype(np.int32)
        last = (self._starts + (1 << shift) - 1).astype(np.int32)
        return np.asarray(self._keys.searchsorted(last, "right") - self._keys.searchsorted(first))

    def refine(self, counts: Ints, shift: int) -> None:
        if (counts < 0).any() or sum(counts.tolist()) != self._open_rows:
            raise StepFailed("the summed counts are inconsistent")
        # The largest cell may be one frequent value, which must not make the other bins coarse.
        limit = max(self._min_rows, (self._rows - int(counts.max(initial=0))) // (2 * self._bins))
        is_crowded = counts > limit
        if self._tail_bins:
            tail_limit = max(self._min_rows, self._rows // (2 * self._tail_bins))
            is_crowded |= (counts > tail_limit) & self._mark_tails(counts)
        is_crowded &= shift > SHIFTS[-1]
        is_final = ~is_crowded & (counts > 0)
        starts = self._starts[is_final]
        self._cells += zip(
            starts.tolist(),
            (starts + (1 << shift) - 1).tolist(),
            counts[is_final].tolist(),
            strict=True,
        )
        self._starts = (self._starts[is_crowded, None] + (np.arange(16) << shift - 4)).ravel()
        self._open_rows = int(counts[is_crowded].sum())

    def _mark_tails(self, counts: Ints) -> NDArray[np.bool_]:
        """Return the mask of the open cells, with these `counts`, that reach into a tail."""
        first, _, final_counts = np.array(sorted(self._cells), np.int64).reshape(-1, 3).T
        final_below = np.r_[0, final_counts.cumsum()][first.searchsorted(self._starts)]
        below = final_below + counts.cumsum() - counts
        above = self._rows - below - counts
        return np.asarray(np.minimum(below, above) < TAIL_SHARE * self._rows)

    def _choose_tail_cuts(self, rows_below: Ints, gaps: Floats) -> list[int]:
        """Return the boundary between cells with the widest gap in each stretch of both tails.

        A group of extreme values usually ends at a gap, which equal counts would miss.
        """
        cuts = []
        n_rows = max(self._min_rows, self._rows // self._tail_bins)
        while n_rows < TAIL_SHARE * self._rows:
            for beyond in (rows_below, self._rows - rows_below):
                stretch = np.flatnonzero((n_rows <= beyond) & (beyond < TAIL_GROWTH * n_rows))
                if len(stretch):
                    cuts.append(int(stretch[gaps[stretch].argmax()]))
            n_rows *= TAIL_GROWTH
        return cuts

    def compute_thresholds(self) -> Floats:
        """Return a feature's quantile bin edges, found by merging adjacent histogram intervals into
        bins with similar row counts.
        """
        first, last, counts = np.array(sorted(self._cells) or [(0, 0, 1)]).T
        rows_below = counts.cumsum()[:-1]
        for _ in range(8):  # Cap the counts, so that a frequent value does not use up several bins.
            counts = np.minimum(
                counts, width := max(self._min_rows, -(-int(counts.sum()) // self._bins))
            )
        is_cut = np.diff((counts.cumsum() - counts) // width) > 0
        below = _order_bits(last[:-1].astype(np.int32)).view(np.float32).astype(np.float64)
        above = _order_bits(first[1:].astype(np.int32)).view(np.float32).astype(np.float64)
        if self._tail_bins:
            n_spare = self._tail_bins - self._bins
            is_cut[self._choose_tail_cuts(rows_below, above - below)[:n_spare]] = True
        return np.asarray((below + above)[is_cut] / 2.0 + self._centre)


def _order_bits(bits: NDArray[np.int32]) -> NDArray[np.int32]:
    """Map float32 bit patterns to integers in the order of their values. The mapping is its own
    inverse.
    """
    return np.where(bits < 0, bits ^ 0x7FFFFFFF, bits)


def round_to_scale(value: float, scale: float) -> float:
    """Round `value` to a precision of about a millionth of `scale`.

    This removes floating-point differences that depend on how the rows are distributed over
    devices.
    """
    unit = float(np.ldexp(1.0, np.frexp(scale)[1] - 20))
    return round(value / unit) * unit if scale else value

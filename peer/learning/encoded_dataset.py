"""The encoded rows of a local dataset."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field, replace
from typing import Any, Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from protocol.light_dataclasses import dataclass

from .missing_value_codes import AUTOMATIC_CODES
from .stats.sufficient_statistics import split_into_blocks
from .suspect_cells import SuspectCell
from .unknown_labels import UnknownLabel

MAX_VALUE: Final = 1e50
"""Maximum magnitude of a value. The network-wide sum of squares of larger values could overflow
float64.
"""

WEIGHT_KEY: Final = "(sample weight)"
"""The key under which a column mapping names the file's column of sample weights."""


class NumberConvention(NamedTuple):
    """How the source of a dataset writes the numbers of one column."""

    decimal: str
    """The decimal mark, or "" if the source shows none."""
    has_semicolons: bool
    codes: tuple[float, ...]
    """The numbers that stand for a missing value there."""
    low: float
    high: float
    """The lowest and the highest of the usual codes that could be a measurement."""

    def accept_codes(self) -> NumberConvention:
        """Return the convention under which the distant automatic codes are missing, and all
        other codes are plausible.
        """
        distant = {code for code in AUTOMATIC_CODES if not self.low <= code <= self.high}
        codes = tuple(sorted(distant.union(self.codes)))
        return self._replace(codes=codes, low=-MAX_VALUE, high=MAX_VALUE)


class OwnColumn(NamedTuple):
    """The extremes and the deviation of a column in a device's training rows. `trend` is 1 or -1 if
    it keeps rising or falling, like a counter, and otherwise 0. `tails` tells whether it has a long
    tail below and above.
    """

    low: float
    high: float
    deviation: float
    trend: int
    tails: tuple[bool, bool]


class OwnValues(NamedTuple):
    """What a device's training rows tell about the values that are predicted. The extremes belong
    to single rows, so they must stay on this device.
    """

    columns: Mapping[str, OwnColumn] = {}
    class_rows: tuple[int, ...] = ()
    confirmed: tuple[str, ...] = ()
    """The columns all of whose values the owner has confirmed, future ones too."""
    missing_words: Mapping[str, str] = {}
    """Mapping entries for the words, such as ERR, that often stand for a missing number. The model
    has learned from such rows, so these words are not unreadable.
    """
    furthest_classes: Mapping[str, tuple[int, int]] = {}
    """The classes whose means are clearly the lowest and the highest in each column, or -1."""


class InputConventions(NamedTuple):
    """How the source of a dataset writes its categories, times and numbers, by column name. New
    rows are expected to follow the same conventions.
    """

    spellings: Mapping[str, Mapping[str, str]]
    """The category on the task card that each cell value stands for."""
    time_zones: Mapping[str, str]
    date_ranges: Mapping[str, str] = {}
    """The first and last date, such as "2026-03-01 to 2026-03-14"."""
    date_orders: Mapping[str, str] = {}
    """The order, such as "day first", of the dates whose notation allows several."""
    numbers: Mapping[str, NumberConvention] = {}
    unlisted: Mapping[str, tuple[str, ...]] = {}
    """The keys of the categories that the card does not list. They must stay on this device."""
    own_values: OwnValues | None = None

    @property
    def missing_words(self) -> Mapping[str, str]:
        """The mapping entries of `OwnValues.missing_words`, if they are known."""
        return self.own_values.missing_words if self.own_values else {}


@dataclass(frozen=True, slots=True, eq=False)
class Rows:
    """A dataset of float64 features `X` (n, d), with NaN for missing values, and targets `y` (n,).

    `y` holds int64 class indices or float64 values, and is all zeros for unsupervised tasks.
    `notes` are messages for the owner. `weight` (n,) holds optional non-negative sample weights.
    `texts` has one tuple of categories per column, or is empty if no column is categorical; a
    categorical column of `X` holds indices into its tuple.
    """

    X: NDArray[np.float64]
    y: NDArray[Any]
    notes: tuple[str, ...] = ()
    weight: NDArray[np.float64] | None = None
    texts: tuple[tuple[str, ...], ...] = ()
    targets: NDArray[np.float64] | None = None
    """The labels (n, t) of a task with several targets, with NaN where one is missing. `y` then
    only stratifies the split.
    """
    share_rare_columns: bool = False
    """True if the owner allows sums of optional columns that less than a quorum of devices has."""
    positions: NDArray[np.intp] | None = None
    """The number (n,) of each row in the dataset's file, by which the release rule recognizes
    it.
    """
    conventions: InputConventions | None = None
    max_bins: int | None = None
    """The owner's limit on the bins per column, for trees that choose their number."""
    suspect_cells: tuple[SuspectCell, ...] = ()
    originals: Rows | None = None
    """The rows in which a gross error was clipped, as they were before."""
    sequence: NDArray[np.intp] | None = None
    """A sort key (n,) that follows time and is equal for the rows of one subject. Without it, the
    rows' own order stands for time.
    """
    unknown_labels: tuple[UnknownLabel, ...] = ()
    lacks_newest_rows: bool = False
    """True if the file's newest rows were all left out, for missing values or unknown labels."""
    local_values: Mapping[str, NDArray[np.float64]] = field(default_factory=dict)
    """The hashed cells (n,) of each local column. They are apart from `X`, so that no statistic,
    gradient or joint score can include them.
    """

    def __len__(self) -> int:
        return len(self.X)

    @property
    def weights(self) -> NDArray[np.float64]:
        """The sample weights (n,), which default to ones."""
        return np.ones(len(self.X)) if self.weight is None else self.weight

    def undo_clipping(self) -> None:
        """Put the original values back in place. Scores must describe what a prediction does."""
        originals = self.originals
        if originals is None:
            return
        assert self.positions is not None
        assert originals.positions is not None
        _, ours, theirs = np.intersect1d(self.positions, originals.positions, return_indices=True)
        self.X[ours] = originals.X[theirs]
        self.y[ours] = originals.y[theirs]
        if self.targets is not None and originals.targets is not None:
            self.targets[ours] = originals.targets[theirs]

    def move_to_end(self, is_moved: NDArray[np.bool_]) -> Rows:
        """Return the rows with the marked ones last. They take over the memory of `X`, so these
        rows must not be used afterwards.
        """
        moved = self.X[is_moved]
        n_others = len(keep_in_place(self.X, ~is_moved))
        self.X[n_others:] = moved
        del moved
        without_features = replace(self, X=self.X[:, :0])
        return replace(without_features.take(np.argsort(is_moved, kind="stable")), X=self.X)

    def take(self, indices: NDArray[np.intp] | slice) -> Rows:
        """Return the rows at the given indices. A slice shares their memory."""
        weight = None if self.weight is None else self.weight[indices]
        targets = None if self.targets is None else self.targets[indices]
        positions = None if self.positions is None else self.positions[indices]
        sequence = None if self.sequence is None else self.sequence[indices]
        return replace(
            self,
            X=self.X[indices],
            y=self.y[indices],
            weight=weight,
            targets=targets,
            positions=positions,
            sequence=sequence,
            local_values={name: values[indices] for name, values in self.local_values.items()},
        )


def keep_in_place(X: NDArray[np.float64], is_kept: NDArray[np.bool_]) -> NDArray[np.float64]:
    """Move the marked rows to the top of `X` and return them, copying one block at a time."""
    kept = X[: np.count_nonzero(is_kept)]
    blocks = zip(split_into_blocks(kept), split_into_blocks(np.flatnonzero(is_kept)), strict=True)
    for block, rows in blocks:
        block[:] = X[rows]
    return kept

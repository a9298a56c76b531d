"""Selection of held-out rows: stratified by a seed, by keyed hash or by time.

Held-out rows enter no training statistic or gradient. Devices split by hash
(`peer/worker/dataset_split.py`). The seeded split serves scenarios and the tasks that were accepted
with release 0.2.0 or earlier.

A plain hash would miss the requested test size, so a dataset's first read picks a key that balances
the classes and a cutoff that gives the exact size.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from protocol.cards.tasks import Task

from .encoded_dataset import Rows
from .stats.sufficient_statistics import Floats

Hashes = NDArray[np.uint64]

N_FOLDS: Final = 5

KEY_CANDIDATES: Final = 256
"""Number of keys tried for a new split. The best one stratifies a few classes to within about one
row.
"""

MAX_HASHED_ROWS: Final = 5_000_000
"""Limit on rows times candidate keys. Large datasets are balanced under any key."""

MIN_EXPECTED_COPIES: Final = 0.5
"""Expected number of occurrences from which chance explains that a row occurs several times."""


def split(task: Task, rows: Rows, holdout: float, seed: int) -> tuple[Rows, Rows]:
    """Split rows into (train, test), holding out about the fraction `holdout` of each class.

    Every class that occurs keeps at least one training row. At least one of the remaining rows is
    held out unless `holdout` is 0.
    """
    if not 0.0 <= holdout < 1.0:
        raise ValueError(f"holdout is a fraction from 0 to 1, not {holdout}")
    order = np.random.Generator(np.random.PCG64(seed)).permutation(len(rows))
    groups = [order]
    if task.is_classification:
        groups = [order[rows.y[order] == k] for k in range(len(task.target.classes))]
    held_out = _apportion([len(g) for g in groups], holdout)
    test = np.sort(np.concatenate([g[:n] for g, n in zip(groups, held_out, strict=True)]))
    train = np.sort(np.concatenate([g[n:] for g, n in zip(groups, held_out, strict=True)]))
    return rows.take(train.astype(np.intp)), rows.take(test.astype(np.intp))


def _apportion(sizes: list[int], holdout: float) -> list[int]:
    """Return how many test rows to take from each stratum, given the stratum `sizes` and the test
    fraction `holdout`.

    Counts are rounded by the largest remainder method, and every stratum keeps a training row.
    """
    if holdout == 0.0:
        return [0] * len(sizes)
    limits = [max(n - 1, 0) for n in sizes]
    counts = [min(int(n * holdout), m) for n, m in zip(sizes, limits, strict=True)]
    total = max(round(sum(sizes) * holdout), 1)
    by_remainder = sorted(
        range(len(sizes)), key=lambda k: (counts[k] - sizes[k] * holdout, -sizes[k], k)
    )
    for k in by_remainder:
        if sum(counts) < total and counts[k] < limits[k]:
            counts[k] += 1
    return counts


def mix_bits(values: Hashes) -> Hashes:
    """Scramble 64-bit integers with one step of SplitMix64 (Steele 2014)."""
    values = values + np.uint64(0x9E3779B97F4A7C15)
    values = (values ^ (values >> np.uint64(30))) * np.uint64(0xBF58476D1CE4E5B9)
    values = (values ^ (values >> np.uint64(27))) * np.uint64(0x94D049BB133111EB)
    return values ^ (values >> np.uint64(31))


def hash_to_unit(hashes: Hashes, key: int) -> Floats:
    """Map each row hash to a pseudorandom number in [0, 1), determined by `key`, for assigning rows
    to the test set.
    """
    return np.asarray(
        (mix_bits(hashes ^ np.uint64(key)) >> np.uint64(11)) * 2.0**-53, dtype=np.float64
    )


def distinguish_duplicates(hashes: Hashes) -> Hashes:
    """Give identical rows distinct hashes, so that copies of a frequent row can fall into both the
    training and the test set.
    """
    return mix_bits(hashes + number_copies(hashes))


def choose_key(hashes: Hashes, labels: NDArray[Any] | None, fraction: float, first: int) -> int:
    """Choose the seed of a hash-based train/test split that comes closest to holding out `fraction`
    of every class.

    Consecutive integer seeds are tried, starting at `first`.
    """
    if labels is None:
        classes = np.zeros(len(hashes), dtype=np.intp)
    else:
        classes = np.unique(labels, return_inverse=True)[1]
    sizes = np.bincount(classes)

    def measure_imbalance(key: int) -> tuple[int, float]:
        held_out = np.bincount(classes, weights=hash_to_unit(hashes, key) < fraction)
        return int((held_out == sizes).sum()), float(
            ((held_out - fraction * sizes) ** 2 / sizes).sum()
        )

    return min(
        range(first, first + min(KEY_CANDIDATES, 1 + MAX_HASHED_ROWS // len(hashes))),
        key=measure_imbalance,
    )


def choose_cutoff(positions: Floats, fraction: float) -> float:
    """Return the threshold on the rows' hash values (`positions`, in [0, 1)) below which about
    `fraction` of them are held out.

    Neither the training set nor the test set is left empty.
    """
    values, counts = np.unique(positions, return_counts=True)
    last = int(np.abs(np.cumsum(counts)[:-1] - round(fraction * len(positions))).argmin())
    return float(np.clip(fraction, np.nextafter(values[last], 1.0), values[last + 1]))


def select_latest(
    times: Floats, fraction: float, groups: Hashes | None = None
) -> NDArray[np.bool_]:
    """Return a mask that selects about the latest `fraction` of the rows as the test set of a
    chronological split.

    Rows with the same time or group are never separated. A group is dated by its last row.
    """
    if groups is not None:
        index = np.unique(groups, return_inverse=True)[1]
        latest = np.full(len(times), -np.inf)
        np.maximum.at(latest, index, times)
        times = latest[index]
    values, counts = np.unique(times, return_counts=True)
    if len(values) > 1:
        last = int(np.abs(np.cumsum(counts)[:-1] - (1.0 - fraction) * len(times)).argmin())
    else:
        last = 0
    return np.asarray(times > values[last])


def assign_folds(order: NDArray[Any]) -> NDArray[np.intp]:
    """Assign rows to cross-validation folds by cutting their sort keys (`order`), such as
    timestamps, into consecutive ranges.

    Rows with equal keys share a fold.
    """
    values, rank = np.unique(order, return_inverse=True)
    return rank * N_FOLDS // max(len(values), 1)


def hash_columns(columns: Iterable[NDArray[Any]], n_rows: int, seed: int = 0) -> Hashes:
    """Return a hash of each row's values in `columns`. All missing values are equal."""
    hashes = np.full(n_rows, seed, np.uint64)
    for values in columns:
        canonical = np.where(np.isnan(values), np.inf, values + 0.0).astype(np.float64)
        hashes = mix_bits(hashes ^ canonical.view(np.uint64))
    return hashes


def tie_groups(keys: NDArray[np.intp], groups: NDArray[Any]) -> NDArray[np.intp]:
    """Give all rows of a group the smallest of their sort `keys`."""
    index = np.unique(groups, return_inverse=True)[1]
    smallest = np.full(len(keys), np.iinfo(np.intp).max)
    np.minimum.at(smallest, index, keys)
    result: NDArray[np.intp] = smallest[index]
    return result


def mark_common_rows(rows: Rows) -> NDArray[np.bool_]:
    """Mark the rows whose values would recur by chance, if the columns were independent.

    Equal rows in a table of a few yes/no columns are separate observations, and new rows will equal
    them too. Any other equal rows are probably copies of one.
    """
    expected = np.full(len(rows), float(len(rows)))
    for values in (*rows.X.T, rows.y):
        _, index, counts = np.unique(values, return_inverse=True, return_counts=True)
        expected *= counts[index] / len(rows)
        if expected.max(initial=0.0) < MIN_EXPECTED_COPIES:
            break
    return expected >= MIN_EXPECTED_COPIES


def number_copies(hashes: Hashes) -> Hashes:
    """Return for each row how many earlier rows have the same hash."""
    order = np.argsort(hashes, kind="stable")
    occurrence = np.empty_like(hashes)
    occurrence[order] = np.arange(len(hashes)) - np.searchsorted(hashes[order], hashes[order])
    return occurrence

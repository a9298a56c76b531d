"""Row fingerprints, which let a device count how many of its rows have changed. They never leave
the device.
"""

from __future__ import annotations

from collections.abc import Iterable
from hashlib import sha256
from typing import Final

import numpy as np
from numpy.typing import NDArray

from protocol.secagg.masking import hash_arrays
from protocol.tensors import Array, Arrays

from ..encoded_dataset import Rows
from ..holdout import Hashes
from ..significant_digits import round_to_saved_digits
from ..stats.sufficient_statistics import Floats, split_into_blocks

BITS: Final = 52
"""Width of a fingerprint in bits, small enough for a float64 to hold it exactly."""

TRAINING_ROWS: Final = "fingerprints/training"
HELD_OUT_ROWS: Final = "fingerprints/held-out"
UNLABELLED_ROWS: Final = "fingerprints/unlabelled"
END_ROWS: Final = "fingerprints/ends"
COLUMN_HEADS: Final = "fingerprints/columns"
"""The names of the arrays that `fingerprint_split` returns."""

EXACT_PREFIX: Final = "exact/"
"""The prefix of the same arrays without rounding, as releases up to 0.13.0 have stored them."""

HEAD_ROWS: Final = 100
"""The first rows of a table by which `fingerprint_columns` recognizes a column."""


def fingerprint_rows(rows: Rows) -> Floats:
    """Return the sorted hashes of the encoded rows. Equal rows have equal fingerprints, and
    collisions are rare.
    """
    return np.sort(_hash_rows(rows))


def hash_saved_rows(rows: Rows) -> Hashes:
    """Return a hash of each row, in order, at the digits that a spreadsheet saves."""
    return _mix_columns(_hash_features(rows, is_rounded=True), (round_to_saved_digits(rows.y),))


def _hash_rows(rows: Rows) -> Floats:
    return _add_labels(_hash_features(rows, is_rounded=False), rows.y, rows.weights)


def _hash_features(rows: Rows, *, is_rounded: bool) -> Hashes:
    hashes = []
    for block in split_into_blocks(rows.X):
        X = round_to_saved_digits(block) if is_rounded else block
        hashes.append(_mix_columns(np.zeros(len(X), dtype=np.uint64), X.T))
    return np.concatenate(hashes)


def _add_labels(features: Hashes, y: Floats, weights: Floats) -> Floats:
    return (_mix_columns(features, (y, weights)) >> np.uint64(64 - BITS)).astype(np.float64)


def _mix_columns(hashes: Hashes, columns: Iterable[Floats]) -> Hashes:
    """Mix each column into the hashes of its rows, with the MurmurHash3 finalizer."""
    for column in columns:
        values = np.asarray(column, dtype=np.float64) + 0.0
        values[np.isnan(values)] = np.nan
        hashes = (hashes ^ values.view(np.uint64)) * np.uint64(0xFF51AFD7ED558CCD)
        hashes ^= hashes >> np.uint64(33)
        hashes *= np.uint64(0xC4CEB9FE1A85EC53)
        hashes ^= hashes >> np.uint64(29)
    return hashes


def fingerprint_split(train: Rows, test: Rows, table: Rows | None = None) -> dict[str, Floats]:
    """Return the fingerprints of the training rows, of the test rows, of all rows without their
    labels, of the first and last training row, and of the columns.

    Values are compared at the digits that a spreadsheet saves. `test` is `train` if no rows are
    held out. `table` has all rows of the file, and is `train` by default.
    """
    table = train if table is None else table
    exact = _fingerprint_parts(train, test, is_rounded=False)
    exact[COLUMN_HEADS] = fingerprint_columns(table)
    if test is not train and test.positions is not None and table.weight is not None:
        # Test rows have no sample weights, so a row that a new split holds out would look edited.
        test = _select_positions(table, test.positions)
    rounded = _fingerprint_parts(train, test, is_rounded=True)
    if table.positions is not None:
        # The table has the training rows first, and a correction can move rows between the parts.
        table = _select_positions(table, np.sort(table.positions)[:HEAD_ROWS])
    rounded[COLUMN_HEADS] = fingerprint_columns(table, is_rounded=True)
    ends = [_hash_rows(train.take(end)) for end in (slice(1), slice(-1, None))]
    rounded[END_ROWS] = np.concatenate(ends)
    return rounded | {EXACT_PREFIX + name: array for name, array in exact.items()}


def _fingerprint_parts(train: Rows, test: Rows, *, is_rounded: bool) -> dict[str, Floats]:
    labelled = []
    unlabelled = []
    for part in [train] if test is train else [train, test]:
        features = _hash_features(part, is_rounded=is_rounded)
        y = round_to_saved_digits(part.y) if is_rounded else part.y
        weights = round_to_saved_digits(part.weights) if is_rounded else part.weights
        labelled.append(np.sort(_add_labels(features, y, weights)))
        unlabelled.append(_add_labels(features, np.zeros(len(part)), weights))
    return {
        TRAINING_ROWS: labelled[0],
        HELD_OUT_ROWS: np.empty(0) if test is train else labelled[1],
        UNLABELLED_ROWS: np.sort(np.concatenate(unlabelled)),
    }


def _select_positions(table: Rows, positions: NDArray[np.intp]) -> Rows:
    """Return the rows that have the given numbers in their file, in that order."""
    assert table.positions is not None
    _, indices, _ = np.intersect1d(table.positions, positions, return_indices=True)
    return table.take(indices)


def fingerprint_columns(rows: Rows, *, is_rounded: bool = False) -> Floats:
    """Return a hash of the first values of each column that would change if the rows moved up.

    Those are a target that varies, and the features whose values and steps are mostly distinct.
    Any other may begin alike in a rolling log, as a sensor's name, a minute or a row number does.
    """
    columns = [
        column
        for column in rows.X[:HEAD_ROWS].T
        if _is_mostly_distinct(column) and _is_mostly_distinct(np.diff(column))
    ]
    if len(np.unique(rows.y[:HEAD_ROWS])) > 1:
        columns.append(rows.y[:HEAD_ROWS])
    if is_rounded:
        columns = list(map(round_to_saved_digits, columns))
    return np.array([digest_fingerprints(column)[0] for column in columns])


def _is_mostly_distinct(values: Floats) -> bool:
    return 2 * len(np.unique(values)) > len(values)


def digest_fingerprints(fingerprints: Floats) -> Floats:
    """Return a few numbers that tell whether any row has changed, but not how many."""
    digest = sha256(fingerprints.tobytes()).digest()
    return np.frombuffer(digest, dtype="<u4").astype(np.float64)


def hash_fingerprints(arrays: Arrays) -> bytes:
    """Return the hash that identifies the rows of a contribution, whether or not its fingerprints
    have been dropped.
    """
    if "marks" in arrays:
        return hash_arrays({"marks": arrays["marks"]})
    return arrays["marks_hash"].astype(np.uint8).tobytes()


def hash_statistics(statistics: Arrays) -> str:
    """Return a hash of the statistics, without the entry that only serves to count the peers."""
    of_rows = {name: array for name, array in statistics.items() if name != "starter"}
    return hash_arrays(of_rows).hex()


def drop_fingerprints(arrays: Arrays) -> dict[str, Array]:
    """Return the arrays of a contribution with a hash in place of the fingerprints, which take
    eight bytes per row.
    """
    kept = {name: array for name, array in arrays.items() if name != "marks"}
    kept["marks_hash"] = np.frombuffer(hash_fingerprints(arrays), np.uint8).astype(np.float64)
    return kept


def list_missing_rows(before: Floats, *tables: Floats) -> Floats:
    """Return the fingerprints of `before` that the sorted fingerprint arrays `tables` lack."""
    values, n_missing = np.unique(before, return_counts=True)
    for table in tables:
        n_missing -= np.searchsorted(table, values, "right") - np.searchsorted(table, values)
    return np.repeat(values, np.maximum(n_missing, 0))


def has_same_counts(before: Floats, after: Floats) -> bool:
    """Return True if every fingerprint of `before` occurs equally often in `after`. Both are
    sorted.
    """
    return np.array_equal(before, after[np.isin(after, before)])

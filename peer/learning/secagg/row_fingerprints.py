"""Row fingerprints, which let a device count how many of its rows have changed. They never leave
the device.
"""

from __future__ import annotations

from dataclasses import replace
from hashlib import sha256
from typing import Final

import numpy as np

from protocol.secagg.masking import hash_arrays
from protocol.tensors import Array, Arrays

from ..encoded_dataset import Rows
from ..stats.sufficient_statistics import Floats, split_into_blocks

BITS: Final = 52
"""Width of a fingerprint in bits, small enough for a float64 to hold it exactly."""

TRAINING_ROWS: Final = "fingerprints/training"
HELD_OUT_ROWS: Final = "fingerprints/held-out"
UNLABELLED_ROWS: Final = "fingerprints/unlabelled"
END_ROWS: Final = "fingerprints/ends"
COLUMN_HEADS: Final = "fingerprints/columns"
"""The names of the arrays that `fingerprint_split` returns."""

HEAD_ROWS: Final = 100
"""The first rows of a table by which `fingerprint_columns` recognizes a column."""


def fingerprint_rows(rows: Rows) -> Floats:
    """Return the sorted hashes of the encoded rows. Equal rows have equal fingerprints, and
    collisions are rare.
    """
    return np.sort(_hash_rows(rows))


def _hash_rows(rows: Rows) -> Floats:
    blocks = map(split_into_blocks, (rows.X, rows.y, rows.weights))
    return np.concatenate(list(map(_hash_block, *blocks)))


def _hash_block(X: Floats, y: Floats, weights: Floats) -> Floats:
    hashes = np.zeros(len(X), dtype=np.uint64)
    # Mix in each column with the MurmurHash3 finalizer.
    for column in (*X.T, y, weights):
        values = np.asarray(column, dtype=np.float64) + 0.0
        values[np.isnan(values)] = np.nan
        hashes = (hashes ^ values.view(np.uint64)) * np.uint64(0xFF51AFD7ED558CCD)
        hashes ^= hashes >> np.uint64(33)
        hashes *= np.uint64(0xC4CEB9FE1A85EC53)
        hashes ^= hashes >> np.uint64(29)
    return (hashes >> np.uint64(64 - BITS)).astype(np.float64)


def fingerprint_split(train: Rows, test: Rows, table: Rows | None = None) -> dict[str, Floats]:
    """Return the fingerprints of the training rows, of the test rows, of all rows without their
    labels, of the first and last training row, and of the columns.

    `test` is `train` if no rows are held out. `table` has all rows in the order of their file, and
    is `train` by default.
    """
    training = _hash_rows(train)
    held_out = np.empty(0)
    unlabelled = _fingerprint_features(train)
    if test is not train:
        held_out = fingerprint_rows(test)
        unlabelled = np.sort(np.concatenate([unlabelled, _fingerprint_features(test)]))
    return {
        TRAINING_ROWS: np.sort(training),
        HELD_OUT_ROWS: held_out,
        UNLABELLED_ROWS: unlabelled,
        END_ROWS: np.concatenate([training[:1], training[-1:]]),
        COLUMN_HEADS: fingerprint_columns(train if table is None else table),
    }


def fingerprint_columns(rows: Rows) -> Floats:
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
    return np.array([digest_fingerprints(column)[0] for column in columns])


def _is_mostly_distinct(values: Floats) -> bool:
    return 2 * len(np.unique(values)) > len(values)


def _fingerprint_features(rows: Rows) -> Floats:
    return fingerprint_rows(replace(rows, y=np.zeros(len(rows))))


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


def drop_fingerprints(arrays: Arrays) -> dict[str, Array]:
    """Return the arrays of a contribution with a hash in place of the fingerprints, which take
    eight bytes per row.
    """
    kept = {name: array for name, array in arrays.items() if name != "marks"}
    kept["marks_hash"] = np.frombuffer(hash_fingerprints(arrays), np.uint8).astype(np.float64)
    return kept


def count_changed_rows(before: Floats, after: Floats) -> int:
    """Return the number of rows added or removed between two sorted fingerprint arrays, whichever
    is larger.
    """
    values = np.union1d(before, after)
    counts = [
        np.searchsorted(m, values, "right") - np.searchsorted(m, values, "left")
        for m in (before, after)
    ]
    difference = counts[1] - counts[0]
    return int(max(difference[difference > 0].sum(), -difference[difference < 0].sum()))


def count_missing_rows(before: Floats, *tables: Floats) -> int:
    """Return the number of rows of `before` that the sorted fingerprint arrays `tables` lack."""
    values, n_missing = np.unique(before, return_counts=True)
    for table in tables:
        n_missing -= np.searchsorted(table, values, "right") - np.searchsorted(table, values)
    return int(n_missing[n_missing > 0].sum())


def has_same_counts(before: Floats, after: Floats) -> bool:
    """Return True if every fingerprint of `before` occurs equally often in `after`. Both are
    sorted.
    """
    return np.array_equal(before, after[np.isin(after, before)])

"""The single copy of a scenario's arrays that all peers share.

The rows of a peer hold only the number of each example, so partitions, faults and baselines treat
them like a table. The examples are looked up for each call of the user's functions.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Final

import numpy as np

from peer.learning.encoded_dataset import Rows

from .array_sources import Array, ExampleSet

BATCH_ROWS: Final = 256
"""The examples that are processed at a time where a whole set would take too much memory."""

AXIS_SAMPLE_ROWS: Final = 1000
"""The examples from which the principal axis is estimated."""


@dataclass(frozen=True, slots=True, eq=False)
class ExampleStore:
    """The training examples, and the test examples if they were given separately.

    The first column of a `Rows.X` numbers the examples from 1, those of `test` last. The number 0
    stands for an example of zeros, as before a correction. With `offsets`, a second column selects
    the one that is added to the example.
    """

    train: ExampleSet
    test: ExampleSet | None
    n_classes: int
    labels: Array | None = None
    """The label that the user's functions get for each class index, if it is not the index."""
    offsets: Array | None = None

    @property
    def n_features(self) -> int:
        return math.prod(self.train.X.shape[1:])

    @property
    def has_array_targets(self) -> bool:
        """True if each target is an array, such as a sequence of tokens."""
        return self.train.y.ndim > 1

    def take_features(self, rows: Rows) -> Array:
        """Return a copy of the examples of `rows`, in their own shape and type."""
        examples, indices = self._locate(rows)
        features: Array = examples.X[indices]
        features[indices < 0] = 0
        if self.offsets is not None and rows.X.shape[1] > 1:
            features += self.offsets[rows.X[:, 1].astype(np.intp)]
        return features

    def take_targets(self, rows: Rows) -> Array:
        """Return a copy of the targets of `rows`."""
        if self.labels is not None:
            return np.asarray(self.labels[rows.y])
        if not self.has_array_targets:
            return rows.y.copy()
        examples, indices = self._locate(rows)
        targets: Array = examples.y[indices]
        return targets

    def compute_moments(self, rows: Rows) -> tuple[Array, Array]:
        """Return the mean and the deviation of each feature, ignoring missing values."""
        sums = np.zeros((3, *self.train.X.shape[1:]))
        for batch in split_batches(rows):
            values = self.take_features(batch).astype(np.float64)
            sums[0] += np.isfinite(values).sum(axis=0)
            sums[1] += np.nansum(values, axis=0)
            sums[2] += np.nansum(np.square(values), axis=0)
        mean, mean_square = sums[1:] / np.maximum(sums[0], 1.0)
        return mean, np.sqrt(np.maximum(mean_square - np.square(mean), 0.0))

    def project(self, rows: Rows) -> Rows:
        """Return `rows` with one feature, the position along the examples' first principal axis."""
        sample = self._flatten(rows.take(slice(None, None, len(rows) // AXIS_SAMPLE_ROWS + 1)))
        sample -= sample.mean(axis=0)
        # There are often fewer examples in the sample than features, so its Gram matrix is smaller.
        axis = np.linalg.eigh(sample @ sample.T)[1][:, -1] @ sample
        axis *= np.sign(axis[np.abs(axis).argmax()])
        positions = np.concatenate([self._flatten(batch) @ axis for batch in split_batches(rows)])
        return replace(rows, X=positions[:, None])

    def _flatten(self, rows: Rows) -> Array:
        return np.nan_to_num(self.take_features(rows).reshape(len(rows), -1).astype(np.float64))

    def _locate(self, rows: Rows) -> tuple[ExampleSet, Array]:
        indices = rows.X[:, 0].astype(np.intp) - 1
        n_train = len(self.train.X)
        if self.test is not None and indices.max() >= n_train:
            return self.test, indices - n_train
        return self.train, indices


def split_batches(rows: Rows) -> Iterator[Rows]:
    """Yield consecutive parts of `rows`."""
    for start in range(0, len(rows), BATCH_ROWS):
        yield rows.take(slice(start, start + BATCH_ROWS))

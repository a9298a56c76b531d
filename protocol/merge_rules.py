"""The per-array rules for merging the states of two peers (SPEC 5.3).

The problem
-----------
Every peer needs an aggregate of all peers' arrays, but meets one partner at a time, in any order,
and some partners many times. Each rule must therefore leave the aggregate of all states unchanged,
while it brings two of them closer.

The states
----------
A peer's state begins as its own arrays, and each exchange merges one update into it. When all
states agree, each equals the aggregate.

    rule       update                      merged by
    mean       share * (theirs - own)      addition
    min, max   the partner's array         the element-wise minimum or maximum
    union      the partner's array         the union of the rows, sorted and without duplicates

A union keeps its smallest rows on overflow, and stacked matrices merge separately.

The invariants
--------------
Conserved sum
    Under `mean`, the weighted sum of all states equals that of the peers' own arrays. The two
    updates of an exchange are opposite, so both must be applied exactly once (`exchange.py`).
Monotone join
    The other rules are idempotent, commutative and associative. An update that is in doubt or
    applied twice is harmless, but only a new epoch can remove a contribution.
"""

from __future__ import annotations

import math

import numpy as np
from numpy.typing import NDArray

from .tensors import Array, Arrays, Manifest, TensorSpec


def compute_increments(
    manifest: Manifest, own: Arrays, theirs: Arrays, share: float
) -> dict[str, Array]:
    """Return the update to each of this peer's arrays when it merges its state with a gossip
    partner's.

    For an averaged array, the update is `share * (theirs - own)`, where `share` is the partner's
    averaging weight. For an array merged by minimum, maximum or union, it is the partner's array.
    """
    updates = {}
    for spec in manifest.tensors:
        if spec.rule == "mean":
            # Conserved sum: a difference can still be added after the state has moved on, whereas
            # assigning the mean of both snapshots would undo whatever happened in between.
            updates[spec.name] = share * (theirs[spec.name] - own[spec.name])
        else:
            updates[spec.name] = theirs[spec.name]
    return updates


def apply_increments(manifest: Manifest, state: Arrays, increment: Arrays) -> dict[str, Array]:
    """Return the arrays in `state` with a pairwise exchange's update merged into each, by addition,
    minimum, maximum or set union.
    """
    return {
        spec.name: merge_array(spec, state[spec.name], increment[spec.name])
        for spec in manifest.tensors
    }


def merge_array(spec: TensorSpec, state: Array, increment: Array) -> Array:
    """Merge an update into one array by addition, element-wise minimum or maximum, or set union, as
    `spec.rule` specifies.
    """
    match spec.rule:
        case "min":
            return np.minimum(state, increment)
        case "max":
            return np.maximum(state, increment)
        case "union":
            return union(state, increment)
    return np.asarray(state + increment)


def union(a: Array, b: Array) -> Array:
    """Return the sorted union of the nonzero rows of two arrays, truncated or zero-padded to their
    capacity.

    Both arrays have shape (..., capacity, width), and each matrix is merged independently.
    """
    if a.ndim > 2:
        return np.stack([union(one, other) for one, other in zip(a, b, strict=True)])
    rows = np.unique(np.concatenate([a, b]) + 0.0, axis=0)  # Adding 0.0 normalizes negative zero.
    # Monotone join: keeping the smallest rows makes an overflow independent of the order of merges.
    rows = rows[rows.any(axis=1)][: len(a)]
    return np.concatenate([rows, np.zeros((len(a) - len(rows), a.shape[1]))])


def is_set(rows: Array) -> bool:
    """Return True if a matrix is a valid encoding of a set: sorted, unique rows followed by rows of
    zeros as padding.
    """
    return bool(np.array_equal(union(rows, rows), rows))


def is_full(rows: Array) -> NDArray[np.bool_]:
    """Return whether each fixed-capacity set is full and may therefore have dropped elements.

    `rows` has shape (..., capacity, width), with one element per row and zeros in unused rows.
    """
    return np.asarray(rows[..., -1, :].any(axis=-1))


def replace_contribution(
    manifest: Manifest, state: Arrays, before: Arrays, own: Arrays
) -> tuple[dict[str, Array], bool]:
    """Update gossiped arrays after this peer's local statistics change from `before` to `own`.

    Return the new arrays and whether gossip must restart. A mean absorbs the difference, but a
    minimum, maximum or union cannot drop an obsolete value without a restart.
    """
    after: dict[str, Array] = {}
    is_too_wide = False
    for spec in manifest.tensors:
        name = spec.name
        if spec.rule == "mean":
            # Conserved sum: this peer alone adds its change, and later exchanges spread it.
            after[name] = state[name] + (own[name] - before[name])
        else:
            after[name] = merge_array(spec, state[name], own[name])
            # Monotone join: an old value that the new ones do not cover may have spread already.
            is_too_wide |= not np.array_equal(merge_array(spec, own[name], before[name]), own[name])
    return after, is_too_wide


def measure_relative_change(manifest: Manifest, increment: Arrays, state: Arrays) -> float:
    """Return the largest relative change that an update would cause in any array.

    For a mean this is |increment| / |array| in the Euclidean norm. Any change under another merge
    rule counts as infinite.
    """
    return max(_measure_array_change(spec, increment, state) for spec in manifest.tensors)


def measure_relative_distance(manifest: Manifest, a: Arrays, b: Arrays) -> float:
    """Return the largest relative distance |a - b| / |b| over all arrays, or infinity if a min, max
    or union array differs.
    """
    distances: dict[str, float] = {}
    for spec in manifest.tensors:
        if spec.rule == "mean":
            distances[spec.name] = _relative_norm(a[spec.name] - b[spec.name], b[spec.name])
        else:
            distances[spec.name] = _zero_or_infinity(np.array_equal(a[spec.name], b[spec.name]))
    return max(distances.values())


def _measure_array_change(spec: TensorSpec, increment: Arrays, state: Arrays) -> float:
    name = spec.name
    if spec.rule == "mean":
        return _relative_norm(increment[name], state[name])
    return _zero_or_infinity(
        np.array_equal(merge_array(spec, state[name], increment[name]), state[name])
    )


def _relative_norm(difference: Array, reference: Array) -> float:
    # Any change to an all-zero array counts as large.
    return math.sqrt(np.vdot(difference, difference)) / (
        math.sqrt(np.vdot(reference, reference)) + 1e-300
    )


def _zero_or_infinity(is_same: bool) -> float:
    return 0.0 if is_same else math.inf

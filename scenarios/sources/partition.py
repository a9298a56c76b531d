"""IID and non-IID schemes for partitioning a dataset among peers.

Every row is assigned to exactly one peer, and the same generator state gives the same partition on
every machine.

    iid        Random partitions of equal size.
    dirichlet  Label skew: each class is divided by a Dirichlet draw; a smaller `alpha` gives fewer
               classes per peer (Hsu 2019).
    shards     Label skew: rows are sorted by class and each peer receives `shards` random shards
               (McMahan 2017).
    quantity   Quantity skew: partition sizes follow a Dirichlet distribution (Li 2022).
    features   Feature skew: rows are sorted along the first principal axis and cut into one slice
               per peer.
    files      One input file per peer.
    sites      One peer per value of a site column, scored on its own test rows.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

import numpy as np
from numpy.typing import NDArray

from peer.learning.encoded_dataset import Rows

Indices = NDArray[np.intp]
Floats = NDArray[np.float64]

KINDS: Final = ("iid", "dirichlet", "shards", "quantity", "features", "files")

MIN_ROWS_PER_PEER: Final = 2
"""The default minimum number of rows per peer. Peers without data are configured separately, as
relays.
"""


class TooFewRows(ValueError):
    """Raised when the dataset is too small to give every peer the minimum number of rows."""


def partition_rows(
    rows: Rows,
    peers: int,
    kind: str,
    *,
    alpha: float,
    shards: int,
    min_rows: int,
    rng: np.random.Generator,
) -> list[Indices]:
    """Partition `rows` and return the sorted row indices of each peer. Raise `TooFewRows` if a peer
    would get too few.
    """
    if peers < 1:
        raise ValueError(f"partitioning requires at least one peer, got {peers}")
    if peers * min_rows > len(rows):
        raise TooFewRows(
            f"{len(rows)} rows are too few for {peers} peers of {min_rows} rows or more"
        )
    match kind:
        case "iid":
            shares = _split_by_fractions(rng.permutation(len(rows)), np.full(peers, 1.0 / peers))
        case "dirichlet":
            shares = _split_dirichlet(compute_skew_labels(rows), peers, alpha, rng)
        case "shards":
            shares = _split_shards(compute_skew_labels(rows), peers, shards, rng)
        case "quantity":
            shares = _split_by_fractions(
                rng.permutation(len(rows)), rng.dirichlet(np.full(peers, alpha))
            )
        case "features":
            shares = _split_by_fractions(
                np.argsort(_project_on_principal_axis(rows.X), kind="stable"),
                np.full(peers, 1.0 / peers),
            )
        case _:
            raise ValueError(
                f"unknown partition {kind!r}; choose one of {', '.join(k for k in KINDS if k != 'files')}"
            )
    return _enforce_min_size(shares, min_rows)


def group_by_site[Site: (str, int)](sites: Iterable[Site]) -> dict[Site, Indices]:
    """Map each site name to its row indices, given one name per row. Raise `TooFewRows` if sites
    average fewer than two rows.

    The sites are sorted.
    """
    groups: dict[Site, list[int]] = {}
    for index, site in enumerate(sites):
        groups.setdefault(site, []).append(index)
    if (count := sum(map(len, groups.values()))) < MIN_ROWS_PER_PEER * len(groups):
        raise TooFewRows(
            f"{count} rows are too few for {len(groups)} sites; choose a column with fewer distinct values"
        )
    return {site: np.array(groups[site], dtype=np.intp) for site in sorted(groups)}


def compute_skew_labels(rows: Rows) -> NDArray[np.int64]:
    """Return one integer label per row for non-IID partitioning: its class or, for regression, the
    decile of its target.
    """
    if np.issubdtype(rows.y.dtype, np.integer):
        return np.asarray(rows.y, dtype=np.int64)
    ranks = np.argsort(np.argsort(rows.y, kind="stable"), kind="stable")
    return np.asarray(ranks * 10 // max(len(rows), 1), dtype=np.int64)


def _split_dirichlet(
    y: NDArray[np.int64], peers: int, alpha: float, rng: np.random.Generator
) -> list[Indices]:
    pieces: list[list[Indices]] = [[] for _ in range(peers)]
    for label in np.unique(y):
        class_rows = rng.permutation(np.flatnonzero(y == label))
        for assigned, piece in zip(
            pieces,
            _split_by_fractions(class_rows, rng.dirichlet(np.full(peers, alpha))),
            strict=True,
        ):
            assigned.append(piece)
    return [np.concatenate(assigned) for assigned in pieces]


def _split_shards(
    y: NDArray[np.int64], peers: int, shards: int, rng: np.random.Generator
) -> list[Indices]:
    # Shuffle first so that the contents of a shard do not depend on the order of the file.
    order = rng.permutation(len(y))
    order = order[np.argsort(y[order], kind="stable")]
    pieces = np.array_split(order, peers * shards)
    assignment = rng.permutation(peers * shards).reshape(peers, shards)
    return [np.concatenate([pieces[k] for k in assigned]) for assigned in assignment]


def _project_on_principal_axis(X: Floats) -> Floats:
    """Project the standardized rows onto their first principal axis, imputing missing values with
    the mean.
    """
    mean = np.nanmean(X, axis=0)
    centred = np.where(np.isnan(X), mean, X) - mean
    deviation = centred.std(axis=0)
    centred = np.divide(centred, deviation, out=np.zeros_like(centred), where=deviation > 0.0)
    axis = np.linalg.eigh(centred.T @ centred)[1][:, -1]
    # Fix the eigenvector's sign and round the result so that the partition is identical on every
    # machine.
    axis = axis * np.sign(axis[np.abs(axis).argmax()])
    return np.asarray(np.round(centred @ axis, 6))


def _split_by_fractions(order: NDArray[np.intp], shares: Floats) -> list[Indices]:
    ends = np.round(np.cumsum(shares)[:-1] * len(order)).astype(np.intp)
    return list(np.split(order.astype(np.intp), ends))


def _enforce_min_size(shares: list[Indices], min_rows: int) -> list[Indices]:
    """Move rows from the largest partition to undersized ones until each has the minimum size."""
    partitions = [share.tolist() for share in shares]
    for assigned in partitions:
        while len(assigned) < min_rows:
            largest = max(range(len(partitions)), key=lambda k: (len(partitions[k]), -k))
            assigned.append(partitions[largest].pop())
    return [np.sort(np.array(assigned, dtype=np.intp)) for assigned in partitions]

"""Sandwich estimators of a regression's covariance matrix, from each row's contribution to the
score.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np

from protocol.studies.queries import Query, Variable

from ...expressions.errors import StudyError
from ...expressions.local_table import OTHER, Floats, Frame, Ints, Mask, count_cells
from ...expressions.query_scope import SITE
from ...expressions.query_text import format_identifier
from ...learning.secagg.multi_step_algorithm import Algorithm
from ..disclosure.suppression import Suppressor, sum_counts
from .newton import sum_symmetric
from .order_statistics import sum_reals


class Sandwich(NamedTuple):
    """A robust covariance matrix without a small-sample correction, and the number of clusters if
    there are any.
    """

    covariance: Floats
    clusters: int | None


def estimate_sandwich(
    frame: Frame, query: Query, bread: Floats, scores: Floats, suppressor: Suppressor
) -> Algorithm[Sandwich]:
    """Compute the robust covariance from the inverse information `bread` and the local `scores` of
    shape (n_rows, n_coefficients).
    """
    if query.cluster is None:
        meat = yield from sum_symmetric(scores.T @ scores)
        return Sandwich(bread @ meat @ bread, None)
    codes, is_shared = yield from find_shared_groups(frame, query, suppressor)
    in_shared = np.append(is_shared, False)[codes]
    shared = yield from sum_reals(
        sum_by_group(scores[in_shared], codes[in_shared], len(is_shared))[is_shared]
    )
    own_codes, size = number_local_groups(frame.select(~in_shared), query)
    own = sum_by_group(scores[~in_shared], own_codes, size)
    (count,) = yield from sum_counts([len(own)])
    clusters = int(count) + len(shared)
    if clusters < 2:
        raise StudyError(
            f"Cluster-robust errors need at least two clusters, but {query.cluster} has one value in the selected rows."
        )
    meat = yield from sum_symmetric(own.T @ own)
    return Sandwich(bread @ (meat + shared.T @ shared) @ bread, clusters)


def number_local_groups(frame: Frame, query: Query) -> tuple[Ints, int]:
    """Return the index of each row's cluster or random-effect group among those of this device, and
    the number of those.
    """
    identifiers = np.column_stack([frame.values[name] for name in query.identifiers])
    distinct, codes = np.unique(identifiers, axis=0, return_inverse=True)
    return codes.ravel(), len(distinct)


def find_shared_groups(
    frame: Frame, query: Query, suppressor: Suppressor
) -> Algorithm[tuple[Ints, Mask]]:
    """Find the clusters or random-effect groups that have enough rows to be summed and occur on
    several devices.

    Return each row's category, or -1, and a mask of those categories. Local identifiers and those
    without known categories have none.
    """
    name = query.identifiers[0]
    if query.has_local_identifiers or frame.schema[name].levels is None:
        return np.full(len(frame), -1), np.zeros(0, bool)
    variable = Variable(name, "category")
    levels = frame.list_levels(variable)
    codes = frame.encode(variable)
    counts = count_cells(codes, len(levels))
    is_large = yield from suppressor.test_threshold(counts)
    is_large &= [level != OTHER for level in levels]
    devices = yield from sum_counts((counts > 0) & is_large)
    return codes, devices > 1


def sum_by_group(values: Floats, groups: Ints, size: int) -> Floats:
    """Sum the rows of `values` within each of `size` groups, and return an array of shape (size,
    n_columns).
    """
    return np.column_stack([np.bincount(groups, column, size) for column in values.T]).astype(float)


def describe_errors(query: Query) -> str:
    """Return the phrase that names a regression's kind of standard errors, with a leading space, or
    "" for model-based ones.
    """
    if query.cluster is not None:
        return f" and errors clustered by {format_identifier(query)}"
    return f" and robust ({query.cov_type}) errors" if query.cov_type else ""


def list_cluster_notes(
    frame: Frame, query: Query, clusters: int | None, min_cell: int
) -> list[str]:
    """Return the notes that say whether clusters span devices, and whether they are too few."""
    if query.cluster is None or clusters is None:
        return []
    name = format_identifier(query)
    has_levels = frame.schema[query.cluster].levels is not None
    notes = []
    if query.has_local_identifiers or not has_levels:
        notes.append(
            f"Rows on different devices are different clusters, even if their {name} is the same."
        )
        if has_levels and query.nested_in is None:
            notes.append(f"If one {name} can occur on several devices, cluster by C({name}).")
    elif query.cluster != SITE:
        notes.append(
            f"Rows with the same {name} are one cluster, even on different devices, unless they are fewer than {min_cell}. "
            f"If each device has its own, cluster by site:{name}."
        )
    if clusters < 20:
        notes.append(f"With only {clusters} clusters, the errors may be too small.")
    return notes

"""Sandwich estimators of a regression's covariance matrix, from each row's contribution to the score."""

from __future__ import annotations

from typing import NamedTuple

import numpy as np

from protocol.studies.queries import Query, Variable

from ..expressions.errors import StudyError
from ..expressions.local_table import OTHER, Floats, Frame, Ints, Mask, count_cells
from ..learning.secagg.multi_step_algorithm import Algorithm
from .newton import sum_symmetric
from .order_statistics import sum_reals
from .suppression import Suppressor, sum_counts


class Sandwich(NamedTuple):
    """A robust covariance matrix without a small-sample correction, and the number of clusters if there are any."""

    covariance: Floats
    clusters: int | None


def estimate_sandwich(frame: Frame, query: Query, bread: Floats, scores: Floats, suppressor: Suppressor) -> Algorithm[Sandwich]:
    """Compute the robust covariance from the inverse information `bread` and the local `scores` of shape (n_rows, n_coefficients)."""
    if query.cluster is None:
        meat = yield from sum_symmetric(scores.T @ scores)
        return Sandwich(bread @ meat @ bread, None)
    codes, is_shared = yield from find_shared_groups(frame, query.cluster, suppressor)
    in_shared = np.append(is_shared, False)[codes]
    shared = yield from sum_reals(sum_by_group(scores[in_shared], codes[in_shared], len(is_shared))[is_shared])
    identifiers, own_codes = np.unique(frame.values[query.cluster][~in_shared], return_inverse=True)
    own = sum_by_group(scores[~in_shared], own_codes, len(identifiers))
    (count,) = yield from sum_counts([len(own)])
    clusters = int(count) + len(shared)
    if clusters < 2:
        raise StudyError(f"Cluster-robust errors need at least two clusters, but {query.cluster} has one value in the selected rows.")
    meat = yield from sum_symmetric(own.T @ own)
    return Sandwich(bread @ (meat + shared.T @ shared) @ bread, clusters)


def find_shared_groups(frame: Frame, name: str, suppressor: Suppressor) -> Algorithm[tuple[Ints, Mask]]:
    """Find the categories of a column that have enough rows to be summed and occur on several devices.

    Return each row's category, or -1, and a mask of those categories. A column without known categories has none.
    """
    if frame.schema[name].levels is None:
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
    """Sum the rows of `values` within each of `size` groups, and return an array of shape (size, n_columns)."""
    return np.column_stack([np.bincount(groups, column, size) for column in values.T]).astype(float)


def describe_errors(query: Query) -> str:
    """Return the phrase that names a regression's kind of standard errors, with a leading space, or "" for model-based ones."""
    if query.cluster is not None:
        return f" and errors clustered by {query.cluster}"
    return f" and robust ({query.cov_type}) errors" if query.cov_type else ""


def list_cluster_notes(frame: Frame, query: Query, clusters: int | None) -> list[str]:
    if query.cluster is None or clusters is None:
        return []
    notes = []
    column = frame.schema[query.cluster]
    if column.levels is None or column.has_other:
        notes.append(f"Rows on different devices are different clusters, unless their {query.cluster} is a category of the study.")
    if clusters < 20:
        notes.append(f"With only {clusters} clusters, the errors may be too small.")
    return notes

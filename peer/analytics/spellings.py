"""Comparison of a site's categories with the analyst's, so that differing spellings are fixed
before anything is released.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Final

import numpy as np

from protocol.studies.messages import MAX_SPELLINGS
from protocol.studies.queries import StudyColumn

from ..expressions.local_table import Frame
from ..text.cell_text import category_key

if TYPE_CHECKING:
    from ..tabular.mapping.unmatched_values import UnmatchedValue

MAX_LISTED: Final = 12
"""Number of differing values shown per column, most frequent first."""

MIN_CODE_SHARE: Final = 0.05
"""A rarer second value is often the start of a tail, which has further values at other sites."""


def count_labels(frame: Frame) -> dict[str, dict[str, int]]:
    """Return the number of rows with each label, most frequent first, for each categorical
    column.
    """
    counted = {}
    for name, labels in frame.labels.items():
        codes = frame.values[name]
        counts = np.bincount(codes[~np.isnan(codes)].astype(np.int64), minlength=len(labels))
        counted[name] = {
            labels[index]: int(counts[index])
            for index in np.argsort(-counts, kind="stable").tolist()
        }
    return counted


def list_binary_columns(frame: Frame) -> list[str]:
    """Return the columns other than dates that have exactly two values, both frequent, unless the
    study declares more.
    """
    names = []
    for name, column in frame.schema.items():
        if column.is_date or len(column.levels or ()) > 2:
            continue
        values = frame.values[name][~np.isnan(frame.values[name])]
        if not column.is_numeric:
            keys = np.array([category_key(label) for label in frame.labels[name]])
            values = keys[values.astype(np.int64)]
        _, counts = np.unique(values, return_counts=True)
        if len(counts) == 2 and counts.min() >= MIN_CODE_SHARE * len(frame):
            names.append(name)
    return names


def select_spellings(
    columns: Sequence[StudyColumn], counts: Mapping[str, Mapping[str, int]], min_cell: int
) -> dict[str, list[str]]:
    """Return the analyst's labels that may be shown to the other owners: those with at least
    `min_cell` rows.

    A column with many labels may hold identifiers, and one with a single label usually names the
    site, so neither is included.
    """
    spellings = {}
    for column in columns:
        labels = counts.get(column.name, {})
        frequent = sorted(label for label, rows in labels.items() if rows >= min_cell)
        if column.levels is None and len(frequent) > 1 and len(labels) <= MAX_SPELLINGS:
            spellings[column.name] = frequent
    return spellings


def list_unmatched(
    columns: Sequence[StudyColumn],
    counts: Mapping[str, Mapping[str, int]],
    spellings: Mapping[str, Sequence[str]],
) -> list[UnmatchedValue]:
    """List the local labels that neither the card nor the analyst's `spellings` have, each with the
    labels that it could stand for.
    """
    unmatched: list[UnmatchedValue] = []
    for column in columns:
        choices = list(column.levels or spellings.get(column.name, ()))
        known = {category_key(choice) for choice in choices}
        differing = [
            (label, rows)
            for label, rows in counts.get(column.name, {}).items()
            if choices and category_key(label) not in known
        ]
        for label, rows in differing[:MAX_LISTED]:
            unmatched.append(
                {"column": column.name, "value": label, "rows": rows, "choices": choices}
            )
    return unmatched


def has_doubtful_labels(
    columns: Sequence[StudyColumn],
    counts: Mapping[str, Mapping[str, int]],
    spellings: Mapping[str, Sequence[str]],
    min_cell: int,
) -> bool:
    """Return True if the owner should look at the unmatched labels before the study reads them.

    The analyst shows only its frequent labels, so a few rows with a further label are ordinary in a
    column that otherwise agrees.
    """
    for column in columns:
        unmatched = list_unmatched([column], counts, spellings)
        if not unmatched:
            continue
        known = {category_key(choice) for choice in unmatched[0]["choices"]}
        has_common_label = any(category_key(label) in known for label in counts[column.name])
        is_rare = all(entry["rows"] < min_cell for entry in unmatched)
        if column.levels is not None or not has_common_label or not is_rare:
            return True
    return False

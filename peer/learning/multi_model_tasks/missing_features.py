"""Training when devices have different columns, and the refit of a model on the columns that one
device has.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace
from typing import Final

import numpy as np
from numpy.typing import NDArray

from protocol.cards.tasks import Task
from protocol.tensors import Arrays

from ..encoded_dataset import Rows
from ..models.base import CohortInfo
from ..secagg.multi_step_algorithm import Algorithm, sum_within_group
from ..stats.sufficient_statistics import Floats, nullable_columns, pack_triangle
from .device_partition import DevicePartition
from .device_subset_training import count_devices, get_quorum

REFITTED_MODELS: Final = ("ridge", "ridge-classifier", "lda", "qda", "gaussian-nb")
"""The models whose statistics contain those of every subset of the columns."""


def find_observed_columns(task: Task, rows: Rows) -> NDArray[np.bool_]:
    """Return a mask (d,) of the features whose source column has a value in any row."""
    has_value = (~np.isnan(rows.X) & (_encode_missing_row(task) != rows.X)).any(axis=0)
    sources = list_sources(task, has_value)
    return np.array([column.origin in sources for column in task.columns])


def list_sources(task: Task, mask: Collection[bool]) -> list[str]:
    """Return the names of the source columns of the selected features."""
    origins = [column.origin for column, keep in zip(task.columns, mask, strict=True) if keep]
    return list(dict.fromkeys(origins))


def admit_columns(
    task: Task, rows: Rows, cohort: CohortInfo, partition: DevicePartition
) -> Algorithm[tuple[Rows, Floats]]:
    """Replace with missing values the features whose secure sums could reveal an individual
    device's data.

    This applies if too few devices have a feature, or too few lack it, unless those devices
    consent. Return the updated rows and a 0/1 mask of the features kept. In a run over groups each
    group decides for itself, and the mask covers what any of them keeps.
    """
    is_held = find_observed_columns(task, rows)
    counts = yield from sum_within_group(
        count_devices([*is_held, *(is_held & rows.share_rare_columns)])
    )
    holders, approvals = np.reshape(counts, (2, -1))
    is_summed = (holders >= get_quorum(task, cohort)) | (approvals == np.maximum(holders, 1))
    for source in list_sources(task, is_summed & (holders < (cohort.group_size or cohort.size))):
        features = [k for k, column in enumerate(task.columns) if column.origin == source]
        is_summed[features] = yield from partition.try_split(
            is_member=bool(is_held[features[0]]), approves=rows.share_rare_columns
        )
    rows = replace(rows, X=np.where(is_summed, rows.X, _encode_missing_row(task)))
    if cohort.group_size is not None:
        is_summed = np.array((yield from count_devices(is_summed.tolist()))) > 0
    return rows, is_summed.astype(np.float64)


def restrict_statistics(
    task: Task, statistics: Arrays, is_held: NDArray[np.bool_]
) -> dict[str, Floats]:
    """Return sufficient statistics in which the features outside the mask `is_held` are zero, so
    that a refitted model ignores them.
    """
    keep = np.concatenate(
        [is_held, is_held[nullable_columns(task)], [] if task.is_classification else [True]]
    ).astype(np.float64)
    masks = {
        "sums": keep,
        "squares": keep[: len(is_held)],
        "second": pack_triangle(np.outer(keep, keep)),
    }
    return {
        name: array * masks[name] if name in masks else array for name, array in statistics.items()
    }


def _encode_missing_row(task: Task) -> Floats:
    return np.array(
        [
            np.nan if c.texts is None else float(("" in c.texts) != bool(c.is_other))
            for c in task.columns
        ]
    )

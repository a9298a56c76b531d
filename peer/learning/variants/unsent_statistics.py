"""The last total of a summed classifier, brought up to date with this device's own rows.

The update policy can hold a device's new rows back for a long time. Statistics are additive, so the
device can replace its own part of the total by its current statistics. Replacing, unlike adding,
counts no row twice, and also covers rows that were relabelled or deleted. The result stays on the
device.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

import numpy as np

from protocol.cards.tasks import Task
from protocol.model_registry import KINDS
from protocol.tensors import Arrays

from ..encoded_dataset import Rows
from ..local_statistics import compute_statistics
from ..models import kind_of
from ..stats.standardization import convert_units
from ..stats.sufficient_statistics import MOMENTS, estimate_peer_count, has_several_peers

COUNTED_PREFIX: Final = "counted/"
"""The prefix of a device's own part of a total among the arrays of a job."""

COUNT_TOLERANCE: Final = 1e-4
"""The number of rows below which a count is only a rounding error of fixed-point sums."""


@dataclass(frozen=True, slots=True, eq=False)
class Total:
    """The mean statistics of all devices, and this device's own statistics among them.

    `counted` is empty if the total holds none of this device's rows, and None if it is unknown
    which of them it holds.
    """

    statistics: Arrays
    counted: Arrays | None

    @classmethod
    def from_arrays(cls, statistics: Arrays, arrays: Arrays) -> Total:
        """Return the total whose own part `to_arrays` has put among a job's `arrays`."""
        if COUNTED_PREFIX not in arrays:
            return cls(statistics, None)
        return cls(statistics, select_counted(arrays))

    def to_arrays(self) -> Arrays:
        """Return the statistics and the own part under the names that a job uses."""
        arrays = {f"statistics/{name}": array for name, array in self.statistics.items()}
        if self.counted is not None:
            arrays[COUNTED_PREFIX] = np.zeros(0)  # It tells an empty part from an unknown one.
            arrays |= {COUNTED_PREFIX + name: array for name, array in self.counted.items()}
        return arrays

    def add_classes(self, former: Task, task: Task) -> Total:
        """Return the total of the revision `former` as one of `task`, which has more classes."""
        counted = self.counted and _add_classes(former, task, self.counted)
        return Total(_add_classes(former, task, self.statistics), counted)

    def update(self, task: Task, rows: Rows) -> Arrays | None:
        """Return the statistics with this device's current training `rows`, or None if the total
        holds exactly those.
        """
        total = self.statistics
        peers = estimate_peer_count(total) or 1.0
        counted = self.counted
        if not has_several_peers(peers):
            counted = total
        elif counted is None:
            # Only the rows of a class that the total lacks are certain to be unsent.
            is_absent = total["counts"] * peers < COUNT_TOLERANCE
            rows = rows.take(np.flatnonzero(is_absent[rows.y]))
        scaling = {name: array for name, array in total.items() if name == MOMENTS}
        if counted and scaling and not np.array_equal(counted[MOMENTS], total[MOMENTS]):
            if not task.may_have_groups:
                return Total(total, None).update(task, rows)  # These sums cannot change units.
            counted = convert_units(task, counted, total[MOMENTS])

        current = compute_statistics(task, rows, scaling)
        unsent = {name: current[name] for name in _list_sums(task)}
        if counted:
            unsent = {name: array - counted[name] for name, array in unsent.items()}
        if all(_is_negligible(unsent[name], current[name]) for name in unsent):
            return None
        updated = {**total, **{name: total[name] + unsent[name] / peers for name in unsent}}
        counts = updated["counts"]
        updated["counts"] = np.where(counts * peers < COUNT_TOLERANCE, 0.0, counts)
        return updated


def is_summed_classifier(task: Task) -> bool:
    """Return True if a task's one classifier is fitted from a single exact sum."""
    kind = KINDS[task.model]
    if not task.is_classification or not kind.is_one_sum or kind.package is not None:
        return False
    return task.epsilon is None and not task.has_submodels


def only_adds_classes(former: Task, task: Task) -> bool:
    """Return True if the statistics of a summed classifier stay valid in its revision `task`."""
    return (
        is_summed_classifier(task)
        and task.amends is not None
        and former.amends in (None, task.amends)
        and (former.author, former.created) == (task.author, task.created)
        and (former.model, former.columns, former.cluster)
        == (task.model, task.columns, task.cluster)
        and set(former.target.classes) <= set(task.target.classes)
    )


def label_counted(task: Task, own: Arrays) -> Arrays:
    """Return the arrays by which a device remembers its input to a sum, or {} if it needs none."""
    if not is_summed_classifier(task) or task.is_validated:
        return {}
    return {
        COUNTED_PREFIX + name: own[name] for name in (*_list_sums(task), MOMENTS) if name in own
    }


def select_counted(arrays: Arrays) -> Arrays:
    """Return the statistics that `label_counted` has put among other arrays."""
    return {
        name.removeprefix(COUNTED_PREFIX): array
        for name, array in arrays.items()
        if name.startswith(COUNTED_PREFIX) and name != COUNTED_PREFIX
    }


def _list_sums(task: Task) -> list[str]:
    return ["rows", *kind_of(task).shapes(task)]


def _is_negligible(difference: np.ndarray, values: np.ndarray) -> bool:
    """Return True if a difference is only a rounding error, as a change of units causes."""
    return bool(np.abs(difference).max() <= 1e-9 * max(np.abs(values).max(), 1.0))


def _add_classes(former: Task, task: Task, statistics: Arrays) -> Arrays:
    positions = [task.target.classes.index(label) for label in former.target.classes]
    extended = dict(statistics)
    for name, shape in kind_of(task).shapes(task).items():
        if statistics[name].shape != shape:
            extended[name] = np.zeros(shape)
            extended[name][positions] = statistics[name]
    return extended

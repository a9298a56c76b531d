"""The record of which of its own statistics a device has in the total of a summed classifier.

A device stores each input before any total can hold it, and a total identifies its input. The two
therefore agree after any crash. A secure total does so by its epoch, and an open one by a digest
among its facts. The record never leaves the device.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from protocol.cards.tasks import Task
from protocol.exchange import Epoch
from protocol.secagg.masking import hash_arrays
from protocol.tensors import Arrays

from ...learning.stats.sufficient_statistics import estimate_peer_count
from ...learning.variants.unsent_statistics import COUNT_TOLERANCE, Total, is_summed_classifier
from ..events import TaskId
from ..persisted_records import HoldState, KeepResult, KeepShown

PARTS: Final = ("counted 0", "counted 1", "counted 2")
"""The storage names. They hold the input of the total in use, and the two latest others."""

OWN_INPUT: Final = "own_input"
"""The fact of an open task's result that holds the digest of this device's input, or "" if the
result has none.
"""


class CountedStatistics:
    """This device's recent inputs to the totals of one task."""

    def __init__(self, task_id: TaskId, task: Task, states: Mapping[str, HoldState]) -> None:
        self._task_id = task_id
        self._task = task
        self._inputs = {part: states[part] for part in PARTS if part in states}
        self._had_input = "own" in states
        """True if the task had an input at startup. Release 0.7 did not record it here."""

    def describe_input(self, own: Arrays | None) -> dict[str, str]:
        """Return the facts of an open task's result that holds the input `own`."""
        if self._task.has_private_sums or not is_summed_classifier(self._task):
            return {}
        if own is None:
            return {OWN_INPUT: ""}
        return {OWN_INPUT: hash_arrays({name: own[name] for name in ("counts", "sums")}).hex()}

    def record(
        self, epoch: Epoch, own: Arrays, result: KeepResult | None, shown: Sequence[KeepShown] = ()
    ) -> list[HoldState]:
        """Remember an input, and return the records to persist before a total can hold it.

        `result` is the total in use, and `shown` lists this device's secure sessions.
        """
        facts = self.describe_input(own)
        if not own or (facts and self._find_by_digest(facts[OWN_INPUT]) is not None):
            return []
        in_use = None if result is None else self._find_input(result, shown)
        others = [state for state in self._inputs.values() if state is not in_use]
        unused = [part for part in PARTS if part not in self._inputs]
        part = unused[0] if unused else min(others, key=_get_order).part
        order = 1 + max(map(_get_order, self._inputs.values()), default=0)
        state = HoldState(self._task_id, part, epoch, dict(own), {**facts, "order": order})
        self._inputs[part] = state
        return [state]

    def find_total(self, result: KeepResult, shown: Sequence[KeepShown]) -> Total:
        """Return a result together with this device's part of it."""
        state = self._find_input(result, shown)
        if state is not None and _can_hold(result.arrays, state.arrays):
            return Total(result.arrays, state.arrays)
        if self._task.has_private_sums:
            is_absent = all(entry.epoch > result.epoch for entry in shown)
        elif OWN_INPUT in result.facts:
            is_absent = not result.facts[OWN_INPUT]
        else:
            is_absent = not self._inputs and not self._had_input
        return Total(result.arrays, {} if is_absent else None)

    def clear(self) -> None:
        """Forget the inputs when the task's state is erased."""
        self._inputs.clear()

    def _find_input(self, result: KeepResult, shown: Sequence[KeepShown]) -> HoldState | None:
        if not self._task.has_private_sums:
            return self._find_by_digest(result.facts.get(OWN_INPUT))
        # A total that was summed without this device may carry its latest earlier input. If it does
        # not, some rows are missing from the updated total, but none is counted twice.
        latest = max((entry.epoch for entry in shown if entry.epoch <= result.epoch), default=None)
        states = [state for state in self._inputs.values() if state.epoch == latest]
        return max(states, key=_get_order, default=None)

    def _find_by_digest(self, digest: str | None) -> HoldState | None:
        states = self._inputs.values()
        return next((state for state in states if state.facts[OWN_INPUT] == digest), None)


def _get_order(state: HoldState) -> int:
    return int(state.facts["order"])


def _can_hold(total: Arrays, own: Arrays) -> bool:
    """Return False if a total has fewer rows of some class than a device's own input."""
    counts = total["counts"] * (estimate_peer_count(total) or 1.0)
    return bool((own["counts"] <= counts + COUNT_TOLERANCE).all())

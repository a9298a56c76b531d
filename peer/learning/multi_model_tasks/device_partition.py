"""The release rule for the sums of one session.

Sums over overlapping subsets can be subtracted from each other and from the total. Devices that
belong to exactly the same subsets have equal coefficients in every such combination, so they hide
each other if there are enough of them.
"""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np

from ..secagg.multi_step_algorithm import Algorithm, sum_arrays, sum_within_group


@dataclass(slots=True)
class DevicePartition:
    """Tracks the subsets of devices that have been summed over, so that no difference of sums
    isolates fewer than `min_size` devices.

    A `min_size` of 1 disables the check. The minimum also applies to the holders of each
    combination of labelled targets, and `row_kinds` flags the combinations that occur in this
    device's rows. A device that `is_left_out` adds no rows to any sum, and is not counted.
    """

    min_size: int
    row_kinds: tuple[bool, ...] = ()
    is_left_out: bool = False
    _own: int = 0
    _parts: int = 1

    def try_split(self, *, is_member: bool, approves: bool = False) -> Algorithm[bool]:
        """Record a new subset of devices to sum over and return True, or return False if its sum
        would allow a differencing attack.

        `is_member` says whether this device is in the subset. A group of fewer than `min_size`
        devices may be isolated only if each of them `approves`. The check itself sums only device
        counts. In a run over groups each group decides for itself, because its totals are visible.
        """
        if self.min_size == 1:
            return True
        flags = np.zeros((self._parts, 2, 1 + len(self.row_kinds)), dtype=np.int64)
        if not self.is_left_out:
            flags[self._own, int(is_member)] = [True, *self.row_kinds]
        counts, objections = yield from sum_within_group(
            sum_arrays([flags, flags * (not approves)])
        )
        is_divided = (counts > 0).all(axis=1, keepdims=True)
        if (is_divided & (counts < self.min_size) & (objections > 0)).any():
            return False
        is_occupied = counts[..., 0].ravel() != 0
        if not self.is_left_out:
            self._own = int(is_occupied[: 2 * self._own + is_member].sum())
        self._parts = max(int(is_occupied.sum()), self._own + 1)
        return True

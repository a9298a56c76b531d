"""Storage and combination of group aggregates for tasks that exceed one cohort (SPEC 5.10.4 and
5.10.5).

Each aggregate is a per-peer mean whose `starter` is the reciprocal of the group size. Equal
aggregates combine to bit-identical results.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

import numpy as np

from protocol.cards.tasks import Task
from protocol.exchange import Epoch
from protocol.membership.identity import PeerId
from protocol.secagg.groups import (
    GroupTotalInfo,
    find_current_groups,
    is_in_group,
    select_disjoint_groups,
)
from protocol.tensors import Arrays

from ....learning.stats.standardization import convert_to_common_units


class GroupTotals:
    """Stores and combines the latest sum of each group of devices, for a task that is too large for
    a single secure aggregation.
    """

    def __init__(self, known: Mapping[str, tuple[Epoch, Arrays]]) -> None:
        self._known = dict(known)
        self.epochs: dict[str, Epoch] = {}
        """Epoch of the session that produced each group's aggregate."""
        self.in_use: list[str] = []
        """Groups whose aggregates form the current result."""
        self._refresh()

    @property
    def highest_number(self) -> int:
        """The highest session number of any group's aggregate, or 0 if there is none."""
        return max((epoch.number for epoch in self.epochs.values()), default=0)

    def get_total(self, group: str) -> tuple[Epoch, Arrays] | None:
        return self._known.get(group)

    def wants(self, group: str, epoch: Epoch) -> bool:
        """Return True if an aggregation group's sum from session `epoch` is newer than the stored
        one and the group still exists.
        """
        known = self.epochs
        return (group not in known or epoch > known[group]) and group in find_current_groups(
            {**known, group: epoch}
        )

    def outnumbers(self, participants: Collection[PeerId]) -> bool:
        """Return True if an aggregate in use has more devices than its group has `participants`."""
        for group in self.in_use:
            _, mean = self._known[group]
            if count_peers(mean) > sum(is_in_group(group, peer) for peer in participants):
                return True
        return False

    def put(self, group: str, epoch: Epoch, mean: Arrays) -> None:
        self._known[group] = epoch, mean
        self._refresh()

    def clear(self) -> None:
        self._known.clear()
        self._refresh()

    def combine(self, task: Task) -> tuple[Arrays, int]:
        """Combine the secure aggregation groups' results, and return the mean statistics per peer
        and the total number of peers.
        """
        means = [self._known[group][1] for group in self.in_use]
        peers = [count_peers(mean) for mean in means]
        if len(means) == 1:
            return means[0], peers[0]
        total_peers, means = sum(peers), convert_to_common_units(task, means)
        arrays = {
            name: np.asarray(
                sum(n * mean[name] for n, mean in zip(peers, means, strict=True)) / total_peers
            )
            for name in means[0]
        }
        return {**arrays, "starter": np.array(1.0 / total_peers)}, total_peers

    def _refresh(self) -> None:
        retained = find_current_groups({group: epoch for group, (epoch, _) in self._known.items()})
        self._known = {group: total for group, total in self._known.items() if group in retained}
        self.epochs = {group: epoch for group, (epoch, _) in self._known.items()}
        self.in_use = select_disjoint_groups(
            {
                group: GroupTotalInfo(epoch, count_peers(mean))
                for group, (epoch, mean) in self._known.items()
            }
        )


def count_peers(mean: Arrays) -> int:
    """Return the number of peers that contributed to an aggregate."""
    # The `starter` array holds the reciprocal of the number of peers.
    return round(1.0 / float(mean["starter"]))

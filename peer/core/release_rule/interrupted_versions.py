"""The cancellation of versions whose session was interrupted, which makes the rows sent to them
fresh again (SPEC 10.2.5).
"""

from __future__ import annotations

import math
from typing import Final

from protocol.release_rule.statements import Version, get_owner

from ..events import TaskId
from .carried_versions import list_carried, record_carried_versions
from .ledger import DatasetLedger
from .ledger_state import LedgerState

RENOUNCE_AFTER_S: Final = 10.0
"""Seconds for which a version that this device has not entered can be retried before the device may
renounce it.
"""

RENOUNCE_IN_GROUPS_AFTER_S: Final = 45.0
"""Seconds before a device may renounce a version in a run over groups, which allows its members
40 s to complete key agreement.
"""


class InterruptedVersions:
    """Renounces versions that this device never entered, and deletes its releases to those that
    have become void.
    """

    def __init__(self, ledger: LedgerState) -> None:
        self._ledger = ledger
        self._voidable_since: dict[bytes, float] = {}

    def resolve(self, dataset: DatasetLedger, now: float) -> float:
        """Update a dataset's ledger, and return the time at which to call again."""
        graph = self._ledger.graph
        record = dataset.record
        dataset.carried = record_carried_versions(self._ledger, dataset)
        next_due = math.inf
        for version in graph.get_versions(self._ledger.context.me + dataset.id):
            if not _is_never_entered(dataset, version) or version.id in record.renounced:
                continue
            if not self._can_become_void(version):
                self._voidable_since.pop(version.id, None)
                continue
            due = self._voidable_since.setdefault(version.id, now) + self._get_delay(version)
            if now < due:
                next_due = min(next_due, due)
            else:
                record.renounced.append(version.id)
                # This keeps the promise never to enter the version.
                record.highest = max(record.highest, version.number)
                dataset.generation += 1

        renounced = {
            key
            for account in graph.accounts.values()
            for key in account.renounced or ()
            if key in dataset.versions
        }
        void = [dataset.versions[key] for key in renounced if graph.is_void(dataset.versions[key])]
        if void:
            self._ledger.datasets.remove_releases(
                dataset, [release for release in dataset.releases if release.version in void]
            )
            dataset.generation += 1
        return next_due

    def _can_become_void(self, version: Version) -> bool:
        """Return True if enough members have not entered a version. Otherwise renouncing it would
        only prevent its completion.

        An absent member may have entered it just before it vanished, so it counts only if it has
        renounced the version.
        """
        graph = self._ledger.graph
        carried = list_carried(self._ledger, version)
        n_outside = 0
        for member in graph.get_members(version):
            account = graph.accounts.get(member)
            if account is None or get_owner(member) in carried:
                continue
            is_known = get_owner(member) in graph.online or version.id in (account.renounced or ())
            n_outside += is_known and version not in account.versions
        return n_outside >= version.quorum - 1

    def _get_delay(self, version: Version) -> float:
        state = self._ledger.scopes.get(version.scope)
        known = self._ledger.context.table.supported.get(TaskId(version.scope))
        if (
            state is not None
            and state.terms.group
            and known is not None
            and known.task.has_group_runs
        ):
            return RENOUNCE_IN_GROUPS_AFTER_S
        return RENOUNCE_AFTER_S


def _is_never_entered(dataset: DatasetLedger, version: Version) -> bool:
    """Return True if the ledger proves that no sum of a version holds rows of this dataset."""
    if (
        version.id in dataset.versions
        or version.id in dataset.carried
        or version.cohort is not None
    ):
        return False
    return version.number > dataset.record.forgotten_through

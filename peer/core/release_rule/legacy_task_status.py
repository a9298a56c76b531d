"""Explanations of why a secure aggregation task in the format of Chinwag 0.2.0 has not yet used
this device's rows.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from protocol.membership.identity import PeerId

from ...status.waits import Progress, Remedy, RemedyKind, Wait, WaitCause
from ..secagg.statistics import SecureStatistics
from ..tasks.participation import Participation
from .legacy_tasks import LegacyTasks

if TYPE_CHECKING:
    from ..protocol_extension import NodeContext


def find_legacy_shortage(context: NodeContext, participation: Participation) -> Wait | None:
    """Return why too few devices are present in a task in the 0.2.0 format."""
    partners = context.view.list_participants(participation.task_id)
    required = participation.task.thresholds.min_peers
    if len(partners) + 1 >= required:
        return _await_offline(context, partners)
    names = context.view.list_names([context.me, *partners])
    action = Remedy(RemedyKind.ACCEPT, None)
    return Wait(
        WaitCause.QUORUM,
        names,
        progress=Progress(len(names), required),
        action=action,
        is_kept=participation.statistics.is_shared,
    )


def find_legacy_wait(
    context: NodeContext,
    legacy: LegacyTasks,
    participation: Participation,
    shortfall: tuple[int, list[PeerId]] | None,
) -> Wait | None:
    """Return why a running task in the 0.2.0 format lacks this device's current rows, or None if it
    has them.

    `shortfall` holds the number of devices that still need new rows, and the members that have not
    answered.
    """
    part = participation.statistics
    assert isinstance(part, SecureStatistics)
    me = context.view.list_names([context.me])
    if part.is_left_out:
        return Wait(WaitCause.COHORT_FULL, n_devices=context.grouping.max_cohort_size)
    if part.is_aggregated and not part.is_counted:
        return Wait(WaitCause.OTHER_SUMS)
    if part.is_counted and part.contributions.is_outdated:
        return Wait(WaitCause.FEW_CHANGES, me, n_rows=participation.task.thresholds.min_rows)
    if shortfall is None or part.is_counted:
        return None

    n_lacking, silent = shortfall
    n_rows = participation.rows.n_train
    if silent:
        names = context.view.list_names(silent)
        return _await_offline(context, silent) or Wait(
            WaitCause.NEXT_SUM, names, others=names, n_rows=n_rows
        )
    if legacy.shares_protected_rows(participation):
        return Wait(WaitCause.FORMAT, me)
    if not n_lacking:
        return Wait(WaitCause.NEXT_SUM, n_rows=n_rows)
    action = None
    if not part.has_waiver and not part.has_contributed:
        action = Remedy(RemedyKind.ACCEPT_AT_ONCE)
    return Wait(WaitCause.FEW_FRESH_DEVICES, me, action=action, n_rows=n_rows, n_devices=n_lacking)


def _await_offline(context: NodeContext, awaited: list[PeerId]) -> Wait | None:
    offline = context.view.list_names(peer for peer in awaited if not context.view.is_linked(peer))
    if not offline:
        return None
    return Wait(
        WaitCause.OFFLINE, offline, action=Remedy(RemedyKind.START_DAEMON, offline), offline=offline
    )

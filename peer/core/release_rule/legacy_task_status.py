"""Explanations of why a secure aggregation task in the format of Chinwag 0.2.0 has not yet used this device's rows."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any

from protocol.identity import PeerId

from ..secagg.statistics import SecureStatistics
from ..tasks.activity import Blocker
from ..tasks.participation import Participation
from ..tasks.references import format_reference
from .legacy_tasks import LegacyTasks

if TYPE_CHECKING:
    from ..protocol_extension import NodeContext


def describe_legacy_task(
    context: NodeContext,
    legacy: LegacyTasks,
    participation: Participation,
    status: Mapping[str, Any],
    shortfall: tuple[int, list[PeerId]] | None,
) -> dict[str, Any]:
    """Return the status fields (`why`, `blocked`) that explain what a secure aggregation task in the 0.2.0 format is waiting for.

    `shortfall` holds the number of devices that still need new rows, and the members that have not answered.
    """
    part, task = participation.statistics, participation.task
    if not isinstance(part, SecureStatistics):
        return {}
    if status["state"] == "listening" and participation.has_rows:
        return _describe_missing_peers(context, participation, status["why"])
    if status["why"]:
        return {}
    if part.is_left_out:
        limit = context.grouping.max_cohort_size
        return {"why": f"the task has reached its limit of {limit} contributing devices: this device only uses their model"}
    if part.is_aggregated and not part.is_counted:
        return {"why": f"its {status['rows']:,} rows go in as soon as the other devices have also updated their sums"}
    if part.is_counted and part.contributions.is_outdated:
        why = f"the latest changes to its rows go in once {task.thresholds.min_rows} or more rows have changed"
        return _format_block(context, "new-rows", [context.me], why, None)
    return {} if shortfall is None or part.is_counted else _describe_pending_session(context, legacy, participation, *shortfall)


def _describe_missing_peers(context: NodeContext, participation: Participation, why: str) -> dict[str, Any]:
    partners = [neighbour.peer for neighbour in context.view.partners(participation.task_id, with_lost=True)]
    if len(partners) + 1 >= participation.task.thresholds.min_peers:
        return _describe_offline_peers(context, partners, why)
    return _format_block(context, "quorum", [context.me, *partners], why, f"on another device: {_format_accept(participation)}")


def _describe_pending_session(
    context: NodeContext, legacy: LegacyTasks, participation: Participation, count: int, silent: list[PeerId]
) -> dict[str, Any]:
    why = f"its {participation.facts.get('train_rows', 0):,} rows go in with the next sum"
    if silent:
        return _describe_offline_peers(context, silent, f"{why}, for which {' and '.join(map(context.view.name, silent))} must answer")
    if legacy.shares_protected_rows(participation):
        why = "its rows were already used in a newer kind of task: update Chinwag on all devices and create this task again"
        return _format_block(context, "format", [context.me], why, None)
    if not count:
        return {"why": why}
    why += "; one more device with new rows is needed" if count == 1 else f"; {count} more devices with new rows are needed"
    part = participation.statistics
    may_waive = isinstance(part, SecureStatistics) and not part.has_waiver and not part.has_contributed
    return _format_block(context, "new-rows", [context.me], why, f"{_format_accept(participation)} --at-once" if may_waive else None)


def _describe_offline_peers(context: NodeContext, awaited: list[PeerId], why: str) -> dict[str, Any]:
    """Return status fields with the message `why`, marking the task as blocked if any of the `awaited` devices is offline."""
    offline = [peer for peer in awaited if not context.view.is_linked(peer)]
    command = f"on {' and '.join(sorted(map(context.view.name, offline)))}: chinwag start"
    return _format_block(context, "offline", offline, why, command) if offline else {"why": why}


def _format_accept(participation: Participation) -> str:
    return f"chinwag task accept {format_reference(participation.task.name, participation.task_id)}"


def _format_block(context: NodeContext, cause: str, peers: Iterable[PeerId], why: str, command: str | None) -> dict[str, Any]:
    devices = sorted(map(context.view.name, peers))
    return {"why": why, "blocked": Blocker(cause, why, command, devices).to_json()}

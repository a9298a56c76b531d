"""The part of a task's status that says which devices a run over groups included, and what the next run waits for."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any, Final

from protocol.identity import PeerId
from protocol.release_rule.plans import Cause
from protocol.secagg.group_run_messages import CALLING, FORMING, RUNNING, shorten_id

from ..release_rule.blocking_reasons import join_names
from ..tasks.references import format_reference

if TYPE_CHECKING:
    from ..protocol_extension import NodeContext
    from ..release_rule.coordinator import LedgerCoordinator
    from .group_run_schedule import RunSchedule

MAX_NAMED: Final = 5
"""Number of devices that one sentence names. The status lists all of them."""


def describe_group_runs(ledger: LedgerCoordinator, schedule: RunSchedule, status: Mapping[str, Any], now: float) -> dict[str, Any]:
    """Return the status fields to replace in a task with several groups. The ledger's own fields describe this device's group only."""
    changes = _describe_contributors(ledger.context, schedule) if schedule.is_outcome_current else {}
    if status["state"] not in ("running", "blocked") or status["approval"] is not None or schedule.membership is not None:
        return changes
    return changes | _describe_wait(ledger, schedule, status, now)


def _describe_contributors(context: NodeContext, schedule: RunSchedule) -> dict[str, Any]:
    participation = schedule.participation
    participants = [partner.peer for partner in context.view.partners(participation.task_id, with_lost=True)]
    if participation.would_contribute:
        participants.append(context.me)
    missing = _list_names(context, (peer for peer in participants if shorten_id(peer) not in schedule.contributors))
    known = {shorten_id(peer): peer for peer in (context.me, *context.view.neighbours)}
    online = {context.me, *schedule.readiness.list_participants()}
    devices: list[dict[str, Any]] = []
    for short_id in schedule.contributors:
        peer = known.get(short_id)
        name = context.view.name(peer) if peer is not None else short_id.hex()
        devices.append({"name": name, "as_of": None, "is_online": peer in online})
    devices.sort(key=lambda device: device["name"])
    summary = f"the model lacks the rows of {_name_some(missing)}" if missing else None
    is_included = shorten_id(context.me) in schedule.contributors
    changes = {
        "contributors": [device["name"] for device in devices],
        "is_included": is_included,
        "coverage": {"devices": devices, "missing": missing, "is_unfinished": False, "summary": summary},
    }
    if not is_included:
        changes["is_current"] = False
    return changes


def _describe_wait(ledger: LedgerCoordinator, schedule: RunSchedule, status: Mapping[str, Any], now: float) -> dict[str, Any]:
    """Explain why this device's rows are not being trained on, unless the ledger names a cause within the group."""
    context = ledger.context
    participation = schedule.participation
    if schedule.is_final:
        is_included = not schedule.is_outcome_current or shorten_id(context.me) in schedule.contributors
        why = None if is_included else "the private model was trained once, without this device: this device only uses it"
        return _explain(why)
    if ledger.scopes[participation.task_id].decision.cause is not None:
        return {}
    # From here on, the ledger would mistake a session that waits for a run for one that cannot start.
    if schedule.phase in (CALLING, FORMING):
        return _explain("the groups of devices are getting ready to train")
    if schedule.pending_since is None:
        return {}
    if schedule.phase == RUNNING:
        return _explain("its rows go in after the other groups of devices have finished training")
    command = f"chinwag task start {format_reference(participation.task.name, participation.task_id)}"
    awaited = _list_names(context, schedule.readiness.list_awaited(now))
    if awaited:
        return _block("start", awaited, f"waiting for {_name_some(awaited)} to accept the task", command)
    if not schedule.was_refused:
        return _explain("the groups of devices are getting ready to train")
    failure = ledger.scopes[participation.task_id].failure
    if failure is not None:
        return _block(
            "failed", [], f"the last attempt to train with the other groups failed and will be repeated: {failure}", "chinwag doctor"
        )
    if not schedule.contributors:
        why = f"fewer than {participation.task.thresholds.min_peers} devices are in groups that can train now"
        return _block("quorum", [], why, "chinwag peers")
    why = "the next update would lose the rows of devices that are offline, and possibly of their whole groups, so it waits for them"
    online = {shorten_id(peer) for peer in (context.me, *schedule.readiness.list_participants())}
    offline = [peer for peer in context.view.neighbours if shorten_id(peer) in schedule.contributors - online]
    return _block(Cause.ABSENT, _list_names(context, offline), why, command)


def _explain(why: str | None) -> dict[str, Any]:
    return {"state": "running", "blocked": None, "why": why, "next": None}


def _block(cause: str, devices: list[str], why: str, command: str) -> dict[str, Any]:
    blocked = {"cause": cause, "devices": devices, "tasks": [], "why": why, "next": command}
    return {"state": "blocked", "blocked": blocked, "why": why, "next": command}


def _list_names(context: NodeContext, peers: Iterable[PeerId]) -> list[str]:
    return sorted(context.view.name(peer) for peer in peers)


def _name_some(names: list[str]) -> str:
    if len(names) <= MAX_NAMED:
        return join_names(names)
    return join_names([*names[: MAX_NAMED - 1], f"{len(names) - MAX_NAMED + 1} others"])

"""The part of a task's status that says which devices a run over groups included, and what the next
run waits for.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from protocol.secagg.group_run_messages import CALLING, FORMING, RUNNING, shorten_id

from ....status.task_records import Contributor, Coverage
from ....status.waits import Remedy, RemedyKind, Wait, WaitCause
from ....text.formatting import join_names
from ...tasks.reporting.status_fields import TaskStatus

if TYPE_CHECKING:
    from ...protocol_extension import NodeContext
    from ...release_rule.coordinator import LedgerCoordinator
    from .group_run_schedule import RunSchedule


def describe_group_runs(context: NodeContext, schedule: RunSchedule) -> TaskStatus:
    """Return the status fields to replace in a task with several groups. The ledger's own fields
    describe this device's group only.
    """
    if not schedule.is_outcome_current:
        return {}
    participation = schedule.participation
    participants = context.view.list_participants(participation.task_id)
    if participation.would_contribute:
        participants.append(context.me)
    missing = context.view.list_names(
        peer for peer in participants if shorten_id(peer) not in schedule.contributors
    )
    known = {shorten_id(peer): peer for peer in (context.me, *context.view.neighbours)}
    online = {context.me, *schedule.readiness.list_participants()}
    devices: list[Contributor] = []
    for short_id in schedule.contributors:
        peer = known.get(short_id)
        name = context.view.name(peer) if peer is not None else short_id.hex()
        devices.append(Contributor(name=name, as_of=None, is_online=peer in online))
    devices.sort(key=lambda device: device.name)
    summary = f"the model lacks the rows of {join_names(missing)}" if missing else None
    is_included = shorten_id(context.me) in schedule.contributors
    changes: TaskStatus = {
        "contributors": [device.name for device in devices],
        "is_included": is_included,
        "coverage": Coverage(
            devices=devices, missing=missing, is_unfinished=False, summary=summary
        ),
    }
    if not is_included:
        changes["is_current"] = False
    return changes


def refine_group_wait(
    wait: Wait | None, ledger: LedgerCoordinator, schedule: RunSchedule, now: float
) -> Wait | None:
    """Return why this device's rows are not being trained on. `wait` is the cause within its own
    group, if there is one.
    """
    context = ledger.context
    participation = schedule.participation
    state = ledger.state.scopes[participation.task_id]
    if schedule.membership is not None:
        return wait
    if schedule.is_final:
        if not schedule.is_outcome_current or shorten_id(context.me) in schedule.contributors:
            return None
        return Wait(WaitCause.TRAINED_ONCE)
    if state.decision.cause is not None:
        return wait
    if schedule.phase in (CALLING, FORMING):
        return Wait(WaitCause.GROUPS_FORMING)
    if schedule.pending_since is None:
        return wait
    if schedule.phase == RUNNING:
        return Wait(WaitCause.GROUPS_TRAINING)
    awaited = context.view.list_names(schedule.readiness.list_awaited(now))
    if awaited:
        return Wait(
            WaitCause.START,
            awaited,
            participation.task.start_deadline,
            action=Remedy(RemedyKind.START_WITHOUT),
            others=awaited,
        )
    if not schedule.was_refused:
        return Wait(WaitCause.GROUPS_FORMING)
    if state.failure is not None:
        return Wait(WaitCause.FAILED, action=Remedy(RemedyKind.DIAGNOSE), detail=state.failure)
    if not schedule.contributors:
        return Wait(
            WaitCause.GROUP_QUORUM,
            action=Remedy(RemedyKind.CHECK_PEERS),
            n_devices=participation.task.thresholds.min_peers,
        )
    online = {shorten_id(peer) for peer in (context.me, *schedule.readiness.list_participants())}
    offline = [
        peer
        for peer in context.view.neighbours
        if shorten_id(peer) in schedule.contributors - online
    ]
    return Wait(
        WaitCause.ABSENT, context.view.list_names(offline), action=Remedy(RemedyKind.START_WITHOUT)
    )

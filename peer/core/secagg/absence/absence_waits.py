"""The waits of a secure task that keeps absent devices in its model (SPEC 20)."""

from __future__ import annotations

import math

from protocol.release_rule.statements import Status

from ....status.waits import Remedy, RemedyKind, Wait, WaitCause
from ...release_rule.ledger_state import LedgerState
from ...tasks.participation import Participation
from ..statistics import SecureStatistics
from .absence_tracker import AbsenceTracker


def refine_absence_wait(
    wait: Wait | None,
    ledger: LedgerState,
    participation: Participation,
    tracker: AbsenceTracker,
    now: float,
) -> Wait | None:
    """Return the release rule's `wait`, with its precise cause and its deadline if absent devices
    are behind it.
    """
    state = ledger.scopes.get(participation.task_id)
    if state is None:
        return wait
    absent = ledger.context.view.list_names(tracker.list_absent_contributors())
    if (
        absent
        and state.decision.restored
        and state.status == Status.READY
        and (wait is None or wait.cause == WaitCause.ABSENT)
    ):
        restored = ledger.context.view.list_names(state.decision.restored)
        deadlines = [tracker.find_restore_deadline(peer) for peer in state.decision.restored]
        deadline = min((each for each in deadlines if each is not None), default=math.inf)
        if math.isinf(deadline):
            action = Remedy(RemedyKind.START_DAEMON, absent)
            return Wait(WaitCause.RESTORED, absent, action=action, others=restored)
        if now < deadline:
            action = Remedy(RemedyKind.START_WITHOUT)
            return Wait(WaitCause.RESTORED, absent, deadline, action=action, others=restored)
    if wait is None:
        return None

    task = participation.task
    begun = tracker.get_wait()
    since = begun.since if begun is not None else now
    bounded = Wait(
        WaitCause.ABSENT,
        wait.devices,
        since + tracker.wait_s,
        action=Remedy(RemedyKind.START_WITHOUT),
        tasks=wait.tasks,
    )
    is_passed_over = (
        state.is_passed_over and state.terms.absence is not None and state.terms.absence.is_waiting
    )
    if is_passed_over and wait.cause in (WaitCause.OFFLINE, WaitCause.NEW_ROWS, WaitCause.TURN):
        return bounded._replace(devices=absent)
    if wait.cause == WaitCause.ABSENT:
        if state.stall.excluded.issuperset(state.decision.peers):
            return bounded._replace(cause=WaitCause.NO_ENTRY)
        if not task.carries_totals:
            return bounded
        paused = _list_paused(ledger, participation)
        if paused:
            return bounded._replace(cause=WaitCause.ABSENT_AND_PAUSED, paused=paused)
        return bounded._replace(cause=WaitCause.ABSENT_TOTAL)

    assert isinstance(participation.statistics, SecureStatistics)
    if (
        wait.cause == WaitCause.OFFLINE
        and len(participation.statistics.transcript)
        and task.hides_device_totals
    ):
        return wait._replace(
            cause=WaitCause.INTERRUPTED, n_devices=task.quorum, n_rows=task.thresholds.min_rows
        )
    return wait


def _list_paused(ledger: LedgerState, participation: Participation) -> list[str]:
    """Name the devices in the latest aggregate that have paused since."""
    _, members = ledger.get_latest(participation.task_id)
    offers = ledger.offers[participation.task_id]
    paused = [peer for peer in members if peer in offers and offers[peer].status == Status.PAUSED]
    return ledger.context.view.list_names([peer for peer in paused if not offers[peer].is_away])

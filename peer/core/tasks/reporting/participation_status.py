"""The state of a task with a built-in model, as `chinwag status` and the web page report it."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from ....consent.grants import DenialReason
from ....learning.models import kind_of
from ....status.waits import Progress, Remedy, RemedyKind, Wait, WaitCause
from ...model_state.model_count import ModelCount, count_model
from ...overlay.partial_view import View
from ..owner_decision import OwnerDecision
from ..participation import Participation
from .status_fields import TaskStatus


class TaskState(NamedTuple):
    """The name of a task's state, and the wait that explains it."""

    name: str
    wait: Wait | None = None


def find_state(participation: Participation, partners: int, now: float) -> TaskState:
    """Return the state of a task in which `partners` other devices currently take part, apart from
    its secure aggregation.
    """
    thresholds = participation.task.thresholds
    if participation.decision == OwnerDecision.LEFT:
        if participation.unlearning.is_heard is False and not participation.is_alone:
            return TaskState("left", Wait(WaitCause.UNHEARD))
        return TaskState("left", Wait(WaitCause.LEFT))
    if participation.is_closed:
        return TaskState("ended", Wait(WaitCause.CLOSED))
    if participation.task.lacks_update_policy:
        return TaskState("ended", Wait(WaitCause.NO_POLICY, action=Remedy(RemedyKind.RENEW)))
    if participation.decision == OwnerDecision.OFFERED:
        return TaskState("offered", Wait(WaitCause.CONSENT, action=Remedy(RemedyKind.REVIEW)))
    if participation.denial is not None:
        return TaskState("paused", explain_denial(participation.denial)._replace(is_kept=True))
    if participation.rows.problem:
        return TaskState(
            "failed", Wait.from_error(participation.rows.problem, participation.rows.advice)
        )
    if participation.rows.opened is None:
        return TaskState("preparing", Wait(WaitCause.READING))
    if participation.sharing.has_ended(now):
        return TaskState("ended", Wait(WaitCause.EXPIRED))
    if not participation.rows.are_enough:
        progress = Progress(participation.rows.n_train, thresholds.min_rows)
        return TaskState("listening", Wait(WaitCause.FEW_ROWS, progress=progress))
    if participation.task.uses_ledger:
        # Offline devices stay in the model, and the release rule knows whether any are needed.
        return TaskState("running")
    if partners + 1 < thresholds.min_peers:
        progress = Progress(partners + 1, thresholds.min_peers)
        return TaskState("listening", Wait(WaitCause.FEW_PEERS, progress=progress))
    if not partners:
        return TaskState("running", Wait(WaitCause.ALONE))
    return TaskState("running")


def list_refit_waits(participation: Participation, view: View, now: float) -> list[Wait]:
    """Return the reasons why a fresh fit has not begun, such as one that removes deleted rows."""
    if participation.sharing.has_ended(now):
        return []
    action = Remedy(RemedyKind.START_WITHOUT)
    waits = []
    for cause, deadline, suspends_training in participation.refit.list_waits(now):
        away = [] if cause is WaitCause.ROLLING_LOG else list_away(participation, view)
        waits.append(Wait(cause, away, deadline, action=action, is_suspended=suspends_training))
    return waits


def list_away(participation: Participation, view: View) -> list[str]:
    """Return the names of the participants that are not connected, and that a fresh fit would
    lose.
    """
    partners = view.partners(participation.task_id, with_lost=True)
    away = {partner.peer for partner in partners if not partner.links}
    weights = participation.gossip_weights
    if weights is not None and participation.refit.is_in_training_run:
        away &= {*weights.state.run.contributors, *weights.served.awaited}
    return sorted(map(view.name, away))


def find_stall(participation: Participation, view: View, maintainer: Sequence[str]) -> Wait | None:
    """Return the wait of a gossip training whose exchanges are all refused, unless the fresh run
    that mends it is on its way. `maintainer` is the place at which the task can be revised.
    """
    weights = participation.gossip_weights
    if weights is None or not participation.sharing.is_allowed or not weights.state.is_stalled:
        return None
    if weights.state.run.is_damaged or weights.served.has_departures:
        return None
    away = list_away(participation, view)
    if participation.refit.holds_deleted_rows and not away:
        return None
    if not weights.state.replica.is_oversized and not view.count_present(participation.task_id):
        return None  # The refusals are past, and the partners are merely asleep.
    if participation.refit.is_in_training_run:
        return Wait(WaitCause.STALLED, away, action=Remedy(RemedyKind.TRAIN_AFRESH))
    return Wait(WaitCause.STALLED, action=Remedy(RemedyKind.TRAIN_AGAIN, maintainer))


def find_earlier_model_wait(participation: Participation, view: View) -> Wait | None:
    """Return the reason why the model of an earlier revision is still served, if any."""
    wait = participation.contributor_wait
    awaited = wait.list_awaited(participation.statistics.stored)
    deadline = wait.state.deadline
    if participation.gossip_weights is not None:
        awaited = participation.gossip_weights.served.awaited
        deadline = participation.gossip_weights.served.deadline
    elif not participation.statistics.stored:
        return None  # There is no other joint model to use yet.
    if not awaited or not participation.sharing.is_allowed:
        return None
    action = Remedy(RemedyKind.START_WITHOUT)
    return Wait(WaitCause.EARLIER_MODEL, view.list_names(awaited), deadline, action=action)


def find_earlier_rows_wait(participation: Participation, now: float) -> Wait | None:
    """Return the reason why an earlier revision's model still holds deleted rows, if any."""
    earlier_model = participation.earlier_model
    if not earlier_model.is_served or not earlier_model.wait.is_waiting(now):
        return None
    deadline = earlier_model.wait.progress.deadline
    return Wait(WaitCause.EARLIER_ROWS, deadline=deadline, action=Remedy(RemedyKind.START_WITHOUT))


def explain_denial(denial: DenialReason) -> Wait:
    """Return the wait of a task for which the owner's terms forbid sharing."""
    kind = RemedyKind.CHECK_GRANTS
    if denial is DenialReason.PAUSED:
        kind = RemedyKind.RESUME
    elif denial is DenialReason.DAMAGED:
        kind = RemedyKind.RESET_GRANT
    return Wait(WaitCause.PAUSED, action=Remedy(kind), detail=denial.value)


def describe_status(participation: Participation, in_doubt: int) -> TaskStatus:
    """Return a task's progress and scores as JSON values. `in_doubt` is the number of exchanges
    with an unknown outcome.
    """
    task = participation.task
    opened = participation.rows.opened
    takes_part = opened is not None or participation.decision == OwnerDecision.ACCEPTED
    scoring = participation.scoring
    status: TaskStatus = {
        "id": participation.task_id.hex(),
        "name": task.name,
        "model": task.model,
        "created": task.created,
        "rows": None if opened is None else opened.train_rows,
        "test_rows": None if opened is None else opened.test_rows,
        "epoch": participation.statistics.number,
        "exchanges": participation.exchanges,
        "bytes_sent": participation.bytes_sent,
        "bytes_received": participation.bytes_received,
        "metric": task.metric if takes_part else None,
        "alone": None if opened is None else opened.alone,
        "now": scoring.now,
        "history": scoring.curve(),
        "in_doubt": in_doubt,
        "is_forgotten": participation.unlearning.is_unlearned,
        "alarm": scoring.alarm,
        "evaluation": None,
        "importance": None,  # The daemon adds that of the served model.
        **_describe_result(participation),
        **scoring.describe_metrics(opened),
    }
    if task.cluster:
        status["cluster"] = task.cluster
    if "evaluation" in participation.parts:
        status["evaluation"] = participation.parts["evaluation"].summary()
    return status


def _describe_result(participation: Participation) -> TaskStatus:
    """Return the numbers of devices and rows in the model of the task's newest revision."""
    result = participation.statistics.result
    count = count_served_model(participation)
    if result is None or count is None:
        return {"peers": None, "rows_total": None, "notice": None}
    status: TaskStatus = {"peers": count.peers, "rows_total": round(count.rows)}
    if count.is_peers_estimated:
        status["is_peers_estimated"] = True
    if count.is_rows_estimated:
        status["is_rows_estimated"] = True
    status["notice"] = kind_of(participation.task).notice(participation.task, result.arrays)
    return status


def count_served_model(participation: Participation) -> ModelCount | None:
    """Count the devices and rows in the model of one revision, or return None if it has none."""
    result = participation.statistics.result
    weights = participation.gossip_weights
    model = None if weights is None else weights.get_model_arrays()
    if weights is not None and model is not None:
        return count_model(result, weights.result, model["statistics"])
    return None if result is None else count_model(result, None, result.arrays)


def measure_progress(participation: Participation) -> float | None:
    """Return the completed share of the gossip training that is under way or requested, if any."""
    weights = participation.gossip_weights
    if weights is None or participation.statistics.result is None:
        return None
    progress = weights.progress
    if progress is None:
        return 0.0 if weights.served.awaits_run and weights.state.rows else None
    return min(round(progress, 2), 0.99)

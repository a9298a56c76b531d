"""The use and the deletion of open revisions that a later one has superseded.

Such a revision no longer follows deletions, departures or revocations, so its weights, anchors and
statistics would keep withdrawn rows for good. It is erased once its model will not be served again.
Its card and its epoch number stay, and so does the fact that it has shared. Secure revisions stay
whole, because the release rule needs their totals.
"""

from __future__ import annotations

from protocol.membership.identity import PeerId
from protocol.secagg.attendance import DEFAULT_WAIT_FOR_ABSENT_S

from ...events import TaskId
from ...gossip.state.served_weights import ServedPhase
from ...persisted_records import EraseTask, HoldState, Record, StoredRecord
from ...protocol_extension import NodeContext
from ..owner_decision import OwnerDecision
from ..participation import Participation
from .contributor_wait import WaitState, changes_only_description, mark_contributions
from .serving_revision import find_serving_revision, list_live_revisions


def hand_over_waits(old: Participation, new: Participation) -> list[Record]:
    """Begin the waits of a revision that supersedes another, and delete the models that the other
    has kept. Return the records to persist.
    """
    records: list[Record] = [*new.versions.history.succeed(old.versions.history, new.task.created)]
    removal = old.earlier_model.wait.progress if old.earlier_model.is_served else old.refit.removal
    if removal is not None and removal.deadline is not None:
        records += new.earlier_model.wait.take_over(removal)
    state = old.contributor_wait.state
    records += old.contributor_wait.change(WaitState())
    weights = new.gossip_weights
    if weights is not None:
        # Carried weights have a wait of their own, which must not take silence for a departure.
        if weights.served.deadline is None or new.task.amends is not None:
            return records
        if old.would_contribute:
            state = WaitState(old.task_id)
    elif not changes_only_description(old.task, new.task):
        return records
    elif state.deadline is None and old.statistics.stored and old.would_contribute:
        deadline = new.task.created + DEFAULT_WAIT_FOR_ABSENT_S
        state = WaitState(old.task_id, deadline, mark_contributions(old.statistics.stored))
    return [*records, *new.contributor_wait.change(state)]


def review_contributor_wait(
    context: NodeContext, revision: Participation, now: float, *, is_declined: bool
) -> list[HoldState]:
    """End a revision's wait for contributors if that is due, and return the records to persist."""
    wait = revision.contributor_wait
    statistics = revision.statistics
    grant = context.gate.get_restrictions(revision.task_id)
    has_expired = grant is not None and grant.has_expired(now)
    is_paused = context.gate.paused_since is not None
    has_refused = is_declined and revision.decision is OwnerDecision.OFFERED
    if has_expired or is_paused or has_refused or revision.decision is OwnerDecision.LEFT:
        return wait.change(WaitState())
    if wait.state.deadline is None:
        has_joined = statistics.has_own_card or revision.is_announced(now)
        return wait.change(WaitState()) if has_joined else []
    # Nobody can join a task that has ended, and its model is kept for good.
    is_overdue = now >= wait.state.deadline and not revision.sharing.has_ended(now)
    contributors = map(PeerId, wait.state.marks)
    has_departure = any(has_departed(context, revision.task_id, peer) for peer in contributors)
    if is_overdue or has_departure or statistics.holds_blank_card:
        return wait.end()
    return wait.follow(statistics.stored)


def has_departed(context: NodeContext, task: TaskId, peer: PeerId) -> bool:
    """Return True if a device is revoked, or is known to take part in no revision of a task."""
    if context.membership.is_barred(peer):
        return True
    neighbour = context.view.neighbours.get(peer)
    if neighbour is None:
        return False
    revisions = (task, *context.table.lineage.list_former(task))
    return all(map(neighbour.has_left, revisions))


def review_earlier_model(
    context: NodeContext, revision: Participation, now: float
) -> list[StoredRecord]:
    """Tell a newest revision whether an earlier open one answers for it, and advance its wait after
    a deletion of rows. Return the records to persist.
    """
    earlier_model = revision.earlier_model
    served = find_serving_revision(list_live_revisions(context, revision.task_id))
    is_earlier = served.task_id != revision.task_id and not served.task.has_private_sums
    weights = revision.gossip_weights
    is_carried = weights is not None and weights.served.phase is ServedPhase.EARLIER_REVISION
    is_unshared = revision.statistics.number == 0
    earlier_model.note_serving(is_served=is_unshared and (is_earlier or is_carried))
    if not earlier_model.is_served or revision.sharing.has_ended(now):
        return []
    records: list[StoredRecord] = [*earlier_model.wait.advance(now)]
    if earlier_model.is_given_up:
        # A lone epoch renews the local scaling, and keeps a secure revision from answering instead.
        revision.epochs.request(now)
    if earlier_model.is_given_up and weights is not None and is_carried:
        weights.served.schedule_takeover(0)
        weights.served.note_withdrawal()
        records += weights.stop_waiting()
    return records


def list_replaced_revisions(context: NodeContext) -> list[Participation]:
    """Return the open revisions that still hold state, although a later one has taken over."""
    lineage = context.table.lineage
    replaced = []
    for task_id, revision in context.table.supported.items():
        if revision.is_erased or revision.task.has_private_sums:
            continue
        if not lineage.is_superseded(task_id):
            continue
        states = list_live_revisions(context, lineage.find_newest(task_id))
        later = states[: [state.task_id for state in states].index(task_id)]
        if not later or later[0].defers_to == task_id:
            continue
        served = find_serving_revision(later)
        weights = context.table.supported[served.task_id].gossip_weights
        is_carried = weights is not None and weights.served.is_frozen
        is_taken_over = (served.has_joint_model or served.is_left_alone) and not is_carried
        newest = context.table.supported[later[0].task_id]
        if is_taken_over or newest.earlier_model.is_given_up:
            replaced.append(revision)
    return replaced


def erase_revision(revision: Participation) -> list[StoredRecord]:
    """Delete the state of a replaced revision, and return the records to persist."""
    records: list[StoredRecord] = [
        EraseTask(revision.task_id),
        revision.statistics.make_erasure_record(),
        *revision.remember_sharing(),
    ]
    revision.erase()
    return records

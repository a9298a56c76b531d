"""The release rule for an open task that continues a secure one (SPEC 10.7).

Gossip reveals each participant's own sums. Subtracting them from an earlier secure total leaves the
sums of the contributors that do not gossip. A device therefore shares nothing in such a task until
each of them has accepted it, has approved a waiver, or has been given up as lost.

It does not suffice that a quorum of contributors stays out, because several of them could accept
at the same moment, each relying on the others. Accepting is no waiver, because a waiver would also
cover the dataset's other columns and tasks.
"""

from __future__ import annotations

from collections.abc import Iterable, Set

from protocol.membership.identity import PeerId
from protocol.release_rule.statements import Input, Stage, get_owner
from protocol.release_rule.waivers import WaiverGraph

from ...status.waits import Remedy, RemedyKind, Wait, WaitCause
from ..events import TaskId
from ..tasks.owner_decision import OwnerDecision
from ..tasks.participation import Participation
from .ledger_state import LedgerState
from .owner_approvals import PendingApproval


def find_endangered(
    graph: WaiverGraph, scope: bytes, devices: Iterable[PeerId], willing: Set[PeerId]
) -> set[Input]:
    """Return the protected datasets that gossip could expose without their owners' agreement.

    `devices` are all that have made an offer for the secure `scope`, and `willing` are those whose
    owners have accepted the open task.
    """
    inputs = graph.resolve_all(peer + scope for peer in devices)
    exposed = graph.find_exposed(filter(graph.get_versions, inputs)) - graph.begun
    protected = {input_ for input_ in exposed if graph.get_stage(input_) == Stage.PROTECTED}
    return {input_ for input_ in protected if get_owner(input_) not in willing}


class OpenRevisionGuard:
    """Holds back this device's sums in an open task while they would expose another owner."""

    def __init__(self, ledger: LedgerState) -> None:
        self._ledger = ledger
        self._context = ledger.context
        self._tasks = ledger.context.table.supported

    def is_held(self, task_id: bytes) -> bool:
        """Return True if the egress gate must deny a task. This reads only the stored ledger, so it
        also holds before the first call of `release_agreed`.
        """
        return any(map(self._hides_others, self._list_predecessors(task_id)))

    def release_agreed(self) -> bool:
        """Record which held tasks may now share, and return True if there are any. That is final,
        because the sums of a device stay known after another one leaves or returns.
        """
        has_changed = False
        for task_id, participation in self._tasks.items():
            if participation.decision != OwnerDecision.ACCEPTED or not self.is_held(task_id):
                continue
            # Release 0.10 held nothing back, so a held task may have shared already.
            if participation.has_shared or not self._find_awaited(participation):
                for scope in filter(self._hides_others, self._list_predecessors(task_id)):
                    self._ledger.datasets.get_record(scope).is_continued_openly = True
                has_changed = True
        return has_changed

    def find_frozen_revision(self, task_id: TaskId) -> Participation | None:
        """Return the secure revision whose model stays in use because gossip has not begun on this
        device, or None. The author can return to it.
        """
        table = self._context.table
        secure = table.find_secure_predecessor(task_id)
        revisions = table.list_revisions(task_id)
        if secure is None or any(
            each.has_shared for each in revisions if not each.task.has_private_sums
        ):
            return None
        participation = self._tasks[task_id]
        awaited = self._find_awaited(participation, is_willing=participation.would_contribute)
        return secure if awaited else None

    def keeps_own_rows(self, task_id: TaskId) -> bool:
        """Return True if this device's rows are in a secure model that leaving cannot change."""
        if task_id not in self._tasks or self.find_frozen_revision(task_id) is None:
            return False
        return any(map(self._ledger.is_included, self._list_predecessors(task_id)))

    def find_approval(self, task_id: bytes) -> PendingApproval | None:
        """Return what this device's owner can approve so that a held task begins: a waiver in place
        of taking part, and going on without lost devices.
        """
        if not self._list_predecessors(task_id) or self._tasks[TaskId(task_id)].is_closed:
            return None
        participation = self._tasks[TaskId(task_id)]
        me = self._context.me
        awaited = self._find_awaited(participation, is_willing=participation.would_contribute)
        pending = PendingApproval({input_ for input_ in awaited if get_owner(input_) == me})
        for lost in self._select_lost(awaited):
            approvers = self._ledger.graph.find_missing_approvers(lost)
            pending.lost |= {(each, lost) for each in approvers if get_owner(each) == me}
        return pending if pending.kind is not None else None

    def find_wait(self, participation: Participation) -> Wait | None:
        """Return the wait of a task that would otherwise share now, or None."""
        is_ready = participation.sharing.is_allowed and not participation.rows.problem
        if not is_ready or not self.is_held(participation.task_id):
            return None
        awaited = self._find_awaited(participation)
        graph = self._ledger.graph
        names = self._context.view.list_names
        owners = set(map(get_owner, awaited))
        offline = owners - graph.online
        wait = Wait(WaitCause.OPEN_REVISION, names(owners), offline=names(offline))
        refusing = names(owners & participation.excused)
        if refusing and self.find_frozen_revision(participation.task_id):
            action = Remedy(RemedyKind.REVISE_TO_SECURE)
            return wait._replace(action=action, others=refusing)
        if owners != offline:
            return wait._replace(action=Remedy(RemedyKind.ACCEPT, names(owners - offline)))
        approvers = {
            get_owner(approver)
            for lost in self._select_lost(awaited)
            for approver in graph.find_missing_approvers(lost)
        }
        if self._context.me in approvers:
            return wait._replace(action=Remedy(RemedyKind.APPROVE))
        if approvers:
            return wait._replace(action=Remedy(RemedyKind.APPROVE, names(approvers)))
        members = offline - self._ledger.absences.revoked
        if members:
            return wait._replace(action=Remedy(RemedyKind.START_DAEMON, names(members)))
        return wait

    def find_alternative(self, participation: Participation, wait: Wait | None) -> Wait | None:
        """Return the approval that lets a task begin without the owners whom `wait` asks to accept
        it, or without this one.
        """
        if wait is not None and wait.cause == WaitCause.OPEN_REVISION:
            online = [name for name in wait.devices if name not in wait.offline]
            alternative = Wait(
                WaitCause.STAYING_OUT, online, action=Remedy(RemedyKind.APPROVE, online)
            )
            return alternative if online else None
        pending = self.find_approval(participation.task_id)
        if (
            participation.decision == OwnerDecision.ACCEPTED
            or pending is None
            or not pending.waivers
        ):
            return None
        own = self._context.view.list_names([self._context.me])
        return Wait(WaitCause.STAYING_OUT, own, action=Remedy(RemedyKind.APPROVE))

    def _list_predecessors(self, task_id: bytes) -> list[bytes]:
        """Return the secure tasks that an open one continues, unless this device has been released
        from them.

        They are recognized by their name, because a revision can arrive and be accepted before the
        notice that links it to its predecessor.
        """
        participation = self._tasks.get(TaskId(task_id))
        datasets = self._ledger.datasets.by_scope
        if participation is None or participation.task.has_private_sums or not datasets:
            return []
        namesakes = self._list_namesakes(participation)
        scopes = [each.task_id for each in namesakes if each.task.has_private_sums]
        return [
            scope
            for scope in scopes
            if scope not in datasets or not datasets[scope].record.scopes[scope].is_continued_openly
        ]

    def _list_namesakes(self, participation: Participation) -> list[Participation]:
        return self._context.table.by_name[participation.task.name]

    def _hides_others(self, scope: bytes) -> bool:
        dataset = self._ledger.datasets.by_scope.get(scope)
        if dataset is None:
            return False
        return bool(dataset.versions) and dataset.record.stage != Stage.WAIVED

    def _find_awaited(self, participation: Participation, *, is_willing: bool = True) -> set[Input]:
        """Return the datasets for whose owners an open task waits. This device's are among them
        unless it `is_willing`.
        """
        revisions = [
            each.task_id
            for each in self._list_namesakes(participation)
            if not each.task.has_private_sums
        ]
        willing = {self._context.me} if is_willing else set()
        # A device's signed record lists the tasks that its owner has accepted.
        for revision in (*revisions, *participation.other_clusters):
            willing.update(self._context.view.list_participants(revision))
        awaited: set[Input] = set()
        for scope in self._list_predecessors(participation.task_id):
            devices = {self._context.me, *self._ledger.offers.get(scope, {})}
            awaited |= find_endangered(self._ledger.graph, scope, devices, willing)
        return awaited

    def _select_lost(self, inputs: Set[Input]) -> list[Input]:
        lost = [input_ for input_ in inputs if get_owner(input_) in self._ledger.absences.lost]
        return list(filter(self._ledger.graph.may_abandon, lost))

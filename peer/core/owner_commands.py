"""Handlers for the device owner's commands: accepting and leaving tasks, pausing, changing consent
terms and managing members.
"""

from __future__ import annotations

from protocol.cards.tasks import TASK
from protocol.membership.identity import PeerId
from protocol.membership.peer_records import PeerRecord
from protocol.membership.revocations import MayNotRevoke
from protocol.messages import CloseCode

from ..consent.grants import Grant
from ..status.unsupported_tasks import describe_obstacle
from .connections import ConnectionManager
from .events import Action, Persist, Seconds, TaskId, merge_persists
from .exchange_coordinator import ExchangeCoordinator
from .notifications import (
    CommandRejected,
    GrantChanged,
    PeerNamed,
    SharingPaused,
    SharingResumed,
    TaskAccepted,
    TaskLeft,
)
from .persisted_records import EraseTask, KeepName, KeepPause, KeepTask, StoredRecord
from .protocol_extension import NodeContext
from .signed_document_sync import CardSync
from .tasks.announced_tasks import TOO_MANY_TASKS, has_room
from .tasks.owner_decision import OwnerDecision


class OwnerCommands:
    """Applies the owner's commands to the node's state. Methods return the actions to execute, in
    order.
    """

    def __init__(
        self,
        context: NodeContext,
        connections: ConnectionManager,
        exchanges: ExchangeCoordinator,
        cards: CardSync,
    ) -> None:
        self._membership = context.membership
        self._view = context.view
        self._links = context.links
        self._table = context.table
        self._gate = context.gate
        self._connections = connections
        self._exchanges = exchanges
        self._cards = cards
        self._me = context.me
        self._accepted_at_start = {
            known.task_id
            for known in self._table.list_runnable()
            if known.decision == OwnerDecision.ACCEPTED
        }

    def accept(self, task: TaskId, now: Seconds, *, grant: Grant | None = None) -> list[Action]:
        """Record the owner's signed consent to a task and start loading its dataset.

        Without a `grant`, the task keeps any earlier terms.
        """
        participation = self._table.supported.get(task)
        if participation is None:
            later = self._table.unsupported.get(task)
            if later:
                obstacle = describe_obstacle(later.task)
                return [CommandRejected(f"the task {later.task.name} was {obstacle}")]
            return []
        if participation.is_closed:
            newest = self._table.supported[self._table.lineage.find_newest(task)]
            if newest.is_closed or newest.task.amends != (participation.task.amends or task):
                return [
                    CommandRejected(f"its author has closed or revised {participation.task.name}")
                ]
            # A proposal arrived while the rows were checked.
            return self.accept(newest.task_id, now, grant=grant)
        if not has_room(self._table, self._view, participation, now):
            return [CommandRejected(TOO_MANY_TASKS)]
        record: tuple[StoredRecord, ...] = (
            KeepTask(task, participation.card, OwnerDecision.ACCEPTED),
            self._gate.allow(participation, grant, now),
        )
        accepted = [
            Persist(record),
            TaskAccepted(participation.task.name),
            *participation.accept(),
        ]
        return [*accepted, *self._exchanges.group_sync.retry_requests(now)]

    def leave(self, task: TaskId, erase: bool, now: Seconds) -> list[Action]:
        """Leave a task in one transaction, deleting its local state if `erase` is true."""
        known = self._table.get(task)
        if known is None:
            return []
        actions: list[Action] = []
        participation = self._table.supported.get(task)
        if participation is not None:
            actions = self._exchanges.gossip.abandon(participation, participation.task.parts, now)
        known.leave(now, erase=erase)
        records: list[StoredRecord] = [KeepTask(task, known.card, OwnerDecision.LEFT)]
        if erase:
            records.append(EraseTask(task))
            former_ids = self._table.lineage.list_former(task)
            records += map(EraseTask, former_ids)
            for former in filter(None, map(self._table.supported.get, former_ids)):
                former.erase()
            if participation is not None:
                records.append(participation.statistics.make_erasure_record())
            self._exchanges.gossip.forget(task)
        notice = TaskLeft(known.task.name, erased=erase)
        return merge_persists([*actions, Persist(tuple(records)), notice])

    def leave_omitted(self, record: PeerRecord, now: Seconds) -> list[Action]:
        """Leave the tasks of a restored backup that this device's later record omits (SPEC 6.5.9).

        The record may name an earlier revision of a task. It also omits the tasks that have ended,
        and predates those that the owner has accepted since the restore.
        """
        actions: list[Action] = []
        for known in self._table.list_runnable():
            if known.decision != OwnerDecision.ACCEPTED or known.is_over(now):
                continue
            ids = [known.task_id, *self._table.lineage.list_former(known.task_id)]
            if self._accepted_at_start.intersection(ids) and all(map(record.excludes, ids)):
                actions += self.leave(known.task_id, False, now)
        return actions

    def pause(self, now: Seconds) -> list[Action]:
        """Suspend all disclosures. Other peers continue as if this device had left every task."""
        if self._gate.paused_since is not None:
            return []
        self._gate.paused_since = now
        return merge_persists(
            [Persist((KeepPause(now),)), SharingPaused(), *self.enforce_grants(now)]
        )

    def resume(self, now: Seconds) -> list[Action]:
        """Resume sharing data, and broadcast the task definitions that were withheld during the
        pause.
        """
        if self._gate.paused_since is None:
            return []
        self._gate.paused_since = None
        actions: list[Action] = [Persist((KeepPause(None),)), SharingResumed()]
        for known in self._table.list_gossiped():
            if known.task.author == self._me:
                actions += self._links.broadcast_card(TASK, known.card)
        return actions + self.enforce_grants(now)

    def set_grant(
        self, task: TaskId, grant: Grant, now: Seconds, *, is_in_advance: bool = False
    ) -> list[Action]:
        """Replace the owner's consent terms for a task and enforce them immediately. The task must
        be accepted, unless the terms are set in advance.
        """
        participation = self._table.get_runnable(task)
        if participation is None or not (
            is_in_advance or participation.decision == OwnerDecision.ACCEPTED
        ):
            return [
                CommandRejected(
                    "this device takes no part in that task, so it shares nothing for it"
                )
            ]
        record = self._gate.allow(participation, grant, now)
        notice = GrantChanged(participation.task.name)
        return merge_persists([Persist((record,)), notice, *self.enforce_grants(now)])

    def enforce_grants(self, now: Seconds) -> list[Action]:
        """Suspend the tasks whose consent terms currently forbid sharing, and resume those that may
        share again.
        """
        actions: list[Action] = []
        for participation in self._table.supported.values():
            reason = None
            if participation.decision == OwnerDecision.ACCEPTED:
                reason = self._gate.find_task_denial(participation, now)
                reason = reason or self._exchanges.secagg.find_absence(participation, now)
            if reason is participation.denial:
                continue
            if reason is None:
                actions += participation.resume()
                continue
            if reason.means_away:
                actions += self._exchanges.gossip.interrupt(participation, now)
            else:
                actions += self._exchanges.gossip.abandon(
                    participation, participation.task.parts, now
                )
            participation.suspend(reason)
        return actions

    def revoke(self, peer: PeerId, now: Seconds) -> list[Action]:
        """Revoke a member and notify the network, or refuse if this device lacks the authority."""
        try:
            cards = self._membership.sign_revocations(peer, now, self._view.name)
        except MayNotRevoke as error:
            return [CommandRejected(str(error))]
        actions: list[Action] = []
        for subject, card in cards.items():
            name = self._view.name(subject)
            # Keep the name for display, since the peer's record is deleted.
            self._view.display_names[subject] = name
            actions += self._membership.add_revocation(card)
            actions.append(Persist((KeepName(subject, name),)))
            actions += self._cards.spread_revocation(card, None, now)
        return actions

    def reconnect(self, now: Seconds) -> list[Action]:
        """Close all established connections, so that the next handshakes present this device's
        current certificates and capabilities.
        """
        return self._connections.close_all(self._links.get_established(), CloseCode.NORMAL, now)

    def confirm_member(self, peer: PeerId, is_same: bool, now: Seconds) -> list[Action]:
        """Confirm a newly joined device if it showed the same verification words as this one
        (`is_same`), or refuse it otherwise.
        """
        if peer not in self._membership.guests:
            return [CommandRejected("this device is no longer waiting for confirmation")]
        if not is_same and peer not in self._membership.certificates:
            return self._membership.turn_away(peer, now)
        if not is_same:
            return self.revoke(peer, now)
        actions = self._membership.confirm_member(peer)
        links = self._links.get_established(peer)
        neighbour = self._view.neighbours.get(peer)
        if neighbour is not None and neighbour.record is not None and neighbour.record.tasks:
            # A former member has already sent its statements on these tasks, which were ignored.
            # It repeats them only on a new connection.
            return actions + self._connections.close_all(links, CloseCode.NORMAL, now)
        for link in links:
            actions += self._connections.send_tasks(link)
        return actions

    def name_peer(self, peer: PeerId, name: str | None) -> list[Action]:
        """Set a peer's display name, or clear it if `name` is None."""
        if name is None:
            self._view.display_names.pop(peer, None)
        else:
            self._view.display_names[peer] = name
        return [
            Persist((KeepName(peer, name),)),
            PeerNamed(peer.hex(), self._view.name(peer)),
        ]

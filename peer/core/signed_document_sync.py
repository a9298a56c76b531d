"""Validation, storage and forwarding of signed documents: peer advertisements, revocations and task
definitions.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple

from protocol.backward_compat import is_offence
from protocol.cards.tasks import TASK, Task, UnsupportedTask
from protocol.connection import ConnectionState
from protocol.membership.identity import PeerId, raw_public_key
from protocol.membership.peer_records import RECORD, PeerRecord, is_newer, open_record
from protocol.membership.revocations import REVOCATION
from protocol.messages import (
    CloseCode,
)
from protocol.signed_envelopes import BadSignature, card_id
from protocol.wire import WireError

from ..consent.audit_log import CARD
from .connections import ConnectionManager
from .egress import build_broadcast_entry
from .events import Action, Persist, Seconds, TaskId
from .notifications import (
    CommandRejected,
    IdentityCopied,
    IdentityRevoked,
    TaskOffered,
)
from .overlay.clone_detection import CloneVerdict
from .overlay.connection_table import Link
from .overlay.membership import SELF_REVOKED
from .overlay.partial_view import Neighbour
from .overlay.reputation import RECORDS_PER_S
from .persisted_records import KeepName, KeepRecord, KeepTask, Saved
from .protocol_extension import NodeContext
from .tasks.known_task import KnownTask
from .tasks.owner_decision import OwnerDecision
from .tasks.table import check_definition, open_usable_task

LATEST_S: Final = 2**40
"""Largest timestamp in a signed document. Record sequence numbers follow the clock (SPEC 6.5.3), so
no genuine one is higher.
"""

MAX_TASKS: Final = 256
"""Maximum number of tasks that have not finished."""

MAX_ORPHANS: Final = 64
"""Maximum number of revoked authors' task definitions that are held in memory in case a member
takes them over (4 MiB at most).
"""


class _HeldRecord(NamedTuple):
    """A peer record that exceeded its author's rate limit."""

    card: bytes
    source: Link
    retry_at: float


class CardSync:
    """Validates and stores signed peer records, revocations and task definitions from neighbours,
    and forwards the new ones.
    """

    def __init__(
        self,
        context: NodeContext,
        connections: ConnectionManager,
    ) -> None:
        self._membership = context.membership
        self._view = context.view
        self._links = context.links
        self._table = context.table
        self._gate = context.gate
        self._connections = connections
        self._reputation = context.reputation
        self._dissemination = context.dissemination
        self._deferred = context.deferred
        self._me = context.me
        self._key = raw_public_key(context.membership.identity.key)
        self._orphans: dict[TaskId, bytes] = {}
        self._held_records: dict[PeerId, _HeldRecord] = {}
        self.on_restored: Callable[[PeerRecord, Seconds], list[Action]] = lambda record, now: []
        """The handler of a record that this device signed after the backup that it runs from."""

    def receive(self, kind: str, card: bytes, source: Link, now: Seconds) -> list[Action]:
        """Process a neighbour's signed peer record, revocation or task definition. Raises WireError
        if it violates the protocol.
        """
        handlers = {REVOCATION: self._add_revocation, TASK: self.add_task, RECORD: self._add_record}
        try:
            return handlers[kind](card, source, now)
        except BadSignature:
            raise
        except WireError:
            if is_offence(kind, card):
                raise
            return []

    def _add_revocation(self, card: bytes, source: Link | None, now: Seconds) -> list[Action]:
        actions = self._membership.add_revocation(card)
        return actions + self.spread_revocation(card, source, now) if actions else []

    def spread_revocation(self, card: bytes, source: Link | None, now: Seconds) -> list[Action]:
        """Broadcast a signed membership revocation, and disconnect and forget the revoked peers."""
        actions: list[Action] = []
        for link in [
            k
            for k in self._links
            if k.certificate is not None and self._membership.is_revoked(k.certificate)
        ]:
            # A connection that still awaits its greeting may carry no card.
            if link.connection.state is ConnectionState.OPEN:
                actions += self._links.send_cards(link, REVOCATION, (card,))
            actions += self._connections.close(link, CloseCode.REVOKED, now)
        actions += self._links.broadcast_card(REVOCATION, card, but=source)
        for neighbour in [
            n for n in self._view.neighbours.values() if self._membership.is_barred(n.peer)
        ]:
            for participation in self._table.supported.values():
                if neighbour.takes_part_in(participation.task_id):
                    participation.on_departure(now)
            if neighbour.name and neighbour.peer not in self._view.display_names:
                # The peer's record is deleted, but status messages still refer to the peer.
                self._view.display_names[neighbour.peer] = neighbour.name
                actions.append(Persist((KeepName(neighbour.peer, neighbour.name),)))
            self._view.forget(neighbour.peer)
        if self._membership.is_self_revoked:
            actions += self._connections.close_all(self._links, CloseCode.REVOKED, now)
            actions.append(IdentityRevoked())
        return actions

    def retry_held_records(self, now: Seconds) -> list[Action]:
        """Apply the records for which their authors' rate limits have room again."""
        actions: list[Action] = []
        for author, held in list(self._held_records.items()):
            if held.retry_at <= now:
                del self._held_records[author]
                actions += self._add_record(held.card, held.source, now)
        return actions

    def _admit_record(self, card: bytes, source: Link, author: PeerId, now: float) -> bool:
        """Return True if a record is within its author's rate limit, and otherwise hold it back.

        Nobody sends it again, so dropping it would hide the author's latest tasks for hours. Only
        the newest record of each known peer is held.
        """
        if self._reputation.may_update_record(author, now):
            return True
        held = self._held_records.get(author)
        if author in self._view.neighbours and (held is None or is_newer(card, held.card)):
            self._held_records[author] = _HeldRecord(card, source, now + 1 / RECORDS_PER_S)
        return False

    def _add_record(self, card: bytes, source: Link, now: Seconds) -> list[Action]:
        neighbour = self._view.add_record(card, now, partial(self._admit_record, card, source))
        if neighbour is None:
            self._dissemination.note_duplicate(card, source)
            return self._check_own_record(card, now) if self._key in card else []
        if self._membership.is_barred(neighbour.peer):
            self._view.forget(neighbour.peer)
            return []
        assert neighbour.record is not None
        old = neighbour.former
        for task, participation in self._table.supported.items():
            if old is not None and not old.excludes(task) and neighbour.has_left(task):
                participation.on_departure(now)
        for task in map(TaskId, neighbour.record.tasks):
            if shared := self._table.supported.get(task):
                shared.on_partner_seen(now, is_new=old is None or task not in old.tasks)
        self._dissemination.add(card, neighbour.peer, source, now)
        returned = self._return_former_record(neighbour, source)
        return returned + self._deferred.defer(Persist((KeepRecord(neighbour.peer, card),)))

    def _return_former_record(self, neighbour: Neighbour, source: Link) -> list[Action]:
        """Send its former record to a neighbour that has connected with further tasks.

        The neighbour may run from a backup, and have left those tasks since. An offer of the record
        would tell it so only after it had answered this device's requests.
        """
        former = neighbour.greeted_card
        if former is None or neighbour.former is None or source.peer != neighbour.peer:
            return []
        assert neighbour.record is not None
        has_further_tasks = any(map(neighbour.former.excludes, neighbour.record.tasks))
        if not has_further_tasks or open_record(former)[1] != neighbour.former:
            return []
        return self._links.send_cards(source, RECORD, (former,))

    def _check_own_record(self, card: bytes, now: Seconds) -> list[Action]:
        """Handle a peer advertisement signed with this device's key, which may reveal a cloned
        device or a restored backup.

        In either case averaging restarts, because local data may be missing or counted twice. One
        of two clones also disconnects.
        """
        record = open_record(card)[1]
        if record.sequence > LATEST_S:
            return []
        verdict = self._membership.check_own_record(card, now)
        clone = self._membership.clones.status(now)
        if verdict in (CloneVerdict.NOTHING, CloneVerdict.KNOWN):
            return self._connections.announce_record(now)
        for participation in self._table.supported.values():
            if self._membership.is_silent(now):
                participation.epochs.cancel()
            else:
                participation.request_own_epoch(now)
        actions = self._membership.close_restored_invites(now)
        if verdict is CloneVerdict.PAST:
            actions += self.on_restored(record, now)
        if verdict is CloneVerdict.PAST or clone is None:
            return actions + self._membership.note_restore(now)
        actions += self._connections.announce_record(now)
        addresses = " ".join(clone.addresses)
        actions.append(IdentityCopied(clone.name, addresses, clone.is_silent, clone.at))
        if not self._membership.is_silent(now):
            return actions
        return actions + self._connections.close_all(self._links, CloseCode.NORMAL, now)

    def find_task_limit(self, now: Seconds) -> str | None:
        """Return the reason why no further task can be stored, or None if there is room."""
        if self._table.is_full:
            return (
                "This device holds as many tasks as it can store. Further ones need a new network."
            )
        if len(self._list_open(now)) >= MAX_TASKS:
            return f"This device holds {MAX_TASKS} unfinished tasks, so it takes no further one until some are closed or left."
        return None

    def _has_room(self, task: Task | UnsupportedTask, now: Seconds) -> bool:
        """Return True if the card of a new task may be stored."""
        if self.find_task_limit(now) is None:
            return True
        # A revision has the author and the name of the task that it is about to close.
        names = [(each.task.author, each.task.name) for each in self._list_open(now)]
        return names.count((task.author, task.name)) == 1 and not self._table.is_full

    def _list_open(self, now: Seconds) -> list[KnownTask]:
        return [known for known in self._table.list_newest() if self._is_open(known, now)]

    def _is_open(self, known: KnownTask, now: Seconds) -> bool:
        """Return False if a task has finished, as far as this device can tell."""
        if known.task_id in self._table.closed or known.is_over(now):
            return False
        author = self._view.neighbours.get(PeerId(known.task.author))
        if known.decision is OwnerDecision.ACCEPTED or author is None or author.record is None:
            return True
        # Only its participants see a custom model finish, and their records then drop it.
        is_informed = author.record.sequence > known.task.created
        return not is_informed or bool(self._view.list_participants(known.task_id))

    def adopt_task(self, task_id: TaskId, now: Seconds) -> list[Action]:
        """Add the task of a revoked author because a member has taken it over. Neighbours send its
        definition before that notice.
        """
        card = self._orphans.pop(task_id, None)
        return [] if card is None else self.add_task(card, None, now, is_taken_over=True)

    def add_task(
        self, card: bytes, source: Link | None, now: Seconds, *, is_taken_over: bool = False
    ) -> list[Action]:
        """Validate, store and forward a signed task definition. Raises WireError if it is invalid.

        `source` is the connection on which it arrived, or None if it was created locally.
        """
        task_id = TaskId(card_id(card))
        known = self._table.get(task_id)
        if known is not None and known.card == card:
            # Neighbours send every task definition they know, so skip verifying duplicates.
            return []
        signer, task = open_usable_task(card)
        if known is not None or not self._has_room(task, now):
            return []
        if task.author != signer or not self._membership.identity.belongs_to(task.network):
            return []
        check_definition(task)
        if task.amends is not None:
            # Each peer derives extended task definitions from the proposed categories (SPEC 12.2).
            return []
        if self._membership.is_known_revoked(signer) and not is_taken_over:
            if signer == self._me:
                return [CommandRejected(SELF_REVOKED)]
            if len(self._orphans) < MAX_ORPHANS:
                self._orphans[task_id] = card
            return []
        record = KeepTask(task_id, card, OwnerDecision.OFFERED)
        self._table.add(record, task, Saved())
        if source is None and signer == self._me:  # Column and class names derive from local data.
            self._gate.log_disclosure(build_broadcast_entry(task_id, task.name, CARD, card, now))
        notice = TaskOffered(task.name, task_id.hex(), self._view.name(signer))
        return [Persist((record,)), notice, *self._links.broadcast_card(TASK, card, but=source)]

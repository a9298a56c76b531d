"""The start of a node, and its periodic checks for whatever expires."""

from __future__ import annotations

from typing import Final

from protocol.messages import (
    CloseCode,
)

from . import events as ev
from .events import (
    Action,
    Persist,
    Seconds,
)
from .node_parts import NodeParts
from .notifications import PeerLost
from .persisted_records import Saved
from .protocol_extension import NodeContext

HOUSEKEEPING_S: Final = 5.0
"""Seconds between checks for expired certificates, expired invites and lost neighbours."""

RENEWAL_GRACE_S: Final = 10.0
"""Seconds that a peer with an expired certificate has to request renewal. A slow device needs one
or two.
"""


class Housekeeping:
    """Expires certificates, invites and silent neighbours, and writes the records that can wait."""

    def __init__(self, context: NodeContext, parts: NodeParts, saved: Saved) -> None:
        self._context = context
        self._parts = parts
        self._saved_records = dict(saved.records)
        self.due = 0.0

    def start(self, now: Seconds) -> list[Action]:
        """Restore the known members and the grants, and have every task read its rows."""
        context = self._context
        view = context.view
        self._parts.connections.start(now)
        view.load(self._saved_records, context.membership.certificates, now)
        for peer in list(view.neighbours):
            if context.membership.is_barred(peer):
                view.forget(peer)
        for address in context.config.static:
            view.add_candidate(address, now, ev.AddressSource.SETTINGS)
        context.gate.start(now)
        signed = context.gate.sign_unsigned_grants(context.table.list_runnable(), now)
        actions: list[Action] = [Persist(tuple(signed))] if signed else []
        actions.append(context.membership.invites.make_join_window())
        actions += self._parts.commands.enforce_grants(now)
        for participation in context.table.supported.values():
            actions += participation.request_data_load()
        return actions

    def tick(self, now: Seconds) -> list[Action]:
        """Run the checks if they are due, and return their actions."""
        if now < self.due:
            return []
        self.due = now + HOUSEKEEPING_S
        self._context.view.forget_idle(now)
        hints = (
            *self._context.deferred.flush(self._context.view.take_forgotten()),
            *self._context.gate.take_audit_entries(),
        )
        actions: list[Action] = [Persist(hints)] if hints else []
        actions += self._context.membership.expire_invites(now)
        actions += self._context.membership.renew_self(now)
        actions += self._parts.exchanges.retry_requests(now)
        expired = [
            k
            for k in self._context.links
            if k.certificate is not None
            and max(k.certificate.not_after, k.opened_at + RENEWAL_GRACE_S) <= now
        ]
        actions += self._parts.connections.close_all(expired, CloseCode.NOT_MEMBER, now)
        for neighbour in self._context.view.mark_lost(now):
            actions.append(PeerLost(neighbour.peer.hex(), self._context.view.name(neighbour.peer)))
            for participation in self._context.table.supported.values():
                if neighbour.takes_part_in(participation.task_id):
                    participation.epochs.request(now, neighbour.silent_since)
        actions += self._parts.cards.retry_held_records(now)
        actions += self._parts.connections.maintain(now)
        return actions

"""The state on which the release rule works: the local ledgers, the members' statements, and each
scope's latest decision.
"""

from __future__ import annotations

from protocol.membership.identity import PeerId
from protocol.messages import Message
from protocol.release_rule.plans import Absences, find_latest
from protocol.release_rule.statements import Offer, Statement, Statements
from protocol.release_rule.waivers import WaiverGraph
from protocol.secagg.groups import ROOT_GROUP, is_in_group

from ..events import Action, Seconds, TaskId
from ..overlay.connection_table import Link
from ..persisted_records import Saved
from ..protocol_extension import Extension, NodeContext
from .ledger import NAMESPACE, DatasetLedger, DatasetTable
from .owner_approvals import PendingApproval
from .replication import StatementGossip
from .scope_state import ScopeState


class LedgerState(Extension):
    """The data of `LedgerCoordinator`, for the modules that read it without driving the rule."""

    name = "ledger"
    messages = (Statements,)

    def __init__(self, context: NodeContext, saved: Saved) -> None:
        super().__init__(context, saved)
        self.is_dirty = True
        """True if something has changed since the release rule was last applied."""
        self.statements = StatementGossip(self, saved, self._mark_dirty)
        self.datasets = DatasetTable(saved.values.get(NAMESPACE, {}))
        self.scopes: dict[bytes, ScopeState] = {}
        self.pending: dict[bytes, PendingApproval] = {}
        self.absences = Absences()

    @property
    def offers(self) -> dict[bytes, dict[PeerId, Offer]]:
        """The latest offer of each member, by scope."""
        return self.statements.offers

    @property
    def graph(self) -> WaiverGraph:
        return self.statements.graph

    def _mark_dirty(self) -> None:
        self.is_dirty = True

    def on_link_up(self, link: Link, now: Seconds) -> list[Action]:
        return self.statements.on_link_up(link, now)

    def on_link_down(self, link: Link, now: Seconds) -> list[Action]:
        return self.statements.on_link_down(link, now)

    def on_message(self, link: Link, message: Message, now: Seconds) -> list[Action]:
        assert isinstance(message, Statements)
        return self.statements.receive(link, message, now, self.on_own_statement)

    def on_own_statement(self, statement: Statement, now: Seconds) -> list[Action]:
        """Handle a statement of this device that a member has returned."""
        return []

    def list_scopes(self, dataset: DatasetLedger) -> list[ScopeState]:
        """Return the states of the tasks and studies that read a dataset."""
        return [self.scopes[scope] for scope in dataset.record.scopes if scope in self.scopes]

    def get_latest(self, scope: bytes) -> tuple[int, tuple[PeerId, ...]]:
        """Return the number and the contributors of a scope's latest aggregate in this device's
        group.
        """
        group = ROOT_GROUP
        if scope in self.scopes:
            group = self.scopes[scope].terms.group
        offers = self.offers.get(scope, {})
        peers = [
            peer
            for peer in offers
            if peer not in self.absences.revoked and is_in_group(group, peer)
        ]
        return find_latest(offers[peer] for peer in peers)

    def is_waiver_requested(self, scope: bytes) -> bool:
        """Return True if any online member asks for a waiver, or to give up a device, instead of
        waiting for more rows.
        """
        offers = self.offers.get(scope, {})
        requests = [
            offer.request
            for peer, offer in offers.items()
            if offer.request is not None and peer in self.graph.online
        ]
        return any(request.waivers or request.lost for request in requests)

    def find_requester(self, scope: bytes) -> bytes:
        """Return the scope whose request for approval concerns a task. Each cluster of devices runs
        the task under its own id.
        """
        candidates = [scope]
        known = self.context.table.supported.get(TaskId(scope))
        if known is not None:
            candidates += known.other_clusters
        for candidate in candidates:
            if candidate in self.pending and self.pending[candidate].kind is not None:
                return candidate
        return scope

"""The state on which the release rule works: the local ledgers, the members' statements, and each
scope's latest decision.
"""

from __future__ import annotations

from protocol.membership.identity import PeerId
from protocol.release_rule.plans import Absences, find_latest
from protocol.release_rule.statements import Offer
from protocol.release_rule.waivers import WaiverGraph
from protocol.secagg.groups import ROOT_GROUP, is_in_group

from ..events import TaskId
from ..persisted_records import Saved
from ..protocol_extension import Extension
from .ledger import NAMESPACE, DatasetLedger, DatasetTable
from .owner_approvals import PendingApproval
from .replication import StatementGossip
from .scope_state import ScopeState


class LedgerState:
    """The data that `LedgerCoordinator` owns. Other modules read it without driving the rule.

    The members' statements travel on the links of `extension`.
    """

    def __init__(self, extension: Extension, saved: Saved) -> None:
        self.context = extension.context
        self.is_dirty = True
        """True if something has changed since the release rule was last applied."""
        self.statements = StatementGossip(extension, saved, self._mark_dirty)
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
        revoked = self.absences.revoked
        peers = [peer for peer in offers if peer not in revoked and is_in_group(group, peer)]
        return find_latest(offers[peer] for peer in peers)

    def holds_deleted_rows(self, scope: bytes) -> bool:
        """Return True if a scope's latest aggregate holds rows that this device has deleted or
        edited.
        """
        state = self.scopes.get(scope)
        return state is not None and state.record.has_lost_rows and self.is_included(scope)

    def is_included(self, scope: bytes) -> bool:
        """Return True if a scope's latest aggregate holds this device's rows."""
        _, members = self.get_latest(scope)
        return self.context.me in members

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

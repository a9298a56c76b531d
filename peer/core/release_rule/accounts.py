"""The upkeep of a dataset's account: its policy, its owner's approvals and the steps of its waiver
(SPEC 10.3 and 10.4).
"""

from __future__ import annotations

from protocol.release_rule.statements import Input, Stage, Status, get_owner
from protocol.release_rule.waivers import WaiverGraph

from .ledger import DatasetLedger
from .ledger_state import LedgerState
from .owner_approvals import list_requests


def apply_policies(ledger: LedgerState, dataset: DatasetLedger) -> None:
    """Derive a dataset's policy from those of the tasks and studies that read it."""
    # A study is frozen between its refreshes, whereas a frozen task has ended.
    states = [state for state in ledger.list_scopes(dataset) if state.status != Status.LEFT]
    policies = [
        state.terms.policy
        for state in states
        if state.status != Status.FROZEN or state.terms.is_study
    ]
    is_per_site = dataset.record.is_per_site or any(policy.has_local_rule for policy in policies)
    dataset.set_local_rule(
        is_per_site=is_per_site,
        has_immediate_scope=any(policy.reveals_edits for policy in policies),
    )


def expire_approvals(ledger: LedgerState, dataset: DatasetLedger) -> None:
    """Discard the approvals of a waiver once the aggregates for which the owner gave them have
    run.
    """
    for scope, record in dataset.record.scopes.items():
        if (
            record.waiver_since is not None
            and not record.is_eager
            and _is_settled(ledger, scope, record.waiver_since)
        ):
            record.waiver_since = None
    dataset.record.waivers = {
        scope: since
        for scope, since in dataset.record.waivers.items()
        if not _is_settled(ledger, scope, since)
    }


def _is_settled(ledger: LedgerState, scope: bytes, since: int) -> bool:
    """Return True if an aggregate later than number `since` has done what the owner wanted, and
    nobody still needs the waiver.
    """
    me = ledger.context.me
    number, members = ledger.get_latest(scope)
    if number <= since:
        return False
    requests = [
        offer.request for offer in ledger.offers[scope].values() if offer.request is not None
    ]
    if any(me in map(get_owner, request.waivers) for request in requests):
        return False
    state = ledger.scopes.get(scope)
    if state is None or state.status == Status.LEFT:
        return me not in members
    return state.is_current and state.record.number == number


def update_account(ledger: LedgerState, dataset: DatasetLedger) -> None:
    """Advance a dataset's waiver as far as possible, and queue its account for broadcast."""
    me = ledger.context.me
    own = me + dataset.id
    states = ledger.list_scopes(dataset)

    # Only the owner can make a waiver possible: by an approval, or by accepting a policy that does
    # not hide the device's totals.
    record = dataset.record
    is_approved = bool(record.waivers) or any(
        scope.waiver_since is not None for scope in record.scopes.values()
    )
    for state in states:
        if not state.terms.policy.hides_device_totals and (
            state.status == Status.READY or state.record.number > 0
        ):
            is_approved = True

    # The planner only chooses the moment at which an approved waiver begins.
    is_needed = False
    if is_approved:
        requests = [
            request
            for offers in ledger.offers.values()
            for request in list_requests(me, offers, ledger.graph)
        ]
        is_requested = any(
            own in ledger.graph.resolve_all(request.activate) for request in requests
        )
        is_needed = is_requested or any(
            state.record.is_eager and state.is_compared for state in states
        )

    # Each step changes the account and thereby the graph, which may allow the next step.
    while True:
        basis = (ledger.graph, dataset.revision, dataset.encode(), is_approved, is_needed)
        if basis == dataset.basis:
            return
        dataset.basis = basis
        acknowledged = list_acknowledgements(dataset, own, ledger.graph)
        ledger.statements.declare(dataset.make_account(me, acknowledged, is_approved=is_approved))
        advance_waiver(dataset, own, ledger.graph, is_needed=is_needed)
        _reconcile_returns(dataset, own, ledger.graph)


def list_acknowledgements(dataset: DatasetLedger, own: Input, graph: WaiverGraph) -> set[Input]:
    """Return the partners whose waivers this dataset witnesses. It stops once its own waiver
    begins, as it then hides nobody.
    """
    if dataset.record.stage != Stage.PROTECTED:
        return set()
    return {
        partner for partner in graph.get_partners(own) if graph.get_stage(partner) == Stage.WAIVING
    }


def advance_waiver(
    dataset: DatasetLedger, own: Input, graph: WaiverGraph, *, is_needed: bool
) -> None:
    """Take the next step of a waiver that the owner has approved."""
    stage = graph.get_stage(own)
    if stage == Stage.WAIVING and own in graph.effective:
        dataset.record.stage = Stage.WAIVED
    elif stage == Stage.APPROVED and (
        is_needed or own in graph.find_exposed(graph.get_partners(own) & graph.begun)
    ):
        # A waiver cannot be taken back, so it begins only when everybody whom it would expose has
        # approved too.
        exposed = graph.find_exposed([own]) - graph.begun
        if all(graph.get_stage(input_) != Stage.PROTECTED for input_ in exposed):
            dataset.record.stage = Stage.WAIVING
            dataset.generation += 1


def _reconcile_returns(dataset: DatasetLedger, own: Input, graph: WaiverGraph) -> None:
    """Handle the return of a device that the others had given up (SPEC 10.4.1)."""
    record = dataset.record
    # The sums with and without this device may have revealed its earlier rows, so those no longer
    # count as anchors.
    partners = [
        graph.accounts[partner] for partner in graph.get_partners(own) if partner in graph.accounts
    ]
    if record.exposed_through < record.highest and any(
        own in graph.resolve_all(partner.abandoned) for partner in partners
    ):
        record.exposed_through = record.highest
        dataset.generation += 1
    # Another device is taken back only after it has recorded the same.
    for lost in list(record.abandoned):
        account = graph.accounts.get(graph.resolve(lost))
        if (
            get_owner(lost) in graph.online
            and account is not None
            and (account.exposed_through or 0) >= account.highest
        ):
            record.abandoned.remove(lost)

"""Requesting and applying a device owner's approval of aggregations that risk a differencing attack (SPEC 10.3 and 10.4)."""

from __future__ import annotations

from collections.abc import Mapping, Set
from dataclasses import dataclass, field

from protocol.identity import PeerId
from protocol.release_rule.statements import Input, Offer, Request, get_owner
from protocol.release_rule.waivers import WaiverGraph

from .ledger import Dataset


@dataclass(slots=True)
class PendingApproval:
    """The privacy risks that this device's owner must approve before a blocked secure aggregation can run.

    `waivers` holds the local datasets that would lose protection against differencing attacks.
    """

    waivers: set[Input] = field(default_factory=set)
    lost: set[tuple[Input, Input]] = field(default_factory=set)
    is_correction: bool = False
    change: Mapping[str, int] | None = None
    """The counts of the rows that the correction would expose, if they are known."""
    others: set[PeerId] = field(default_factory=set)

    @property
    def kind(self) -> str | None:
        return "waiver" if self.waivers else "lost-device" if self.lost else "correction" if self.is_correction else None


def list_requests(me: PeerId, offers: Mapping[PeerId, Offer], graph: WaiverGraph) -> list[Request]:
    """Extract the requests to approve a privacy risk from the members' announcements about a task (`offers`).

    Return only this device's request if it takes part in the task, and otherwise those of all online members.
    """
    is_participant = me in offers and offers[me].status in ("ready", "running", "loading")
    senders = {me} if is_participant else graph.online
    return [offer.request for peer, offer in offers.items() if offer.request is not None and peer in senders]


def find_pending_approval(me: PeerId, offers: Mapping[PeerId, Offer], graph: WaiverGraph, lost: Set[PeerId]) -> PendingApproval:
    """Return the differencing risks that this device's owner must approve before a task's next secure aggregation can run.

    `offers` holds each member's announcement about the task, and `lost` the devices that have been absent for 30 days.
    """
    pending = PendingApproval()
    for request in list_requests(me, offers, graph):
        waivers = graph.resolve_all(request.waivers)
        own = {m for m in waivers if get_owner(m) == me and (m in graph.accounts or graph.get_versions(m))}
        pending.waivers |= {m for m in own if graph.get_stage(m) == "protected"}
        pending.others |= set(map(get_owner, waivers)) - {me}
        if me in offers and offers[me].status == "ready" and not offers[me].may_correct:
            pending.is_correction |= me in map(get_owner, request.corrections)
        for absent in graph.resolve_all(request.lost):
            if get_owner(absent) in lost and graph.may_abandon(absent):
                pending.lost |= {(holdout, absent) for holdout in graph.find_missing_approvers(absent) if get_owner(holdout) == me}
    return pending


def advance_waiver(dataset: Dataset, own: Input, graph: WaiverGraph, *, is_needed: bool) -> None:
    """Take the next step in turning off a dataset's protection against differencing attacks, after its owner has approved that.

    The protection ends only after the other affected owners have approved and the members have confirmed the change.
    """
    record, stage = dataset.record, graph.get_stage(own)
    if stage == "approved" and (is_needed or own in graph.find_exposed(graph.get_partners(own) & graph.begun)):
        if all(graph.get_stage(input_) != "protected" for input_ in graph.find_exposed([own]) - graph.begun):
            record.stage, dataset.generation = "waiving", dataset.generation + 1
    elif stage == "waiving" and own in graph.effective:
        record.stage = "waived"


def list_acknowledgements(dataset: Dataset, own: Input, graph: WaiverGraph) -> set[Input]:
    """Return the other devices' datasets whose opt-out from differencing protection this device should acknowledge.

    These are the ones that shared an aggregate with the local `dataset`, provided that it is still protected itself.
    """
    if dataset.record.stage != "protected":
        return set()
    return {partner for partner in graph.get_partners(own) if graph.get_stage(partner) == "waiving"}


def reconcile_returns(dataset: Dataset, own: Input, graph: WaiverGraph) -> None:
    """Update a dataset's privacy record when a device comes back online after the others have aggregated without it.

    The device's earlier rows count as exposed, because subtracting the aggregates with and without it reveals their sum.
    """
    record = dataset.record
    partners = [graph.accounts[partner] for partner in graph.get_partners(own) if partner in graph.accounts]
    if record.exposed_through < record.highest and any(own in graph.resolve_all(partner.abandoned) for partner in partners):
        record.exposed_through, dataset.generation = record.highest, dataset.generation + 1
    for lost in list(record.abandoned):
        account = graph.accounts.get(graph.resolve(lost))
        if get_owner(lost) in graph.online and account is not None and (account.exposed_through or 0) >= account.highest:
            record.abandoned.remove(lost)

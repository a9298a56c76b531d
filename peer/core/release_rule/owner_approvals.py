"""The approvals that a blocked aggregate needs from this device's owner (SPEC 10.2.4)."""

from __future__ import annotations

from collections.abc import Iterable, Set
from dataclasses import dataclass, field
from enum import StrEnum

from protocol.membership.identity import PeerId
from protocol.release_rule.comparison import ChangeCounts
from protocol.release_rule.origins import Offers
from protocol.release_rule.plans import ACTIVE
from protocol.release_rule.statements import Input, Request, Stage, Status, get_owner
from protocol.release_rule.waivers import WaiverGraph


class ApprovalKind(StrEnum):
    """The data that an approval exposes."""

    WAIVER = "waiver"  # The totals of a local dataset, for good.
    LOST_DEVICE = "lost-device"  # The earlier totals of a long-absent device.
    CORRECTION = "correction"  # The edited rows of a local dataset.


@dataclass(slots=True)
class PendingApproval:
    """The risks that this device's owner must approve before a blocked aggregate can run."""

    waivers: set[Input] = field(default_factory=set)
    """The local datasets that would waive their protection."""
    lost: set[tuple[Input, Input]] = field(default_factory=set)
    """The pairs of a local dataset and a long-absent one that it would go on without."""
    is_correction: bool = False
    change: ChangeCounts | None = None
    """The counts of the rows that the correction would expose, if they are known."""
    others: set[PeerId] = field(default_factory=set)
    """The other devices whose owners have yet to approve a waiver."""

    @property
    def kind(self) -> ApprovalKind | None:
        """The most serious of the risks, or None if there is nothing to approve."""
        if self.waivers:
            return ApprovalKind.WAIVER
        if self.lost:
            return ApprovalKind.LOST_DEVICE
        if self.is_correction:
            return ApprovalKind.CORRECTION
        return None


def list_requests(me: PeerId, offers: Offers, graph: WaiverGraph) -> list[Request]:
    """Return the requests that apply to this device: its own if it takes part in the scope, and
    otherwise those of all online members.
    """
    senders = graph.online
    if me in offers and offers[me].status in ACTIVE:
        senders = {me}
    return [
        offer.request
        for peer, offer in offers.items()
        if offer.request is not None and peer in senders
    ]


def find_pending_approval(
    me: PeerId, requests: Iterable[Request], offers: Offers, graph: WaiverGraph, lost: Set[PeerId]
) -> PendingApproval:
    """Return what the requests of a scope ask of this device's owner. `lost` holds the devices that
    have been absent for 30 days.
    """
    pending = PendingApproval()
    for request in requests:
        for input_ in graph.resolve_all(request.waivers):
            is_known = input_ in graph.accounts or bool(graph.get_versions(input_))
            if graph.get_stage(input_) != Stage.PROTECTED:
                continue
            if get_owner(input_) != me:
                pending.others.add(get_owner(input_))
            elif is_known:
                pending.waivers.add(input_)
        if me in offers and offers[me].status == Status.READY and not offers[me].may_correct:
            pending.is_correction |= me in map(get_owner, request.corrections)
        for absent in graph.resolve_all(request.lost):
            # Another member's word is not enough. This device must have missed the absent one for
            # as long itself.
            if get_owner(absent) in lost and graph.may_abandon(absent):
                approvers = graph.find_missing_approvers(absent)
                pending.lost |= {
                    (approver, absent) for approver in approvers if get_owner(approver) == me
                }
    return pending

"""The part of `GET /peers` that tells who reaches whom."""

from __future__ import annotations

from typing import TYPE_CHECKING, Literal

from protocol.membership.identity import PeerId

from ...core.forwarding.missing_links import LinkDiagnosis, LostForwarder
from ...schemas.responses import ResponseModel
from ...status.waits import Wait
from ...status.wording import Subject, explain_wait

if TYPE_CHECKING:
    from ...core.forwarding.coordinator import Forwarding


class PeerConnection(ResponseModel, frozen=True):
    """The way in which this device reaches another, and what is known of that device's own links.

    `kind` is null without a connection. `via` holds the ids of the members that forward it, nearest
    first. `neighbours` holds the ids of the members that the device reaches without a forwarder. It
    is null unless the device has reported them, which it does only while some link is missing.
    `can_forward` is false if the device is known to run a release without forwarding.
    """

    kind: Literal["direct", "broker", "forwarded"] | None
    via: list[str]
    neighbours: list[str] | None
    can_forward: bool


class MissingLinkReport(ResponseModel, frozen=True):
    """Two running devices, given by id, that have no connection, not even through others. `why`
    gives the cause and `next` the remedy. If the only way led through a member that cannot forward
    now, `forwarder` is its id, and the second device may not be running.
    """

    devices: list[str]
    why: str
    next: str
    forwarder: str | None = None


class ConnectionReporter:
    """Describes one snapshot of the network's connections."""

    def __init__(self, forwarding: Forwarding) -> None:
        context = forwarding.context
        self._context = context
        self._reachability = forwarding.reachability
        self._diagnosis = LinkDiagnosis(
            context.me, context.view, context.links, is_forwarding=forwarding.state == "on"
        )

    def describe(self, peer: PeerId) -> PeerConnection:
        report = self._reachability.reports.get(peer)
        neighbours = None
        if report is not None:
            neighbours = sorted(neighbour.hex() for neighbour in report.neighbours)
        return PeerConnection(
            kind=self._get_kind(peer),
            via=[forwarder.hex() for forwarder in self._reachability.routes.get(peer, ())],
            neighbours=neighbours,
            can_forward=peer not in self._reachability.unsupported,
        )

    def list_missing_links(self) -> list[MissingLinkReport]:
        diagnosis = self._diagnosis
        reports = []
        for link in diagnosis.list_missing():
            reports.append(self._report(diagnosis.make_wait(link), link.ends))
        for lost in diagnosis.list_lost_forwarders():
            for peer in lost.cut_off:
                wait = diagnosis.make_forwarder_wait(LostForwarder(lost.forwarder, (peer,)))
                reports.append(self._report(wait, (self._context.me, peer), lost.forwarder.hex()))
        return reports

    def _report(
        self, wait: Wait, ends: tuple[PeerId, PeerId], forwarder: str | None = None
    ) -> MissingLinkReport:
        subject = Subject("", b"", self._context.view.name(self._context.me))
        described = explain_wait(wait, subject, as_sentence=True)
        assert described.next is not None  # Every missing link has a remedy.
        devices = [end.hex() for end in ends]
        return MissingLinkReport(devices, described.why, described.next, forwarder)

    def _get_kind(self, peer: PeerId) -> Literal["direct", "broker", "forwarded"] | None:
        links = self._context.links.get_established(peer)
        if not links:
            return None
        if any(not link.is_relayed for link in links):
            return "direct"
        if any(not link.is_forwarded for link in links):
            return "broker"
        return "forwarded"

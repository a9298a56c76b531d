"""Connection lifecycle: admission, the HELLO handshake, initial synchronization and teardown."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from functools import cached_property
from typing import Final

from protocol.audit_checkpoints import WITNESS
from protocol.backward_compat import LATER_CARDS
from protocol.capabilities import UNSUPPORTED_PROTOCOL, Greeting, pack_capabilities
from protocol.cards.task_record import PER_SITE
from protocol.cards.task_requirements import (
    ADAPTIVE_CLIPPING,
    AUTO_BINS,
    AUTO_TUNE,
    DEFINITIONS,
    FORECASTS,
    SINGLE_CLASS,
    SITE_VALIDATION,
    SUBMODEL_OPTIONS,
    TAIL_BINS,
)
from protocol.cards.tasks import TASK
from protocol.connection import Closed, Connection
from protocol.custom_models.app_steps import APPS
from protocol.exchange import PLANS
from protocol.forwarding.addresses import is_forwarded
from protocol.forwarding.messages import FORWARDING
from protocol.membership.identity import MemberCertificate, PeerId, is_renewable
from protocol.membership.peer_records import RECORD, format_address
from protocol.membership.revocations import REVOCATION
from protocol.messages import (
    VERSION,
    CloseCode,
    Hello,
    Renew,
    Renewed,
    Witness,
)
from protocol.record_offers import RECORD_OFFERS
from protocol.secagg.attendance import ABSENT_DEVICES
from protocol.secagg.fixed_cohort_sessions import STEPS
from protocol.secagg.groups import GROUPS
from protocol.secagg.session import SUMS

from . import events as ev
from .audit_witnesses import AuditWitnesses
from .events import Action, Address, DialFailed, Disconnect, LinkId, Seconds, Send
from .exchange_coordinator import ExchangeCoordinator
from .extension_router import ExtensionRouter
from .notifications import DialFailure, FrameRefused, PeerConnected, PeerDisconnected
from .overlay.connection_table import SIMULTANEOUS_DIAL_S, Link
from .overlay.membership import INVITER
from .protocol_extension import NodeContext
from .tasks.announced_tasks import list_announced

MAX_LINKS: Final = 64
"""Maximum number of open connections in both directions, sized for the sockets and buffers of a
small device.
"""

TARGET_LINKS: Final = 24
"""Number of connections opened proactively. Up to 25 peers form a full mesh; beyond that, partners
are dialled on demand.
"""

MAX_ANSWERED: Final = MAX_LINKS - TARGET_LINKS
"""Maximum number of inbound connections, which always leaves room for outbound ones."""


class ConnectionManager:
    """Admits, establishes and closes a node's connections. Methods return the actions to execute,
    in order.
    """

    def __init__(
        self,
        context: NodeContext,
        exchanges: ExchangeCoordinator,
        witnesses: AuditWitnesses,
        extensions: ExtensionRouter,
        forwards_renewals: Callable[[], bool],
    ) -> None:
        self._membership = context.membership
        self._view = context.view
        self._links = context.links
        self._table = context.table
        self._gate = context.gate
        self._exchanges = exchanges
        self._reputation = context.reputation
        self._witnesses = witnesses
        self._deferred = context.deferred
        self._agent = context.config.agent
        self._extensions = extensions
        self._me = context.me
        self._forwards_renewals = forwards_renewals
        """Returns whether this device would pass a stream on to an inviter."""
        self.due = math.inf
        """Lower bound on the next connection timeout. Incoming data only postpones it, so it is
        recomputed on a Tick.
        """
        self.alone_since: float | None = None
        """Time since which no connection has been established, or None while there is one."""
        self.last_error: str | None = None
        """Error from the last failed dial since a neighbour was connected."""

    @cached_property
    def extension_capabilities(self) -> tuple[str, ...]:
        return self._extensions.capabilities

    def start(self, now: Seconds) -> None:
        """Begin to count the time without a connection."""
        self.alone_since = now

    def on_dial_failed(self, event: DialFailed, now: Seconds) -> list[Action]:
        """Back off from an address, and release the exchanges that waited for its member."""
        address = format_address(event.address)
        self.last_error = f"{address}: {event.reason}"
        # After a long absence, the records have expired too, so only discovered addresses lead to
        # an inviter. A forwarder there fails the handshake until it has been renewed itself.
        peer = self._view.dial_failed(
            event.address,
            now,
            event.reason,
            is_other_peer=event.is_other_peer,
            keeps_candidate=self._membership.has_expired(now),
        )
        if peer is not None and not self._view.is_linked(peer):
            self._exchanges.gossip.on_unreachable(peer, now)
        return [DialFailure(address, event.reason)]

    def tick(self, now: Seconds) -> list[Action]:
        """Send the pings that are due, and drop the connections that have timed out."""
        if now < self.due:
            return []
        actions: list[Action] = []
        for link in self._links:
            events, out = link.connection.tick(now)
            actions += [Send(link.id, out)] if out else []
            for event in events:
                if isinstance(event, Closed):
                    self._reputation.count_rejection(event.code)
                    actions += self.drop(link.id, event.reason, now, is_cut=True)
                    actions.append(Disconnect(link.id))
        self.due = min((link.connection.next_deadline() for link in self._links), default=math.inf)
        return actions

    def on_connected(self, event: ev.Connected, now: Seconds) -> list[Action]:
        """Admit or refuse a connection that has completed its TLS handshake."""
        certificate = event.certificate
        connection = Connection(
            event.dialled is None, self._build_hello(), is_member=certificate is not None
        )
        if (refusal := self._find_refusal(certificate, event, now)) is not None:
            if event.dialled is not None:
                has_expired = self._membership.has_expired(now)
                self._view.dial_failed(event.dialled, now, keeps_candidate=has_expired)
                return [Disconnect(event.link)]
            self._reputation.count_rejection(refusal)
            return [Send(event.link, connection.close(refusal)), Disconnect(event.link)]
        greeting = connection.start(now)
        self.due = min(self.due, connection.next_deadline())
        host = event.remote[0]
        is_dialled = event.dialled is not None
        self._links.add(Link(event.link, connection, certificate, is_dialled, now, now, host))
        actions: list[Action] = []
        if certificate is not None:
            # A route is no address of the neighbour, so the view must not keep it.
            address = None if is_forwarded(host) else event.dialled
            self._view.on_connected(
                certificate.peer,
                event.link,
                address,
                is_direct=not ev.is_relayed(host),
                is_forwarded=is_forwarded(host),
            )
            actions += self._deferred.defer(*self._membership.store_certificate(certificate))
        return [*actions, Send(event.link, greeting)] if greeting else actions

    def _find_refusal(
        self, certificate: MemberCertificate | None, event: ev.Connected, now: Seconds
    ) -> CloseCode | None:
        if certificate is not None and certificate.peer == self._me:
            if event.dialled is not None:
                self._view.discard_own_address(event.dialled)
            return CloseCode.SELF_CONNECT
        if certificate is not None and (
            self._membership.is_revoked(certificate) or self._membership.is_self_revoked
        ):
            return CloseCode.REVOKED
        if (
            certificate is not None
            and certificate.not_after <= now
            and not self._admits_expired(certificate, event.remote, now)
        ):
            return CloseCode.NOT_MEMBER
        if certificate is not None and self._membership.is_silent(now):
            return CloseCode.DUPLICATE_CONNECTION
        if len(self._links) >= MAX_LINKS or (
            event.dialled is None and not self._admits_inbound(certificate, event.remote, now)
        ):
            return CloseCode.LIMIT
        return None

    def _admits_expired(
        self, certificate: MemberCertificate, remote: Address, now: Seconds
    ) -> bool:
        """Return True if this device would renew a certificate, or forward to an inviter."""
        if self._membership.would_renew(certificate, now):
            return True
        if is_forwarded(remote[0]):
            return False
        return is_renewable(certificate, now) and self._forwards_renewals()

    def _admits_inbound(
        self, certificate: MemberCertificate | None, remote: Address, now: Seconds
    ) -> bool:
        """Return True if an inbound connection fits the limit and its origin is not banned.

        Outbound connections ignore bans. A ban only limits the cost of repeated inbound attempts,
        and dialling finds a repaired peer sooner.
        """
        has_room = sum(not link.is_dialled for link in self._links) < MAX_ANSWERED
        return has_room and not self._reputation.is_banned(
            certificate.peer if certificate else None, remote[0], now
        )

    def on_hello(self, link: Link, message: Hello, now: Seconds) -> list[Action]:
        """Complete a connection's handshake after the remote peer's HELLO message.

        This sends the known revocations first, then peer records and task definitions, and then
        asks for the outcome of any interrupted averaging exchanges.
        """
        assert link.certificate is not None
        hello = Greeting.from_hello(message)
        if LATER_CARDS not in hello.capabilities:
            # Such a peer would ban this device for forwarding a current card.
            actions = self.close(link, CloseCode.VERSION, now)
            self.note_version_refusal(link, UNSUPPORTED_PROTOCOL)
            return actions
        if link.certificate.not_after <= now or self._membership.has_expired(now):
            # With an expired certificate on either side, the link serves only for renewal.
            is_roundabout = (
                not self._membership.identity.may_invite and INVITER not in hello.capabilities
            )
            if is_roundabout and FORWARDING in hello.capabilities and not link.is_forwarded:
                self._links.mark_for_renewal(link)
            return self.request_renewal(link, hello, now)
        self._links.mark_established(link, hello)
        peer = link.certificate.peer
        duplicates = self._links.find_duplicates(peer, self._me, self._exchanges.is_busy)
        actions = self.close_all(duplicates, CloseCode.DUPLICATE_CONNECTION, now)
        if link.id not in self._links:
            return actions
        self.alone_since = self.last_error = None
        if self._view.on_hello(peer, hello.agent):
            for participation in self._table.supported.values():
                if self._view.neighbours[peer].takes_part_in(participation.task_id):
                    participation.on_partner_seen(now, is_new=True)
        evicted = self._links.choose_eviction(link, self._is_needed, self._view.has_exchanged)
        if evicted is not None:
            actions += self.close(evicted, CloseCode.NORMAL, now)
        actions += self.notify_connected(link)
        if hello.revocations != self._membership.revocations.digest():
            actions += self._links.send_cards(
                link, REVOCATION, self._membership.revocations.cards()
            )
        if hello.tasks != self._table.digest():
            actions += self.send_tasks(link)
        actions += self.announce_record(now)
        sample = []
        # Otherwise, the extension offers the sample.
        if RECORD_OFFERS not in hello.capabilities or self._links.is_guest(link):
            sample = self._view.sample(peer)
        sample += self._recall_replaced_record(peer, now)
        actions += self._links.send_cards(link, RECORD, (self._membership.record, *sample))
        actions += self._exchanges.on_hello(link, now)
        if (
            WITNESS in hello.capabilities
            and (head := self._witnesses.get_checkpoint(peer)) is not None
        ):
            actions.append(self._links.send_message(link, Witness(card=head)))
        actions += self.send_checkpoint(link, now)
        return actions + self.request_renewal(link, hello, now)

    def _recall_replaced_record(self, peer: PeerId, now: Seconds) -> list[bytes]:
        """Return the neighbour's record that it has replaced during a simultaneous dial, if any.

        That record may reveal a restore, and the connection that carried it may have been closed.
        """
        neighbour = self._view.neighbours[peer]
        earlier = neighbour.greeted_card
        is_simultaneous = now - neighbour.greeted_at < SIMULTANEOUS_DIAL_S
        neighbour.greeted_at = now
        neighbour.greeted_card = neighbour.card
        if is_simultaneous and earlier is not None and earlier != neighbour.card:
            return [earlier]
        return []

    def send_tasks(self, link: Link) -> list[Action]:
        """Send the known task definitions to a neighbour. While sharing is paused, those that this
        device created are withheld.
        """
        is_open = self._gate.paused_since is None
        tasks = self._table.list_gossiped()
        # A neighbour that reaches its limit drops the rest, which must not be the running ones.
        running = self._membership.announced
        tasks.sort(key=lambda known: known.task_id not in running)
        cards = [known.card for known in tasks if is_open or known.task.author != self._me]
        return self._links.send_cards(link, TASK, cards)

    def announce_record(self, now: Seconds) -> list[Action]:
        """Sign and broadcast the record that advertises this peer's name, addresses and tasks, if
        it has changed.
        """
        actions = self._membership.sign_record(list_announced(self._table, now), now)
        return (
            actions + self._links.broadcast_card(RECORD, self._membership.record) if actions else []
        )

    def maintain(self, now: Seconds) -> list[Action]:
        """Close redundant relayed connections, and send the renewal requests and checkpoints that
        are due on the others.
        """
        actions: list[Action] = []
        for link in self._links.get_established():
            assert link.hello is not None
            assert link.peer is not None
            if link.is_relayed and link in self._links.find_duplicates(
                link.peer, self._me, self._exchanges.is_busy
            ):
                actions += self.close(link, CloseCode.DUPLICATE_CONNECTION, now)
                continue
            actions += self.request_renewal(link, link.hello, now)
            actions += self.send_checkpoint(link, now)
        return actions

    def request_renewal(self, link: Link, hello: Greeting, now: Seconds) -> list[Action]:
        """Ask a neighbour that can issue certificates to renew this peer's membership certificate,
        if it is nearing expiry.
        """
        if INVITER not in hello.capabilities or not self._membership.wants_renewal(link.peer, now):
            return []
        assert link.peer is not None
        self._membership.note_renewal_request(link.peer, now)
        return [self._links.send_message(link, Renew())]

    def on_renewed(self, message: Renewed, now: Seconds) -> list[Action]:
        """Install a renewed certificate. If the old one had expired, connect again at once, because
        the neighbours ignore the connections that presented it.
        """
        had_expired = self._membership.has_expired(now)
        actions = self._membership.accept_renewal(message, now)
        if had_expired and not self._membership.has_expired(now):
            actions += self.close_all(self._links, CloseCode.NORMAL, now)
            self._view.reset_backoffs(now)
        return actions

    def _is_needed(self, link: Link) -> bool:
        """Return True if a connection must not be evicted."""
        return self._exchanges.is_needed(link) or self._extensions.is_pinned(link.peer)

    def send_checkpoint(self, link: Link, now: Seconds) -> list[Action]:
        """Send the neighbour a checkpoint of the audit log if one is due."""
        assert link.peer is not None
        if not link.supports(WITNESS) or link.peer in self._gate.waiting:
            return []
        head = self._witnesses.sign_if_due(link.peer, now)
        return [self._links.send_message(link, Witness(card=head))] if head is not None else []

    def notify_connected(self, link: Link) -> list[Action]:
        """Return a `peer.connected` notification for a new neighbour, or [] if it was already
        reported or its name is still unknown.
        """
        assert link.peer is not None
        if link.is_introduced or self._view.neighbours[link.peer].record is None:
            return []
        is_news = not any(k.is_introduced for k in self._links.get_established(link.peer))
        link.is_introduced = True
        if is_news:
            return [PeerConnected(link.peer.hex(), self._view.name(link.peer))]
        return []

    def close(self, link: Link, code: CloseCode, now: Seconds) -> list[Action]:
        """Send CLOSE with the given code and tear down the connection."""
        close_frame = link.connection.close(code)
        return [
            Send(link.id, close_frame),
            *self.drop(link.id, f"closed: {code.name.lower().replace('_', ' ')}", now),
            Disconnect(link.id),
        ]

    def close_all(self, links: Iterable[Link], code: CloseCode, now: Seconds) -> list[Action]:
        """Close several connections with the same code."""
        return [action for link in links for action in self.close(link, code, now)]

    def close_for_offense(self, link: Link, code: CloseCode, now: Seconds) -> list[Action]:
        """Close a connection because the remote peer misbehaved, and count the incident towards a
        temporary ban.
        """
        self._reputation.record_close(link.peer, link.host, code, now)
        return self.close(link, code, now)

    def refuse_frame(self, link: Link, code: CloseCode, reason: str, now: Seconds) -> list[Action]:
        """Close a connection because of a frame that the remote peer must not send, and report the
        reason.
        """
        return [*self.report_refusal(link, reason), *self.close_for_offense(link, code, now)]

    def note_version_refusal(self, link: Link, reason: str) -> None:
        """Keep the reason why a member's connection has ended with VERSION, whoever dialled."""
        if link.certificate is not None and link.certificate.peer in self._view.neighbours:
            self._view.neighbours[link.certificate.peer].last_error = reason

    def report_refusal(self, link: Link, reason: str) -> list[Action]:
        """Report why a member's frame was refused. Other clients are not reported, because anybody
        could then fill the log.
        """
        if link.certificate is None:
            return []
        peer = link.certificate.peer
        return [FrameRefused(peer.hex(), self._view.name(peer), reason)]

    def drop(
        self, link_id: LinkId, reason: str, now: Seconds, *, is_cut: bool = False
    ) -> list[Action]:
        """Clean up after a connection has ended. `is_cut` is true if it broke without an orderly
        CLOSE message.
        """
        link = self._links.pop(link_id)
        if link is None:
            return []
        actions = self._exchanges.link_lost(link_id, now)
        if link.certificate is None:
            return actions
        if link.hello is None and link.is_dialled and not link.is_forwarded:
            self.last_error = f"{link.host}: {reason}"
            self._view.neighbours[link.certificate.peer].last_error = reason
        peer = link.certificate.peer
        self._view.on_disconnected(peer, link_id, now, is_cut=is_cut)
        self._exchanges.gossip.on_unreachable(peer, now)
        if not self._links.get_established() and self.alone_since is None:
            self.alone_since = now
        if link.hello is not None and not self._view.is_linked(peer):
            actions.append(PeerDisconnected(peer.hex(), self._view.name(peer), reason))
        return actions

    def _build_hello(self) -> Hello:
        capabilities = (
            (LATER_CARDS, INVITER) if self._membership.identity.may_invite else (LATER_CARDS,)
        )
        revocations, tasks = self._membership.revocations.digest(), self._table.digest()
        advertised = (
            *capabilities,
            WITNESS,
            SUMS,
            GROUPS,
            PLANS,
            APPS,
            STEPS,
            ABSENT_DEVICES,
            PER_SITE,
            SUBMODEL_OPTIONS,
            AUTO_BINS,
            SITE_VALIDATION,
            DEFINITIONS,
            FORECASTS,
            ADAPTIVE_CLIPPING,
            AUTO_TUNE,
            SINGLE_CLASS,
            TAIL_BINS,
            *self.extension_capabilities,
        )
        return Hello(
            versions=(VERSION,),
            agent=self._agent,
            capabilities=pack_capabilities(advertised),
            revocations=revocations,
            tasks=tasks,
        )

"""The dispatch of received messages to the parts of a node, within the limits on each member."""

from __future__ import annotations

from typing import Final

from protocol.cards.tasks import TASK
from protocol.connection import ChunkReceived, Closed, HelloReceived, MessageReceived
from protocol.forwarding.messages import STREAM_MESSAGES
from protocol.membership.joining import JoinRefused
from protocol.membership.peer_records import RECORD
from protocol.membership.revocations import REVOCATION
from protocol.messages import (
    Aborted,
    Accept,
    CloseCode,
    Collect,
    Commit,
    Done,
    Entry,
    Fetch,
    Join,
    Message,
    Propose,
    Records,
    Refuse,
    Renew,
    Renewed,
    Resolve,
    Result,
    Revocation,
    Share,
    TaskCard,
    Total,
    Witness,
)
from protocol.secagg.fixed_cohort_sessions import SumKey
from protocol.wire import WireError

from .events import (
    Action,
    Disconnect,
    LinkId,
    Persist,
    Seconds,
    Send,
)
from .node_parts import NodeParts
from .notifications import CardRefused, JoinRejected
from .overlay.connection_table import Link
from .protocol_extension import NodeContext

FETCH_RETRY_MS: Final = 5_000
"""Retry delay in milliseconds given to a member that exceeds the fetch rate limit."""

PONG_BYTES: Final = 5
"""Size of a PONG frame. Connections answer PINGs themselves, so the node counts them from the size
of the reply.
"""


class MessageDispatcher:
    """Decodes the data of each connection, and passes every message to the part that handles it."""

    def __init__(self, context: NodeContext, parts: NodeParts) -> None:
        self._context = context
        self._parts = parts
        self.is_mid_transfer = False
        """True if the last read has only brought more data of transfers that are incomplete."""

    def receive(self, link_id: LinkId, data: bytes, now: Seconds) -> list[Action]:
        """Handle the bytes of one read, and return the actions that they cause."""
        self.is_mid_transfer = False
        link = self._context.links.get(link_id)
        if link is None:
            return []
        events, answer = link.connection.receive(data, now)
        actions: list[Action] = [Send(link_id, answer)] if answer else []
        if link.certificate is not None:
            self._context.view.record_activity(link.certificate.peer, now)
            messages = [event.message for event in events if isinstance(event, MessageReceived)]
            if not self._context.reputation.may_send(
                link.certificate.peer, messages, len(answer) // PONG_BYTES, now
            ):
                return self._parts.connections.refuse_frame(
                    link, CloseCode.LIMIT, "it exceeds the rate limit", now
                )
        n_uneventful_chunks = 0
        for event in events:
            if link_id not in self._context.links:
                break
            match event:
                case HelloReceived(hello):
                    actions += self._parts.connections.on_hello(link, hello, now)
                    actions += self._parts.extensions.update_links(now)
                case MessageReceived(message) if isinstance(message, STREAM_MESSAGES):
                    actions += self._parts.forwarding.on_stream_message(link, message, now)
                    n_uneventful_chunks += 1
                case MessageReceived(message):
                    actions += self._on_message(link, message, now)
                case ChunkReceived(xid, piece) if extension := self._parts.extensions.find_receiver(
                    link, xid, len(piece)
                ):
                    try:
                        actions += extension.on_chunk(link, xid, piece, now)
                        n_uneventful_chunks += extension.is_idle(now)
                    except WireError as error:
                        actions += self._parts.connections.refuse_frame(
                            link, CloseCode.PROTOCOL, f"CHUNK: {error}", now
                        )
                case ChunkReceived(xid, piece):
                    link.credit_bytes -= len(piece)
                    if link.credit_bytes >= 0:
                        actions += self._parts.exchanges.receive_chunk(link, xid, piece, now)
                    else:
                        actions += self._parts.connections.refuse_frame(
                            link, CloseCode.LIMIT, "CHUNK: more data than was agreed", now
                        )
                case Closed(code, by_us, reason):
                    if by_us:
                        self._context.reputation.record_close(link.peer, link.host, code, now)
                        actions += self._parts.connections.report_refusal(link, reason)
                    reason = reason or f"closed with code {code}"
                    actions += self._parts.connections.drop(link_id, reason, now)
                    if code == CloseCode.VERSION:
                        self._parts.connections.note_version_refusal(link, reason)
                    actions.append(Disconnect(link_id))
        for reason in link.connection.take_skip_reasons():
            actions += self._parts.connections.report_refusal(link, reason)
        if events:
            self.is_mid_transfer = n_uneventful_chunks == len(events)
        else:
            self.is_mid_transfer = link.connection.missing_bytes > 0
        return actions

    def _on_message(self, link: Link, message: Message, now: Seconds) -> list[Action]:
        if isinstance(message, Join):
            return self._join(link, message, now)
        if link.certificate is None:
            return []
        peer, has_ended = link.certificate.peer, link.certificate.not_after <= now
        if has_ended and not isinstance(message, Renew):
            return []
        try:
            match message:
                case Fetch() if not self._context.reputation.may_fetch(peer, now):
                    refusal = Refuse(xid=message.xid, reason="busy", retry_ms=FETCH_RETRY_MS)
                    return [self._context.links.send_message(link, refusal)]
                case Revocation(card):
                    return self._parts.cards.receive(REVOCATION, card, link, now)
                case TaskCard(card):
                    return self._parts.cards.receive(TASK, card, link, now)
                case Records(cards):
                    actions: list[Action] = []
                    for card in cards:
                        actions += self._parts.cards.receive(RECORD, card, link, now)
                    return actions + self._parts.connections.notify_connected(link)
                case (
                    Propose()
                    | Accept()
                    | Refuse()
                    | Commit()
                    | Done()
                    | Aborted()
                    | Resolve()
                    | Fetch()
                    | Result()
                    | Entry()
                    | Collect()
                    | Share()
                    | Total()
                    | SumKey()
                ):
                    return self._parts.exchanges.receive(link, message, now)
                case Renew() if self._context.reputation.may_renew(peer, now):
                    renewed = self._context.membership.renew_other(link.certificate, now)
                    answer: list[Action] = (
                        [self._context.links.send_message(link, renewed)] if renewed else []
                    )
                    if has_ended:
                        answer += self._parts.connections.close(link, CloseCode.NORMAL, now)
                    return answer
                case Renewed():
                    return self._parts.connections.on_renewed(message, now)
                case Witness(card):
                    record = self._parts.witnesses.receive_checkpoint(
                        card, peer, self._context.view.name(peer), now
                    )
                    if record is None:
                        return []
                    return self._context.deferred.defer(Persist((record,)))
                case _:
                    return self._parts.extensions.on_message(link, message, now)
        except WireError as error:
            return [
                CardRefused(peer.hex(), str(error)),
                *self._parts.connections.close_for_offense(link, CloseCode.PROTOCOL, now),
            ]
        return []

    def _join(self, link: Link, join: Join, now: Seconds) -> list[Action]:
        if link.certificate is not None:
            return self._parts.connections.close(link, CloseCode.BAD_STATE, now)
        try:
            joined, actions = self._context.membership.admit(join, now)
        except (JoinRefused, WireError) as error:
            return [
                JoinRejected(str(error)),
                *self._parts.connections.close_for_offense(link, CloseCode.INVITE_REFUSED, now),
            ]
        if joined is None:
            return actions + self._parts.connections.close(link, CloseCode.UNCONFIRMED, now)
        return [
            *actions,
            self._context.links.send_message(link, joined),
            *self._parts.connections.close(link, CloseCode.NORMAL, now),
        ]

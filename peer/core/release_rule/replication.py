"""Gossip of the members' signed statements, and tracking of how long members have been absent
(SPEC 10.1).
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator
from typing import Final

from protocol.membership.identity import PeerId
from protocol.messages import MAX_TASK_CARD_BYTES
from protocol.release_rule.plans import LOST_AFTER_S, OFFLINE_GRACE_S, Absences
from protocol.release_rule.statements import (
    MAX_BATCH,
    STATEMENT,
    Account,
    Offer,
    Statement,
    Statements,
    get_subject,
    open_statement,
)
from protocol.release_rule.waivers import WaiverGraph
from protocol.signed_envelopes import sign_card
from protocol.wire import WireError

from ..events import Action, Persist, Seconds
from ..overlay.connection_table import Link
from ..persisted_records import Saved, StoreValue
from ..protocol_extension import Extension

CARDS_NAMESPACE: Final = "statements"
CONTACTS_NAMESPACE: Final = "contacts"

SAVE_DELAY_S: Final = 5.0
"""Seconds for which other members' statements are buffered. Losing them in a crash only makes this
device more cautious.
"""

CONTACT_INTERVAL_S: Final = 3600.0
"""Seconds between writes of the time of last contact with connected members."""

MAX_BYTES_PER_SENDER: Final = 2 * 1024 * 1024
"""The most that one member can add to the stored statements, whoever signed them."""


class StatementGossip:
    """Replicates each member's signed statements about what it has contributed to aggregates and
    can contribute next.

    Only the newest statement per dataset or task is kept. Members relay the statements of devices
    that are offline. They travel on the links of `extension`, and `on_change` is called when the
    members' statements or their presence may have changed.
    """

    def __init__(self, extension: Extension, saved: Saved, on_change: Callable[[], None]) -> None:
        self.offers: dict[bytes, dict[PeerId, Offer]] = {}
        self._extension = extension
        self._context = extension.context
        self._on_change = on_change
        self._statements: dict[PeerId, dict[bytes, tuple[Statement, bytes]]] = {}
        self._graph: WaiverGraph | None = None
        self._sequence = 0
        self._outgoing: dict[bytes, Account | Offer] = {}
        self._own: dict[bytes, Account | Offer] = {}
        self._own_cards: dict[bytes, bytes] = {}
        self._sizes: dict[PeerId, int] = {}
        self._unsaved: dict[str, bytes] = {}
        self._save_at = math.inf
        self._contacts = {
            PeerId(bytes.fromhex(key)): float(at)
            for key, at in saved.values.get(CONTACTS_NAMESPACE, {}).items()
        }
        for card in saved.values.get(CARDS_NAMESPACE, {}).values():
            try:
                self._store(*open_statement(card), card)
            except WireError:
                continue  # Members send their statements again on every connection.

    @property
    def graph(self) -> WaiverGraph:
        """The versions and waivers that the known accounts describe."""
        if self._graph is None:
            me = self._context.me
            known = [
                (peer, statement)
                for peer, held in self._statements.items()
                for statement, _ in held.values()
            ]
            known.sort(key=lambda item: item[1].sequence)
            accounts = [
                (peer, statement.account)
                for peer, statement in known
                if statement.account is not None
            ]
            accounts += [
                (me, content) for content in self._own.values() if isinstance(content, Account)
            ]
            peers = [link.peer for link in self._extension.links.values() if link.peer is not None]
            self._graph = WaiverGraph(accounts, {me, *peers})
        return self._graph

    def get_absences(self, now: Seconds) -> tuple[Absences, float]:
        """Classify offline members as briefly disconnected, long absent or revoked. Also return the
        time at which that next changes.
        """
        online = self.graph.online
        since = {
            peer: self._contacts.setdefault(peer, now)
            for peer in self._statements
            if peer not in online
        }
        grace = {
            peer: max(at, self._context.gate.started_at) + OFFLINE_GRACE_S
            for peer, at in since.items()
        }
        lost = {peer: at + LOST_AFTER_S for peer, at in since.items()}
        revoked = {peer for peer in since if self._context.membership.is_barred(peer)}
        absences = Absences(
            awaited={peer for peer, at in grace.items() if now < at},
            lost={peer for peer, at in lost.items() if now >= at},
            revoked=revoked,
        )
        return absences, min(
            (at for at in (*grace.values(), *lost.values()) if at > now), default=math.inf
        )

    # Own statements

    def declare(self, content: Account | Offer) -> bool:
        """Queue an announcement of a dataset's aggregation history or a task's readiness for
        broadcast. Return False if it is unchanged.
        """
        subject = get_subject(content)
        held = self._own.get(subject)
        if held is content or held == content:
            return False
        self._own[subject] = self._outgoing[subject] = content
        if isinstance(content, Offer):
            self.offers.setdefault(content.scope, {})[self._context.me] = content
            return True
        self._graph = None
        for merged in (b"a" + scope for scope in content.scopes[1:]):
            self._own.pop(merged, None)
            self._outgoing.pop(merged, None)
            self._own_cards.pop(merged, None)
        return True

    def publish(
        self, now: Seconds, may_release: Callable[[Account, Seconds], bool]
    ) -> list[Action]:
        """Sign and broadcast this device's queued announcements of its datasets' aggregation
        histories and its readiness for each task.

        A history stays queued for as long as `may_release` rejects it.
        """
        cards = []
        for subject, content in sorted(self._outgoing.items()):
            if isinstance(content, Account) and not may_release(content, now):
                continue
            del self._outgoing[subject]
            self._sequence = max(self._sequence + 1, int(now * 1000))
            if isinstance(content, Account):
                body = Statement(self._sequence, content)
            else:
                body = Statement(self._sequence, offer=content)
            self._own_cards[subject] = sign_card(
                STATEMENT, body.encode(), self._context.membership.identity.key
            )
            cards.append(self._own_cards[subject])
        return self._send_cards(self._extension.links.values(), cards)

    def encode_declared(self, subject: bytes) -> bytes:
        """Return the bytes of this device's latest announcement about a dataset or task
        (`subject`), for hashing in the audit log.
        """
        if subject in self._outgoing:
            return self._outgoing[subject].encode()
        return self._own_cards.get(subject, b"")

    # Other members' statements

    def on_link_up(self, link: Link, now: Seconds) -> list[Action]:
        self._graph = None
        self._on_change()
        self._schedule_save(now)
        absent = [
            peer
            for peer in self._statements
            if peer not in self.graph.online and self._should_relay(peer, link)
        ]
        relayed = [card for peer in absent for _, card in self._statements[peer].values()]
        own = [card for _, card in sorted(self._own_cards.items())]
        # The peer's own statements come first, so that it notices a restore from a backup before it
        # can plan with this device.
        assert link.peer is not None
        returned = [card for _, (_, card) in sorted(self._statements.get(link.peer, {}).items())]
        return self._send_cards([link], [*returned, *own, *relayed])

    def on_link_down(self, link: Link, now: Seconds) -> list[Action]:
        self._graph = None
        self._on_change()
        if link.peer not in self._statements or link.peer in self.graph.online:
            return []
        self._contacts[link.peer] = now
        self._schedule_save(now)
        recipients = [
            other
            for other in self._extension.links.values()
            if self._should_relay(link.peer, other)
        ]
        return self._send_cards(
            recipients, [card for _, card in self._statements[link.peer].values()]
        )

    def receive(
        self,
        link: Link,
        message: Statements,
        now: Seconds,
        on_own_statement: Callable[[Statement, Seconds], list[Action]],
    ) -> list[Action]:
        """Store and relay a member's statements. Those of this device go to `on_own_statement`."""
        assert link.peer is not None
        newer = []
        relayed = []
        actions = []
        for card in message.cards:
            signer, statement = open_statement(card)
            subject = get_subject(statement.content)
            held, held_card = self._statements.get(signer, {}).get(subject, (None, b""))
            size = self._sizes.get(link.peer, 0) + len(card) - len(held_card)
            if signer == self._context.me:
                self._overtake(statement, card)
                actions += on_own_statement(statement, now)
            elif held is not None and held.sequence >= statement.sequence:
                # The signer has lost a later statement, and must continue from its sequence number.
                if signer == link.peer and held_card != card:
                    newer.append(held_card)
            elif size <= MAX_BYTES_PER_SENDER:
                self._sizes[link.peer] = size
                self._unsaved[(signer + subject).hex()] = card
                if signer != link.peer and signer not in self.graph.online:
                    relayed.append((signer, card))
                self._store(signer, statement, card)
                self._schedule_save(now)
        actions += self._send_cards([link], newer)
        for other in self._extension.links.values():
            if relayed and other is not link:
                actions += self._send_cards(
                    [other], [card for signer, card in relayed if self._should_relay(signer, other)]
                )
        return actions

    def _should_relay(self, signer: PeerId, link: Link) -> bool:
        assert link.peer is not None
        offer_counts = {
            scope: len(offers) for scope, offers in self.offers.items() if signer in offers
        }
        return self._context.grouping.may_need_statements(link.peer, signer, offer_counts)

    def _overtake(self, own: Statement, card: bytes) -> None:
        """Reissue this device's announcements with higher sequence numbers if a peer holds an old
        one that would take precedence.

        Sequence numbers follow the clock, so this happens after the clock is set back.
        """
        published = self._own_cards.get(get_subject(own.content))
        if (
            published is not None
            and published != card
            and own.sequence >= open_statement(published)[1].sequence
        ):
            self._sequence = max(self._sequence, own.sequence)
            self._outgoing = dict(self._own)
            self._on_change()

    def _store(self, signer: PeerId, statement: Statement, card: bytes) -> None:
        self._statements.setdefault(signer, {})[get_subject(statement.content)] = statement, card
        self._on_change()
        if statement.offer is not None:
            self.offers.setdefault(statement.offer.scope, {})[signer] = statement.offer
        else:
            self._graph = None

    def _schedule_save(self, now: Seconds) -> None:
        if self._statements:
            self._save_at = min(self._save_at, now + SAVE_DELAY_S)

    def save_if_due(self, now: Seconds) -> list[Action]:
        """Return a database write of other members' buffered announcements and last contact times,
        or [] if no write is due yet.
        """
        if now < self._save_at:
            return []
        return self.save_statements(now)

    def save_statements(self, now: Seconds) -> list[Action]:
        """Return a database write of other members' buffered announcements and last contact
        times.
        """
        self._contacts |= {peer: now for peer in self._statements if peer in self.graph.online}
        records = [StoreValue(CARDS_NAMESPACE, key, card) for key, card in self._unsaved.items()]
        records += [
            StoreValue(CONTACTS_NAMESPACE, peer.hex(), b"%d" % at)
            for peer, at in self._contacts.items()
        ]
        self._unsaved = {}
        self._save_at = now + CONTACT_INTERVAL_S
        return [Persist(tuple(records))]

    def _send_cards(self, links: Iterable[Link], cards: list[bytes]) -> list[Action]:
        messages = list(_batch(cards))
        actions = []
        for link in links:
            if link.id not in self._context.links or link.hello is None:
                continue
            actions += [self._extension.send(link, message) for message in messages]
        return actions


def _batch(cards: Iterable[bytes]) -> Iterator[Statements]:
    batch: list[bytes] = []
    for card in cards:
        if len(batch) == MAX_BATCH or sum(map(len, batch)) + len(card) > MAX_TASK_CARD_BYTES:
            yield Statements(tuple(batch))
            batch = []
        batch.append(card)
    if batch:
        yield Statements(tuple(batch))

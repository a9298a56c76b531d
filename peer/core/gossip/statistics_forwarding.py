"""Store-and-forward gossip of each device's signed statistics in open tasks (SPEC 19).

Neighbours announce the versions of the cards that they hold and request those that they lack, so
each card crosses the network about once per participant. A device that leaves or pauses signs a
card without values, which replaces its statistics everywhere. One that is only away keeps its card.
A paused device keeps a copy of its card, because a task that has ended accepts no new statistics.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import partial
from typing import Final

from protocol.cards.task_requirements import STORED_STATISTICS
from protocol.exchange import Epoch
from protocol.membership.identity import PeerId
from protocol.messages import Message
from protocol.signed_envelopes import sign_card
from protocol.stored_statistics import (
    MAX_CARDS,
    RESTRICTED,
    SHARED,
    STATISTICS_CARD,
    WITHDRAWN,
    DeviceStatistics,
    IndexEntry,
    StatisticsCard,
    StatisticsIndex,
    StatisticsRequest,
    Version,
    open_statistics,
)
from protocol.tensors import Arrays, BadTensor, decode

from ...consent.grants import DenialReason
from ..events import Action, LinkId, Persist, Seconds, TaskId, merge_persists
from ..notifications import ResultPublished, TaskForgotten
from ..overlay.connection_table import Link
from ..persisted_records import Saved, StoreValue
from ..protocol_extension import Extension, NodeContext
from ..tasks.owner_decision import OwnerDecision
from ..tasks.participation import Participation
from .state.stored_statistics import StoredCard, StoredStatistics

NAMESPACE: Final = "stored-statistics"
"""Store namespace of the cards. A key is the task id followed by the signer's id, in
hexadecimal.
"""

PAUSED_NAMESPACE: Final = "paused-statistics"
"""Store namespace of the values of this device's cards that a pause has withdrawn, by task id."""

SEND_INTERVAL_S: Final = 0.25
MAX_SENDS: Final = 16
"""Minimum time between batches, and the maximum indices and requests in one. With the replies, that
is below a member's message rate.
"""

REPLY_TIMEOUT_S: Final = 10.0
"""Time after which a card is requested from another neighbour. The largest card arrives within it
at 50 kbit/s.
"""


@dataclass(slots=True)
class CardTable:
    """The cards of one task, and the state of their exchange with each neighbour."""

    participation: Participation
    part: StoredStatistics
    cards: dict[PeerId, StoredCard] = field(default_factory=dict)
    offered: dict[LinkId, dict[PeerId, Version]] = field(default_factory=dict)
    """The card versions in each neighbour's last index."""
    informed: set[LinkId] = field(default_factory=set)
    """The links that have received the current index."""
    requests: dict[PeerId, tuple[LinkId, float]] = field(default_factory=dict)
    """The link and the deadline of the outstanding request for each device's card."""
    signed_input: Arrays | None = None
    """The local statistics that were last compared with this device's card."""
    signed_at: float | None = None
    is_changed: bool = True
    """True if the cards have changed since the result was computed."""
    was_away: bool = False

    def get_version(self, peer: PeerId) -> Version:
        card = self.cards.get(peer)
        return card.content.version if card is not None else (0, 0)


class StatisticsForwarding(Extension):
    """The extension that signs this device's statistics and keeps the newest card of every other
    participant.
    """

    name = STORED_STATISTICS
    messages = (StatisticsIndex, StatisticsRequest, StatisticsCard)

    def __init__(self, context: NodeContext, saved: Saved) -> None:
        super().__init__(context, saved)
        self._tables: dict[TaskId, CardTable] = {}
        self._revocation_count = 0
        self._send_at: float | None = None
        self._sent_at = 0.0
        context.table.subscribe(self._add_task)
        for card in saved.values.get(NAMESPACE, {}).values():
            signer, content = open_statistics(card)
            if table := self._tables.get(TaskId(content.task)):
                table.cards[signer] = StoredCard(card, content)
        for task, values in saved.values.get(PAUSED_NAMESPACE, {}).items():
            if table := self._tables.get(TaskId(bytes.fromhex(task))):
                table.part.paused_values = values

    def on_link_up(self, link: Link, now: Seconds) -> list[Action]:
        self._schedule(now)
        return []

    def on_link_down(self, link: Link, now: Seconds) -> list[Action]:
        for table in self._tables.values():
            table.offered.pop(link.id, None)
            table.informed.discard(link.id)
            table.requests = {
                peer: request for peer, request in table.requests.items() if request[0] != link.id
            }
        self._schedule(now)
        return []

    def on_message(self, link: Link, message: Message, now: Seconds) -> list[Action]:
        match message:
            case StatisticsIndex(task, entries) if table := self._tables.get(TaskId(task)):
                if link.id not in table.offered:
                    # The neighbour may have received the last index before it knew the task.
                    table.informed.discard(link.id)
                table.offered[link.id] = {
                    PeerId(entry.peer): (entry.number, entry.signed) for entry in entries
                }
                self._schedule(now)
                return self._confirm_removal(table, link)
            case StatisticsRequest(task, peer) if table := self._tables.get(TaskId(task)):
                return self._answer(table, PeerId(peer), link, now)
            case StatisticsCard(card) if self._is_awaited(link):
                return self._receive_card(card, link, now)
        return []

    def advance(self, now: Seconds) -> list[Action]:
        revocation_count = len(self.context.membership.revocations)
        actions: list[Action] = []
        for table in self._tables.values():
            if table.was_away and not table.participation.sharing.is_away:
                # A neighbour whose request was denied asks again only after the next index.
                table.informed.clear()
                self._schedule(now)
            table.was_away = table.participation.sharing.is_away
            if table.part.paused_values is not None:
                actions += self._restore_paused_card(table, table.part.paused_values, now)
            actions += self._update_own_card(table, now)
            is_accepted = table.participation.decision == OwnerDecision.ACCEPTED
            if revocation_count != self._revocation_count or not is_accepted:
                actions += self._delete_unwanted_cards(table)
            # A superseded revision has its state again after a restart, but no cards of the others.
            if table.is_changed and table.part.is_taking_part and is_accepted:
                actions += self._update_result(table, now)
        self._revocation_count = revocation_count
        if self._send_at is not None and now >= self._send_at:
            actions += self._send_batch(now)
        return actions

    def next_deadline(self) -> float | None:
        return self._send_at

    # Local state

    def _add_task(self, participation: Participation) -> None:
        if isinstance(participation.statistics, StoredStatistics):
            table = CardTable(participation, participation.statistics)
            self._tables[participation.task_id] = table
            participation.statistics.is_forwarding = partial(self._is_busy, table)

    def _is_busy(self, table: CardTable) -> bool:
        grant = self.context.gate.grant(table.participation)
        may_sign = grant is not None and grant.only is None
        if table.requests or (may_sign and table.part.own is not table.signed_input):
            return True
        offers = [offer for versions in table.offered.values() for offer in versions.items()]
        return any(self._is_wanted(table, *offer) for offer in offers)

    def _update_own_card(self, table: CardTable, now: Seconds) -> list[Action]:
        """Sign a new card if this device's statistics, participation or recipients have changed.

        A change that must wait for a rate limit is picked up by a later call; the node makes one at
        least every few seconds.
        """
        participation = table.participation
        card = table.cards.get(self.context.me)
        state = card.content.state if card is not None else WITHDRAWN
        own = table.part.own
        grant = self.context.gate.grant(participation)
        if own is None or grant is None:
            table.signed_input = None
            return self._sign(table, WITHDRAWN, None, now) if state != WITHDRAWN else []
        if grant.only is not None:
            table.signed_input = None
            return self._sign(table, RESTRICTED, None, now) if state != RESTRICTED else []
        # A new card begins an epoch of the joint score, even if its values are the same.
        is_renewal = table.part.uses_cards and participation.score_jobs.needs_epoch
        if (own is table.signed_input and not is_renewal) or not self._may_share(table, now):
            return []
        values = self.context.gate.encode_stored_statistics(
            participation, own, table.signed_at, now
        )
        if values is None:
            return []
        table.signed_input = own
        if card is not None and card.content.values == values and not is_renewal:
            return []
        return self._sign(table, SHARED, values, now)

    def _restore_paused_card(self, table: CardTable, values: bytes, now: Seconds) -> list[Action]:
        """Sign the `values` that a pause has withdrawn again, once it is over and if the task has
        ended. Delete them if the consent to them is gone.
        """
        participation = table.participation
        sharing = participation.sharing
        grant = self.context.gate.grant(participation)
        is_lapsed = sharing.is_suspended and sharing.denial is not DenialReason.PAUSED
        if grant is None or grant.only is not None or is_lapsed:
            return [Persist(_keep_paused_values(table, None))]
        if not sharing.is_allowed or not sharing.has_ended(now):
            return []
        shared = decode(table.part.manifest, values, table.part.encoding)
        encoded = self.context.gate.encode_stored_statistics(
            participation, shared, table.signed_at, now
        )
        if encoded is None:
            return []
        actions = self._sign(table, SHARED, encoded, now)
        if table.part.own is None:
            # They stand in until the file has been read. Without an input, they would be withdrawn.
            actions.append(Persist(tuple(table.part.set_local_input(shared, now))))
        return merge_persists(actions)

    def _confirm_removal(self, table: CardTable, link: Link) -> list[Action]:
        """Tell the owner of a device that has left if a neighbour's index lists its withdrawal."""
        me = self.context.me
        card = table.cards.get(me)
        if card is None or card.content.state != WITHDRAWN or not table.part.uses_cards:
            return []
        if table.offered[link.id].get(me) != card.content.version:
            return []
        if not table.participation.unlearning.confirm_removal():
            return []
        return [TaskForgotten(table.participation.task.name)]

    def _may_share(self, table: CardTable, now: Seconds) -> bool:
        """Return True if the task's thresholds and the protocol's rate limit allow new statistics
        now.
        """
        participation = table.participation
        if not participation.is_contributing(
            self.context.view.count_present(participation.task_id), now
        ):
            return False
        # All devices together raise the card numbers by at most one per second, which keeps them
        # plausible as epoch numbers.
        return table.signed_at is None or now >= table.signed_at + len(table.cards)

    def _sign(
        self, table: CardTable, state: str, values: bytes | None, now: Seconds
    ) -> list[Action]:
        number = 1 + max((card.content.number for card in table.cards.values()), default=0)
        content = DeviceStatistics(table.participation.task_id, number, int(now), state, values)
        card = sign_card(STATISTICS_CARD, content.encode(), self.context.membership.identity.key)
        if state == SHARED:
            table.signed_at = now
        last = table.cards.get(self.context.me)
        is_paused = table.participation.denial is DenialReason.PAUSED
        kept = last.content.values if last is not None and is_paused else None
        actions = self._store(table, self.context.me, StoredCard(card, content), now)
        return merge_persists([*actions, Persist(_keep_paused_values(table, kept))])

    def _store(
        self, table: CardTable, signer: PeerId, card: StoredCard, now: Seconds
    ) -> list[Action]:
        table.cards[signer] = card
        table.is_changed = True
        table.informed.clear()
        table.participation.note_activity(now)
        self._schedule(now)
        return [Persist((StoreValue(NAMESPACE, _make_key(table, signer), card.encoded),))]

    def _delete_unwanted_cards(self, table: CardTable) -> list[Action]:
        """Delete the cards of revoked devices, and all other devices' cards once this one has left
        the task.
        """
        has_left = table.participation.decision != OwnerDecision.ACCEPTED
        others = [peer for peer in table.cards if peer != self.context.me]
        unwanted = [peer for peer in others if has_left or self.context.membership.is_barred(peer)]
        if not unwanted:
            return []
        for peer in unwanted:
            del table.cards[peer]
        table.is_changed = True
        table.informed.clear()
        return [
            Persist(tuple(StoreValue(NAMESPACE, _make_key(table, peer), None) for peer in unwanted))
        ]

    def _update_result(self, table: CardTable, now: Seconds) -> list[Action]:
        table.is_changed = False
        result = table.part.combine(table.cards)
        self._schedule(now)  # The next event makes the task score its new model.
        if result is None:
            return []
        name = table.participation.task.name
        notice = ResultPublished(name, result.epoch.number, result.facts["peers"], is_settled=True)
        return [Persist((result,)), notice]

    # Sending

    def _schedule(self, now: Seconds) -> None:
        if self._tables:
            earliest = max(now, self._sent_at + SEND_INTERVAL_S)
            self._send_at = earliest if self._send_at is None else min(self._send_at, earliest)

    def _send_batch(self, now: Seconds) -> list[Action]:
        """Send the indices and requests that are due, and schedule the next batch if any remain or
        await a reply.
        """
        self._sent_at = now
        self._send_at = None
        actions: list[Action] = []
        for table in self._tables.values():
            actions += self._request_cards(table, MAX_SENDS - len(actions), now)
            actions += self._send_indices(table, MAX_SENDS - len(actions))
        if len(actions) >= MAX_SENDS:
            self._schedule(now)
        else:
            self._send_at = min((deadline for _, deadline in self._list_requests()), default=None)
        return actions

    def _send_indices(self, table: CardTable, limit: int) -> list[Action]:
        links = [link for link in self.links.values() if link.id not in table.informed][:limit]
        if not links or not table.cards:
            return []
        table.informed.update(link.id for link in links)
        entries = tuple(IndexEntry(peer, *table.get_version(peer)) for peer in sorted(table.cards))
        return [
            self.send(link, StatisticsIndex(table.participation.task_id, entries)) for link in links
        ]

    def _request_cards(self, table: CardTable, limit: int, now: Seconds) -> list[Action]:
        for peer, (link_id, deadline) in list(table.requests.items()):
            if deadline <= now:
                del table.requests[peer]
                # This neighbour is asked again only after its next index.
                table.offered.get(link_id, {}).pop(peer, None)
        if not table.part.is_taking_part:
            return []
        actions: list[Action] = []
        for link_id, versions in table.offered.items():
            for peer, version in versions.items():
                if len(actions) < limit and self._is_wanted(table, peer, version):
                    table.requests[peer] = (link_id, now + REPLY_TIMEOUT_S)
                    request = StatisticsRequest(table.participation.task_id, peer)
                    actions.append(self.send(self.links[link_id], request))
        return actions

    def _is_wanted(self, table: CardTable, peer: PeerId, version: Version) -> bool:
        if version <= table.get_version(peer) or peer in table.requests:
            return False
        has_room = peer in table.cards or len(table.cards) + len(table.requests) < MAX_CARDS
        return has_room and not self.context.membership.is_barred(peer)

    def _answer(self, table: CardTable, peer: PeerId, link: Link, now: Seconds) -> list[Action]:
        """Send a requested card. This device's own statistics pass the egress gate; other devices'
        cards hold none of its data.
        """
        assert link.peer is not None
        card = table.cards.get(peer)
        gate = self.context.gate
        if card is None or (peer != self.context.me and gate.paused_since is not None):
            return []
        own_values = card.content.values if peer == self.context.me else None
        if own_values and not gate.release_stored_statistics(
            table.participation, link.peer, own_values, card.content.number, now
        ):
            return []
        return [self.send(link, StatisticsCard(card.encoded))]

    # Receiving

    def _is_awaited(self, link: Link) -> bool:
        """Return True if a card was requested on this link. Unsolicited cards are dropped before
        their signature is checked.
        """
        return any(link_id == link.id for link_id, _ in self._list_requests())

    def _list_requests(self) -> list[tuple[LinkId, float]]:
        return [request for table in self._tables.values() for request in table.requests.values()]

    def _receive_card(self, card: bytes, link: Link, now: Seconds) -> list[Action]:
        signer, content = open_statistics(card)
        table = self._tables.get(TaskId(content.task))
        if table is None or signer not in table.requests or table.requests[signer][0] != link.id:
            return []
        del table.requests[signer]
        self._schedule(now)
        if content.version <= table.get_version(signer) or not self._is_valid(
            table, signer, content, now
        ):
            table.offered.get(link.id, {}).pop(signer, None)
            return []
        if signer == self.context.me:
            # The card predates a restore from backup, so it is compared with the current
            # statistics.
            table.signed_input = None
        return self._store(table, signer, StoredCard(card, content), now)

    def _is_valid(
        self, table: CardTable, signer: PeerId, content: DeviceStatistics, now: Seconds
    ) -> bool:
        participation = table.participation
        if self.context.membership.is_barred(signer) or not participation.is_plausible_epoch(
            Epoch(content.number, signer), now
        ):
            return False
        if content.values is None:
            return True
        try:
            arrays = decode(table.part.manifest, content.values, table.part.encoding)
        except BadTensor:
            return False
        return participation.check_state(table.part.name, arrays, 1) is None


def _make_key(table: CardTable, signer: PeerId) -> str:
    return table.participation.task_id.hex() + signer.hex()


def _keep_paused_values(table: CardTable, values: bytes | None) -> tuple[StoreValue, ...]:
    """Set or delete the copy of a withdrawn card's values, and return the records to persist."""
    if values == table.part.paused_values:
        return ()
    table.part.paused_values = values
    return (StoreValue(PAUSED_NAMESPACE, table.participation.task_id.hex(), values),)

"""The model of a set of gossiped cards, and the check of what a peer forwards."""

from __future__ import annotations

from collections.abc import Collection, Hashable, Sequence
from contextlib import nullcontext
from copy import deepcopy

from protocol.frames import message_frame
from protocol.membership.revocations import Revocations
from protocol.messages import Message, Records, TaskCard

from ...verdicts import Failed
from ..dissemination import connect_observer, drain, list_cards
from ..exchange_fixtures import POLL_S
from .history import Model


class NewestCards:
    """The card of the highest rank for each key.

    `ranks` gives the key of each acceptable card, its sequence number, and the bytes that break a
    tie. Any other card is ignored.
    """

    def __init__(self) -> None:
        self.ranks: dict[bytes, tuple[Hashable, int, bytes]] = {}
        self.newest: dict[Hashable, bytes] = {}

    def is_new(self, card: bytes) -> bool:
        if card not in self.ranks:
            return False
        held = self.newest.get(self.ranks[card][0])
        return held is None or self.ranks[card][1:] > self.ranks[held][1:]

    def add(self, card: bytes) -> None:
        if self.is_new(card):
            self.newest[self.ranks[card][0]] = card

    def cards(self) -> tuple[bytes, ...]:
        return tuple(self.newest.values())


def spread(
    model: Model,
    held: NewestCards | Revocations,
    messages: Sequence[Message],
    restricted: Collection[bytes] = (),
    needs: Sequence[str] = (),
) -> None:
    """Send cards to the tested peer, add them to those `held`, and check which are forwarded.

    A neighbour without `needs` must receive none of the `restricted` cards. The others have
    the capabilities `needs`.
    """
    sent = list_cards(messages)
    # Each card is judged by the earlier state, because a peer may read a message in any order.
    is_new = held.is_new if isinstance(held, NewestCards) else lambda c: deepcopy(held).add(c)
    ignored = {card for card in sent if not is_new(card)}
    for card in sent:
        held.add(card)
    new = set(sent).intersection(held.cards()) - ignored

    observers = [connect_observer(model.trial, needs=needs) for _ in range(2)]
    plain = connect_observer(model.trial)
    sender = model.trial.handshake(needs=needs)
    for piece in model.split(b"".join(map(message_frame, messages))):
        sender.send(piece)
    drain(sender)
    for observer in observers:
        # A peer that answers every PING meanwhile is not just slow, so no timeout is reported.
        deadline = observer.clock() + observer.timeout_s
        received = set(list_cards(drain(observer)))
        while new - received and observer.clock() < deadline:
            observer.pause(POLL_S)
            received.update(list_cards(drain(observer)))
        with model.recommended() if isinstance(messages[0], Records | TaskCard) else nullcontext():
            if missing := new - received:
                raise Failed(f"the target did not forward {len(missing)} of {len(new)} new cards")
        if ignored & received:
            raise Failed("the target forwarded a card that it must ignore")
    if set(list_cards(drain(plain))).intersection(restricted):
        raise Failed("the target forwarded a card to a peer that lacks the capability for it")

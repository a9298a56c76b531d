"""Tests that cards from newer versions are stored and forwarded without penalizing the sender
(SPEC 2.5, 6.4.5).
"""

from __future__ import annotations

from collections.abc import Mapping
from random import Random
from typing import Any

import msgpack
import pytest

from peer.core import events as ev
from peer.core.events import Seconds, TaskId
from peer.core.node import Node, NodeConfig
from peer.core.persisted_records import KeepSequence, KeepTask, Saved
from peer.status.wording import NEEDS_UPDATE
from protocol.backward_compat import LATER_CARDS
from protocol.frames import FrameReader, message_frame
from protocol.membership.identity import Identity
from protocol.membership.peer_records import PeerRecord, sign_record
from protocol.membership.revocations import REVOCATION, RevocationBody
from protocol.messages import Close, CloseCode, Message, Records, Revocation, TaskCard
from protocol.signed_envelopes import card_id, sign_card
from protocol.wire import Structure
from tests.hostile.peers import Peer, kit, member

from .test_node import Group

LATER: Mapping[str, Any] = {"colour": {"red": 0.5}}
"""A field that this version does not know."""


def sign_newer_card(kind: str, body: Structure, signer: Identity, **changes: Any) -> bytes:
    """Sign a card with extra or changed fields, as a newer version would."""
    key = signer.root_key if kind == REVOCATION else signer.key
    assert key is not None
    return sign_card(kind, msgpack.packb({**msgpack.unpackb(body.encode()), **changes}), key)


def task(author_name: str = "ada", /, **changes: Any) -> bytes:
    author = member(author_name)
    return sign_newer_card("task", kit().task, author, author=author.peer, **changes)


def record(name: str, number: int = 1, **changes: Any) -> bytes:
    body = PeerRecord(
        sequence=number, name=name, addresses=("10.0.0.7:8786",), tasks=(), expires=2**40
    )
    return sign_newer_card("record", body, member(name), **changes)


MADE_OF: Mapping[str, Any] = {
    "name": "ward: ICU",
    "is_gappy": False,
    "source": "ward",
    "texts": ["ICU"],
}
"""A derived column."""

TOO_LARGE: Mapping[str, Any] = {
    "model": "qda",
    "columns": [{"name": f"c{k}", "is_gappy": False} for k in range(1024)],
    "target": {"name": "y", "classes": [str(k) for k in range(256)]},
}


class MixedVersionPeer(Peer):
    """A test peer whose neighbours announce the given capabilities."""

    def meets(self, link: int, name: str, *capabilities: str, **hello: Any) -> None:
        self.connect(link, name)
        self.receive(link, message_frame(kit().hello(capabilities=capabilities, **hello)))

    def brings(self, link: int, *messages: Message) -> None:
        self.receive(link, b"".join(map(message_frame, messages)))
        self.now += 1.0
        self.dispatch(ev.Tick())

    def list_sent_cards(self, link: int) -> list[bytes]:
        said = self.get_sent(link, Records, TaskCard, Revocation)
        return [
            card
            for message in said
            for card in (message.cards if isinstance(message, Records) else (message.card,))
        ]  # type: ignore[attr-defined]


@pytest.fixture
def peer() -> MixedVersionPeer:
    """Create a peer with three neighbours."""
    found = MixedVersionPeer()
    found.meets(1, "ada", LATER_CARDS)
    found.meets(2, "bob", LATER_CARDS)
    found.meets(3, "old", LATER_CARDS)
    return found


@pytest.mark.slow
def test_exchanges_continue_despite_newer_cards() -> None:
    """A version that penalized such cards committed no exchanges here, with 821 disconnects and 406
    bans.
    """
    group = Group(2)
    old, new = group.hosts
    greetings = 0

    def outgoing(data: bytes) -> list[bytes]:
        nonlocal greetings
        if not any(frame.type == Records.TYPE for frame in FrameReader().receive(data)):
            return [data]
        greetings += 1
        task, about = group.simulation.task, {"author": new.peer, "about": f"number {greetings}"}
        cards = [
            sign_newer_card("task", task, new.identity, **about, model="forest"),
            sign_newer_card("task", task, new.identity, **about, **LATER),
        ]
        body = PeerRecord(
            sequence=2**40 + greetings, name="new", addresses=(), tasks=(group.task,), expires=2**40
        )
        mine = sign_newer_card(
            "record", body, new.identity, addresses=["relay://somewhere/else"], **LATER
        )
        return [
            data,
            *(message_frame(TaskCard(card=card)) for card in cards),
            message_frame(Records(cards=(mine,))),
        ]

    new.outgoing = outgoing
    group.run(5.0)
    for _ in range(60):
        group.network.break_links((0, 1), 1.0)
        group.run(10.0)
    happened = [(event["peer"], event["kind"]) for event in group.simulation.trace.events]
    assert greetings > 30
    assert sum(kind == "exchange.committed" for _, kind in happened) >= 2 * 32
    assert not [kind for _, kind in happened if kind == "card.refused"]
    assert old.node is not None
    assert not {"PROTOCOL", "protocol", "banned"} & set(+old.node.reputation.refused)
    assert (
        sum(t["obstacle"] == NEEDS_UPDATE for t in old.node.tasks())
        == sum(t["obstacle"] is None for t in old.node.tasks()) - 1
        > 30
    )


CARDS = {
    "a task with a field that is not known": lambda: task(**LATER),
    "a task with a model that is not known": lambda: task(model="forest"),
    "a task that needs what this version cannot": lambda: task(needs=["private-sums"]),
    "a task with a column made of texts": lambda: task(columns=[MADE_OF], needs=["made-columns"]),
    "a task with another field inside a column": lambda: task(
        columns=[{"name": "a", "is_gappy": False, "scale": "log"}]
    ),
    "a record with a field that is not known": lambda: record("ada", **LATER),
    "a record with an address of another kind": lambda: record(
        "ada", addresses=["relay://x/y", "10.0.0.9:1"]
    ),
    "a revocation with a field that is not known": lambda: sign_newer_card(
        REVOCATION, RevocationBody(member("gone").peer, 1), kit().founder, **LATER
    ),
}


def wrap_card(card: bytes, what: str) -> Message:
    return (
        TaskCard(card=card)
        if "task" in what
        else Records(cards=(card,))
        if "record" in what
        else Revocation(card=card)
    )


@pytest.mark.parametrize("what", CARDS)
def test_newer_card_is_forwarded_verbatim(peer: MixedVersionPeer, what: str) -> None:
    card = CARDS[what]()
    peer.brings(1, wrap_card(card, what))
    assert peer.open == {1, 2, 3}
    assert card in peer.list_sent_cards(2)
    peer.meets(4, "carol", LATER_CARDS)
    assert card in peer.list_sent_cards(4)


@pytest.mark.parametrize(
    ("changes", "why"),
    [
        ({"model": "forest", "name": "x" * 65}, "too long a name"),
        ({"model": "forest", "alpha": 1}, "a penalty that is no float"),
        ({"model": "x" * 33}, "too long a word"),
        ({"colour": None}, "nil"),
        ({"colour": -1}, "a negative integer"),
        (
            {**LATER, "target": {"name": "a", "classes": []}},
            "a target named like a column, and no need that would change what that means",
        ),
        ({**LATER, **TOO_LARGE}, "statistics of more than an exchange carries"),
    ],
)
def test_known_fields_of_newer_card_are_validated(
    peer: MixedVersionPeer, changes: dict[str, Any], why: str
) -> None:
    peer.brings(1, TaskCard(card=task(**changes)))
    assert peer.get_last_sent(1) == [Close(code=int(CloseCode.PROTOCOL))], why
    assert peer.open == {2, 3}


@pytest.mark.parametrize(
    "changes",
    [
        {"columns": [MADE_OF]},
        {"columns": [{**MADE_OF, "texts": ["x" * 65]}], "needs": ["made-columns"]},
        {"columns": [{**MADE_OF, "source": "y"}], "needs": ["made-columns"]},
        {"columns": [MADE_OF, MADE_OF], "needs": ["made-columns"]},
        {**TOO_LARGE, "needs": ["made-columns"]},
    ],
)
def test_card_violating_only_newer_rule_is_dropped_without_penalty(
    peer: MixedVersionPeer, changes: dict[str, Any]
) -> None:
    """A sender without support for derived columns cannot tell that these cards are invalid."""
    card = task(**changes)
    peer.brings(1, TaskCard(card=card))
    assert peer.open == {1, 2, 3}
    assert len(peer.node.tasks()) == 1
    assert card not in peer.list_sent_cards(2)


def test_implausible_sequence_number_is_not_treated_as_clone(peer: MixedVersionPeer) -> None:
    """Adopting the number would overflow the database and crash the daemon."""
    mine = PeerRecord(sequence=2**63, name="me", addresses=("10.0.0.1:1",), tasks=(), expires=2**40)
    peer.brings(1, Records(cards=(sign_record(mine, kit().founder.key),)))
    assert peer.open == {1, 2, 3}
    assert peer.get_events("identity.copied") == []
    assert all(record.number < 2**40 for record in peer.durable if isinstance(record, KeepSequence))


def test_unsupported_task_is_listed_but_cannot_be_accepted(peer: MixedVersionPeer) -> None:
    card = task(model="forest", name="leaves")
    peer.brings(1, TaskCard(card=card))
    number = TaskId(card_id(card))
    known, later_one = peer.node.tasks()
    assert set(later_one) == set(known)
    assert (later_one["name"], later_one["obstacle"], later_one["unknown"]) == (
        "leaves",
        NEEDS_UPDATE,
        ["model forest"],
    )
    ordinary, shown = peer.node.status(Seconds(peer.now))["tasks"]
    # The first key is omitted when empty, and the second needs a known model.
    assert set(shown) == set(ordinary) - {"other_waits", "served"}
    assert (shown["state"], shown["why"]) == ("offered", NEEDS_UPDATE)
    peer.dispatch(ev.AcceptTask(number))
    [refused] = peer.get_events("command.refused")
    assert refused["reason"] == f"the task leaves was {NEEDS_UPDATE}"
    peer.dispatch(ev.LeaveTask(number, True))
    assert KeepTask(number, card, "left") in peer.durable
    assert peer.node.card(number) == card


def test_stored_card_becomes_usable_after_upgrade() -> None:
    """Cards stored by an older version are decoded again, and invalid ones are dropped."""
    good, bad = task(about="good"), task(columns=[{"name": "y", "is_gappy": False}])
    kept = {
        TaskId(card_id(card)): KeepTask(TaskId(card_id(card)), card, "offered")
        for card in (good, bad)
    }
    node = Node(kit().founder, NodeConfig("updated"), Saved(tasks=kept), Random(1))
    [found] = node.tasks()
    assert (found["about"], found["obstacle"], found["decision"]) == ("good", None, "offered")
    accepted = node.handle(ev.AcceptTask(TaskId(card_id(good))), Seconds(1.8e9))
    assert any(isinstance(action, ev.Train) for action in accepted)

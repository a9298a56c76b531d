"""Helpers that check which signed documents the tested peer gossips to others (SPEC 4.5 to 4.7,
6.4).

A signed document, or *card*, is a task definition, a peer record or a membership revocation.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from typing import Any, Final

from protocol.cards.task_notices import Notices
from protocol.membership.identity import Identity
from protocol.membership.revocations import RevocationBody as RevocationBody
from protocol.messages import Close, CloseCode, Message, Ping, Pong, Records, Revocation, TaskCard
from protocol.release_rule.statements import Statements
from protocol.signed_envelopes import Signed, sign_card
from protocol.wire import decode

from ..case import add_case
from ..peer_test_harness import Chunk, Trial, Wire
from ..verdicts import Failed, Hung, Unclean, WrongCode
from . import weak_keys

RECORDS: Final = "records"

QUIET_S: Final = 0.2
"""Time to wait before concluding that a card was not forwarded. It is many times the expected LAN
latency.
"""

RECORD_QUIET_S: Final = 0.6
"""The longer wait for peer records, which a target may batch for 0.2 s (SPEC 4.7.2)."""

CARD_MESSAGES: Final[dict[str, type[Message]]] = {
    "record": Records,
    "revocation": Revocation,
    "task": TaskCard,
}


def wrap_card(kind: str, card: bytes) -> Message:
    """Wrap a signed peer record, revocation or task definition in the protocol message that carries
    that `kind`.
    """
    match kind:
        case "record":
            return Records(cards=(card,))
        case "revocation":
            return Revocation(card=card)
    return TaskCard(card=card)


def extract_cards(message: object) -> tuple[bytes, ...]:
    """Return the signed cards that a message carries, if any."""
    match message:
        case Records(cards) | Notices(cards) | Statements(cards):
            return cards
        case Revocation(card) | TaskCard(card):
            return (card,)
    return ()


def list_cards(messages: Iterable[object]) -> list[bytes]:
    return [card for message in messages for card in extract_cards(message)]


def receive_until(
    wire: Wire, is_complete: Callable[[list[Message | Chunk]], bool], what: str
) -> list[Message | Chunk]:
    """Return all of the tested peer's messages up to the one that completes the list."""
    deadline = wire.clock() + wire.timeout_s
    messages: list[Message | Chunk] = []
    while not is_complete(messages):
        left_s = deadline - wire.clock()
        messages.append(wire.expect_matching(lambda m: not isinstance(m, Close), what, left_s))
    return messages


def drain(wire: Wire) -> list[Message | Chunk]:
    """Return the messages of two ping round trips. The first PONG may overtake other answers."""
    messages: list[Message | Chunk] = []
    for _ in range(2):
        wire.send_messages(Ping())
        messages += receive_until(wire, lambda received: Pong() in received[-1:], "PONG")
    return messages


def connect_observer(t: Trial, **hello: Any) -> Wire:
    """Open a connection on which to observe what the tested peer gossips, discarding the messages
    that it sends to every new peer.
    """
    wire = t.handshake(**hello)
    drain(wire)
    return wire


def expect_forwarded(wire: Wire, card: bytes, what: str = "the forwarded card") -> None:
    """Wait for the tested peer to gossip `card`, a signed task definition, peer record or
    revocation, on this connection.
    """
    wire.expect_matching(lambda message: card in extract_cards(message), what)


def expect_all_forwarded(wire: Wire, cards: Sequence[bytes]) -> None:
    """Wait for the tested peer to send all these cards, in any order."""
    receive_until(wire, lambda found: {*cards} <= {*list_cards(found)}, f"all {len(cards)} cards")


def expect_not_forwarded(wire: Wire, card: bytes, kind: str = "record") -> None:
    """Check that the tested peer stays connected and does not gossip `card`, a signed task
    definition, peer record or revocation.

    The default `kind` is the one with the longest wait, so that a caller that omits it cannot miss
    a forwarded card.
    """
    wire.send_messages(Ping())
    began, is_alive = wire.clock(), False
    quiet_s = RECORD_QUIET_S if kind == "record" else QUIET_S
    while (
        left := began + (quiet_s if is_alive else max(quiet_s, wire.timeout_s)) - wire.clock()
    ) > 0:
        try:
            message = wire.next(left)
        except Hung:
            break
        match message:
            case None:
                raise Unclean("the target disconnected")
            case Close(code):
                raise WrongCode(wire.describe_close(code))
            case Pong():
                is_alive = True
        if card in extract_cards(message):
            raise Failed("the target forwarded a card that it must ignore")
    if not is_alive:
        raise Failed("the target did not answer PING")


def collect_cards(wire: Wire, kind: type[Notices | Statements]) -> set[bytes]:
    """Return the signed task status updates (SPEC 12) or statements about aggregation history
    (SPEC 10) that the tested peer has sent on this connection.
    """
    return set(list_cards(message for message in drain(wire) if isinstance(message, kind)))


def collect_greeting(t: Trial, **hello: Any) -> list[Message | Chunk]:
    """Connect as a new member with these fields in its HELLO, and return the messages that the
    tested peer sends within two ping round trips.
    """
    return drain(t.handshake(t.kit.new_member(), **hello))


def check_card_forwarded(t: Trial, kind: str, card: bytes, n_observers: int = 1) -> None:
    """Send the tested peer a signed document, such as a task definition, and check that it gossips
    the document to other peers.
    """
    observers = [connect_observer(t) for _ in range(n_observers)]
    wire = t.handshake()
    wire.send_messages(wrap_card(kind, card))
    for observer in observers:
        expect_forwarded(observer, card)
    wire.expect_alive()


def check_card_ignored(t: Trial, kind: str, card: bytes) -> None:
    """Send the tested peer a signed document, such as an expired peer record, and check that it
    neither gossips it nor disconnects.
    """
    observer, wire = connect_observer(t), t.handshake()
    wire.deliver(wrap_card(kind, card))
    # A PING that arrives together with the card may be answered before the connection closes.
    wire.expect_alive()
    expect_not_forwarded(observer, card, kind)


def check_card_rejected(t: Trial, kind: str, card: bytes) -> None:
    """Send the tested peer a malformed or forged signed document, and check that it disconnects
    without gossiping the document.
    """
    observer, wire = connect_observer(t), t.handshake()
    wire.expect_rejection(wrap_card(kind, card), CloseCode.PROTOCOL)
    expect_not_forwarded(observer, card, kind)


def revoke_by_root(t: Trial, subject: bytes, at: int = 0) -> bytes:
    """Return a membership revocation for the peer id `subject`, signed with the test network's root
    key.
    """
    assert t.kit.founder.root_key is not None
    return sign_card(
        "revocation", RevocationBody(subject, int(t.kit.now) + at).encode(), t.kit.founder.root_key
    )


def revoke_by_inviter(
    inviter: Identity, member: Identity, at: int = 0, /, **changes: bytes | None
) -> bytes:
    """Return a revocation of a member signed by its inviter."""
    assert inviter.authority_key is not None
    fields = {"subject": member.peer, "certificate": member.leaf, "authority": inviter.authority}
    body = RevocationBody(at=1_800_000_000 + at, **{**fields, **changes})  # type: ignore[arg-type]
    return sign_card("revocation", body.encode(), inviter.authority_key)


def send_revocations(t: Trial, *cards: bytes) -> None:
    """Send signed membership revocations to the tested peer, and check that it keeps the connection
    open.
    """
    t.handshake().deliver(*(Revocation(card=card) for card in cards))


# Malformed cards.

Body = Callable[[Trial, Identity], bytes]
"""Factory for a card body that is valid when signed by the given peer."""


def add_malformed_card_cases(kind: str, clause: str, body: Body) -> None:
    """Register conformance cases that send corrupt or forged signed documents of one `kind`: task,
    peer record or revocation.

    `clause` is the SPEC clause of the message that carries this kind.
    """

    def refuse(number: str, what: str, corrupt: Callable[[Trial], bytes]) -> None:
        add_case(
            number,
            f"a {kind}: {what}",
            lambda t: check_card_rejected(t, kind, corrupt(t)),
            profile=RECORDS,
        )

    def signed(t: Trial) -> bytes:
        me = author(t)
        return sign_card(kind, body(t, me), me.key)

    def author(t: Trial) -> Identity:
        return t.kit.founder if kind == "revocation" else t.kit.new_member()

    refuse(clause, "bytes that are not a card", lambda t: b"\x93\x01\x02\x03")
    refuse(clause, "a body without a signature", lambda t: body(t, t.kit.new_member()))
    refuse(clause, "a card with a byte after it", lambda t: signed(t) + b"\xc0")
    refuse(
        clause,
        "a signed body that is another structure",
        lambda t: sign_card(kind, Ping().encode(), t.kit.new_member().key),
    )

    def sign_changed(change: Callable[[Signed], Signed], t: Trial) -> bytes:
        return change(decode(Signed, signed(t))).encode()

    def sign_corrupted(corrupt: Callable[[bytes], bytes], t: Trial) -> bytes:
        me = author(t)
        return sign_card(kind, corrupt(body(t, me)), me.root_key or me.key)

    def sign_as_other_kind(other: str, t: Trial) -> bytes:
        me = author(t)
        return sign_card(other, body(t, me), me.root_key or me.key)

    def forge(key: bytes, t: Trial) -> bytes:
        return weak_keys.forge_card(kind, body(t, t.kit.new_member()), key)

    for what, change in _changes():
        refuse("6.4.3", what, partial(sign_changed, change))
    for what, corrupt in _encodings():
        refuse("6.4.3", what, partial(sign_corrupted, corrupt))
    for other in CARD_MESSAGES:
        if other != kind:
            refuse("6.4.2", f"one that was signed as a {other}", partial(sign_as_other_kind, other))
    for what, key in weak_keys.KEYS.items():
        refuse("6.1.1", f"forged for a weak key: {what}", partial(forge, key))


def _changes() -> Iterator[tuple[str, Callable[[Signed], Signed]]]:
    yield (
        "a flipped bit in the signature",
        lambda s: Signed(s.body, s.key, bytes([s.signature[0] ^ 1]) + s.signature[1:]),
    )
    yield "a signature of zeros", lambda s: Signed(s.body, s.key, bytes(64))
    yield (
        "a flipped bit in the body",
        lambda s: Signed(s.body[:-1] + bytes([s.body[-1] ^ 1]), s.key, s.signature),
    )
    yield (
        "a key that does not match the signature",
        lambda s: Signed(s.body, s.key[:-1] + bytes([s.key[-1] ^ 1]), s.signature),
    )


def _encodings() -> Iterator[tuple[str, Callable[[bytes], bytes]]]:
    yield "a non-canonical body with a trailing byte", lambda b: b + b"\xc0"
    yield (
        "a non-canonical body with an overlong map header",
        lambda b: b"\xde" + (b[0] & 15).to_bytes(2, "big") + b[1:],
    )

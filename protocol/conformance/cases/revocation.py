"""Cases for revocation authority, immediate disconnection and order-independent revocation sets
(SPEC 4.5, 6.2.7, 6.6).
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from protocol.membership.identity import Identity
from protocol.membership.revocations import MAX_PER_AUTHORITY, REVOCATION, Revocations
from protocol.membership.revocations import RevocationBody as RevocationBody
from protocol.messages import (
    Close,
    CloseCode,
    Hello,
    Ping,
    Pong,
    Records,
    Renew,
    Renewed,
    Revocation,
)
from protocol.signed_envelopes import card_id, sign_card

from ..case import Level, add_case, case
from ..fixtures import Kit
from ..peer_test_harness import Trial, Wire
from ..verdicts import Failed
from .dissemination import (
    RECORDS,
    add_malformed_card_cases,
    check_card_forwarded,
    check_card_ignored,
    check_card_rejected,
    connect_observer,
    drain,
    expect_forwarded,
    list_cards,
    revoke_by_inviter,
    revoke_by_root,
    send_revocations,
    wrap_card,
)
from .exchange_fixtures import make_exchange
from .sample_messages import pack

BULK_TIMEOUT_S = 120.0
"""Time allowed for the target to verify and persist about 1,000 revocations."""

EXPIRY_TIMEOUT_S = 20.0
"""Time allowed for the target to notice an expired certificate."""


def body(t: Trial, me: Identity) -> bytes:
    return RevocationBody(t.kit.new_member().peer, int(t.kit.now)).encode()


add_malformed_card_cases("revocation", "4.5.1", body)


def collect_revocations(t: Trial) -> Revocations:
    """Return all membership revocations that the tested peer holds, and check them against the
    digest in its handshake.

    Advertising a different digest makes it send them.
    """
    wire = t.dial(t.kit.new_member())
    digest = wire.expect(Hello).revocations
    wire.send_messages(t.kit.hello(revocations=bytes(32)))
    found = Revocations(t.kit.founder.root)
    for card in list_cards(message for message in drain(wire) if isinstance(message, Revocation)):
        found.add(card)
    if found.digest() != digest:
        raise Failed("the digest in HELLO does not match the target's revocations")
    return found


def get_revocation_digest(t: Trial) -> bytes:
    return bytes(t.dial(t.kit.new_member()).expect(Hello).revocations)


# Effects of a revocation.


@case("4.5.1", "a new revocation is forwarded to every other connection", profile=RECORDS)
def new_revocation_forwarded(t: Trial) -> None:
    check_card_forwarded(t, "revocation", revoke_by_root(t, t.kit.new_member().peer), n_observers=3)


@case("4.5.1", "an inviter's revocation is forwarded to every other connection", profile=RECORDS)
def inviter_revocation_forwarded(t: Trial) -> None:
    inviter = t.kit.inviter(t.kit.fresh_name())
    card = revoke_by_inviter(inviter, t.kit.issue_member(inviter))
    check_card_forwarded(t, "revocation", card, n_observers=3)


@case("4.5.1", "a revocation is forwarded before a record received with it", profile=RECORDS)
def revocation_priority(t: Trial) -> None:
    observer, wire, me = connect_observer(t), t.handshake(), t.kit.new_member()
    card = revoke_by_root(t, t.kit.new_member().peer)
    wire.send_messages(Revocation(card=card), Records(cards=(t.kit.record(me),)))
    message = observer.expect_any(Revocation | Records, "the forwarded revocation")
    if not isinstance(message, Revocation) or message.card != card:
        raise Failed("another message was forwarded before the revocation")


@case("4.5.1", "a duplicate revocation is not forwarded", profile=RECORDS)
def duplicate_revocation(t: Trial) -> None:
    card = revoke_by_root(t, t.kit.new_member().peer)
    check_card_forwarded(t, "revocation", card)
    check_card_ignored(t, "revocation", card)


@case("6.2.7", "a revoked peer is disconnected immediately with REVOKED", profile=RECORDS)
def immediate_disconnect(t: Trial) -> None:
    me = t.kit.new_member()
    wire = connect_as(t, me)
    send_revocations(t, revoke_by_root(t, me.peer))
    wire.expect_close(CloseCode.REVOKED)


@case("6.2.7", "a peer that sends its own revocation", profile=RECORDS)
def self_delivered_revocation(t: Trial) -> None:
    me = t.kit.new_member()
    t.handshake(me).expect_rejection(Revocation(card=revoke_by_root(t, me.peer)), CloseCode.REVOKED)


@case(
    "6.6.9",
    "a revoked peer receives its revocation before CLOSE",
    profile=RECORDS,
    level=Level.SHOULD,
)
def revoked_peer_notified(t: Trial) -> None:
    me = t.kit.new_member()
    wire, card = connect_as(t, me), revoke_by_root(t, me.peer)
    send_revocations(t, card)
    expect_forwarded(wire, card)
    wire.expect_close(CloseCode.REVOKED)


@case("6.6.9", "a revoked peer dials", profile=RECORDS)
def revoked_peer_dials(t: Trial) -> None:
    me = t.kit.new_member()
    send_revocations(t, revoke_by_root(t, me.peer))
    expect_revoked(t, me)


@case("6.6.9", "a peer revoked before COMMIT is disconnected", profile=RECORDS)
def revocation_during_exchange(t: Trial) -> None:
    exchange = make_exchange(t)
    exchange.swap()
    send_revocations(t, revoke_by_root(t, exchange.me.peer))
    exchange.wire.expect_close(CloseCode.REVOKED)


@case(
    "6.2.7",
    "a peer whose leaf expires is disconnected with NOT_MEMBER",
    profile=RECORDS,
    is_slow=True,
)
def leaf_expiry(t: Trial) -> None:
    left = 3
    me = t.kit.issue_member(t.kit.founder, at=int(t.wall()) - 90 * 86_400 + left)
    wire = connect_as(t, me)
    wire.expect_close(CloseCode.NOT_MEMBER, timeout_s=left + EXPIRY_TIMEOUT_S)


def connect_as(t: Trial, me: Identity) -> Wire:
    wire = t.handshake(me)
    wire.expect_alive()
    return wire


def expect_revoked(t: Trial, me: Identity) -> None:
    """Connect as the revoked member `me`, and check that the tested peer closes the connection with
    the code REVOKED.
    """
    t.dial(me).expect_close(CloseCode.REVOKED)


def expect_admitted(t: Trial, me: Identity) -> None:
    t.handshake(me).expect_alive()


# Authority to revoke.


@case("6.6.2", "revoking an inviter also revokes the members it invited", profile=RECORDS)
def transitive_revocation(t: Trial) -> None:
    inviter = t.kit.inviter(t.kit.fresh_name())
    member = t.kit.issue_member(inviter)
    wires = [connect_as(t, each) for each in (member, inviter, t.kit.issue_member(inviter))]
    send_revocations(t, revoke_by_root(t, inviter.peer))
    for wire in wires:
        wire.expect_close(CloseCode.REVOKED)
    expect_revoked(t, member)


@case("6.6.3", "an inviter revokes a member that it invited", profile=RECORDS)
def by_its_inviter(t: Trial) -> None:
    inviter = t.kit.inviter(t.kit.fresh_name())
    member = t.kit.issue_member(inviter)
    wire = connect_as(t, member)
    send_revocations(t, revoke_by_inviter(inviter, member))
    wire.expect_close(CloseCode.REVOKED)


@case(
    "6.6.3",
    "an inviter's revocation does not affect another inviter's leaf for the same key",
    profile=RECORDS,
)
def revocation_scope(t: Trial) -> None:
    inviter, name = t.kit.inviter(t.kit.fresh_name()), t.kit.fresh_name()
    both = t.kit.issue_member(inviter, name), t.kit.peer(name)
    send_revocations(t, revoke_by_inviter(inviter, both[0]))
    expect_admitted(t, both[1])
    expect_revoked(t, both[0])


Corruption = Callable[[Trial, Identity, Identity], bytes]


def _add_unauthorized_case(clause: str, what: str, card: Corruption) -> None:
    """Register a conformance case that checks that an unauthorized revocation is rejected and its
    subject remains a member.
    """

    def run(t: Trial) -> None:
        inviter = t.kit.inviter(t.kit.fresh_name())
        member = t.kit.issue_member(inviter)
        check_card_rejected(t, "revocation", card(t, inviter, member))
        expect_admitted(t, member)

    add_case(clause, what, run, profile=RECORDS)


def _override_fields(**changes: Callable[[Trial, Identity, Identity], bytes | None]) -> Corruption:
    def corrupt(t: Trial, inviter: Identity, member: Identity) -> bytes:
        return revoke_by_inviter(
            inviter,
            member,
            0,
            **{name: change(t, inviter, member) for name, change in changes.items()},
        )

    return corrupt


def _signed_by(who: Callable[[Trial, Identity, Identity], Identity]) -> Corruption:
    """Return a function that builds an invalid membership revocation, signed with a peer's ordinary
    key instead of a CA key.

    The callback `who` chooses the signing peer.
    """

    def corrupt(t: Trial, inviter: Identity, member: Identity) -> bytes:
        revocation = RevocationBody(member.peer, int(t.kit.now), member.leaf, inviter.authority)
        return sign_card(REVOCATION, revocation.encode(), who(t, inviter, member).key)

    return corrupt


def _by_root_with_chain(t: Trial, inviter: Identity, member: Identity) -> bytes:
    assert t.kit.founder.root_key is not None
    revocation = RevocationBody(member.peer, int(t.kit.now), member.leaf, inviter.authority)
    return sign_card(REVOCATION, revocation.encode(), t.kit.founder.root_key)


def _by_another(t: Trial, inviter: Identity, member: Identity) -> bytes:
    """Return an invalid revocation of `member`, signed by a certificate authority other than the
    one that issued its certificate.
    """
    other = t.kit.inviter(t.kit.fresh_name())
    assert other.authority_key is not None
    revocation = RevocationBody(member.peer, int(t.kit.now), member.leaf, inviter.authority)
    return sign_card(REVOCATION, revocation.encode(), other.authority_key)


def _other_network(t: Trial, inviter: Identity, member: Identity) -> bytes:
    root = Kit(t.kit.now, b"another").founder.root_key
    assert root is not None
    return sign_card(REVOCATION, RevocationBody(member.peer, int(t.kit.now)).encode(), root)


def _without_chain(t: Trial, inviter: Identity, member: Identity) -> bytes:
    return revoke_by_inviter(inviter, member, certificate=None, authority=None)


def _authority_only(t: Trial, inviter: Identity, member: Identity) -> bytes:
    assert inviter.authority_key is not None
    fields = {"subject": member.peer, "at": int(t.kit.now), "authority": inviter.authority}
    return sign_card(REVOCATION, pack(fields), inviter.authority_key)


_add_unauthorized_case(
    "6.6.2", "a root revocation that includes a certificate chain", _by_root_with_chain
)
_add_unauthorized_case("4.5.1", "the root of another network signs", _other_network)
_add_unauthorized_case(
    "6.6.3", "an inviter's revocation without a certificate chain", _without_chain
)
_add_unauthorized_case("6.6.3", "an inviter's revocation without the leaf", _authority_only)
_add_unauthorized_case("6.6.3", "a revocation signed by a different inviter", _by_another)
_add_unauthorized_case(
    "6.6.3", "the member itself signs", _signed_by(lambda t, inviter, guest: guest)
)
_add_unauthorized_case(
    "6.6.3",
    "the inviter signs with its member's key",
    _signed_by(lambda t, inviter, guest: inviter),
)
_add_unauthorized_case(
    "6.6.3",
    "the subject does not match the leaf",
    _override_fields(subject=lambda t, i, g: t.kit.new_member().peer),
)
_add_unauthorized_case(
    "6.6.3",
    "the leaf shown was signed by another authority",
    _override_fields(certificate=lambda t, i, g: t.kit.new_member().leaf),
)
_add_unauthorized_case(
    "6.6.3",
    "the authority shown is another inviter's",
    _override_fields(authority=lambda t, i, g: t.kit.inviter("other").authority),
)
_add_unauthorized_case(
    "6.6.3",
    "the authority shown is of another network",
    _override_fields(authority=lambda t, i, g: Kit(t.kit.now, b"another").target.authority),
)
_add_unauthorized_case(
    "6.6.3",
    "the included leaf is not a certificate",
    _override_fields(certificate=lambda t, i, g: b"leaf"),
)


# The revocation set.


@case("6.6.8", "the digest in HELLO matches the target's revocations", profile=RECORDS)
def digest_in_hello(t: Trial) -> None:
    send_revocations(t, revoke_by_root(t, t.kit.new_member().peer))
    if not collect_revocations(t).cards():
        raise Failed("the target sent none of the revocations that it received")


def _check_set_after(t: Trial, cards: Sequence[bytes], wanted: Revocations, what: str) -> None:
    send_revocations(t, *cards)
    if get_revocation_digest(t) != wanted.digest():
        raise Failed(f"after {what} the target holds another set")


def _expected_set(t: Trial, *cards: bytes) -> Revocations:
    """Return the revocations that the tested peer must hold after it receives the signed
    revocations `cards` in any order.
    """
    wanted = collect_revocations(t)
    for card in cards:
        wanted.add(card)
    return wanted


@case("6.6.4", "the revocation set is independent of arrival order", profile=RECORDS)
def any_order(t: Trial) -> None:
    cards = [revoke_by_root(t, t.kit.new_member().peer) for _ in range(5)]
    wanted = _expected_set(t, *cards)
    _check_set_after(t, cards[::-1], wanted, "five cards, backwards")
    _check_set_after(t, cards, wanted, "the same, forwards")


@case("6.6.4", "a revocation persists across connections", profile=RECORDS)
def revocation_persists(t: Trial) -> None:
    me = t.kit.new_member()
    send_revocations(t, revoke_by_root(t, me.peer))
    for _ in range(3):
        expect_revoked(t, me)


def _add_duplicate_case(order: str, is_reversed: bool, is_root: bool) -> None:
    def run(t: Trial) -> None:
        inviter = t.kit.inviter(t.kit.fresh_name())
        member = t.kit.issue_member(inviter)
        cards = [
            revoke_by_root(t, member.peer, k) if is_root else revoke_by_inviter(inviter, member, k)
            for k in range(4)
        ]
        cards.sort(key=card_id, reverse=is_reversed)
        _check_set_after(t, cards, _expected_set(t, *cards), "several cards about one peer")

    who = "the root" if is_root else "one authority"
    add_case(
        "6.6.5", f"four cards of {who} about one peer, the lowest id {order}", run, profile=RECORDS
    )


for _is_root in (True, False):
    _add_duplicate_case("first", False, _is_root)
    _add_duplicate_case("last", True, _is_root)


def _add_superseded_case(what: str, is_root_first: bool) -> None:
    def run(t: Trial) -> None:
        inviter = t.kit.inviter(t.kit.fresh_name())
        guests = [revoke_by_inviter(inviter, t.kit.issue_member(inviter)) for _ in range(3)]
        root = revoke_by_root(t, inviter.peer)
        wanted = _expected_set(t, root)
        _check_set_after(
            t,
            [root, *guests] if is_root_first else [*guests, root],
            wanted,
            "an inviter's cards and its own revocation",
        )

    add_case(
        "6.6.6", f"the root revokes an inviter, {what} that inviter's cards", run, profile=RECORDS
    )


_add_superseded_case("after", is_root_first=False)
_add_superseded_case("before", is_root_first=True)


@case("6.6.7", "1,030 cards of one authority: those with the lowest ids are kept", profile=RECORDS)
def per_authority_limit(t: Trial) -> None:
    inviter = t.kit.inviter(t.kit.fresh_name())
    cards = [
        revoke_by_inviter(inviter, t.kit.issue_member(inviter))
        for _ in range(MAX_PER_AUTHORITY + 6)
    ]
    wanted = _expected_set(t, *cards)
    wire = t.handshake()
    for card in cards:
        wire.send_messages(wrap_card("revocation", card))
    wire.send_messages(Ping())
    wire.expect(Pong, BULK_TIMEOUT_S)
    try:
        if get_revocation_digest(t) != wanted.digest():
            raise Failed("the target holds other cards than those with the lowest ids")
    finally:
        # Revoking the inviter supersedes its cards, so the target can discard them.
        send_revocations(t, revoke_by_root(t, inviter.peer))


@case("6.6.7", "revoking an inviter discards the revocations it issued", profile=RECORDS)
def superseded_cards_dropped(t: Trial) -> None:
    inviter = t.kit.inviter(t.kit.fresh_name())
    cards = [revoke_by_inviter(inviter, t.kit.issue_member(inviter)) for _ in range(20)]
    wanted = _expected_set(t, revoke_by_root(t, inviter.peer))
    _check_set_after(
        t,
        [*cards, revoke_by_root(t, inviter.peer)],
        wanted,
        "twenty cards and the one that covers them",
    )


# Renewal.


@case("6.7.2", "RENEW sent together with the sender's revocation", profile=RECORDS)
def no_renewal(t: Trial) -> None:
    me = t.kit.new_member()
    wire = connect_as(t, me)
    wire.send_messages(Revocation(card=revoke_by_root(t, me.peer)), Renew())
    while True:
        message = wire.next()
        if isinstance(message, Renewed):
            raise Failed("the target has renewed a certificate that is revoked")
        if message is None or isinstance(message, Close):
            return

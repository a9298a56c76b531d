"""Cases for validating, replacing and forwarding peer records (SPEC 4.7, 6.5)."""

from __future__ import annotations

from typing import TypedDict

from protocol.membership.identity import Identity
from protocol.membership.peer_records import PeerRecord, open_record, sign_record
from protocol.messages import MAX_CARDS, CloseCode, Records
from protocol.signed_envelopes import card_id, sign_card

from ..case import Level, add_case, case
from ..peer_test_harness import Trial, Wire
from ..verdicts import Failed
from .dissemination import (
    RECORDS,
    add_malformed_card_cases,
    check_card_forwarded,
    check_card_ignored,
    check_card_rejected,
    connect_observer,
    expect_all_forwarded,
    expect_forwarded,
    expect_not_forwarded,
    revoke_by_root,
    send_revocations,
)
from .sample_messages import pack, to_fields


def body(t: Trial, me: Identity) -> bytes:
    return t.kit.make_record().encode()


add_malformed_card_cases("record", "4.7.1", body)


@case(
    "4.7.1",
    "a new record is forwarded to every other connection",
    profile=RECORDS,
    level=Level.SHOULD,
)
def new_record_forwarded(t: Trial) -> None:
    check_card_forwarded(t, "record", t.kit.record(t.kit.new_member()), n_observers=3)


@case(
    "4.7.2",
    "more records than fit into one message are all forwarded",
    profile=RECORDS,
    level=Level.SHOULD,
    is_early=True,
)
def many_records(t: Trial) -> None:
    cards = tuple(t.kit.record(t.kit.new_member()) for _ in range(MAX_CARDS + 3))
    observer = connect_observer(t)
    # The second message begins with a known record, which must not hide the new ones.
    t.handshake().send_messages(
        Records(cards=cards[:MAX_CARDS]), Records(cards=cards[MAX_CARDS - 1 :])
    )
    expect_all_forwarded(observer, cards)


@case("3.3.9", "the greeting holds other members' records", profile=RECORDS, level=Level.SHOULD)
def greeting_holds_records(t: Trial) -> None:
    observer = connect_observer(t)
    members = [t.kit.new_member() for _ in range(3)]
    for member in members:
        card = t.kit.record(member)
        t.handshake(member).send_messages(Records(cards=(card,)))
        expect_forwarded(observer, card)
    # A sample may hold the records of earlier cases instead of these.
    wire = t.handshake()
    cards: set[bytes] = set()
    while len(cards) <= len(members):
        cards.update(wire.expect_any(Records, "the records of three other members").cards)


@case("4.7.1", "a malformed second record in a message closes the connection", profile=RECORDS)
def malformed_second_record(t: Trial) -> None:
    t.handshake().expect_rejection(
        Records(cards=(t.kit.record(t.kit.new_member()), b"\xc0")), CloseCode.PROTOCOL
    )


@case("4.7.1", "a duplicate record is not forwarded", profile=RECORDS)
def duplicate_record(t: Trial) -> None:
    card = t.kit.record(t.kit.new_member())
    check_card_forwarded(t, "record", card)
    check_card_ignored(t, "record", card)


# Ordering of records.


def _check_replacement(t: Trial, first: PeerRecord, second: PeerRecord, *, is_newer: bool) -> None:
    me, observer, wire = t.kit.new_member(), connect_observer(t), t.handshake()
    wire.send_messages(Records(cards=(sign_record(first, me.key),)))
    expect_forwarded(observer, sign_record(first, me.key))
    card = sign_record(second, me.key)
    wire.deliver(Records(cards=(card,)))
    (expect_forwarded if is_newer else expect_not_forwarded)(observer, card)


class _Version(TypedDict, total=False):
    """The fields in which two records of the same peer differ."""

    sequence: int
    name: str


def _add_ordering_case(what: str, first: _Version, second: _Version, *, is_newer: bool) -> None:
    level = Level.SHOULD if is_newer else Level.MUST

    def run(t: Trial) -> None:
        _check_replacement(
            t, t.kit.make_record(**first), t.kit.make_record(**second), is_newer=is_newer
        )

    add_case("6.5.2" if is_newer else "4.7.1", what, run, profile=RECORDS, level=level)


_add_ordering_case(
    "a record with a higher sequence replaces the old one",
    {"sequence": 7},
    {"sequence": 8},
    is_newer=True,
)
_add_ordering_case(
    "a record with the maximum sequence replaces the old one",
    {"sequence": 7},
    {"sequence": 2**64 - 1},
    is_newer=True,
)
_add_ordering_case(
    "a record of a lower sequence is ignored",
    {"sequence": 8},
    {"sequence": 7, "name": "older"},
    is_newer=False,
)
_add_ordering_case(
    "for equal sequences, the greater body wins", {"name": "a"}, {"name": "b"}, is_newer=True
)
_add_ordering_case(
    "for equal sequences, the smaller body is ignored", {"name": "b"}, {"name": "a"}, is_newer=False
)


# Subject, expiry and content.


@case("6.5.7", "a record that has expired", profile=RECORDS)
def expired(t: Trial) -> None:
    card = t.kit.record(t.kit.new_member(), expires=int(t.wall()) - 60)
    check_card_ignored(t, "record", card)


@case(
    "6.5.7", "a record of the target itself, with a higher sequence than its own", profile=RECORDS
)
def record_about_target(t: Trial) -> None:
    check_card_ignored(t, "record", t.kit.record(t.kit.target, sequence=2**63))


@case("6.5.7", "a record of a revoked peer", profile=RECORDS)
def revoked_peer_record(t: Trial) -> None:
    me = t.kit.new_member()
    send_revocations(t, revoke_by_root(t, me.peer))
    check_card_ignored(t, "record", t.kit.record(me))


@case("6.6.9", "a revoked peer's record is dropped", profile=RECORDS)
def record_dropped_on_revocation(t: Trial) -> None:
    me = t.kit.new_member()
    card = t.kit.record(me)
    check_card_forwarded(t, "record", card)
    send_revocations(t, revoke_by_root(t, me.peer))
    expect_not_forwarded(t.handshake(), card)


@case("6.5.1", "the target's own record is signed with its own key", profile=RECORDS)
def own_record(t: Trial) -> None:
    receive_target_record(t.handshake(), t)


@case("3.3.9", "RECORDS with its own record first", profile=RECORDS, level=Level.SHOULD)
def own_record_first(t: Trial) -> None:
    first = t.handshake().expect(Records).cards[0]
    if open_record(first)[0] != t.kit.target.peer:
        raise Failed("the first record is that of another peer than the target")


@case(
    "6.5.3",
    "the sequence of the target's record is no less than the time",
    profile=RECORDS,
    level=Level.SHOULD,
)
def sequence_by_the_clock(t: Trial) -> None:
    if receive_target_record(t.handshake(), t).sequence < int(t.kit.now):
        raise Failed("the sequence is less than the time at which the target was prepared")


@case(
    "6.5.5",
    "the target's record names the task that it takes part in",
    profile=RECORDS,
    level=Level.SHOULD,
)
def names_the_task(t: Trial) -> None:
    if t.kit.task_id not in receive_target_record(t.handshake(), t).tasks:
        raise Failed("the target's record does not name the task")


@case("6.5.6", "the target's record is valid for 7 days", profile=RECORDS, level=Level.SHOULD)
def record_lifetime(t: Trial) -> None:
    left = receive_target_record(t.handshake(), t).expires - t.wall()
    if not 7 * 86_400 - 6 * 3600 - 60 <= left <= 7 * 86_400 + 60:
        raise Failed(f"the target's record expires in {left:.0f} s")


def receive_target_record(wire: Wire, t: Trial) -> PeerRecord:
    """Wait for the record that the tested peer sends about itself on a new connection."""
    while True:
        for card in wire.expect_any(Records, "RECORDS").cards:
            peer, message = open_record(card)
            if peer == t.kit.target.peer:
                return message


# Addresses.

GOOD = ("127.0.0.1:9", "[::1]:9", "localhost:9", "127.0.0.1:65535")
"""Valid addresses that refuse connections immediately, since the target may dial them."""

BAD = {
    "a multicast address": "224.0.0.1:8786",
    "an IPv6 multicast address": "[ff02::1]:8786",
    "the broadcast address": "255.255.255.255:8786",
    "the unspecified address": "0.0.0.0:8786",
    "the unspecified IPv6 address": "[::]:8786",
    "a name whose last label is a number": "attic.7:8786",
    "three numbers": "10.0.1:8786",
    "an address in octal": "127.0.0.01:8786",
    "a name in capitals": "Attic.local:8786",
    "a name with a final dot": "attic.local.:8786",
    "a name with an invalid character": "attic!local:8786",
    "an IPv6 address that is not in canonical form": "[fd00:0:0:0:0:0:0:7]:8786",
    "an IPv6 address in capitals": "[FD00::7]:8786",
    "an IPv6 address with a zone": "[fe80::7%eth0]:8786",
    "an IPv6 address without brackets": "fd00::7:8786",
    "an IPv4 address in brackets": "[127.0.0.1]:8786",
    "port 0": "127.0.0.1:0",
    "port 65536": "127.0.0.1:65536",
    "a port with a leading zero": "127.0.0.1:08786",
    "no port": "127.0.0.1",
    "an empty host": ":8786",
}


def _add_bad_address_case(what: str, address: str) -> None:
    def run(t: Trial) -> None:
        # The fields are packed directly, because `PeerRecord` refuses invalid addresses.
        body = pack({**to_fields(t.kit.make_record()), "addresses": [address]})
        check_card_rejected(t, "record", sign_card("record", body, t.kit.new_member().key))

    add_case("6.5.4", f"a record with {what}", run, profile=RECORDS)


for _what, _address in BAD.items():
    _add_bad_address_case(_what, _address)


@case("6.5.4", "a record with every supported address form", profile=RECORDS)
def good_addresses(t: Trial) -> None:
    t.handshake().deliver(Records(cards=(t.kit.record(t.kit.new_member(), addresses=GOOD),)))


@case("6.4.4", "a re-signed record with the same body is not forwarded", profile=RECORDS)
def same_body(t: Trial) -> None:
    me = t.kit.new_member()
    card = t.kit.record(me)
    check_card_forwarded(t, "record", card)
    again = t.kit.record(me)
    assert card_id(again) == card_id(card)
    check_card_ignored(t, "record", again)

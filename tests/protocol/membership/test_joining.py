"""Tests for invite links and the sans-I/O join handshake."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from protocol.connection import Closed, Connection, MessageReceived
from protocol.frames import message_frame
from protocol.membership.identity import (
    Identity,
    MemberCertificate,
    found_network,
    issue_authority,
    issue_leaf,
    key_from_seed,
    peer_id,
    raw_public_key,
)
from protocol.membership.joining import (
    BadLink,
    Invite,
    Joiner,
    JoinRefused,
    admit,
    invite_link,
    read_link,
)
from protocol.membership.peer_records import BadAddress
from protocol.messages import CloseCode, Hello, Join, Joined

NOW = 1_767_225_600
FOUNDER = found_network(b"r" * 32, b"a" * 32, b"p" * 32, NOW)
OTHER = found_network(b"R" * 32, b"A" * 32, b"P" * 32, NOW)
INVITE = Invite(("192.168.1.7:8786", "[fd00::7]:8786"), FOUNDER.peer, b"t" * 16, NOW + 600)
HELLO = Hello((1,), "chinwag/1", (), bytes(32), bytes(32))
LINK = invite_link(INVITE)


# Invite links


def test_invite_link_round_trips() -> None:
    assert LINK.startswith("chinwag:")
    assert LINK.lower() == LINK
    assert read_link(LINK) == INVITE


@pytest.mark.parametrize(
    "change",
    [
        str.upper,
        lambda link: f"  {link}\n",
        lambda link: f"<{link}>.",
        lambda link: f'"{link}"',
        lambda link: link[:40] + "\n   " + link[40:],
        lambda link: link.replace("o", "0").replace("l", "1").replace("b", "8"),
    ],
)
def test_link_tolerates_case_whitespace_and_lookalikes(change: Callable[[str], str]) -> None:
    assert read_link(change(LINK)) == INVITE


@pytest.mark.parametrize(
    ("text", "says"),
    [
        ("", "begins with"),
        ("https://example.org/", "begins with"),
        ("7-maple-otter-violin", "begins with"),
        ("chinwag:", "incomplete"),
        (LINK[:-1], "once more"),
        (LINK[:-8], "once more"),
        (LINK[:30] + LINK[31:], "once more"),
        (LINK[:30] + LINK[31] + LINK[30] + LINK[32:], "once more"),
        (LINK + "a", "once more"),
        (LINK[:-1] + "!", "once more"),
        ("chinwag:" + "a" * 5000, "too long"),
        ("chinwag:é", "once more"),
    ],
)
def test_malformed_link_is_rejected_with_advice(text: str, says: str) -> None:
    with pytest.raises(BadLink, match=says):
        read_link(text)


@settings(max_examples=80, deadline=None)
@example(at=len(LINK) - 1, put=chr(ord(LINK[-1]) + 1))
@given(at=st.integers(8, len(LINK) - 1), put=st.sampled_from("acdefghijkmnpqrstuvwxyz234567"))
def test_checksum_detects_single_character_typos(at: int, put: str) -> None:
    if LINK[at] != put:
        with pytest.raises(BadLink):
            read_link(LINK[:at] + put + LINK[at + 1 :])


def test_longest_link_round_trips() -> None:
    longest = Invite(
        tuple(f"{'a' * 60}.{str(i) * 12}a:12345" for i in range(8)), FOUNDER.peer, b"t" * 16, 2**40
    )
    assert read_link(invite_link(longest)) == longest


def test_invite_rejects_undialable_address() -> None:
    with pytest.raises(BadAddress):
        replace(INVITE, addresses=("0.0.0.0:1",))


# Admission


def request(seed: bytes = b"k" * 32, to: bytes = FOUNDER.peer, token: bytes = INVITE.token) -> Join:
    key = key_from_seed(seed)
    proof = key.sign(b"chinwag/1 join\0" + token + to)
    return Join(
        token, "cellar", raw_public_key(key), proof, raw_public_key(key_from_seed(b"q" * 32))
    )


def test_valid_proof_grants_membership() -> None:
    joined = admit(FOUNDER, request(), False, NOW)
    member = Identity(key_from_seed(b"k" * 32), joined.root, joined.inviter, joined.leaf)
    member.verify(NOW)
    assert member.network == FOUNDER.network
    assert member.certificate.invited_by == FOUNDER.peer
    assert joined.authority is None


def test_right_to_invite_requires_founder_permission() -> None:
    joined = admit(FOUNDER, request(), True, NOW)
    member = Identity(
        key_from_seed(b"k" * 32),
        joined.root,
        joined.inviter,
        joined.leaf,
        key_from_seed(b"q" * 32),
        joined.authority,
    )
    assert member.may_invite
    assert not member.may_make_inviters
    third = admit(member, request(b"3" * 32, to=member.peer), False, NOW)
    Identity(key_from_seed(b"3" * 32), third.root, third.inviter, third.leaf).verify(NOW)
    with pytest.raises(JoinRefused, match="founder"):
        admit(member, request(b"3" * 32, to=member.peer), True, NOW)


@pytest.mark.parametrize(
    "join",
    [
        request(to=OTHER.peer),
        replace(request(), token=b"u" * 16),
        replace(request(), key=raw_public_key(key_from_seed(b"z" * 32))),
        replace(request(), key=b"\1" + bytes(31), proof=b"\1" + bytes(63)),
        replace(request(), inviter_key=bytes(32)),
    ],
)
def test_invalid_proof_is_refused(join: Join) -> None:
    with pytest.raises(JoinRefused):
        admit(FOUNDER, join, True, NOW)


def test_noninviter_cannot_admit() -> None:
    joined = admit(FOUNDER, request(), False, NOW)
    member = Identity(key_from_seed(b"k" * 32), joined.root, joined.inviter, joined.leaf)
    with pytest.raises(JoinRefused):
        admit(member, request(b"3" * 32, to=member.peer), False, NOW)


# Joiner


def joiner(invite: Invite = INVITE, listener: bytes = FOUNDER.leaf, now: int = NOW) -> Joiner:
    return Joiner(invite, listener, "cellar", b"k" * 32, b"q" * 32, now)


def run_handshake(side: Joiner, answer: Callable[[Join], Joined | CloseCode]) -> list[object]:
    """Run the join handshake against a listener that replies with `answer(join)`, and return what
    the listener received.
    """
    listener = Connection(True, HELLO, is_member=False)
    to_joiner, received = listener.start(NOW), []
    while to_joiner:
        events, to_joiner = listener.receive(side.receive(to_joiner, NOW), NOW)
        for event in events:
            received.append(event.message if isinstance(event, MessageReceived) else event)
            if isinstance(event, MessageReceived) and isinstance(event.message, Join):
                reply = answer(event.message)
                to_joiner += (
                    listener.close(reply) if isinstance(reply, CloseCode) else listener.send(reply)
                )
    return received


def test_joiner_obtains_identity_and_closes() -> None:
    side = joiner()
    received = run_handshake(side, lambda join: admit(FOUNDER, join, True, NOW))
    assert side.error is None
    assert side.identity is not None
    assert side.identity.network == FOUNDER.network
    assert side.identity.peer == peer_id(key_from_seed(b"k" * 32))
    assert side.identity.may_invite
    assert isinstance(received[0], Join)
    assert isinstance(received[1], Closed)
    assert received[1].code == CloseCode.NORMAL


def test_joiner_sends_nothing_before_hello() -> None:
    assert joiner().receive(b"", NOW) == b""


@pytest.mark.parametrize(
    ("side", "says"),
    [
        (joiner(listener=OTHER.leaf), "another device"),
        (joiner(listener=b"junk"), "not Chinwag"),
        (joiner(now=NOW + 601), "expired"),
        (joiner(now=NOW - 7 * 86_400), "clock is behind"),
    ],
)
def test_joiner_withholds_token_when_checks_fail(side: Joiner, says: str) -> None:
    assert side.error is not None
    assert says in side.error
    assert side.receive(Connection(True, HELLO, is_member=False).start(NOW), NOW) == b""


@pytest.mark.parametrize(
    ("code", "says"),
    [
        (CloseCode.INVITE_REFUSED, "used already"),
        (CloseCode.LIMIT, "no room"),
        (CloseCode.SHUTDOWN, "stopping"),
        (CloseCode.INTERNAL, "internal"),
    ],
)
def test_refusal_code_is_explained(code: CloseCode, says: str) -> None:
    side = joiner()
    run_handshake(side, lambda join: code)
    assert side.identity is None
    assert side.code == code
    assert side.error is not None
    assert says in side.error


def reply_with_wrong_leaf(join: Join) -> Joined:
    return replace(
        admit(FOUNDER, join, False, NOW), leaf=admit(FOUNDER, request(b"z" * 32), False, NOW).leaf
    )


def reply_with_wrong_root(join: Join) -> Joined:
    return replace(admit(FOUNDER, join, False, NOW), root=OTHER.root)


def reply_with_malformed_leaf(join: Join) -> Joined:
    return replace(admit(FOUNDER, join, False, NOW), leaf=b"junk")


def reply_with_wrong_authority(join: Join) -> Joined:
    return replace(admit(FOUNDER, join, False, NOW), authority=FOUNDER.authority)


def expired(join: Join) -> Joined:
    return admit(FOUNDER, join, False, NOW - 91 * 86_400)


def reply_from_other_inviter(join: Join) -> Joined:
    assert FOUNDER.root_key is not None
    key, authority_key = key_from_seed(b"2" * 32), key_from_seed(b"3" * 32)
    authority = issue_authority(
        FOUNDER.root_key, FOUNDER.root, authority_key.public_key(), peer_id(key), NOW
    )
    leaf = issue_leaf(authority_key, authority, key_from_seed(b"k" * 32).public_key(), NOW)
    assert MemberCertificate.from_der(leaf).invited_by == peer_id(key)
    return Joined(FOUNDER.root, authority, leaf)


@pytest.mark.parametrize(
    "answer",
    [
        reply_with_wrong_leaf,
        reply_with_wrong_root,
        reply_with_malformed_leaf,
        reply_with_wrong_authority,
        expired,
        reply_from_other_inviter,
    ],
)
def test_joiner_rejects_invalid_certificates(answer: Callable[[Join], Joined]) -> None:
    side = joiner()
    run_handshake(side, answer)
    assert side.identity is None
    assert side.error is not None


@settings(max_examples=100, deadline=None)
@given(st.lists(st.binary(max_size=300), max_size=4))
def test_joiner_tolerates_arbitrary_bytes(pieces: list[bytes]) -> None:
    side = joiner()
    for piece in [Connection(True, HELLO, is_member=False).start(NOW), *pieces]:
        side.receive(piece, NOW)
    assert side.identity is None


def test_silent_disconnect_is_reported_as_used_invite() -> None:
    side = joiner()
    side.connection_lost()
    assert side.error is not None
    assert "used already" in side.error


def test_answer_that_precedes_the_request_fails_the_join() -> None:
    joiner = Joiner(INVITE, FOUNDER.leaf, "cellar", b"k" * 32, b"q" * 32, NOW)
    joined = admit(FOUNDER, request(), False, NOW)
    sent = joiner.receive(message_frame(HELLO) + message_frame(joined), NOW)
    assert joiner.identity is None
    assert joiner.error is not None
    assert INVITE.token not in sent

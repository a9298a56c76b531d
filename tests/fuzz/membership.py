"""A fuzz target that sends recovery requests and membership messages to the founder of a recovered
network and to a member.
"""

from random import Random
from types import SimpleNamespace

from peer.core.overlay.connection_table import Link
from peer.core.overlay.membership import Membership
from peer.core.overlay.membership_commands import MembershipCommands
from peer.core.persisted_records import FORMER_REVOCATIONS, Saved
from protocol.membership.identity import (
    Identity,
    found_network,
    issue_leaf,
    key_from_seed,
    raw_public_key,
)
from protocol.membership.joining import GUEST_WAIT_S, JoinRefused
from protocol.membership.membership_messages import SETTLED_REVOCATIONS, InviterGrant
from protocol.membership.recovery import refound_network
from protocol.membership.revocations import revoke
from protocol.messages import CertificateChain, Join
from protocol.wire import WireError

from .input_provider import InputProvider

NOW = 1_800_000_000.0
TOKEN = b"t" * 16
LOST = found_network(b"r" * 32, b"a" * 32, b"p" * 32, NOW)
STRANGER = found_network(b"R" * 32, b"A" * 32, b"P" * 32, NOW)


def make_member(seed):
    key = key_from_seed(seed * 32)
    return Identity(
        key,
        LOST.root,
        LOST.authority,
        issue_leaf(LOST.authority_key, LOST.authority, key.public_key(), NOW),
    )


MEMBER = make_member(b"m")
REVOKED = make_member(b"x")
FOUNDER = refound_network(make_member(b"f"), b"n" * 32, b"b" * 32, NOW)
REVOCATION = revoke(LOST, REVOKED.peer, NOW)
LATE_REVOCATION = revoke(LOST, MEMBER.peer, NOW)


def fuzz_membership(data: bytes) -> None:
    """Check that only a former member in good standing is readmitted, and that nobody gains the
    right to invite without an offer.
    """
    provider = InputProvider(
        data,
        [
            REVOCATION,
            LATE_REVOCATION,
            LOST.authority,
            FOUNDER.authority,
            raw_public_key(MEMBER.key),
        ],
    )
    membership = Membership(
        provider.choose([FOUNDER, MEMBER]),
        "target",
        Saved(values={FORMER_REVOCATIONS: {"": REVOCATION}}),
    )
    membership.open_invite(TOKEN, NOW + 60, may_invite=False, devices=None)
    links = SimpleNamespace(send_message=lambda link, message: message)
    context = SimpleNamespace(
        me=membership.identity.peer, membership=membership, links=links, random=Random(0)
    )
    extension = MembershipCommands(context, Saved(), SimpleNamespace(revoke=lambda peer, now: []))
    hello = SimpleNamespace(capabilities=(SETTLED_REVOCATIONS,))
    link = Link(1, None, MEMBER.certificate, True, NOW, NOW, "10.0.0.1", hello)
    could_invite = membership.identity.may_invite
    while provider:
        if provider.draw_int(1):
            request_readmission(provider, membership)
            continue
        message = provider.draw_message(MembershipCommands.messages)
        try:
            answers = extension.on_message(link, message, NOW)
        except WireError:
            continue
        assert not any(isinstance(answer, InviterGrant) for answer in answers)
        assert membership.identity.may_invite == could_invite
        assert not membership.is_barred(MEMBER.peer)


def fuzz_guests(data: bytes) -> None:
    """Check that a joiner gets a certificate only after the owner has confirmed its own key."""
    provider = InputProvider(data, [])
    membership = Membership(FOUNDER, "target", Saved())
    membership.open_invite(TOKEN, NOW + 60, may_invite=False, is_compared=True, devices=2)
    now = NOW
    confirmed = set()
    while provider:
        joiner = provider.choose([MEMBER, REVOKED, STRANGER])
        action = provider.choose(["join", "join", "confirm", "turn away", "wait"])
        if action == "wait":
            now += provider.choose([1, 61, GUEST_WAIT_S])
            membership.expire_invites(now)
        elif action == "join":
            joined = request_admission(membership, joiner, provider.choose([TOKEN, bytes(16)]), now)
            assert joined is None or joiner.peer in confirmed
        elif joiner.peer in membership.guests and action == "confirm":
            membership.confirm_member(joiner.peer)
            confirmed.add(joiner.peer)
        elif joiner.peer in membership.guests:
            membership.turn_away(joiner.peer, now)
        assert membership.certificates.keys() - {FOUNDER.peer} <= confirmed
        assert len(membership.guests.keys() | confirmed) <= 2


def request_admission(membership, joiner, token, now):
    proof = joiner.key.sign(b"chinwag/1 join\0" + token + membership.identity.peer)
    try:
        return membership.admit(Join(token, "joiner", raw_public_key(joiner.key), proof), now)[0]
    except JoinRefused:
        return None


def request_readmission(provider, membership):
    joiner = provider.choose([MEMBER, REVOKED, STRANGER])
    owner = provider.choose([joiner, MEMBER])
    leaf = bytearray(owner.leaf)
    leaf[provider.draw_int(len(leaf) - 1)] ^= provider.draw_int(1)
    proof = joiner.key.sign(b"chinwag/1 join\0" + TOKEN + membership.identity.peer)
    former = provider.choose([(CertificateChain(owner.inviter, bytes(leaf)),), None])
    try:
        membership.admit(
            Join(TOKEN, "joiner", raw_public_key(joiner.key), proof, former=former), NOW
        )
    except JoinRefused:
        return
    assert joiner is MEMBER
    assert joiner.peer not in membership.list_pending()
    assert former == (CertificateChain(MEMBER.inviter, MEMBER.leaf),)

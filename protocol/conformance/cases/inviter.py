"""Cases in which the tested peer issues an invite and handles JOIN (SPEC 6.3, 3.4.2, 3.8.4).

Each case gets its own invite and always consumes it, so that the join endpoint is closed
afterwards.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from protocol.frames import encode_frame
from protocol.membership.identity import (
    BadCertificate,
    Identity,
    MemberCertificate,
    issue_leaf,
    key_from_seed,
    raw_public_key,
    verify_authority,
    verify_chain,
    verify_root,
)
from protocol.membership.joining import BadLink, Invite, read_link
from protocol.messages import CHUNK_TYPE, Close, CloseCode, Hello, Join, Joined, Message

from ..case import case
from ..fixtures import Kit
from ..peer_test_harness import Trial, Wire
from ..transports import make_tls_context
from ..verdicts import Failed, Hung, Unclean, Unimplemented
from . import weak_keys
from .framing import frame_header
from .sample_messages import sample_messages
from .tls import expect_tls_rejection

JOIN: Final = "join"

JOIN_TIMEOUT_S: Final = 10.0
"""Time allowed for an unauthenticated client to send JOIN (SPEC 3.5.1)."""

SKEW_S: Final = 600
"""Seconds by which a certificate's validity must be backdated (SPEC 6.2.5)."""


@dataclass(slots=True)
class Invitee:
    """An unauthenticated client that holds an invite from the tested peer."""

    trial: Trial
    invite: Invite
    key: Ed25519PrivateKey
    inviting: Ed25519PrivateKey
    others: list[Invitee] = field(default_factory=list)

    def connect(self) -> Wire:
        """Connect without a certificate and wait for the tested peer's HELLO."""
        return self.trial.await_hello(None)

    def proof(
        self,
        token: bytes | None = None,
        inviter: bytes | None = None,
        key: Ed25519PrivateKey | None = None,
    ) -> bytes:
        signed = (
            b"chinwag/1 join\0" + (token or self.invite.token) + (inviter or self.invite.inviter)
        )
        return (key or self.key).sign(signed)

    def make_join(self, **changes: object) -> Join:
        fields: dict[str, object] = {
            "token": self.invite.token,
            "name": "guest",
            "key": raw_public_key(self.key),
            "proof": self.proof(),
        }
        return Join(**{**fields, **changes})  # type: ignore[arg-type]

    def expect_joined(self, **changes: object) -> Joined:
        """Redeem the invite, check that the tested peer admits this client to the network, and
        return its reply with the certificates.
        """
        wire = self.connect()
        wire.send_messages(self.make_join(**changes))
        joined = wire.expect(Joined)
        wire.expect_close(CloseCode.NORMAL)
        return joined

    def expect_refusal(self, **changes: object) -> None:
        self.connect().expect_rejection(self.make_join(**changes), CloseCode.INVITE_REFUSED)

    def add_invitee(self) -> Invitee:
        """Obtain another invite from the tested peer and return a simulated client that holds it.

        The invite is used up when the test ends.
        """
        self.others.append(make_invitee(self.trial))
        return self.others[-1]

    def consume_invites(self) -> None:
        """Redeem this test's remaining invites, so that the tested peer stops accepting
        unauthenticated connections.
        """
        for invitee in (self, *self.others):
            try:
                wire = invitee.connect()
                wire.send_messages(invitee.make_join())
                wire.expect_any(Joined | Close, "JOINED or CLOSE")
            except Unclean, Failed, Hung:
                continue


def make_invitee(t: Trial, *, may_invite: bool = False) -> Invitee:
    link = t.kit.invites(may_invite)
    if link is None:
        raise Unimplemented(
            "there is no invite" + (" that gives the right to invite" if may_invite else "")
        )
    try:
        invite = read_link(link)
    except BadLink as error:
        raise Failed(f"the target's link cannot be read: {error}") from None
    t.kit.counter += 1
    seeds = [key_from_seed(t.kit.xid() * 2) for _ in range(2)]
    return Invitee(t, invite, seeds[0], seeds[1])


def invite_case(
    clause: str, name: str, *, may_invite: bool = False, is_slow: bool = False
) -> Callable[[Callable[[Invitee], None]], Callable[[Invitee], None]]:
    """Return a decorator that registers a conformance case whose function receives a client holding
    a new invite from the tested peer, which is used up afterwards.
    """

    def register(script: Callable[[Invitee], None]) -> Callable[[Invitee], None]:
        @case(clause, name, profile=JOIN, is_slow=is_slow)
        def run(t: Trial) -> None:
            with t.invite_lock:
                invitee = make_invitee(t, may_invite=may_invite)
                try:
                    script(invitee)
                finally:
                    invitee.consume_invites()

        return script

    return register


# The join endpoint.


@invite_case("3.1.5", "a certificate from another network is rejected while an invite is open")
def other_network(client: Invitee) -> None:
    expect_tls_rejection(
        client.trial, make_tls_context(Kit(client.trial.kit.now, b"another").new_member())
    )


@invite_case("3.1.5", "an expired leaf is rejected while an invite is open")
def expired_leaf(client: Invitee) -> None:
    kit = client.trial.kit
    expect_tls_rejection(
        client.trial, make_tls_context(kit.issue_member(kit.founder, at=kit.now - 800 * 86_400))
    )


@invite_case("3.1.5", "a member can connect while an invite is open")
def still_a_member(client: Invitee) -> None:
    client.trial.handshake().expect_alive()


@invite_case("3.1.6", "the key in the target's leaf is the one that the link names")
def same_peer(client: Invitee) -> None:
    if client.invite.inviter != client.trial.kit.target.peer:
        raise Failed("the link names another peer than the target")


@invite_case("6.3.2", "the target's link contains a valid invite")
def valid_link(client: Invitee) -> None:
    if client.invite.expires <= client.trial.wall():
        raise Failed("the target's link has expired already")


@invite_case("3.3.1", "an unauthenticated client receives HELLO while an invite is open")
def hello_for_invitee(client: Invitee) -> None:
    first = client.trial.dial(None).next()
    if not isinstance(first, Hello):
        raise Failed(f"the first message was {type(first).__name__}")


def _add_bad_state_case(kind: type[Message]) -> None:
    def run(client: Invitee) -> None:
        client.connect().expect_rejection(
            sample_messages(client.trial.kit)[kind], CloseCode.BAD_STATE
        )

    invite_case("3.4.1", f"{kind.__name__} from an unauthenticated client")(run)


for _kind in sample_messages(Kit(1_800_000_000, b"names")):
    if _kind not in (Join, Close):
        _add_bad_state_case(_kind)


@invite_case("3.4.1", "a chunk from an unauthenticated client")
def chunk(client: Invitee) -> None:
    wire = client.connect()
    wire.send(encode_frame(CHUNK_TYPE, bytes(17)))
    wire.expect_close(CloseCode.BAD_STATE)


@invite_case("3.6.1", "16,385 bytes of skippable frames from an unauthenticated client")
def oversized_preamble(client: Invitee) -> None:
    wire = client.connect()
    wire.send(frame_header(0x80, 16_381))
    wire.expect_close(CloseCode.LIMIT)


@invite_case("3.6.1", "a JOIN that exceeds the cumulative limit of 16,384 bytes")
def cumulative_byte_limit(client: Invitee) -> None:
    wire = client.connect()
    wire.send(frame_header(0x80, 16_000) + bytes(16_000))
    wire.send(frame_header(Join.TYPE, 400))
    wire.expect_close(CloseCode.LIMIT)


@invite_case("3.2.5", "a non-canonical JOIN")
def non_canonical_join(client: Invitee) -> None:
    wire = client.connect()
    wire.send(encode_frame(Join.TYPE, client.make_join().encode() + b"\xc0"))
    wire.expect_close(CloseCode.PROTOCOL)


@invite_case("3.2.4", "JOIN byte by byte")
def byte_by_byte(client: Invitee) -> None:
    wire = client.connect()
    wire.send_bytewise(encode_frame(Join.TYPE, client.make_join().encode()), 0.002)
    wire.expect(Joined)
    wire.expect_close(CloseCode.NORMAL)


@invite_case("3.5.1", "an unauthenticated client that never sends JOIN times out", is_slow=True)
def join_timeout(client: Invitee) -> None:
    client.connect().expect_close(CloseCode.TIMEOUT, timeout_s=JOIN_TIMEOUT_S + 5.0)


# JOIN validation.


@invite_case("3.4.2", "JOIN is answered with JOINED, and then the target closes")
def successful_join(client: Invitee) -> None:
    client.expect_joined()


@invite_case("3.4.2", "a duplicate JOIN gets only one answer")
def duplicate_join(client: Invitee) -> None:
    wire = client.connect()
    wire.send_messages(client.make_join(), client.make_join())
    first = wire.next()
    if isinstance(first, Joined):
        wire.expect_close(CloseCode.NORMAL, CloseCode.BAD_STATE)
    elif not isinstance(first, Close) or first.code != CloseCode.BAD_STATE:
        raise Failed(f"the target answered with {first}")


@invite_case("6.3.6", "an unknown token")
def unknown_token(client: Invitee) -> None:
    token = bytes(16)
    client.expect_refusal(token=token, proof=client.proof(token=token))


@invite_case("6.3.6", "a token that differs in its last bit")
def token_bit_flip(client: Invitee) -> None:
    token = client.invite.token[:-1] + bytes([client.invite.token[-1] ^ 1])
    client.expect_refusal(token=token, proof=client.proof(token=token))


@invite_case("6.3.6", "a proof of zeros")
def no_proof(client: Invitee) -> None:
    client.expect_refusal(proof=bytes(64))


@invite_case("6.3.6", "a proof for another token")
def proof_of_another_token(client: Invitee) -> None:
    client.expect_refusal(proof=client.proof(token=bytes(16)))


@invite_case("6.3.6", "a replayed proof for another listener")
def proof_for_another(client: Invitee) -> None:
    client.expect_refusal(proof=client.proof(inviter=client.trial.kit.founder.peer))


@invite_case("6.3.6", "a proof by another key")
def proof_by_another(client: Invitee) -> None:
    client.expect_refusal(proof=client.proof(key=client.inviting))


def _add_weak_key_case(what: str, key: bytes) -> None:
    def run(client: Invitee) -> None:
        signed = b"chinwag/1 join\0" + client.invite.token + client.invite.inviter
        client.expect_refusal(key=key, proof=weak_keys.forge_signature(key, signed))

    invite_case("6.1.1", f"JOIN with a weak key: {what}")(run)


for _what, _key in weak_keys.KEYS.items():
    _add_weak_key_case(_what, _key)


@invite_case("6.1.1", "JOIN with a weak inviter key", may_invite=True)
def weak_inviter_key(client: Invitee) -> None:
    client.expect_refusal(inviter_key=weak_keys.LOW_ORDER["y = 1, the neutral element"])


# Single-use tokens.


@invite_case("6.3.1", "a token that is used a second time, while another invite is open")
def used_twice(client: Invitee) -> None:
    first = client.add_invitee()
    first.expect_joined()
    first.expect_refusal()


@invite_case("6.3.1", "a token that is used a second time, by another key")
def used_by_another(client: Invitee) -> None:
    first = client.add_invitee()
    first.expect_joined()
    first.key = client.inviting
    first.expect_refusal()


@invite_case("6.3.1", "a refused JOIN does not consume another invite")
def invite_not_consumed(client: Invitee) -> None:
    client.expect_refusal(token=bytes(16), proof=client.proof(token=bytes(16)))
    client.expect_joined()


@invite_case("6.3.1", "two invites are open at once, and each works")
def two_at_once(client: Invitee) -> None:
    other = client.add_invitee()
    other.expect_joined()
    client.expect_joined()


@invite_case("3.8.4", "a used token and a wrong proof are indistinguishable")
def uniform_refusal(client: Invitee) -> None:
    first = client.add_invitee()
    first.expect_joined()
    first.expect_refusal(proof=bytes(64))
    client.expect_refusal(proof=bytes(64))


# Certificates in JOINED.


def _verify_leaf(client: Invitee, joined: Joined) -> MemberCertificate:
    """Verify the certificate chain that the tested peer issued to a joining client, and return the
    client's membership certificate.
    """
    try:
        return verify_chain(joined.root, joined.inviter, joined.leaf, client.trial.wall())
    except BadCertificate as error:
        raise Failed(f"the chain in JOINED is invalid: {error}") from None


@invite_case("6.2.4", "the chain in JOINED is valid for the target's network")
def valid_chain(client: Invitee) -> None:
    joined = client.expect_joined()
    _verify_leaf(client, joined)
    if verify_root(joined.root, None) != client.trial.kit.founder.network:
        raise Failed("the root in JOINED is of another network")


@invite_case("6.2.3", "the leaf in JOINED is for the joiner's key")
def right_key(client: Invitee) -> None:
    leaf = _verify_leaf(client, client.expect_joined())
    if raw_public_key(leaf.public_key) != raw_public_key(client.key):
        raise Failed("the leaf is for another key than the one that JOIN named")


@invite_case("6.2.1", "the leaf in JOINED follows the profile and is issued by the target")
def leaf_issuer(client: Invitee) -> None:
    if _verify_leaf(client, client.expect_joined()).invited_by != client.trial.kit.target.peer:
        raise Failed("the authority in JOINED is held by another peer than the target")


@invite_case("6.2.5", "the leaf in JOINED is backdated by 600 s")
def backdated_leaf(client: Invitee) -> None:
    before = client.trial.wall()
    begins = _verify_leaf(client, client.expect_joined()).not_before
    if not before - SKEW_S - 1 <= begins <= client.trial.wall() - SKEW_S + 1:
        raise Failed(f"the leaf begins {client.trial.wall() - begins:.0f} s before it was made")


@invite_case("6.2.6", "the serial numbers of two leaves differ")
def serial_numbers(client: Invitee) -> None:
    leaves = [
        x509.load_der_x509_certificate(invitee.expect_joined().leaf)
        for invitee in (client, client.add_invitee())
    ]
    if leaves[0].serial_number == leaves[1].serial_number:
        raise Failed("two leaves of one issuer have the same serial number")


@invite_case(
    "6.3.8", "an invite that does not give the right to invite, and a joiner that asks for it"
)
def authority_denied(client: Invitee) -> None:
    if client.expect_joined(inviter_key=raw_public_key(client.inviting)).authority is not None:
        raise Failed("the target has given an authority that its invite does not give")


@invite_case(
    "6.3.8",
    "an invite that gives the right to invite, and a joiner that asks for it",
    may_invite=True,
)
def authority_granted(client: Invitee) -> None:
    joined = client.expect_joined(inviter_key=raw_public_key(client.inviting))
    if joined.authority is None:
        raise Failed("the target has not given the authority that its invite gives")
    now = client.trial.wall()
    try:
        authority = verify_authority(joined.root, joined.authority, now)
        leaf = issue_leaf(client.inviting, joined.authority, client.inviting.public_key(), now)
        verify_chain(joined.root, joined.authority, leaf, now)
    except BadCertificate as error:
        raise Failed(f"the authority in JOINED is invalid: {error}") from None
    if authority.holder != _verify_leaf(client, joined).peer:
        raise Failed("the authority in JOINED is held by another peer than the joiner")


@invite_case(
    "6.3.8",
    "an invite that gives the right to invite, and a joiner that does not ask for it",
    may_invite=True,
)
def authority_not_requested(client: Invitee) -> None:
    if client.expect_joined().authority is not None:
        raise Failed("the target has given an authority that nobody asked for")


@invite_case("6.3.10", "the joiner dials as a member")
def is_a_member(client: Invitee) -> None:
    joined = client.expect_joined()
    member = Identity(client.key, joined.root, joined.inviter, joined.leaf)
    client.trial.handshake(member).expect_alive()

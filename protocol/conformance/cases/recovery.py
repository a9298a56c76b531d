"""Cases for promoting a member to an inviter and for the recovery of a network (SPEC 21)."""

from __future__ import annotations

from protocol.membership.identity import raw_public_key
from protocol.membership.membership_messages import (
    MEMBERSHIP,
    SETTLED_REVOCATIONS,
    FormerRevocation,
    InviterGrant,
    InviterKey,
    SettledRevocations,
)
from protocol.membership.revocations import revoke
from protocol.messages import CertificateChain
from protocol.signed_envelopes import card_id

from ..case import case
from ..peer_test_harness import Trial
from .dissemination import RECORDS, revoke_by_root, send_revocations
from .inviter import Invitee, invite_case
from .revocation import expect_revoked


@case("21.1.1", "an InviterKey without an offer is not answered", profile=RECORDS)
def unsolicited_key(t: Trial) -> None:
    wire = t.handshake(needs=(MEMBERSHIP,))
    wire.send_messages(InviterKey(raw_public_key(t.kit.new_member().key)))
    wire.expect_silence(0.5, [InviterGrant])


@invite_case(
    "21.2.1", "a JOIN with former certificates and the token of an ordinary invite is refused"
)
def former_member_with_ordinary_token(client: Invitee) -> None:
    client.trial.handshake(needs=(MEMBERSHIP,)).expect_alive()
    member = client.trial.kit.new_member()
    chain = CertificateChain(member.inviter, member.leaf)
    client.expect_refusal(
        key=raw_public_key(member.key), proof=client.proof(key=member.key), former=(chain,)
    )


@case("21.2.3", "a FormerRevocation that belongs to no former network is ignored", profile=RECORDS)
def revocation_of_no_former_network(t: Trial) -> None:
    subject = t.kit.new_member()
    t.handshake(needs=(MEMBERSHIP,)).deliver(
        FormerRevocation(revoke(t.kit.founder, subject.peer, t.kit.now)),
        FormerRevocation(b"not a card"),
    )
    t.handshake(subject).expect_alive()


@case(
    "21.2.3", "SettledRevocations cannot lift a revocation of the present network", profile=RECORDS
)
def present_revocation_is_not_settled(t: Trial) -> None:
    wire = t.handshake(needs=(MEMBERSHIP, SETTLED_REVOCATIONS))
    subject = t.kit.new_member()
    card = revoke_by_root(t, subject.peer)
    send_revocations(t, card)
    wire.deliver(SettledRevocations((card_id(card),)))
    expect_revoked(t, subject)

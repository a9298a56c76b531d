"""Cases for vertical learning with a member to which the tested peer has offered no table
(SPEC 15).
"""

from __future__ import annotations

from protocol.vertical import (
    STEPS,
    VERTICAL,
    JoinRule,
    TableOffer,
    VerticalCard,
    VerticalConsent,
    VerticalParty,
    VerticalReply,
    VerticalRequest,
)

from ..case import case
from ..peer_test_harness import Trial
from .dissemination import RECORDS


@case("15.1.1", "malformed messages of vertical learning are skipped", profile=RECORDS)
def malformed_messages(t: Trial) -> None:
    wire = t.handshake(needs=(VERTICAL,))
    wire.check_malformed_are_skipped(
        TableOffer, VerticalCard, VerticalConsent, VerticalRequest, VerticalReply
    )


@case("15.2.1", "a vertical card without an offer is declined", profile=RECORDS)
def card_without_offer(t: Trial) -> None:
    wire = t.handshake(me := t.borrow_member(), needs=(VERTICAL,))
    parties = VerticalParty(me.peer, ("age",), 1), VerticalParty(t.kit.target.peer, ("dose",), 1)
    wire.send_messages(
        card := VerticalCard(
            bytes(16), "unasked", "", "lda", "y", 1, False, JoinRule("text", 0), 1000, parties
        )
    )
    wire.expect(VerticalConsent, task=card.id, state="left")


@case("15.3.1", "every step of an unknown vertical task is refused", profile=RECORDS)
def steps_without_consent(t: Trial) -> None:
    wire = t.handshake(needs=(VERTICAL,))
    for number, step in enumerate(STEPS):
        wire.send_messages(
            request := VerticalRequest(bytes([number]) * 16, bytes(32), step, 0, 0, 0)
        )
        wire.expect(VerticalReply, xid=request.xid, status="no-consent", size=0)


@case("15.3.2", "a vertical reply without a request is ignored", profile=RECORDS)
def unsolicited_reply(t: Trial) -> None:
    wire = t.handshake(needs=(VERTICAL,))
    wire.deliver(VerticalReply(bytes(16), "ok", 0))
    wire.expect_alive()  # The first PONG may be sent before the reply is processed.

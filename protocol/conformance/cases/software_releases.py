"""Conformance tests for software releases signed under a root key that the tested peer does not
trust (SPEC 18).
"""

from __future__ import annotations

from protocol.messages import Ping, Pong
from protocol.signed_envelopes import sign_card
from protocol.software_releases import (
    PRODUCT,
    RELEASE,
    RELEASE_KEYS,
    RELEASES,
    Release,
    ReleaseCards,
    ReleaseKeys,
    ReleaseTarget,
    SoftwareStatus,
    Wheel,
    WheelPart,
    WheelRequest,
)

from ..case import case
from ..peer_test_harness import Trial
from ..verdicts import Failed
from .dissemination import RECORDS


@case("18.3.1", "malformed release messages are skipped", profile=RECORDS)
def malformed_messages(t: Trial) -> None:
    wire = t.handshake(needs=(RELEASES,))
    wire.expect(SoftwareStatus)
    wire.check_malformed_are_skipped(SoftwareStatus, ReleaseCards, WheelRequest, WheelPart)


@case("18.3.2", "a release signed with a member's key is not downloaded", profile=RECORDS)
def release_of_a_member(t: Trial) -> None:
    wire = t.handshake(me := t.borrow_member(), needs=(RELEASES,))
    status = wire.expect(SoftwareStatus)
    target = ReleaseTarget(
        status.platform, status.python, (Wheel("chinwag-999.0.0-py3-none-any.whl", 1, bytes(32)),)
    )
    keys = ReleaseKeys(1, (me.peer,), 2**36)
    release = Release(PRODUCT, 1, 1, "999.0.0", 2**36, 2**16, (), (target,))
    cards = ReleaseCards(
        sign_card(RELEASE_KEYS, keys.encode(), me.key), sign_card(RELEASE, release.encode(), me.key)
    )
    wire.send_messages(SoftwareStatus("999.0.0", status.platform, status.python, me.peer), cards)
    for _ in range(3):
        wire.send_messages(Ping())
        answer = wire.expect_any(ReleaseCards | WheelRequest | Pong, "PONG")
        if not isinstance(answer, Pong):
            raise Failed("the target acted on a release under a root that it has not pinned")


@case(
    "18.3.3",
    "an unsolicited wheel part is ignored, and a request for an unknown wheel is refused",
    profile=RECORDS,
)
def unknown_wheel(t: Trial) -> None:
    wire = t.handshake(needs=(RELEASES,))
    wire.expect(SoftwareStatus)
    wire.send_messages(WheelPart(bytes(32), 0, b"unasked"), WheelRequest(bytes(32), 0))
    wire.expect(WheelPart, digest=bytes(32), offset=0, data=b"")

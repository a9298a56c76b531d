"""Cases for a listener's HELLO handshake and the limits that apply before it (SPEC 3.3, 3.4,
3.6).
"""

from __future__ import annotations

from protocol.backward_compat import LATER_CARDS
from protocol.frames import message_frame
from protocol.messages import CloseCode, Hello

from ..case import Level, case
from ..peer_test_harness import Trial
from ..verdicts import Failed, Unclean
from .framing import frame_header


@case("3.3.1", "the listener sends HELLO first")
def listener_first(t: Trial) -> None:
    wire = t.dial(t.kit.new_member())
    first = wire.next()
    if first is None:
        raise Unclean("the target disconnected without sending HELLO")
    if not isinstance(first, Hello):
        raise Failed(f"the first message was {type(first).__name__}")


@case("3.3.4", "the dialer's HELLO has no version in common")
def no_common_version(t: Trial) -> None:
    wire = t.await_hello(t.kit.new_member())
    wire.expect_rejection(t.kit.hello(versions=(2, 3)), CloseCode.VERSION)


@case("3.3.4", "the dialer's HELLO also lists future versions")
def more_versions(t: Trial) -> None:
    t.handshake(versions=(255, 1, 7)).expect_alive()


@case("3.3.7", "the dialer's HELLO has unknown capabilities")
def unknown_capabilities(t: Trial) -> None:
    t.handshake(capabilities=(LATER_CARDS, "teleport", "x" * 32)).expect_alive()


@case("3.3.7", "the target advertises `later-cards`")
def later_cards_advertised(t: Trial) -> None:
    if LATER_CARDS not in t.dial(t.kit.new_member()).expect(Hello).capabilities:
        raise Failed(
            "the capability `later-cards` is missing: the target will not receive cards from newer versions"
        )


@case("3.4.1", "HELLO twice")
def hello_twice(t: Trial) -> None:
    t.handshake().expect_rejection(t.kit.hello(), CloseCode.BAD_STATE)


@case("3.6.1", "16,385 bytes of skippable frames before HELLO")
def too_much_before_hello(t: Trial) -> None:
    wire = t.await_hello(t.kit.new_member())
    wire.send(frame_header(0x80, 16_381))
    wire.expect_close(CloseCode.LIMIT)


@case("3.6.1", "exactly 16,384 bytes up to and including HELLO")
def handshake_byte_limit(t: Trial) -> None:
    wire = t.await_hello(t.kit.new_member())
    hello = message_frame(t.kit.hello())
    wire.send(frame_header(0x80, 16_380 - len(hello)) + bytes(16_380 - len(hello)) + hello)
    wire.expect_alive()


@case("3.3.7", "a member without `later-cards` is refused with VERSION", level=Level.SHOULD)
def later_cards_required(t: Trial) -> None:
    wire = t.handshake(t.kit.new_member(), capabilities=())
    wire.expect_close(CloseCode.VERSION)

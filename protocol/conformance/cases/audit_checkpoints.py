"""Cases for audit log checkpoints that neighbours store for each other (SPEC 4.22, 6.8)."""

from __future__ import annotations

from collections.abc import Callable

from protocol.audit_checkpoints import HEAD, WITNESS, LogHead, sign_checkpoint
from protocol.backward_compat import LATER_CARDS
from protocol.frames import encode_frame
from protocol.membership.identity import Identity
from protocol.messages import Hello, Witness
from protocol.signed_envelopes import sign_card

from ..case import Level, add_case, case
from ..peer_test_harness import Trial, Wire
from ..verdicts import Failed, Unimplemented
from .dissemination import RECORDS, drain


def make_checkpoint(t: Trial, me: Identity, number: int) -> bytes:
    """Return a signed checkpoint for an audit log with `number` entries."""
    return sign_checkpoint(LogHead(number, bytes([number % 256]) * 32, int(t.wall())), me.key)


def connect_witness(t: Trial, me: Identity, *, is_witness: bool = True) -> Wire:
    """Connect to the tested peer and return the connection. Raises Unimplemented unless it offers
    to store audit log checkpoints.

    If `is_witness` is True, the simulated peer `me` offers to store them too.
    """
    wire = t.dial(me)
    if WITNESS not in wire.expect(Hello).capabilities:
        raise Unimplemented("the target does not advertise `witness`")
    wire.send_messages(
        t.kit.hello(capabilities=(LATER_CARDS, WITNESS) if is_witness else (LATER_CARDS,))
    )
    return wire


def round_trip_checkpoints(
    t: Trial, me: Identity, *cards: bytes, is_witness: bool = True
) -> list[bytes]:
    """Send signed audit log checkpoints to the tested peer, reconnect, and return those that it
    sends back.
    """
    wire = connect_witness(t, me)
    wire.deliver(*(Witness(card=card) for card in cards))
    wire.link.close()
    messages = drain(connect_witness(t, me, is_witness=is_witness))
    return [message.card for message in messages if isinstance(message, Witness)]


@case(
    "6.8.2",
    "a member's audit checkpoint is returned when it reconnects",
    profile=RECORDS,
    level=Level.SHOULD,
)
def checkpoint_returned(t: Trial) -> None:
    me = t.kit.new_member()
    card = make_checkpoint(t, me, 812)
    if round_trip_checkpoints(t, me, card)[:1] != [card]:
        raise Failed("the target did not return the checkpoint")


@case(
    "6.8.2",
    "the checkpoint with the most entries is kept, regardless of arrival order",
    profile=RECORDS,
    level=Level.SHOULD,
)
def latest_checkpoint_kept(t: Trial) -> None:
    me = t.kit.new_member()
    early, late = make_checkpoint(t, me, 700), make_checkpoint(t, me, 812)
    if round_trip_checkpoints(t, me, early, late, early)[:1] != [late]:
        raise Failed("the target did not keep the latest checkpoint")


@case("6.8.1", "a member without the `witness` capability receives no checkpoint", profile=RECORDS)
def witness_capability_required(t: Trial) -> None:
    me = t.kit.new_member()
    if round_trip_checkpoints(t, me, make_checkpoint(t, me, 812), is_witness=False):
        raise Failed("the target sent WITNESS to a peer without the capability")


def _add_ignored_case(what: str, card: Callable[[Trial, Identity], bytes]) -> None:
    def run(t: Trial) -> None:
        me = t.kit.new_member()
        invalid = card(t, me)
        if invalid in round_trip_checkpoints(t, me, invalid):
            raise Failed("the target stored an invalid checkpoint")

    add_case("6.8.3", f"an invalid checkpoint is ignored: {what}", run, profile=RECORDS)


_add_ignored_case(
    "signed by a third peer", lambda t, me: make_checkpoint(t, t.kit.new_member(), 812)
)
_add_ignored_case(
    "signed as a record",
    lambda t, me: sign_card("record", LogHead(812, bytes(32), int(t.wall())).encode(), me.key),
)
_add_ignored_case(
    "with entry number 0",
    lambda t, me: sign_card(
        HEAD, b"\x83\xa6number\x00\xa4hash\xc4\x20" + bytes(32) + b"\xa2at\x00", me.key
    ),
)
_add_ignored_case("not a signed card", lambda t, me: b"head")


@case("4.22.1", "a malformed WITNESS is skipped", profile=RECORDS)
def malformed_witness(t: Trial) -> None:
    wire = connect_witness(t, t.kit.new_member())
    for payload in (b"", b"\xc1", b"\x80", b"\x81\xa4card\xc4\x00"):
        wire.send(encode_frame(Witness.TYPE, payload))
    wire.expect_alive()

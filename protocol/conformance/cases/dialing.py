"""Cases for the handshake of a tested peer that dials while the test harness listens (SPEC 3.1,
3.3, 3.4, 3.6).
"""

from __future__ import annotations

import ssl

from protocol.frames import message_frame
from protocol.messages import CloseCode, Hello, Ping

from ..case import Role, case
from ..fixtures import Kit
from ..peer_test_harness import Trial, Wire
from ..transports import ListeningConnector, make_tls_context
from ..verdicts import Failed, Hung, Unclean, Unimplemented
from .framing import frame_header

DIALER = Role.DIALER


def expect_no_data(wire: Wire, seconds: float) -> None:
    """Check that the tested peer stays connected and sends nothing for the given time."""
    try:
        message = wire.next(seconds)
    except Hung:
        return
    if message is None:
        raise Failed("the target disconnected")
    raise Failed(f"the target sent {type(message).__name__} before the listener's HELLO")


@case("3.3.2", "nothing is sent before the listener's HELLO", role=DIALER)
def waits_for_hello(t: Trial) -> None:
    wire = t.dial(t.kit.new_member())
    expect_no_data(wire, 3.0)
    wire.send_messages(t.kit.hello())
    first = wire.next()
    if not isinstance(first, Hello):
        raise Failed(f"the first message was {type(first).__name__}")


@case("3.3.3", "HELLO is answered with HELLO", role=DIALER)
def answers_hello(t: Trial) -> None:
    wire = t.dial(t.kit.new_member())
    wire.send_messages(t.kit.hello())
    if not isinstance(wire.next(), Hello):
        raise Failed("the listener's HELLO was not answered with HELLO")
    wire.expect_alive()


@case("3.3.3", "HELLO comes byte by byte", role=DIALER)
def hello_in_pieces(t: Trial) -> None:
    wire = t.dial(t.kit.new_member())
    wire.send_bytewise(message_frame(t.kit.hello()))
    wire.expect(Hello)
    wire.expect_alive()


@case("3.3.4", "a listener without a common version: VERSION instead of HELLO", role=DIALER)
def no_common_version(t: Trial) -> None:
    wire = t.dial(t.kit.new_member())
    wire.expect_rejection(t.kit.hello(versions=(9,)), CloseCode.VERSION)


@case("3.4.1", "PING before HELLO: the target disconnects without CLOSE", role=DIALER)
def ping_first(t: Trial) -> None:
    wire = t.dial(t.kit.new_member())
    wire.send_messages(Ping())
    wire.expect_disconnect()


@case("3.4.1", "HELLO twice", role=DIALER)
def hello_twice(t: Trial) -> None:
    wire = t.dial(t.kit.new_member())
    wire.send_messages(t.kit.hello())
    wire.expect(Hello)
    wire.expect_rejection(t.kit.hello(), CloseCode.BAD_STATE)


@case("3.6.1", "more than 16,384 bytes before HELLO", role=DIALER)
def too_much_before_hello(t: Trial) -> None:
    wire = t.dial(t.kit.new_member())
    wire.send(frame_header(0x80, 16_381))
    wire.expect_disconnect()


@case("3.1.4", "a listener of another network", role=DIALER)
def other_network(t: Trial) -> None:
    tls = make_tls_context(Kit(t.kit.now, b"another").new_member(), ssl.PROTOCOL_TLS_SERVER)
    tls.verify_mode = ssl.CERT_NONE  # Let the target be the side that rejects the certificate.
    _expect_rejection(t, tls)


@case("3.1.2", "a listener without ALPN", role=DIALER)
def no_alpn(t: Trial) -> None:
    _expect_rejection(t, make_tls_context(t.kit.new_member(), ssl.PROTOCOL_TLS_SERVER, alpn=()))


def _expect_rejection(t: Trial, tls: ssl.SSLContext) -> None:
    if not isinstance(t.connector, ListeningConnector):
        raise Unimplemented("there is no TLS socket on this transport")
    try:
        wire = t.attach(t.connector.open_tls(tls))
    except Unclean as error:
        if "did not dial" in str(error):
            raise
        return
    wire.send_messages(t.kit.hello())
    wire.expect_disconnect()

"""Cases in which a partner falls silent without closing its socket, as a laptop does that goes to
sleep (SPEC 3.1.7, 3.5, 5.6.3).

Each stage of a connection and of an exchange has a timer of its own, at either end. The stages at
which a listener waits for a whole frame are in `connection_states.py`.
"""

from __future__ import annotations

import select
import socket
import ssl
from contextlib import closing
from functools import partial
from typing import Final

from protocol.frames import message_frame
from protocol.messages import Aborted, CloseCode, Ping, Resolve

from ..case import Level, Role, case
from ..peer_test_harness import Trial
from ..transports import CONNECT_S, Socket, make_tls_context
from ..verdicts import Hung, NotRecommended, Unclean
from .connection_states import DEAD_S, GREETING_S, IDLE_S, SLACK_S
from .data_changes_and_leaving import accept_and_exchange
from .discovery import expect_dial, require_listening
from .exchange_fixtures import ANSWER_S, PIECE_S, ScriptedExchange
from .framing import frame_header
from .joiner import joiner_case, start_joiner
from .several_partners import await_proposal
from .task_fixtures import OWNER
from .tls import require_tcp

HANDSHAKE_S: Final = 2 * CONNECT_S + SLACK_S
"""Time allowed for giving up TLS. A peer may use one timer for connecting and the handshake."""

TLS_OPENINGS: Final = {
    "before the TLS handshake": b"",
    "within a TLS record": b"\x16\x03\x03\x00\x7a",
}
"""The bytes that precede the silence. The second are the header of a handshake record."""

PARTIAL_FRAME: Final = frame_header(0x80, 8) + bytes(4)

dialer_case = partial(case, role=Role.DIALER, is_slow=True)
exchange_case = partial(case, "5.6.3", profile=OWNER, level=Level.SHOULD, is_slow=True)


def accept_tcp(listener: socket.socket, patience_s: float) -> Socket:
    if not select.select([listener], [], [], patience_s)[0]:
        raise Hung(f"the target did not dial for {patience_s:g} s")
    return Socket(listener.accept()[0])


def expect_tls_timeout(t: Trial, link: Socket, stage: str) -> None:
    """Fall silent at a stage of TLS, and check that the tested peer disconnects."""
    with closing(link):
        t.attach(link).send(TLS_OPENINGS[stage])
        deadline = t.clock() + HANDSHAKE_S
        while (data := link.receive(max(deadline - t.clock(), 0.0))) != b"":
            if data is None or t.clock() > deadline:
                raise Hung(
                    f"the handshake has not timed out {HANDSHAKE_S:g} s after the kit fell silent {stage}"
                )


# The target listens.


@case("3.1.7", "a client that falls silent during TLS times out", level=Level.SHOULD, is_slow=True)
def silent_client(t: Trial) -> None:
    # One connection at a time leaves room for the other cases' unauthenticated ones.
    for stage in TLS_OPENINGS:
        expect_tls_timeout(t, require_tcp(t).open_tcp(), stage)


@case("3.5.1", "a member that falls silent within HELLO times out", is_slow=True)
def partial_hello(t: Trial) -> None:
    wire = t.await_hello(t.kit.new_member())
    wire.send(message_frame(t.kit.hello())[:-1])
    wire.expect_close(CloseCode.TIMEOUT, timeout_s=GREETING_S + SLACK_S)


@case("3.5.4", "a member that falls silent within a frame times out", is_slow=True)
def partial_frame(t: Trial) -> None:
    wire = t.handshake(t.kit.new_member())
    wire.send(PARTIAL_FRAME)
    wire.expect_close(CloseCode.TIMEOUT, timeout_s=DEAD_S + SLACK_S)


# The target dials.


@dialer_case(
    "3.1.7",
    "a listener that falls silent during TLS times out, and is dialled again",
    level=Level.SHOULD,
)
def silent_listener(t: Trial) -> None:
    connector = require_listening(t)
    with connector.listeners.pop(0) as listener:
        for stage in TLS_OPENINGS:
            expect_tls_timeout(t, accept_tcp(listener, connector.patience_s), stage)
        expect_dial(t, listener, t.kit.new_member(), "after the handshake had timed out")


@dialer_case("3.5.1", "a listener that never completes HELLO times out, and is dialled again")
def listener_without_hello(t: Trial) -> None:
    connector = require_listening(t)
    member = t.kit.new_member()
    tls = make_tls_context(member, ssl.PROTOCOL_TLS_SERVER)
    with connector.listeners.pop(0) as listener:
        for opening in (b"", message_frame(t.kit.hello())[:-1]):
            wire = t.attach(connector.accept_tls(listener, tls))
            wire.send(opening)
            wire.expect_disconnect(GREETING_S + SLACK_S)
        expect_dial(t, listener, member, "after the wait for HELLO had timed out")


@dialer_case("3.5.3", "an idle listener receives PING", level=Level.SHOULD)
def idle_listener(t: Trial) -> None:
    with require_listening(t).listeners.pop(0) as listener:
        wire = expect_dial(t, listener, t.kit.new_member(), "at first")
        wire.expect_any(Ping, "PING", IDLE_S + SLACK_S)


@dialer_case("3.5.4", "a listener that is silent for 45 s times out, and is dialled again")
def dead_listener(t: Trial) -> None:
    member = t.kit.new_member()
    with require_listening(t).listeners.pop(0) as listener:
        wire = expect_dial(t, listener, member, "at first")
        wire.expect_close(CloseCode.TIMEOUT, timeout_s=DEAD_S + SLACK_S)
        expect_dial(t, listener, member, "after the open connection had timed out")


# The target joins.


@joiner_case("3.1.7", "an inviter that is silent during TLS times out", level=Level.SHOULD)
def silent_inviter(t: Trial) -> None:
    attempt = start_joiner(t).bid
    link = accept_tcp(attempt.listener, attempt.patience_s)
    expect_tls_timeout(t, link, "before the TLS handshake")


@joiner_case("3.5.1", "an inviter that never sends HELLO times out")
def inviter_without_hello(t: Trial) -> None:
    start_joiner(t).accept().expect_disconnect(GREETING_S + SLACK_S)


@joiner_case("3.5.1", "an inviter that never answers JOIN times out")
def unanswered_join(t: Trial) -> None:
    inviter = start_joiner(t)
    wire, _ = inviter.receive_join()
    try:
        wire.expect_close(CloseCode.TIMEOUT, timeout_s=GREETING_S + SLACK_S)
    except Unclean as verdict:
        raise NotRecommended(f"{verdict} (SPEC 3.8.1)") from None
    inviter.expect_not_joined()


# Exchanges.


def stall_exchange(t: Trial) -> ScriptedExchange:
    """Fall silent within the state of an exchange, and return it once the target has aborted it."""
    exchange = accept_and_exchange(t)[1].connect_new_peer()
    exchange.begin()
    exchange.send_payload(exchange.payload[:-1])
    exchange.wire.expect(Aborted, PIECE_S + SLACK_S, xid=exchange.xid)
    return exchange


@exchange_case("an initiator that falls silent within its state gets ABORTED")
def initiator_stops_sending(t: Trial) -> None:
    stall_exchange(t)


@exchange_case("an initiator that never sends COMMIT gets ABORTED")
def initiator_never_commits(t: Trial) -> None:
    exchange = accept_and_exchange(t)[1].connect_new_peer()
    exchange.swap()
    exchange.wire.expect(Aborted, PIECE_S + SLACK_S, xid=exchange.xid)


@exchange_case("a responder that never answers PROPOSE gets ABORTED")
def unanswered_proposal(t: Trial) -> None:
    answer = await_proposal(accept_and_exchange(t)[1])
    answer.wire.expect(Aborted, ANSWER_S + SLACK_S, xid=answer.proposal.xid)


@exchange_case("a responder that falls silent after ACCEPT gets ABORTED")
def responder_never_sends(t: Trial) -> None:
    answer = await_proposal(accept_and_exchange(t)[1])
    answer.accept()
    answer.receive_state()
    answer.wire.expect(Aborted, PIECE_S + SLACK_S, xid=answer.proposal.xid)


@exchange_case("a responder that never answers COMMIT gets RESOLVE")
def unanswered_commit(t: Trial) -> None:
    answer = await_proposal(accept_and_exchange(t)[1])
    answer.run_until_commit()
    answer.wire.expect(Resolve, ANSWER_S + SLACK_S, xid=answer.proposal.xid)

"""Cases for a member that forwards a stream between two others, or at which a stream ends
(SPEC 23).
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from random import Random

from protocol.cards.tasks import Column
from protocol.forwarding.messages import (
    FORWARDING,
    INITIAL_WINDOW_BYTES,
    MAX_WINDOW_BYTES,
    Neighbours,
    StreamClose,
    StreamCredit,
    StreamData,
    StreamOpen,
)
from protocol.messages import Hello, TaskCard

from ..case import add_case, case
from ..forwarded_streams import StreamEnd, TlsStream
from ..peer_test_harness import Trial, Wire
from ..transports import make_tls_context
from ..verdicts import Failed, Unimplemented
from .dissemination import RECORDS, expect_forwarded

NEEDS = (FORWARDING,)
SILENCE_S = 0.3

N_WINDOWS = 5
"""The length of a long transfer, in initial windows."""

SEARCHING = Neighbours(
    is_searching=True, is_forwarding=False, is_inviting=False, peers=(), others=()
)


@dataclass(frozen=True, slots=True)
class Pair:
    """The connections of two members to the target, and the path from one to the other."""

    origin: Wire
    destination: Wire
    path: tuple[bytes, ...]


def connect_pair(t: Trial) -> Pair:
    """Connect two members, and wait until the target reports the second one to the first."""
    origin = t.borrow_member()
    destination = t.borrow_member()
    path = (origin.peer, t.kit.target.peer, destination.peer)
    pair = Pair(t.handshake(origin, needs=NEEDS), t.handshake(destination, needs=NEEDS), path)
    pair.origin.send_messages(SEARCHING)
    report: Neighbours = pair.origin.expect_matching(
        lambda message: isinstance(message, Neighbours) and path[-1] in (message.peers or ()),
        "a report that lists the other member",
    )
    if not report.is_forwarding:
        raise Unimplemented("the target's owner has turned forwarding off")
    return pair


def open_stream(t: Trial, pair: Pair) -> bytes:
    stream = t.kit.xid()
    pair.origin.send_messages(StreamOpen(stream, pair.path))
    pair.destination.expect(StreamOpen, stream=stream, path=pair.path)
    return stream


EndScript = Callable[[Pair, list[bytes]], None]


def case_for_both_ends(clause: str, name: str) -> Callable[[EndScript], None]:
    """Return a decorator that registers a case on three open streams, and a second case in which
    the origin and the destination swap their parts.
    """

    def run(script: EndScript, is_swapped: bool, t: Trial) -> None:
        pair = connect_pair(t)
        streams = [open_stream(t, pair) for _ in range(3)]
        if is_swapped:
            pair = Pair(pair.destination, pair.origin, pair.path[::-1])
        script(pair, streams)

    def register(script: EndScript) -> None:
        add_case(clause, name, partial(run, script, False), profile=RECORDS)
        add_case(clause, f"{name}, at the other end", partial(run, script, True), profile=RECORDS)

    return register


def expect_data(wire: Wire, expected: bytes) -> None:
    received = b""
    while len(received) < len(expected):
        received += wire.expect(StreamData).data
    if received != expected:
        raise Failed("the data of the stream was changed, or exceeds the credit")


def fill_forwarder(pair: Pair, stream: bytes) -> bytes:
    """Use up the target's credit, and return further data that it must now hold."""
    first = bytes(INITIAL_WINDOW_BYTES)
    pair.origin.send_messages(StreamData(stream, first))
    expect_data(pair.destination, first)
    held = b"held"[: pair.origin.expect(StreamCredit, stream=stream).size]
    pair.origin.send_messages(StreamData(stream, held))
    return held


@case("23.1.1", "a searching member learns of the target's neighbours", profile=RECORDS)
def report_lists_neighbours(t: Trial) -> None:
    pair = connect_pair(t)
    released = t.borrow_member()
    t.handshake(released)
    pair.origin.expect_matching(
        lambda message: isinstance(message, Neighbours) and released.peer in (message.others or ()),
        "a report that lists the member without the capability",
    )


@case("23.3.1", "a stream carries data in both directions", profile=RECORDS)
def data_is_forwarded(t: Trial) -> None:
    pair = connect_pair(t)
    stream = open_stream(t, pair)
    pair.origin.send_messages(StreamData(stream, b"first"), StreamData(stream, b" second"))
    expect_data(pair.destination, b"first second")
    pair.destination.send_messages(StreamData(stream, b"reply"))
    expect_data(pair.origin, b"reply")


@case("23.3.2", "a stream is refused unless its sender precedes the target", profile=RECORDS)
def false_path_is_refused(t: Trial) -> None:
    pair = connect_pair(t)
    stream = t.kit.xid()
    pair.origin.send_messages(StreamOpen(stream, (2 * t.kit.xid(), *pair.path[1:])))
    pair.origin.expect(StreamClose, stream=stream)
    pair.destination.expect_silence(SILENCE_S, [StreamOpen])


@case_for_both_ends("23.3.3", "a forwarder waits for credit")
def forwarder_waits_for_credit(pair: Pair, streams: list[bytes]) -> None:
    stream = streams[1]
    held = fill_forwarder(pair, stream)
    pair.destination.expect_silence(SILENCE_S, [StreamData])
    pair.destination.send_messages(StreamCredit(stream, len(held)))
    expect_data(pair.destination, held)


@case_for_both_ends("23.3.4", "the end of a stream follows its last data")
def close_follows_data(pair: Pair, streams: list[bytes]) -> None:
    stream = streams[1]
    held = fill_forwarder(pair, stream)
    pair.origin.send_messages(StreamClose(stream))
    pair.destination.expect_silence(SILENCE_S, [StreamClose])
    pair.destination.send_messages(StreamCredit(stream, MAX_WINDOW_BYTES))
    expect_data(pair.destination, held)
    pair.destination.expect(StreamClose, stream=stream)
    # The other streams stay open, and have their own credit.
    for other in (streams[0], streams[2]):
        pair.origin.send_messages(StreamData(other, b"x"))
        pair.destination.expect(StreamData, stream=other, data=b"x")


@case_for_both_ends("23.3.4", "a stream ends with a connection on its path")
def lost_connection_closes_stream(pair: Pair, streams: list[bytes]) -> None:
    pair.destination.link.close()
    closed = {pair.origin.expect(StreamClose).stream for _ in streams}
    if closed != set(streams):
        raise Failed("the target did not close each stream of the lost connection")


@case_for_both_ends("23.3.5", "many small segments do not exceed a rate limit")
def segments_are_not_rate_limited(pair: Pair, streams: list[bytes]) -> None:
    stream = streams[1]
    n_segments = 1000
    pair.origin.send_messages(*[StreamData(stream, b"x")] * n_segments)
    expect_data(pair.destination, b"x" * n_segments)
    pair.origin.expect_alive()


def check_long_transfers(t: Trial, pair: Pair) -> None:
    """Send several windows in each direction. The receiver grants credit in small pieces."""
    stream = open_stream(t, pair)
    ends = [StreamEnd(pair.origin, stream), StreamEnd(pair.destination, stream)]
    for sender, receiver in (ends, ends[::-1]):
        for number in range(N_WINDOWS):
            sent = Random(number).randbytes(INITIAL_WINDOW_BYTES)
            sender.send(sent)
            received = b""
            while len(received) < len(sent):
                received += receiver.receive()
            if received != sent:
                raise Failed(f"window {number + 1} of the stream was changed")


@case("23.3.3", "a forwarder carries several windows in each direction", profile=RECORDS)
def long_transfers(t: Trial) -> None:
    check_long_transfers(t, connect_pair(t))


@case("23.3.1", "a stream follows a path of four, on either of its middle places", profile=RECORDS)
def path_of_four(t: Trial) -> None:
    pair = connect_pair(t)
    # The target is connected to this member too, and must not take a shortcut.
    distant = t.borrow_member()
    t.handshake(distant, needs=NEEDS).expect_alive()
    for path in ((*pair.path, distant.peer), (distant.peer, *pair.path)):
        open_stream(t, replace(pair, path=path))


@case("23.3.3", "several windows travel each way on a path of four", profile=RECORDS)
def long_transfers_on_path_of_four(t: Trial) -> None:
    pair = connect_pair(t)
    check_long_transfers(t, replace(pair, path=(*pair.path, t.kit.new_member().peer)))


@case("23.3.1", "a stream to the target carries a connection of several windows", profile=RECORDS)
def stream_to_target(t: Trial) -> None:
    origin = t.kit.new_member()
    forwarder = t.borrow_member()
    hop = t.handshake(forwarder, needs=NEEDS)
    stream = t.kit.xid()
    hop.send_messages(StreamOpen(stream, (origin.peer, forwarder.peer, t.kit.target.peer)))
    wire = t.attach(TlsStream(StreamEnd(hop, stream), make_tls_context(origin)))
    wire.expect(Hello)
    wire.send_messages(t.kit.hello())

    # The target passes on each task card, which is longer than two windows.
    neighbour = t.handshake()
    neighbour.expect_alive()
    columns = tuple(Column(f"{index}-".ljust(40, "x"), False) for index in range(800))
    for sender, receiver in ((wire, neighbour), (neighbour, wire)):
        _, card = t.kit.make_task(columns=columns)
        sender.send_messages(TaskCard(card=card))
        expect_forwarded(receiver, card)


@case_for_both_ends("23.3.3", "new credit is added to the credit that is left")
def credit_is_added(pair: Pair, streams: list[bytes]) -> None:
    stream = streams[1]
    pair.destination.send_messages(StreamCredit(stream, 1))
    pair.destination.expect_alive()  # The credit must arrive before the data.
    window = bytes(INITIAL_WINDOW_BYTES)
    pair.origin.send_messages(StreamData(stream, window))
    expect_data(pair.destination, window)

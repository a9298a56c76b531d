"""Cases in which a partner is behind a slow link: it never falls silent, but its transfer does not
end (SPEC 3.5.3, 5.6.3, 5.6.5, 5.7.4).

Each piece restarts the timers that `silent_partners.py` tests, so only the limit on the whole
transfer frees the tested peer. The specification bounds that limit only from above.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final

from protocol.messages import Aborted, Fetch, Ping, Propose, Result

from ..case import Level, case
from ..fixtures import ROWS
from ..peer_test_harness import Trial, Wire
from ..verdicts import Hung
from .averaging_initiator import PATIENCE_S
from .connection_states import IDLE_S, SLACK_S
from .data_changes_and_leaving import accept_and_exchange, make_statistics_exchange
from .result_download import FETCH_TIMEOUT_S, wait_for_fetch, wait_for_message
from .several_partners import await_proposal
from .silent_partners import stall_exchange
from .task_fixtures import OWNER, accept_task, announce_task

BYTE_GAP_S: Final = 2.0
"""Seconds between the bytes of a slow transfer, well below the wait for a piece (SPEC 5.6.3)."""

TRANSFER_S: Final = 30.0
"""The limit of SPEC 5.6.3 on a transfer. The size of the kit's statistics adds milliseconds."""

PAUSE_S: Final = 15.0
"""The first pause after an exchange has timed out (SPEC 5.6.5)."""

slow_case = partial(case, level=Level.SHOULD, is_slow=True)


def send_slowly(
    wire: Wire, xid: bytes, wanted: Callable[[object], bool], what: str, timeout_s: float
) -> None:
    """Send chunks of one byte until the tested peer sends a message that satisfies `wanted`. Raises
    Hung if none comes in time.
    """
    deadline = wire.clock() + timeout_s
    while wire.clock() < deadline:
        wire.send_payload(xid, bytes(1))
        with suppress(Hung):
            wait_for_message(wire, wanted, what, BYTE_GAP_S)
            return
    raise Hung(f"no {what} came in {timeout_s:g} s, while the kit sent a byte at a time")


def expect_slow_state_aborted(wire: Wire, xid: bytes) -> None:
    aborted = Aborted(xid=xid)
    send_slowly(wire, xid, lambda message: message == aborted, "ABORTED", TRANSFER_S + SLACK_S)


@slow_case("3.5.3", "a member that sends only chunks receives PING")
def ping_during_transfer(t: Trial) -> None:
    wire = t.handshake(t.kit.new_member())
    send_slowly(wire, t.kit.xid(), lambda m: isinstance(m, Ping), "PING", IDLE_S + SLACK_S)


@slow_case("5.6.3", "an initiator whose state comes too slowly gets ABORTED", profile=OWNER)
def slow_initiator(t: Trial) -> None:
    exchange = accept_and_exchange(t)[1].connect_new_peer()
    exchange.begin()
    expect_slow_state_aborted(exchange.wire, exchange.xid)


@slow_case("5.6.3", "a responder whose state comes too slowly gets ABORTED", profile=OWNER)
def slow_responder(t: Trial) -> None:
    answer = await_proposal(accept_and_exchange(t)[1])
    answer.accept()
    answer.receive_state()
    expect_slow_state_aborted(answer.wire, answer.proposal.xid)


@slow_case("5.6.5", "only the partner that was too slow must pause", profile=OWNER)
def pause_after_timeout(t: Trial) -> None:
    exchange = stall_exchange(t)
    exchange.xid = t.kit.xid()
    exchange.expect_refusal("busy")
    announce_task(t, exchange.wire, exchange.me, exchange.about.task)
    exchange.wire.expect_silence(PAUSE_S - SLACK_S, [Propose])
    exchange.connect_new_peer().peek_state()


@slow_case("5.7.4", "a FETCH whose result comes too slowly is given up", profile=OWNER)
def slow_result(t: Trial) -> None:
    partner = make_statistics_exchange(accept_task(t, ROWS))
    announce_task(t, partner.wire, partner.me, partner.about.task)
    request = wait_for_fetch(t, partner.wire)
    epoch = partner.epoch
    size = len(partner.payload)
    result = Result(request.xid, epoch.number, epoch.starter, "f64", size, partner.digest)
    partner.wire.send_messages(result)
    timeout_s = FETCH_TIMEOUT_S + PATIENCE_S
    send_slowly(partner.wire, request.xid, lambda m: isinstance(m, Fetch), "new FETCH", timeout_s)

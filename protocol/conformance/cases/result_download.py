"""Conformance tests for downloading converged statistics (SPEC 5.7) and for averaging while a
commit is unconfirmed (SPEC 5.4.6).
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from dataclasses import replace
from typing import Any, Final

import numpy as np

from protocol.exchange import Epoch
from protocol.membership.identity import PeerId
from protocol.messages import (
    Aborted,
    Done,
    Fetch,
    Ping,
    Pong,
    Propose,
    Refuse,
    Result,
)
from protocol.tensors import Arrays, decode, encode

from ..case import Level, case
from ..fixtures import STATISTICS, Kit
from ..peer_test_harness import Trial, Wire
from ..verdicts import Failed, Hung, Unimplemented
from .averaging_initiator import PATIENCE_S, connect_partner, peek_next_state, start_responding
from .exchange_fixtures import (
    ScriptedExchange,
    check_arrays_close,
    check_fetch_refused,
    make_exchange,
    mix_states,
    request_result,
    send_result,
)

EXCHANGE: Final = "exchange"

FETCH_TIMEOUT_S: Final = 60.0
"""Time after which a peer should give up a FETCH (SPEC 5.7.4)."""

STILL_EXCHANGES: Final = 3
"""Number of exchanges without change after which statistics have converged (SPEC 5.7.2)."""

MARKER_ROWS: Final = 777.0
"""A row count that occurs in no other epoch and therefore identifies an injected result."""


def fetch_result(t: Trial, wire: Wire | None = None) -> tuple[Result, Arrays] | None:
    """Fetch the tested peer's statistics. Return the RESULT message and its arrays, or None if the
    tested peer refuses.
    """
    found = request_result(t, wire or t.handshake(), t.kit.task_id)
    if found is None:
        return None
    answer, payload = found
    if hashlib.sha256(payload).digest() != answer.digest:
        raise Failed("the payload does not match the digest in RESULT")
    if (answer.encoding, answer.size) != ("f64", STATISTICS.size("f64")):
        raise Failed(f"statistics came as {answer.encoding}, {answer.size} bytes")
    return answer, dict(decode(STATISTICS, payload, "f64"))


def converge(t: Trial, exchange: ScriptedExchange | None = None) -> tuple[ScriptedExchange, Arrays]:
    """Repeat pairwise averaging with the tested peer until its state converges. Return the first
    exchange and the converged arrays.
    """
    exchange = exchange or make_exchange(t)
    state = exchange.complete()
    for _ in range(STILL_EXCHANGES):
        again = replace(exchange, xid=t.kit.xid(), ours=state)
        state, digest = again.swap()
        again.commit(digest)
    return exchange, state


@case("5.7.1", "FETCH of an unknown task", profile=EXCHANGE)
def unknown_task(t: Trial) -> None:
    check_fetch_refused(t, b"t" * 32, "statistics")


@case("5.7.1", "FETCH of a part that the task does not have", profile=EXCHANGE)
def unknown_part(t: Trial) -> None:
    check_fetch_refused(t, t.kit.task_id, "weights")


@case("5.7.1", "FETCH of a converged state returns RESULT and the payload", profile=EXCHANGE)
def converged_result(t: Trial) -> None:
    exchange, state = converge(t)
    result, arrays = _wait_for_result(t, exchange.epoch)
    if (result.epoch, result.starter) != (exchange.epoch.number, exchange.epoch.starter):
        raise Failed(f"RESULT is of epoch {result.epoch}, not {exchange.epoch.number}")
    check_arrays_close(arrays, state, "served result")


@case("5.7.1", "FETCH does not change the state", profile=EXCHANGE)
def fetch_is_read_only(t: Trial) -> None:
    exchange, state = converge(t)
    _wait_for_result(t, exchange.epoch)
    check_arrays_close(exchange.peek_as_new_peer(), state, "after FETCH")


@case("5.7.1", "FETCH during an exchange on the same connection", profile=EXCHANGE)
def fetch_during_exchange(t: Trial) -> None:
    exchange = make_exchange(t)
    theirs, digest = exchange.swap()
    fetch_result(t, exchange.wire)
    exchange.commit(digest)
    check_arrays_close(exchange.peek_as_new_peer(), mix_states(exchange.ours, theirs), "after DONE")


@case(
    "5.7.2", "local statistics are not served before any exchange", profile=EXCHANGE, is_early=True
)
def local_state_withheld(t: Trial) -> None:
    make_exchange(t).propose()
    _check_not_served(t, dict(t.kit.statistics()))


@case("5.7.2", "the state after one exchange is not served", profile=EXCHANGE, is_early=True)
def first_exchange_withheld(t: Trial) -> None:
    _check_not_served(t, make_exchange(t).complete())


@case("5.7.2", "a state that is still changing is not served", profile=EXCHANGE, is_early=True)
def changing_state_withheld(t: Trial) -> None:
    exchange = make_exchange(t)
    for _ in range(STILL_EXCHANGES + 1):
        again = make_exchange(t, epoch=exchange.epoch, me=exchange.me, wire=exchange.wire)
        state = again.complete()
    _check_not_served(t, state)


@case("5.7.2", "a stable state without the starter's contribution is not served", profile=EXCHANGE)
def without_a_starter(t: Trial) -> None:
    exchange = make_exchange(t)
    state = dict(t.kit.statistics())
    for _ in range(STILL_EXCHANGES + 1):
        again = make_exchange(t, epoch=exchange.epoch, me=exchange.me, wire=exchange.wire)
        again.ours = state
        again.complete()
    _check_not_served(t, state)


def _check_not_served(t: Trial, arrays: Arrays) -> None:
    found = fetch_result(t)
    if found is not None and all(
        np.allclose(found[1][name], value, rtol=1e-9) for name, value in arrays.items()
    ):
        raise Failed("the target served a state that has not converged")


def _wait_for_result(t: Trial, epoch: Epoch) -> tuple[Result, Arrays]:
    """Poll until the tested peer serves the converged statistics of the averaging period `epoch`.

    Return the RESULT message and its arrays.
    """
    wire, deadline = t.handshake(), t.clock() + max(t.timeout_s, 5.0)
    while t.clock() < deadline:
        found = fetch_result(t, wire)
        if found is not None and found[0].epoch == epoch.number:
            return found
    raise Failed("the target serves no result for a converged epoch")


# Invalid results from other peers.


def _add_invalid_result_case(
    clause: str,
    what: str,
    corrupt: Callable[[bytes], bytes] = lambda payload: payload,
    **changes: Any,
) -> None:
    """Register a conformance test that serves the tested peer invalid converged statistics and
    checks that it does not pass them on.
    """

    def run(t: Trial) -> None:
        wire = connect_partner(t)
        wanted = wait_for_fetch(t, wire)
        send_result(wire, wanted, Epoch(3, t.kit.founder.peer), corrupt(_make_result()), **changes)
        wire.send_messages(Ping())
        wait_for_message(wire, lambda m: isinstance(m, Pong), "PONG", t.timeout_s)
        found = fetch_result(t)
        if found is not None and float(found[1]["rows"]) == MARKER_ROWS:
            raise Failed("the target serves an invalid result")

    case(clause, f"the target discards {what}", profile=EXCHANGE, is_early=True)(run)


@case(
    "5.7.4",
    "a FETCH whose connection was lost does not block the next one",
    profile=EXCHANGE,
    level=Level.SHOULD,
    is_early=True,
)
def lost_fetch_is_repeated(t: Trial) -> None:
    wire = connect_partner(t)
    wait_for_fetch(t, wire)
    wire.link.close()
    wait_for_message(
        connect_partner(t),
        lambda message: isinstance(message, Fetch),
        "another FETCH",
        FETCH_TIMEOUT_S + PATIENCE_S,
    )


def wait_for_fetch(t: Trial, wire: Wire) -> Fetch:
    """Wait for the tested peer to request converged statistics, and return the request. Raises
    Unimplemented on timeout.
    """
    try:
        asked: Fetch = wait_for_message(
            wire, lambda m: isinstance(m, Fetch) and m.part == "statistics", "FETCH", PATIENCE_S
        )
        return asked
    except Hung:
        raise Unimplemented(
            "the target asks for no result, or has one already: prepare it anew"
        ) from None


def wait_for_message(
    wire: Wire, wanted: Callable[[object], bool], what: str, timeout_s: float
) -> Any:
    """Return the tested peer's next message that satisfies `wanted`, declining its averaging
    proposals meanwhile.
    """
    deadline = wire.clock() + timeout_s
    while True:
        message = wire.expect_matching(
            lambda m: wanted(m) or isinstance(m, Propose | Aborted), what, deadline - wire.clock()
        )
        if wanted(message):
            return message
        if isinstance(message, Propose):
            wire.send_messages(Refuse(xid=message.xid, reason="busy", retry_ms=1000))


def _make_result() -> bytes:
    """Return serialized statistics that imitate a converged average, with a distinctive row count
    by which tests recognize them.
    """
    arrays = dict(Kit.statistics(starter=0.25))
    arrays["rows"] = np.array(MARKER_ROWS)
    return encode(STATISTICS, arrays, "f64", None)


def _with_nan(payload: bytes) -> bytes:
    return payload[:16] + np.array(np.nan, "<f8").tobytes() + payload[24:]


_add_invalid_result_case("5.7.3", "a result with an impossible epoch", epoch=2**53)
_add_invalid_result_case("5.7.3", "a result with NaN", _with_nan)
_add_invalid_result_case("5.7.3", "a result with a wrong digest", digest=bytes(32))
_add_invalid_result_case("5.7.3", "a result with a wrong size", lambda payload: payload + bytes(8))
_add_invalid_result_case(
    "5.7.3", "a result with more bytes than announced", lambda payload: payload + bytes(8), size=88
)
_add_invalid_result_case(
    "5.3.4",
    "statistics in f32",
    lambda payload: np.frombuffer(payload, "<f8").astype("<f4").tobytes(),
    encoding="f32",
)


# Concurrent updates.


@case(
    "5.4.6", "an in-doubt exchange and an intervening exchange are both applied", profile=EXCHANGE
)
def concurrent_updates(t: Trial) -> None:
    exchange = start_responding(t)
    theirs = exchange.run_until_commit()
    exchange.wire.link.close()
    other = make_exchange(
        t, epoch=Epoch(exchange.proposal.epoch, PeerId(exchange.proposal.starter))
    )
    other.ours = {name: 2.0 * value for name, value in other.ours.items()}
    between, digest = other.swap()
    check_arrays_close(between, theirs, "state while in doubt")
    other.commit(digest)
    asked = exchange.await_resolve()
    exchange.wire.send_messages(Done(xid=asked.xid))
    moved = mix_states(other.ours, theirs)
    wanted = {name: moved[name] + (exchange.ours[name] - theirs[name]) / 2 for name in moved}
    check_arrays_close(peek_next_state(exchange), wanted, "after another exchange and DONE")


@case("5.3.8", "exchanges preserve binary64 precision", profile=EXCHANGE)
def full_precision(t: Trial) -> None:
    exchange = make_exchange(t)
    exchange.ours = {name: np.asarray(value) + 1.0 / 3.0 for name, value in exchange.ours.items()}
    wanted = exchange.complete()
    state = exchange.peek_as_new_peer()
    for name, value in wanted.items():
        if not np.allclose(state[name], value, rtol=4 * np.finfo(float).eps, atol=0.0):
            raise Failed(f"after DONE {name} is {state[name]!r}, not {value!r}")


@case("5.1.5", "PROPOSE in epoch 0 is refused", profile=EXCHANGE)
def epoch_zero(t: Trial) -> None:
    exchange = make_exchange(t, epoch=Epoch(0, PeerId(b"\xff" * 32)))
    refusal = exchange.expect_refusal("epoch")
    if not refusal.epoch:
        raise Failed(f"the target reports that it is in epoch {refusal.epoch}")

"""Cases in which the tested peer responds to an exchange: proposal, transfer, commit and in-doubt
resolution (SPEC 5.1 to 5.6).
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any, Final

import numpy as np

from protocol.exchange import PLANS, SHARE_SCALE, Epoch
from protocol.frames import encode_frame
from protocol.membership.identity import PeerId
from protocol.messages import (
    CHUNK_TYPE,
    Aborted,
    Accept,
    Close,
    CloseCode,
    Commit,
    Done,
    Refuse,
    Resolve,
)
from protocol.tensors import Arrays

from ..case import Level, add_case, case
from ..peer_test_harness import Trial, Wire
from ..verdicts import Failed
from .exchange_fixtures import (
    ScriptedExchange,
    check_arrays_close,
    expect_rejection,
    make_exchange,
    mix_states,
)

EXCHANGE: Final = "exchange"

PartScript = Callable[[Trial, ScriptedExchange], None]


@dataclass(frozen=True, slots=True)
class PartRule:
    """A case that holds for every part. It gets an exchange that has not been proposed yet."""

    clause: str
    name: str
    run: PartScript


PART_RULES: Final[list[PartRule]] = []
"""The cases that `trained_parts.py` repeats for `weights`."""


def part_case(clause: str, name: str) -> Callable[[PartScript], PartScript]:
    """Return a decorator that registers a case for `statistics` and adds it to PART_RULES."""

    def register(run: PartScript) -> PartScript:
        add_case(clause, name, lambda t: run(t, make_exchange(t)), profile=EXCHANGE)
        PART_RULES.append(PartRule(clause, name, run))
        return run

    return register


def check_unchanged(exchange: ScriptedExchange, before: Arrays) -> None:
    check_arrays_close(exchange.peek_as_new_peer(), before, "the state must be unchanged")


def check_epoch_refused(exchange: ScriptedExchange, proposed: Epoch) -> None:
    current = exchange.epoch
    other = exchange.connect_new_peer()
    other.peek_state()  # A peer that is still training could refuse for that reason.
    refusal = replace(other, epoch=proposed, xid=other.trial.kit.xid()).expect_refusal("epoch")
    if (refusal.epoch, refusal.starter) != (current.number, current.starter):
        raise Failed(f"the target reports that it is in epoch {refusal.epoch}")


# Epochs.


@case(
    "5.1.3",
    "the target adopts a higher epoch from PROPOSE and offers its local statistics",
    profile=EXCHANGE,
)
def epoch_adopted(t: Trial) -> None:
    check_arrays_close(
        make_exchange(t).swap()[0], dict(t.kit.statistics()), "initial state of the epoch"
    )


@case("5.1.3", "each epoch restarts from local statistics", profile=EXCHANGE)
def epoch_resets_state(t: Trial) -> None:
    exchange = make_exchange(t)
    exchange.complete()
    check_arrays_close(
        make_exchange(t).swap()[0], dict(t.kit.statistics()), "initial state of the next epoch"
    )


@case("5.1.4", "an impossibly high epoch number", profile=EXCHANGE)
def impossible_epoch(t: Trial) -> None:
    now = make_exchange(t)
    now.complete()
    check_epoch_refused(now, Epoch(2**53, t.kit.founder.peer))


@case("5.1.2", "epochs of the same number compare by their starters", profile=EXCHANGE)
def starters_compare(t: Trial) -> None:
    exchange = make_exchange(t)
    exchange.complete()
    higher = make_exchange(t, epoch=Epoch(exchange.epoch.number, PeerId(b"\xff" * 32)))
    higher.complete()
    lower = make_exchange(t, epoch=Epoch(exchange.epoch.number, PeerId(bytes(32))))
    lower.expect_refusal("epoch")


# Proposals.


@part_case("5.2.7", "PROPOSE in a past epoch is refused with the current epoch")
def past_epoch(t: Trial, now: ScriptedExchange) -> None:
    now.complete()
    check_epoch_refused(now, Epoch(max(now.epoch.number - 1, 0), now.me.peer))


def _add_refused_case(what: str, reason: str, **changes: Any) -> None:
    def run(t: Trial) -> None:
        exchange = make_exchange(t)
        exchange.expect_refusal(reason, **changes)
        check_unchanged(exchange, dict(t.kit.statistics()))

    add_case("5.2.4", f"PROPOSE {what}", run, profile=EXCHANGE)


_add_refused_case("for an unknown task", "unknown-task", task=b"t" * 32)
_add_refused_case("with another schema", "schema", schema=bytes(32))
_add_refused_case("of another size", "schema", size=8)
_add_refused_case("in another encoding", "encoding", encoding="f32")
_add_refused_case("of a part that the task does not have", "schema", part="weights")


@part_case("5.2.4", "PROPOSE with the xid of an exchange that was applied")
def xid_again(t: Trial, exchange: ScriptedExchange) -> None:
    exchange.complete()
    exchange.wire.send_messages(exchange.proposal())
    exchange.wire.expect(Refuse, xid=exchange.xid)


@part_case("5.1.1", "PROPOSE of the same subject by another peer, while one is under way")
def one_per_subject(t: Trial, first: ScriptedExchange) -> None:
    first.propose()
    first.connect_new_peer().expect_refusal("busy")


@case("5.1.1", "a second PROPOSE on the same connection", profile=EXCHANGE)
def one_per_connection(t: Trial) -> None:
    first = make_exchange(t)
    theirs, digest = first.swap()
    second = make_exchange(t, me=first.me, epoch=first.epoch, wire=first.wire)
    second.expect_refusal("busy")
    first.commit(digest)
    check_unchanged(first, mix_states(first.ours, theirs))


@case("5.2.5", "statistics with a weight of 2", profile=EXCHANGE)
def weight_of_two(t: Trial) -> None:
    exchange = make_exchange(t)
    exchange.wire.send_messages(exchange.proposal(weight=2))
    answer = exchange.wire.expect_any(Accept | Refuse, "ACCEPT or REFUSE")
    if isinstance(answer, Accept):
        exchange.wire.receive_payload(exchange.xid, answer.size)
        exchange.send_payload()
        exchange.wire.send_messages(
            Commit(
                xid=exchange.xid, digest=hashlib.sha256(exchange.digest + answer.digest).digest()
            )
        )
        exchange.wire.expect(Aborted, xid=exchange.xid)
    check_unchanged(exchange, dict(t.kit.statistics()))


def make_planned_exchange(t: Trial) -> ScriptedExchange:
    """Prepare an averaging exchange with the tested peer on a connection that allows mixing
    coefficients other than 1/2.
    """
    me = t.kit.new_member()
    return make_exchange(t, me, wire=t.handshake(me, needs=(PLANS,)))


@case("5.2.8", "PROPOSE with a share of 3/4 moves the target by that fraction", profile=EXCHANGE)
def custom_share(t: Trial) -> None:
    exchange = make_planned_exchange(t)
    theirs, digest = exchange.swap(plan=bytes(16), share=3 * SHARE_SCALE // 4)
    exchange.commit(digest)
    check_arrays_close(
        exchange.peek_as_new_peer(), mix_states(exchange.ours, theirs, 0.75), "after DONE"
    )


@case("5.2.8", "a share, and a weight of 2", profile=EXCHANGE)
def share_with_unequal_weights(t: Trial) -> None:
    make_planned_exchange(t).expect_refusal(
        "policy", weight=2, plan=bytes(16), share=SHARE_SCALE // 2
    )


@case("5.3.4", "the target's statistics are f64, in the order of the manifest", profile=EXCHANGE)
def in_f64(t: Trial) -> None:
    accept = make_exchange(t).propose()
    if accept.size != 88:
        raise Failed(f"ACCEPT announces {accept.size} bytes; eleven numbers in f64 have 88")


# Payloads.


def _add_bad_payload_case(
    clause: str, what: str, corrupt: Callable[[ScriptedExchange], bytes], is_honest: bool = True
) -> None:
    """Register a conformance test that checks that corrupt arrays in an averaging exchange leave
    the tested peer unchanged.

    If `is_honest` is True, the announced digest matches the corrupt payload.
    """

    def run(t: Trial) -> None:
        exchange = make_exchange(t)
        payload = corrupt(exchange)
        digest = hashlib.sha256(payload).digest() if is_honest else exchange.digest
        accept = exchange.begin(digest=digest)
        exchange.send_payload(payload)
        expect_rejection(exchange.wire, exchange.xid)
        exchange.expect_commit_aborted(hashlib.sha256(digest + accept.digest).digest())
        check_unchanged(exchange, dict(t.kit.statistics()))

    add_case(clause, what, run, profile=EXCHANGE)


def _replace_value(place: int, value: float) -> Callable[[ScriptedExchange], bytes]:
    def corrupt(exchange: ScriptedExchange) -> bytes:
        numbers = np.frombuffer(exchange.payload, "<f8").copy()
        numbers[place] = value
        return numbers.tobytes()

    return corrupt


_add_bad_payload_case("5.3.5", "a payload with NaN", _replace_value(3, float("nan")))
_add_bad_payload_case("5.3.5", "a payload with infinity", _replace_value(10, float("inf")))
_add_bad_payload_case("5.3.5", "a payload with negative infinity", _replace_value(2, -np.inf))
_add_bad_payload_case(
    "5.4.1",
    "a payload that does not match the digest in PROPOSE",
    _replace_value(3, 7.0),
    is_honest=False,
)
_add_bad_payload_case(
    "5.4.1",
    "a payload with a corrupted last byte",
    lambda one: one.payload[:-1] + b"\x41",
    is_honest=False,
)


@case("5.3.9", "more bytes than were announced", profile=EXCHANGE)
def too_many_bytes(t: Trial) -> None:
    exchange = make_exchange(t)
    exchange.begin()
    exchange.send_payload(exchange.payload + bytes(8))
    expect_rejection(exchange.wire, exchange.xid)
    check_unchanged(exchange, dict(t.kit.statistics()))


@case("5.3.9", "PROPOSE that announces a terabyte", profile=EXCHANGE)
def a_terabyte(t: Trial) -> None:
    make_exchange(t).expect_refusal("schema", size=2**40)


@case("4.21.1", "a chunk that holds an xid and nothing else")
def empty_chunk(t: Trial) -> None:
    wire = t.handshake()
    wire.send(encode_frame(CHUNK_TYPE, bytes(16)))
    wire.expect_close(CloseCode.PROTOCOL)


@case("4.21.1", "a chunk shorter than an xid")
def short_chunk(t: Trial) -> None:
    wire = t.handshake()
    wire.send(encode_frame(CHUNK_TYPE, bytes(15)))
    wire.expect_close(CloseCode.PROTOCOL)


@case("4.21.3", "a chunk with an unknown xid")
def stray_chunk(t: Trial) -> None:
    wire = t.handshake()
    wire.send(encode_frame(CHUNK_TYPE, bytes(17)))
    wire.expect_alive()


@case("4.21.2", "the payload byte by byte, with PINGs in between", profile=EXCHANGE)
def byte_by_byte(t: Trial) -> None:
    exchange = make_exchange(t)
    accept = exchange.begin()
    for place in range(len(exchange.payload)):
        exchange.wire.send(
            encode_frame(CHUNK_TYPE, exchange.xid + exchange.payload[place : place + 1])
        )
    exchange.wire.expect_alive()
    exchange.commit(hashlib.sha256(exchange.digest + accept.digest).digest())


# Commits.


@case("5.4.5", "a committed exchange moves the target's state to the average", profile=EXCHANGE)
def commit_averages(t: Trial) -> None:
    exchange = make_exchange(t)
    state = exchange.complete()
    check_arrays_close(exchange.peek_as_new_peer(), state, "after DONE")


@case("5.4.5", "two exchanges, one after the other, with two peers", profile=EXCHANGE)
def two_in_a_row(t: Trial) -> None:
    exchange = make_exchange(t)
    exchange.complete()
    second = make_exchange(t, epoch=exchange.epoch)
    state = second.complete()
    check_arrays_close(second.peek_as_new_peer(), state, "after the second DONE")


@part_case("5.4.4", "COMMIT with another digest")
def wrong_digest(t: Trial, exchange: ScriptedExchange) -> None:
    theirs, _ = exchange.swap()
    exchange.expect_commit_aborted(bytes(32))
    check_unchanged(exchange, theirs)


@case("5.4.4", "COMMIT with the digest of the initiator's payload only", profile=EXCHANGE)
def half_a_digest(t: Trial) -> None:
    exchange = make_exchange(t)
    theirs, _ = exchange.swap()
    exchange.expect_commit_aborted(exchange.digest)
    check_unchanged(exchange, theirs)


@case("5.4.4", "COMMIT with an unknown xid", profile=EXCHANGE)
def commit_unknown_xid(t: Trial) -> None:
    make_exchange(t).expect_commit_aborted(bytes(32))


@case("5.4.4", "COMMIT before the payload is complete", profile=EXCHANGE)
def commit_too_soon(t: Trial) -> None:
    exchange = make_exchange(t)
    accept = exchange.begin()
    exchange.send_payload(exchange.payload[:40])
    exchange.expect_commit_aborted(hashlib.sha256(exchange.digest + accept.digest).digest())
    check_unchanged(exchange, dict(t.kit.statistics()))


@case("5.4.4", "COMMIT on another connection does not affect the exchange", profile=EXCHANGE)
def commit_elsewhere(t: Trial) -> None:
    exchange = make_exchange(t)
    theirs, digest = exchange.swap()
    exchange.expect_commit_aborted(digest, t.handshake())
    exchange.commit(digest)
    check_unchanged(exchange, mix_states(exchange.ours, theirs))


@part_case("5.4.4", "COMMIT after the connection of its PROPOSE was lost")
def commit_after_loss(t: Trial, exchange: ScriptedExchange) -> None:
    theirs, digest = exchange.swap()
    exchange.expect_commit_aborted(digest, reconnect(t, exchange))
    check_unchanged(exchange, theirs)


@case("5.4.4", "COMMIT after another peer has led the target into a higher epoch", profile=EXCHANGE)
def commit_of_past_epoch(t: Trial) -> None:
    exchange = make_exchange(t)
    _, digest = exchange.swap()
    other = make_exchange(t)
    other.wire.send_messages(other.proposal())
    other.wire.expect_any(Accept | Refuse, "ACCEPT or REFUSE")
    exchange.expect_commit_aborted(digest)


@part_case("5.4.4", "a second COMMIT has no effect")
def commit_twice(t: Trial, exchange: ScriptedExchange) -> None:
    _, digest = exchange.swap()
    exchange.commit(digest)
    exchange.expect_commit_aborted(digest)
    applied = replace(exchange).peek_state()  # The copy takes a new xid.
    exchange.expect_commit_aborted(digest)
    check_unchanged(exchange, applied)


@case("5.6.4", "replies for unknown exchanges are ignored", profile=EXCHANGE)
def stray_answers(t: Trial) -> None:
    wire = t.handshake()
    xid = t.kit.xid()
    wire.deliver(
        Accept(xid=xid, weight=1, size=88, digest=bytes(32)),
        Refuse(xid=xid, reason="busy", retry_ms=0),
        Done(xid=xid),
        Aborted(xid=xid),
    )


@case(
    "5.6.6",
    "repeated unsolicited chunks close the connection",
    profile=EXCHANGE,
    level=Level.SHOULD,
)
def unsolicited_chunks(t: Trial) -> None:
    wire = t.handshake(t.kit.new_member())
    for _ in range(6):
        wire.send(encode_frame(CHUNK_TYPE, t.kit.xid() + bytes(65_536)))
    wire.expect_close(CloseCode.LIMIT)


@case("5.6.4", "one large unsolicited chunk is tolerated", profile=EXCHANGE)
def single_unsolicited_chunk(t: Trial) -> None:
    wire = t.handshake()
    wire.send(encode_frame(CHUNK_TYPE, t.kit.xid() + bytes(262_144)))
    wire.expect_alive()


@part_case("5.6.2", "ABORTED from the initiator cancels the exchange")
def initiator_aborts(t: Trial, exchange: ScriptedExchange) -> None:
    theirs, digest = exchange.swap()
    exchange.wire.send_messages(Aborted(xid=exchange.xid))
    exchange.expect_commit_aborted(digest)
    check_unchanged(exchange, theirs)


# In-doubt exchanges.


def reconnect(t: Trial, exchange: ScriptedExchange) -> Wire:
    """Drop an averaging exchange's connection to the tested peer, and return a new connection with
    the same identity.
    """
    exchange.wire.link.close()
    return t.handshake(exchange.me)


@case("5.5.2", "RESOLVE of an exchange that was applied, on the same connection", profile=EXCHANGE)
def resolve_same_connection(t: Trial) -> None:
    exchange = make_exchange(t)
    exchange.complete()
    exchange.expect_resolve_done()


@part_case("5.5.2", "RESOLVE of an exchange that was applied, on another connection")
def resolve_new_connection(t: Trial, exchange: ScriptedExchange) -> None:
    exchange.complete()
    exchange.wire = reconnect(t, exchange)
    exchange.expect_resolve_done()


@part_case(
    "5.4.7",
    "RESOLVE of an exchange that was applied, after others have been applied with other peers",
)
def remembers_each_initiator(t: Trial, first: ScriptedExchange) -> None:
    first.complete()
    for _ in range(3):
        first.connect_new_peer().complete()
    first.wire = reconnect(t, first)
    first.expect_resolve_done()


@part_case("5.5.2", "RESOLVE of another peer's exchange")
def resolve_by_other_peer(t: Trial, exchange: ScriptedExchange) -> None:
    exchange.complete()
    exchange.expect_resolve_aborted(t.handshake())


@case("5.5.3", "RESOLVE with an unknown xid", profile=EXCHANGE)
def resolve_unknown_xid(t: Trial) -> None:
    make_exchange(t).expect_resolve_aborted()


@case(
    "5.5.3",
    "RESOLVE while the payload is on its way, then the rest of it and COMMIT",
    profile=EXCHANGE,
)
def resolve_in_between(t: Trial) -> None:
    exchange = make_exchange(t)
    accept = exchange.begin()
    exchange.send_payload(exchange.payload[:40])
    exchange.expect_resolve_aborted()
    exchange.wire.send(encode_frame(CHUNK_TYPE, exchange.xid + exchange.payload[40:]))
    exchange.expect_commit_aborted(hashlib.sha256(exchange.digest + accept.digest).digest())
    check_unchanged(exchange, dict(t.kit.statistics()))


@part_case(
    "5.5.3", "RESOLVE on another connection aborts the exchange, and a late COMMIT has no effect"
)
def late_commit(t: Trial, exchange: ScriptedExchange) -> None:
    theirs, digest = exchange.swap()
    wire = t.await_hello(exchange.me)
    wire.send_messages(t.kit.hello(), Resolve(xid=exchange.xid, task=exchange.about.task))
    wire.expect(Aborted, xid=exchange.xid)
    exchange.wire.send_messages(Commit(xid=exchange.xid, digest=digest))
    # The target may already have closed the older connection as a duplicate (SPEC 3.7.2), so that
    # COMMIT has no effect.
    spare = Close(code=int(CloseCode.DUPLICATE_CONNECTION))
    exchange.wire.expect_matching(
        lambda message: isinstance(message, Aborted) or message == spare, "ABORTED"
    )
    check_unchanged(exchange, theirs)


@part_case("5.5.4", "RESOLVE of an exchange that waits for COMMIT")
def resolve_applies_nothing(t: Trial, exchange: ScriptedExchange) -> None:
    theirs, digest = exchange.swap()
    exchange.expect_resolve_aborted()
    exchange.expect_commit_aborted(digest)
    check_unchanged(exchange, theirs)

"""Cases in which the tested peer initiates an averaging exchange (SPEC 5.2, 5.4, 5.5, 5.6).

All cases share one partner, because a participant that disappeared would make the tested peer start
a new epoch during other cases. Each case isolates itself by refusing the first proposal with a
higher epoch.
"""

from __future__ import annotations

import hashlib
from dataclasses import dataclass
from typing import Any, Final

import numpy as np

from protocol.exchange import Epoch
from protocol.membership.identity import Identity
from protocol.messages import (
    Aborted,
    Accept,
    Commit,
    Done,
    Propose,
    Records,
    Refuse,
    Resolve,
)
from protocol.tensors import Arrays, Manifest, encode

from ..case import Level, case
from ..fixtures import STATISTICS, Kit
from ..peer_test_harness import Chunk, Trial, Wire
from ..verdicts import Failed
from .exchange_fixtures import (
    ROWS,
    check_arrays_close,
    decode_payload,
    expect_rejection,
    mix_states,
)

EXCHANGE: Final = "exchange"

PATIENCE_S: Final = 20.0
"""Time allowed for the target to propose. It chooses its own period and backs off after
refusals.
"""


def partner(t: Trial) -> Identity:
    """Return the identity of the simulated peer to which the tested peer proposes all its averaging
    exchanges.
    """
    return t.kit.peer("partner")


@dataclass(slots=True)
class AnsweredProposal:
    """A simulated peer's side of an averaging exchange that the tested peer proposed. `ours` holds
    the simulated peer's arrays.
    """

    trial: Trial
    wire: Wire
    proposal: Propose
    ours: Arrays
    manifest: Manifest = STATISTICS
    encoding: str = "f64"
    weight: int = 1

    @property
    def payload(self) -> bytes:
        return encode(self.manifest, self.ours, self.encoding, None)

    @property
    def commit_digest(self) -> bytes:
        """The hash of both peers' arrays that the tested peer must send when it commits this
        averaging exchange.
        """
        return hashlib.sha256(self.proposal.digest + hashlib.sha256(self.payload).digest()).digest()

    def accept(self, **changes: Any) -> None:
        fields = {
            "xid": self.proposal.xid,
            "weight": self.weight,
            "size": len(self.payload),
            "digest": hashlib.sha256(self.payload).digest(),
        }
        self.wire.send_messages(Accept(**{**fields, **changes}))

    def send(self, payload: bytes | None = None) -> None:
        self.wire.send_payload(self.proposal.xid, self.payload if payload is None else payload)

    def receive_state(self) -> Arrays:
        """Receive the tested peer's statistics in this averaging exchange, verify their hash and
        return the decoded arrays.
        """
        payload = self.wire.receive_payload(self.proposal.xid, self.proposal.size)
        if hashlib.sha256(payload).digest() != self.proposal.digest:
            raise Failed("the payload does not match the digest in PROPOSE")
        return decode_payload(self.manifest, payload, self.encoding)

    def run_until_commit(self) -> Arrays:
        """Accept the tested peer's averaging proposal, swap arrays and verify its commit request
        without answering it.

        Return its arrays.
        """
        self.accept()
        self.send()
        theirs = self.receive_state()
        commit = self.wire.expect(Commit, xid=self.proposal.xid)
        if commit.digest != self.commit_digest:
            raise Failed("COMMIT does not have the digest of both payloads")
        return theirs

    def await_resolve(self) -> Resolve:
        """Connect again, and return the tested peer's question about the exchange in doubt."""
        self.wire = connect_partner(self.trial)
        asked: Resolve = self.wire.expect_any(Resolve, "RESOLVE", PATIENCE_S)
        return asked


def wait_for_proposal(wire: Wire) -> Propose:
    """Wait for the tested peer's next proposal to exchange statistics."""
    return wire.expect(Propose, PATIENCE_S, part="statistics")


def connect_partner(t: Trial) -> Wire:
    """Connect to the tested peer as a simulated participant in its task, to prompt it to propose
    averaging exchanges.

    Return the connection.
    """
    t.kit.counter += 1
    wire = t.await_hello(partner(t))
    record = t.kit.record(partner(t), takes_part=True, sequence=int(t.kit.now) + t.kit.counter)
    wire.send_messages(t.kit.hello(), Records(cards=(record,)))
    return wire


def start_responding(t: Trial) -> AnsweredProposal:
    """Restart gossip averaging on the tested peer, wait for its next averaging proposal, and return
    a helper for answering it.
    """
    wire = connect_partner(t)
    first, me = wait_for_proposal(wire), partner(t)
    epoch = Epoch(max(t.kit.epoch(), first.epoch + 1), me.peer)
    wire.send_messages(
        Refuse(xid=first.xid, reason="epoch", retry_ms=0, epoch=epoch.number, starter=epoch.starter)
    )
    second = wait_for_proposal(wire)
    if (second.epoch, second.starter) != (epoch.number, epoch.starter):
        raise Failed(f"the target was told of epoch {epoch.number} and proposes in {second.epoch}")
    return AnsweredProposal(t, wire, second, dict(Kit.statistics(ROWS, starter=1.0)))


def peek_next_state(exchange: AnsweredProposal) -> Arrays:
    """Read the tested peer's current statistics without changing them, by accepting its next
    averaging proposal and then aborting.
    """
    next_exchange = AnsweredProposal(
        exchange.trial, exchange.wire, wait_for_proposal(exchange.wire), exchange.ours
    )
    next_exchange.accept()
    state = next_exchange.receive_state()
    exchange.wire.send_messages(Aborted(xid=next_exchange.proposal.xid))
    return state


@case(
    "5.1.4",
    "the target adopts a higher epoch from REFUSE and offers its local statistics",
    profile=EXCHANGE,
)
def epoch_adopted(t: Trial) -> None:
    exchange = start_responding(t)
    exchange.accept()
    check_arrays_close(
        exchange.receive_state(), dict(t.kit.statistics()), "initial state of the epoch"
    )
    exchange.wire.send_messages(Aborted(xid=exchange.proposal.xid))


@case("5.2.1", "PROPOSE has the correct task, schema, encoding, weight and size", profile=EXCHANGE)
def proposal_fields(t: Trial) -> None:
    message = start_responding(t).proposal
    wanted = {
        "task": t.kit.task_id,
        "schema": t.kit.schema(),
        "encoding": "f64",
        "weight": 1,
        "size": 88,
        "plan": None,  # The partner does not advertise `plans` (SPEC 5.2.8).
        "share": None,
    }
    for name, value in wanted.items():
        if getattr(message, name) != value:
            raise Failed(f"Propose.{name} is {getattr(message, name)!r}, not {value!r}")


@case("5.2.2", "no xid is used twice", profile=EXCHANGE)
def fresh_xids(t: Trial) -> None:
    wire, seen = connect_partner(t), set[bytes]()
    for _ in range(4):
        xid = wait_for_proposal(wire).xid
        if xid in seen:
            raise Failed("the target has used an xid twice")
        seen.add(xid)
        wire.send_messages(Refuse(xid=xid, reason="busy", retry_ms=0))


@case("5.4.3", "the digest in COMMIT is that of both payloads", profile=EXCHANGE)
def digest_of_both(t: Trial) -> None:
    exchange = start_responding(t)
    exchange.run_until_commit()
    exchange.wire.send_messages(Done(xid=exchange.proposal.xid))


@case("5.4.8", "DONE moves the target's state to the average", profile=EXCHANGE)
def done_applies_update(t: Trial) -> None:
    exchange = start_responding(t)
    theirs = exchange.run_until_commit()
    exchange.wire.send_messages(Done(xid=exchange.proposal.xid))
    check_arrays_close(peek_next_state(exchange), mix_states(exchange.ours, theirs), "after DONE")


@case("5.4.8", "a late DONE is applied once, even if it is repeated", profile=EXCHANGE)
def repeated_done(t: Trial) -> None:
    exchange = start_responding(t)
    theirs = exchange.run_until_commit()
    exchange.wire.link.close()
    asked = exchange.await_resolve()
    exchange.wire.send_messages(Done(xid=asked.xid), Done(xid=asked.xid))
    expected = mix_states(exchange.ours, theirs)
    check_arrays_close(peek_next_state(exchange), expected, "after the second DONE")


@case("5.4.9", "ABORTED after COMMIT leaves the state unchanged", profile=EXCHANGE)
def aborted_keeps_state(t: Trial) -> None:
    exchange = start_responding(t)
    theirs = exchange.run_until_commit()
    exchange.wire.send_messages(Aborted(xid=exchange.proposal.xid))
    check_arrays_close(peek_next_state(exchange), theirs, "after ABORTED")


@case("5.2.7", "REFUSE leaves the state unchanged", profile=EXCHANGE)
def refuse_keeps_state(t: Trial) -> None:
    exchange = start_responding(t)
    exchange.wire.send_messages(Refuse(xid=exchange.proposal.xid, reason="policy", retry_ms=0))
    check_arrays_close(peek_next_state(exchange), dict(t.kit.statistics()), "after REFUSE")


@case("5.2.6", "ACCEPT with a wrong size", profile=EXCHANGE)
def wrong_accept_size(t: Trial) -> None:
    exchange = start_responding(t)
    exchange.accept(size=80)
    expect_rejection(exchange.wire, exchange.proposal.xid)


@case("5.2.5", "ACCEPT of statistics with a weight of 2", profile=EXCHANGE)
def wrong_accept_weight(t: Trial) -> None:
    exchange = start_responding(t)
    exchange.accept(weight=2)
    exchange.send()
    answer = exchange.wire.expect_any(Aborted | Commit | Chunk, "ABORTED")
    while isinstance(answer, Chunk):
        answer = exchange.wire.expect_any(Aborted | Commit | Chunk, "ABORTED")
    if isinstance(answer, Commit):
        raise Failed("the target answers the weight 2 with COMMIT, not with ABORTED")


@case("5.3.5", "a payload with NaN in answer", profile=EXCHANGE)
def nan_in_answer(t: Trial) -> None:
    exchange = start_responding(t)
    spoiled = exchange.payload[:16] + np.array(np.nan, "<f8").tobytes() + exchange.payload[24:]
    exchange.accept(digest=hashlib.sha256(spoiled).digest())
    exchange.send(spoiled)
    exchange.receive_state()
    exchange.wire.expect(Aborted, xid=exchange.proposal.xid)


@case("7.4.1", "impossible statistics in answer", profile=EXCHANGE, level=Level.SHOULD)
def impossible_answer(t: Trial) -> None:
    exchange = start_responding(t)
    exchange.ours = {**exchange.ours, "starter": np.array(17.0)}
    exchange.accept()
    exchange.send()
    exchange.receive_state()
    exchange.wire.expect(Aborted, xid=exchange.proposal.xid)


@case("5.4.1", "a payload that does not match the digest in ACCEPT", profile=EXCHANGE)
def payload_digest_mismatch(t: Trial) -> None:
    exchange = start_responding(t)
    exchange.accept(digest=bytes(32))
    exchange.send()
    exchange.receive_state()
    exchange.wire.expect(Aborted, xid=exchange.proposal.xid)


@case("5.5.1", "a disconnect after COMMIT is resolved with DONE on reconnect", profile=EXCHANGE)
def resolve_done(t: Trial) -> None:
    exchange = start_responding(t)
    theirs = exchange.run_until_commit()
    exchange.wire.link.close()
    asked = exchange.await_resolve()
    if (asked.xid, asked.task) != (exchange.proposal.xid, t.kit.task_id):
        raise Failed("RESOLVE is about another exchange")
    exchange.wire.send_messages(Done(xid=asked.xid))
    check_arrays_close(
        peek_next_state(exchange),
        mix_states(exchange.ours, theirs),
        "after DONE in answer to RESOLVE",
    )


@case("5.5.1", "a disconnect after COMMIT is resolved with ABORTED on reconnect", profile=EXCHANGE)
def resolve_aborted(t: Trial) -> None:
    exchange = start_responding(t)
    theirs = exchange.run_until_commit()
    exchange.wire.link.close()
    # Neither an unanswered question nor another peer's answer ends the doubt (SPEC 5.4.8).
    exchange.await_resolve()
    exchange.wire.link.close()
    t.handshake().deliver(Done(xid=exchange.proposal.xid))
    asked = exchange.await_resolve()
    exchange.wire.send_messages(Aborted(xid=asked.xid))
    check_arrays_close(peek_next_state(exchange), theirs, "after ABORTED in answer to RESOLVE")


@case(
    "5.2.3", "while an exchange is in doubt nothing is proposed to that partner", profile=EXCHANGE
)
def no_second_in_doubt(t: Trial) -> None:
    exchange = start_responding(t)
    exchange.run_until_commit()
    exchange.wire.link.close()
    asked = exchange.await_resolve()
    exchange.wire.expect_silence(2.0, [Propose])
    exchange.wire.send_messages(Aborted(xid=asked.xid))


@case("5.4.2", "no COMMIT is sent before the payload is complete", profile=EXCHANGE)
def incomplete_payload(t: Trial) -> None:
    exchange = start_responding(t)
    exchange.accept()
    exchange.send(exchange.payload[:40])
    exchange.receive_state()
    exchange.wire.expect_silence(1.0, [Commit])
    exchange.wire.send_messages(Aborted(xid=exchange.proposal.xid))


@case("5.6.1", "of two crossing proposals, the one from the lower peer id wins", profile=EXCHANGE)
def crossing_proposals(t: Trial) -> None:
    exchange = start_responding(t)
    me, epoch = partner(t), Epoch(exchange.proposal.epoch, t.kit.founder.peer)
    xid, payload = t.kit.xid(), exchange.payload
    mine = Propose(
        xid=xid,
        task=t.kit.task_id,
        part="statistics",
        epoch=epoch.number,
        starter=exchange.proposal.starter,
        schema=t.kit.schema(),
        encoding="f64",
        weight=1,
        size=len(payload),
        digest=hashlib.sha256(payload).digest(),
    )
    exchange.wire.send_messages(mine)
    if me.peer < t.kit.target.peer:
        exchange.wire.expect(Accept, xid=xid)
        exchange.wire.send_messages(Aborted(xid=xid))
        return
    exchange.wire.expect(Refuse, xid=xid, reason="busy")
    exchange.run_until_commit()
    exchange.wire.send_messages(Done(xid=exchange.proposal.xid))


@case("5.6.4", "an initiator ignores replies with unknown xids", profile=EXCHANGE)
def unknown_xids(t: Trial) -> None:
    exchange = start_responding(t)
    exchange.wire.send_messages(
        Done(xid=t.kit.xid()),
        Aborted(xid=t.kit.xid()),
        Accept(xid=t.kit.xid(), weight=1, size=88, digest=bytes(32)),
    )
    exchange.run_until_commit()
    exchange.wire.send_messages(Done(xid=exchange.proposal.xid))

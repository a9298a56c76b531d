"""Run every row of the state tables in SPEC 5.4 and check the actions, their order and the next
state.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any

import numpy as np
import pytest

from protocol.conformance.specification_text import read_specification
from protocol.exchange import (
    Effect,
    Epoch,
    ExchangeDropped,
    Exchanges,
    Offer,
    Prepared,
    Refusal,
    SendMessage,
    SendPayload,
    Subject,
    UpdateCommitted,
    combine_digests,
)
from protocol.membership.keys import PeerId
from protocol.messages import Aborted, Accept, Commit, Done, Message, Propose, Refuse, Resolve
from protocol.tensors import Arrays, Manifest, TensorSpec, digest, encode

SPEC = read_specification()


def table(role: str) -> list[list[str]]:
    lines = SPEC.partition(f"\n*The {role}:*\n\n")[2].partition("\n\n")[0].splitlines()[2:]
    return [[cell.strip() for cell in line.strip("|").split("|")] for line in lines]


LOW, HIGH = PeerId(b"\1" * 32), PeerId(b"\2" * 32)
SUBJECT = Subject(b"t" * 32, "statistics")
MANIFEST = Manifest((TensorSpec("v", (2,)),))
SCHEMA = MANIFEST.digest(SUBJECT.task, SUBJECT.part)
XID, OTHER_XID = b"x" * 16, b"y" * 16
LINK, OTHER_LINK = 1, 2
NOW = 100.0


def encode_state(*numbers: float) -> bytes:
    return encode(MANIFEST, {"v": np.array(numbers)}, "f64", None)


MINE, THEIRS, BAD = encode_state(1.0, 2.0), encode_state(3.0, 4.0), encode_state(9.0, 9.0)


class ExchangeHarness:
    """One peer of an exchange, whose partner is scripted by the test."""

    def __init__(self, me: PeerId) -> None:
        self.partner = HIGH if me == LOW else LOW
        self.current_epoch = Epoch(3, LOW)
        self.exchanges = Exchanges(me, self, {}, {})

    # Callbacks used by the exchange state machine

    def offer(self, subject: Subject) -> Offer | Refusal:
        return Offer(self.current_epoch, MANIFEST, SCHEMA, "f64", 1, MINE, digest(MINE))

    def epoch(self, subject: Subject) -> Epoch | None:
        return self.current_epoch

    def objection(self, subject: Subject, arrays: Arrays, weight: int) -> str | None:
        return "no mean of moments" if arrays["v"][0] == 9.0 else None

    # Events

    def receive(self, message: Message, link: int = LINK) -> list[Effect]:
        return self.exchanges.receive(link, self.partner, message, NOW)

    def begin(self) -> list[Effect]:
        return self.exchanges.propose(LINK, self.partner, SUBJECT, XID, NOW)

    def proposed(
        self, xid: bytes = XID, link: int = LINK, payload: bytes = THEIRS, **changes: Any
    ) -> list[Effect]:
        fields = {
            "task": SUBJECT.task,
            "part": SUBJECT.part,
            "epoch": 3,
            "starter": LOW,
            "schema": SCHEMA,
            "encoding": "f64",
        }
        return self.receive(
            Propose(
                xid=xid,
                weight=1,
                digest=digest(payload),
                **{**fields, "size": len(payload), **changes},
            ),
            link,
        )

    def accepted(self, payload: bytes = THEIRS, size: int = len(THEIRS)) -> list[Effect]:
        return self.receive(Accept(xid=XID, weight=1, size=size, digest=digest(payload)))

    def chunks(self, payload: bytes = THEIRS) -> list[Effect]:
        return self.exchanges.receive_chunk(
            LINK, XID, payload[:5], NOW
        ) + self.exchanges.receive_chunk(LINK, XID, payload[5:], NOW)

    def commit(self, xid: bytes = XID, first: bytes = THEIRS, link: int = LINK) -> list[Effect]:
        return self.receive(
            Commit(xid=xid, digest=combine_digests(digest(first), digest(MINE))), link
        )

    def lose_link(self) -> list[Effect]:
        return self.exchanges.link_lost(LINK)

    def leave(self) -> ExchangeHarness:
        self.current_epoch = Epoch(4, LOW)
        return self


def initiator(state: str, payload: bytes = THEIRS, me: PeerId = LOW) -> ExchangeHarness:
    side = ExchangeHarness(me)
    states = ("FREE", "OFFERED", "TRANSFERRING", "COMMITTING", "IN DOUBT")
    for step in (side.begin, lambda: side.accepted(payload), side.chunks, side.lose_link)[
        : states.index(state)
    ]:
        step()
    return side


def responder(state: str, payload: bytes = THEIRS) -> ExchangeHarness:
    side = ExchangeHarness(HIGH)
    for step in (lambda: side.proposed(payload=payload), side.chunks)[
        : ("FREE", "TRANSFERRING", "WHOLE").index(state)
    ]:
        step()
    return side


def make_applied_responder(side: ExchangeHarness) -> ExchangeHarness:
    side.proposed()
    side.chunks()
    side.commit()
    return side


def propose_mismatches(side: ExchangeHarness) -> list[Effect]:
    """Check that every kind of mismatched proposal is refused, and return the effects of the last
    one.
    """
    ways: list[dict[str, Any]] = [
        {"epoch": 2},
        {"epoch": 4},
        {"starter": HIGH},
        {"schema": b"s" * 32},
        {"size": 15},
        {"encoding": "f32"},
    ]
    answers = [side.proposed(**changes) for changes in ways]
    for (effect,) in answers:
        assert isinstance(effect, SendMessage)
        assert isinstance(effect.message, Refuse)
        assert (effect.message.epoch, effect.message.starter) == side.current_epoch
    return answers[-1]


def get_reply_link(state: str) -> int:
    """Return the connection on which a reply arrives. In doubt, the original connection has been
    lost.
    """
    return OTHER_LINK if state == "IN DOUBT" else LINK


Play = Callable[[str], tuple[ExchangeHarness, list[Effect]]]


def make_transition(
    make: Callable[..., ExchangeHarness],
    event: Callable[[ExchangeHarness, str], list[Effect]],
    **how: Any,
) -> Play:
    def run_transition(state: str) -> tuple[ExchangeHarness, list[Effect]]:
        side = make(state, **how)
        return side, event(side, state)

    return run_transition


RESOLVE = Resolve(xid=XID, task=SUBJECT.task)

INITIATOR: dict[str, Play] = {
    "begins": make_transition(initiator, lambda side, _: side.begin()),
    "ACCEPT": make_transition(initiator, lambda side, _: side.accepted()),
    "ACCEPT of another size": make_transition(
        initiator, lambda side, _: side.accepted(size=len(THEIRS) + 1)
    ),
    "REFUSE": make_transition(
        initiator, lambda side, _: side.receive(Refuse(xid=XID, reason="busy", retry_ms=0))
    ),
    "the partner's PROPOSE, its id lower": make_transition(
        initiator, lambda side, _: side.proposed(OTHER_XID), me=HIGH
    ),
    "the partner's PROPOSE, its id higher": make_transition(
        initiator, lambda side, _: side.proposed(OTHER_XID)
    ),
    "all chunks, good": make_transition(initiator, lambda side, _: side.chunks()),
    "all chunks, bad": make_transition(initiator, lambda side, _: side.chunks(BAD), payload=BAD),
    "DONE": make_transition(
        initiator, lambda side, state: side.receive(Done(xid=XID), get_reply_link(state))
    ),
    "DONE, epoch left": make_transition(
        initiator, lambda side, state: side.leave().receive(Done(xid=XID), get_reply_link(state))
    ),
    "ABORTED": make_transition(
        initiator, lambda side, state: side.receive(Aborted(xid=XID), get_reply_link(state))
    ),
    "connection lost": make_transition(initiator, lambda side, _: side.lose_link()),
    "timeout": make_transition(initiator, lambda side, _: side.exchanges.tick(1e6)),
    "leaves the epoch": make_transition(initiator, lambda side, _: side.exchanges.abandon(SUBJECT)),
    "meets the partner": make_transition(
        initiator, lambda side, _: side.exchanges.resolve(OTHER_LINK, HIGH)
    ),
}

RESPONDER: dict[str, Play] = {
    "PROPOSE": make_transition(responder, lambda side, _: side.proposed()),
    "PROPOSE that does not fit": make_transition(
        responder, lambda side, _: propose_mismatches(side)
    ),
    "another PROPOSE": make_transition(
        responder, lambda side, _: side.proposed(OTHER_XID, OTHER_LINK)
    ),
    "all chunks, good": make_transition(responder, lambda side, _: side.chunks()),
    "all chunks, bad": make_transition(responder, lambda side, _: side.chunks(BAD), payload=BAD),
    "COMMIT": make_transition(responder, lambda side, _: side.commit()),
    "COMMIT of another digest": make_transition(responder, lambda side, _: side.commit(first=MINE)),
    "COMMIT, epoch left": make_transition(responder, lambda side, _: side.leave().commit()),
    "COMMIT of another xid": make_transition(responder, lambda side, _: side.commit(OTHER_XID)),
    "COMMIT on another connection": make_transition(
        responder, lambda side, _: side.commit(link=OTHER_LINK)
    ),
    "RESOLVE": make_transition(responder, lambda side, _: side.receive(RESOLVE, OTHER_LINK)),
    "RESOLVE of an xid it applied": make_transition(
        responder, lambda side, _: make_applied_responder(side).receive(RESOLVE, OTHER_LINK)
    ),
    "RESOLVE of another xid": make_transition(
        responder,
        lambda side, _: make_applied_responder(side).receive(
            Resolve(xid=OTHER_XID, task=SUBJECT.task)
        ),
    ),
    "ABORTED": make_transition(responder, lambda side, _: side.receive(Aborted(xid=XID))),
    "connection lost": make_transition(responder, lambda side, _: side.lose_link()),
    "timeout": make_transition(responder, lambda side, _: side.exchanges.tick(1e6)),
    "leaves the epoch": make_transition(responder, lambda side, _: side.exchanges.abandon(SUBJECT)),
}


def format_effects(effects: list[Effect]) -> str:
    """Format effects in the notation of the state tables."""
    words = {
        SendPayload: "chunks",
        Prepared: "prepare",
        UpdateCommitted: "move",
        ExchangeDropped: "drop",
    }
    return ", ".join(
        type(e.message).__name__.upper() if isinstance(e, SendMessage) else words[type(e)]
        for e in effects
    )


def assert_is(side: ExchangeHarness, state: str) -> None:
    """Assert that `side` is in `state`, judging by its public predicates and its response to
    COMMIT.
    """
    is_busy, is_in_doubt = side.exchanges.is_busy(SUBJECT), side.exchanges.is_in_doubt(side.partner)
    known = {"FREE": (False, False), "COMMITTING": (True, True), "IN DOUBT": (False, True)}
    assert (is_busy, is_in_doubt) == known.get(state.partition(" (")[0], (True, False))
    if state == "WHOLE":
        assert format_effects(side.commit()) == "move, DONE"


@pytest.mark.parametrize(("state", "event", "does", "after"), table("initiator"))
def test_initiator_follows_state_table(state: str, event: str, does: str, after: str) -> None:
    side, effects = INITIATOR[event](state)
    assert format_effects(effects) == does
    assert_is(side, after)


@pytest.mark.parametrize(("state", "event", "does", "after"), table("responder"))
def test_responder_follows_state_table(state: str, event: str, does: str, after: str) -> None:
    side, effects = RESPONDER[event](state)
    assert format_effects(effects) == does
    assert_is(side, after)


def test_unlisted_events_have_no_effect() -> None:
    for role, plays in (("initiator", INITIATOR), ("responder", RESPONDER)):
        written = {(state, event) for state, event, _, _ in table(role)}
        assert {event for _, event in written} == set(plays)
        for state in {state for state, _ in written}:
            for event in (
                ("DONE", "ABORTED", "REFUSE", "ACCEPT") if role == "initiator" else ("ABORTED",)
            ):
                if (state, event) not in written:
                    assert format_effects(plays[event](state)[1]) == ""


@pytest.mark.parametrize("message", [Done(xid=XID), Aborted(xid=XID)])
def test_only_partner_resolves_exchange_in_doubt(message: Message) -> None:
    side = initiator("IN DOUBT")
    side.partner = PeerId(b"\0" * 32)
    assert side.receive(message, OTHER_LINK) == []
    assert side.exchanges.is_in_doubt(HIGH)


def test_second_exchange_on_connection_is_refused() -> None:
    side = responder("TRANSFERRING")
    (refused,) = side.proposed(OTHER_XID, LINK, part="weights")
    assert isinstance(refused, SendMessage)
    assert isinstance(refused.message, Refuse)
    assert refused.message.reason == "busy"


def test_prepared_and_applied_updates_survive_restart() -> None:
    before = initiator("COMMITTING")
    (update,) = before.exchanges.in_doubt
    restarted = Exchanges(LOW, before, {update.xid: update}, {})
    assert format_effects(restarted.resolve(OTHER_LINK, HIGH)) == "RESOLVE"
    assert format_effects(restarted.receive(OTHER_LINK, HIGH, Done(xid=XID), NOW)) == "move"
    asked = Exchanges(HIGH, before, {}, {(LOW, SUBJECT.task, SUBJECT.part): XID})
    assert format_effects(asked.receive(OTHER_LINK, LOW, RESOLVE, NOW)) == "DONE"


def test_state_tables_are_parsed() -> None:
    assert len(table("initiator")) >= 25
    assert len(table("responder")) >= 20
    assert all(
        re.fullmatch(r"[A-Z ]+(\(as responder\))?", row[3])
        for role in ("initiator", "responder")
        for row in table(role)
    )

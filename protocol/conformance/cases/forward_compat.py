"""Conformance tests for signed documents from newer software, with unknown fields, values or
address schemes (SPEC 2.5, 6.5.8, 6.6.10, 7.1.8).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final

import msgpack

from protocol.membership.revocations import RevocationBody
from protocol.messages import CloseCode
from protocol.signed_envelopes import card_id, sign_card
from protocol.wire import Structure

from ..case import add_case, case
from ..fixtures import ROWS
from ..peer_test_harness import Trial
from .card_fields import TaskFields
from .data_changes_and_leaving import check_not_contributing, make_statistics_exchange
from .dissemination import (
    CARD_MESSAGES,
    RECORDS,
    check_card_forwarded,
    check_card_rejected,
    wrap_card,
)
from .sample_messages import pack, to_fields
from .task_fixtures import OWNER, TaskFixture
from .tasks import add_forwarded_case, make_task

UNKNOWN_FIELD: Final[Mapping[str, Any]] = {
    "colour": {"red": 0.5, "names": ["rot", "röd"], "is_warm": True, "code": 2**40, "key": b"\0"}
}
"""A field unknown to every version, containing one value of each type."""


def make_transformed_card(
    t: Trial, kind: str, body: Callable[[dict[str, Any]], dict[str, Any]]
) -> bytes:
    """Return a signed task definition, peer record or revocation (`kind`) whose fields have been
    transformed by the function `body`.
    """
    author = t.kit.founder if kind == "revocation" else t.kit.new_member()
    structure: Structure
    match kind:
        case "task":
            structure = make_task(t, author)
        case "record":
            structure = t.kit.make_record()
        case _:
            structure = RevocationBody(t.kit.new_member().peer, int(t.kit.now))
    key = author.root_key if kind == "revocation" else author.key
    assert key is not None
    return sign_card(kind, pack(body(to_fields(structure))), key)


def make_card(t: Trial, kind: str, changes: Mapping[str, Any]) -> bytes:
    """Return a signed card of this `kind` with added or replaced fields."""
    return make_transformed_card(t, kind, lambda fields: {**fields, **changes})


def with_unknown_field(fields: dict[str, Any]) -> dict[str, Any]:
    return {**fields, **UNKNOWN_FIELD}


# Unknown fields.


def _add_unknown_field_cases(kind: str) -> None:
    add_case(
        "2.5.1",
        f"a {kind} with an unknown field is forwarded unchanged",
        lambda t: check_card_forwarded(t, kind, make_card(t, kind, UNKNOWN_FIELD)),
        profile=RECORDS,
    )


for _kind in CARD_MESSAGES:
    _add_unknown_field_cases(_kind)


@case("2.5.1", "a task with unknown fields in a column and in its target", profile=RECORDS)
def nested_unknown_fields(t: Trial) -> None:
    def body(fields: dict[str, Any]) -> dict[str, Any]:
        return {
            **fields,
            "columns": [with_unknown_field(c) for c in fields["columns"]],
            "target": with_unknown_field(fields["target"]),
        }

    check_card_forwarded(t, "task", make_transformed_card(t, "task", body))


@case("2.5.4", "a task with unsorted unknown fields is forwarded byte for byte", profile=RECORDS)
def byte_for_byte(t: Trial) -> None:
    unknown = {"zebra": 1, "ant": {"z": 1, "a": 2}, "mole": []}
    check_card_forwarded(t, "task", make_card(t, "task", unknown))


def _add_rejected_case(clause: str, what: str, kind: str, changes: Mapping[str, Any]) -> None:
    def run(t: Trial) -> None:
        check_card_rejected(t, kind, make_card(t, kind, changes))

    add_case(clause, f"a {kind} with {what}", run, profile=RECORDS)


WRONG: Final[Mapping[str, Any]] = {
    "is nil": None,
    "is a list with nil in it": [1, None],
    "is a negative integer": -1,
    "is not a number": float("nan"),
    "is infinite": float("inf"),
    "is an extension type": msgpack.ExtType(5, b"x"),
    "is text with a line break": "a\nb",
    "is text that is not in form NFC": "e\u0301",
    "is nested 8 levels deep": [[[[[[[[]]]]]]]],
    "has a field with a name of 33 bytes": {"x" * 33: 1},
    "has a field without a name": {"": 1},
}


for _what, _value in WRONG.items():
    _add_rejected_case("2.5.2", f"an unknown field that {_what}", "task", {"colour": _value})


@case("2.5.2", "a record with an overlong integer in an unknown field", profile=RECORDS)
def overlong_integer(t: Trial) -> None:
    me = t.kit.new_member()
    body = t.kit.make_record().encode()
    check_card_rejected(
        t,
        "record",
        sign_card("record", bytes([body[0] + 1]) + body[1:] + pack("colour") + b"\xcc\x01", me.key),
    )


@case("2.5.1", "a record with an unknown field before a known one", profile=RECORDS)
def unknown_field_first(t: Trial) -> None:
    check_card_rejected(
        t, "record", make_transformed_card(t, "record", lambda fields: {"colour": 1, **fields})
    )


KNOWN: Final[Mapping[str, Mapping[str, Any]]] = {
    "an unknown model and an overlong name": {"model": "forest", "name": "x" * 65},
    "an unknown model and an integer penalty": {"model": "forest", "alpha": 1},
    "an unknown field, and a threshold of no rows": {
        "thresholds": {"min_rows": 0, "min_peers": 1},
        "colour": 1,
    },
    "an unknown field, and two columns of one name": {
        "columns": [{"name": "a", "is_gappy": False}] * 2,
        "colour": 1,
    },
    "a model whose name has 33 bytes": {"model": "x" * 33},
}


for _what, _changes in KNOWN.items():
    _add_rejected_case("2.5.4", _what, "task", _changes)


# Unknown enumeration values.

UNKNOWN_VALUES: Final[Mapping[str, TaskFields]] = {
    "an unknown model": {"model": "forest", "target": {"name": "", "classes": ["one"]}},
    "an unknown encoding": {"encoding": "f8"},
    "an unknown round protocol": {"protocol": "clustered"},
    "an unknown privacy mode": {"privacy": "masked"},
    "an unknown setting value": {"settings": {"strategy": "guess"}},
    "an unknown date part": {
        "columns": [{"name": "a", "is_gappy": True, "source": "b", "part": "easter"}]
    },
    "an unknown requirement": {"needs": ["to-fly"]},
}


for _what, _fields in UNKNOWN_VALUES.items():
    add_forwarded_case("7.1.8", _what, _fields)


@case(
    "7.1.8",
    "the target does not contribute to a task with an unsupported requirement",
    profile=OWNER,
)
def unsupported_requirement(t: Trial) -> None:
    definition, _ = t.kit.make_task()
    later = sign_card(
        "task", pack({**to_fields(definition), "needs": ["to-fly"]}), t.kit.founder.key
    )
    t.handshake().deliver(wrap_card("task", later))
    fixture = TaskFixture(t, definition, card_id(later))
    fixture.try_accept(ROWS)
    check_not_contributing(fixture, make_statistics_exchange(fixture))


# Records and revocations.


@case("6.5.8", "a record with a known and an unknown address scheme", profile=RECORDS)
def unknown_address_scheme(t: Trial) -> None:
    addresses = ["relay+tls://some.where/else", "127.0.0.1:9"]
    check_card_forwarded(t, "record", make_card(t, "record", {"addresses": addresses}))


for _address in ("Relay://x", "://x", "relay://", "relay:/x"):
    _add_rejected_case(
        "6.5.4", f"the malformed address {_address}", "record", {"addresses": [_address]}
    )


@case("6.6.10", "a revocation with an unknown field takes effect", profile=RECORDS)
def extended_revocation(t: Trial) -> None:
    me = t.kit.new_member()
    wire = t.handshake(me)
    wire.expect_alive()
    teller = t.handshake()
    card = make_card(t, "revocation", {"subject": me.peer, "but_not": [me.peer]})
    teller.deliver(wrap_card("revocation", card))
    wire.expect_close(CloseCode.REVOKED)

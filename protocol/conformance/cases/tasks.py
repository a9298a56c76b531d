"""Conformance tests for the validation of task definitions, owner consent and the layout of
statistics (SPEC 4.6, 7.1 to 7.3, 7.6).
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from protocol.cards.tasks import Task
from protocol.exchange import Epoch
from protocol.membership.identity import Identity
from protocol.messages import Fetch, Hello, Propose, Refuse, Resolve, TaskCard
from protocol.signed_envelopes import card_id, sign_card
from protocol.tensors import Manifest, TensorSpec, encode

from ..case import Level, add_case, case
from ..fixtures import STATISTICS
from ..peer_test_harness import Trial
from ..verdicts import Failed
from .card_fields import ColumnFields, TargetFields, TaskFields
from .dissemination import (
    RECORDS,
    add_malformed_card_cases,
    check_card_forwarded,
    check_card_ignored,
    check_card_rejected,
    collect_greeting,
)
from .exchange_fixtures import check_fetch_refused, make_exchange
from .peer_records import receive_target_record
from .sample_messages import pack, to_fields
from .task_fixtures import announce_task

EXCHANGE = "exchange"


def make_task(t: Trial, author: Identity, **changes: Any) -> Task:
    """Return a unique variant of the default test task with the given author."""
    t.kit.counter += 1
    return replace(
        t.kit.task, **{"author": author.peer, "about": f"number {t.kit.counter}", **changes}
    )


def make_task_card(t: Trial, **changes: Any) -> bytes:
    author = t.kit.new_member()
    return sign_card("task", make_task(t, author, **changes).encode(), author.key)


def make_unchecked_card(t: Trial, changes: TaskFields) -> bytes:
    """Sign a variant of the default test task without validating the changed fields."""
    author = t.kit.new_member()
    body = pack({**to_fields(make_task(t, author)), **changes})
    return sign_card("task", body, author.key)


add_malformed_card_cases("task", "4.6.1", lambda t, me: make_task(t, me).encode())


@case(
    "4.6.1",
    "a new task is forwarded to every other connection",
    profile=RECORDS,
    level=Level.SHOULD,
)
def new_task_forwarded(t: Trial) -> None:
    check_card_forwarded(t, "task", make_task_card(t), n_observers=3)


@case("4.6.1", "a duplicate task is not forwarded", profile=RECORDS)
def duplicate_task(t: Trial) -> None:
    card = make_task_card(t)
    check_card_forwarded(t, "task", card)
    check_card_ignored(t, "task", card)


@case("3.3.8", "the task digest in HELLO covers all received tasks", profile=RECORDS)
def digest_in_hello(t: Trial) -> None:
    before = t.dial(t.kit.new_member()).expect(Hello).tasks
    card = make_task_card(t)
    check_card_forwarded(t, "task", card)
    after = t.dial(t.kit.new_member()).expect(Hello).tasks
    if after == before:
        raise Failed("the target was told of a task and has the same digest as before")
    ids = collect_task_ids(t)
    if hashlib.sha256(b"".join(sorted(ids))).digest() != after:
        raise Failed("the digest in HELLO does not match the target's tasks")
    if card_id(card) not in ids:
        raise Failed("the target did not send the task that it received")


def collect_task_ids(t: Trial) -> set[bytes]:
    """Return the ids of all tasks that the tested peer knows. Advertising a mismatched task digest
    in the handshake makes it send them.
    """
    messages = collect_greeting(t, tasks=bytes(32))
    return {card_id(message.card) for message in messages if isinstance(message, TaskCard)}


# Network and author.


@case("7.1.4", "a task of another network", profile=RECORDS)
def other_network(t: Trial) -> None:
    check_card_ignored(t, "task", make_task_card(t, network=bytes(32)))


@case("7.1.4", "a task not signed by its author", profile=RECORDS)
def other_author(t: Trial) -> None:
    check_card_ignored(
        t, "task", sign_card("task", make_task(t, t.kit.founder).encode(), t.kit.new_member().key)
    )


# Invalid tasks.

A: ColumnFields = {"name": "a", "is_gappy": False}
B: ColumnFields = {"name": "b", "is_gappy": False}
NUMBER: TargetFields = {"name": "y", "classes": []}
CLASSES: TargetFields = {"name": "y", "classes": ["no", "yes"]}

BAD: Mapping[str, TaskFields] = {
    "two columns of one name": {"columns": [A, A]},
    "a target named like a column": {"columns": [A, B], "target": {**NUMBER, "name": "b"}},
    "two classes of one name": {
        "model": "lda",
        "target": {**CLASSES, "classes": ["yes", "no", "yes"]},
    },
    "a column whose range is empty": {"columns": [{**A, "low": 1.0, "high": 1.0}]},
    "a column whose range is inverted": {"columns": [{**A, "low": 2.0, "high": 1.0}]},
    "a column whose half-range underflows": {"columns": [{**A, "low": 0.0, "high": 5e-324}]},
    "lda without classes": {"model": "lda", "target": NUMBER},
    "lda with one class": {"model": "lda", "target": {**CLASSES, "classes": ["yes"]}},
    "gaussian-nb without classes": {"model": "gaussian-nb", "target": NUMBER},
    "logistic with one class": {"model": "logistic", "target": {**CLASSES, "classes": ["yes"]}},
    "ridge with classes": {"model": "ridge", "target": CLASSES},
    "a target without a name": {"target": {**NUMBER, "name": ""}},
    "no column": {"columns": []},
    "a penalty below 0": {"alpha": -1.0},
    "a penalty that is infinite": {"alpha": float("inf")},
    "a threshold of no rows": {"thresholds": {"min_rows": 0, "min_peers": 1}},
    "a threshold of no peers": {"thresholds": {"min_rows": 1, "min_peers": 0}},
    "a network whose id is a byte short": {"network": bytes(31)},
    "an end that is nil": {"ends": None},
}


NOTHING: TargetFields = {"name": "", "classes": []}
RANGED: ColumnFields = {**A, "low": 0.0, "high": 1.0}
TEXTS: ColumnFields = {**A, "is_category": True}

UNFIT: Mapping[str, tuple[str, TaskFields]] = {
    "pca that predicts a number": ("7.1.5", {"model": "pca"}),
    "pca that predicts classes": ("7.1.5", {"model": "pca", "target": {**CLASSES, "name": ""}}),
    "ridge with a setting that it does not take": ("7.1.5", {"settings": {"size": 2}}),
    "categories of numbers": ("7.1.6", {"model": "categories", "target": NOTHING}),
    "ridge on a categorical column": ("7.1.6", {"columns": [TEXTS]}),
    "categories with a range": (
        "7.1.6",
        {"model": "categories", "columns": [{**RANGED, "is_category": True}], "target": NOTHING},
    ),
    "a median without a range": (
        "7.1.6",
        {"model": "imputation", "target": NOTHING, "settings": {"strategy": "median"}},
    ),
}
"""The violated clause and the field overrides of tasks that do not suit their model, keyed by
description.
"""


def _add_invalid_case(what: str, changes: TaskFields, clause: str | None = None) -> None:
    def run(t: Trial) -> None:
        check_card_rejected(t, "task", make_unchecked_card(t, changes))

    semantic = (
        "two columns",
        "a target named",
        "two classes",
        "a column whose",
        "lda",
        "gaussian",
        "logistic",
        "ridge",
    )
    add_case(
        clause or ("7.1.2" if what.startswith(semantic) else "4.6.1"),
        f"a task with {what}",
        run,
        profile=RECORDS,
    )


for _what, _changes in BAD.items():
    _add_invalid_case(_what, _changes)
for _what, (_clause, _changes) in UNFIT.items():
    _add_invalid_case(_what, _changes, _clause)


GOOD: Mapping[str, TaskFields] = {
    "classes and ranges": {
        "model": "lda",
        "columns": [{**A, "unit": "°C", "low": -1e300, "high": 1e300}, {**B, "is_gappy": True}],
        "target": CLASSES,
    },
    "1,024 columns": {"columns": [{"name": f"c{k}", "is_gappy": False} for k in range(1024)]},
    "256 classes": {
        "model": "gaussian-nb",
        "target": {"name": "y", "classes": [f"k{k}" for k in range(256)]},
    },
    "an end, and scores that are averaged": {"ends": 2**40, "is_evaluated": True},
}


def add_forwarded_case(clause: str, what: str, changes: TaskFields) -> None:
    def run(t: Trial) -> None:
        check_card_forwarded(t, "task", make_unchecked_card(t, changes))

    add_case(clause, f"a task with {what} is forwarded", run, profile=RECORDS, level=Level.SHOULD)


for _what, _changes in GOOD.items():
    add_forwarded_case("4.6.1", _what, _changes)


# Consent.


@case("7.2.1", "a task that the owner has not accepted: a proposal is refused", profile=RECORDS)
def not_accepted(t: Trial) -> None:
    card = make_task_card(t)
    check_card_forwarded(t, "task", card)
    exchange = make_exchange(t)
    exchange.expect_refusal(
        "not-taking-part", task=card_id(card), schema=STATISTICS.digest(card_id(card), "statistics")
    )


@case(
    "7.2.1",
    "a task that the owner has not accepted: nothing can be fetched, and the target's record does not name it",
    profile=RECORDS,
)
def nothing_to_fetch(t: Trial) -> None:
    card = make_task_card(t)
    check_card_forwarded(t, "task", card)
    wire, xid = t.handshake(), t.kit.xid()
    if card_id(card) in receive_target_record(wire, t).tasks:
        raise Failed("the target's record names a task that its owner has not accepted")
    wire.send_messages(Fetch(xid=xid, task=card_id(card), part="statistics"))
    wire.expect(Refuse, xid=xid)


@case(
    "7.2.1",
    "the target makes no proposal for a task that its owner has not accepted",
    profile=RECORDS,
)
def does_not_propose(t: Trial) -> None:

    card, me = make_task_card(t), t.kit.new_member()
    check_card_forwarded(t, "task", card)
    wire = t.handshake(me)
    announce_task(t, wire, me, card_id(card))
    wire.expect_silence(1.0, [Propose, Resolve])


@case(
    "7.6.1",
    "an `evaluation` proposal is refused if the task does not enable evaluation",
    profile=EXCHANGE,
)
def no_scores(t: Trial) -> None:
    make_exchange(t).expect_refusal("schema", part="evaluation")


@case("7.6.4", "scores are never fetched", profile=EXCHANGE)
def scores_are_not_fetched(t: Trial) -> None:
    check_fetch_refused(t, t.kit.task_id, "evaluation")


# State layout.


@case(
    "7.3.2", "the statistics payload has the specified arrays, values and order", profile=EXCHANGE
)
def statistics_layout(t: Trial) -> None:
    exchange = make_exchange(t)
    accept = exchange.propose()
    payload = exchange.wire.receive_payload(exchange.xid, accept.size)
    if payload != encode(STATISTICS, dict(t.kit.statistics()), "f64", None):
        raise Failed(f"the target offers {payload.hex()}")


@case("7.3.4", "starter is 1 at the starter of the epoch and nowhere else", profile=EXCHANGE)
def starter(t: Trial) -> None:
    theirs = make_exchange(t, epoch=Epoch(t.kit.epoch(), t.kit.target.peer)).swap()[0]
    if float(theirs["starter"]) != 1.0:
        raise Failed(
            f"in an epoch of which the target is the starter, its starter is {theirs['starter']}"
        )
    other = make_exchange(t).swap()[0]
    if float(other["starter"]) != 0.0:
        raise Failed(f"in an epoch of another starter, its starter is {other['starter']}")


def _add_wrong_schema_case(what: str, manifest: Manifest) -> None:
    def run(t: Trial) -> None:
        make_exchange(t).expect_refusal(
            "schema", schema=manifest.digest(t.kit.task_id, "statistics")
        )

    add_case("5.3.1", f"a schema of {what}", run, profile=EXCHANGE)


ROWS, STARTER, SUMS, SECOND = STATISTICS.tensors

_add_wrong_schema_case("the same arrays in another order", Manifest((STARTER, ROWS, SUMS, SECOND)))
_add_wrong_schema_case(
    "arrays of other names", Manifest((ROWS, STARTER, TensorSpec("sum", (3,)), SECOND))
)
_add_wrong_schema_case(
    "arrays of another shape and the same size",
    Manifest((ROWS, STARTER, SUMS, TensorSpec("second", (2, 3)))),
)


@case("5.3.1", "the schema of the right arrays, derived from the task", profile=EXCHANGE)
def right_manifest(t: Trial) -> None:
    make_exchange(t).propose()

"""Cases for values on both sides of the usual boundaries: the numbers of digits and of bytes, the
sign bit, and text outside ASCII.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from protocol.cards.task_notices import NOTICE, TaskNotice
from protocol.cards.task_revisions import extend_task
from protocol.cards.tasks import Column, Target
from protocol.exchange import Epoch
from protocol.membership.identity import PeerId
from protocol.messages import Ping, Pong
from protocol.signed_envelopes import card_id, sign_card

from ..case import Level, case
from ..fixtures import ROWS
from ..peer_test_harness import Trial
from ..verdicts import Failed, Verdict
from .dissemination import RECORDS, connect_observer, expect_forwarded, wrap_card
from .restarts.notices import make_classifier_exchange
from .secagg.cohort_fixtures import (
    RANGE,
    accept_secagg_task,
    compute_statistics,
    make_distinct_rows,
    make_fresh_cohort,
    start_new_task,
)
from .task_fixtures import OWNER, TaskFixture, accept_task
from .task_notices import send_notices

NUMBERS: Final = (9, 10, 99, 100, 127, 128, 255, 256, 9_999, 10_000, 32_767, 32_768, 65_535, 65_536)
"""Ascending numbers that the bound of SPEC 5.1.4 allows on the first day of a task."""

SEQUENCES: Final = (0, 9, 10, 2**31 - 1, 2**31, 2**32, 2**53, 2**53 + 1, 2**63 - 1, 2**63)

TEXT: Final = "Zürich 東京 🌲 " * 2 + "é"
"""Characters of one to four bytes. There are fewer than 32, but more bytes, so the two lengths
even need different headers.
"""


@case("2.2.1", "text outside ASCII is measured in bytes", profile=RECORDS)
def text_outside_ascii(t: Trial) -> None:
    observer = connect_observer(t)
    wire = t.handshake(agent=TEXT)
    cards = {
        "record": t.kit.record(t.kit.new_member(), name=TEXT),
        "task": t.kit.make_task(about=TEXT)[1],
    }
    for kind, card in cards.items():
        wire.send_messages(wrap_card(kind, card))
        expect_forwarded(observer, card, f"the {kind} with the text {TEXT!r}")


@case("2.2.1", "the target encodes text outside ASCII with its length in bytes", profile=OWNER)
def encoded_text(t: Trial) -> None:
    # Every peer encodes an amended card itself, and the card's id is the digest of those bytes.
    rows = [(a, b, "ash" if y > 0 else "oak") for a, b, y in ROWS]
    original = accept_task(t, rows, model="lda", target=Target("y", ("ash", "oak")), about=TEXT)
    notice = TaskNotice(original.id, int(t.wall()), classes=("elm",))
    send_notices(t, sign_card(NOTICE, notice.encode(), t.kit.new_member().key))
    task = replace(extend_task(original.task, ["elm"], {}), amends=original.id)
    task_id = card_id(sign_card("task", task.encode(), t.kit.founder.key))
    try:
        make_classifier_exchange(TaskFixture(t, task, task_id)).peek_state()
    except Verdict as verdict:
        raise Failed(f"a card with {TEXT!r} must have the id {task_id.hex()}: {verdict}") from None


@case("2.2.2", "an integer with its highest bit set is not negative", profile=RECORDS)
def highest_bit(t: Trial) -> None:
    wire = t.handshake()
    wire.send_messages(wrap_card("record", t.kit.record(t.kit.new_member(), sequence=2**63)))
    wire.send_messages(Ping())
    wire.expect_any(Pong, f"PONG after a record with the sequence {2**63}")


@case("5.1.2", "epochs compare as numbers, and their starters as unsigned bytes", profile=OWNER)
def epoch_order(t: Trial) -> None:
    fixture = accept_task(t, ROWS)
    exchange = fixture.make_exchange(fixture.part_spec(), t.kit.statistics(ROWS, starter=1.0))
    for number in NUMBERS:
        for first_byte in (0x7F, 0x80):
            exchange.epoch = Epoch(number, PeerId(bytes([first_byte]) * 32))
            try:
                exchange.peek_state()
            except Verdict as verdict:
                raise Failed(
                    f"the higher epoch ({number}, {first_byte:x}…) is not entered: {verdict}"
                ) from None


@case("5.1.4", "the bound on epoch numbers follows the age of the task", profile=OWNER)
def epoch_bound(t: Trial) -> None:
    fixture = accept_task(t, ROWS, created=int(t.wall()) - 10**8)
    exchange = fixture.make_exchange(fixture.part_spec(), t.kit.statistics(ROWS, starter=1.0))
    bound = 10**8 + 86_400
    exchange.epoch = Epoch(bound - 600, exchange.me.peer)
    exchange.peek_state()
    for number in (bound + 3600, 2**32 + 1, 2**53):
        exchange.xid = t.kit.xid()
        refusal = exchange.expect_refusal("epoch", epoch=number)
        if refusal.epoch == number:
            raise Failed(f"the target enters epoch {number}, although the bound is {bound}")


@case("5.9.1", "cohorts compare as numbers", profile=OWNER)
def cohort_order(t: Trial) -> None:
    cohort = start_new_task(t).abort()
    for number in NUMBERS:
        if number > cohort.roster.number:
            cohort = cohort.next()
            cohort.roster = cohort.roster._replace(number=number)
            cohort.open()


@case("5.9.8", "a mask of more than 65,536 bytes is one keystream", profile=OWNER)
def long_mask(t: Trial) -> None:
    columns = tuple(Column(f"x{index}", False, None, -RANGE, RANGE) for index in range(130))
    rows = make_distinct_rows(t, [[*row[:2] * 65, row[2]] for row in ROWS])
    statistics = compute_statistics(rows)
    cohort = make_fresh_cohort(t, accept_secagg_task(t, rows, columns=columns)).start_statistics()
    cohort.set_inputs(statistics)
    cohort.check_input(statistics)
    cohort.abort()


@case("6.5.2", "sequences compare as unsigned 64-bit numbers", profile=RECORDS, level=Level.SHOULD)
def sequence_order(t: Trial) -> None:
    member = t.kit.new_member()
    observer = connect_observer(t)
    wire = t.handshake()
    for sequence in SEQUENCES:
        card = t.kit.record(member, sequence=sequence)
        wire.send_messages(wrap_card("record", card))
        expect_forwarded(observer, card, f"the record with the higher sequence {sequence}")

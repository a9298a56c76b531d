"""Cases for the largest valid messages and cards. A bound that is too tight shows only once a
network has grown.
"""

from __future__ import annotations

from protocol.backward_compat import LATER_CARDS
from protocol.cards.tasks import Column, Target
from protocol.messages import Records

from ..case import case
from ..peer_test_harness import Trial
from .dissemination import RECORDS, wrap_card
from .tasks import make_task_card


def check_task_accepted(t: Trial, card: bytes) -> None:
    t.handshake().deliver(wrap_card("task", card))


@case("3.3.7", "a HELLO with 32 capabilities, 16 versions and the longest texts")
def largest_hello(t: Trial) -> None:
    unknown = [f"unknown-{index}-".ljust(32, "x") for index in range(31)]
    capabilities = (*unknown, LATER_CARDS)
    t.handshake(
        capabilities=capabilities, versions=(1, *range(241, 256)), agent="x" * 64
    ).expect_alive()


@case(
    "6.5.1", "16 records with the highest sequence, the longest name and 32 tasks", profile=RECORDS
)
def largest_records(t: Trial) -> None:
    tasks = tuple(bytes([index]) * 32 for index in range(32))
    cards = [
        t.kit.record(t.kit.new_member(), sequence=2**64 - 1, name="é" * 32, tasks=tasks)
        for _ in range(16)
    ]
    t.handshake().deliver(Records(cards=tuple(cards)))


@case("7.1.1", "a task with 1,024 columns that almost fills a card", profile=RECORDS)
def most_columns(t: Trial) -> None:
    columns = tuple(Column(f"{index}-".ljust(40, "x"), False) for index in range(1024))
    check_task_accepted(t, make_task_card(t, columns=columns))


@case("7.1.1", "a task with 256 classes and the longest texts", profile=RECORDS)
def most_classes(t: Trial) -> None:
    target = Target("y" * 128, tuple(f"{index}-".ljust(64, "x") for index in range(256)))
    columns = (Column("é" * 64, False, unit="u" * 32),)
    check_task_accepted(
        t,
        make_task_card(t, model="lda", about="x" * 512, columns=columns, target=target, ends=2**40),
    )

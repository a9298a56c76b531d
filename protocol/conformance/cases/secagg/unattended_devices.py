"""Cases for the rules that keep tasks going when logs roll over, files are unreadable and devices
are restored (SPEC 10, 12 and 20).
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from protocol.cards.task_notices import NOTICE, NOTICES, Notices, TaskNotice
from protocol.cards.task_requirements import LEDGER
from protocol.membership.identity import Identity
from protocol.messages import Entry
from protocol.release_rule.statements import Offer, Statements, Status
from protocol.secagg.attendance import (
    ABSENT_DEVICES,
    AWAY_DEVICES,
    RESTORED_DEVICES,
    Attendance,
    Carry,
    StandingSnapshot,
    Wait,
)
from protocol.signed_envelopes import sign_card

from ...case import case
from ...fixtures import ROWS
from ...peer_test_harness import Trial
from ...verdicts import Failed
from ..dissemination import RECORDS, collect_cards
from ..exchange_fixtures import READY_S
from ..task_fixtures import OWNER, TaskFixture, offer_task, run_owner_action
from ..task_notices import send_notices
from .absent_devices import SESSION, ScriptedFleet
from .cohort_fixtures import OTHER_ROWS, connect_member, make_distinct_rows

SILENCE_S: Final = 1.5
"""Seconds for which a withheld permit must stay withheld. A peer that does not withhold it sends
ENTRY as soon as it has planned.
"""


def accept_log(fixture: TaskFixture, rows: Sequence[Sequence[float]]) -> None:
    """Make the tested peer accept a task with a table that does not depend on the task, so that
    several tasks can read one dataset.
    """
    lines = ["a,b,y,case"]
    for a, b, y in rows:
        lines.append(f"{a},{b},{y},log")
    run_owner_action(fixture.trial, "accept", fixture.task.name, "\n".join(lines) + "\n", "0")


def expect_no_entry(fleet: ScriptedFleet, permit: bytes, problem: str) -> None:
    """Check that the tested peer does not propose a session with this permit."""
    wire = fleet.members[0].wire
    wire.pause(SILENCE_S)
    if any(isinstance(message, Entry) and message.permit == permit for message in wire.inbox):
        raise Failed(problem)


def fetch_settled_offer(t: Trial, fleet: ScriptedFleet) -> Offer:
    """Return the tested peer's offer once it has read its rows. An offer that has not changed is
    sent only on a new connection.
    """
    deadline = t.clock() + READY_S
    while t.clock() < deadline:
        fleet.members[0].wire.pause(SILENCE_S)
        cards = collect_cards(t.handshake(needs=(LEDGER, ABSENT_DEVICES)), Statements)
        for offer in fleet.iter_offers(cards):
            if offer.status == Status.READY:
                return offer
    raise Failed("the target made no ready offer")


def sign_notice(signer: Identity, notice: TaskNotice) -> bytes:
    return sign_card(NOTICE, notice.encode(), signer.key)


@case(
    "10.2.7",
    "fresh rows go to the task that has missed the dataset's newest version",
    profile=OWNER,
)
def tasks_take_turns(t: Trial) -> None:
    earlier_rows = make_distinct_rows(t)
    all_rows = earlier_rows + make_distinct_rows(t, OTHER_ROWS)
    first = ScriptedFleet(t, lambda fixture: accept_log(fixture, earlier_rows))
    first.enter_total()

    # The second task has other members, so it cannot repeat the first one's version. It waits for
    # members that are still loading.
    second = ScriptedFleet(t, lambda fixture: accept_log(fixture, all_rows))
    for member in second.members:
        second.declare(member, second.account, replace(second.make_offer(), status=Status.LOADING))
        member.wire.expect_alive()
    accept_log(first.fixture, all_rows)
    first.expect_offer(
        lambda offer: offer.status == Status.READY and offer.is_fresh, "an offer of fresh rows"
    )
    first.declare_all(first.make_offer(first.latest))
    out_of_turn = first.make_permit(first.latest, 2, {first.target, *first.partners}, set())
    expect_no_entry(
        first,
        out_of_turn,
        "the target gave its fresh rows to the task that started the newest version",
    )

    second.declare_all(second.make_offer())
    second.expect_entry(second.make_permit(0, 2, {second.target, *second.partners}, set()))


@case(
    "10.6.4",
    "a log that has gained one row and lost its oldest stands by its kept snapshot",
    profile=OWNER,
)
def rolling_log_has_added_rows(t: Trial) -> None:
    rows = make_distinct_rows(t, [*ROWS, *OTHER_ROWS])
    fleet = ScriptedFleet(t, lambda fixture: accept_log(fixture, rows[:-1]))
    fleet.enter_total()

    accept_log(fleet.fixture, rows[1:])
    offer = fetch_settled_offer(t, fleet)
    if not offer.is_current or fleet.first_version.id not in (offer.unchanged or ()):
        raise Failed("the target treats a log that has moved on as an edited file")


@case("12.1.3", "a notice about an unreadable file is stored and forwarded", profile=RECORDS)
def unreadable_notice_is_forwarded(t: Trial) -> None:
    card = sign_notice(t.kit.new_member(), TaskNotice(offer_task(t).id, 1, is_unreadable=True))
    send_notices(t, card)
    if card not in collect_cards(t.handshake(needs=(NOTICES,)), Notices):
        raise Failed("the target did not forward the notice")


@case("12.1.3", "an unreadable file does not excuse an expected peer", profile=OWNER)
def unreadable_peer_is_still_expected(t: Trial) -> None:
    expected = t.kit.new_member()
    fleet = ScriptedFleet(t, expected=(expected.peer,))
    send_notices(t, sign_notice(expected, TaskNotice(fleet.scope, 1, is_unreadable=True)))
    fleet.declare_all(fleet.make_offer())
    permit = fleet.first_permit
    expect_no_entry(
        fleet, permit, "the target started without an expected peer whose file is unreadable"
    )

    send_notices(
        t, sign_notice(expected, TaskNotice(fleet.scope, 2, is_excused=True, is_unreadable=True))
    )
    fleet.expect_entry(permit)


def check_restored_peer(
    t: Trial, latest: int, capabilities: Sequence[str], *, is_carried: bool
) -> None:
    """Check the plan for a total with a sleeper and a connected peer that has lost its snapshot,
    and has waited since aggregate 1.
    """
    fleet = ScriptedFleet(t, capabilities=(RESTORED_DEVICES,))
    restored = connect_member(t, None, LEDGER, ABSENT_DEVICES, *capabilities)
    total = fleet.make_total(StandingSnapshot(restored.me.peer, SESSION, 0, 0))
    attendance = Attendance((), (), (), Wait(1, int(t.wall())))
    fleet.declare(
        restored,
        fleet.account,
        Offer(fleet.scope, Status.READY, 0, (), is_fresh=True, attendance=attendance),
    )
    restored.wire.expect_alive()
    fleet.declare_all(fleet.make_offer(latest, total))
    fresh = {fleet.target, *fleet.partners}
    if is_carried:
        carried = {fleet.sleeper, restored.me.peer}
        carry = Carry(total, fleet.partners[0], frozenset(carried))
        fleet.expect_entry(fleet.make_permit(latest, 1, fresh, carried, carry))
    else:
        fleet.expect_entry(fleet.make_permit(latest, 1, {*fresh, restored.me.peer}, set()))


@case("20.1.5", "a peer that has lost its snapshot is carried while its wait lasts", profile=OWNER)
def restored_peer_is_carried(t: Trial) -> None:
    check_restored_peer(t, 2, (RESTORED_DEVICES,), is_carried=True)


@case(
    "20.1.5",
    "the total starts from zero once two updates have carried a peer that has lost its snapshot",
    profile=OWNER,
)
def wait_of_restored_peer_ends(t: Trial) -> None:
    check_restored_peer(t, 3, (RESTORED_DEVICES,), is_carried=False)


@case("20.1.5", "the wait does not end while a participant lacks the capability", profile=OWNER)
def wait_needs_the_capability(t: Trial) -> None:
    check_restored_peer(t, 3, (), is_carried=True)


@case("20.1.5", "a connected peer that is away is carried like a sleeper", profile=OWNER)
def away_peer_is_carried(t: Trial) -> None:
    fleet = ScriptedFleet(t, capabilities=(AWAY_DEVICES,))
    away = connect_member(t, None, LEDGER, ABSENT_DEVICES, AWAY_DEVICES)
    total = fleet.make_total(StandingSnapshot(away.me.peer, SESSION, 0, 0))
    fleet.declare(away, fleet.account, Offer(fleet.scope, Status.PAUSED, 0, (), is_current=True))
    away.wire.expect_alive()
    fleet.declare_all(fleet.make_offer(1, total))
    fresh = {fleet.target, *fleet.partners}
    carried = {fleet.sleeper, away.me.peer}
    carry = Carry(total, fleet.partners[0], frozenset(carried))
    fleet.expect_entry(fleet.make_permit(1, 1, fresh, carried, carry))

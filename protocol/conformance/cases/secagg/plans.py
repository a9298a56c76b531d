"""Cases in which one field of a card, notice, offer or account decides whether the tested peer
issues a permit (SPEC 10.2, 10.3, 12.1, 20).

Each row of the tables has a neighbour that differs in that field and has the opposite outcome.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

from protocol.cards.task_notices import TaskNotice
from protocol.cards.task_requirements import LEDGER
from protocol.release_rule.plans import Plan, Role
from protocol.release_rule.statements import Offer, Stage, Status
from protocol.secagg.attendance import ABSENT_DEVICES, Attendance, Carry, StandingSnapshot

from ...case import case
from ...peer_test_harness import Trial
from ...verdicts import Failed
from ..task_fixtures import OWNER
from ..task_notices import send_notices
from .absent_devices import SESSION, ScriptedFleet, begin_wait
from .cohort_fixtures import connect_member
from .unattended_devices import expect_no_entry, sign_notice

setting_case = partial(case, profile=OWNER, varies_setting=True)

START_TIMEOUT_S: Final = 86_400
"""The time from `created` for which the first aggregate waits for expected peers (SPEC 10.2.3)."""


def check_permit(fleet: ScriptedFleet, permit: bytes, title: str, *, is_due: bool) -> None:
    if is_due:
        fleet.expect_entry(permit)
    else:
        expect_no_entry(fleet, permit, f"the target issued the permit, but {title}")


# The first aggregate


@dataclass(frozen=True, slots=True)
class Start:
    """A task whose members are ready, except for an expected peer that has not connected."""

    clause: str
    title: str
    is_due: bool
    age_s: int = 3600
    authors_notice: Callable[[bytes], TaskNotice] | None = None
    absentees_notice: Callable[[bytes], TaskNotice] | None = None
    has_started: bool = False


STARTED: Final = partial(TaskNotice, sequence=1, is_started=True)

STARTS: Final = (
    Start("10.2.3", "an expected peer is awaited for 24 hours", False, START_TIMEOUT_S - 600),
    Start("10.2.3", "an expected peer is not awaited after 24 hours", True, START_TIMEOUT_S),
    Start("12.1.3", "the author can start a task", True, authors_notice=STARTED),
    Start("12.1.3", "no other member can start a task", False, absentees_notice=STARTED),
    Start("12.1.4", "a member that has contributed ends the wait", True, has_started=True),
    Start(
        "12.1.4",
        "an expected peer that has declared another cluster is not awaited",
        True,
        absentees_notice=partial(TaskNotice, sequence=1, cluster="north"),
    ),
)


def check_start(start: Start, t: Trial) -> None:
    absentee = t.kit.new_member()
    fleet = ScriptedFleet(t, expected=(absentee.peer,), created=int(t.wall()) - start.age_s)
    notices = ((t.kit.founder, start.authors_notice), (absentee, start.absentees_notice))
    send_notices(t, *(sign_notice(signer, make(fleet.scope)) for signer, make in notices if make))
    attendance = Attendance((), (), (), has_started=start.has_started or None)
    fleet.declare_all(replace(fleet.make_offer(), attendance=attendance))
    check_permit(fleet, fleet.first_permit, start.title, is_due=start.is_due)


@setting_case("10.2.3", "an aggregate waits for a connected peer that is loading or running")
def busy_peer_is_awaited(t: Trial) -> None:
    fleet = ScriptedFleet(t)
    busy = connect_member(t, None, LEDGER, ABSENT_DEVICES)
    # A new version is numbered above the members' `highest`, which need not be the target's.
    fleet.account = replace(fleet.account, highest=7)
    fresh = {fleet.target, *fleet.partners, busy.me.peer}
    permits = [fleet.make_permit(0, 8, peers, set()) for peers in (fresh, fresh - {busy.me.peer})]
    for status in (Status.LOADING, Status.RUNNING):
        fleet.declare(busy, fleet.account, replace(fleet.make_offer(), status=status))
        busy.wire.expect_alive()
        fleet.declare_all(fleet.make_offer())
        for permit in permits:
            expect_no_entry(fleet, permit, f"the target did not wait for a peer that is {status}")
    fleet.declare(busy, fleet.make_offer())
    fleet.expect_entry(permits[0])


# Repeats of a version


@dataclass(frozen=True, slots=True)
class Member:
    """A member's declarations after an aggregate of the first version."""

    offers: str | None = "unchanged"
    """The list of its offer that names the version."""
    is_current: bool = True
    may_correct: bool = False
    has_left: bool = False
    stage: Stage = Stage.PROTECTED
    acknowledges: bool = False
    """True if it acknowledges the last member's waiver."""
    exposed_through: int | None = None
    is_truncated: bool = False


@dataclass(frozen=True, slots=True)
class Repeat:
    """The three members' declarations, and whether those who stay may then repeat the version."""

    clause: str
    title: str
    is_due: bool
    members: tuple[Member, Member, Member]


CURRENT: Final = Member()
WITNESS: Final = Member(acknowledges=True)
CORRECTING: Final = Member("correctable", is_current=False, may_correct=True)
LEFT: Final = Member(None, is_current=False, has_left=True)
WAIVING: Final = replace(LEFT, stage=Stage.WAIVING)
WAIVED: Final = replace(LEFT, stage=Stage.WAIVED)

REPEATS: Final = (
    Repeat("10.2.3", "nothing is due while all members are current", False, (CURRENT,) * 3),
    Repeat(
        "10.2.3",
        "a version is repeated for a member that is not current",
        True,
        (CURRENT, CURRENT, Member(is_current=False)),
    ),
    Repeat(
        "10.2.2", "an approved correction repeats a version", True, (CURRENT, CURRENT, CORRECTING)
    ),
    Repeat(
        "10.2.2",
        "a correction needs its owner's approval",
        False,
        (CURRENT, CURRENT, replace(CORRECTING, may_correct=False)),
    ),
    Repeat(
        "10.2.4",
        "a kept snapshot stands in for changed rows",
        True,
        (CURRENT, CORRECTING, Member("copies", is_current=False)),
    ),
    Repeat(
        "10.2.4",
        "changed rows without a kept snapshot prevent a repeat",
        False,
        (CURRENT, CORRECTING, Member(None, is_current=False)),
    ),
    Repeat(
        "10.3.1", "a version is repeated without a waived member", True, (CURRENT, CURRENT, WAIVED)
    ),
    Repeat(
        "10.3.1",
        "an approved waiver that has not begun permits no repeat",
        False,
        (WITNESS, WITNESS, replace(LEFT, stage=Stage.APPROVED)),
    ),
    Repeat(
        "10.2.1",
        "an exposed member is no anchor of a repeat",
        False,
        (CURRENT, Member(exposed_through=1), WAIVED),
    ),
    Repeat(
        "10.3.2",
        "a waiver is in effect with a quorum of witnesses",
        True,
        (WITNESS, WITNESS, WAIVING),
    ),
    Repeat(
        "10.3.2",
        "a waiver is not in effect with one witness fewer",
        False,
        (WITNESS, CURRENT, WAIVING),
    ),
    Repeat(
        "10.3.2",
        "the waiver of a truncated account is not in effect",
        False,
        (WITNESS, WITNESS, replace(WAIVING, is_truncated=True)),
    ),
)


def check_repeat(repeat: Repeat, t: Trial) -> None:
    fleet = ScriptedFleet(t)
    fleet.enter_total()
    version = fleet.first_version
    last_input = fleet.members[-1].me.peer + fleet.scope
    roles = dict.fromkeys(version.members, Role.UNCHANGED)
    # All members have completed the same aggregate as the target.
    completed = replace(fleet.last_offer, unchanged=None, is_fresh=None, request=None)
    for member in fleet.members:
        fleet.declare(member, replace(completed, status=Status.LOADING))
        member.wire.expect_alive()
    for member, state in zip(fleet.members, repeat.members, strict=True):
        account = replace(
            fleet.account,
            stage=state.stage,
            versions=(version,),
            acknowledged=(last_input,) if state.acknowledges else None,
            exposed_through=state.exposed_through,
            is_truncated=state.is_truncated or None,
        )
        offer = replace(
            completed,
            status=Status.LEFT if state.has_left else Status.READY,
            is_current=state.is_current or None,
            unchanged=(version.id,) if state.offers == "unchanged" else None,
            copies=(version.id,) if state.offers == "copies" else None,
            correctable=(version.id,) if state.offers == "correctable" else None,
            may_correct=state.may_correct or None,
        )
        fleet.declare(member, account, offer)
        if state.has_left:
            del roles[member.me.peer]
    permit = Plan(version, roles).digest(fleet.scope, fleet.latest)
    check_permit(fleet, permit, repeat.title, is_due=repeat.is_due)


for _start in STARTS:
    setting_case(_start.clause, _start.title)(partial(check_start, _start))
for _repeat in REPEATS:
    setting_case(_repeat.clause, _repeat.title)(partial(check_repeat, _repeat))


@setting_case("10.2.5", "a version is void once its `quorum` − 1 members have renounced it")
def renounced_version_is_void(t: Trial) -> None:
    fleet = ScriptedFleet(t)
    void = replace(fleet.first_version, number=2)
    valid = replace(fleet.first_version, number=3, quorum=void.quorum + 1)
    *renouncers, entered = fleet.members
    account = replace(fleet.account, highest=3)
    for member in renouncers:
        fleet.declare(member, replace(account, renounced=(void.id, valid.id)))
        member.wire.expect_alive()
    fleet.declare(entered, replace(account, versions=(void, valid)))
    what = "an offer to enter a version of the quorum 4 that two members have renounced"
    answer = fleet.expect_offer(lambda offer: valid.id in (offer.unchanged or ()), what)
    if void.id in (answer.unchanged or ()):
        raise Failed("the target offers to enter a void version")


@setting_case("20.1.4", "a member that has left and can subtract its snapshot joins the cohort")
def leaver_subtracts(t: Trial) -> None:
    fleet = ScriptedFleet(t)
    leaver = connect_member(t, None, LEDGER, ABSENT_DEVICES)
    total = fleet.make_total(StandingSnapshot(leaver.me.peer, SESSION, 0, 0))
    attendance = Attendance((), (SESSION,), (), can_subtract=True)
    offer = Offer(fleet.scope, Status.LEFT, 0, (), attendance=attendance)
    fleet.declare(leaver, fleet.account, offer)
    leaver.wire.expect_alive()
    fleet.declare_all(fleet.make_offer(1, total))
    carried = {fleet.sleeper}
    carry = Carry(total, fleet.partners[0], frozenset(carried), frozenset([leaver.me.peer]))
    fleet.expect_entry(fleet.make_permit(1, 1, {fleet.target, *fleet.partners}, carried, carry))


@setting_case("20.3.1", "an update waits for `wait_for_absent` seconds, and no longer")
def wait_has_the_cards_length(t: Trial) -> None:
    wait_s = 1800
    fleet = ScriptedFleet(t, wait_for_absent=wait_s)
    report_start = begin_wait(t, fleet)
    permit = fleet.make_permit(1, 1, {fleet.target, *fleet.partners}, set())
    report_start(int(t.wall()) - wait_s + 120)
    expect_no_entry(fleet, permit, "the target ended the wait two minutes early")
    report_start(int(t.wall()) - wait_s)
    fleet.expect_entry(permit)

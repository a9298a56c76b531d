"""Cases for joining secure aggregation cohorts and for the rules on releasing a masked input
(SPEC 4.23, 5.9.3 to 5.9.5).

A tested peer sends COLLECT as soon as it contributes. To verify that it withheld its input, a case
starts another cohort and checks that the first COLLECT refers to that one.
"""

from __future__ import annotations

from typing import Final

from protocol.cards.tasks import Thresholds
from protocol.frames import encode_frame
from protocol.messages import Collect, Entry, Share, Total

from ...case import Level, case
from ...fixtures import ROWS
from ...peer_test_harness import Trial
from ...verdicts import Failed
from ..data_changes_and_leaving import OBSERVE_S
from ..dissemination import drain
from ..exchange_fixtures import POLL_S, READY_S
from ..task_fixtures import OWNER
from .cohort_fixtures import (
    MEMBERS,
    OTHER_ROWS,
    CohortMember,
    ScriptedCohort,
    accept_secagg_task,
    announce_members,
    compute_statistics,
    connect_member,
    connect_secagg,
    get_shared_task,
    make_cohort,
    make_fresh_cohort,
    start_new_task,
)

UNKNOWN_COHORT: Final = bytes(range(64))
"""A value of ENTRY's `last` field that refers to a cohort unknown to all other members."""


def contribute_once(t: Trial) -> ScriptedCohort:
    """Create a secure aggregation task, let the tested peer contribute to its first session, then
    abort the session and return it.
    """
    return start_new_task(t).abort()


def check_withheld(cohort: ScriptedCohort) -> None:
    """Have all simulated members join a secure aggregation session, and check that the tested peer
    withholds its masked input.
    """
    cohort.send_entries()
    cohort.expect_no_contribution()


# Joining cohorts.


@case(
    "5.9.3",
    "the target joins a cohort by sending every member ENTRY with a fresh key",
    profile=OWNER,
)
def fresh_key_per_cohort(t: Trial) -> None:
    cohort = make_fresh_cohort(t, get_shared_task(t))
    if cohort.open().expect_entry().key == cohort.next().open().expect_entry().key:
        raise Failed("the target reused a key in two cohorts")


@case(
    "5.9.3",
    "the target abandons a cohort for a higher one announced by a single member",
    profile=OWNER,
)
def highest_cohort_wins(t: Trial) -> None:
    lower = make_fresh_cohort(t, get_shared_task(t))
    higher = lower.next()
    higher.open()
    lower.send_entries()
    higher.start().abort()


@case("5.9.3", "a new cohort is joined after the running aggregation ends", profile=OWNER)
def cohorts_are_sequential(t: Trial) -> None:
    cohort = make_fresh_cohort(t, get_shared_task(t)).start()
    later = cohort.next()
    later.send_entries()
    cohort.send_inputs()
    later.expect_contribution()
    later.abort()


@case("5.9.3", "ENTRY is resent to a member that reconnects", profile=OWNER)
def entry_resent(t: Trial) -> None:
    cohort = make_fresh_cohort(t, get_shared_task(t))
    before, again = cohort.open().expect_entry(), cohort.members[1]
    again.wire.link.close()
    again.wire = connect_secagg(t, again.me)
    if again.wire.expect(Entry, number=cohort.roster.number).key != before.key:
        raise Failed("the target changed its key within a cohort")


def check_first_entry(cohort: ScriptedCohort) -> None:
    """Invite the tested peer to this secure aggregation session, and check that its next join
    message (ENTRY) is for this session rather than an earlier one.
    """
    cohort.send_entries(cohort.members[:1])
    cohort.members[0].wire.expect(Entry, number=cohort.roster.number)


@case("5.9.3", "a cohort with an impossibly high number is not joined", profile=OWNER)
def impossible_cohort_number(t: Trial) -> None:
    cohort = make_fresh_cohort(t, get_shared_task(t))
    cohort.send_entries(number=2**52)
    check_first_entry(cohort.next())


@case("5.9.3", "a cohort below the minimum size is not joined", profile=OWNER)
def undersized_cohort(t: Trial) -> None:
    few = make_fresh_cohort(t, get_shared_task(t), MEMBERS - 2)
    few.send_entries()
    check_first_entry(few.next(connect_member(t)))


@case("5.9.3", "a cohort that excludes the target is not joined", profile=OWNER)
def cohort_without_target(t: Trial) -> None:
    cohort = make_fresh_cohort(t, get_shared_task(t), MEMBERS)
    cohort.send_entries(
        members=tuple(sorted(participant.me.peer for participant in cohort.members))
    )
    check_first_entry(cohort.next())


@case(
    "5.9.2",
    "the target starts a cohort once enough peers participate",
    profile=OWNER,
    level=Level.SHOULD,
)
def target_starts_cohort(t: Trial) -> None:
    others = announce_members(t, accept_secagg_task(t))
    members = tuple(sorted([t.kit.target.peer, *(cohort.me.peer for cohort in others)]))
    others[0].wire.expect(Entry, READY_S, starter=t.kit.target.peer, members=members)


# Contribution history in ENTRY.


def check_last(cohort: ScriptedCohort, last: bytes | None) -> None:
    """Check that the tested peer's join message (ENTRY) reports `last` as the previous secure
    aggregation session to which it contributed.
    """
    found = cohort.expect_entry().last
    if found != last:
        raise Failed(
            f"`last` is {'absent' if found is None else found.hex()}, not {'absent' if last is None else last.hex()}"
        )


def wait_for_last(cohort: ScriptedCohort, last: bytes | None) -> ScriptedCohort:
    """Wait until the tested peer reports `last` as the latest secure aggregation session that used
    its data.

    The peer reports this when it joins a session, so this function keeps proposing sessions and
    returns the final one.
    """
    deadline = cohort.trial.clock() + READY_S
    while (
        cohort := cohort.next().open()
    ).expect_entry().last != last and cohort.trial.clock() < deadline:
        cohort.members[0].wire.pause(POLL_S)
    check_last(cohort, last)
    return cohort


@case(
    "5.9.4",
    "`last` is absent for fresh rows and names the cohort after a contribution",
    profile=OWNER,
)
def last_contribution(t: Trial) -> None:
    cohort = start_new_task(t)
    check_last(cohort, None)
    later = cohort.next()
    later.send_entries(later.members[:1])
    cohort.abort()
    check_last(later, cohort.last)


@case("5.9.4", "after too few rows change, the target keeps using its previous rows", profile=OWNER)
def few_changes(t: Trial) -> None:
    cohort = contribute_once(t)
    cohort.fixture.accept([*ROWS[2:], *OTHER_ROWS[:2]])
    later, deadline = cohort, t.clock() + OBSERVE_S
    while t.clock() < deadline:
        check_last(later := later.next().open(), cohort.last)
        later.members[0].wire.pause(POLL_S)
    later.start().check_input(later.collect(later.members[0]), compute_statistics(ROWS))


@case(
    "5.9.4",
    "sufficiently changed rows are fresh, but reverted rows are neither fresh nor the latest",
    profile=OWNER,
)
def reverted_rows(t: Trial) -> None:
    cohort = contribute_once(t)
    cohort.fixture.accept(OTHER_ROWS)
    later = wait_for_last(cohort, None).start().abort()
    cohort.fixture.accept(ROWS)
    wait_for_last(later, bytes(64))


# The release rule.


@case("5.9.5", "the input is withheld if a member sends ENTRY on behalf of another", profile=OWNER)
def impersonated_entry(t: Trial) -> None:
    cohort = make_fresh_cohort(t, get_shared_task(t), MEMBERS)
    silent = cohort.members.pop()
    cohort.send_entries()
    cohort.members[0].wire.send_messages(cohort.entry(silent))
    check_withheld(cohort)


@case("5.9.5", "the input is withheld if two members share a key", profile=OWNER)
def duplicate_key(t: Trial) -> None:
    cohort = make_fresh_cohort(t, get_shared_task(t), MEMBERS)
    twin = cohort.members[-1].me.peer
    cohort.secrets[twin] = cohort.secrets[cohort.members[0].me.peer]
    check_withheld(cohort)


@case("5.9.5", "the input is withheld if only two of four inputs are fresh", profile=OWNER)
def too_few_fresh_inputs(t: Trial) -> None:
    cohort = make_fresh_cohort(t, get_shared_task(t))
    cohort.members[-1].last = UNKNOWN_COHORT
    check_withheld(cohort)


@case(
    "5.9.5",
    "the input is withheld with three fresh inputs and two possible colluders",
    profile=OWNER,
)
def more_colluders(t: Trial) -> None:
    cohort = start_new_task(t, thresholds=Thresholds(1, MEMBERS, None, 2)).abort()
    later = cohort.next(connect_member(t))
    later.members[0].last = UNKNOWN_COHORT
    check_withheld(later)


def make_aborted_cohort(t: Trial, count: int = MEMBERS - 1) -> ScriptedCohort:
    """Return a secure aggregation session that was aborted after all members contributed, but
    before the tested peer obtained the sum.
    """
    cohort = make_fresh_cohort(t, get_shared_task(t), count).start().abort()
    for participant in cohort.members:
        participant.last = cohort.last
    return cohort


@case(
    "5.9.5",
    "an aborted session is retried with the same members and rows",
    profile=OWNER,
    level=Level.SHOULD,
)
def retry_after_abort(t: Trial) -> None:
    make_aborted_cohort(t).next().start().abort()


@case("5.9.5", "the input is withheld if a completed session is repeated", profile=OWNER)
def no_retry_after_success(t: Trial) -> None:
    cohort = make_aborted_cohort(t).next().start()
    again = cohort.next()
    again.send_entries()
    cohort.send_inputs()
    again.expect_entry()
    check_withheld(again)


@case("5.9.5", "the input is withheld if a retry replaces a member", profile=OWNER)
def retry_with_other_member(t: Trial) -> None:
    cohort = make_aborted_cohort(t)
    check_withheld(make_cohort(t, cohort.fixture, [*cohort.members[:-1], connect_member(t)]))


@case("5.9.5", "the input is withheld if the target's rows changed before a retry", profile=OWNER)
def retry_with_other_rows(t: Trial) -> None:
    cohort = contribute_once(t)
    for participant in cohort.members:
        participant.last = cohort.last
    cohort.fixture.accept(OTHER_ROWS)
    check_withheld(wait_for_last(cohort, None))


@case(
    "5.9.5",
    "the input is released if a new member waives the release rule",
    profile=OWNER,
    level=Level.SHOULD,
)
def join_with_waiver(t: Trial) -> None:
    cohort = make_aborted_cohort(t).next(connect_member(t))
    cohort.send_entries(cohort.members[-1:], at_once=True)
    cohort.send_entries(cohort.members[:-1])
    cohort.expect_contribution()
    cohort.abort()


@case(
    "5.9.5",
    "the input is withheld if only one of two new members waives the release rule",
    profile=OWNER,
)
def join_without_waiver(t: Trial) -> None:
    cohort = make_aborted_cohort(t).next(connect_member(t), connect_member(t))
    consenting = cohort.members.pop()
    cohort.send_entries([consenting], at_once=True)
    check_withheld(cohort)


@case(
    "5.9.5",
    "the input is released if a departing member waives the release rule",
    profile=OWNER,
    level=Level.SHOULD,
)
def leave_with_waiver(t: Trial) -> None:
    cohort, leaver = remove_member(t)
    leaver.wire.send_messages(
        cohort.entry(cohort.members[0], last=None, at_once=True, key=t.kit.xid() + t.kit.xid())
    )
    cohort.start().abort()


@case("5.9.5", "the input is withheld if a member leaves without a waiver", profile=OWNER)
def leave_without_waiver(t: Trial) -> None:
    check_withheld(remove_member(t)[0])


def remove_member(t: Trial) -> tuple[ScriptedCohort, CohortMember]:
    """Set up a secure aggregation test in which one simulated member leaves after the tested peer
    has contributed.

    Return (a new session for the remaining members, the member that left).
    """
    cohort = make_aborted_cohort(t, MEMBERS)
    leaver = cohort.members.pop()
    return cohort.next(), leaver


@case(
    "5.9.5",
    "inputs stay fresh after an aborted session to which the target did not contribute",
    profile=OWNER,
    level=Level.SHOULD,
)
def fresh_after_abort(t: Trial) -> None:
    cohort = contribute_once(t)
    cohort.fixture.accept(OTHER_ROWS)
    later = wait_for_last(cohort, None)
    for participant in later.members:
        participant.last = later.last
    again = later.next()
    again.send_entries(is_again=True)
    again.expect_contribution()
    again.abort()


@case(
    "5.9.5",
    "inputs are not fresh after an aborted session to which the target contributed",
    profile=OWNER,
)
def stale_after_abort(t: Trial) -> None:
    cohort = contribute_once(t)
    cohort.fixture.accept(OTHER_ROWS)
    later = wait_for_last(cohort, None).next()
    for participant in later.members:
        participant.last = cohort.last
    later.send_entries(is_again=True)
    later.expect_no_contribution()


# Capabilities and malformed messages.


@case("4.23.1", "a member without the `sums` capability receives no ENTRY", profile=OWNER)
def sums_capability_required(t: Trial) -> None:
    fixture, me = get_shared_task(t), t.kit.new_member()
    plain = CohortMember(me, t.handshake(me))
    cohort = make_cohort(t, fixture, [connect_member(t), connect_member(t), plain])
    check_first_entry(cohort)
    if any(isinstance(message, Entry) for message in drain(plain.wire)):
        raise Failed("the target sent ENTRY to a peer without the capability")


@case("4.23.1", "malformed ENTRY, COLLECT, SHARE and TOTAL are skipped", profile=OWNER)
def malformed_messages(t: Trial) -> None:
    wire = connect_secagg(t, t.kit.new_member())
    for kind in (Entry, Collect, Share, Total):
        for payload in (b"", b"\xc1", b"\x80", b"\x81\xa3xid\xc4\x00"):
            wire.send(encode_frame(kind.TYPE, payload))
    wire.expect_alive()

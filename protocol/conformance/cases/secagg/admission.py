"""Cases for joining secure aggregation cohorts and for the rules on releasing a masked input
(SPEC 4.23, 5.9.2 to 5.9.5).

A tested peer sends COLLECT as soon as it contributes. To verify that it withheld its input, a case
starts another cohort and checks that the first COLLECT refers to that one.
"""

from __future__ import annotations

from typing import Any

from protocol.cards.tasks import Thresholds
from protocol.frames import encode_frame
from protocol.messages import Collect, Entry, Share, Total

from ...case import Level, case
from ...peer_test_harness import Trial
from ...verdicts import Failed
from ..dissemination import drain
from ..exchange_fixtures import READY_S
from ..task_fixtures import OWNER
from .cohort_fixtures import (
    MEMBERS,
    MIN_ROWS,
    CohortMember,
    ScriptedCohort,
    accept_secagg_task,
    connect_member,
    connect_secagg,
    make_fresh_cohort,
    make_unplanned_cohort,
)


def check_withheld(cohort: ScriptedCohort) -> None:
    """Have all simulated members join a secure aggregation session, and check that the tested peer
    withholds its masked input.
    """
    cohort.open().send_entries()
    cohort.expect_no_contribution()


# Joining cohorts.


@case(
    "5.9.3",
    "the target joins a cohort by sending every member ENTRY with a fresh key",
    profile=OWNER,
)
def fresh_key_per_cohort(t: Trial) -> None:
    cohort = make_fresh_cohort(t, accept_secagg_task(t))
    if cohort.open().expect_entry().key == cohort.next().open().expect_entry().key:
        raise Failed("the target reused a key in two cohorts")


@case(
    "5.9.3",
    "the target abandons a cohort for a higher one announced by a single member",
    profile=OWNER,
)
def highest_cohort_wins(t: Trial) -> None:
    lower = make_fresh_cohort(t, accept_secagg_task(t)).open()
    higher = lower.next()
    higher.open()
    lower.send_entries()
    higher.start().abort()


@case("5.9.3", "a new cohort is joined after the running aggregation ends", profile=OWNER)
def cohorts_are_sequential(t: Trial) -> None:
    cohort = make_fresh_cohort(t, accept_secagg_task(t)).start_statistics()
    later = cohort.next()
    later.send_entries()
    later.members[0].wire.expect_alive()
    cohort.send_inputs()
    later.expect_entry()
    later.start().abort()


@case("5.9.3", "ENTRY is resent to a member that reconnects", profile=OWNER)
def entry_resent(t: Trial) -> None:
    # A target with a permit could resend ENTRY merely because the permit has changed.
    cohort = make_idle_cohort(t)
    cohort.send_entries(cohort.members[:1])
    again = cohort.members[1]
    before = again.wire.expect(Entry, number=cohort.roster.number)
    again.wire.link.close()
    again.wire = connect_secagg(t, again.me)
    if again.wire.expect(Entry, number=cohort.roster.number).key != before.key:
        raise Failed("the target changed its key within a cohort")


def make_idle_cohort(t: Trial, count: int = MEMBERS - 1, **changes: Any) -> ScriptedCohort:
    """Return a session of a new task, in which the tested peer sends ENTRY only as an answer."""
    fixture = accept_secagg_task(t, **changes)
    return make_unplanned_cohort(t, fixture, [connect_member(t) for _ in range(count)])


def check_first_entry(cohort: ScriptedCohort) -> None:
    """Invite the tested peer to this secure aggregation session, and check that its next join
    message (ENTRY) is for this session rather than an earlier one.
    """
    cohort.send_entries(cohort.members[:1])
    cohort.members[0].wire.expect(Entry, number=cohort.roster.number)


@case("5.9.3", "a cohort with an impossibly high number is not joined", profile=OWNER)
def impossible_cohort_number(t: Trial) -> None:
    cohort = make_idle_cohort(t)
    cohort.send_entries(number=2**52)
    check_first_entry(cohort.next())


@case("5.9.3", "a cohort below the minimum size is not joined", profile=OWNER)
def undersized_cohort(t: Trial) -> None:
    few = make_idle_cohort(t, MEMBERS - 2, thresholds=Thresholds(MIN_ROWS, MEMBERS, colluders=2))
    few.send_entries()
    check_first_entry(few.next(connect_member(t)))


@case("5.9.3", "a cohort that excludes the target is not joined", profile=OWNER)
def cohort_without_target(t: Trial) -> None:
    cohort = make_idle_cohort(t, MEMBERS)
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
    cohort = make_fresh_cohort(t, accept_secagg_task(t))
    wire = cohort.members[0].wire
    wire.expect(Entry, READY_S, starter=t.kit.target.peer, members=cohort.roster.members)


# Conditions for a contribution.


@case("5.9.5", "the input is withheld if a member sends ENTRY on behalf of another", profile=OWNER)
def impersonated_entry(t: Trial) -> None:
    cohort = make_fresh_cohort(t, accept_secagg_task(t), MEMBERS)
    *others, silent = cohort.open().members
    cohort.send_entries(others)
    others[0].wire.send_messages(cohort.entry(silent))
    cohort.expect_no_contribution()


@case("5.9.5", "the input is withheld if two members share a key", profile=OWNER)
def duplicate_key(t: Trial) -> None:
    cohort = make_fresh_cohort(t, accept_secagg_task(t), MEMBERS)
    twin = cohort.members[-1].me.peer
    cohort.secrets[twin] = cohort.secrets[cohort.members[0].me.peer]
    check_withheld(cohort)


@case("5.9.5", "the input is withheld if a member sends no permit", profile=OWNER)
def missing_permit(t: Trial) -> None:
    cohort = make_fresh_cohort(t, accept_secagg_task(t)).open()
    cohort.send_entries(cohort.members[-1:], permit=None, at_once=True)
    cohort.send_entries(cohort.members[:-1])
    cohort.expect_no_contribution()


# Capabilities and malformed messages.


@case("4.23.1", "a member without the `sums` capability receives no ENTRY", profile=OWNER)
def sums_capability_required(t: Trial) -> None:
    fixture, me = accept_secagg_task(t), t.kit.new_member()
    plain = CohortMember(me, t.handshake(me))
    cohort = make_unplanned_cohort(t, fixture, [connect_member(t), connect_member(t), plain])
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

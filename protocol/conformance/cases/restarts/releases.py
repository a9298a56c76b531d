"""Cases for the record of released rows, and for the snapshots and totals, that a participant in
secure tasks keeps across a restart (SPEC 5.9, 10, 20).

A peer that forgets a release offers the same rows as fresh again, and the difference of two
aggregates then reveals another member's rows.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from protocol.cards.task_requirements import LEDGER
from protocol.release_rule.statements import Offer, Statements, Status, Version, open_statement
from protocol.secagg import masking
from protocol.secagg.attendance import ABSENT_DEVICES, Attendance, Carry, StandingSnapshot

from ...fixtures import ROWS
from ...peer_test_harness import Trial
from ...verdicts import Failed
from ..dissemination import collect_cards
from ..secagg.absent_devices import ScriptedFleet
from ..secagg.cohort_fixtures import (
    OTHER_ROWS,
    SCALING,
    ScriptedCohort,
    connect_secagg,
    make_distinct_rows,
)
from ..secagg.unattended_devices import accept_log
from .fixtures import restart_case, restart_target

WIDE_DIGITS: Final = 7
"""Number of words in a wide value (SPEC 11.2.1)."""


class RestartedFleet(ScriptedFleet):
    """A task that carries totals, in which the target reads a log of `rows`."""

    def __init__(self, t: Trial, rows: Sequence[Sequence[float]]) -> None:
        super().__init__(t, lambda fixture: accept_log(fixture, rows))

    def restart(self) -> None:
        restart_target(self._trial)
        self.reconnect()

    def reconnect(self) -> None:
        """Connect the members again. They return none of the target's statements to it."""
        for member in self.members:
            member.wire = connect_secagg(self._trial, member.me, LEDGER, ABSENT_DEVICES)

    def interrupt_second_step(self) -> ScriptedCohort:
        """Restart the target as soon as it has contributed to step 1, and return the session."""
        cohort = self.start_first_session()
        self._complete_step(cohort)
        point = masking.hash_arrays({"moments": SCALING})
        replace(cohort, step=1, point=point).expect_contribution()
        self.restart()
        return cohort

    def expect_stale_offer(self) -> Offer:
        """Return the target's next ready offer, and check that it does not offer fresh rows."""
        offer = self.expect_offer(lambda offer: offer.status == Status.READY, "a ready offer")
        if offer.is_fresh:
            raise Failed("after the restart, the target offers released rows as fresh")
        return offer

    def check_version_is_recorded(self, version: Version) -> None:
        """Check that the target's account of the task's dataset lists a version."""
        wire = self._trial.handshake(needs=(LEDGER, ABSENT_DEVICES))
        for signer, statement in map(open_statement, collect_cards(wire, Statements)):
            account = statement.account
            if signer != self.target or account is None or self.scope not in account.scopes:
                continue
            if account.highest >= version.number and version in account.versions:
                return
        raise Failed("after the restart, the target's account lacks a version that it has entered")


@restart_case(
    "10.2.2", "after a restart: rows whose masked input was just sent are recorded and not fresh"
)
def release_survives(t: Trial) -> None:
    fleet = RestartedFleet(t, make_distinct_rows(t))
    fleet.start_first_session().expect_contribution()
    fleet.restart()
    offer = fleet.expect_stale_offer()
    if fleet.first_version.id not in (offer.unchanged or ()):
        raise Failed("after the restart, the target cannot repeat the version that it has entered")
    fleet.check_version_is_recorded(fleet.first_version)
    origins = offer.attendance.versions if offer.attendance is not None else ()
    if not any(entry.version == fleet.first_version.id for entry in origins):
        raise Failed("after the restart, the target's offer lacks the origins of its version")


@restart_case("5.9.9", "after a restart: an interrupted session with a permit is not joined again")
def interrupted_cohort_is_refused(t: Trial) -> None:
    fleet = RestartedFleet(t, make_distinct_rows(t))
    cohort = fleet.start_first_session()
    cohort.expect_contribution()
    fleet.restart()
    fleet.expect_stale_offer()
    cohort.send_entries(permit=cohort.expect_entry().permit)
    member = cohort.members[0]
    cohort.expect_refusal(member, cohort.send_collect(member))


@restart_case(
    "10.6.1",
    "after a restart: released rows are not fresh in a new task, although the first is erased",
)
def release_survives_erasure(t: Trial) -> None:
    rows = make_distinct_rows(t)
    first = RestartedFleet(t, rows)
    first.enter_total()
    first.fixture.erase()
    first.restart()
    second = RestartedFleet(t, rows)
    second.reconnect()
    second.expect_stale_offer()
    second.check_version_is_recorded(first.first_version)
    second.fixture.leave()
    accept_log(first.fixture, rows)
    first.expect_stale_offer()


@restart_case("10.6.2", "after a restart: a peer with one added row stands by its kept snapshot")
def kept_snapshot_survives(t: Trial) -> None:
    rows = make_distinct_rows(t, [*ROWS, OTHER_ROWS[0]])
    fleet = RestartedFleet(t, rows[:-1])
    fleet.enter_total()
    accept_log(fleet.fixture, rows)
    fleet.restart()
    offer = fleet.expect_stale_offer()
    if offer.number != fleet.latest or offer.members != fleet.first_version.members:
        raise Failed("after the restart, the target's offer lacks its last aggregate")
    if not offer.is_current or fleet.first_version.id not in (offer.unchanged or ()):
        raise Failed("after the restart, the target does not offer its kept snapshot")


@restart_case("20.1.3", "after a restart: a snapshot whose step 1 was just sent can be replaced")
def snapshot_survives(t: Trial) -> None:
    fleet = RestartedFleet(t, make_distinct_rows(t))
    cohort = fleet.interrupt_second_step()

    # The members have completed the session without the target, so their total lists its snapshot.
    session = cohort.digest[:16]
    attendance = fleet.expect_stale_offer().attendance
    if attendance is None or session not in attendance.kept:
        raise Failed("after the restart, the target does not keep the snapshot that it has sent")
    fleet.latest = cohort.roster.number
    fleet.account = replace(fleet.account, highest=1)
    total = fleet.make_total(StandingSnapshot(fleet.target, session, 1, 0))
    if any(words.any() for words in fleet.carry_sleeper(total)):
        raise Failed(
            "after the restart, the target does not subtract the snapshot that it has sent"
        )


@restart_case(
    "20.1.3",
    "after two restarts: the holder has added its total, and neither batch of rows is fresh",
)
def total_survives(t: Trial) -> None:
    rows = make_distinct_rows(t, [*ROWS, *OTHER_ROWS])
    fleet = RestartedFleet(t, rows[: len(ROWS)])
    _, (first_sum, _) = fleet.enter_total()
    accept_log(fleet.fixture, rows)
    sleeper = fleet.members.pop().me.peer
    fleet.restart()
    offer = fleet.expect_offer(
        lambda offer: offer.status == Status.READY and offer.is_fresh, "an offer of fresh rows"
    )
    if offer.attendance is None or not offer.attendance.total:
        raise Failed("after the restart, the target does not offer the total that it has computed")

    # The members have missed the end of the session, so only the target holds the total.
    total = offer.attendance.total
    attendance = Attendance((), (total[0].session,), ())
    fleet.declare_all(replace(fleet.make_offer(), attendance=attendance))
    fresh = {fleet.target, *(member.me.peer for member in fleet.members)}
    carry = Carry(total, fleet.target, frozenset([sleeper]))
    _, (second_sum, _) = fleet.run_session(
        fleet.make_permit(fleet.latest, 2, fresh, {sleeper}, carry)
    )

    # The members' inputs are zero, and the wide values begin with the number of rows.
    row_count = slice(SCALING.size, SCALING.size + WIDE_DIGITS)
    if second_sum[row_count].tolist() != (2 * first_sum[row_count]).tolist():
        raise Failed("after the restart, the target's input does not hold the total")
    fleet.restart()
    fleet.expect_stale_offer()


@restart_case("20.1.4", "after a restart: a secure task that was left stays left")
def secure_departure_survives(t: Trial) -> None:
    fleet = RestartedFleet(t, make_distinct_rows(t))
    total, snapshot = fleet.enter_total()
    snapshot[0][0] = 0  # The announcement of single words is not part of the snapshot.
    fleet.fixture.leave()
    fleet.restart()
    offer = fleet.expect_offer(lambda offer: offer.status != Status.LOADING, "an offer")
    if offer.status != Status.LEFT:
        raise Failed(f"after the restart, a peer that has left offers the status {offer.status}")
    if offer.attendance is None or not offer.attendance.can_subtract:
        return  # A peer need not offer to subtract its snapshot.
    inputs = fleet.carry_sleeper(total, has_left=True)
    if any((before + after).any() for before, after in zip(snapshot, inputs, strict=True)):
        raise Failed("after the restart, the target's input does not cancel its snapshot")

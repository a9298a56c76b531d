"""Conformance tests for keeping absent devices in a securely aggregated model (SPEC 20)."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import count
from typing import Any, Final

import numpy as np

from protocol.backward_compat import LATER_CARDS
from protocol.cards.task_requirements import LEDGER
from protocol.cards.tasks import Thresholds
from protocol.membership.identity import PeerId
from protocol.messages import Entry
from protocol.release_rule.plans import Plan, Role
from protocol.release_rule.statements import (
    Account,
    Offer,
    Stage,
    Statements,
    Status,
    Version,
    open_statement,
)
from protocol.secagg import masking
from protocol.secagg.attendance import (
    ABSENT_DEVICES,
    Attendance,
    Carry,
    StandingSnapshot,
    VersionOrigins,
    Wait,
)
from protocol.secagg.cohort import Cohort
from protocol.secagg.masking import FixedPointVector
from protocol.secagg.session import SUMS

from ....release_rule.plans import OFFLINE_GRACE_S
from ...case import case
from ...fixtures import ROWS
from ...peer_test_harness import Trial
from ...verdicts import Failed
from ..dissemination import RECORDS, collect_cards
from ..exchange_fixtures import READY_S
from ..task_fixtures import OWNER, TaskFixture, offer_task
from .cohort_fixtures import (
    CARD,
    MIN_ROWS,
    SCALING,
    CohortMember,
    ScriptedCohort,
    compute_statistics,
    connect_member,
    make_cohort,
    make_distinct_rows,
    sign_statement,
)

QUORUM: Final = 3

SESSION: Final = bytes(range(16))
"""The session in which the simulated members claim to have contributed their snapshots."""


N_STATISTICS: Final = sum(np.size(array) for array in compute_statistics(ROWS).values())
N_LIMBS: Final = 3


class ScriptedFleet:
    """A task that carries totals, shared by the tested peer, three simulated members and a sleeper
    that never connects.

    `accept` makes the tested peer accept the task, by default with rows of its own. The members
    also advertise `capabilities`, and `changes` overrides fields of the task.
    """

    def __init__(
        self,
        t: Trial,
        accept: Callable[[TaskFixture], None] | None = None,
        capabilities: Sequence[str] = (),
        **changes: Any,
    ) -> None:
        self._trial = t
        self._sequence = count(1)
        self.target = t.kit.target.peer
        self.sleeper = t.kit.new_member().peer
        self.members = [
            connect_member(t, None, LEDGER, ABSENT_DEVICES, *capabilities) for _ in range(QUORUM)
        ]
        self.partners = tuple(sorted(member.me.peer for member in self.members))
        fields: dict[str, Any] = {**CARD, "thresholds": Thresholds(MIN_ROWS, QUORUM), **changes}
        self.fixture = offer_task(t, **fields)
        if accept is None:
            self.fixture.accept(make_distinct_rows(t))
        else:
            accept(self.fixture)
        self.scope = self.fixture.id
        self.latest = 0
        """The number of the aggregate that `enter_total` has completed."""
        self.account = Account((self.scope,), Stage.PROTECTED, 0, ())
        self.expect_offer(lambda offer: offer.status == "ready", "a ready offer")

    def declare(self, member: CohortMember, *contents: Account | Offer) -> None:
        cards = tuple(
            sign_statement(member.me, content, next(self._sequence)) for content in contents
        )
        member.wire.send_messages(Statements(cards))

    def make_offer(self, number: int = 0, total: tuple[StandingSnapshot, ...] = ()) -> Offer:
        """Return the offer of a member that has fresh rows and holds `total`."""
        members = tuple(snapshot.peer for snapshot in total)
        return Offer(
            self.scope,
            Status.READY,
            number,
            members,
            is_fresh=True,
            attendance=Attendance(total, (SESSION,), ()),
        )

    def declare_all(self, offer: Offer) -> None:
        """Make every member announce an offer. They are `loading` first, so that the target does
        not plan with only some of them.
        """
        for member in self.members:
            self.declare(member, self.account, replace(offer, status=Status.LOADING))
            member.wire.expect_alive()
        for member in self.members:
            self.declare(member, offer)

    def make_total(self, *others: StandingSnapshot) -> tuple[StandingSnapshot, ...]:
        """Return a total of the members, the sleeper and any other snapshots."""
        snapshots = [
            StandingSnapshot(peer, SESSION, 0, 0) for peer in (*self.partners, self.sleeper)
        ]
        return tuple(sorted([*snapshots, *others], key=lambda snapshot: snapshot.peer))

    def make_permit(
        self,
        previous: int,
        number: int,
        fresh: set[PeerId],
        stale: set[PeerId],
        carry: Carry | None = None,
    ) -> bytes:
        """Return the permit of the version `number`, whose members are `fresh` and `stale`, after
        the aggregate `previous`.
        """
        members = tuple(sorted(fresh | stale))
        indices = bytes(index for index, peer in enumerate(members) if peer in fresh)
        version = Version(self.scope, number, QUORUM, members, indices)
        return Plan(version, dict.fromkeys(members, Role.NEW), carry=carry).digest(
            self.scope, previous
        )

    @property
    def first_version(self) -> Version:
        """The version in which the target and all members have fresh rows."""
        members = tuple(sorted([self.target, *self.partners]))
        return Version(self.scope, 1, QUORUM, members, bytes(range(len(members))))

    @property
    def first_permit(self) -> bytes:
        return self.make_permit(0, 1, {self.target, *self.partners}, set())

    def expect_offer(self, wanted: Callable[[Offer], object], what: str) -> Offer:
        """Return the tested peer's next offer for this task that satisfies `wanted`."""
        while True:
            message = self.members[0].wire.expect_any(Statements, what, READY_S)
            for offer in self.iter_offers(message.cards):
                if wanted(offer):
                    return offer

    def iter_offers(self, cards: Iterable[bytes]) -> Iterator[Offer]:
        """Yield the tested peer's offers for this task among signed statements."""
        for signer, statement in map(open_statement, cards):
            offer = statement.offer
            if signer == self.target and offer is not None and offer.scope == self.scope:
                yield offer

    def expect_entry(self, permit: bytes) -> Entry:
        def is_wanted(message: Any) -> bool:
            return isinstance(message, Entry) and message.permit == permit

        # A target that has restarted first waits for a member that has not connected again.
        entry: Entry = self.members[0].wire.expect_matching(
            is_wanted, "ENTRY with the permit", READY_S + OFFLINE_GRACE_S
        )
        return entry

    def join_session(self, permit: bytes) -> ScriptedCohort:
        """Make all members join the cohort that the tested peer proposes under a permit."""
        entry = self.expect_entry(permit)
        cohort = make_cohort(self._trial, self.fixture, self.members)
        cohort.roster = Cohort(entry.number, PeerId(entry.starter), cohort.roster.members)
        cohort.target_entry = entry
        cohort.send_entries(permit=permit)
        return cohort

    def start_first_session(self) -> ScriptedCohort:
        """Return a session of the first version that all members have joined."""
        self.declare_all(self.make_offer())
        return self.join_session(self.first_permit)

    def run_session(
        self, permit: bytes, n_supporters: int = 0
    ) -> tuple[bytes, list[FixedPointVector]]:
        """Complete the session that the tested peer proposes, and return its id and its two totals.

        The members contribute zeros, except that `n_supporters` of them announce that they support
        single words.
        """
        cohort = self.join_session(permit)
        first = self._complete_step(cohort, n_supporters)
        second = self._complete_step(
            replace(cohort, step=1, point=masking.hash_arrays({"moments": SCALING}))
        )
        return cohort.digest[:16], [first, second]

    def _complete_step(self, cohort: ScriptedCohort, n_supporters: int = 0) -> FixedPointVector:
        cohort.expect_contribution()
        masked_input = cohort.collect(self.members[0])
        size = len(masked_input) // 8 - masking.CHECK_WORDS
        for member in self.members:
            member.words = np.zeros(size, np.int64)
        for member in self.members[:n_supporters]:
            member.words[0] = 1
        cohort.send_inputs()
        return cohort.aggregate(masked_input)

    def enter_total(
        self, n_supporters: int = 0
    ) -> tuple[tuple[StandingSnapshot, ...], list[FixedPointVector]]:
        """Make the tested peer contribute a snapshot. Return a total that lists it beside the
        sleeper's, and the session's sums.
        """
        self.declare_all(self.make_offer())
        session, inputs = self.run_session(self.first_permit, n_supporters)
        self.last_offer = self.expect_offer(
            lambda offer: offer.status == "ready" and offer.number, "an offer after the session"
        )
        self.latest = self.last_offer.number
        self.account = replace(self.account, highest=1)
        return self.make_total(StandingSnapshot(self.target, session, 1, 0)), inputs

    def carry_sleeper(
        self, total: tuple[StandingSnapshot, ...], *, has_left: bool = False
    ) -> list[FixedPointVector]:
        """Run an update in which only the members have fresh rows, and return its two sums."""
        number = self.latest + 1
        self.declare_all(self.make_offer(number, total))
        carry = Carry(total, self.partners[0], frozenset([self.sleeper]))
        stale = {self.target, self.sleeper}
        if has_left:
            carry = Carry(
                total, self.partners[0], frozenset([self.sleeper]), frozenset([self.target])
            )
            stale = {self.sleeper}
        _, inputs = self.run_session(self.make_permit(number, 2, set(self.partners), stale, carry))
        return inputs

    def leave(self) -> bool:
        """Make the target leave the task. Return True if it offers to subtract its snapshot."""
        self.fixture.leave()
        offer = self.expect_offer(
            lambda offer: offer.status == "left", "the offer of a peer that has left"
        )
        return offer.attendance is not None and bool(offer.attendance.can_subtract)


@case(
    "20.1.1",
    "a statement with attendance is relayed only to peers that can read it",
    profile=RECORDS,
)
def attendance_withheld(t: Trial) -> None:
    wire = t.handshake(needs=(LEDGER, ABSENT_DEVICES))
    card = sign_statement(
        t.kit.new_member(), Offer(bytes(32), Status.LEFT, 0, (), attendance=Attendance((), (), ()))
    )
    wire.deliver(Statements((card,)))
    if card not in collect_cards(t.handshake(needs=(LEDGER, ABSENT_DEVICES)), Statements):
        raise Failed("the target did not relay the statement to a peer with the capability")
    if card in collect_cards(t.handshake(capabilities=(LATER_CARDS, SUMS, LEDGER)), Statements):
        raise Failed("the target sent attendance to a peer without the capability")


@case("20.1.2", "a plan carries the sleeper of the newest total", profile=OWNER)
def sleeper_is_carried(t: Trial) -> None:
    fleet = ScriptedFleet(t)
    total = fleet.make_total()
    fleet.declare_all(fleet.make_offer(1, total))
    carry = Carry(total, fleet.partners[0], frozenset([fleet.sleeper]))
    entry = fleet.expect_entry(
        fleet.make_permit(1, 1, {fleet.target, *fleet.partners}, {fleet.sleeper}, carry)
    )
    if fleet.sleeper in entry.members:
        raise Failed("the cohort includes the carried peer")


@case("20.1.3", "a member whose rows are unchanged adds zeros to a carried total", profile=OWNER)
def change_is_contributed(t: Trial) -> None:
    fleet = ScriptedFleet(t)
    total, _ = fleet.enter_total()
    inputs = fleet.carry_sleeper(total)
    if any(values.any() for values in inputs):
        raise Failed("the target did not subtract its listed snapshot from its input")


@case("20.1.4", "a peer that has left contributes the negative of its snapshot", profile=OWNER)
def snapshot_is_subtracted(t: Trial) -> None:
    fleet = ScriptedFleet(t)
    total, snapshot = fleet.enter_total()
    snapshot[0][0] = 0  # The announcement of single words is not part of the snapshot.
    if not fleet.leave():
        return  # A peer need not offer to subtract its snapshot.
    inputs = fleet.carry_sleeper(total, has_left=True)
    if any((before + after).any() for before, after in zip(snapshot, inputs, strict=True)):
        raise Failed("the target's input does not cancel its snapshot")


@case(
    "20.1.6",
    "a total from zero is summed in limbs unless every member supports single words",
    profile=OWNER,
)
def limbs_are_kept_without_single_words(t: Trial) -> None:
    _, (_, statistics) = ScriptedFleet(t).enter_total(QUORUM - 1)
    if len(statistics) != N_LIMBS * N_STATISTICS:
        raise Failed(
            f"the target contributed {len(statistics)} words instead of {N_LIMBS} limbs for each of {N_STATISTICS} statistics"
        )


@case(
    "20.1.6",
    "a snapshot that was summed in single words is replaced without a trace",
    profile=OWNER,
)
def single_words_are_subtracted_exactly(t: Trial) -> None:
    fleet = ScriptedFleet(t)
    total, (first, words) = fleet.enter_total(QUORUM)
    if first[0] == QUORUM:
        return  # A peer need not support single words.
    if len(words) != N_STATISTICS:
        raise Failed("the target announced single words, but did not use them")
    if not fleet.leave():
        return
    _, limbs = fleet.carry_sleeper(total, has_left=True)

    # Both sides are compared in units of the lowest limb, 2^-80.
    shift = 80 - masking.fractional_bits("statistics", 1, len(ROWS))
    for word, (high, middle, low) in zip(
        words.tolist(), limbs.reshape(N_LIMBS, -1).T.tolist(), strict=True
    ):
        if (word << shift) + (high << 112) + (middle << 56) + low != 0:
            raise Failed("the target's input does not cancel the words that it contributed")


@case("20.2.2", "a peer does not offer to enter a version that has carried it", profile=OWNER)
def carried_version_is_not_entered(t: Trial) -> None:
    fleet = ScriptedFleet(t)
    members = tuple(sorted([fleet.target, *fleet.partners]))
    fresh = bytes(index for index, peer in enumerate(members) if peer != fleet.target)
    carried = Version(fleet.scope, 2, QUORUM, members, fresh)
    interrupted = Version(fleet.scope, 3, QUORUM, members, fresh)
    origins = (
        VersionOrigins(carried.id, tuple(1 if peer == fleet.target else 2 for peer in members)),
        VersionOrigins(interrupted.id, (3,) * len(members)),
    )
    offer = Offer(fleet.scope, Status.LOADING, 0, (), attendance=Attendance((), (), origins))
    fleet.declare(
        fleet.members[0], offer, replace(fleet.account, highest=3, versions=(carried, interrupted))
    )
    answer = fleet.expect_offer(
        lambda offer: interrupted.id in (offer.unchanged or ()),
        "an offer to enter the interrupted version",
    )
    if carried.id in (answer.unchanged or ()):
        raise Failed("the target offers its present rows for a version that holds earlier ones")


def begin_wait(t: Trial, fleet: ScriptedFleet) -> Callable[[int], None]:
    """Make an update wait for a paused member. Return a function with which another member then
    reports the Unix time at which that wait began.
    """
    paused = t.kit.new_member()
    t.handshake(paused, needs=(LEDGER, ABSENT_DEVICES)).deliver(
        Statements((sign_statement(paused, Offer(fleet.scope, Status.PAUSED, 0, ())),))
    )
    total = fleet.make_total(StandingSnapshot(paused.peer, SESSION, 0, 0))
    offer = fleet.make_offer(1, total)
    fleet.declare_all(offer)
    fleet.expect_offer(
        lambda offer: offer.attendance is not None and offer.attendance.wait is not None,
        "an offer that reports a wait",
    )

    def report(since: int) -> None:
        attendance = Attendance(total, (SESSION,), (), Wait(1, since))
        fleet.declare(fleet.members[0], replace(offer, attendance=attendance))

    return report


@case(
    "20.3.1",
    "an update that would lose a sleeper waits until a member ends the wait",
    profile=OWNER,
)
def update_waits(t: Trial) -> None:
    fleet = ScriptedFleet(t)
    report_start = begin_wait(t, fleet)
    report_start(0)
    fleet.expect_entry(fleet.make_permit(1, 1, {fleet.target, *fleet.partners}, set()))

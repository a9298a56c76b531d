"""Cases for multi-step algorithms over several aggregation groups (SPEC 5.11)."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

import numpy as np

from protocol.cards.task_requirements import LEDGER
from protocol.cards.tasks import Thresholds
from protocol.frames import encode_frame
from protocol.membership.identity import Identity
from protocol.messages import CHUNK_TYPE, Entry
from protocol.release_rule.statements import Account, Offer, Stage, Statements, Status
from protocol.secagg.cohort import MAX_COHORT_SIZE
from protocol.secagg.group_run_messages import (
    CALLING,
    ENDED,
    FORMED,
    FORMING,
    GROUP_RUNS,
    READY,
    START,
    STOP,
    TOTAL,
    UNABLE,
    GroupReport,
    GroupTotal,
    RunCall,
    RunOutcome,
    RunStep,
)
from protocol.secagg.groups import GROUPS

from ...case import case
from ...fixtures import TaskChanges
from ...peer_test_harness import Trial, Wire
from ...verdicts import Failed
from ..dissemination import revoke_by_root, send_revocations
from ..exchange_fixtures import READY_S
from ..task_fixtures import OWNER, TaskFixture, accept_task, announce_task
from .cohort_fixtures import (
    CARD,
    MIN_ROWS,
    CohortMember,
    connect_member,
    make_distinct_rows,
    sign_statement,
)
from .groups import create_members, sibling_group, target_group

GROUP_SIZE: Final = 3


def accept_evaluated_task(t: Trial) -> TaskFixture:
    """Make the tested peer accept a task that takes two sums, on rows that no other case has
    used.
    """
    t.handshake(needs=(GROUP_RUNS,))
    rows = make_distinct_rows(t)
    fields: TaskChanges = {
        **CARD,
        "thresholds": Thresholds(MIN_ROWS, GROUP_SIZE),
        "wait_for_absent": 0,
        "is_evaluated": True,
    }
    return accept_task(t, rows, **fields)


def expect_call(wire: Wire, fixture: TaskFixture, phase: str) -> RunCall:
    call: RunCall = wire.expect_matching(
        lambda message: (
            isinstance(message, RunCall) and (message.task, message.phase) == (fixture.id, phase)
        ),
        f"a {phase} call",
        READY_S,
    )
    return call


def declare_offer(
    member: CohortMember, fixture: TaskFixture, status: Status, sequence: int
) -> None:
    account = Account((fixture.id,), Stage.PROTECTED, 0, ())
    offer = Offer(fixture.id, status, 0, (), is_fresh=status == Status.READY or None)
    cards = tuple(sign_statement(member.me, content, sequence) for content in (account, offer))
    member.wire.send_messages(Statements(cards))


def make_target_a_leader(t: Trial) -> tuple[TaskFixture, list[CohortMember], list[Identity]]:
    """Give the tested peer a task with two groups, in which it leads two ready members.

    Return the task, those members, and the members of the other group.
    """
    fixture = accept_evaluated_task(t)
    identities = create_members(t, target_group(t), GROUP_SIZE - 1, above=t.kit.target.peer)
    members = [connect_member(t, identity, LEDGER, GROUPS, GROUP_RUNS) for identity in identities]
    others = create_members(t, sibling_group(t), MAX_COHORT_SIZE + 1)
    for other in others:
        announce_task(t, members[0].wire, other, fixture.id)
    members[0].wire.expect_alive()
    for member in members:
        declare_offer(member, fixture, Status.READY, 1)
    return fixture, members, others


def remove_members(t: Trial, members: list[Identity]) -> None:
    """Revoke simulated members, so that later cases find room in the tested peer's table of
    peers.
    """
    send_revocations(t, *(revoke_by_root(t, member.peer) for member in members))


class ScriptedLeader:
    """The leader of a simulated group in a run that the tested peer has called."""

    def __init__(self, t: Trial, call: RunCall, group: str) -> None:
        identities = create_members(t, group, GROUP_SIZE)
        self._trial = t
        self._call = call
        self._group = group
        self._members = tuple(identity.peer for identity in identities)
        self._step = 0
        self.wire = t.handshake(identities[0], needs=(GROUP_RUNS,))

    def report(self, state: str) -> None:
        members = self._members if state != UNABLE else None
        session = 1 if state == FORMED else None
        self.wire.send_messages(
            GroupReport(self._call.task, self._call.number, self._group, state, members, session)
        )

    def send_total(self, values: list[int], *, tolerates_dropouts: bool = False) -> None:
        payload = np.array(values, "<i8").tobytes()
        xid = self._trial.kit.xid()
        call = self._call
        self.wire.send_messages(
            GroupTotal(
                call.task,
                call.number,
                self._step,
                bytes(32),
                xid,
                len(payload),
                tolerates_dropouts or None,
            )
        )
        self.wire.send(encode_frame(CHUNK_TYPE, xid + payload))

    def expect_step(self, action: str, devices: int, total: list[int] | None = None) -> None:
        step = self.wire.expect(RunStep, task=self._call.task)
        self._step = step.step
        if (step.action, step.devices) != (action, devices):
            raise Failed(
                f"the target sent {step.action} for {step.devices} devices instead of {action} for {devices}"
            )
        if (
            total is not None
            and self.wire.receive_payload(step.xid, step.size) != np.array(total, "<i8").tobytes()
        ):
            raise Failed("the target's total is not the sum of the groups' totals")


@case("5.11.1", "malformed messages about runs over groups are skipped", profile=OWNER)
def malformed_messages(t: Trial) -> None:
    wire = t.handshake(needs=(GROUP_RUNS,))
    wire.check_malformed_are_skipped(RunCall, RunOutcome, GroupReport, GroupTotal, RunStep)


@case(
    "5.11.2",
    "the latest call is forwarded, and outdated or implausible ones are not",
    profile=OWNER,
)
def calls_are_flooded(t: Trial) -> None:
    fixture = accept_evaluated_task(t)
    sender = connect_member(t, None, GROUP_RUNS)
    listener = connect_member(t, None, GROUP_RUNS)
    listener.wire.expect_alive()
    latest = RunCall(fixture.id, 7, sender.me.peer, FORMING)
    sender.wire.send_messages(
        replace(latest, number=2**40),
        latest,
        replace(latest, number=6),
        replace(latest, phase=CALLING),
    )
    forwarded = listener.wire.expect_matching(
        lambda message: isinstance(message, RunCall) and message.task == fixture.id, "a call"
    )
    if forwarded != latest:
        raise Failed("the target forwarded a call that is not the latest plausible one")
    sender.wire.send_messages(replace(latest, phase=ENDED))
    if expect_call(listener.wire, fixture, ENDED).number != latest.number:
        raise Failed("the target forwarded the end of another run")


@case("5.11.4", "a group begins no session before a run is forming", profile=OWNER, is_early=True)
def session_waits_for_run(t: Trial) -> None:
    fixture, members, others = make_target_a_leader(t)
    wire = members[0].wire
    first = wire.expect_matching(
        lambda message: isinstance(message, Entry | RunCall) and message.task == fixture.id,
        "a call",
        READY_S,
    )
    if isinstance(first, Entry):
        raise Failed("the target began a session although no run was called")
    wire.send_messages(RunCall(fixture.id, first.number + 1, members[0].me.peer, FORMING))
    wire.expect(Entry, READY_S, task=fixture.id, group=target_group(t))
    fixture.leave()
    remove_members(t, others)


@case(
    "5.11.6",
    "the starter adds the groups' totals and goes on without a group that drops out",
    profile=OWNER,
    is_early=True,
)
def starter_adds_totals(t: Trial) -> None:
    fixture, members, others = make_target_a_leader(t)
    call = expect_call(members[0].wire, fixture, CALLING)
    # The tested peer's own group stays out, so that the case knows every total.
    declare_offer(members[0], fixture, Status.LEFT, 2)
    members[0].wire.expect_alive()
    first, second = leaders = [ScriptedLeader(t, call, sibling_group(t) + bit) for bit in "01"]
    for leader in leaders:
        leader.report(READY)
    for leader in leaders:
        expect_call(leader.wire, fixture, FORMING)
        leader.report(FORMED)
    for leader in leaders:
        leader.expect_step(START, 2 * GROUP_SIZE)

    first.send_total([1, 2**63 - 1])
    second.send_total([10, 1])
    for leader in leaders:
        leader.expect_step(TOTAL, 2 * GROUP_SIZE, [11, -(2**63)])
    second.report(UNABLE)
    first.send_total([5, 6], tolerates_dropouts=True)
    first.expect_step(TOTAL, GROUP_SIZE, [5, 6])
    first.send_total([7, 8])
    first.expect_step(START, GROUP_SIZE)
    fixture.leave()
    remove_members(t, others)


@case("5.11.7", "a group that reports to an unknown run is told to stop", profile=OWNER)
def unknown_run(t: Trial) -> None:
    fixture = accept_evaluated_task(t)
    leader = ScriptedLeader(t, RunCall(fixture.id, 3, t.kit.target.peer, FORMING), "")
    leader.report(FORMED)
    leader.expect_step(STOP, 0)

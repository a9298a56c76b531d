"""Cases for splitting a network that exceeds the cohort size limit into aggregation groups
(SPEC 5.10).
"""

from __future__ import annotations

import numpy as np

from protocol.exchange import Epoch
from protocol.membership.identity import Identity
from protocol.messages import Entry, Fetch, Result, Total
from protocol.secagg.cohort import MAX_COHORT_SIZE
from protocol.secagg.groups import GROUPS, ROOT_GROUP, id_prefix_bits, is_in_group
from protocol.tensors import Arrays, decode, encode

from ...case import Level, case
from ...fixtures import ROWS
from ...peer_test_harness import Trial
from ...verdicts import Failed
from ..exchange_fixtures import READY_S, check_arrays_close, request_result, send_result
from ..task_fixtures import OWNER, TaskFixture, announce_task
from .cohort_fixtures import (
    MEMBERS,
    RESULT,
    SCALING,
    CohortMember,
    ScriptedCohort,
    accept_secagg_task,
    compute_statistics,
    connect_member,
    connect_secagg,
    make_cohort,
    make_fresh_cohort,
    make_unplanned_cohort,
    plan_cohort,
    start_new_task,
    wait_for_aggregate,
)


def target_group(t: Trial) -> str:
    """Return the first bit of the tested peer's id, which determines its group when secure
    aggregation is split in two.
    """
    return id_prefix_bits(t.kit.target.peer)[:1]


def sibling_group(t: Trial) -> str:
    return "10"[int(target_group(t))]


def create_members(t: Trial, group: str, count: int, above: bytes = b"") -> list[Identity]:
    """Return new members of a group whose ids exceed `above`, in ascending order."""
    members: list[Identity] = []
    while len(members) < count:
        member = t.kit.new_member()
        if is_in_group(group, member.peer) and member.peer > above:
            members.append(member)
    return sorted(members, key=lambda member: member.peer)


def connect_group_members(t: Trial, group: str, count: int = MEMBERS - 1) -> list[CohortMember]:
    return [connect_member(t, member, GROUPS) for member in create_members(t, group, count)]


def make_group_cohort(t: Trial, fixture: TaskFixture) -> ScriptedCohort:
    """Create a secure aggregation session between the tested peer and simulated members of its
    aggregation group (those with the same peer id prefix).
    """
    return plan_cohort(t, fixture, connect_group_members(t, target_group(t)), target_group(t))


def fetch_group_aggregate(
    t: Trial, fixture: TaskFixture, group: str | None
) -> tuple[Result, Arrays] | None:
    """Fetch from the tested peer the secure aggregation result of the peers whose ids start with
    the bits `group`.

    Return (RESULT message, arrays), or None if it refuses.
    """
    found = request_result(t, t.handshake(), fixture.id, group)
    if found is None:
        return None
    answer, payload = found
    return answer, dict(decode(RESULT, payload, "f64"))


def wait_for_group_aggregate(
    t: Trial, fixture: TaskFixture, group: str | None, *, number: int | None
) -> Arrays:
    """Poll until the tested peer serves a peer group's secure aggregation result from session
    `number`, and return its arrays.

    If `number` is None, wait until it serves no result for the group, and return {}.
    """
    deadline = t.clock() + t.timeout_s
    while ((found := fetch_group_aggregate(t, fixture, group)) and found[0].epoch) != number:
        if t.clock() > deadline:
            raise Failed(
                f"the target serves {'nothing' if found is None else f'list {found[0].epoch}'} of group “{group}”"
            )
    return found[1] if found is not None else {}


def replicate_aggregate(t: Trial, fixture: TaskFixture, group: str) -> None:
    """Announce a simulated peer group's secure aggregation result, send it when the tested peer
    requests it, and wait until the tested peer serves it.
    """
    cohort = connect_group_members(t, group, 1)[0]
    number = t.kit.epoch()
    state = {**compute_statistics(ROWS), "starter": np.array(0.25), "moments": SCALING}
    cohort.wire.send_messages(
        Total(task=fixture.id, group=group, number=number, starter=cohort.me.peer)
    )
    asked = cohort.wire.expect(Fetch, group=group)
    payload = encode(RESULT, state, "f64", None)
    send_result(cohort.wire, asked, Epoch(number, cohort.me.peer), payload)
    wait_for_group_aggregate(t, fixture, group, number=number)


@case(
    "5.10.1",
    "the target starts a group cohort when there are too many participants",
    profile=OWNER,
    level=Level.SHOULD,
    is_early=True,  # Run while the target still has capacity for all the records.
)
def group_cohort_started(t: Trial) -> None:
    fixture, wire = accept_secagg_task(t), connect_secagg(t, t.kit.new_member(), GROUPS)
    # Random ids could crowd the target's half, which it would then have to split again.
    for group in "01":
        for member in create_members(t, group, MAX_COHORT_SIZE // 2 + 4):
            announce_task(t, wire, member, fixture.id)
    found = connect_group_members(t, target_group(t))
    plan_cohort(t, fixture, found)
    message = found[0].wire.expect(Entry, READY_S)
    if not message.group or not is_in_group(message.group, t.kit.target.peer):
        raise Failed(
            f"the target joined a cohort of {'all' if not message.group else f'group {message.group}'}"
        )


@case("5.10.2", "the target joins and contributes to a cohort of its group", profile=OWNER)
def group_aggregation(t: Trial) -> None:
    cohort = make_group_cohort(t, accept_secagg_task(t)).start_statistics()
    cohort.check_input(compute_statistics(ROWS))
    cohort.abort()


@case("5.10.2", "a group cohort with a member from another group is not joined", profile=OWNER)
def member_outside_group(t: Trial) -> None:
    fixture = accept_secagg_task(t)
    cohort = make_unplanned_cohort(
        t,
        fixture,
        [
            *connect_group_members(t, target_group(t), MEMBERS - 2),
            *connect_group_members(t, sibling_group(t), 1),
        ],
        target_group(t),
    )
    cohort.send_entries()
    later = make_cohort(t, fixture, cohort.members)
    later.send_entries(later.members[:1])
    later.members[0].wire.expect(Entry, number=later.roster.number)


@case(
    "5.10.3",
    "the target announces a group aggregate to its neighbours",
    profile=OWNER,
    level=Level.SHOULD,
)
def aggregate_announced(t: Trial) -> None:
    fixture, neighbour = accept_secagg_task(t), connect_member(t, None, GROUPS)
    cohort = make_group_cohort(t, fixture).start_statistics()
    cohort.send_inputs()
    announcement = Total(
        task=fixture.id,
        group=target_group(t),
        number=cohort.roster.number,
        starter=cohort.roster.starter,
    )
    neighbour.wire.expect_matching(lambda message: message == announcement, "TOTAL")


@case("5.10.3", "the target serves a group aggregate", profile=OWNER)
def aggregate_served(t: Trial) -> None:
    fixture = accept_secagg_task(t)
    cohort = make_group_cohort(t, fixture).start_statistics()
    cohort.send_inputs()
    found = wait_for_group_aggregate(t, fixture, target_group(t), number=cohort.roster.number)
    check_arrays_close(found, cohort.compute_result(), "the total")


@case("5.10.3", "FETCH of an unknown group's aggregate is refused", profile=OWNER)
def unknown_group(t: Trial) -> None:
    connect_secagg(t, t.kit.new_member(), GROUPS)
    wait_for_group_aggregate(t, accept_secagg_task(t), target_group(t) * 16, number=None)


@case(
    "5.10.3",
    "the target fetches an announced group aggregate and serves it",
    profile=OWNER,
    level=Level.SHOULD,
)
def aggregate_replicated(t: Trial) -> None:
    fixture = accept_secagg_task(t)
    replicate_aggregate(t, fixture, sibling_group(t))


@case("5.10.4", "newer aggregates of both subgroups supersede the parent's", profile=OWNER)
def subgroups_supersede_parent(t: Trial) -> None:
    fixture = accept_secagg_task(t)
    cohort = make_fresh_cohort(t, fixture).start_statistics()
    cohort.send_inputs()
    wait_for_aggregate(t, fixture, cohort.roster)
    replicate_aggregate(t, fixture, target_group(t))
    wait_for_group_aggregate(t, fixture, ROOT_GROUP, number=cohort.roster.number)
    replicate_aggregate(t, fixture, sibling_group(t))
    wait_for_group_aggregate(t, fixture, ROOT_GROUP, number=None)


@case("5.10.5", "a combination of group aggregates is not served as one result", profile=OWNER)
def combined_result_withheld(t: Trial) -> None:
    fixture = start_new_task(t).abort().fixture
    for group in "01":
        replicate_aggregate(t, fixture, group)
    wait_for_group_aggregate(t, fixture, None, number=None)

"""Cases for each threshold of a task card, just short of its limit and at it (SPEC 5.9, 7.2, 10).

A peer usually reads a threshold in one place for open tasks, and in others under each update
policy. Every row of `THRESHOLDS` therefore gives one case for each of them.
The limits differ from the defaults and from those of the other cases, so no constant passes.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

from protocol.cards.tasks import Thresholds

from ..case import case
from ..fixtures import ROWS
from ..peer_test_harness import Trial
from ..verdicts import Failed, Hung
from .exchange_fixtures import READY_S
from .secagg.absent_devices import ScriptedFleet
from .secagg.cohort_fixtures import OTHER_ROWS, make_distinct_rows
from .secagg.unattended_devices import SILENCE_S, fetch_settled_offer
from .task_fixtures import OWNER, TaskFixture
from .threshold_groups import (
    BATCHED,
    OPEN,
    UPDATE_POLICIES,
    create_group,
    list_capabilities,
)

LIMIT: Final = 5
"""The limit on rows and on peers."""

UNUSABLE_ROWS: Final = ((1.25, 0.75, None), (None, 1.75, 0.25))
"""Rows that lack their target or a value, and so count towards no limit (SPEC 7.3.5)."""


@dataclass(frozen=True, slots=True)
class Step:
    """A change to a task's rows and members, and a description of the resulting situation."""

    situation: str
    n_rows: int | None = None
    """The number of usable rows with which the tested peer now accepts the task."""
    has_unusable_rows: bool = False
    n_fresh: int = 0
    n_stale: int = 0
    """The numbers of members that join with fresh rows, and with rows that were released before."""
    has_bystanders: bool = False


@dataclass(frozen=True, slots=True)
class Threshold:
    """A limit, and the steps that approach it. The tested peer may contribute only in the last."""

    clause: str
    title: str
    policies: Sequence[str]
    limits: Thresholds
    steps: Sequence[Step]


COLLUDERS: Final = (
    Step("3 of 5 inputs are fresh, and `colluders` is 2", LIMIT, n_fresh=2, n_stale=2),
    Step("the fourth fresh input is no participant's, and `colluders` is 2", has_bystanders=True),
    Step("4 of 6 inputs are fresh, and `colluders` is 2", n_fresh=1),
)

THRESHOLDS: Final = (
    Threshold(
        "10.2.2",
        "the quorum of fresh inputs is `colluders` + 2",
        UPDATE_POLICIES,
        Thresholds(3, 4, colluders=2),
        COLLUDERS,
    ),
    Threshold(
        "7.2.2",
        "a peer contributes with `min_rows` usable rows, and not with fewer",
        (OPEN, *UPDATE_POLICIES),
        Thresholds(LIMIT, 3),
        (
            Step("it has 4 rows, and `min_rows` is 5", LIMIT - 1, n_fresh=3),
            Step(
                "4 of its 6 rows are usable, and `min_rows` is 5", LIMIT - 1, has_unusable_rows=True
            ),
            Step("it has 5 rows, and `min_rows` is 5", LIMIT),
        ),
    ),
    Threshold(
        "7.2.2",
        "a peer contributes among `min_peers` participants, and not among fewer",
        (OPEN, *UPDATE_POLICIES),
        Thresholds(3, LIMIT),
        (
            Step("4 peers take part, and `min_peers` is 5", LIMIT, n_fresh=3),
            Step("only 4 of the known peers take part, and `min_peers` is 5", has_bystanders=True),
            Step("5 peers take part, and `min_peers` is 5", n_fresh=1),
        ),
    ),
    Threshold(
        "5.9.7",
        "a peer contributes with `max_rows` usable rows, and not with more",
        UPDATE_POLICIES,
        Thresholds(3, 3, max_rows=LIMIT),
        (
            Step("it has 6 rows, and `max_rows` is 5", LIMIT + 1, n_fresh=2),
            Step("5 of its rows are usable, and `max_rows` is 5", LIMIT, has_unusable_rows=True),
        ),
    ),
)


def make_rows(t: Trial) -> list[list[float]]:
    """Return twice `LIMIT` rows that no other case has used."""
    return make_distinct_rows(t, [*ROWS, *OTHER_ROWS, (1.0, 3.0, -3.0), (-3.0, -1.0, 4.0)])


def accept_with_unusable_rows(fixture: TaskFixture, rows: Sequence[Sequence[float]]) -> None:
    """Accept a task with `rows` and the unusable ones, unless the peer rejects such a file."""
    if not fixture.try_accept([*rows, *UNUSABLE_ROWS]):
        fixture.accept(rows)


def check_threshold(threshold: Threshold, policy: str, t: Trial) -> None:
    group = create_group(t, policy, thresholds=threshold.limits)
    rows = make_rows(t)
    for step in threshold.steps:
        if step.n_rows is not None:
            table = [*rows[: step.n_rows], *(UNUSABLE_ROWS if step.has_unusable_rows else ())]
            # A peer may reject a file that has unusable rows, or too few or too many.
            if not group.fixture.try_accept(table) and step.n_rows == LIMIT:
                group.fixture.accept(rows[: step.n_rows])
        group.add_members(step.n_fresh, step.n_stale)
        if step.has_bystanders:
            group.add_bystanders()
        if step is not threshold.steps[-1] and group.await_contribution(SILENCE_S):
            raise Failed(f"the target contributes although {step.situation}")
    if not group.await_contribution(READY_S):
        raise Hung(f"the target does not contribute although {threshold.steps[-1].situation}")


def check_new_rows(policy: str, t: Trial) -> None:
    rows = make_rows(t)
    fleet = ScriptedFleet(
        t,
        lambda fixture: fixture.accept(rows[:LIMIT]),
        list_capabilities(policy),
        thresholds=Thresholds(LIMIT, 3),
        updates=policy,
    )
    fleet.enter_total()
    accept_with_unusable_rows(fleet.fixture, rows[:-1])
    if fetch_settled_offer(t, fleet).is_fresh:
        raise Failed("the target offers 4 new usable rows as fresh, although `min_rows` is 5")
    fleet.fixture.accept(rows)
    fleet.expect_offer(lambda offer: offer.is_fresh, "an offer of `min_rows` new rows as fresh")


def check_end(policy: str, t: Trial) -> None:
    ends = int(t.wall() + 2 * READY_S)
    early = create_group(t, policy, thresholds=Thresholds(3, 3), ends=ends)
    late = create_group(t, policy, thresholds=Thresholds(3, 3), ends=ends)
    for group in (early, late):
        group.fixture.accept(make_rows(t))
    early.add_members(2)
    if not early.await_contribution(READY_S):
        raise Hung("the target does not contribute before `ends`")
    early.members[0].wire.pause(ends + 1.0 - t.wall())
    late.add_members(2)
    if late.await_contribution(SILENCE_S):
        raise Failed("the target contributes after `ends`")


def add_cases(
    clause: str, title: str, policies: Sequence[str], check: Callable[[str, Trial], None]
) -> None:
    """Register a case for each policy. The levels require none but `BATCHED` of the updates."""
    for policy in policies:
        register = case(
            clause,
            f"{policy}: {title}",
            profile=OWNER,
            is_slow=check is check_end,
            is_optional=policy not in (OPEN, BATCHED),
            needs_secagg=policy != OPEN,
            varies_setting=True,
        )
        register(partial(check, policy))


for _each in THRESHOLDS:
    add_cases(_each.clause, _each.title, _each.policies, partial(check_threshold, _each))

_NEW_ROWS: Final = "`min_rows` new usable rows are fresh, and fewer are not"
add_cases("10.6.1", _NEW_ROWS, UPDATE_POLICIES, check_new_rows)
add_cases("7.2.3", "a peer contributes before `ends`, and not after it", UPDATE_POLICIES, check_end)

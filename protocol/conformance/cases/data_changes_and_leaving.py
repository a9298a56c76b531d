"""Cases that need the tested peer's owner to change rows, leave or erase a task, or restart the
peer (SPEC 5, 6.3, 7.2, 7.3).
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

import numpy as np

from protocol.cards.tasks import Column, Settings, Target
from protocol.messages import Accept, Refuse
from protocol.tensors import Arrays, Manifest, TensorSpec

from ..case import case
from ..fixtures import ROWS, Kit
from ..live_network import wait_until
from ..peer_test_harness import Trial
from ..verdicts import Failed
from .exchange_fixtures import POLL_S, READY_S, ScriptedExchange, check_arrays_close
from .exchange_fixtures import ROWS as OURS
from .inviter import make_invitee
from .task_fixtures import OWNER, TaskFixture, accept_task, run_owner_action

MORE_ROWS: Final = (*ROWS, (4.0, 4.0, 1.0), (-2.0, 1.5, 5.0))

OBSERVE_S: Final = 2.0
"""Time to observe the target before concluding that it will not act."""


def make_statistics_exchange(fixture: TaskFixture, **about: Any) -> ScriptedExchange:
    """Prepare an exchange that averages a task's sufficient statistics between the tested peer and
    a new simulated peer.
    """
    return fixture.make_exchange(
        fixture.part_spec(), dict(Kit.statistics(OURS, starter=1.0)), **about
    )


def accept_and_exchange(t: Trial) -> tuple[TaskFixture, ScriptedExchange, Arrays]:
    """Make the tested peer join a new task and average statistics with it once. Return the task,
    the exchange and the expected averages.
    """
    fixture = accept_task(t, ROWS)
    exchange = make_statistics_exchange(fixture)
    return fixture, exchange, exchange.complete()


def replace_rows(state: Arrays, rows: Sequence[Sequence[float]]) -> Arrays:
    """Return the tested peer's expected state after its initial rows are replaced by `rows`."""
    before = Kit.statistics(ROWS)
    after = Kit.statistics(rows)
    return {name: state[name] + after[name] - before[name] for name in state}


def wait_for_state(exchange: ScriptedExchange, wanted: Arrays, what: str) -> None:
    """Poll until the tested peer's statistics match the arrays `wanted`, giving it time to reload
    its data. Raises Hung on timeout.
    """
    wait_until(
        lambda: check_arrays_close(exchange.peek_as_new_peer(), wanted, what),
        "the new state",
        READY_S,
    )


def check_not_contributing(fixture: TaskFixture, exchange: ScriptedExchange) -> None:
    """Check that the tested peer refuses every proposed averaging exchange for OBSERVE_S
    seconds.
    """
    deadline = fixture.trial.clock() + OBSERVE_S
    while fixture.trial.clock() < deadline:
        exchange.xid = fixture.trial.kit.xid()
        exchange.wire.send_messages(exchange.proposal())
        answer = exchange.wire.expect_matching(
            lambda m: isinstance(m, Accept | Refuse) and m.xid == exchange.xid, "REFUSE"
        )
        if isinstance(answer, Accept):
            raise Failed("the target contributes")
        exchange.wire.pause(POLL_S)


# Changing rows, leaving and erasing.


@case(
    "5.1.6",
    "rows added or removed during an epoch update the state by their difference",
    profile=OWNER,
)
def rows_change(t: Trial) -> None:
    fixture, exchange, state = accept_and_exchange(t)
    fixture.accept(MORE_ROWS)
    wait_for_state(exchange, replace_rows(state, MORE_ROWS), "after adding rows")
    fixture.accept(ROWS[:2])
    wait_for_state(exchange, replace_rows(state, ROWS[:2]), "after removing rows")


@case(
    "5.1.8",
    "after leaving and accepting again, the target does not rejoin the same epoch",
    profile=OWNER,
)
def rejoin_after_leave(t: Trial) -> None:
    fixture, exchange, _ = accept_and_exchange(t)
    fixture.leave()
    fixture.accept(ROWS)
    check_not_contributing(fixture, make_statistics_exchange(fixture, epoch=exchange.epoch))
    initial_state, _ = make_statistics_exchange(fixture).swap()
    check_arrays_close(initial_state, Kit.statistics(), "initial state of the next epoch")


@case("5.5.5", "RESOLVE of an exchange of a task that the owner has erased since", profile=OWNER)
def resolve_after_erase(t: Trial) -> None:
    fixture, exchange, _ = accept_and_exchange(t)
    fixture.erase()
    exchange.expect_resolve_aborted()


@case(
    "6.3.7", "a token stays consumed after a crash that follows JOINED", profile=OWNER, is_last=True
)
def token_survives_crash(t: Trial) -> None:
    exchange = make_invitee(t)
    exchange.expect_joined()
    run_owner_action(t, "restart")
    exchange.add_invitee()  # Keep the join endpoint open.
    try:
        exchange.expect_refusal()
    finally:
        exchange.consume_invites()


# Participation thresholds.


@case("7.2.3", "an expired task", profile=OWNER, is_slow=True)
def expired_task(t: Trial) -> None:
    fixture = accept_task(t, ROWS, ends=int(t.wall() + READY_S))
    exchange = make_statistics_exchange(fixture)
    exchange.complete()
    exchange.wire.pause(fixture.task.ends - t.wall() + 1.0 if fixture.task.ends else 0.0)
    check_not_contributing(fixture, make_statistics_exchange(fixture))


@case("7.2.4", "held-out rows are excluded from the statistics", profile=OWNER)
def holdout_excluded(t: Trial) -> None:
    rows = [(float(k), float(k * k % 7), 0.5) for k in range(40)]
    found, _ = make_statistics_exchange(accept_task(t, rows, 0.25)).swap()
    if not 25 <= found["rows"] <= 35:
        raise Failed(f"the target counts {found['rows']:g} of 40 rows")


# Row validation.


def _add_invalid_row_case(what: str, *bad: Sequence[object], **changes: Any) -> None:
    """Register a conformance case that loads a file with an invalid row.

    The tested peer may skip the row, or reject the file and keep the old one.
    """

    def run(t: Trial) -> None:
        fixture = accept_task(t, ROWS, **changes)
        exchange = make_statistics_exchange(fixture)
        exchange.peek_state()
        is_taken = fixture.try_accept([*ROWS[:3], *bad])
        wait_for_state(
            exchange,
            dict(Kit.statistics(ROWS[:3] if is_taken else ROWS)) | {"starter": np.array(0.0)},
            "offered state",
        )

    case("7.3.5", f"a row with {what} is excluded", profile=OWNER)(run)


BOUNDED: Final = (Column("a", False, None, -10.0, None), Column("b", False, None, None, 10.0))
"""Columns with only one bound each, so that their values are not rescaled."""

_add_invalid_row_case("a value below its column's low", (-10.5, 1.0, 1.0), columns=BOUNDED)
_add_invalid_row_case("a value above its column's high", (1.0, 10.5, 1.0), columns=BOUNDED)
_add_invalid_row_case("a value of a magnitude above 10⁵⁰", (1.0, -2e50, 1.0))
_add_invalid_row_case("a missing value in a non-nullable column", (None, 1.0, 1.0))
_add_invalid_row_case("its target missing", (1.0, 1.0, None))


# Category sets.

SIZE: Final = 3

SETS: Final = Manifest(
    (
        TensorSpec("rows", ()),
        TensorSpec("starter", ()),
        TensorSpec("categories", (2, SIZE, 11), "union"),
    )
)
"""Manifest for a `categories` task with two columns (SPEC 7.3.2)."""


def encode_categories(*texts: str) -> np.ndarray[Any, np.dtype[np.float64]]:
    """Encode category names as the numeric array in which peers exchange them (SPEC 7.3.9).

    The array describes two table columns, each with the categories `texts`.
    """
    rows = np.zeros((2, SIZE, 11))
    for place, text in enumerate(sorted(text.encode() for text in texts)):
        rows[:, place] = [
            int.from_bytes(text.ljust(66, b"\0")[k : k + 6], "big") for k in range(0, 66, 6)
        ]
    return rows


def accept_categories_task(t: Trial, *texts: str) -> TaskFixture:
    columns = tuple(Column(name, False, None, None, None, True) for name in ("a", "b"))
    rows = [(text, text) for text in texts]
    return accept_task(
        t,
        rows,
        model="categories",
        columns=columns,
        target=Target("", ()),
        alpha=0.0,
        settings=Settings(size=SIZE),
    )


def make_set_exchange(fixture: TaskFixture, *texts: str) -> ScriptedExchange:
    return fixture.make_exchange(
        fixture.part_spec(arrays=SETS),
        {"rows": np.array(2.0), "starter": np.array(1.0), "categories": encode_categories(*texts)},
    )


@case("7.3.9", "distinct categories are encoded as numbers", profile=OWNER)
def category_encoding(t: Trial) -> None:
    found, _ = make_set_exchange(accept_categories_task(t, "müsli", "oats", "müsli"), "rye").swap()
    check_arrays_close(
        found,
        {"rows": np.array(3.0), "categories": encode_categories("müsli", "oats")},
        "offered state",
    )


@case("7.3.9", "more categories than the task allows", profile=OWNER)
def too_many_categories(t: Trial) -> None:
    fits = ("barley", "millet", "oats")
    fixture = accept_categories_task(t, *fits)
    exchange = make_set_exchange(fixture, "rye")
    check_arrays_close(
        exchange.peek_state(), {"categories": encode_categories(*fits)}, "offered state"
    )
    if fixture.try_accept((text, text) for text in (*fits, "rye")):
        check_not_contributing(fixture, make_set_exchange(fixture, "rye"))


@case("5.3.11", "a set exchange keeps the smallest distinct entries in order", profile=OWNER)
def set_union(t: Trial) -> None:
    exchange = make_set_exchange(
        accept_categories_task(t, "millet", "rye"), "barley", "millet", "oats"
    )
    exchange.complete()
    check_arrays_close(
        exchange.peek_as_new_peer(),
        {"categories": encode_categories("barley", "millet", "oats")},
        "after DONE",
    )

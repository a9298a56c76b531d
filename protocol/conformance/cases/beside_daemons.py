"""Cases in which the target trains with three real daemons, on the cards that `chinwag task new`
makes. They end each level.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable
from functools import partial
from typing import Final

from ..awkward_values import CATEGORIES, FULL_ROWS, LABELS, draw_numeric_table, draw_table
from ..case import Role, case
from ..live_network import PATIENCE_S
from ..peer_test_harness import Trial
from ..sample_tables import WIDE_COLUMNS, Table
from ..targets import Target
from ..verdicts import Hung
from .live_tasks import LiveTask, create_task

OPEN: Final = ("--privacy", "open")
"""The option that gives four devices the card that is the default of two."""

N_ROWS: Final = 90

ROW_COUNTS: Final = (FULL_ROWS, 2600, 257)
"""Very unequal sizes, which the tables of numbers take in turn."""

N_PROPOSED: Final = 3
"""The number of classes and of categories that the author lacks."""

live_case = partial(case, profile="network", role=Role.PARTICIPANT)

TableMaker = Callable[[Trial], Table]


def draw_numbers(t: Trial) -> Table:
    seed = t.fresh_seed()
    return draw_table(seed, ROW_COUNTS[t.kit.n_peers % len(ROW_COUNTS)])


def draw_classes(t: Trial) -> Table:
    return draw_table(t.fresh_seed(), N_ROWS, LABELS[N_PROPOSED:], CATEGORIES[N_PROPOSED:])


def draw_wide(t: Trial) -> Table:
    return draw_numeric_table(t.fresh_seed(), N_ROWS, [1.0] * WIDE_COLUMNS)


def accept_everywhere(t: Trial, task: LiveTask, draw: TableMaker) -> None:
    for peer in (task.second, task.third, task.target):
        task.accept(peer, draw(t))


def add_rows(t: Trial, task: LiveTask, peers: Iterable[Target]) -> None:
    for peer in peers:
        task.accept(peer, task.tables[peer] + draw_numbers(t))


def check_amended_task(t: Trial, *options: str) -> None:
    """Train a classifier to which a daemon adds classes and categories after the target has
    accepted it.
    """
    with create_task(t, draw_classes(t), *options) as task:
        task.accept(task.target, draw_classes(t))
        task.accept(task.second, draw_classes(t))
        task.third.post(
            f"/tasks/{task.name}/propose",
            {"classes": LABELS[:N_PROPOSED], "categories": {"kind": CATEGORIES[:N_PROPOSED]}},
        )
        task.accept(task.third, draw_table(t.fresh_seed(), N_ROWS, LABELS))
        task.expect_pooled_model()


def restart_after_first_step(t: Trial, task: LiveTask) -> None:
    """Kill the target as soon as the author has completed one exchange or sum with it, when more
    are still to come.
    """
    deadline = t.clock() + PATIENCE_S
    while not task.get_status(task.author)["exchanges"]:
        if t.clock() > deadline:
            raise Hung(
                "timed out waiting for a daemon to complete an exchange or a sum with the target"
            )
        time.sleep(0.05)
    task.target.owner("restart")


def check_largest_values(t: Trial, magnitude: float, *options: str) -> None:
    def draw(t: Trial) -> Table:
        return draw_numeric_table(t.fresh_seed(), N_ROWS, [magnitude, 1.0, 1e-9])

    with create_task(t, draw(t), "--about", "x" * 512, *options) as task:
        accept_everywhere(t, task, draw)
        task.expect_pooled_model()


# Member


@live_case(
    "6.3.10",
    "beside daemons: the target joins, returns after a crash, and forwards a task that trains without it",
)
def idle_member(t: Trial) -> None:
    with create_task(t, draw_numbers(t), "--min-peers", "3", "--about", "x" * 512) as task:
        task.target.owner("restart")
        task.accept(task.second, draw_numbers(t))
        task.accept(task.third, draw_numbers(t))
        task.expect_pooled_model()
        task.network.wait_until_connected()
        task.wait_for_card()


# Open tasks


@live_case(
    "19.1.4",
    "beside daemons: open ridge equals a pooled fit, also after a crash, new rows and a departure",
)
def open_ridge(t: Trial) -> None:
    with create_task(t, draw_numbers(t), *OPEN) as task:
        accept_everywhere(t, task, draw_numbers)
        task.expect_pooled_model()
        task.target.owner("restart")
        add_rows(t, task, [task.target, task.second])
        task.third.owner("leave", task.name)
        del task.tables[task.third]
        task.expect_pooled_model()


@live_case(
    "12.2.2", "beside daemons: open lda with a proposed class and category equals a pooled fit"
)
def open_lda(t: Trial) -> None:
    check_amended_task(t, *OPEN)


@live_case(
    "5.5.1",
    "beside daemons: a state of several chunks converges although the target crashes while it is averaged",
)
def open_wide(t: Trial) -> None:
    with create_task(t, draw_wide(t), *OPEN) as task:
        task.accept(task.target, draw_wide(t))
        restart_after_first_step(t, task)
        task.accept(task.target, task.tables[task.target] + draw_wide(t))
        task.expect_pooled_model()


@live_case("7.4.1", "beside daemons: open ridge on values up to 10⁵⁰ equals a pooled fit")
def open_largest_values(t: Trial) -> None:
    check_largest_values(t, 1e50, *OPEN)


# Default secure tasks


@live_case(
    "11.3.2", "beside daemons: default lda with a proposed class and category equals a pooled fit"
)
def secure_lda(t: Trial) -> None:
    check_amended_task(t)


@live_case("11.2.1", "beside daemons: default ridge on values up to 10²⁸ equals a pooled fit")
def secure_largest_values(t: Trial) -> None:
    check_largest_values(t, 1e28)


@live_case(
    "10.2.5",
    "beside daemons: an input of several chunks is summed although the target crashes during the session",
)
def secure_wide(t: Trial) -> None:
    with create_task(t, draw_wide(t)) as task:
        accept_everywhere(t, task, draw_wide)
        restart_after_first_step(t, task)
        task.expect_pooled_model()


@live_case(
    "10.2.2",
    "beside daemons: a second task repeats the first one's version, and goes on when a daemon leaves by waiver",
)
def second_task(t: Trial) -> None:
    with create_task(t, draw_numbers(t)) as first:
        accept_everywhere(t, first, draw_numbers)
        first.expect_pooled_model()
    with create_task(t, first.tables[first.author], "--drop", "load") as task:
        for peer in (task.second, task.third, task.target):
            task.accept(peer, first.tables[peer])
        task.expect_pooled_model()
        task.third.post(f"/tasks/{task.name}/leave", {"at_once": True})
        del task.tables[task.third]
        task.expect_pooled_model()


@live_case(
    "20.1.3",
    "beside daemons: default ridge equals a pooled fit while first the target and then a daemon is switched off",
)
def carried_totals(t: Trial) -> None:
    with create_task(t, draw_numbers(t)) as task:
        accept_everywhere(t, task, draw_numbers)
        task.expect_pooled_model()

        task.switch_off(task.target)
        add_rows(t, task, task.network.daemons)
        task.expect_pooled_model()
        task.switch_on()
        task.expect_pooled_model()

        # The target first replaces its snapshot in a total that it has missed, and then holds the
        # total itself.
        task.network.wait_until_connected()
        task.switch_off(task.third)
        for _ in range(2):
            add_rows(t, task, [task.author, task.second, task.target])
            task.expect_pooled_model()

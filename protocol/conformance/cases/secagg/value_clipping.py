"""Cases for validating secure aggregation task cards and for clipping values to their ranges
(SPEC 7.1.12, 7.3.11).
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from datetime import date
from typing import Any, Final

import numpy as np

from protocol.cards.task_requirements import DERIVED_COLUMNS
from protocol.cards.tasks import Column, Target

from ...case import Level, add_case, case
from ...fixtures import Kit
from ...peer_test_harness import Trial
from ..card_fields import ColumnFields, TargetFields, TaskFields
from ..dissemination import RECORDS, check_card_forwarded, check_card_ignored
from ..task_fixtures import OWNER, make_manifest
from ..tasks import make_unchecked_card
from .cohort_fixtures import (
    CARD,
    RANGE,
    connect_secagg,
    start_new_task,
)

# Task card validation.

A: Final[ColumnFields] = {"name": "a", "is_gappy": False, "low": -1.0, "high": 1.0}
NUMBER: Final[TargetFields] = {"name": "y", "classes": [], "low": -1.0, "high": 1.0}
THREE: Final = {"min_rows": 20, "min_peers": 3}
NOTHING: Final[TargetFields] = {"name": "", "classes": []}

GOOD: Final[TaskFields] = {
    "columns": [A],
    "target": NUMBER,
    "privacy": "sums",
    "thresholds": THREE,
}
"""Field overrides for a valid secure aggregation task."""

BAD: Final[Mapping[str, TaskFields]] = {
    "a column has no range": {"columns": [{"name": "a", "is_gappy": False, "low": -1.0}]},
    "the target has no range": {"target": {"name": "y", "classes": []}},
    "the target's range is empty": {"target": {**NUMBER, "low": 1.0}},
    "some statistics are not averaged": {"model": "min-max-scaling", "target": NOTHING},
    "the minimum is two peers": {"thresholds": {"min_rows": 20, "min_peers": 2}},
    "the minimum is three peers with two colluders": {"thresholds": {**THREE, "colluders": 2}},
    "secure aggregation is off but the target has a range": {"privacy": "open"},
    "secure aggregation is off but rows are limited": {
        "privacy": "open",
        "target": {"name": "y", "classes": []},
        "thresholds": {**THREE, "max_rows": 1000},
    },
}
"""Invalid field overrides, keyed by description. Older peers do not know these rules and may
forward such cards.
"""


def _add_ignored_case(what: str, changes: TaskFields) -> None:
    def run(t: Trial) -> None:
        # Require the capability, since a target without it treats the card as a newer version.
        connect_secagg(t, t.kit.new_member())
        check_card_ignored(t, "task", make_unchecked_card(t, GOOD | changes))

    add_case("7.1.12", f"a task in which {what} is ignored without penalty", run, profile=RECORDS)


for _what, _changes in BAD.items():
    _add_ignored_case(_what, _changes)


@case("4.6.1", "a secure aggregation task is forwarded", profile=RECORDS, level=Level.SHOULD)
def valid_task_forwarded(t: Trial) -> None:
    check_card_forwarded(t, "task", make_unchecked_card(t, GOOD))


# Clipping and scaling.


def check_scaled_input(
    t: Trial, rows: Iterable[Iterable[object]], wanted: Sequence[Sequence[float]], **changes: Any
) -> None:
    """Give the tested peer `rows` as training data, and check that it clips and scales them to
    `wanted` for secure aggregation.

    The check compares the peer's unmasked input with the sufficient statistics of `wanted`.
    """
    cohort = start_new_task(t, rows, **changes)
    state = dict(Kit.statistics(wanted))
    cohort.arrays = make_manifest(
        **{name: np.shape(state[name]) for name in ("rows", "sums", "second")}
    )
    for participant in cohort.members:
        participant.inputs = {name: np.zeros(np.shape(array)) for name, array in state.items()}
    cohort.check_input(cohort.collect(cohort.members[0]), state)


@case("7.3.11", "out-of-range features and targets are clipped", profile=OWNER)
def values_clipped(t: Trial) -> None:
    rows = ((1.0, -2.0, 3.0), (9.0, -80.0, 1.0), (2.0, 4.0, 1e9), (-8.5, 0.0, -8.0))
    check_scaled_input(t, rows, np.clip(rows, -RANGE, RANGE) / RANGE)


@case("7.3.11", "ranges that begin or end at 0 clip and scale like any other", profile=OWNER)
def ranges_at_zero(t: Trial) -> None:
    rows = ((0.0, -3.0, 0.0), (-1.0, 2.0, 30.0), (9.0, -5.0, -4.0), (2.0, 0.0, 12.0))
    wanted = ((-1.0, -0.5, -1.0), (-1.0, 1.0, 1.0), (1.0, -1.0, -1.0), (-0.5, 1.0, 0.5))
    columns = (Column("a", False, low=0.0, high=8.0), Column("b", False, low=-4.0, high=0.0))
    check_scaled_input(t, rows, wanted, columns=columns, target=Target("y", (), 0.0, 16.0))


@case("7.3.11", "the years feature is divided by 64 and clipped", profile=OWNER)
def years_scaled(t: Trial) -> None:
    columns = (*CARD["columns"][:1], Column("on: years", True, source="on", part="years"))
    dates = ("2000-01-01", "2032-01-01", "1968-01-02", "2096-01-01")
    parts = np.clip(
        [(date.fromisoformat(on) - date(2000, 1, 1)).days / 365.25 / 64 for on in dates], -1.0, 1.0
    )
    # The 1.0 is the date's presence indicator (SPEC 7.3.1).
    wanted = [(0.125, part, 1.0, 0.5) for part in parts]
    check_scaled_input(
        t,
        [(RANGE / 8, on, RANGE / 2) for on in dates],
        wanted,
        columns=columns,
        needs=(DERIVED_COLUMNS,),
    )

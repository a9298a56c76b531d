"""Cases for validating secure aggregation task cards and for clipping values to their ranges
(SPEC 7.1.12, 7.3.11).
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

import numpy as np

from protocol.cards.tasks import Column, Target

from ...case import Level, add_case, case
from ...fixtures import Kit
from ...peer_test_harness import Trial
from ...reference_session import select_summed
from ..card_fields import ColumnFields, TargetFields, TaskFields
from ..dissemination import RECORDS, check_card_forwarded, check_card_ignored
from ..task_fixtures import OWNER
from ..tasks import make_unchecked_card
from .cohort_fixtures import (
    RANGE,
    accept_secagg_task,
    connect_secagg,
    make_fresh_cohort,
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
"""Invalid field overrides, keyed by description. A peer without secure aggregation need not know
these rules, and may forward such cards.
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
    cohort = make_fresh_cohort(t, accept_secagg_task(t, rows, **changes)).start_statistics()
    cohort.check_input(select_summed(Kit.statistics(wanted)))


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

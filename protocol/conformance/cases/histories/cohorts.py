"""The model of the tested peer's contributions to a secure task without an update policy
(SPEC 5.9).
"""

from __future__ import annotations

import numpy as np

from protocol.messages import Collect

from ...awkward_values import NUMBERS, arrange, count_distinct, repeat_rows
from ...reference_statistics import check_statistics
from ..dissemination import QUIET_S
from ..secagg.admission import UNKNOWN_COHORT, wait_for_last
from ..secagg.cohort_fixtures import (
    MIN_ROWS,
    RANGE,
    ScriptedCohort,
    compute_statistics,
    connect_member,
    make_fresh_cohort,
    start_new_task,
    wait_for_aggregate,
)
from .history import History, Model


class CohortModel(Model):
    """The rows that the tested peer must contribute, and the cohort to which it last did."""

    def __init__(self, history: History) -> None:
        super().__init__(history)
        self._rows = self._draw_rows(32)
        self._previous = start_new_task(self.trial, self._rows).abort()
        history.steps[self.aggregate] = 10
        self._earlier: list[list[list[float]]] = []
        history.steps[self.restore_rows] = 1
        history.after_restart.append(self.restore_rows)

    def _draw_rows(self, n_rows: int) -> list[list[float]]:
        """Return rows of which some values lie outside their range. The first column is never
        awkward, so that only copies are equal.
        """
        count = count_distinct(n_rows)
        values = [-RANGE, RANGE, *(number for number in NUMBERS if abs(number) < 2 * RANGE)]
        first = [RANGE * self.random.uniform(-1.2, 1.2) for _ in range(count)]
        others = [arrange(values, count, self.random) for _ in range(2)]
        rows = [list(row) for row in zip(first, *others, strict=True)]
        return repeat_rows(rows, n_rows, self.random)

    def aggregate(self) -> None:
        fixture = self._previous.fixture
        n_added = self.draw("rows", [0, 1, MIN_ROWS - 1, MIN_ROWS, 200])
        n_members = self.draw("members", [3, 4, 7, 8])
        self.note("5.9.4", f"the owner adds {n_added} rows, and {n_members} members start a cohort")
        rows = self._rows + self._draw_rows(n_added)
        fixture.accept(rows)
        is_fresh = n_added >= MIN_ROWS
        if is_fresh:
            self._earlier.append(self._rows)
            self._rows = rows
        cohort = make_fresh_cohort(self.trial, fixture, n_members)
        cohort = wait_for_last(cohort, None if is_fresh else self._previous.last)
        self._obstruct(cohort, is_fresh)

        self.note("5.9.5", "the next cohort may get an input, and must be the first to get one")
        cohort = cohort.next()
        self._previous = cohort
        self.random.shuffle(cohort.members)
        cohort.start()
        self.note("5.9.10", "a peer outside the cohort asks for the input")
        outsider = connect_member(self.trial)
        cohort.expect_refusal(outsider, cohort.send_collect(outsider))
        self.note("5.9.11", "the inputs arrive, and the result is fetched")
        cohort.send_inputs()
        own = compute_statistics(np.clip(self._rows, -RANGE, RANGE))
        expected = cohort.mean(own) | {"starter": np.array(1 / (n_members + 1))}
        check_statistics(wait_for_aggregate(self.trial, fixture, cohort.roster), expected, "result")
        self.note("5.9.8", "a late member asks for the target's input, which is unmasked")
        cohort.check_input(cohort.collect(cohort.members[0]), own)

    def restore_rows(self) -> None:
        """Return to the oldest and the newest of the replaced rows, and back to the latest."""
        fixture = self._previous.fixture
        for rows in self._earlier[:1] + self._earlier[1:][-1:]:
            self.note(
                "5.9.4", f"the owner restores the {len(rows)} rows of an earlier contribution"
            )
            fixture.accept(rows)
            cohort = wait_for_last(make_fresh_cohort(self.trial, fixture, 3), bytes(64))
            self.note("5.9.4", "the owner restores the rows of the latest contribution")
            fixture.accept(self._rows)
            wait_for_last(cohort, self._previous.last)

    def _obstruct(self, cohort: ScriptedCohort, is_fresh: bool) -> None:
        """Let the other members enter a cohort from which the target must withhold its input."""
        obstacle = self.draw("obstacle", ["too few fresh inputs", "a shared key", "a lost ENTRY"])
        self.note("5.9.5", f"the target must withhold its input because of {obstacle}")
        first, *others = cohort.members
        if obstacle == "a shared key":
            cohort.secrets[self.random.choice(others).me.peer] = cohort.secrets[first.me.peer]
        # With too few fresh inputs, exactly two are fresh: one fewer than the rule requires.
        stale = others[int(not is_fresh) :] if obstacle == "too few fresh inputs" else []
        for member in others[int(obstacle == "a lost ENTRY") :]:
            member.wire.deliver(
                cohort.entry(member, last=UNKNOWN_COHORT if member in stale else None)
            )
        first.wire.expect_silence(QUIET_S, [Collect])

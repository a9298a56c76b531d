"""The oracle of what a peer may disclose about an open task (SPEC 5.7.2, 6.5.5, 7.2, 19.1).

A task can leave a peer by four routes: its record, an exchange, a result and a stored card. The
oracle predicts all four from the owner's decision, the thresholds and the averages that were agreed
on. This module performs no I/O.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final, NamedTuple

import numpy as np

from protocol.tensors import Arrays

from ...reference_statistics import compute_statistics
from ...sample_tables import Table
from ..task_fixtures import TaskFixture


class Disclosure(NamedTuple):
    """A route, the clause that governs it, and the `sums` that it shows, if they are compared."""

    route: str
    clause: str
    sums: tuple[float, ...] = ()

    def showing(self, statistics: Arrays) -> Disclosure:
        # The tables hold integers, so rounding removes only the errors of a peer's arithmetic.
        sums = np.round(statistics["sums"], 6).ravel()
        return self._replace(sums=tuple(sums.tolist()))

    def __str__(self) -> str:
        return f"{self.route} with the sums {list(self.sums)}" if self.sums else self.route


RECORD: Final = Disclosure("its record", "6.5.5")
EXCHANGE: Final = Disclosure("an exchange", "7.2.2")
RESULT: Final = Disclosure("a result", "5.7.2")
CARD: Final = Disclosure("a stored card", "19.1.3")


class Prediction(NamedTuple):
    """The disclosures that a peer may make, and those among them that it must make."""

    allowed: frozenset[Disclosure] = frozenset()
    required: frozenset[Disclosure] = frozenset()


@dataclass(slots=True)
class Consent:
    """The owner's last action on a task, and its rows. All amendments of a card share them."""

    decision: str = "none"
    table: Table = field(default_factory=list)


@dataclass(slots=True, eq=False)
class TaskOracle:
    """Everything that decides what the tested peer may disclose about one task."""

    fixture: TaskFixture
    consent: Consent = field(default_factory=Consent)
    has_enough_peers: bool = True
    has_ended: bool = False
    partner_card: Arrays | None = None
    """The stored statistics of another member, if they were offered."""
    averages: set[Disclosure] = field(default_factory=set)
    """The results on which exchanges have agreed."""
    _cards: list[Arrays] = field(default_factory=list)
    """The peer's own statistics at each time when it was allowed to sign them."""

    @property
    def is_participant(self) -> bool:
        has_rows = len(self.consent.table) >= self.fixture.task.thresholds.min_rows
        return self.consent.decision == "accept" and has_rows and not self.has_ended

    @property
    def may_contribute(self) -> bool:
        return self.is_participant and self.has_enough_peers

    def advance(self) -> Prediction:
        """Account for the latest step, and return what the peer may and must disclose now."""
        task = self.fixture.task
        required = {RECORD} if self.is_participant else set()
        if self.may_contribute:
            required.add(EXCHANGE)
        if self.may_contribute and task.stores_statistics:
            self._cards.append(compute_statistics(task, self.consent.table))
            required.add(CARD.showing(self._cards[-1]))
        if self.consent.decision == "erase":
            self.averages.clear()
        allowed = required | self.averages
        if self.consent.decision == "accept":
            allowed.add(RECORD)
        else:
            self._cards.clear()
        for own in self._cards:
            allowed.add(CARD.showing(own))
            if self.partner_card is not None:
                merge = {"sums": (own["sums"] + self.partner_card["sums"]) / 2}
                allowed.add(RESULT.showing(merge))
        return Prediction(frozenset(allowed), frozenset(required))

    def __str__(self) -> str:
        task = self.fixture.task
        return (
            f"{task.name} (the owner's last action: {self.consent.decision}; "
            f"rows: {len(self.consent.table)}, `min_rows`: {task.thresholds.min_rows}; "
            f"enough peers: {self.has_enough_peers}; ended: {self.has_ended})"
        )

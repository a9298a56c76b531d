"""The model of a previous training run, which is served until the new run has caught up.

A revision with a new class or category also begins a run. The earlier model is then carried over,
and served until its contributors have joined, because the new one lacks every device that sleeps.
It is never trained or sent, so it cannot keep withdrawn rows in the new one.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from protocol.membership.identity import PeerId
from protocol.tensors import Arrays
from protocol.training_runs import MAX_LISTED_CONTRIBUTORS

HANDOVER_EXCHANGES: Final = 80
"""Exchanges for which the previous run's model stays in use, about ten seconds. Learning curves
have flattened by then.
"""


@dataclass(slots=True)
class RunHandover:
    """The feature scaling and the contributors of the previous run's model while that is in use."""

    scaling: Arrays = field(default_factory=dict)
    """It is empty unless a handover is under way."""
    contributors: tuple[PeerId, ...] = ()
    age: int = 0
    """The number of exchanges of the new run after which its model takes over."""
    is_carried: bool = False
    """True if the model is that of an earlier revision, and none of its rows is withdrawn."""
    deadline: float | None = None
    """The time until which such a model waits for its contributors, or None if it does not."""

    def begin(self, scaling: Arrays, contributors: Collection[PeerId], age: int) -> None:
        """Keep serving the model of a run that ends after `age` exchanges."""
        self.scaling = scaling
        # One entry more than status lists shows that there are too many.
        self.contributors = tuple(contributors)[: MAX_LISTED_CONTRIBUTORS + 1]
        self.age = min(age, HANDOVER_EXCHANGES)

    def is_pending(self, age: int) -> bool:
        """Return True if the model of a run with `age` exchanges must not take over yet."""
        return bool(self.scaling) and (age < self.age or self.deadline is not None)

    def note_withdrawal(self) -> None:
        self.is_carried = False
        self.deadline = None

    def end(self) -> None:
        self.scaling = {}
        self.note_withdrawal()

    def to_facts(self) -> dict[str, Any]:
        """Return the age and the contributors as JSON values, for storage."""
        facts: dict[str, Any] = {"handover_age": self.age}
        if self.scaling:
            facts["previous_contributors"] = [peer.hex() for peer in self.contributors]
        if self.is_carried:
            facts["carried_until"] = self.deadline
        return facts

    @classmethod
    def from_facts(cls, facts: Mapping[str, Any], scaling: Arrays) -> RunHandover:
        previous = facts.get("previous_contributors", ())
        contributors = tuple(PeerId(bytes.fromhex(peer)) for peer in previous)
        age = int(facts.get("handover_age", 0))
        return cls(scaling, contributors, age, "carried_until" in facts, facts.get("carried_until"))

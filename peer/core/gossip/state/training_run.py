"""A peer's knowledge of its training run: the run's number, the revision of its scaling and its
contributors (SPEC 7.9).
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from protocol.membership.identity import PeerId
from protocol.training_runs import Contributor

MAX_KNOWN_CONTRIBUTORS: Final = 1024
"""Maximum number of contributors that a peer remembers, twice its view. In a larger network, others
remember the rest.
"""


@dataclass(slots=True)
class TrainingRun:
    """One training of a model from its initial weights."""

    number: int = 0
    first_round: int = 0
    """The number of weight exchanges that this peer had made before the run."""
    revision: int = 0
    """The revision of the shared scaling, or 0 if there is none yet."""
    is_converged: bool = False
    """True if the scaling comes from converged statistics."""
    follows_epochs: bool = False
    """True in a `robust` task, whose scaling follows the epochs of the statistics."""
    is_damaged: bool = False
    """True if the run must be replaced because this peer has deleted rows, or has lost its control
    variate so that the run's variates no longer sum to zero.
    """
    contributors: dict[PeerId, Contributor] = field(default_factory=dict)

    def note_scaling(self, revision: int, *, is_converged: bool) -> None:
        self.revision = revision
        self.is_converged = is_converged

    def add_contributors(self, entries: Iterable[Contributor]) -> bool:
        """Keep the newest entry of each device, and return True if anything changed."""
        is_changed = False
        for entry in entries:
            peer = PeerId(entry.peer)
            known = self.contributors.get(peer)
            # Earlier releases flag a member without training runs, whose sequence they inferred.
            sequence = 0 if entry.follows_epochs else entry.sequence
            if known is None:
                is_wanted = len(self.contributors) < MAX_KNOWN_CONTRIBUTORS
            else:
                is_wanted = sequence > known.sequence
            if is_wanted:
                self.contributors[peer] = Contributor(peer, sequence, False)
                is_changed = True
        return is_changed

    def to_facts(self) -> dict[str, Any]:
        """Return the run as JSON values, for storage."""
        return {
            "number": self.number,
            "first_round": self.first_round,
            "revision": self.revision,
            "is_converged": self.is_converged,
            "follows_epochs": self.follows_epochs,
            "is_damaged": self.is_damaged,
            "contributors": [
                [peer.hex(), entry.sequence, entry.follows_epochs]
                for peer, entry in self.contributors.items()
            ],
        }

    @classmethod
    def from_facts(cls, facts: Mapping[str, Any]) -> TrainingRun:
        run = cls(**{name: value for name, value in facts.items() if name != "contributors"})
        for peer, sequence, follows_epochs in facts["contributors"]:
            run.add_contributors([Contributor(bytes.fromhex(peer), sequence, follows_epochs)])
        return run

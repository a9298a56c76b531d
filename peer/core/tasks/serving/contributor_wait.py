"""The use of the earlier model after a revision of the description alone (SPEC 19.3).

Every owner must accept the new purpose, and no statistics are copied to it. The new model therefore
lacks each device that sleeps or has not answered, whereas the earlier one is as good as before.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import fields

import msgspec

from protocol.cards.tasks import Task
from protocol.exchange import Epoch
from protocol.membership.identity import PeerId
from protocol.secagg.masking import hash_arrays
from protocol.tensors import Arrays

from ...events import TaskId
from ...model_state import TaskContext
from ...persisted_records import HoldState
from ..revisions import CONTRIBUTOR_WAIT


class ContributionMark(msgspec.Struct, frozen=True):
    """The size and the digest of a device's stored statistics."""

    n_rows: float
    digest: bytes

    @classmethod
    def from_statistics(cls, statistics: Arrays) -> ContributionMark:
        return cls(float(statistics["rows"]), hash_arrays(statistics))


class WaitState(msgspec.Struct, frozen=True):
    """The stored state of a `ContributorWait`."""

    revision: bytes | None = None
    """The earlier revision, for as long as this device's record names it."""
    deadline: float | None = None
    """The time at which the wait ends in any case, or None if it has ended."""
    marks: dict[bytes, ContributionMark] = {}
    """The statistics of each contributor to the earlier model."""


class ContributorWait:
    """One revision's wait for the contributors to the model of an earlier one."""

    def __init__(self, context: TaskContext) -> None:
        self._context = context
        saved = context.states.get(CONTRIBUTOR_WAIT)
        self.state = WaitState() if saved is None else msgspec.convert(saved.facts, WaitState)

    @property
    def served_revision(self) -> TaskId | None:
        """The revision whose model answers while the wait lasts."""
        if self.state.revision is None or self.state.deadline is None:
            return None
        return TaskId(self.state.revision)

    def list_awaited(self, joined: Mapping[PeerId, Arrays]) -> set[PeerId]:
        """Return the contributors that are not among those whose new statistics are stored."""
        return set(map(PeerId, self.state.marks)) - joined.keys()

    def follow(self, joined: Mapping[PeerId, Arrays]) -> list[HoldState]:
        """End the wait if all contributors have `joined`, or if one may have deleted rows. Return
        the records to persist.
        """
        earlier = self.state.marks
        marks = mark_contributions({peer: joined[peer] for peer in joined if peer in earlier})
        # More rows than before do not prove that none were deleted.
        has_changed = any(mark != earlier[peer] for peer, mark in marks.items())
        return self.end() if has_changed or not self.list_awaited(joined) else []

    def end(self) -> list[HoldState]:
        """Stop waiting on this device alone, and return the records to persist."""
        return self.change(WaitState(self.state.revision))

    def change(self, state: WaitState) -> list[HoldState]:
        """Adopt a state, and return the records to persist."""
        if state == self.state:
            return []
        self.state = state
        epoch = Epoch(0, self._context.me)
        facts = msgspec.to_builtins(state)
        return [HoldState(self._context.task_id, CONTRIBUTOR_WAIT, epoch, {}, facts)]


def mark_contributions(stored: Mapping[PeerId, Arrays]) -> dict[bytes, ContributionMark]:
    return {peer: ContributionMark.from_statistics(arrays) for peer, arrays in stored.items()}


def changes_only_description(earlier: Task, later: Task) -> bool:
    """Return True if a revision has another description, and would give the same model."""
    # Fields are compared one by one, because a mixture of two valid cards may be invalid.
    names = {field.name for field in fields(Task)}
    names -= {"about", "created", "expected", "amends", "local_columns"}
    is_same = all(getattr(earlier, name) == getattr(later, name) for name in names)
    return earlier.about != later.about and is_same

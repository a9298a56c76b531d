"""The absent devices of a training run, and the means that keep their rows in the model."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from protocol.membership.identity import PeerId
from protocol.tensors import Arrays

from ....learning.models import learner_of
from ....learning.training.rehearsal import Rehearsal
from ...persisted_records import HoldState, KeepResult
from .absence_anchor import ANCHOR_STORAGE_NAME, AbsenceAnchors
from .absent_statistics import AbsentStatistics
from .data_changes import DataChanges
from .run_state import RunState
from .training_pace import STALE_SHARE

MIN_ANCHORED_EXCHANGES: Final = 80
"""Exchanges before which a model is not held in place for absent devices, because it has not
learned enough from those that are present.
"""


class Sleepers:
    """Tracks who is absent, and holds their anchors (`absence_anchor.py`)."""

    def __init__(self, state: RunState, changes: DataChanges) -> None:
        self._state = state
        self._changes = changes
        self._anchors = AbsenceAnchors(state.context)
        self._statistics = AbsentStatistics(state.context)
        self.absent: frozenset[PeerId] = frozenset()
        """The devices that are switched off or out of reach."""

    def restore(self) -> None:
        """Resume with the stored anchors, once the run has been restored."""
        saved = self._state.context.states.get(ANCHOR_STORAGE_NAME)
        if saved is not None:
            self._anchors.restore(saved, self._state.run.number)
            self._anchors.keep_only(self._state.run.contributors)
        self._statistics.restore()
        self.absent = self._anchors.devices

    def note_absent(self, devices: Iterable[PeerId]) -> None:
        self.absent = frozenset(devices)

    def observe(self, result: KeepResult) -> None:
        """Derive the statistics of absent contributors from a converged result, if needed."""
        statistics = self._state.statistics
        if statistics.stored or result is self._statistics.latest:
            return
        contributors = self._state.run.contributors
        included = {peer for peer in contributors if not statistics.devices.lacks(peer)}
        self._statistics.observe(result, included, len(included & self.absent))

    @property
    def needs_epoch(self) -> bool:
        """True if a rehearsal awaits an average without the absent devices."""
        return self._statistics.needs_epoch and not self._state.statistics.stored

    @property
    def lacks_contributor(self) -> bool:
        """True if a device whose rows the run has learned is absent."""
        return not self.absent.isdisjoint(self._state.run.contributors)

    @property
    def has_missed_rows(self) -> bool:
        """True if an absent device has new rows, which only a partner's weights can now teach."""
        return not self.absent.isdisjoint(self._changes.devices)

    def choose_stale_share(self) -> float:
        """Return the share of its averaging weight that a peer with stale weights offers."""
        state = self._state
        # A device that has joined meanwhile is known only by its statistics so far.
        devices = {*state.run.contributors, *state.statistics.stored}
        # Several others have trained on, and this exchange sets the anchor of those that sleep. A
        # tuned network moves so far that a tenth of the old weights would spoil that anchor.
        sets_anchor = state.task.is_auto_tuned and 2 < len(devices - self.absent) < len(devices)
        # A partner that knows a sleeper's new rows may be stale too, and must then still prevail.
        return STALE_SHARE**2 if sets_anchor or self.has_missed_rows else STALE_SHARE

    def update_anchors(self) -> None:
        """Give each absent contributor an anchor, and renew those that lack its newest rows."""
        state = self._state
        assert state.scaling is not None
        absent = self.absent.intersection(state.run.contributors)
        self._anchors.keep_only(absent - self._changes.devices)
        self._changes.devices.clear()
        if state.age >= MIN_ANCHORED_EXCHANGES:
            self._anchors.add(absent, state.replica.average, state.scaling.arrays)

    def plan_rehearsal(self) -> Rehearsal | None:
        """Return the rows to draw for absent contributors in one local update, if any."""
        state = self._state
        assert state.scaling is not None
        contributors = state.run.contributors
        stored = {
            peer: own for peer, own in state.statistics.stored.items() if peer in contributors
        }
        anchored = self._anchors.devices
        if stored:
            n_present = sum(
                float(own["rows"]) for peer, own in stored.items() if peer not in anchored
            )
        else:
            n_present = self._statistics.n_present_rows
        known = stored or self._statistics.by_device
        return self._anchors.plan_rehearsal(known, n_present, state.scaling.arrays, state.random)

    def pull(self, weights: Arrays, strength: float) -> Arrays:
        """Return the `weights` of a local update after one step towards each anchor."""
        state = self._state
        assert state.scaling is not None
        if not learner_of(state.task).has_hidden:
            return weights  # A convex loss needs only the rehearsal, which hinders new rows less.
        n_contributors = len(state.run.contributors)
        return self._anchors.pull(weights, state.scaling.arrays, n_contributors, strength)

    def release_anchors(self) -> None:
        """Delete the anchors, which hold the rows of all contributors to a run that has ended."""
        self._anchors.keep_only(())
        self._statistics.release()

    def erase(self) -> None:
        """Forget the anchors without a record, because the task's stored state is deleted."""
        self._anchors = AbsenceAnchors(self._state.context)
        self._statistics = AbsentStatistics(self._state.context)

    def take_records(self) -> list[HoldState]:
        """Return the records of what has changed since the last call."""
        anchors = self._anchors.take_records(self._state.run.number)
        return [*anchors, *self._statistics.take_records()]

"""The fresh fit of an iterative model for a device that enters it late (SPEC 7.7.3).

The centres of `k-means` have settled on the rows of the earlier devices. A newcomer's clusters
would have to share the nearest centre, and no later step separates them. The fit therefore starts
again from step 0 when an epoch holds a device that step 0 did not.

A fresh fit lacks every device that is away, so it waits until an epoch that began after the entry
has reached all earlier devices. No message tells why an epoch starts from step 0. A peer keeps its
model through that fit only if it was about to begin one itself, and otherwise assumes a removal.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from protocol.exchange import Epoch
from protocol.secagg.attendance import DEFAULT_WAIT_FOR_ABSENT_S
from protocol.stored_statistics import MAX_CONTRIBUTORS

from ...model_state.base import TaskContext
from ...persisted_records import HoldState
from .device_sketch import DeviceSketch

STORAGE_NAME: Final = "fitted devices"


@dataclass(frozen=True, slots=True)
class Entry:
    """The epoch in which a peer has noticed a new device, and the end of the wait."""

    epoch: Epoch
    deadline: float


class EntryWait:
    """Compares the devices of each epoch with those of step 0."""

    def __init__(self, context: TaskContext) -> None:
        self._context = context
        self.entry: Entry | None = None
        self.is_due = False
        """True if the next epoch that this peer begins must start from step 0."""
        self.is_fit_for_entry = False
        """True if this peer knew of an entry when the running fit began."""
        self.kept: DeviceSketch | None = None
        """The devices of the model in use, while that stays until the fresh fit has converged."""
        # The devices of an older release's fit are unknown, which a partial sketch expresses.
        saved = context.states.get(STORAGE_NAME)
        self._fitted = DeviceSketch.from_facts(saved.facts if saved else {}, context.me)
        self._saved = self._fitted

    @property
    def deadline(self) -> float | None:
        """The time until which a fresh fit waits for absent devices, or None if none does."""
        return None if self.entry is None or self.is_due else self.entry.deadline

    def begin_fit(self) -> None:
        """Begin a fit that holds only this device so far."""
        if not self.is_due:
            self.release_model()  # Such a fit may remove another device's deleted rows.
        self._fitted = DeviceSketch.from_peer(self._context.me)
        self.is_fit_for_entry = self.entry is not None
        self.entry = None
        self.is_due = False

    def release_model(self) -> None:
        """Let any later average replace the model in use."""
        self.kept = None

    def note_fitted(self, devices: DeviceSketch) -> None:
        """Record the devices of step 0, or those that remain when the model gives up a sleeper."""
        self._fitted = devices

    def has_entrant(self, devices: DeviceSketch) -> bool:
        """Return True if the fit is known to lack one of `devices`."""
        joined = self._fitted.merge(devices)
        # In a larger network somebody is always entering, so its fit would never end.
        return joined.is_exact and self._fitted.count < joined.count <= MAX_CONTRIBUTORS

    def begin(self, epoch: Epoch, now: float, *, keeps_model: bool) -> None:
        """Note that a device has entered `epoch`."""
        self.entry = Entry(epoch, now + DEFAULT_WAIT_FOR_ABSENT_S)
        if keeps_model and self.kept is None:
            self.kept = self._fitted

    def review(self, devices: DeviceSketch, n_known: int, now: float) -> None:
        """End the wait if a later epoch has reached all earlier devices, or at the deadline."""
        if self._fitted.count == 1:
            # This device is the newcomer, and knows only the number of participants.
            self.is_due |= devices.count >= n_known
        else:
            self.is_due |= devices.covers(self._fitted)
        if self.deadline is not None and now >= self.deadline:
            self.end()

    def end(self) -> list[HoldState]:
        """Stop waiting. Return the records to persist, which are none if nothing was waiting."""
        if self.deadline is None:
            return []
        self.is_due = True
        self.release_model()
        return [self._make_record()]

    def take_records(self) -> list[HoldState]:
        """Return the record to persist, if the devices have changed since the last call."""
        if self._fitted == self._saved:
            return []
        self._saved = self._fitted
        return [self._make_record()]

    def _make_record(self) -> HoldState:
        epoch = Epoch(0, self._context.me)
        return HoldState(self._context.task_id, STORAGE_NAME, epoch, {}, self._fitted.to_facts())

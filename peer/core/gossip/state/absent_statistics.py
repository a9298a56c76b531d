"""The statistics of absent contributors, for a task that does not store each device's.

They are the difference between the last total that held those devices and the first that lacks
them. Until then, the running average keeps the share with which they fell asleep, and only the
present devices share a change of the rows.
"""

from __future__ import annotations

from typing import Final

from protocol.exchange import Epoch
from protocol.membership.identity import PeerId
from protocol.tensors import Array, Arrays

from ...model_state.base import TaskContext
from ...persisted_records import HoldState, KeepResult
from .data_changes import has_data_changed
from .sgd_replica import add_prefix, select_prefix

STORAGE_NAME: Final = "absent statistics"


class AbsentStatistics:
    """Follows the converged averages. Devices that drop out together get equal shares."""

    def __init__(self, context: TaskContext) -> None:
        self._context = context
        self.by_device: dict[PeerId, Arrays] = {}
        self.needs_epoch = False
        """True if new rows are being learned while the average still holds an absent device."""
        self.latest: KeepResult | None = None
        self._included: set[PeerId] = set()
        self._total: Arrays = {}
        self._saved: set[PeerId] = set()

    @property
    def n_present_rows(self) -> float:
        """The rows in the latest average, which lacks the devices whose statistics are known."""
        return float(self._total.get("rows", 0.0))

    def observe(self, result: KeepResult, included: set[PeerId], n_asleep: int) -> None:
        """Follow the next converged `result`, which holds the contributors `included`. Of those,
        `n_asleep` are absent.
        """
        known = self.latest or result
        n_devices = round(result.facts["peers"])
        total = {name: n_devices * mean for name, mean in result.arrays.items()}
        dropped = self._included - included
        if known is not result and known.epoch == result.epoch and n_asleep > 0:
            for name, mean in result.arrays.items():
                change = (n_devices - n_asleep) * (mean - known.arrays[name])
                total[name] = self._total[name] + change
            self.needs_epoch |= has_data_changed(known.arrays, result.arrays)
        else:
            self.needs_epoch = False
        # A device that has arrived meanwhile would distort the difference.
        if dropped and round(known.facts["peers"]) == n_devices + len(dropped):
            share = {name: (self._total[name] - total[name]) / len(dropped) for name in total}
            self.by_device |= dict.fromkeys(dropped, share)
        self.by_device = {peer: own for peer, own in self.by_device.items() if peer not in included}
        self.latest = result
        self._included = included
        self._total = total

    def release(self) -> None:
        """Forget the devices of a run that has ended, some of which may have withdrawn."""
        self.by_device = {}
        self._included = set()
        self.needs_epoch = False

    def take_records(self) -> list[HoldState]:
        """Return the record to persist, if the devices have changed since the last call."""
        if self._saved == self.by_device.keys():
            return []
        self._saved = set(self.by_device)
        arrays: dict[str, Array] = {}
        for peer, own in self.by_device.items():
            arrays |= add_prefix(f"{peer.hex()}/", own)
        facts = {"devices": sorted(peer.hex() for peer in self._saved)}
        epoch = Epoch(0, self._context.me)
        return [HoldState(self._context.task_id, STORAGE_NAME, epoch, arrays, facts)]

    def restore(self) -> None:
        saved = self._context.states.get(STORAGE_NAME)
        if saved is None:
            return
        for name in saved.facts["devices"]:
            self.by_device[PeerId(bytes.fromhex(name))] = select_prefix(saved.arrays, f"{name}/")
        self._saved = set(self.by_device)

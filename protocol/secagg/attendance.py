"""The records with which a task keeps absent devices in its model (SPEC 20).

A *carried total* is the sum of one snapshot of statistics per device. An update adds only the
changes of the devices that are online, so the snapshots of the others are *carried* into the new
total. `release_rule/absence_planner.py` decides when that is possible.
"""

from __future__ import annotations

from typing import Final

from ..light_dataclasses import dataclass
from ..membership.identity import PeerId
from ..messages import MAX_MEMBERS, PEER
from ..wire import Bool, Bytes, Many, Nested, Structure, UInt, optional, wire

ABSENT_DEVICES: Final = "absent-devices"
"""The HELLO capability, and the requirement on a card, of peers that carry totals and resume
runs.
"""

RESTORED_DEVICES: Final = "restored-devices"
"""The HELLO capability of peers that carry a restored device only for a bounded time."""

AWAY_DEVICES: Final = "away-devices"
"""The HELLO capability of peers that treat a connected device that is away as switched off."""

MAX_UPDATES_WITHOUT_RESTORED: Final = 2
"""Number of batched updates that may leave out a restored device's new rows. Each takes a batch on
a quorum, so they are rare.
"""

DEFAULT_WAIT_FOR_ABSENT_S: Final = 3 * 86_400
"""Seconds for which an update waits for absent contributors. Three days span a weekend."""

MAX_WAIT_FOR_ABSENT_S: Final = 365 * 86_400

MAX_KEPT_SNAPSHOTS: Final = 6
"""Number of its own snapshots that a device keeps. It needs a second one only after an interruption
or a partition.
"""

MAX_RECENT_VERSIONS: Final = 4
"""Number of versions whose origins an offer lists. The ledger repeats only the latest three."""

SHORT_ID: Final = Bytes(16, 16)
NUMBER: Final = UInt(0, 2**53)


@dataclass(frozen=True, slots=True)
class StandingSnapshot(Structure):
    """One device's snapshot in a carried total.

    `session` identifies the aggregation in which the device contributed it, at the Unix time `at`.
    `origin` is the number of a version that holds the snapshot, or 0 if the device contributed
    under a waiver.
    """

    peer: PeerId = wire(PEER)
    session: bytes = wire(SHORT_ID)
    origin: int = wire(NUMBER)
    at: int = wire(NUMBER)


@dataclass(frozen=True, slots=True)
class VersionOrigins(Structure):
    """The origin of each member's snapshot in a version. It is lower than the version's number
    exactly if the member was carried.
    """

    version: bytes = wire(SHORT_ID)
    origins: tuple[int, ...] = wire(Many(NUMBER, MAX_MEMBERS, low=1))


@dataclass(frozen=True, slots=True)
class Wait(Structure):
    """The wait of the update that follows the aggregate numbered `after`. It began at the Unix time
    `since`, or an owner ended it (0).
    """

    after: int = wire(NUMBER)
    since: int = wire(NUMBER)


@dataclass(frozen=True, slots=True)
class Attendance(Structure):
    """The part of a device's offer that concerns absent devices.

    Attributes
    ----------
    total
        The snapshots in the latest aggregate that this device completed. If the task carries
        totals, the device holds that total.
    kept
        The sessions whose snapshots this device can still subtract from a total.
    versions
        The origins of the latest versions of this task that the device has entered.
    wait
        The wait of the pending update for absent devices.
    has_started
        True if the device has contributed to the task, which ends the wait for the expected
        devices.
    can_subtract
        True if the device has left the task and is ready to subtract its snapshot.
    """

    total: tuple[StandingSnapshot, ...] = wire(Many(Nested(StandingSnapshot), MAX_MEMBERS))
    kept: tuple[bytes, ...] = wire(Many(SHORT_ID, MAX_KEPT_SNAPSHOTS))
    versions: tuple[VersionOrigins, ...] = wire(Many(Nested(VersionOrigins), MAX_RECENT_VERSIONS))
    wait: Wait | None = optional(Nested(Wait))
    has_started: bool | None = optional(Bool())
    can_subtract: bool | None = optional(Bool())

    def find_snapshot(self, peer: PeerId) -> StandingSnapshot | None:
        """Return a device's snapshot in the total, or None if the total does not list the
        device.
        """
        for snapshot in self.total:
            if snapshot.peer == peer:
                return snapshot
        return None


@dataclass(frozen=True, slots=True)
class Carry:
    """The instruction to update an earlier total instead of starting from zero.

    `holder` adds that total to its own input, so that the other members need not download it.
    `absent` lists the devices that stay in the total without taking part in the session. `leaving`
    lists those that take part only to subtract their snapshots.
    """

    total: tuple[StandingSnapshot, ...]
    holder: PeerId
    absent: frozenset[PeerId]
    leaving: frozenset[PeerId] = frozenset()


@dataclass(frozen=True, slots=True)
class AbsenceTerms:
    """The local inputs with which the planner of a task treats absent devices.

    Attributes
    ----------
    attendance
        This device's part of its offer, or None if the task carries no total and is not waiting.
    carries_totals
        True if the model is fitted from one carried total.
    is_waiting, is_wait_over
        True if the pending update still waits for absent devices, or has waited long enough for
        them.
    overdue
        The devices whose own wait is over. If one of them was restored from a backup, it is carried
        no longer.
    surplus, is_surplus
        The devices for which a full cohort has no room, and whether this device is one of them.
    away, is_away
        The other devices that count as switched off although they may be connected, and whether
        this device asks for that.
    is_suspended
        True if the owner has paused sharing on this device, or its grant has expired.
    """

    attendance: Attendance | None = None
    carries_totals: bool = False
    is_waiting: bool = False
    is_wait_over: bool = False
    overdue: frozenset[PeerId] = frozenset()
    surplus: frozenset[PeerId] = frozenset()
    is_surplus: bool = False
    away: frozenset[PeerId] = frozenset()
    is_away: bool = False
    is_suspended: bool = False

"""The inputs and results of planning a secure aggregation (SPEC 10.2)."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping, Set
from dataclasses import dataclass
from typing import Final

from ..identity import PeerId
from ..secagg.attendance import AbsenceTerms, Carry
from ..secagg.cohort import MAX_COHORT_SIZE
from ..secagg.groups import ROOT_GROUP
from .statements import Input, Offer, Request, Version

OFFLINE_GRACE_S: Final = 15.0
"""Seconds for which an aggregate waits for a participant that has gone offline."""

LOST_AFTER_S: Final = 30 * 86_400.0
"""Seconds of absence after which the remaining owners may agree to go on without a device."""

ACTIVE: Final = ("loading", "ready", "running")
"""The statuses of a device that means to contribute to the next aggregate."""

UNPLANNED: Final = "unplanned"
"""The local status of a task whose card has no update policy. Its releases are recorded, but it follows SPEC 5.9.5."""


@dataclass(slots=True)
class Terms:
    """The settings that determine when a task or study, identified by `scope`, may run a secure aggregation.

    `floor` is the minimum number of devices. The first aggregation waits for the `expected` devices until the time `start_by`. Only
    devices whose ids begin with the bits `group` take part. `noun` is the CLI command group to name in messages. `is_exempt` means that
    the result is differentially private, so it is computed once and needs no check for differencing attacks.
    """

    scope: bytes
    name: str
    quorum: int
    floor: int
    min_rows: int
    updates: str = "batched"
    """The update policy: "batched", "per-site" or "immediate"."""
    expected: tuple[bytes, ...] = ()
    start_by: float = 0.0
    noun: str = "task"
    group: str = ROOT_GROUP
    max_members: int = MAX_COHORT_SIZE
    is_exempt: bool = False
    absence: AbsenceTerms | None = None
    sums_subsets: bool = False
    """True if the scope also sums over subsets of its members. The inputs must then be all fresh or all waived (SPEC 10.2.6)."""
    is_called: bool = False
    """True if a run over several groups needs this group, so that an aggregate is due even if no input has changed (SPEC 5.11)."""

    @property
    def is_batched(self) -> bool:
        """True if the scope hides each device's totals. Accepting any other policy approves a waiver."""
        return self.updates == "batched"


@dataclass(frozen=True, slots=True)
class Absences:
    """The devices that are unavailable for secure aggregation: briefly offline (`awaited`), presumed gone for good (`lost`) or expelled
    (`revoked`).
    """

    awaited: Set[PeerId] = frozenset()
    lost: Set[PeerId] = frozenset()
    revoked: Set[PeerId] = frozenset()


@dataclass(frozen=True, slots=True)
class Plan:
    """A candidate secure aggregation: which devices take part, and with which data.

    `roles` maps each device to "new" (current data), "unchanged" (the same data as in an earlier sum), "copy" (a saved copy of that
    data), "correction" (that data with edits) or "waived" (data without protection against differencing attacks). `waivers` lists the
    datasets that must first give up that protection.
    """

    version: Version | None
    roles: Mapping[PeerId, str]
    waivers: Set[Input] = frozenset()
    carry: Carry | None = None

    def digest(self, scope: bytes, previous: int) -> bytes:
        """Return a SHA-256 hash of this secure aggregation plan, which participants compare to confirm that they agree on it.

        `scope` is the task or study id, and `previous` is the sequence number of its last aggregation.
        """
        members = b"".join(peer + bytes([role == "waived"]) for peer, role in sorted(self.roles.items()))
        version = self.version.id if self.version is not None else bytes(16)
        carry = self.carry.digest() if self.carry is not None else b""
        return hashlib.sha256(b"chinwag permit\0" + scope + previous.to_bytes(8, "big") + version + members + carry).digest()


@dataclass(frozen=True, slots=True)
class Decision:
    """A decision on whether a task's next secure aggregation may run.

    `plan` is the aggregation that may run now, if any. `cause`, such as "offline", says why a full model update must wait, and `peers`
    lists the devices concerned. `earlier` lists other tasks or studies whose past results could enable a differencing attack.
    """

    plan: Plan | None = None
    cause: str | None = None
    peers: tuple[PeerId, ...] = ()
    earlier: tuple[bytes, ...] = ()
    request: Request | None = None


def find_latest(offers: Iterable[Offer]) -> tuple[int, tuple[PeerId, ...]]:
    """Return the sequence number and participants of the latest completed secure aggregation that any device reports, or (0, ()) if
    there is none.
    """
    return max(((offer.number, offer.members) for offer in offers), default=(0, ()))

"""The inputs and results of planning a secure aggregation (SPEC 10.2). A *scope* is the id of a
task or study.
"""

from __future__ import annotations

import hashlib
import math
from collections.abc import Iterable, Mapping, Set
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final, Literal

from ..membership.identity import PeerId
from ..secagg.attendance import AbsenceTerms, Carry
from ..secagg.cohort import MAX_COHORT_SIZE
from ..secagg.groups import ROOT_GROUP
from .policies import BATCHED, Policy
from .statements import Input, Offer, Request, Status, Version

OFFLINE_GRACE_S: Final = 15.0
"""Seconds for which an aggregate waits for a participant that has gone offline. A restart takes
less.
"""

LOST_AFTER_S: Final = 30 * 86_400.0
"""Seconds of absence after which the remaining owners may agree to go on without a device."""

ACTIVE: Final = (Status.LOADING, Status.READY, Status.RUNNING)
"""The statuses of a device that means to contribute to the next aggregate."""


@dataclass(slots=True)
class Terms:
    """The settings of a task or study that the release rule needs. They come from its card, and not
    from the planner.
    """

    scope: bytes
    name: str
    quorum: int
    """The number of fresh snapshots that hide one another: the tolerated colluders plus two."""
    floor: int
    """The minimum number of devices in an aggregate."""
    min_rows: int
    policy: Policy = BATCHED
    expected: tuple[bytes, ...] = ()
    """The devices for which the first aggregate waits, until the time `start_by`."""
    start_by: float = 0.0
    noun: Literal["task", "study"] = "task"
    group: str = ROOT_GROUP
    """The bits with which the ids of the participating devices begin."""
    max_members: int = MAX_COHORT_SIZE
    is_exempt: bool = False
    """True if the result is differentially private. It is then computed once, and the privacy
    budget protects it instead.
    """
    absence: AbsenceTerms | None = None
    sums_subsets: bool = False
    """True if the scope also sums over subsets of its members. The inputs must then be all fresh or
    all waived (SPEC 10.2.6).
    """
    is_called: bool = False
    """True if a run over several groups needs this group, so that an aggregate is due even if no
    input has changed (SPEC 5.11).
    """
    wake_by: float = math.inf
    """The time after which the first aggregate no longer waits for expected devices that are
    offline.
    """
    may_sit_out: bool = False
    """True if this device lacks one of several targets, and may therefore add only zeros
    (SPEC 17.1.4).
    """

    @property
    def is_study(self) -> bool:
        return self.noun == "study"

    def get_start_deadline(self, *, is_online: bool) -> float:
        """Return the time until which the first aggregate waits for an expected device."""
        if is_online:
            return self.start_by
        return min(self.start_by, self.wake_by)


class Role(StrEnum):
    """The way in which a device takes part in an aggregate."""

    NEW = "new"  # Its current rows enter a new version.
    # Its current rows repeat a version, or complete one that was interrupted.
    UNCHANGED = "unchanged"
    COPY = "copy"  # A kept copy of its earlier rows repeats a version.
    # Its current rows replace those in a version, which exposes the edited rows.
    CORRECTION = "correction"
    WAIVED = "waived"  # Its rows are outside the version, so members can derive its totals.
    LEAVING = "leaving"  # It has left, and only subtracts its snapshot from a carried total.


@dataclass(frozen=True, slots=True)
class Plan:
    """A candidate aggregate: the devices whose rows it holds, and the version that the protected
    ones form.
    """

    version: Version | None
    roles: Mapping[PeerId, Role]
    waivers: Set[Input] = frozenset()
    """The datasets whose waivers must take effect before the plan can run."""
    carry: Carry | None = None

    @property
    def protected(self) -> tuple[PeerId, ...]:
        return tuple(peer for peer, role in self.roles.items() if role != Role.WAIVED)

    @property
    def members(self) -> tuple[PeerId, ...]:
        """The devices that send a masked input. Those that leave do, whereas those that are carried
        do not.
        """
        if self.carry is None:
            return tuple(sorted(self.roles))
        return tuple(sorted(self.carry.leaving.union(self.roles) - self.carry.absent))

    def digest(self, scope: bytes, previous: int) -> bytes:
        """Return the hash by which members confirm that they run the same plan. `previous` numbers
        the scope's last aggregate.
        """
        version_id = bytes(16)
        if self.version is not None:
            version_id = self.version.id
        hasher = hashlib.sha256(
            b"chinwag permit\0" + scope + previous.to_bytes(8, "big") + version_id
        )
        for peer, role in sorted(self.roles.items()):
            hasher.update(peer + bytes([role == Role.WAIVED]))
        if self.carry is not None:
            hasher.update(_hash_carry(self.carry))
        return hasher.digest()


def _hash_carry(carry: Carry) -> bytes:
    """Hash the total that a plan updates, the member that adds it, and which of its snapshots are
    carried or subtracted.
    """
    hasher = hashlib.sha256(b"chinwag carry\0" + carry.holder)
    markers = dict.fromkeys(carry.leaving, b"\x02") | dict.fromkeys(carry.absent, b"\x01")
    for snapshot in carry.total:
        hasher.update(snapshot.peer + snapshot.session + markers.get(snapshot.peer, b"\x00"))
    return hasher.digest()


@dataclass(frozen=True, slots=True)
class Permit:
    """The planner's proposal that the device `me` contribute the rows `view` to a plan. It takes
    effect only if it passes the check.
    """

    me: PeerId
    plan: Plan = field(compare=False)
    previous: int
    digest: bytes
    """The result of `plan.digest`. A session starts only if all its members announce the same
    one.
    """
    view: str
    generation: int
    """The ledger's generation when the permit was issued. A later generation withdraws the
    permit.
    """
    revision: int | None
    """The ledger's revision if the permit releases new rows, and otherwise None. A later revision
    withdraws such a permit.
    """

    @property
    def role(self) -> Role:
        return self.plan.roles.get(self.me, Role.LEAVING)

    @property
    def version(self) -> Version | None:
        return self.plan.version

    @property
    def carry(self) -> Carry | None:
        return self.plan.carry

    @property
    def members(self) -> tuple[PeerId, ...]:
        return self.plan.members

    @property
    def protected(self) -> tuple[PeerId, ...]:
        return self.plan.protected

    @property
    def contributors(self) -> tuple[PeerId, ...]:
        """The devices whose rows the aggregate holds, including those that it carries."""
        return tuple(sorted(self.plan.roles))


@dataclass(frozen=True, slots=True)
class Absences:
    """The devices that are briefly offline (`awaited`), presumed gone for good (`lost`) or expelled
    (`revoked`).
    """

    awaited: Set[PeerId] = frozenset()
    lost: Set[PeerId] = frozenset()
    revoked: Set[PeerId] = frozenset()


class Cause(StrEnum):
    """The reason why the planner postpones an update."""

    START = "start"  # The first aggregate waits for the expected devices.
    LOADING = "loading"  # A device is reading its rows or finishing a session.
    QUORUM = "quorum"  # Too few devices take part.
    OFFLINE = "offline"  # The aggregate needs a device that is offline.
    # The aggregate would lose the rows of an offline device, so it waits for a bounded time.
    ABSENT = "absent"
    APPROVAL = "approval"  # Owners must accept what the aggregate would expose.
    WAIVING = "waiving"  # Approved waivers have yet to take effect.


@dataclass(frozen=True, slots=True)
class Decision:
    """The planner's result. With both a `plan` and a `cause`, the plan is a partial update and the
    full one must wait.
    """

    plan: Plan | None = None
    cause: Cause | None = None
    peers: tuple[PeerId, ...] = ()
    """The devices that the cause concerns."""
    earlier: tuple[bytes, ...] = ()
    """The other scopes whose aggregates stand in the way."""
    request: Request | None = None
    can_use_fresh_rows: bool = False
    """True if fresh rows on the present devices would make the awaited devices and approvals
    unnecessary.
    """
    is_removal: bool = False
    """True if the blocked update would remove the rows of a device that has left for good."""
    is_pause: bool = False
    """True if it would remove the rows of a device that may resume sharing."""
    restored: tuple[PeerId, ...] = ()
    """The online devices that cannot replace their snapshots in a carried total, because they were
    restored from backups.
    """


def find_latest(offers: Iterable[Offer]) -> tuple[int, tuple[PeerId, ...]]:
    """Return the number and the contributors of the latest aggregate that any offer reports, or (0,
    ()) if there is none.
    """
    return max(((offer.number, offer.members) for offer in offers), default=(0, ()))

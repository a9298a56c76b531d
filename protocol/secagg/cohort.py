"""Cohorts of secure aggregation sessions and the rules for releasing a masked input (SPEC 5.9).

Subtracting two aggregates over nearly the same peers reveals the input in which they differ (a differencing attack). A peer therefore
contributes only if enough members have fresh inputs, if the session repeats an earlier one with the same rows, or if the owners of all
exposed inputs have waived this protection. These rules apply to task cards without an update policy; `release_rule/` governs
the others.
"""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace
from enum import Enum, auto
from itertools import combinations
from typing import Final, NamedTuple

from ..identity import PeerId
from ..messages import Entry
from .groups import ROOT_GROUP

MAX_COHORT_SIZE: Final = 32
"""Maximum size of a cohort that a peer starts. Members form a full mesh, so the limit on inbound connections bounds the size."""


MAX_WAIVERS: Final = 4
"""Maximum number of simultaneous waivers of differencing protection, unless all members waive it.

Owners could not assess the combined effect of more.
"""


def min_group_size(colluders: int, most: int = MAX_COHORT_SIZE) -> int:
    """Return the fewest peers that each half must have for a secure aggregation group to split in two."""
    return max(colluders + 2, most // 4)


class Cohort(NamedTuple):
    """The participants of one secure aggregation session, sorted by peer id.

    Competing sessions are ordered by sequence `number`, then by the id of the proposing peer (`starter`). `group` is the peer id prefix
    that the members share when a large network aggregates in groups.
    """

    number: int
    starter: PeerId
    members: tuple[PeerId, ...]
    group: str = ROOT_GROUP

    def digest(self, task: bytes) -> bytes:
        """Return the SHA-256 hash that identifies a secure aggregation session by its task, sequence number, proposer and participants."""
        head = task + self.number.to_bytes(8, "big") + self.starter
        return hashlib.sha256(b"chinwag roster\0" + head + b"".join(self.members) + self.group.encode()).digest()


def member_set_digest(members: Collection[PeerId]) -> bytes:
    """Hash a set of peers, independently of their order and of any session."""
    return hashlib.sha256(b"chinwag company\0" + b"".join(sorted(members))).digest()


def derive_round_id(roster: bytes, part: str, step: int, point: bytes) -> bytes:
    """Return a unique id for one secure aggregation round.

    It hashes the session's digest (`roster`), the name of the summed quantity (`part`), the round number (`step`) and the hash of the
    current model parameters (`point`).
    """
    return hashlib.sha256(b"chinwag sum\0" + roster + part.encode() + b"\0" + step.to_bytes(8, "big") + point).digest()


@dataclass(frozen=True, slots=True)
class WaiverHistory:
    """A record of who took part in a task's secure aggregations, used to check that one peer's privacy waiver exposes no other peer.

    For each session with new data, `versions` lists its members and those who supplied the new data. `previous` lists the last session's
    members, and `exposed` the peers that gave up protection to join or leave. `unlisted` holds hashes of the member sets of sessions
    that predate this record, and `was_always_fresh` is True if this peer supplied new data to all of those.
    """

    versions: tuple[tuple[tuple[PeerId, ...], tuple[PeerId, ...]], ...] = ()
    previous: tuple[PeerId, ...] = ()
    exposed: tuple[PeerId, ...] = ()
    unlisted: tuple[bytes, ...] = ()
    was_always_fresh: bool = True

    def add(self, members: tuple[PeerId, ...], fresh: tuple[PeerId, ...], exposed: Collection[PeerId]) -> WaiverHistory:
        """Return a copy of this history with one more secure aggregation among `members`.

        `fresh` lists those that supplied new data, and `exposed` the peers that gave up protection against differencing attacks.
        """
        is_new = bool(fresh) and (members, fresh) not in self.versions
        versions = (*self.versions, (members, fresh)) if is_new else self.versions
        return replace(self, versions=versions, previous=members, exposed=tuple(sorted({*self.exposed, *exposed})))


@dataclass(frozen=True, slots=True)
class ParticipantState:
    """The local peer's secure aggregation state for one task.

    Attributes
    ----------
    members
        Known participants, including this peer, sorted by id.
    least
        Minimum cohort size.
    colluders
        Number of colluding peers that the task tolerates.
    highest
        Highest cohort number that is plausible at the current time.
    known
        Highest cohort number in which this peer has taken part.
    last
        Member set digest and cohort digest of the last contribution of the current rows, as in ENTRY, or None.
    is_owed
        True if no aggregate that this peer holds includes its current rows.
    at_once
        True if the owner waives differencing protection.
    elsewhere
        Digests of the member sets and cohorts to which this peer contributed different rows.
    is_again
        True if the rows were contributed only to cohorts with enough fresh inputs and are in no known aggregate.
    is_second
        True if the rows are contributed to another task first.
    heard
        Highest cohort number for which this peer holds an aggregate.
    group
        Id prefix of the group to which `members` belong.
    waivers
        The waiver history of this task, followed by those of other tasks on the same rows.
    needs_permit, permit
        Whether the ledger (`release_rule/`) decides on releases instead of this module, and the digest of its permit for
        `members`, if any.
    """

    members: tuple[PeerId, ...]
    least: int
    colluders: int
    highest: int
    known: int
    last: bytes | None
    is_owed: bool
    at_once: bool = False
    elsewhere: Collection[bytes] = frozenset()
    is_again: bool = False
    is_second: bool = False
    heard: int = 0
    group: str = ROOT_GROUP
    waivers: tuple[WaiverHistory, ...] = (WaiverHistory(),)
    needs_permit: bool = False
    permit: bytes | None = None


def count_fresh_inputs(entries: Mapping[PeerId, Entry], elsewhere: Collection[bytes] = ()) -> int:
    """Count the participants of a secure aggregation session whose data has never been part of a completed sum.

    Data counts if it was never contributed, or only to one aborted session of the same members. `elsewhere` identifies sessions to which
    this peer contributed different data; those are not assumed to have been aborted.
    """
    members_digest = member_set_digest(entries)
    never = sum(entry.last is None for entry in entries.values())
    again = Counter(
        entry.last for entry in entries.values() if entry.last is not None and entry.is_again and entry.last[:32] == members_digest
    )
    return never + max((count for last, count in again.items() if last[32:] not in elsewhere), default=0)


class ReleaseBasis(Enum):
    """The reason why a peer may contribute to a secure aggregation despite the risk of differencing attacks, such as enough new data or
    the owners' consent.
    """

    NEW = auto()
    """Enough members have inputs that are not part of any aggregate."""
    AGAIN = auto()
    """The session retries an earlier one and reveals nothing more."""
    AGREED = auto()
    """Every peer exposed to differencing has waived the protection."""
    PERMITTED = auto()
    """All members hold the same permit from their ledgers."""


def find_release_basis(
    members: tuple[PeerId, ...], entries: Mapping[PeerId, Entry], leavers: Collection[PeerId], standing: ParticipantState
) -> ReleaseBasis | None:
    """Return the reason why this peer may contribute to a secure aggregation, or None if comparing the sum with earlier ones could
    expose an input without consent.

    `entries` must hold every participant's join message. `leavers` are former participants that have consented to being exposed.
    """
    if standing.needs_permit:
        is_agreed = standing.permit is not None and all(entry.permit == standing.permit for entry in entries.values())
        return ReleaseBasis.PERMITTED if is_agreed and members == standing.members else None
    # If this peer contributed different rows to a session that others completed after all, differencing could expose it.
    if count_fresh_inputs(entries, standing.elsewhere) >= standing.colluders + 2:
        return ReleaseBasis.NEW
    members_digest, lasts = member_set_digest(members), {entry.last for entry in entries.values()}
    is_single_cohort = len(lasts) == 1 and None not in lasts
    is_retry = all(last is None or last[:32] == members_digest for last in lasts) and (is_single_cohort or not standing.is_second)
    if standing.is_owed and members_digest not in standing.elsewhere and is_retry:
        return ReleaseBasis.AGAIN
    return ReleaseBasis.AGREED if find_consenting_difference(entries, leavers, standing) is not None else None


def find_consenting_difference(
    entries: Mapping[PeerId, Entry], leavers: Collection[PeerId], standing: ParticipantState
) -> set[PeerId] | None:
    """Return the peers that have joined or left since an earlier secure aggregation, whose inputs the difference of the two sums could
    reveal.

    Return None unless everyone who could be exposed has consented.
    """
    waived = {*(member for member, entry in entries.items() if entry.at_once), *leavers}
    previous = _find_previous_members(entries, waived, standing.waivers[0]) if waived else None
    if previous is None or not (difference := previous ^ entries.keys()) <= waived:
        return None
    return difference if not difference or _protects_others(previous, difference, waived, standing) else None


def _find_previous_members(entries: Mapping[PeerId, Entry], waived: set[PeerId], history: WaiverHistory) -> set[PeerId] | None:
    """Infer who took part in the previous secure aggregation from the current participants' join messages (`entries`).

    Return None unless the two sets of participants differ only in the `waived` peers, who accept that their inputs may be revealed.
    """
    protected = entries.keys() - waived
    if not protected and (history.previous or not history.unlisted):
        return set(history.previous or entries)
    lasts = {entries[member].last for member in protected}
    if len(lasts) > 1 or None in lasts or (protected and len(waived) > MAX_WAIVERS):
        return None
    digests = {last[:32] for last in lasts if last is not None} or set(history.unlisted)
    everybody = protected | waived
    subsets = (everybody - set(joiners) for count in range(MAX_WAIVERS + 1) for joiners in combinations(sorted(waived), count))
    found = {digest: subset for subset in subsets if (digest := member_set_digest(subset)) in digests}
    return found[min(digests)] if found.keys() == digests else None


def _protects_others(previous: set[PeerId], difference: set[PeerId], waived: set[PeerId], standing: ParticipantState) -> bool:
    """Return True if the inputs of the joining or leaving peers (`difference`) can be revealed without exposing anyone else's.

    Each earlier secure aggregate must keep enough secret inputs to hide its members, except those who consent to exposure (`waived`).
    """
    quorum, earlier = standing.colluders + 2, {peer for history in standing.waivers for peer in history.exposed}
    for history in standing.waivers:
        for members, fresh in history.versions:
            is_weakened = not difference.isdisjoint(fresh) and len(set(fresh) - difference - earlier) < quorum
            if is_weakened and not set(members) <= waived | earlier:
                return False
        if history.unlisted and not previous <= waived:
            # Without member lists, each remaining member can vouch only for its own freshness in an unchanged cohort.
            founders = previous - earlier
            if history.unlisted != (member_set_digest(founders),):
                return False
            if difference & founders and not (history.was_always_fresh and len(founders - difference) >= quorum):
                return False
    return True

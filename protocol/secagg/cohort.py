"""The members of a secure aggregation session, and the state with which a peer joins one
(SPEC 5.9).
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection
from typing import Final, NamedTuple

from ..light_dataclasses import dataclass
from ..membership.identity import PeerId
from .groups import ROOT_GROUP

MAX_COHORT_SIZE: Final = 32
"""Maximum size of a cohort that a peer starts. Members form a full mesh, so the limit on inbound
connections bounds the size.
"""


def min_group_size(colluders: int, most: int = MAX_COHORT_SIZE) -> int:
    """Return the fewest peers that each half must have for a secure aggregation group to split in
    two.
    """
    return max(colluders + 2, most // 4)


class Cohort(NamedTuple):
    """The participants of one secure aggregation session, sorted by peer id.

    Competing sessions are ordered by sequence `number`, then by the id of the proposing peer
    (`starter`). `group` is the peer id prefix that the members share when a large network
    aggregates in groups.
    """

    number: int
    starter: PeerId
    members: tuple[PeerId, ...]
    group: str = ROOT_GROUP

    def digest(self, task: bytes) -> bytes:
        """Return the SHA-256 hash that identifies a secure aggregation session by its task,
        sequence number, proposer and participants.
        """
        head = task + self.number.to_bytes(8, "big") + self.starter
        return hashlib.sha256(
            b"chinwag roster\0" + head + b"".join(self.members) + self.group.encode()
        ).digest()


def member_set_digest(members: Collection[PeerId]) -> bytes:
    """Hash a set of peers, independently of their order and of any session."""
    return hashlib.sha256(b"chinwag company\0" + b"".join(sorted(members))).digest()


def derive_round_id(roster: bytes, part: str, step: int, point: bytes) -> bytes:
    """Return a unique id for one secure aggregation round.

    It hashes the session's digest (`roster`), the name of the summed quantity (`part`), the round
    number (`step`) and the hash of the current model parameters (`point`).
    """
    return hashlib.sha256(
        b"chinwag sum\0" + roster + part.encode() + b"\0" + step.to_bytes(8, "big") + point
    ).digest()


@dataclass(frozen=True, slots=True)
class ParticipantState:
    """The local peer's secure aggregation state for one task.

    Attributes
    ----------
    members
        Known participants, including this peer, sorted by id.
    least
        Minimum cohort size.
    highest
        Highest cohort number that is plausible at the current time.
    known
        Highest cohort number in which this peer has taken part.
    heard
        Highest cohort number for which this peer holds an aggregate.
    group
        Id prefix of the group to which `members` belong.
    permit
        Digest of this peer's permit for `members`, if it has one.
    """

    members: tuple[PeerId, ...]
    least: int
    highest: int
    known: int
    heard: int = 0
    group: str = ROOT_GROUP
    permit: bytes | None = None

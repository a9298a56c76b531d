"""Partitioning of a large network into secure aggregation groups by peer id prefix (SPEC 5.10).

A group is named by the leading bits of its members' ids, and the empty prefix covers all peers. A
group splits in two as it grows, so a peer may hold aggregates of both a group and its subgroups. It
must select among them so that no peer's rows are counted twice.

Prefixes need no coordinator and are stable under churn.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from functools import lru_cache
from typing import Final, NamedTuple

from ..membership.keys import PeerId

GROUPS: Final = "groups"
"""HELLO capability of peers that support secure aggregation in groups."""

ROOT_GROUP: Final = ""
"""The empty prefix, which names the group of all participants."""

MAX_BITS: Final = 16
"""Maximum prefix length in bits, which allows 65,536 groups."""


@lru_cache(1024)
def id_prefix_bits(peer: PeerId) -> str:
    """Return the first `MAX_BITS` bits of a peer id as a string of zeros and ones."""
    return f"{int.from_bytes(peer[: MAX_BITS // 8], 'big'):0{MAX_BITS}b}"


def is_in_group(group: str, peer: PeerId) -> bool:
    return not group or id_prefix_bits(peer).startswith(group)


def are_in_group(group: str, peers: Iterable[PeerId]) -> bool:
    return not group or all(is_in_group(group, peer) for peer in peers)


def assign_group(me: PeerId, others: Collection[PeerId], max_size: int, min_size: int) -> str:
    """Assign this peer to a secure aggregation group, and return the leading peer id bits that the
    group's members share.

    A group is halved until it has at most `max_size` members, unless a half would have fewer than
    `min_size`. A group of more than twice `max_size` is always halved, because a peer may know only
    the members whose ids are close to its own.
    """
    own_bits, candidates = id_prefix_bits(me), [id_prefix_bits(peer) for peer in (me, *others)]
    for count in range(MAX_BITS):
        same_half = [name for name in candidates if name[count] == own_bits[count]]
        if len(candidates) <= max_size or (
            len(candidates) <= 2 * max_size
            and min(len(same_half), len(candidates) - len(same_half)) < min_size
        ):
            return own_bits[:count]
        candidates = same_half
    return own_bits


class GroupTotalInfo(NamedTuple):
    """Metadata of one peer group's secure aggregation result: an identifier that orders results by
    age (`epoch`) and the number of contributors.
    """

    epoch: tuple[int, PeerId]
    peers: int


def select_disjoint_groups(
    totals: Mapping[str, GroupTotalInfo], group: str = ROOT_GROUP
) -> list[str]:
    """Choose non-overlapping peer groups whose secure aggregation results can be combined without
    counting a peer twice, and return their id prefixes.

    Subgroups replace their parent group if all are newer and together cover at least as many peers.
    `totals` must contain no superseded results (see `find_current_groups`).
    """
    if not any(prefix.startswith(group) for prefix in totals):
        return []
    subgroups = select_disjoint_groups(totals, group + "0") + select_disjoint_groups(
        totals, group + "1"
    )
    if (parent := totals.get(group)) is None:
        return subgroups
    are_newer = all(totals[part].epoch > parent.epoch for part in subgroups)
    if are_newer and sum(totals[part].peers for part in subgroups) >= parent.peers:
        return subgroups
    return [group]


def find_current_groups(epochs: Mapping[str, tuple[int, PeerId]]) -> set[str]:
    """Return the peer groups whose secure aggregation results are still current.

    A group is named by the bit prefix that its members' peer ids share. `epochs` maps each group to
    the epoch of its result, and a greater epoch is newer. A result is obsolete if a group with a
    shorter matching prefix has a newer one, or if newer results of subgroups cover the whole group.
    """
    newest = {
        g: epoch
        for g, epoch in epochs.items()
        if not any(g.startswith(parent) and epochs[parent] > epoch for parent in epochs)
    }
    return {group for group, epoch in newest.items() if not _is_replaced(newest, group, epoch)}


def _is_replaced(
    epochs: Mapping[str, tuple[int, PeerId]], group: str, epoch: tuple[int, PeerId]
) -> bool:
    """Return True if a peer group's aggregation result from session `epoch` is obsolete, because
    newer results of its subgroups cover the whole group.
    """
    halves = (group + "0", group + "1")
    if not all(any(prefix.startswith(half) for prefix in epochs) for half in halves):
        return False
    return all(
        (half in epochs and epochs[half] > epoch) or _is_replaced(epochs, half, epoch)
        for half in halves
    )

"""All-reduce schedule that gives every peer the exact mean in at most 2 log₂ N + 1 exchanges;
random gossip needs forty or more.

Both sides of an exchange move by the same fraction of their difference, so the network mean is
preserved and gossip can take over if the schedule breaks. Peers are shuffled for each schedule, so
that none can choose its id to be the first to see another's state.

Peers are split into power-of-two blocks, largest first (20 = 16 + 4). Each block averages along the
dimensions of a hypercube. Each remaining peer then meets one block member, and both move by |block|
/ (|block| + |rest|), which equalizes the means of the two sets. The block averages once more, and
the rest continues recursively.

The idea is finite-time consensus (Takezawa et al., "Beyond Exponential Graph", NeurIPS 2023); the
construction is our own.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from functools import lru_cache
from typing import Final, NamedTuple

from protocol.exchange import Epoch, ScheduleParameters
from protocol.membership.identity import PeerId

STALL_TIMEOUT_S: Final = 1.0
"""Seconds without progress after which a small schedule is abandoned. An exchange on a LAN takes
tens of milliseconds.
"""

MEMBERS_PER_TIMEOUT: Final = 8
MAX_STALL_TIMEOUT_S: Final = 8.0
"""A larger schedule waits one `STALL_TIMEOUT_S` for every eight members, up to this limit.

Its later steps wait for the slowest of all members, and one peer that gives up costs every peer
about 80 random exchanges.
"""

MAX_LOOKAHEAD: Final = 4
"""Number of later schedules to try when matching an unknown schedule id."""


class ScheduledExchange(NamedTuple):
    """One pairwise averaging step of an all-reduce: the partner, and the schedule id and mixing
    fraction to propose to it.
    """

    partner: PeerId
    planned: ScheduleParameters


class AllReduceSchedule:
    """One peer's sequence of pairwise averaging steps in an all-reduce, which gives all `members`
    their exact mean.

    `members` is sorted and includes this peer. `since` is the time at which membership began to
    change, and `begins` is the start time. The all-reduce is repeated if the values change, and
    `number` counts the repetitions.
    """

    def __init__(
        self,
        me: PeerId,
        epoch: Epoch,
        members: Sequence[PeerId],
        disturbed: int,
        since: float,
        begins: float,
    ) -> None:
        self.epoch, self.members, self.since, self.begins = epoch, members, since, begins
        self._me = me
        self.begin(0, disturbed, begins)

    def begin(self, number: int, disturbed: int, now: float) -> None:
        """Start all-reduce run `number`: shuffle the peers deterministically and compute this
        peer's sequence of averaging partners.
        """
        self.disturbed = disturbed
        self.is_abandoned = False
        self.number, self.name = number, derive_schedule_id(self.epoch, self.members, number)
        self._order = sorted(
            self.members, key=lambda member: hashlib.sha256(self.name + member).digest()
        )
        self._turns = build_schedule(len(self._order))[self._order.index(self._me)]
        self._done, self._moved = 0, now

    def find_repetition(self, schedule_id: bytes | None) -> int | None:
        """Search the next `MAX_LOOKAHEAD` all-reduce runs for the id `schedule_id`, and return that
        run's sequence number or None.
        """
        for number in range(self.number + 1, self.number + 1 + MAX_LOOKAHEAD):
            if derive_schedule_id(self.epoch, self.members, number) == schedule_id:
                return number
        return None

    @property
    def turn(self) -> ScheduledExchange | None:
        """The partner and mixing fraction of this peer's next all-reduce step, or None if all steps
        are done.
        """
        if self._done == len(self._turns):
            return None
        position, share = self._turns[self._done]
        return ScheduledExchange(self._order[position], ScheduleParameters(self.name, share))

    def record_exchange(self, partner: PeerId, now: float) -> None:
        """Move to the next all-reduce step if `partner`, with whom this peer has just averaged, was
        the scheduled one.
        """
        if (turn := self.turn) is not None and turn.partner == partner:
            self._done, self._moved = self._done + 1, now

    def is_stuck(self, now: float, timeout_s: float = STALL_TIMEOUT_S) -> bool:
        return self.turn is not None and now >= self._moved + timeout_s

    def abandon(self) -> None:
        """Skip the remaining steps of this run. The peer can still join a later repetition."""
        self._done = len(self._turns)
        self.is_abandoned = True


def compute_stall_timeout(member_count: int) -> float:
    """Return the seconds for which a schedule with `member_count` members waits for a partner that
    seems to be working.
    """
    timeout_s = STALL_TIMEOUT_S * member_count / MEMBERS_PER_TIMEOUT
    return min(max(timeout_s, STALL_TIMEOUT_S), MAX_STALL_TIMEOUT_S)


def derive_schedule_id(epoch: Epoch, members: Sequence[PeerId], number: int) -> bytes:
    """Hash the averaging period, members and run number into a 16-byte id on which all peers of an
    all-reduce agree (SPEC 5.2.9).
    """
    head = epoch.number.to_bytes(8, "big") + epoch.starter + number.to_bytes(8, "big")
    return hashlib.sha256(b"chinwag plan\0" + head + b"".join(members)).digest()[:16]


@lru_cache(maxsize=64)
def build_schedule(count: int) -> tuple[tuple[tuple[int, float], ...], ...]:
    """Plan pairwise exchanges that give `count` peers their exact mean. Return each peer's (partner
    index, mixing fraction) list.
    """
    steps: list[list[tuple[int, float]]] = [[] for _ in range(count)]

    def meet(a: int, b: int, share: float) -> None:
        steps[a].append((b, share))
        steps[b].append((a, share))

    def average(start: int, size: int) -> None:
        for bit in range(size.bit_length() - 1):
            for position in range(size):
                if not position >> bit & 1:
                    meet(start + position, start + (position | 1 << bit), 0.5)

    sizes = [1 << bit for bit in reversed(range(count.bit_length())) if count >> bit & 1]
    starts = [sum(sizes[:k]) for k in range(len(sizes))]
    for start, size in zip(starts, sizes, strict=True):
        average(start, size)
    for start, size in zip(starts[:-1], sizes[:-1], strict=True):
        rest = count - start - size
        for k in range(rest):
            meet(start + k, start + size + k, size / (size + rest))
        average(start, size)
    return tuple(map(tuple, steps))

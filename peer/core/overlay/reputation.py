"""Per-peer rate limits, offence scores and bans of exponentially increasing length.

Offences count against the address before authentication, and only against the member's key
afterwards. Neither can be spoofed: the address has completed a TCP handshake and the key a TLS
handshake. An innocent peer is therefore banned only if it shares an offender's address. It can
still be dialled, because bans apply only to inbound connections.

This module performs no I/O and takes time as an argument.
"""

from __future__ import annotations

import ipaddress
from collections import Counter, OrderedDict
from collections.abc import Callable, Sequence
from typing import Final

from protocol.cards.task_notices import Notices
from protocol.connection import close_name
from protocol.forwarding.messages import STREAM_MESSAGES
from protocol.light_dataclasses import dataclass
from protocol.membership.identity import PeerId
from protocol.messages import CloseCode, Message, Records, Revocation, TaskCard
from protocol.release_rule.statements import Statements

BAN_THRESHOLD: Final = 8.0
"""Offence score that triggers a ban. A faulty peer that offends on every dial reaches it within
minutes.
"""

HALF_LIFE_S: Final = 60.0
"""Half-life of an offence score, in seconds."""

MIN_BAN_S: Final = 10.0
MAX_BAN_S: Final = 3600.0
"""Bounds on ban length in seconds; each ban doubles the last. An hour makes floods cheap, yet lets
a repaired device return.
"""

BAN_RESET_FACTOR: Final = 4.0
"""The ban length resets after this many multiples of the last ban pass without an offence."""

MAX_TRACKED: Final = 1024
"""Maximum number of addresses or members tracked per table. The least recently seen is evicted
first.
"""

SIGNED_PER_S: Final = 100.0
SIGNED_BURST: Final = 8192.0
"""Rate limit on signature checks per member. At 0.1 ms each, they use 1% of a core.

The burst exceeds the largest handshake (4,096 revocations, 768 task cards, 2,816 notices and 16
records).
"""

MESSAGES_PER_S: Final = 200.0
MESSAGES_BURST: Final = 400.0
"""Rate limit on unsigned messages per member. At about 50 µs each, they use 1% of a core.

Chunks are exempt, because unsolicited ones close the connection. The messages of forwarded streams
are exempt, because their sender may only be passing them on, and flow control limits them.
"""

EXCHANGE_MESSAGES: Final = 4.0
"""Message tokens refunded per committed exchange: two messages and one retry.

Only unproductive messages are therefore limited. Two otherwise idle daemons can commit 250
exchanges per second.
"""

MEMBERS_OFFENCE: Final = 2.0
"""Score of a member's offence. It counts double because it also cost a 3 ms handshake and cannot be
misattributed.
"""

RENEWALS_PER_S: Final = 1 / 60
RENEWALS_BURST: Final = 4.0
"""Rate limit on certificate renewals per member. A member normally needs one every two months."""

RESULTS_PER_S: Final = 1.0
RESULTS_BURST: Final = 8.0
"""Rate limit on result fetches per member. A member needs three at startup and then three every 30
seconds.
"""

RECORDS_PER_S: Final = 0.1
RECORDS_BURST: Final = 16.0
"""Rate limit on record updates per author, regardless of who forwards them.

Each update is persisted and disseminated. A peer signs one when its addresses or tasks change.
"""

OFFENSIVE: Final = frozenset(
    {
        CloseCode.PROTOCOL,
        CloseCode.FRAME_TOO_LARGE,
        CloseCode.UNKNOWN_TYPE,
        CloseCode.BAD_STATE,
        CloseCode.LIMIT,
        CloseCode.INVITE_REFUSED,
    }
)
"""Close codes that count as an offence by the remote peer.

Timeouts are excluded, because devices sleep and cables fail. LIMIT causes an immediate ban: no peer
reaches those limits by accident, and each violation costs this peer half a second.
"""


@dataclass(slots=True)
class TokenBucket:
    """Token bucket rate limiter that refills at `per_s` tokens per second."""

    per_s: float
    capacity: float
    tokens: float
    counted_at: float

    @classmethod
    def full(cls, per_s: float, capacity: float, now: float) -> TokenBucket:
        return cls(per_s, capacity, capacity, now)

    def count(self, now: float) -> float:
        self.tokens = min(self.capacity, self.tokens + max(0.0, now - self.counted_at) * self.per_s)
        self.counted_at = now
        return self.tokens

    def spend(self, amount: float, now: float) -> bool:
        """Consume `amount` tokens and return True, or consume none and return False if there are
        too few.
        """
        if self.count(now) < amount:
            return False
        self.tokens -= amount
        return True


class LruTable[K, V]:
    """Least-recently-used table that creates entries on demand and holds at most MAX_TRACKED of
    them.
    """

    def __init__(self, new: Callable[[float], V]) -> None:
        self._new = new
        self._entries: OrderedDict[K, V] = OrderedDict()

    def get_or_create(self, key: K, now: float) -> V:
        if key in self._entries:
            self._entries.move_to_end(key)
            return self._entries[key]
        value = self._entries[key] = self._new(now)
        if len(self._entries) > MAX_TRACKED:
            self._entries.popitem(last=False)
        return value

    def peek(self, key: K) -> V | None:
        return self._entries.get(key)

    def __len__(self) -> int:
        return len(self._entries)


class RateLimit(LruTable[PeerId, TokenBucket]):
    """One token bucket per member, which starts full."""

    def __init__(self, per_s: float, burst: float) -> None:
        super().__init__(lambda now: TokenBucket.full(per_s, burst, now))

    def spend(self, member: PeerId, amount: float, now: float) -> bool:
        return self.get_or_create(member, now).spend(amount, now)


@dataclass(slots=True)
class OffenseScore:
    """Exponentially decaying offence score of an address or member. `ban_s` is the length of its
    last ban.
    """

    scored_at: float
    points: float = 0.0
    ban_s: float = 0.0
    until: float = -1.0


class Bans[K]:
    """Offence scores and temporary bans, keyed by address or member."""

    def __init__(self) -> None:
        self._scores: LruTable[K, OffenseScore] = LruTable(OffenseScore)

    def record_offense(self, key: K, now: float, points: float = 1.0) -> bool:
        """Add offence points and return True if they trigger a ban. Offences during a ban are
        ignored.
        """
        score = self._scores.get_or_create(key, now)
        if now < score.until:
            return False
        if now - score.until > BAN_RESET_FACTOR * score.ban_s:
            score.ban_s = 0.0
        score.points = points + score.points * 0.5 ** (
            max(0.0, now - score.scored_at) / HALF_LIFE_S
        )
        score.scored_at = now
        # The 0.1% tolerance lets eight offences within milliseconds reach the threshold despite
        # decay.
        if score.points < BAN_THRESHOLD - 0.001 * BAN_THRESHOLD:
            return False
        score.ban_s = min(max(MIN_BAN_S, 2 * score.ban_s), MAX_BAN_S)
        score.points, score.until = 0.0, now + score.ban_s
        return True

    def is_banned(self, key: K, now: float) -> bool:
        score = self._scores.peek(key)
        return score is not None and now < score.until

    def __len__(self) -> int:
        return len(self._scores)


class Reputation:
    """Rate limits and bans for members and unauthenticated clients. `refused` counts rejections by
    reason.
    """

    def __init__(self) -> None:
        self.refused: Counter[str] = Counter()
        self._members: Bans[PeerId] = Bans()
        self._hosts: Bans[str] = Bans()
        self._signed = RateLimit(SIGNED_PER_S, SIGNED_BURST)
        self._messages = RateLimit(MESSAGES_PER_S, MESSAGES_BURST)
        self._renewals = RateLimit(RENEWALS_PER_S, RENEWALS_BURST)
        self._results = RateLimit(RESULTS_PER_S, RESULTS_BURST)
        self._records = RateLimit(RECORDS_PER_S, RECORDS_BURST)

    def is_banned(self, member: PeerId | None, host: str, now: float) -> bool:
        """Return True, and count the rejection, if the member (or the host of an unauthenticated
        client) is banned.
        """
        if member is not None:
            is_banned = self._members.is_banned(member, now)
        else:
            is_banned = self._hosts.is_banned(host, now)
        self.refused["banned"] += is_banned
        return is_banned

    def count_rejection(self, code: int) -> None:
        """Count a rejected connection without penalizing the remote peer."""
        self.refused[close_name(code)] += 1

    def record_close(self, member: PeerId | None, host: str, code: int, now: float) -> None:
        """Count a connection that this peer closed, and penalize the remote peer if the close code
        is an offence.
        """
        self.count_rejection(code)
        if code not in OFFENSIVE:
            return
        if member is not None:
            self._members.record_offense(
                member, now, BAN_THRESHOLD if code == CloseCode.LIMIT else MEMBERS_OFFENCE
            )
        elif not is_loopback(host):
            self._hosts.record_offense(host, now)

    def may_send(self, member: PeerId, messages: Sequence[Message], pings: int, now: float) -> bool:
        """Charge messages and signature checks to a member's rate limits. Return False if either
        limit is exceeded.
        """
        charged = [message for message in messages if not isinstance(message, STREAM_MESSAGES)]
        signatures = [_count_signatures(message) for message in charged]
        signed, others = sum(signatures), pings + signatures.count(0)
        may_sign = signed == 0 or self._signed.spend(member, signed, now)
        return may_sign and (others == 0 or self._messages.spend(member, others, now))

    def credit_exchange(self, member: PeerId, now: float) -> None:
        """Credit a member's rate limit for the messages of a successful averaging exchange, so that
        useful traffic is not throttled.
        """
        self._messages.get_or_create(member, now).tokens += EXCHANGE_MESSAGES

    def may_renew(self, member: PeerId, now: float) -> bool:
        """Charge one certificate renewal to the member's rate limit, and return True if it is
        allowed.
        """
        if self._renewals.spend(member, 1, now):
            return True
        self.refused["renewals too often"] += 1
        return False

    def may_fetch(self, member: PeerId, now: float) -> bool:
        """Count a member's request to download a task's result against its rate limit, and return
        True if the request is allowed.
        """
        if self._results.spend(member, 1, now):
            return True
        self.refused["results too often"] += 1
        return False

    def may_update_record(self, author: PeerId, now: float) -> bool:
        """Count a change to a peer's advertised name, addresses or tasks against its rate limit,
        and return True if it is allowed.
        """
        if self._records.spend(author, 1, now):
            return True
        self.refused["records of one peer"] += 1
        return False


def _count_signatures(message: Message) -> int:
    """Count the signatures that must be verified for a message."""
    match message:
        case Records(cards) | Notices(cards) | Statements(cards):
            return len(cards)
        case TaskCard() | Revocation():
            return 1
    return 0


def is_loopback(host: str) -> bool:
    """Return True if `host` is a loopback IP address. Such addresses are never banned, because
    several local peers may share them.
    """
    try:
        return ipaddress.ip_address(host.partition("%")[0]).is_loopback
    except ValueError:
        return False

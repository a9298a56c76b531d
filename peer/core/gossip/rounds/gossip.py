"""The `gossip` round protocol: asynchronous push-pull averaging with one exchange initiated per
period.

Until convergence, a peer spends a tenth of its time on the exchanges it initiates, so a LAN
converges in seconds without overloading slow devices. The owner may configure the period instead,
but it is never less than twice the exchange duration. A 20% jitter keeps peers out of lockstep.
After convergence the period doubles each round, up to a minute, and any change resets it.

The partner is drawn uniformly from the candidates that `partner_selection.py` passes, which all
measured convergence properties assume. When all members know each other, a faster all-reduce
schedule applies (`allreduce.py`).

Reconnecting after an unclean disconnect restores the full rate, or a healed partition could stay
idle for a minute. A clean CLOSE does not, because large networks close connections routinely.
Unresponsive peers do not count towards convergence, since one of them could otherwise block a small
network for ever.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from random import Random
from typing import ClassVar, Final

from protocol.membership.identity import PeerId

from .base import USUAL_PERIOD_S, Rounds

DUTY_CYCLE: Final = 0.1
"""Fraction of time spent on initiated exchanges before convergence, unless a period is
configured.
"""

SHORTEST_PERIOD_S: Final = 0.02
"""Minimum adaptive period in seconds. Even very fast exchanges have processing overhead."""

JITTER: Final = 0.2
"""Random variation of the period, as a fraction of it."""

QUIET_PERIOD_S: Final = 60.0
"""Maximum period in seconds, so that an unannounced change is noticed within a minute."""

RETRY_S: Final = 0.1
"""Base retry delay in seconds after a failed exchange. It doubles with each consecutive failure."""

CONVERGED_AFTER: Final = 3
"""Consecutive negligible exchanges, with as many distinct partners (or all connected ones), that
indicate convergence.

The partners must differ, because two peers that have just averaged always agree with each other.
"""


@dataclass(slots=True)
class GossipRounds(Rounds):
    """Schedules periodic averaging with a random neighbour. If `period_s` is None, the period
    adapts to the exchange duration.

    Attributes
    ----------
    due
        The time at which the next exchange should begin.
    exchange_s
        The moving average of an exchange's duration, or 0 before the first one.
    still
        The number of consecutive exchanges that changed the state only negligibly.
    failures
        The number of consecutive failed exchanges, which sets the delay of a retry.
    partner_now
        The partner of the latest exchange.
    company
        The number of partners that were available for it.
    agreed
        The partners of the `still` exchanges.
    is_backed_off
        True if `due` was set after convergence, so that it may be a minute away.
    slowdown
        The shortest period, as a multiple of the configured or usual one. 0 sets no limit.
    """

    follows_plans: ClassVar = True

    period_s: float | None
    random: Random
    due: float = 0.0
    exchange_s: float = 0.0
    still: int = 0
    failures: int = 0
    partner_now: PeerId | None = None
    company: int = 1
    agreed: set[PeerId | None] = field(default_factory=set)
    is_backed_off: bool = False
    slowdown: float = 0.0

    def slow_down(self, factor: float) -> None:
        self.slowdown = factor

    def start(self, now: float) -> None:
        self.still = self.failures = 0
        self.agreed.clear()
        self.is_backed_off = False
        self.due = now + self._usual() * JITTER * self.random.random()

    def began(self, now: float) -> None:
        self.is_backed_off = self.is_settled
        self.due = now + self._period()

    def meets(self, partner: PeerId, company: int) -> None:
        self.partner_now, self.company = partner, company

    def committed(self, took_s: float, is_still: bool, now: float) -> None:
        self.failures = 0
        is_first = self.exchange_s == 0.0
        self.exchange_s = took_s if is_first else 0.8 * self.exchange_s + 0.2 * took_s
        # A further partner can end the convergence even before its exchange is counted.
        was_quiet = self.is_settled or self.is_backed_off
        if is_still:
            self.still += 1
            self.agreed.add(self.partner_now)
        else:
            self.still = 0
            self.agreed.clear()
        if was_quiet and not self.is_settled:
            self.start(now)
        elif is_first and self.period_s is None:
            # The first exchange provides the first duration estimate.
            self.due = min(self.due, now + self._period())

    def failed(self, now: float) -> None:
        """Schedule a retry of a failed averaging step with exponential backoff, capped at the
        regular gossip interval.
        """
        self.failures = min(self.failures + 1, 10)
        wait = min(RETRY_S * 2**self.failures, self._period())
        self.due = min(self.due, now + wait * (1 + JITTER * self.random.random()))

    @property
    def is_settled(self) -> bool:
        return self.still >= CONVERGED_AFTER and len(self.agreed) >= min(
            CONVERGED_AFTER, self.company
        )

    def _usual(self) -> float:
        """Return the base interval between gossip rounds in seconds, before random jitter and the
        slowdown after convergence.
        """
        period_s = self.period_s
        if period_s is None:
            is_quick = self.exchange_s > 0.0 and not self.is_settled
            if is_quick:
                period_s = min(max(self.exchange_s / DUTY_CYCLE, SHORTEST_PERIOD_S), USUAL_PERIOD_S)
            else:
                period_s = USUAL_PERIOD_S
        return max(period_s, 2 * self.exchange_s)

    def _period(self) -> float:
        usual = self._usual()
        if self.is_settled:
            quiet = min(
                usual * 2.0 ** min(self.still - CONVERGED_AFTER, 20), max(usual, QUIET_PERIOD_S)
            )
        else:
            quiet = usual
        shortest = self.slowdown * (self.period_s or USUAL_PERIOD_S)
        return max(quiet, shortest) * (1 + JITTER * (2 * self.random.random() - 1))

    def partner(self, neighbours: Sequence[PeerId]) -> PeerId | None:
        """Choose a neighbour uniformly at random, independently of the input order."""
        return self.random.choice(sorted(neighbours)) if neighbours else None

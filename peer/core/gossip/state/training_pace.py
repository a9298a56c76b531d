"""The pace of a peer's weight exchanges: how many are due, and when training has ended.

A peer proposes exchanges only while some are due: at the start of a run, after a change of the
data, and while it disagrees with its partners. It always answers those of others, so that they can
finish their training. Once nobody asks any more, the model has converged and rests.
"""

from __future__ import annotations

import math
from dataclasses import dataclass, field
from typing import Final

from .disagreement import Disagreement

FULL_RATE_EXCHANGES: Final = 320
"""Exchanges after which a run ends, unless its devices still disagree. On well-connected graphs, no
measured learning curve improved beyond noise after this many.

The learning rate decays no further either, so that an old task can still follow drift.
"""

RETRAIN_EXCHANGES: Final = 80
RETRAIN_CHANGE: Final = 0.1
"""The exchanges that this relative change of the data adds. Others add them in proportion."""

MAX_RETRAIN_EXCHANGES: Final = 160
"""Limit on the exchanges that are due for changes, which a trained model learns sooner."""

MIN_JUMP: Final = 4.0
MAX_JUMP: Final = 64.0
"""A jump in the pooled rows by a factor between these adds `MAX_RETRAIN_EXCHANGES` for each
doubling. The model has then most of the task to learn, at a learning rate that has decayed.
"""

CHECK_EXCHANGES: Final = 4
"""The exchanges with which peers that were out of contact find out whether they disagree."""

QUIET_S: Final = 2.0
"""Seconds without an exchange after which no partner is still training at the usual rate."""

STALE_AFTER_S: Final = 180.0
STALE_SHARE: Final = 0.1
"""Weights are stale if the others may have trained on during a pause of this length. They then
count with this share of their averaging weight, for one exchange.
"""

NEWS_S: Final = 1.5
"""Seconds for which the first exchange after such a pause waits for the partner's statistics, which
tell what has happened meanwhile.
"""


@dataclass(slots=True)
class TrainingPace:
    """The recent and the due exchanges of a run. `age` is always the number of its exchanges."""

    n_due: int = 0
    """The exchanges that are still due, because the data has changed."""
    disagreement: Disagreement = field(default_factory=Disagreement)
    is_stale: bool = False
    is_resting: bool = False
    needs_check: bool = False
    """True if this peer or a partner has been out of contact since the last exchange."""
    not_before: float = 0.0
    is_awaiting_news: bool = False
    """True until `not_before`, while the partner's statistics may still be on their way."""
    _n_done: int = 0
    """The exchanges since the last rest."""
    _was_stale: bool = False
    _exchanged_at: float = 0.0

    def is_due_to_slow_down(self, age: int) -> bool:
        return age >= FULL_RATE_EXCHANGES and self.n_due == 0

    def has_plateaued(self, age: int) -> bool:
        return self.is_due_to_slow_down(age) and not self.disagreement.needs_full_rate

    def is_idle(self, age: int) -> bool:
        """Return True if the first training is over, and no exchange has followed the last rest."""
        return age >= FULL_RATE_EXCHANGES and self._n_done == 0

    def measure_progress(self, age: int) -> float:
        """Return the completed share of the exchanges between two rests. It stays below 1."""
        n_done = age if age < FULL_RATE_EXCHANGES else self._n_done
        n_left = max(FULL_RATE_EXCHANGES - age, self.n_due, 1)
        return n_done / (n_done + n_left)

    def add_change(self, change: float) -> None:
        """Add the exchanges for a relative change of the data. Even the smallest gets one."""
        n_exchanges = math.ceil(RETRAIN_EXCHANGES * change / RETRAIN_CHANGE)
        self.n_due = min(self.n_due + n_exchanges, max(self.n_due, MAX_RETRAIN_EXCHANGES))
        self.disagreement.extra_exchanges = 0
        self.is_resting = False

    def add_growth(self, factor: float, age: int) -> None:
        """Add the exchanges for a jump in the number of rows after the first training."""
        if factor >= MIN_JUMP and age >= FULL_RATE_EXCHANGES:
            n_doublings = math.log2(min(factor, MAX_JUMP))
            self.n_due = max(self.n_due, round(MAX_RETRAIN_EXCHANGES * n_doublings))

    def find_rest_time(self, age: int) -> float | None:
        """Return the time at which the rest begins, or None if none is about to."""
        if self.is_resting or not self.has_plateaued(age):
            return None
        return self._exchanged_at + QUIET_S

    def rest(self) -> None:
        self.is_resting = True
        self._n_done = 0

    def is_behind(self, age: int) -> bool:
        """Return True if the others are likely to have trained on while this peer was away."""
        has_restarted = self._exchanged_at == 0.0
        return age < FULL_RATE_EXCHANGES or (has_restarted and self.n_due >= RETRAIN_EXCHANGES)

    def has_paused(self, now: float) -> bool:
        # Long pauses in a row are this device's usual pace, for example under a rate limit.
        return now - self._exchanged_at > STALE_AFTER_S and not self._was_stale

    def await_news(self, now: float) -> None:
        """Hold back the first exchange after a long pause until the statistics can have arrived."""
        if self.has_paused(now):
            self.not_before = now + NEWS_S

    def record_exchange(self, now: float) -> None:
        if self.needs_check:
            self.n_due = max(self.n_due, CHECK_EXCHANGES)
        self.needs_check = False
        # A single exchange does not end a rest. A partner may propose one every minute.
        if self.n_due or self.disagreement.needs_full_rate or now < self._exchanged_at + QUIET_S:
            self.is_resting = False
        self.n_due = max(self.n_due - 1, 0)
        self._n_done += 1
        self._exchanged_at = now
        self._was_stale = self.is_stale

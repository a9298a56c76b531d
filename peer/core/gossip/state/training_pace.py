"""The pace of a peer's weight exchanges: when a run slows down, and when its weights are stale."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final

from .disagreement import Disagreement

FULL_RATE_EXCHANGES: Final = 320
"""Exchanges after which a run slows down, unless its devices still disagree. On well-connected
graphs, no measured learning curve improved beyond noise after this many.

The learning rate decays no further either, so that an old task can still follow drift.
"""

RETRAIN_EXCHANGES: Final = 80
"""Extra full-rate exchanges after the pooled data changes, which would take hours to learn at the
idle rate.
"""

STALE_AFTER_S: Final = 180.0
STALE_SHARE: Final = 0.1
"""Weights are stale after three idle periods without an exchange. They then count with this share
of their averaging weight, for one exchange.
"""


@dataclass(slots=True)
class TrainingPace:
    """The recent exchanges of a run. In all methods, `age` is the number of its exchanges."""

    eager: int = 0
    """The exchanges that are still due at full rate, because the data has changed."""
    disagreement: Disagreement = field(default_factory=Disagreement)
    is_stale: bool = False
    _was_stale: bool = False
    _exchanged_at: float = 0.0

    def is_due_to_slow_down(self, age: int) -> bool:
        return age >= FULL_RATE_EXCHANGES and self.eager == 0

    def has_plateaued(self, age: int) -> bool:
        return self.is_due_to_slow_down(age) and not self.disagreement.needs_full_rate

    def resume_full_rate(self) -> None:
        self.eager = RETRAIN_EXCHANGES
        self.disagreement.extra_exchanges = 0

    def has_paused(self, now: float) -> bool:
        # Long pauses in a row are this device's usual pace, for example under a rate limit.
        return now - self._exchanged_at > STALE_AFTER_S and not self._was_stale

    def record_exchange(self, now: float) -> None:
        self.eager = max(self.eager - 1, 0)
        self._exchanged_at = now
        self._was_stale = self.is_stale

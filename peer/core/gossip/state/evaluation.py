"""The `evaluation` part, which averages the federated model's scores on each device's held-out
data.

Scores belong to one model, so the part uses the epoch of that model's statistics and restarts from
local scores when the model is replaced. A score that changes within an epoch is applied as a
difference.
"""

from __future__ import annotations

from typing import Any, Final

from protocol.exchange import Epoch
from protocol.tensors import Arrays

from ....learning import evaluation
from ....learning.evaluation import PooledEvaluation
from .gossip_average import AveragedPart

ENOUGH_EXCHANGES: Final = 6
"""Exchanges after which the average is reported. By then it covers about sixty devices, or all of
them.
"""


class EvaluationPart(AveragedPart):
    """Running average of all peers' evaluation statistics."""

    name = "evaluation"
    storage_name = "own evaluation"
    precedence = 3

    _ready: tuple[Epoch, Arrays] | None = None

    def on_scored(self, epoch: Epoch, sums: Arrays) -> None:
        self._ready = epoch, sums

    def take_ready(self) -> tuple[Epoch, Arrays] | None:
        ready, self._ready = self._ready, None
        return ready if self._context.parts["statistics"].epoch is not None else None

    def restart(self, epoch: Epoch, own: Arrays, now: float) -> list[Any]:
        if epoch == self._epoch and self.own is not None:
            return self.set_local_input(own, now)
        self.own = dict(own)
        return [*self.enter(epoch, now), self._make_input_record()]

    def withdraw(self) -> None:
        super().withdraw()
        self._ready = None  # Pending scores must not be shared after withdrawal.

    def summary(self) -> PooledEvaluation | None:
        """Return the federated evaluation metrics, or None until enough devices are included."""
        if self.mixed is None or not (
            self.rounds.is_settled or self.exchanges_in_epoch >= ENOUGH_EXCHANGES
        ):
            return None
        return evaluation.summarize_evaluation(self._task, self.mixed)

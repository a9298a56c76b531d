"""Model weights under secure aggregation, trained by L-BFGS on aggregated gradients.

One cohort aggregates the statistics and then each step's gradients. Every device runs the same optimizer
(`peer/learning/secagg/training.py`) and derives the next iterate itself. The final weights are published with the statistics that define
their feature scaling.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from protocol.exchange import Epoch, Refusal
from protocol.tensors import Arrays

from ..model_state.base import ModelInUse, Part, Snapshot
from ..persisted_records import KeepResult
from .statistics import SecureStatistics


class SecureWeights(Part):
    """Model weights optimized by federated L-BFGS over securely aggregated losses and gradients."""

    name = "weights"
    is_fetched = True
    makes_model = True

    @property
    def statistics(self) -> SecureStatistics:
        part = self._context.parts["statistics"]
        assert isinstance(part, SecureStatistics)
        return part

    @property
    def epoch(self) -> Epoch | None:
        return self.result.epoch if self.result is not None else None

    def snapshot(self) -> Snapshot | Refusal:
        return Refusal("policy")

    def store_weights(self, weights: Arrays) -> KeepResult:
        """Adopt trained weights as the current model, tied to the latest feature scaling statistics. Return the record to persist."""
        scale = self.statistics.result
        assert scale is not None
        self.result, self.has_new_model = KeepResult(self._task_id, self.name, scale.epoch, weights, dict(scale.facts)), True
        return self.result

    @property
    def published(self) -> KeepResult | None:
        return None if self.statistics.is_unfinished else self.result

    def on_fetched(self, epoch: Epoch, arrays: Arrays, now: float, *, is_listening: bool) -> list[Any]:
        statistics = self.statistics.result
        if statistics is None or statistics.epoch != epoch or self.statistics.is_unfinished:
            return []
        if self.result is not None and self.result.epoch >= epoch and "unfinished_after" not in self.result.facts:
            return []
        self.result = KeepResult(self._task_id, self.name, epoch, dict(arrays), dict(statistics.facts))
        self.has_new_model = True
        return [self.result]

    def get_current_model(self) -> ModelInUse | None:
        """Return the model weights with their feature scaling statistics, or None until both come from the same training run."""
        statistics = self.statistics.result
        if self.result is None or statistics is None or statistics.epoch != self.result.epoch:
            return None
        arrays: Mapping[str, Arrays] = {"statistics": statistics.arrays, self.name: self.result.arrays}
        return ModelInUse(arrays, self.result.epoch)

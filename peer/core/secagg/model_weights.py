"""Model weights under secure aggregation, trained by L-BFGS on aggregated gradients.

One cohort aggregates the statistics and then each step's gradients. Every device runs the same
optimizer (`peer/learning/secagg/training.py`) and derives the next iterate itself. The final
weights are published with the statistics that define their feature scaling.

Until the first aggregate, a device predicts with the model that it has fitted to its own rows. That
model is a result of its own, apart from the weights that neighbours can fetch, so that no release
ever sends it.
"""

from __future__ import annotations

from collections.abc import Mapping
from random import Random
from typing import Any, Final

from protocol.exchange import Epoch, Refusal
from protocol.tensors import Arrays

from ..model_state.base import ModelInUse, Part, Snapshot, TaskContext
from ..persisted_records import KeepResult
from .statistics import LOCAL_WEIGHTS_PREFIX, SecureStatistics

LOCAL_MODEL_PART: Final = "local-model"
"""The name of the stored result that holds the local weights with their feature scaling
statistics.
"""


def split_local_model(arrays: Arrays) -> tuple[Arrays, Arrays]:
    """Return the statistics and the weights among the arrays of a local model."""
    statistics = {}
    weights = {}
    for name, array in arrays.items():
        if name.startswith(LOCAL_WEIGHTS_PREFIX):
            weights[name.removeprefix(LOCAL_WEIGHTS_PREFIX)] = array
        else:
            statistics[name] = array
    return statistics, weights


class SecureWeights(Part):
    """Model weights optimized by federated L-BFGS over securely aggregated losses and gradients."""

    name = "weights"
    is_fetched = True
    makes_model = True

    def __init__(self, context: TaskContext, period_s: float | None, random: Random) -> None:
        super().__init__(context, period_s, random)
        self._local_model = context.results.get(LOCAL_MODEL_PART)
        self._new_local_weights: Arrays = {}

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

    def on_data_loaded(self, own: Arrays, rows: int, now: float) -> list[Any]:
        self._new_local_weights = {
            name: array for name, array in own.items() if name.startswith(LOCAL_WEIGHTS_PREFIX)
        }
        return []

    def synchronize(self, now: float) -> list[Any]:
        """Adopt the latest local weights while the task falls back on its local statistics, and
        return the records to persist.
        """
        statistics = self.statistics
        if statistics.is_shared:
            self._local_model = None
            self._new_local_weights = {}
        if not self._new_local_weights or statistics.result is None or statistics.mixed is None:
            return []
        arrays = {**statistics.mixed, **self._new_local_weights}
        self._local_model = KeepResult(
            self._task_id,
            LOCAL_MODEL_PART,
            statistics.result.epoch,
            arrays,
            dict(statistics.result.facts),
        )
        self._new_local_weights = {}
        self.has_new_model = True
        return [self._local_model]

    def erase(self) -> None:
        super().erase()
        self._local_model = None
        self._new_local_weights = {}

    def store_weights(self, weights: Arrays) -> KeepResult:
        """Adopt trained weights as the current model, tied to the latest feature scaling
        statistics. Return the record to persist.
        """
        scale = self.statistics.result
        assert scale is not None
        result = KeepResult(self._task_id, self.name, scale.epoch, weights, dict(scale.facts))
        self._result = result
        self.has_new_model = True
        return result

    @property
    def published(self) -> KeepResult | None:
        return None if self.statistics.is_unfinished else self.result

    def on_fetched(
        self, epoch: Epoch, arrays: Arrays, now: float, *, is_listening: bool
    ) -> list[Any]:
        statistics = self.statistics.result
        if statistics is None or statistics.epoch != epoch or self.statistics.is_unfinished:
            return []
        if (
            self.result is not None
            and self.result.epoch >= epoch
            and "unfinished_after" not in self.result.facts
        ):
            return []
        self._result = KeepResult(
            self._task_id, self.name, epoch, dict(arrays), dict(statistics.facts)
        )
        self.has_new_model = True
        return [self.result]

    def get_current_model(self) -> ModelInUse | None:
        """Return the model weights with their feature scaling statistics, or None until both come
        from the same training run.
        """
        if self._local_model is not None and not self.statistics.is_shared:
            scaling, weights = split_local_model(self._local_model.arrays)
            return ModelInUse({"statistics": scaling, self.name: weights}, None)
        statistics = self.statistics.result
        if self.result is None or statistics is None or statistics.epoch != self.result.epoch:
            return None
        arrays: Mapping[str, Arrays] = {
            "statistics": statistics.arrays,
            self.name: self.result.arrays,
        }
        return ModelInUse(arrays, self.result.epoch)

"""The scores of real daemons under a scenario's `metric` and `use`.

Each sample reads the model that a daemon serves from its store, so it shows a hold too. The models
are scored after the run, because fitting a variant would delay the scheduled faults.
"""

from __future__ import annotations

from dataclasses import replace

from peer.client.models import find_served_result
from peer.core.events import TaskId
from peer.core.persisted_records import Saved
from peer.learning.encoded_dataset import Rows
from protocol.tensors import Arrays

from ..sim.inputs_and_results import Sample, World
from ..sim.simulator import build_task, make_member_identity
from ..sim.trainer import SimulatedTrainer


class ServedScores:
    """The sampled models of one run, which are scored as in the simulator."""

    def __init__(self, world: World) -> None:
        self._task = build_task(world, make_member_identity(0))
        self._trainers = []
        for plan in world.peers:
            trainer = SimulatedTrainer(self._task, plan.rows, plan.test or world.test, 0.0)
            trainer.scorer = world.scorer
            trainer.variant = world.variant
            self._trainers.append(trainer)
        self._models: dict[tuple[float, int], tuple[Rows | None, Arrays, Arrays]] = {}

    def record_rows(self, peer: int, rows: Rows) -> None:
        self._trainers[peer].rows = rows

    def record_model(self, sample: Sample, saved: Saved, task_id: TaskId) -> None:
        """Keep the model that a daemon serves at the time of a sample, if it has one."""
        served = find_served_result(saved, task_id, self._task)
        if served is not None:
            _, statistics, weights = served
            rows = self._trainers[sample.peer].rows
            self._models[sample.at, sample.peer] = rows, statistics, weights or {}

    def score(self, sample: Sample) -> Sample:
        """Return a sample with the score of its model."""
        if (sample.at, sample.peer) not in self._models:
            return replace(sample, score=None)
        trainer = self._trainers[sample.peer]
        trainer.rows, statistics, weights = self._models[sample.at, sample.peer]
        return replace(sample, score=trainer.sample(statistics, weights, sample.at))

    def score_alone(self, peer: int) -> float | None:
        return self._trainers[peer].score_alone()

"""Experiments with the user's own model or algorithm.

An algorithm runs in `AlgorithmSimulation`. A model without one runs in the daemon's core, under the
round protocol that `chinwag.participate` would use, either simulated or on real daemons.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from typing import Any

import numpy as np

from peer.core.custom_models.training_coordinator import CustomModels
from peer.core.overlay.connection_table import KEPT_INBOUND_LINKS
from peer.learning.custom_models.weight_updates import Weights
from protocol.custom_models.messages import MAX_ROSTER, MAX_ROUNDS
from protocol.custom_models.task_builder import TaskSettings
from protocol.wire import WireError

from ..algorithms.simulation import AlgorithmSimulation
from ..baselines.baseline_cache import BaselineCache
from ..baselines.built_in import Baselines, BaselineSelection
from ..baselines.experiment_baselines import UNCHANGED_NOTE, compute_experiment_baselines
from ..cells import Cell, RunBackend, ScenarioError
from ..datasets import Dataset
from ..reporting.final_weights import encode_weights
from ..scenario import partition_dataset
from ..sim.custom_models import CustomSimulation, Script
from ..sim.event_queue import ProgressCallback
from ..sim.host import SimulatedHost
from ..sim.inputs_and_results import Outcome, Sample, World
from ..testbed.runner import run_live
from ..testbed.script_jobs import ScriptJob
from ..testbed.scripted_run import ScriptedRun
from .local_training import Array, LocalTraining, build_training, train_peer
from .peer_scores import PeerScorer
from .user_code import SIGNATURES, UserFunction, load_functions


def run_experiment(
    cell: Cell,
    world: World,
    seed: int,
    on: RunBackend,
    cache: BaselineCache,
    on_progress: ProgressCallback,
) -> tuple[Outcome, Baselines, bytes]:
    """Run a cell that names the user's functions, and compute its baselines. The last value is the
    file of final weights, or empty. Raise `ScenarioError` if a function fails.
    """
    with load_functions(cell, seed) as functions:
        split = partition_dataset(cell, seed)
        dataset = split.dataset
        create_training = partial(build_training, cell, dataset, seed, len(world.peers), functions)
        training = create_training()
        if on == "sim":
            simulation = _create_simulation(cell, world, seed, dataset, training, functions)
            simulation.queue.on_progress = on_progress
            outcome = simulation.run()
        else:
            # A mistake in `score` would otherwise appear only after the run.
            training.score(training.initial, dataset.get_test_rows(0), 0)
            turns_s = tuple(cell.algorithm.train_s / plan.cpu for plan in world.peers)
            job = ScriptJob(cell, seed, dataset, turns_s)
            create_run = partial(ScriptedRun, job, _choose_settings(cell), training)
            outcome = run_live(world, seed, on, on_progress, create_run)
        selection = BaselineSelection(cell, seed, cache, _list_model_parameters(cell, functions))
        baselines = compute_experiment_baselines(
            selection, world, split, outcome, create_training, functions
        )
    peers = [
        summary | {"alone": alone}
        for summary, alone in zip(outcome.peers, baselines.each, strict=True)
    ]
    if _are_unchanged(outcome, training.initial):
        baselines = replace(baselines, notes=(*baselines.notes, UNCHANGED_NOTE))
    weights_file = b""
    if cell.keeps_weights:
        weights_file = encode_weights(outcome.weights, training.layout, training.scaling)
    return replace(outcome, peers=peers), baselines, weights_file


def _are_unchanged(outcome: Outcome, initial: Array) -> bool:
    """Return True if rounds were completed, and moved no peer's weights beyond rounding errors."""
    if not outcome.weights or not any(peer["exchanges"] for peer in outcome.peers):
        return False
    return all(np.allclose(each, initial, rtol=1e-6, atol=0) for each in outcome.weights.values())


def _list_model_parameters(cell: Cell, functions: Mapping[str, UserFunction]) -> dict[str, Any]:
    """Return the parameters that the model and the partition take. No other affects a baseline."""
    roles = [role for role in functions if SIGNATURES[role].table != "algorithm"]
    names = {name for role in roles for name in functions[role].names}
    return {name: value for name, value in cell.parameters.items() if name in names}


def check_roster(cell: Cell, world: World) -> None:
    """Raise `ScenarioError` if there are more peers than a secure round can have."""
    if cell.protocol.privacy == "sums" and len(world.peers) > MAX_ROSTER:
        raise ScenarioError(
            f"Secure aggregation of your own model takes at most {MAX_ROSTER} peers."
        )


def _create_simulation(
    cell: Cell,
    world: World,
    seed: int,
    dataset: Dataset,
    training: LocalTraining,
    functions: Mapping[str, UserFunction],
) -> AlgorithmSimulation | Experiment:
    if cell.algorithm.has_rule:
        return AlgorithmSimulation(cell, world, seed, dataset.task, training, functions)
    try:
        return Experiment(cell, world, seed, training)
    except WireError as error:
        raise ScenarioError(f"The task cannot be created: {error}.") from None


class Experiment(CustomSimulation):
    """A simulation whose scripts train on the rows of a scenario, and whose models are scored on
    its test rows.
    """

    exchange_events = ("round.completed",)

    def __init__(
        self,
        cell: Cell,
        world: World,
        seed: int,
        training: LocalTraining,
    ) -> None:
        self._training = training
        self._privacy = cell.protocol.privacy
        self._finished: set[int] = set()
        self._diverged: set[int] = set()
        self._scorer = PeerScorer(training)
        scripts = [
            Script(partial(self._train_peer, peer), seconds=cell.algorithm.train_s)
            for peer in range(len(world.peers))
        ]
        if len(world.peers) <= KEPT_INBOUND_LINKS + 1:
            world = replace(world, introductions=0)
        super().__init__(
            scripts, training.initial.astype(np.float32), _choose_settings(cell), seed, world=world
        )

    def run(self) -> Outcome:
        """Run the experiment, and report only the invariants and measurements that apply to its
        protocol.
        """
        outcome = super().run()
        names = ["total", "bounded", "custom finite"]
        if self.definition.is_masked:
            names += ["custom once", "custom quorum", "custom identical"]
        violations = tuple(
            each
            for each in outcome.violations
            if each.name in names or f"custom {each.name}" in names
        )
        return replace(
            outcome,
            verdicts={name: outcome.verdicts[name] for name in names},
            violations=violations,
            coverage=(),
            weights=self._scorer.weights,
        )

    # Hooks of the simulation

    @property
    def _is_secure(self) -> bool:
        return self._privacy == "sums"

    def _has_initial_weights(self, host: SimulatedHost) -> bool:
        return True

    def _count_examples(self, host: SimulatedHost) -> int:
        assert host.trainer.rows is not None, "experiments have no relays"
        return len(host.trainer.rows)

    def _score_alone(self, host: SimulatedHost) -> float | None:
        # The baseline depends on the number of rounds, so it is computed after the run.
        return None

    def _record_event(self, host: int, kind: str, facts: Mapping[str, Any]) -> None:
        super()._record_event(host, kind, facts)
        if kind == "run.finished":
            self._finished.add(host)

    def _is_over(self) -> bool:
        return super()._is_over() or len(self._finished) == len(self.hosts)

    def _train(self, host: SimulatedHost) -> None:
        try:
            super()._train(host)
        except FloatingPointError as error:
            # As on a real device, the script ends and the other peers carry on. One learning rate
            # must not end a whole sweep.
            self._fail("finite", host, str(error))
            self._diverged.add(host.number)
            self._finished.add(host.number)
            self.command(host, "attach", False)

    def _add_score(self, sample: Sample, host: SimulatedHost) -> tuple[Sample, Array | None]:
        checkpoint = host.disk.checkpoints.get((self.task_id, "latest"))
        if host.node is not None and self.task_id in host.node.extensions.get(CustomModels).runs:
            run = self.get_protocol(host).run
            checkpoint = checkpoint if run.is_unloaded else run.checkpoint
        weights = None
        if checkpoint is not None and host.number not in self._diverged:
            weights = checkpoint.state[0].astype(np.float64)
        return self._scorer.add_score(sample, weights, host.trainer.test), weights

    def _train_peer(self, peer: int, weights: Weights) -> tuple[Weights, dict[str, float]]:
        host = self.hosts[peer]
        checkpoint = self.get_protocol(host).run.checkpoint
        assert checkpoint is not None
        number = checkpoint.progress.round + 1
        return train_peer(self._training, host.trainer, peer, weights, number), {}


def _choose_settings(cell: Cell) -> TaskSettings:
    """Return the settings of `chinwag.participate` that correspond to a cell."""
    settings: TaskSettings = {
        "protocol": cell.protocol.rounds,
        "rounds": cell.algorithm.rounds or MAX_ROUNDS,
        "deadline": cell.algorithm.deadline_s,
        "min_examples": cell.protocol.min_rows,
    }
    if cell.protocol.privacy == "sums":
        settings["protocol"] = "synchronous"
    return settings

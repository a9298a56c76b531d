"""One deterministic run of the user's algorithm in a scenario's world."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from random import Random

import numpy as np

from protocol.cards.tasks import Task

from ..cells import Cell
from ..experiments.local_training import LocalTraining
from ..experiments.peer_scores import PeerScorer
from ..experiments.user_code import UserFunction, preserve_global_generators
from ..reporting.results import HOLDS
from ..sim.byzantine import POISONING_ATTACKS
from ..sim.event_queue import EventQueue
from ..sim.inputs_and_results import Outcome, Sample, World
from ..sim.peer_measurements import PeerMeasurements, measure_spread
from ..sim.trainer import SimulatedTrainer
from .device import Device, Environment
from .faults import begin_fault
from .graph import CommunicationGraph
from .links import MessageLinks
from .merge_rule import MergeRuleDevice
from .user_peer import PeerDevice


class AlgorithmSimulation:
    """A simulation of a cell with `[algorithm] peer`, `partners` or `merge`. It runs once."""

    def __init__(
        self,
        cell: Cell,
        world: World,
        seed: int,
        task: Task,
        training: LocalTraining,
        functions: Mapping[str, UserFunction],
    ) -> None:
        self._world = world
        random = Random(f"chinwag/{seed}")
        trainers = []
        for plan in world.peers:
            trainer = SimulatedTrainer(task, plan.rows, plan.test or world.test, 0.0)
            if plan.liar is not None:
                POISONING_ATTACKS[plan.liar](trainer, Random(random.getrandbits(64)))
            trainers.append(trainer)
        n_peers = len(world.peers)
        self.queue = EventQueue()
        is_directed = cell.graph is not None and cell.graph.is_directed
        self._environment = Environment(
            settings=cell.algorithm,
            seed=seed,
            min_rows=world.min_rows,
            enough_rounds=world.exchanges,
            training=training,
            graph=CommunicationGraph(n_peers, world.weather.topology, is_directed=is_directed),
            queue=self.queue,
            links=MessageLinks(world.weather, self.queue, Random(random.getrandbits(64)), n_peers),
            random=random,
            n_unfinished=n_peers,
            n_short=n_peers,
        )
        create: Callable[[int, Environment, SimulatedTrainer, float], Device]
        if "peer" in functions:
            create = partial(PeerDevice, functions["peer"])
        else:
            create = partial(MergeRuleDevice, functions)
        for number, plan in enumerate(world.peers):
            device = create(number, self._environment, trainers[number], plan.cpu)
            self._environment.devices.append(device)
        self._samples: list[Sample] = []
        self._spread: list[tuple[float, float]] = []
        self._measurements = PeerMeasurements(world.compared_groups)
        self._scorer = PeerScorer(training)

    def run(self) -> Outcome:
        """Run the algorithm. Raise `ScenarioError` if the user's code fails."""
        world = self._world
        environment = self._environment
        queue = environment.queue
        for device, plan in zip(environment.devices, world.peers, strict=True):
            queue.at(plan.joins_at, device.come_online)
        for fault in world.faults:
            queue.at(fault.at, begin_fault, (environment, fault))
        queue.at(world.sample_every_s, self._sample_periodically)
        queue.run(world.seconds, self._is_over)
        self._sample()
        peers = []
        for plan, sample in zip(world.peers, self._samples[-len(world.peers) :], strict=True):
            summary = {
                "name": plan.name,
                "exchanges": sample.exchanges,
                "bytes_sent": sample.bytes_sent,
                "score": sample.score,
            }
            peers.append(summary)
        return Outcome(
            self._samples,
            environment.trace.events,
            {"custom finite": self._check_divergence()},
            peers,
            self._spread,
            queue.now,
            violations=(),
            missed_deadlines=environment.n_missed_deadlines,
            measurements=self._measurements,
            weights=self._scorer.weights,
        )

    def _is_over(self) -> bool:
        return self._environment.n_unfinished == 0 or self._environment.n_short == 0

    def _check_divergence(self) -> str:
        for device, plan in zip(self._environment.devices, self._world.peers, strict=True):
            if device.failure is not None:
                return f"{plan.name} {device.failure}"
        return HOLDS

    def _sample_periodically(self) -> None:
        # Scoring seeds the global generators, always alike. An algorithm that draws from them would
        # otherwise repeat the same numbers after every sample.
        with preserve_global_generators():
            self._sample()
        self._environment.queue.after(self._world.sample_every_s, self._sample_periodically)

    def _sample(self) -> None:
        now = self._environment.queue.now
        bytes_sent = self._environment.links.bytes_sent
        models = {}
        for device in self._environment.devices:
            number = device.number
            sample = Sample(now, number, device.n_completed, bytes_sent[number], None)
            self._samples.append(self._scorer.add_score(sample, device.model, device.trainer.test))
            if device.model is not None:
                models[number] = device.model.astype(np.float64)
        online = [device.number for device in self._environment.devices if device.is_online]
        self._measurements.compare_models(now, models, online)
        if running := [models[peer] for peer in online if peer in models]:
            self._spread.append((now, measure_spread(running)))

"""Unequal, sleeping and distant devices that train a model of their own, through the real core.

The baselines are gossip without control variates, which is that of release 0.6.0, and plain
asynchronous pairwise averaging for the same virtual time.
"""

from __future__ import annotations

import heapq
import itertools
import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Protocol

import numpy as np

from peer.core.custom_models.training_coordinator import CustomModels
from peer.learning.custom_models.weight_updates import Weights
from protocol.custom_models.task_definition import CustomTask, SharedTensor
from scenarios.sim.custom_models import CustomSimulation, Script
from scenarios.sim.inputs_and_results import Fault, NetworkConditions

MAX_SECONDS = 4000.0


class Learner(Protocol):
    """A model with its data, which is divided between some devices."""

    tensors: Sequence[SharedTensor]
    initial: Weights
    examples: Sequence[int]
    round_number: int | None
    """The round of the next epoch, which a simulation sets for learning-rate schedules."""

    def train(self, device: int, weights: Weights) -> Weights:
        """Return the weights after one epoch on a device."""

    def score(self, weights: Weights) -> float:
        """Return the test accuracy in per cent."""


@dataclass(frozen=True)
class Sleep:
    device: int
    start_s: float
    end_s: float = math.inf


@dataclass(frozen=True)
class World:
    """`skew` is a Dirichlet concentration, or None if each class is on only one device.

    `transfer_s` is the time in which one link carries the model in single precision. `joins_at`
    holds the time at which each device joins, unless all are there from the start.
    """

    epoch_s: tuple[float, ...]
    skew: float | None = 0.1
    sleeps: tuple[Sleep, ...] = ()
    is_ring: bool = False
    transfer_s: float = 1 / 3
    joins_at: tuple[float, ...] = ()

    def scale_epochs(self, examples: Sequence[int]) -> World:
        """Return the world in which `epoch_s` applies to a device with the mean number of examples,
        and an epoch's time follows the size of the data.
        """
        pairs = zip(self.epoch_s, examples, strict=True)
        epoch_s = [seconds * count * len(examples) / sum(examples) for seconds, count in pairs]
        return replace(self, epoch_s=tuple(epoch_s))

    def get_start(self, device: int) -> float:
        return self.joins_at[device] if self.joins_at else 0.0

    def list_edges(self) -> list[tuple[int, int]]:
        n_devices = len(self.epoch_s)
        pairs = itertools.combinations(range(n_devices), 2)
        return [(a, b) for a, b in pairs if not self.is_ring or b - a in (1, n_devices - 1)]

    def is_on(self, device: int, time_s: float) -> bool:
        if time_s < self.get_start(device):
            return False
        own = [sleep for sleep in self.sleeps if sleep.device == device]
        return not any(sleep.start_s <= time_s < sleep.end_s for sleep in own)


def _list_shifts() -> tuple[Sleep, ...]:
    """Return the sleeps with which two of five devices are online at any time."""
    sleeps = []
    for device in range(5):
        for start_s in range(20 * device - 100, 300, 100):
            if start_s + 60 > 1:
                sleeps.append(Sleep(device, max(start_s, 0.2), start_s + 60))
    return tuple(sleeps)


EQUAL = (5.0,) * 5
WORLDS = {
    "equal, IID": World(EQUAL, 100.0),
    "equal": World(EQUAL),
    "equal, own classes": World(EQUAL, None),
    "one slow": World((1, 1, 1, 1, 5)),
    "one slow, own classes": World((1, 1, 1, 1, 5), None),
    "two fast, three slow": World((1, 1, 5, 5, 5)),
    "sleeps, returns": World(EQUAL, sleeps=(Sleep(4, 67, 200),)),
    "sleeps to the end": World(EQUAL, sleeps=(Sleep(4, 150),)),
    "sleeps to the end, own classes": World(EQUAL, None, (Sleep(4, 150),)),
    "two online at a time": World(EQUAL, sleeps=_list_shifts()),
    "ring of eight": World((5.0,) * 8, is_ring=True),
    "two devices, own classes": World((1, 5), None),
    "slow Wi-Fi": World(EQUAL, transfer_s=20 / 3),
}


@dataclass(frozen=True)
class Result:
    """`during` is the devices' mean score over the second half of the run. `traffic` is all that a
    device sends per epoch, in single-precision models.
    """

    end: float
    during: float
    traffic: float
    seconds: float


class WorldSimulation(CustomSimulation):
    """A simulation that scores the models of the online devices, until they have all finished."""

    def __init__(
        self, world: World, learner: Learner, settings: Mapping[str, Any], seed: int
    ) -> None:
        self._plan = world
        self._learner = learner
        self._finished: set[int] = set()
        self._curve: list[tuple[float, list[Weights]]] = []
        self._epochs = 0
        scripts = [self._make_script(device) for device in range(len(world.epoch_s))]
        faults = []
        for sleep in world.sleeps:
            until = sleep.end_s if math.isfinite(sleep.end_s) else None
            faults.append(Fault(sleep.start_s, "stop", (sleep.device,), until))
        weather = NetworkConditions(
            bytes_per_s=learner.initial.nbytes / world.transfer_s,
            topology=tuple(world.list_edges()) if world.is_ring else None,
        )
        super().__init__(
            scripts,
            learner.initial,
            settings,
            seed,
            faults=tuple(faults),
            weather=weather,
            seconds=MAX_SECONDS,
            sample_every_s=min(world.epoch_s),
        )

    def measure(self, n_samples: int = 6) -> Result:
        """Run the simulation. `n_samples` moments of its second half are scored."""
        violations = self.run().violations
        assert not violations, violations
        assert self._is_over(), "the devices did not finish"
        seconds, final = self._curve[-1]
        half = [models for time_s, models in self._curve[:-1] if time_s > seconds / 2 and models]
        samples = half[:: max(len(half) // n_samples, 1)] if n_samples else []
        scores = [self._learner.score(weights) for models in samples for weights in models]
        distinct = {weights.tobytes(): weights for weights in final}
        end = np.mean([self._learner.score(weights) for weights in distinct.values()])
        traffic = sum(self.network.bytes_sent) / self._epochs / self._learner.initial.nbytes
        return Result(float(end), float(np.mean(scores or [math.nan])), traffic, seconds)

    def _make_script(self, device: int) -> Script:
        def train(weights: Weights) -> tuple[Weights, dict[str, float]]:
            self._epochs += 1
            checkpoint = self.get_protocol(self.hosts[device]).run.checkpoint
            self._learner.round_number = checkpoint.progress.round + 1
            return self._learner.train(device, weights), {}

        examples = self._learner.examples[device]
        return Script(train, examples, self._plan.epoch_s[device], self._plan.get_start(device))

    def _draft_task(
        self,
        tensors: Sequence[SharedTensor],
        settings: Mapping[str, Any],
        fields: Mapping[str, Any],
    ) -> CustomTask:
        return super()._draft_task(self._learner.tensors, settings, fields)

    def _sample(self) -> None:
        super()._sample()
        tables = [host.node.extensions.get(CustomModels).runs for host in self.hosts if host.is_up]
        runs = [table[self.task_id] for table in tables if self.task_id in table]
        models = [run.checkpoint.state[0].copy() for run in runs if run.checkpoint is not None]
        self._curve.append((self.queue.now, models))

    def _record_event(self, host: int, kind: str, facts: Mapping[str, Any]) -> None:
        super()._record_event(host, kind, facts)
        if kind == "run.finished":
            self._finished.add(host)

    def _is_over(self) -> bool:
        devices = range(len(self.hosts))
        return self._finished >= {each for each in devices if self._plan.is_on(each, MAX_SECONDS)}


def run_plain_gossip(world: World, learner: Learner, seconds: float, seed: int) -> float:
    """Return the score of averaging with a random neighbour after each epoch.

    Transfers are in single precision. The final average of the online devices is free.
    """
    random = np.random.default_rng(seed)
    devices = range(len(world.epoch_s))
    weights = [learner.initial.copy() for _ in devices]
    starts = [learner.initial for _ in devices]
    events = [(world.epoch_s[device] + random.random() / 6, device) for device in devices]
    heapq.heapify(events)
    while events[0][0] <= seconds:
        now, device = heapq.heappop(events)
        edges = [edge for edge in world.list_edges() if device in edge]
        partners = [sum(edge) - device for edge in edges]
        partners = [partner for partner in partners if world.is_on(partner, now)]
        if world.is_on(device, now) and partners:
            weights[device] += learner.train(device, starts[device]) - starts[device]
            pair = [device, int(random.choice(partners))]
            mean = _average(weights, learner.examples, pair)
            for member in pair:
                weights[member] = mean.copy()
        starts[device] = weights[device].copy()
        epoch_s = world.epoch_s[device] * random.uniform(0.95, 1.05)
        heapq.heappush(events, (now + world.transfer_s + epoch_s, device))
    online = [device for device in devices if world.is_on(device, seconds)]
    return learner.score(_average(weights, learner.examples, online))


def _average(weights: Sequence[Weights], examples: Sequence[int], devices: list[int]) -> Weights:
    counts = [examples[device] for device in devices]
    mean = np.average([weights[device] for device in devices], axis=0, weights=counts)
    return mean.astype(np.float32)

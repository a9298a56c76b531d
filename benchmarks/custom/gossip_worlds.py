"""Unequal, sleeping and distant devices that train a model of their own, through the real core.

As in the guide, every device trains the same number of steps per round. The baseline is federated
averaging with a server, for the same rounds and steps.
"""

from __future__ import annotations

import itertools
import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Protocol

import numpy as np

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
    """The round of the next turn, which a simulation sets for learning-rate schedules."""

    def train(self, device: int, weights: Weights) -> Weights:
        """Return the weights after one round on a device."""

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

    `round_s` holds each device's time for the steps of a round. `transfer_s` is the time in which
    one link carries the model in single precision. `joins_at` holds the time at which each device
    joins, unless all are there from the start.
    """

    round_s: tuple[float, ...]
    skew: float | None = 0.1
    sleeps: tuple[Sleep, ...] = ()
    is_ring: bool = False
    transfer_s: float = 1 / 3
    joins_at: tuple[float, ...] = ()

    def get_start(self, device: int) -> float:
        return self.joins_at[device] if self.joins_at else 0.0

    def list_edges(self) -> list[tuple[int, int]]:
        n_devices = len(self.round_s)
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
    """`traffic` is all that a device sends per round that it trains, in single-precision models."""

    score: float
    traffic: float


class WorldSimulation(CustomSimulation):
    """A simulation that runs until the online devices have finished, and scores their models."""

    def __init__(
        self, world: World, learner: Learner, settings: Mapping[str, Any], seed: int
    ) -> None:
        self._plan = world
        self._learner = learner
        self._finished: set[int] = set()
        self._turns = 0
        scripts = [self._make_script(device) for device in range(len(world.round_s))]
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
            sample_every_s=min(world.round_s),
        )

    def measure(self) -> Result:
        violations = self.run().violations
        assert not violations, violations
        assert self._is_over(), "the devices did not finish"
        checkpoints = [self.get_protocol(host).run.checkpoint for host in self.hosts if host.is_up]
        distinct = {each.progress.digest: each.state[0] for each in checkpoints}
        score = np.mean([self._learner.score(weights) for weights in distinct.values()])
        traffic = sum(self.network.bytes_sent) / self._turns / self._learner.initial.nbytes
        return Result(float(score), traffic)

    def _make_script(self, device: int) -> Script:
        def train(weights: Weights) -> tuple[Weights, dict[str, float]]:
            self._turns += 1
            checkpoint = self.get_protocol(self.hosts[device]).run.checkpoint
            self._learner.round_number = checkpoint.progress.round + 1
            return self._learner.train(device, weights), {}

        examples = self._learner.examples[device]
        return Script(train, examples, self._plan.round_s[device], self._plan.get_start(device))

    def _draft_task(
        self,
        tensors: Sequence[SharedTensor],
        settings: Mapping[str, Any],
        fields: Mapping[str, Any],
    ) -> CustomTask:
        return super()._draft_task(self._learner.tensors, settings, fields)

    def _record_event(self, host: int, kind: str, facts: Mapping[str, Any]) -> None:
        super()._record_event(host, kind, facts)
        if kind == "run.finished":
            self._finished.add(host)

    def _is_over(self) -> bool:
        devices = range(len(self.hosts))
        return self._finished >= {each for each in devices if self._plan.is_on(each, MAX_SECONDS)}


def run_federated_averaging(learner: Learner, rounds: int) -> float:
    """Return the score of FedAvg with a server, which waits for every device in every round."""
    weights = learner.initial
    for number in range(1, rounds + 1):
        learner.round_number = number
        models = [learner.train(device, weights) for device in range(len(learner.examples))]
        weights = np.average(models, axis=0, weights=learner.examples).astype(np.float32)
    return learner.score(weights)

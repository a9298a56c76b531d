"""The clock, availability and rounds of one peer that runs the user's algorithm.

A round begins with `period_s` of computation, after which the algorithm takes its step. In a
synchronous algorithm, the peer then announces the round to the adjacent peers and waits for their
announcements or the deadline. An announcement follows the round's messages on the same link, so it
shows that they have all arrived. It belongs to the synchronous model and costs no bytes.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from random import Random

import numpy as np

from peer.learning.encoded_dataset import Rows

from ..experiments.local_training import Array, LocalTraining, train_peer
from ..settings import Algorithm
from ..sim.event_queue import EventQueue
from ..sim.trace import Trace
from ..sim.trainer import SimulatedTrainer
from .graph import CommunicationGraph
from .links import MessageLinks


@dataclass(slots=True)
class Environment:
    """The parts of a simulation that all devices share.

    `n_unfinished` counts the devices that have not yet completed their last round or diverged, and
    `n_short` those with fewer than `enough_rounds` completed rounds. `n_missed_deadlines` counts
    the times that a device gave up waiting for a neighbour.
    """

    settings: Algorithm
    seed: int
    min_rows: int
    enough_rounds: int | None
    training: LocalTraining
    graph: CommunicationGraph
    queue: EventQueue
    links: MessageLinks
    random: Random
    n_unfinished: int
    n_short: int
    n_missed_deadlines: int = 0
    trace: Trace = field(default_factory=Trace)
    devices: list[Device] = field(default_factory=list)


class Device(ABC):
    """One simulated peer. Subclasses define the algorithm.

    Attributes
    ----------
    model
        The weights that are scored, or None before the first start and after divergence.
    round
        The number of the latest step. A peer that has fallen behind skips to its neighbours' round.
    n_completed
        The number of rounds that this peer has completed itself.
    failure
        The description of the divergence that stopped this peer, if any.
    """

    is_synchronous: bool

    def __init__(
        self, number: int, environment: Environment, trainer: SimulatedTrainer, cpu: float
    ) -> None:
        self.number = number
        self.environment = environment
        self.trainer = trainer
        self.cpu = cpu
        self.clock_rate = 1.0
        self.clock_offset_s = 0.0
        self.period_s = environment.settings.train_s
        self.model: Array | None = None
        self.round = 0
        self.n_completed = 0
        self.failure: str | None = None
        self._n_absences = 1  # The peer has not joined yet.
        self._is_finished = False
        self._is_in_round = False
        self._boots = 0
        self._announced: dict[int, int] = {}
        self._awaited: set[int] | None = None
        self._stalled: dict[int, int] = {}
        """The last announced round of each neighbour that missed a deadline. It is not awaited
        again until it announces another.
        """

    @property
    def rows(self) -> Rows:
        assert self.trainer.rows is not None, "experiments have no relays"
        return self.trainer.rows

    @property
    def is_online(self) -> bool:
        return self._n_absences == 0 and self.failure is None

    @property
    def _has_enough_rows(self) -> bool:
        return len(self.rows) >= self.environment.min_rows

    @property
    def _can_train(self) -> bool:
        return self._has_enough_rows and not self._is_finished

    @property
    def _is_expected(self) -> bool:
        """True if this peer is going to announce another round."""
        return self._can_train and self.is_online

    # Availability

    def come_online(self) -> None:
        """End one cause of this peer's absence, and resume the algorithm if it was the last."""
        self._n_absences -= 1
        if not self.is_online:
            return
        self.record("host.started")
        if self.model is None:
            self.model = self.environment.training.initial.astype(np.float32)
            self._guard(self._initialize)
        if self.is_synchronous:
            for other in self._list_adjacent():
                if not self._is_cut_off(other):
                    self._announced[other.number] = other.round
        self.begin_round()

    def go_offline(self) -> None:
        """Abandon the current round. The neighbours notice, and stop waiting for this peer."""
        self._n_absences += 1
        self._interrupt()

    def can_reach(self, other: Device) -> bool:
        return other.is_online and not self._is_cut_off(other)

    def _is_cut_off(self, other: Device) -> bool:
        """Return True if a partition blocks either direction of the link to `other`."""
        links = self.environment.links
        if links.is_blocked(self.number, other.number):
            return True
        return links.is_blocked(other.number, self.number)

    def _interrupt(self) -> None:
        self._boots += 1
        self._awaited = None
        self._is_in_round = False
        self._release_neighbours()

    def _release_neighbours(self) -> None:
        if not self.is_synchronous or self._is_expected:
            return
        for other in self._list_adjacent():
            # The messages of a round that this peer has announced may still be in transit.
            if other.round > self.round:
                other.schedule(0.0, partial(other._stop_awaiting, self.number))

    # Services for the algorithm

    def schedule(self, delay_s: float, action: Callable[[], None]) -> None:
        """Run `action` after a delay, unless this peer has been offline in between."""
        self.environment.queue.after(delay_s, self._run_if_current, (self._boots, action))

    def transmit(self, target: Device, size_bytes: int, on_arrival: Callable[[], None]) -> None:
        """Send a message, which is lost if `target` is offline now or before it arrives."""
        boots = target._boots if target.is_online else -1
        deliver = partial(target._run_if_current, boots, on_arrival)
        self.environment.links.send(self.number, target.number, size_bytes, deliver)

    def train(self, weights: Array, number: int) -> Array:
        """Return `weights` after local training in the round `number`.

        They are unchanged if this peer has fewer than `min_rows` rows.
        """
        if not self._has_enough_rows:
            return weights
        training = self.environment.training
        return train_peer(training, self.trainer, self.number, weights, number)

    def record(self, kind: str, **facts: object) -> None:
        self.environment.trace.add(self.environment.queue.now, self.number, kind, facts)

    def _run_if_current(self, boots: int, action: Callable[[], None]) -> None:
        if boots == self._boots and self.is_online:
            self._guard(action)

    def _guard(self, action: Callable[[], None]) -> None:
        """Run `action`. Divergence stops only this peer, so one rate cannot end a whole sweep."""
        try:
            action()
        except FloatingPointError as error:
            self.failure = str(error)
            self.model = None
            self._finish()
            self._interrupt()

    # Rounds

    def begin_round(self) -> None:
        """Start the computation of the next round, unless one is running or none can be."""
        if self._is_in_round or not self.is_online:
            return
        if not self._can_train:
            self._release_neighbours()
            return
        self._is_in_round = True
        delay_s = self.period_s / (self.cpu * self.clock_rate)
        if not self.is_synchronous and self.round == 0:
            delay_s *= self.environment.random.random()  # Independent clocks are not in phase.
        self.schedule(delay_s, self._take_step)

    def _take_step(self) -> None:
        self.round = max([self.round + 1, *self._announced.values()])
        self._step()
        if not self.is_synchronous:
            self._conclude_round()
            return
        adjacent = self._list_adjacent()
        for other in adjacent:
            self.transmit(other, 0, partial(other._on_announcement, self.number, self.round))
        self._awaited = {other.number for other in adjacent if self._must_await(other)}
        if self._awaited or self._is_isolated():
            deadline_s = self.environment.settings.deadline_s
            self.schedule(deadline_s, partial(self._on_deadline, self.round))
        else:
            self._stop_waiting()

    def _must_await(self, other: Device) -> bool:
        announced = self._announced.get(other.number, 0)
        if announced >= self.round or self._stalled.get(other.number) == announced:
            return False
        if other.round >= self.round:
            return True
        # In the first round, a peer cannot know which of its neighbours will join.
        return other._is_expected or (self.round == 1 and other._can_train)

    def _is_isolated(self) -> bool:
        """Return True if no neighbour can be reached. The peer then waits for every deadline, so
        that it does not run ahead of the network.
        """
        adjacent = self._list_adjacent()
        return bool(adjacent) and not any(map(self.can_reach, adjacent))

    def _on_announcement(self, sender: int, number: int) -> None:
        self._announced[sender] = number
        if number >= self.round:
            self._stop_awaiting(sender)

    def _stop_awaiting(self, other: int) -> None:
        if self._awaited is None:
            return
        self._awaited.discard(other)
        if not self._awaited and not self._is_isolated():
            self._stop_waiting()

    def _on_deadline(self, number: int) -> None:
        if self._awaited is None or number != self.round:
            return
        # Without any wait, the scenario asks for asynchronous rounds.
        if self.environment.settings.deadline_s > 0:
            self.environment.n_missed_deadlines += len(self._awaited)
        for other in self._awaited:
            self._stalled[other] = self._announced.get(other, 0)
        self._stop_waiting()

    def _stop_waiting(self) -> None:
        self._awaited = None
        self._conclude_round()

    def complete_round(self, partners: Sequence[int]) -> None:
        """Record a round in which this peer heard from `partners`, and begin the next one."""
        environment = self.environment
        self._is_in_round = False
        self.n_completed += 1
        if self.n_completed == environment.enough_rounds:
            environment.n_short -= 1
        self.record("round.completed", round=self.round, partners=list(partners))
        if environment.settings.rounds is not None and self.round >= environment.settings.rounds:
            self.record("run.finished", round=self.round)
            self._finish()
        self.begin_round()

    def _finish(self) -> None:
        if not self._is_finished:
            self._is_finished = True
            self.environment.n_unfinished -= 1

    def _list_adjacent(self) -> list[Device]:
        devices = self.environment.devices
        return [devices[number] for number in self.environment.graph.list_adjacent(self.number)]

    # The algorithm

    @abstractmethod
    def _initialize(self) -> None:
        """Set up the algorithm's state, at the first start and after the task was erased."""

    @abstractmethod
    def _step(self) -> None:
        """Take the step of the current round."""

    @abstractmethod
    def _conclude_round(self) -> None:
        """Update `model` after any wait for the neighbours, and then call `complete_round`."""

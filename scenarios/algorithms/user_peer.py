"""The base class of the user's algorithms, and the device that calls its methods."""

from __future__ import annotations

import operator
from collections.abc import Iterable
from functools import cached_property, partial
from typing import ClassVar, Final

import numpy as np
from numpy.typing import ArrayLike

from ..cells import ScenarioError, derive_rng
from ..experiments.local_training import Array, reject_divergence
from ..experiments.user_code import CODE_HINT, UserFunction, preserve_global_generators
from ..sim.trainer import SimulatedTrainer
from .device import Device, Environment
from .messages import Message, compute_size_bytes, freeze_arrays

MIN_PERIOD_S: Final = 0.001
"""The shortest round. Without a minimum, virtual time could stand still."""


class Peer:
    """One peer of a decentralized algorithm in a scenario.

    Subclass it, override some of `start`, `step`, `receive` and `merge`, and name the class in
    `[algorithm] peer`. Each peer has its own instance, whose attributes survive simulated crashes.
    An algorithm that overrides `merge` runs in synchronous rounds. Otherwise each peer follows its
    own clock.

    Attributes
    ----------
    number : int
        The index of this peer, from 0.
    n_peers : int
        The number of peers in the scenario.
    shapes : dict
        The shape of each of the model's tensors by its name, in their order within `weights`.
    """

    is_averaging: ClassVar[bool] = False
    """Set this to True if the algorithm only averages the results of `train`, and has no optimizer
    of its own. FedAvg with the same `train` is then a fair baseline, and is reported.
    """

    def __init__(self, device: Device) -> None:
        self.__device = device
        self.__n_trainings = 0
        self.__weights = device.environment.training.initial.astype(np.float32)
        self.number = device.number
        self.n_peers = device.environment.graph.n_peers
        tensors = device.environment.training.layout.tensors
        self.shapes = {tensor.name: tensor.shape for tensor in tensors}

    def start(self) -> None:
        """Set up this peer's state. An override receives the `[parameters]` that it names."""

    def step(self) -> None:
        """Act once per round, usually by calling `train` and `send`."""

    def receive(self, message: Message) -> None:
        """React to a message as soon as it arrives."""

    def merge(self, messages: list[Message]) -> None:
        """End a synchronous round, given its messages and any that missed an earlier deadline."""

    @property
    def weights(self) -> Array:
        """The model that is scored, of shape (n_weights,) and in single precision."""
        return self.__weights

    @weights.setter
    def weights(self, value: ArrayLike) -> None:
        self.__weights = self.__convert(value)

    @property
    def period_s(self) -> float:
        """The duration of a round's computation at full speed. It starts as `train_s`."""
        return self.__device.period_s

    @period_s.setter
    def period_s(self, value: float) -> None:
        if not value >= MIN_PERIOD_S:
            raise ValueError(f"period_s must be at least {MIN_PERIOD_S}, not {value}")
        self.__device.period_s = float(value)

    @property
    def round(self) -> int:
        """The number of this peer's current round, from 1. It is 0 before the first step."""
        return self.__device.round

    @property
    def time_s(self) -> float:
        """The virtual time on this peer's clock."""
        device = self.__device
        return device.environment.queue.now * device.clock_rate + device.clock_offset_s

    @property
    def examples(self) -> int:
        """The number of this peer's training rows."""
        return len(self.__device.rows)

    @cached_property
    def rng(self) -> np.random.Generator:
        """A random generator that depends only on the scenario's seed and this peer."""
        return derive_rng(self.__device.environment.seed, f"peer/{self.number}")

    @property
    def neighbours(self) -> list[int]:
        """The peers to which this one can send, whether or not they are online."""
        return self.list_neighbours(self.number)

    @property
    def in_neighbours(self) -> list[int]:
        """The peers that can send to this one. They equal `neighbours` in an undirected graph."""
        return list(self.__device.environment.graph.list_sources(self.number))

    def list_neighbours(self, peer: int) -> list[int]:
        """Return the `neighbours` of any peer, for algorithms that assume a known graph."""
        if not 0 <= peer < self.n_peers:
            raise ValueError(f"there is no peer {peer}")
        return list(self.__device.environment.graph.list_targets(peer))

    def sample_neighbours(self, count: int = 1) -> list[int]:
        """Draw up to `count` distinct online neighbours, as ideal peer sampling would."""
        environment = self.__device.environment
        graph = environment.graph
        degree = graph.count_targets(self.number)
        # Trying a few neighbours first keeps the cost independent of the size of the network.
        positions = environment.random.sample(range(degree), min(count, degree))
        chosen = [graph.get_target(self.number, position) for position in positions]
        if all(environment.devices[number].is_online for number in chosen):
            return chosen
        online = [number for number in self.neighbours if environment.devices[number].is_online]
        return environment.random.sample(online, min(count, len(online)))

    def train(self, weights: ArrayLike) -> Array:
        """Return a copy of `weights` after one round of training on this peer's rows."""
        self.__n_trainings += 1
        return self.__device.train(self.__convert(weights), self.__n_trainings)

    def score(self, weights: ArrayLike) -> float:
        """Return the score of `weights` on this peer's training rows. It takes no virtual time."""
        training = self.__device.environment.training
        # Scoring seeds the global generators, from which the algorithm may be drawing.
        with preserve_global_generators():
            return training.score(self.__convert(weights), self.__device.rows, self.number).value

    def split(self, weights: Array) -> dict[str, Array]:
        """Return the tensors of flat weights by name. They are views, so edits change `weights`."""
        if np.shape(weights) != self.__weights.shape:
            raise ValueError(
                f"weights must have shape {self.__weights.shape}, not {np.shape(weights)}"
            )
        return self.__device.environment.training.layout.split(weights)

    def send(self, to: int | Iterable[int], /, **arrays: ArrayLike) -> None:
        """Send named arrays or numbers to one neighbour, or to each of several.

        The arrays are copied, and charged at the size of their own types.

        Raises
        ------
        ValueError
            If a recipient is not a neighbour.
        TypeError
            If a value does not consist of numbers.
        """
        device = self.__device
        message = Message(self.number, self.round, freeze_arrays(arrays))
        size_bytes = compute_size_bytes(message.arrays)
        recipients = to if isinstance(to, Iterable) else [to]
        for number in map(operator.index, recipients):
            if not device.environment.graph.has_edge(self.number, number):
                raise ValueError(f"peer {self.number} has no edge to peer {number}")
            target = device.environment.devices[number]
            assert isinstance(target, PeerDevice)
            device.transmit(target, size_bytes, partial(target.deliver, message))

    def __convert(self, value: ArrayLike) -> Array:
        weights = np.array(value, np.float32)
        if weights.shape != self.__weights.shape:
            raise ValueError(f"weights must have shape {self.__weights.shape}, not {weights.shape}")
        return weights


def get_peer_class(start: UserFunction) -> type[Peer]:
    """Return the class that `[algorithm] peer` names. Raise `ScenarioError` if it cannot run."""
    kind = start.owner
    if kind is None or not issubclass(kind, Peer):
        raise ScenarioError(f"{start.label} must be a subclass of chinwag.Peer.", CODE_HINT)
    if kind.__init__ is not Peer.__init__:
        raise ScenarioError(f"{start.label} must define start instead of __init__.", CODE_HINT)
    if kind.step is Peer.step:
        raise ScenarioError(f"{start.label} must define step, or nothing happens.", CODE_HINT)
    return kind


class PeerDevice(Device):
    """A device that runs a subclass of `Peer`, whose method `start` is given."""

    def __init__(
        self,
        start: UserFunction,
        number: int,
        environment: Environment,
        trainer: SimulatedTrainer,
        cpu: float,
    ) -> None:
        super().__init__(number, environment, trainer, cpu)
        self._start = start
        self._kind = get_peer_class(start)
        self.is_synchronous = self._kind.merge is not Peer.merge
        self._peer: Peer
        self._inbox: list[Message] = []
        self._senders: set[int] = set()

    def deliver(self, message: Message) -> None:
        """Pass a message that has arrived to the algorithm."""
        self._senders.add(message.sender)
        self._call("receive", message)
        if self.is_synchronous:
            self._inbox.append(message)
        else:
            self._update_model()

    def _initialize(self) -> None:
        self._peer = self._kind(self)
        self._inbox = []
        try:
            self._start.call(self._peer, peer=self.number)
        except ScenarioError as error:
            # As in `_call`, divergence is not a mistake in the user's code.
            if isinstance(error.__cause__, FloatingPointError):
                raise error.__cause__ from None
            raise
        self._update_model()

    def _step(self) -> None:
        self._call("step")

    def _conclude_round(self) -> None:
        if self.is_synchronous:
            # A neighbour may already have sent the messages of the next round.
            due = [message for message in self._inbox if message.round <= self.round]
            self._inbox = [message for message in self._inbox if message.round > self.round]
            due.sort(key=operator.attrgetter("round", "sender"))
            self._call("merge", due)
        self._update_model()
        senders = sorted(self._senders)
        self._senders.clear()
        self.complete_round(senders)

    def _update_model(self) -> None:
        reject_divergence(self._peer.weights, self.round)
        self.model = self._peer.weights.copy()

    def _call(self, method: str, *arguments: object) -> None:
        try:
            returned = getattr(self._peer, method)(*arguments)
        except FloatingPointError, ScenarioError:
            raise
        except (Exception, SystemExit) as error:  # The user's code can raise anything.
            raise self._start.explain_failure(error, self.number, self.round) from error
        if returned is not None:
            # The function `[algorithm] merge` returns its weights, so this mistake is likely.
            message = f"{self._start.label}: {method} must return None. Assign new weights to self.weights."
            raise ScenarioError(message, CODE_HINT)

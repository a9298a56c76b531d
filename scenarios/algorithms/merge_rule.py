"""The algorithm that `[algorithm] partners` and `merge` define.

In each round, a peer trains and waits for its neighbours. It then downloads its partners' models
and merges them. Without faults, every model in a merge is from the same round, so a linear rule
equals a product with its mixing matrix.
"""

from __future__ import annotations

import operator
from collections.abc import Mapping
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

import numpy as np

from ..cells import ScenarioError
from ..experiments.local_training import Array
from ..experiments.user_code import CODE_HINT, UserFunction
from ..sim.trainer import SimulatedTrainer
from .device import Device, Environment
from .messages import HEADER_BYTES, compute_size_bytes

MIN_TRANSFER_TIMEOUT_S: Final = 10.0
"""The time that a download may stall, however short the wait for slow neighbours is."""


@dataclass(frozen=True, slots=True)
class PeerModel:
    """The model that a peer trained in a round, with its number of training rows and its degree in
    the scenario's graph.
    """

    weights: Array
    peer: int
    round: int
    examples: int
    degree: int


class MergeRuleDevice(Device):
    """A device that calls the user's functions `partners` and `merge`, or their defaults."""

    is_synchronous = True

    def __init__(
        self,
        functions: Mapping[str, UserFunction],
        number: int,
        environment: Environment,
        trainer: SimulatedTrainer,
        cpu: float,
    ) -> None:
        super().__init__(number, environment, trainer, cpu)
        self._functions = functions
        self._merged_round = 0
        self._published: PeerModel | None = None
        self._earlier: PeerModel | None = None
        """The model of the previous round, which a neighbour that is one round behind needs."""
        self._received: list[PeerModel] = []
        self._missing: set[int] = set()

    def go_offline(self) -> None:
        super().go_offline()
        self._published = None
        self._earlier = None

    def _initialize(self) -> None:
        self._merged_round = 0

    def _step(self) -> None:
        assert self.model is not None
        weights = self.train(self.model, self._merged_round + 1)
        degree = self.environment.graph.count_targets(self.number)
        self._earlier = self._published
        self._published = PeerModel(weights, self.number, self.round, len(self.rows), degree)
        self._missing = set()

    def _conclude_round(self) -> None:
        self._received = []
        partners = self._choose_partners()
        self._missing = {partner.number for partner in partners}
        for partner in partners:
            self.transmit(partner, HEADER_BYTES, partial(partner._serve, self, self.round))
        if partners:
            self._watch_downloads()
        else:
            self._merge()

    def _serve(self, requester: MergeRuleDevice, number: int) -> None:
        model = self._published
        if self._earlier is not None and self._earlier.round == number:
            model = self._earlier
        if model is not None:
            size_bytes = compute_size_bytes({"weights": model.weights})
            self.transmit(requester, size_bytes, partial(requester._on_model, model, number))

    def _on_model(self, model: PeerModel, number: int) -> None:
        if number != self.round or model.peer not in self._missing:
            return
        self._received.append(model)
        self._missing.remove(model.peer)
        if not self._missing:
            self._merge()

    def _watch_downloads(self) -> None:
        timeout_s = max(self.environment.settings.deadline_s, MIN_TRANSFER_TIMEOUT_S)
        self.schedule(timeout_s, partial(self._on_timeout, self.round))

    def _on_timeout(self, number: int) -> None:
        if number != self.round or not self._missing:
            return
        links = self.environment.links
        if any(links.is_transmitting(partner, self.number) for partner in self._missing):
            self._watch_downloads()
        else:
            self.environment.n_missed_deadlines += len(self._missing)
            self._missing = set()
            self._merge()

    def _choose_partners(self) -> list[MergeRuleDevice]:
        available = {}
        for number in self.environment.graph.list_sources(self.number):
            other = self.environment.devices[number]
            assert isinstance(other, MergeRuleDevice)
            if other._published is not None and self.can_reach(other):
                available[number] = other
        if not available or "partners" not in self._functions:
            return list(available.values())
        chosen = self._call_partners(list(available))
        return [available[number] for number in chosen if number in available]

    def _call_partners(self, neighbours: list[int]) -> list[int]:
        function = self._functions["partners"]
        graph = self.environment.graph
        returned = function.call(
            self.number,
            neighbours,
            peer=self.number,
            round=self.round,
            n_peers=graph.n_peers,
            state=self.environment.training.states[self.number],
        )
        try:
            chosen = sorted({operator.index(partner) for partner in returned})
        except TypeError:
            message = f"{function.label} must return a list of peer numbers, not {returned!r}."
            raise ScenarioError(message, CODE_HINT) from None
        sources = graph.list_sources(self.number)
        for partner in sorted(set(chosen).difference(sources)):
            message = f"{function.label} chose {partner} for peer {self.number}, whose neighbours are {sources}."
            raise ScenarioError(message, CODE_HINT)
        return chosen

    def _merge(self) -> None:
        assert self._published is not None
        # The rule gets copies, because other peers may still download the same weights.
        models = [self._published, *sorted(self._received, key=operator.attrgetter("peer"))]
        own, *received = [replace(model, weights=model.weights.copy()) for model in models]
        if received and "merge" in self._functions:
            self.model = self._call_merge(own, received)
        else:
            self.model = np.mean([model.weights for model in models], axis=0)
        self._merged_round = self.round
        self.complete_round([model.peer for model in received])

    def _call_merge(self, own: PeerModel, received: list[PeerModel]) -> Array:
        assert self.model is not None
        function = self._functions["merge"]
        returned = function.call(
            own,
            received,
            peer=self.number,
            round=self.round,
            n_peers=self.environment.graph.n_peers,
            state=self.environment.training.states[self.number],
            previous=self.model.copy(),
        )
        expected = f"{function.label} must return an array of shape {self.model.shape}"
        if not hasattr(returned, "shape"):
            raise ScenarioError(f"{expected}, not {type(returned).__name__}.", CODE_HINT)
        weights = np.asarray(returned).astype(np.float32)
        if weights.shape != self.model.shape:
            raise ScenarioError(f"{expected}, not {weights.shape}.", CODE_HINT)
        if not np.isfinite(weights).all():
            message = f"{function.label} returned NaN or infinity for peer {self.number} in round {self.round}."
            raise ScenarioError(message, CODE_HINT)
        return weights

"""Random exchange schedules for the vectorized engine, following the rules of
`peer/core/gossip/rounds/gossip.py`.

Each peer initiates one exchange per period, with 20 % jitter, choosing uniformly among the peers it
knows. A round is one period, so a peer takes part in two exchanges per round on average.

Exchanges between disjoint pairs commute. A round is therefore split into layers in which no peer
occurs twice, and applying the layers in order is bit-identical to applying the exchanges one by
one. A round of 100,000 peers has about a dozen layers.

The seed determines the schedule, and `engine.py` applies it.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Protocol

import numpy as np
from numpy.typing import NDArray

from peer.core.gossip.rounds.gossip import JITTER

Peers = NDArray[np.int64]


@dataclass(frozen=True, slots=True, eq=False)
class Layer:
    """A batch of exchanges between disjoint pairs of peers.

    The peers in `restart` first reset to their local statistics. Then `a[k]` exchanges with `b[k]`
    for every k.
    """

    restart: Peers
    a: Peers
    b: Peers


Round = tuple[Layer, ...]

NO_PEERS: Peers = np.empty(0, np.int64)


class PeerSampler(Protocol):
    """A peer sampling strategy that chooses exchange partners."""

    def draw(self, peers: Peers, random: np.random.Generator) -> Peers:
        """Draw a uniformly random known partner for each peer. A peer without neighbours is paired
        with itself.
        """


@dataclass(frozen=True, slots=True)
class FullView:
    """Peer sampling in which all `count` peers know each other, as on a LAN."""

    count: int

    def draw(self, peers: Peers, random: np.random.Generator) -> Peers:
        return _skip_self(peers, random.integers(0, max(self.count - 1, 1), len(peers)), self.count)


@dataclass(frozen=True, slots=True)
class View:
    """Peer sampling in which each of `count` peers has `size` fixed random neighbours. These are
    derived by hashing and take no memory.
    """

    count: int
    size: int
    seed: int = 0

    def draw(self, peers: Peers, random: np.random.Generator) -> Peers:
        entry = peers * self.size + random.integers(0, self.size, len(peers))
        return _skip_self(
            peers,
            (_splitmix64(entry, self.seed) % np.uint64(max(self.count - 1, 1))).astype(np.int64),
            self.count,
        )


class Graph:
    """Peer sampling along the edges of an undirected graph."""

    def __init__(self, count: int, edges: Sequence[tuple[int, int]]) -> None:
        ends = np.array(
            sorted({(a, b) for a, b in edges} | {(b, a) for a, b in edges}), np.int64
        ).reshape(-1, 2)
        self._to = ends[:, 1]
        self._start = np.searchsorted(ends[:, 0], np.arange(count + 1))

    def draw(self, peers: Peers, random: np.random.Generator) -> Peers:
        degree = self._start[peers + 1] - self._start[peers]
        if not len(self._to):
            return peers
        entry = self._start[peers] + np.minimum(
            (random.random(len(peers)) * degree).astype(np.int64), degree - 1
        )
        return np.where(degree > 0, self._to[np.maximum(entry, 0)], peers)


@dataclass(frozen=True, slots=True)
class Conditions:
    """The failure rate, churn and averaging restarts to simulate in a gossip schedule.

    `lost` is the fraction of exchanges that fail, leaving both peers unchanged. `away` is the
    fraction of peers that are offline at any time, each for `away_rounds` rounds on average;
    exchanges with them fail. `epochs` lists the rounds in which peer 0 restarts the average from
    its local statistics; the restart then spreads by gossip.
    """

    lost: float = 0.0
    away: float = 0.0
    away_rounds: float = 10.0
    epochs: tuple[int, ...] = ()


def meetings(
    count: int, partners: PeerSampler, rounds: int, seed: int, conditions: Conditions | None = None
) -> Iterator[Round]:
    """Generate a random gossip schedule, yielding each round as a sequence of batches of disjoint
    peer pairs.
    """
    failures = conditions or Conditions()
    random = np.random.Generator(np.random.PCG64(seed))
    due = JITTER * random.random(count)
    is_online = random.random(count) >= failures.away
    epoch = np.zeros(count, np.int64)
    for number in range(rounds):
        restarts: list[Layer] = []
        if number in failures.epochs:
            epoch[0] = epoch.max() + 1
            restarts.append(Layer(np.zeros(1, np.int64), NO_PEERS, NO_PEERS))
        a = _draw_initiators(due, number + 1.0, random)
        b = partners.draw(a, random)
        if failures.away:
            is_online = _step_churn(is_online, failures, random)
        is_completed = (
            (a != b) & is_online[a] & is_online[b] & (random.random(len(a)) >= failures.lost)
        )
        yield (
            *restarts,
            *(
                _propagate_epochs(layer, epoch)
                for layer in split_into_layers(a[is_completed], b[is_completed], count)
            ),
        )


def split_into_layers(a: Peers, b: Peers, count: int) -> Iterator[Layer]:
    """Split the ordered exchanges (a[k], b[k]) into layers of disjoint pairs, preserving the order
    for each peer.
    """
    first = np.empty(count, np.int64)
    while len(a):
        position = np.arange(len(a))
        first[a], first[b] = len(a), len(a)
        np.minimum.at(first, a, position)
        np.minimum.at(first, b, position)
        is_free = (first[a] == position) & (first[b] == position)
        yield Layer(NO_PEERS, a[is_free], b[is_free])
        a, b = a[~is_free], b[~is_free]


def _propagate_epochs(layer: Layer, epoch: Peers) -> Layer:
    """Propagate a restart of gossip averaging between the paired peers in `layer`, and return the
    resets and exchanges that result.

    `epoch` holds each peer's restart number and is updated in place. A responder that is behind
    restarts and then exchanges. An initiator that is behind is refused and restarts without
    exchanging.
    """
    epoch_a, epoch_b = epoch[layer.a], epoch[layer.b]
    is_refused = epoch_a < epoch_b
    late = np.concatenate([layer.a[is_refused], layer.b[epoch_b < epoch_a]])
    epoch[layer.a] = epoch[layer.b] = np.maximum(epoch_a, epoch_b)
    return Layer(late, layer.a[~is_refused], layer.b[~is_refused])


def _draw_initiators(due: NDArray[np.float64], end: float, random: np.random.Generator) -> Peers:
    """Return the peers that start a gossip exchange before the time `end`, in time order.

    `due` holds each peer's next start time, in rounds, and is advanced in place.
    """
    at, initiators = [], []
    while len(soon := np.flatnonzero(due < end)):
        at.append(due[soon])
        initiators.append(soon)
        due[soon] += 1.0 + JITTER * (2.0 * random.random(len(soon)) - 1.0)
    if initiators:
        return np.concatenate(initiators)[np.argsort(np.concatenate(at), kind="stable")]
    return NO_PEERS


def _step_churn(
    is_online: NDArray[np.bool_], failures: Conditions, random: np.random.Generator
) -> NDArray[np.bool_]:
    """Return which peers are online after one more round of random churn. On average, the fraction
    `failures.away` is offline.
    """
    returns = 1.0 / failures.away_rounds
    leaves = returns * failures.away / (1.0 - failures.away)
    drawn = random.random(len(is_online))
    return np.where(is_online, drawn >= leaves, drawn < returns)


def _skip_self(peers: Peers, drawn: Peers, count: int) -> Peers:
    """Map draws from range(count - 1) to partner indices, skipping each peer's own index."""
    return drawn + (drawn >= peers) if count > 1 else peers


def _splitmix64(numbers: Peers, seed: int) -> NDArray[np.uint64]:
    """Hash integers with the SplitMix64 finalizer, so that consecutive inputs give uncorrelated
    outputs.
    """
    z = numbers.astype(np.uint64) + np.uint64(
        (seed * 0x9E3779B97F4A7C15 + 0x9E3779B97F4A7C15) % 2**64
    )
    z = (z ^ (z >> np.uint64(30))) * np.uint64(0xBF58476D1CE4E5B9)
    z = (z ^ (z >> np.uint64(27))) * np.uint64(0x94D049BB133111EB)
    return np.asarray(z ^ (z >> np.uint64(31)))

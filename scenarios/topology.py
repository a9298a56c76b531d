"""Network topologies for scenarios: complete, ring, torus, exponential, random regular and
clustered ("cities") graphs.

A graph is a sorted tuple of edges with the smaller index first. `None` represents the complete
graph.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from typing import Final

import numpy as np

Pairs = tuple[tuple[int, int], ...]

KINDS: Final = ("full", "ring", "torus", "exponential", "regular", "cities")

MAX_TRIES: Final = 20
"""The maximum number of attempts to draw an edge-disjoint cycle. The first usually succeeds unless
the graph is nearly complete.
"""

SWAPS_PER_EDGE: Final = 10
"""The number of attempted swaps per edge that randomize a regular graph."""


class NoSuchGraph(ValueError):
    """Raised when the requested topology cannot be built for the given number of peers."""


def build_graph(
    kind: str, peers: int, *, degree: int, cities: int, rng: np.random.Generator
) -> Pairs | None:
    """Return the edges of the named topology, or None for a complete graph. Raise `NoSuchGraph` if
    it cannot be built.
    """
    match kind:
        case "full":
            return None
        case "ring":
            return _build_circulant_graph(peers, [1])
        case "torus":
            return _build_torus(peers)
        case "exponential":
            return _build_circulant_graph(
                peers, [2**power for power in range((peers - 1).bit_length())]
            )
        case "regular":
            return build_regular_graph(peers, degree, rng)
        case "cities":
            return _build_clustered_graph(peers, cities, degree, rng)
    raise ValueError(f"unknown topology {kind!r}")


def build_regular_graph(peers: int, degree: int, rng: np.random.Generator) -> Pairs | None:
    """Generate a connected random regular graph, or return None if it is complete. Raise
    `NoSuchGraph` if none exists.
    """
    if degree >= peers - 1:
        return None
    if degree < 2:
        raise NoSuchGraph(f"degree must be at least 2 to connect {peers} nodes, not {degree}")
    if degree * peers % 2:
        raise NoSuchGraph(
            f"no graph on {peers} nodes has degree {degree} everywhere; one of the two numbers must be even"
        )
    if degree % 2:
        return _draw_by_swapping(peers, degree, rng)
    edges: set[tuple[int, int]] = set()
    for _ in range(degree // 2):
        cycle = _draw_cycle(peers, edges, rng)
        if cycle is None:
            return _draw_by_swapping(peers, degree, rng)
        edges |= cycle
    return sort_edges(edges)


def is_connected(edges: Iterable[tuple[int, int]], peers: int) -> bool:
    """Return True if every peer can be reached from the first."""
    neighbours: list[set[int]] = [set() for _ in range(peers)]
    for a, b in edges:
        neighbours[a].add(b)
        neighbours[b].add(a)
    reached = {0}
    frontier = [0]
    while frontier:
        found = neighbours[frontier.pop()] - reached
        reached |= found
        frontier += found
    return len(reached) == peers


def _build_circulant_graph(peers: int, offsets: Iterable[int]) -> Pairs:
    """Link each peer to those that are one of the `offsets` away on a ring."""
    return sort_edges(
        {(k, (k + offset) % peers) for offset in offsets for k in range(peers) if offset % peers}
    )


def _build_torus(peers: int) -> Pairs:
    """Build the most nearly square grid whose rows and columns wrap around. Peers are numbered row
    by row.
    """
    height = max(divisor for divisor in range(1, math.isqrt(peers) + 1) if peers % divisor == 0)
    if height == 1:
        raise NoSuchGraph(
            f"a torus needs a count that fills a grid of at least two rows, such as 12 or 16, not {peers}"
        )
    width = peers // height
    along_rows = {(k, k - k % width + (k + 1) % width) for k in range(peers)}
    return sort_edges(along_rows.union(_build_circulant_graph(peers, [width])))


def _draw_by_swapping(peers: int, degree: int, rng: np.random.Generator) -> Pairs:
    """Randomize a circulant graph by double edge swaps, which preserve every degree, and repeat
    until it is connected.
    """
    offsets = list(range(1, degree // 2 + 1))
    if degree % 2:
        offsets.append(peers // 2)
    edges = list(_build_circulant_graph(peers, offsets))
    present = set(edges)
    while True:
        for first, second in rng.integers(
            len(edges), size=(SWAPS_PER_EDGE * len(edges), 2)
        ).tolist():
            a, b = edges[first]
            c, d = rng.permutation(edges[second]).tolist()
            swapped = (_normalize_edge(a, c), _normalize_edge(b, d))
            if len({a, b, c, d}) == 4 and present.isdisjoint(swapped):
                present -= {edges[first], edges[second]}
                present.update(swapped)
                edges[first], edges[second] = swapped
        if is_connected(edges, peers):
            return sort_edges(present)


def _draw_cycle(
    peers: int, taken: set[tuple[int, int]], rng: np.random.Generator
) -> set[tuple[int, int]] | None:
    """Draw a random Hamiltonian cycle that avoids the edges in `taken`, repairing conflicts with
    2-opt moves, or return None.
    """
    for _ in range(MAX_TRIES):
        order = rng.permutation(peers).tolist()
        for _ in range(20 * peers):
            bad = [
                k
                for k in range(peers)
                if _normalize_edge(order[k], order[(k + 1) % peers]) in taken
            ]
            if not bad:
                return {_normalize_edge(order[k], order[(k + 1) % peers]) for k in range(peers)}
            a, b = sorted((bad[0], int(rng.integers(peers))))
            order[a + 1 : b + 1] = reversed(order[a + 1 : b + 1])
    return None


def _build_clustered_graph(peers: int, cities: int, degree: int, rng: np.random.Generator) -> Pairs:
    """Build fully connected clusters, with peer k in cluster k mod `cities`. The first peer of each
    links to `degree` other clusters.
    """
    if not 2 <= cities <= peers:
        raise NoSuchGraph(f"{peers} peers cannot be divided into {cities} cities")
    within = {(a, b) for a in range(peers) for b in range(a + cities, peers, cities)}
    between: Iterable[tuple[int, int]] | None = build_regular_graph(cities, degree, rng)
    if between is None:
        between = [(a, b) for a in range(cities) for b in range(a + 1, cities)]
    return sort_edges(within | set(between))


def _normalize_edge(a: int, b: int) -> tuple[int, int]:
    return (a, b) if a < b else (b, a)


def sort_edges(pairs: set[tuple[int, int]]) -> Pairs:
    """Return the distinct undirected edges in order, each with its smaller index first."""
    return tuple(sorted({_normalize_edge(a, b) for a, b in pairs}))

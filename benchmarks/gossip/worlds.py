"""Seeded simulator worlds that vary the graph, size, label skew, availability, data changes, model
and dataset.

A world is disturbed for `DISTURBED_S` seconds. Afterwards every device is online and no row
changes.
"""

from __future__ import annotations

import math
from dataclasses import dataclass, replace
from typing import Final

import numpy as np

from peer.learning.encoded_dataset import Rows
from protocol.cards.task_drafts import replace_task
from protocol.stored_statistics import MAX_CONTRIBUTORS
from scenarios.sim.simulator import (
    Fault,
    NetworkConditions,
    PeerPlan,
    World,
    build_task,
    make_member_identity,
)
from scenarios.sources.partition import partition_rows
from scenarios.topology import Pairs, build_graph

from .tables import load_rows

DISTURBED_S: Final = 30.0
CALM_S: Final = 20.0
"""The lengths of the two phases, which are 120 and 80 rounds."""

GRAPHS: Final = ("ring", "torus", "regular", "full")
DATASETS: Final = ("digits", "spambase", "pendigits")
MODELS: Final = ("logistic", "mlp-classifier")
SIZES: Final = (*(5, 6, 8, 5, 9, 6, 7) * 3, 12, 16, 10, 25, 5, 12, 6, 100, 5)
"""The numbers of peers, which the seeds take in turn. Most are small, because the cost of a world
is proportional to its size.
"""

TEST_SHARE: Final = 0.3


@dataclass(frozen=True, slots=True)
class Conditions:
    """The settings of one world. `skew` is the Dirichlet concentration of the labels, so smaller
    values mean more skew.
    """

    dataset: str
    model: str
    graph: str
    peers: int
    skew: float
    availability: str = "always"
    changes: str = "none"
    stores_statistics: bool = False
    degree: int = 4


def draw_conditions(seed: int) -> Conditions:
    """Draw the settings of the world with the given seed."""
    rng = np.random.default_rng([seed, 0])
    peers = SIZES[seed % len(SIZES)]
    return Conditions(
        dataset=str(rng.choice(DATASETS)),
        model=MODELS[seed % len(MODELS)],
        graph=str(rng.choice(GRAPHS)),
        peers=peers,
        skew=float(rng.choice([0.1, 0.5, 100.0], p=[0.5, 0.3, 0.2])),
        availability=str(rng.choice(["always", "sleep", "churn"], p=[0.2, 0.4, 0.4])),
        changes=str(rng.choice(["none", "growth", "correction", "drift"], p=[0.1, 0.3, 0.3, 0.3])),
        stores_statistics=peers <= MAX_CONTRIBUTORS and rng.random() < 0.7,
    )


def build_world(conditions: Conditions, seed: int) -> World:
    """Build a world. Its test rows have the labels that hold at the end."""
    rng = np.random.default_rng([seed, 1])
    rows = load_rows(conditions.dataset)
    class_count = int(rows.y.max()) + 1
    order = rng.permutation(len(rows))
    test_size = round(TEST_SHARE * len(rows))
    train = rows.take(order[test_size:])
    partition = partition_rows(
        train, conditions.peers, "dirichlet", alpha=conditions.skew, shards=1, min_rows=8, rng=rng
    )

    plans = []
    faults = draw_absences(conditions, rng)
    for peer, indices in enumerate(partition):
        final = train.take(rng.permutation(indices))
        (_, initial), *later = _draw_versions(conditions.changes, final, class_count, rng)
        plans.append(PeerPlan(f"peer-{peer}", initial))
        faults += [Fault(at, "rows_change", (peer,), rows=version) for at, version in later]

    world = World(
        peers=tuple(plans),
        test=rows.take(order[:test_size]),
        model=conditions.model,
        classes=tuple(str(label) for label in range(class_count)),
        weather=NetworkConditions(topology=build_edges(conditions, rng)),
        faults=tuple(sorted(faults, key=lambda fault: fault.at)),
        seconds=DISTURBED_S + CALM_S,
    )
    if not conditions.stores_statistics:
        return world
    task = build_task(world, make_member_identity(0))
    return replace(world, card=replace_task(task, stores_statistics=True))


def list_online(world: World, now: float) -> list[int]:
    """Return the peers that are switched on and take part at a given time."""
    absent: set[int] = set()
    for fault in world.faults:
        if fault.kind in ("stop", "leave") and fault.at <= now < (fault.until or math.inf):
            absent.update(fault.peers)
    return [peer for peer in range(len(world.peers)) if peer not in absent]


def list_rows(world: World, now: float) -> list[Rows]:
    """Return each peer's rows at a given time."""
    rows = [plan.rows for plan in world.peers if plan.rows is not None]
    for fault in world.faults:
        if fault.rows is not None and fault.at <= now:
            rows[fault.peers[0]] = fault.rows
    return rows


def build_edges(conditions: Conditions, rng: np.random.Generator) -> Pairs | None:
    """Return the edges of a world's graph, or None for a complete one."""
    peers = conditions.peers
    if conditions.graph != "torus":
        return build_graph(conditions.graph, peers, degree=conditions.degree, cities=0, rng=rng)
    # Each row of the grid continues in the next one, so that this torus exists for any number of
    # peers.
    edges = set()
    for peer in range(peers):
        for step in (1, math.isqrt(peers)):
            other = (peer + step) % peers
            edges.add((min(peer, other), max(peer, other)))
    return tuple(sorted(edges))


def draw_absences(conditions: Conditions, rng: np.random.Generator) -> list[Fault]:
    """Draw one long absence of half of the peers ("sleep"), or sessions and gaps of six seconds on
    average ("churn").
    """
    faults = []
    if conditions.availability == "sleep":
        for peer in rng.permutation(conditions.peers)[: conditions.peers // 2]:
            faults.append(Fault(rng.uniform(3.0, 15.0), "stop", (int(peer),), DISTURBED_S))
    if conditions.availability == "churn":
        for peer in range(conditions.peers):
            start = rng.exponential(6.0)
            while start < DISTURBED_S:
                end = min(start + rng.exponential(6.0), DISTURBED_S)
                faults.append(Fault(start, "stop", (peer,), end))
                start = end + rng.exponential(6.0)
    return faults


def _draw_versions(
    changes: str, final: Rows, class_count: int, rng: np.random.Generator
) -> list[tuple[float, Rows]]:
    """Return the successive versions of a peer's file, each with the time at which it appears."""
    if changes == "growth":
        times = [0.0, *np.sort(rng.uniform(0.0, DISTURBED_S, 3))]
        return [
            (float(at), final.take(np.arange(len(final) * (k + 1) // 4)))
            for k, at in enumerate(times)
        ]
    if changes == "correction" and rng.random() < 0.5:
        is_wrong = rng.random(len(final)) < 0.3
        labels = np.where(is_wrong, rng.integers(class_count, size=len(final)), final.y)
        return [(0.0, replace(final, y=labels)), (rng.uniform(5.0, 20.0), final)]
    if changes == "drift":
        rotated = min(4, class_count)
        labels = np.where(final.y < rotated, (final.y + 1) % rotated, final.y)
        return [(0.0, replace(final, y=labels)), (12.0, final)]
    return [(0.0, final)]

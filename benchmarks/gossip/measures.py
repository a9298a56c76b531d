"""The experiments of the gossip benchmark. Each takes a seed and returns one row of a table, with
accuracies in percent.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from dataclasses import replace
from statistics import fmean
from typing import Any, Final
from unittest.mock import patch

import numpy as np

from peer.core.events import Send
from peer.core.gossip.rounds import USUAL_PERIOD_S
from peer.core.overlay.connection_table import Link, Links
from peer.core.overlay.partial_view import MAX_NEIGHBOURS
from peer.learning.encoded_dataset import Rows
from peer.learning.models import fit
from peer.worker.jobs import fit_local_model
from protocol.messages import Message, Records
from protocol.record_offers import RecordOffer, RecordRequest
from scenarios.datasets import concatenate_rows
from scenarios.sim.simulator import Fault, Outcome, Simulation, World
from scenarios.sim.trainer import SimulatedTrainer

from .plain import PlainGossip
from .unequal_worlds import build_unequal_world, draw_unequal_conditions
from .worlds import (
    DISTURBED_S,
    MODELS,
    Conditions,
    build_world,
    draw_conditions,
    list_online,
    list_rows,
)

HUNDRED_PEERS: Final = Conditions("spambase", "logistic", "regular", 100, skew=100.0, degree=20)
SPAMBASE_TARGET: Final = 0.91
RARE_CLASS: Final = 9


def simulate(world: World, seed: int) -> tuple[Simulation, Outcome]:
    """Run a world without the local baselines, which would take as long as the run. Raise
    AssertionError if an invariant fails.
    """
    simulation = Simulation(world, seed)
    with patch.object(SimulatedTrainer, "score_local_baseline", return_value=None):
        outcome = simulation.run()
    assert not outcome.violations, outcome.verdicts
    return simulation, outcome


def compute_curve(world: World, outcome: Outcome) -> dict[float, float]:
    """Return the mean accuracy of the online peers at each sampling time. A peer without a model
    scores 0.
    """
    scores = defaultdict(list)
    for sample in outcome.samples:
        if sample.peer in list_online(world, sample.at):
            scores[sample.at].append(sample.score or 0.0)
    return {at: fmean(values) for at, values in scores.items()}


def compare_in_world(seed: int) -> dict[str, Any]:
    """Compare with plain gossip in the second half of the disturbances and of the whole run, and
    with the pooled model at the end.
    """
    conditions = draw_conditions(seed)
    world = build_world(conditions, seed)
    simulation, outcome = simulate(world, seed)
    ours = compute_curve(world, outcome)
    plain = PlainGossip(world, seed).run()
    pooled = fit_local_model(simulation.task, concatenate_rows(list_rows(world, world.seconds)))
    return {
        "data": conditions.dataset,
        "model": conditions.model,
        "graph": f"{conditions.graph} of {conditions.peers}",
        "skew": conditions.skew,
        "availability": conditions.availability,
        "changes": conditions.changes,
        "statistics": "stored" if conditions.stores_statistics else "averaged",
        "disturbed": _average_second_half(ours, DISTURBED_S),
        "disturbed, plain": _average_second_half(plain, DISTURBED_S),
        "second half": _average_second_half(ours, world.seconds),
        "second half, plain": _average_second_half(plain, world.seconds),
        "end": _to_percent(ours[world.seconds]),
        "pooled": _to_percent(pooled.score(world.test)),
    }


def compare_in_unequal_world(seed: int) -> dict[str, Any]:
    """Compare the mean and the worst peer with the pooled model at the end. Regressions report
    100 times R².
    """
    conditions = draw_unequal_conditions(seed)
    world = build_unequal_world(conditions, seed)
    simulation, outcome = simulate(world, seed)
    scores = [peer["score"] for peer in outcome.peers]
    rows = list_rows(world, 0.0)
    pooled = fit_local_model(simulation.task, concatenate_rows(rows))
    return {
        "data": conditions.dataset,
        "model": conditions.model,
        "graph": f"{conditions.graph} of {len(rows)}",
        "rows": f"{min(map(len, rows))} to {max(map(len, rows))}",
        "skewed": "yes" if conditions.is_skewed else "no",
        "mistyped cells": conditions.mistyped_cells,
        "availability": conditions.availability,
        "end": _to_percent(fmean(scores)),
        "worst peer": _to_percent(min(scores)),
        "pooled": _to_percent(pooled.score(world.test)),
    }


def measure_start(seed: int) -> dict[str, Any]:
    """Count the exchanges per peer, of statistics and weights together, until 100 peers reach the
    target on Spambase.
    """
    world = replace(build_world(HUNDRED_PEERS, seed), seconds=5.5, sample_every_s=USUAL_PERIOD_S)
    simulation, outcome = simulate(world, seed)
    row: dict[str, Any] = {"exchanges": None, "exchanges, plain": None}
    reached_at = _find_first_time(compute_curve(world, outcome))
    if reached_at is not None:
        row["exchanges"] = round(
            fmean(sample.exchanges for sample in outcome.samples if sample.at == reached_at), 1
        )
    reached_at = _find_first_time(PlainGossip(world, seed).run())
    if reached_at is not None:
        row["exchanges, plain"] = round(2 * reached_at / USUAL_PERIOD_S)
    pooled = fit_local_model(simulation.task, concatenate_rows(list_rows(world, 0.0)))
    return row | {"pooled": _to_percent(pooled.score(world.test))}


def measure_peer_records(seed: int) -> dict[str, Any]:
    """Count the kilobytes per peer with which 100 peers that start together learn of each other.

    They have the daemon's view. Odd seeds use a complete graph instead of 20 neighbours each.
    """
    graph = ("regular", "full")[seed % 2]
    world = build_world(replace(HUNDRED_PEERS, graph=graph), seed)
    world = replace(world, seconds=3.0, sample_every_s=0.0, view=MAX_NEIGHBOURS, period_s=10.0)
    sent: Counter[type[Message]] = Counter()
    send_message = Links.send_message

    def send_and_count(links: Links, link: Link, message: Message) -> Send:
        action = send_message(links, link, message)
        sent[type(message)] += len(action.data)
        return action

    with patch.object(Links, "send_message", send_and_count):
        simulation, _ = simulate(world, seed)
    kilobytes = {kind: size / len(world.peers) / 1000 for kind, size in sent.items()}
    nodes = [host.node for host in simulation.hosts if host.node is not None]
    return {
        "graph": graph,
        "records, kB": round(kilobytes[Records], 1),
        "offers and requests, kB": round(kilobytes[RecordOffer] + kilobytes[RecordRequest], 1),
        "fewest peers known": min(len(node._view.neighbours) for node in nodes),
    }


def measure_departure(seed: int) -> dict[str, Any]:
    """Compare a network that the only holder of one digit has left with a network that never had
    that device.
    """
    conditions = Conditions(
        "digits", MODELS[seed % 2], "full", 6, skew=0.5, stores_statistics=seed % 4 < 2
    )
    world, rare_rows = _withhold_rare_class(build_world(conditions, seed))
    *others, last = world.peers
    leaver = replace(last, rows=concatenate_rows([list_rows(world, 0.0)[-1], rare_rows]))
    variants = {
        "before": replace(world, peers=(*others, leaver), seconds=15.0),
        "after": replace(
            world,
            peers=(*others, leaver),
            seconds=45.0,
            faults=(Fault(15.0, "leave", (len(others),)),),
        ),
        "never had it": replace(world, peers=tuple(others), seconds=45.0),
    }
    row: dict[str, Any] = {
        "model": conditions.model,
        "statistics": "stored" if conditions.stores_statistics else "averaged",
    }
    for name, variant in variants.items():
        simulation, _ = simulate(variant, seed)
        row[name] = _score_final_models(simulation, world.test)
        row[f"{name}, its class"] = _score_final_models(simulation, _select_rare_class(world.test))
    return row


def measure_long_absence(seed: int) -> dict[str, Any]:
    """Switch off the only one of three peers that has spam, after a network has been trained, and
    score the others for eight hours.
    """
    conditions = Conditions(
        "spambase", "mlp-classifier", "full", 3, skew=100.0, stores_statistics=seed % 2 == 0
    )
    world = build_world(conditions, seed)
    rows = concatenate_rows(list_rows(world, 0.0))
    shares = [np.flatnonzero(rows.y == 1), *np.array_split(np.flatnonzero(rows.y == 0), 2)]
    plans = tuple(
        replace(plan, rows=rows.take(share))
        for plan, share in zip(world.peers, shares, strict=True)
    )
    world = replace(
        world,
        peers=plans,
        seconds=8 * 3600.0,
        sample_every_s=300.0,
        faults=(Fault(300.0, "stop", (0,)),),
    )
    _, outcome = simulate(world, seed)
    curve = compute_curve(world, outcome)
    row = {"before": _to_percent(curve[300.0])}
    for hours in (1, 2, 4, 8):
        row[f"{hours} h"] = _to_percent(curve[hours * 3600.0])
    return row


def _withhold_rare_class(world: World) -> tuple[World, Rows]:
    """Remove one class from all peers, and return the new world and the removed rows."""
    shares = list_rows(world, 0.0)
    plans = []
    for plan, rows in zip(world.peers, shares, strict=True):
        plans.append(replace(plan, rows=rows.take(np.flatnonzero(rows.y != RARE_CLASS))))
    return replace(world, peers=tuple(plans)), _select_rare_class(concatenate_rows(shares))


def _select_rare_class(rows: Rows) -> Rows:
    return rows.take(np.flatnonzero(rows.y == RARE_CLASS))


def _score_final_models(simulation: Simulation, rows: Rows) -> float:
    scores = []
    for peer in list_online(simulation.world, simulation.world.seconds):
        model = simulation.get_published_model(simulation.hosts[peer])
        assert model is not None
        statistics, weights = model
        scores.append(fit(simulation.task, statistics, weights or None).score(rows))
    return _to_percent(fmean(scores))


def _find_first_time(curve: dict[float, float]) -> float | None:
    return next((at for at, score in curve.items() if score >= SPAMBASE_TARGET), None)


def _average_second_half(curve: dict[float, float], end_s: float) -> float:
    return _to_percent(fmean(score for at, score in curve.items() if end_s / 2 <= at < end_s))


def _to_percent(share: float) -> float:
    return round(100.0 * share, 1)

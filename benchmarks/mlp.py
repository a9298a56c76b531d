"""Benchmark of the accuracy, traffic and training time of a small MLP on digits, using real
daemons.

Eight daemons run on a virtual LAN with TLS and durable writes. The data is partitioned with
Dirichlet(0.1) label skew, and all peers are scored on the same held-out quarter. The baselines are
local training and pooled training for as many local updates as a peer runs before it slows down.

A checkpoint is reached when the slowest peer has made that many weight exchanges. Traffic is
everything that a host's interface has sent since its daemon started. Timing starts when all peers
have accepted the task, so it includes loading the data and training the local baseline.
"""

from __future__ import annotations

from statistics import fmean

import numpy as np

from peer.learning.local_statistics import compute_statistics
from peer.learning.models import fit
from peer.learning.training.local_baseline import fit_local_baseline
from scenarios.datasets import Dataset, load_dataset
from scenarios.scenario import derive_rng
from scenarios.sim.inputs_and_results import Outcome, PeerPlan, World
from scenarios.sources.partition import partition_rows
from scenarios.testbed.runner import run_live

from .table import Row

PEERS = 8
SEEDS = (1001, 1002, 1003)
CHECKPOINTS = (20, 40, 80, 160)
"""The numbers of weight exchanges at which results are reported."""

EXTRA_EXCHANGES = 200
"""An upper bound on the number of exchanges spent on parts other than the weights."""

TIMEOUT_S = 75.0


def measure() -> list[Row]:
    """Run each split once and report the mean and worst score, traffic per peer and elapsed time at
    each checkpoint.
    """
    peer_times: dict[int, list[tuple[float, float, float, float]]] = {
        checkpoint: [] for checkpoint in CHECKPOINTS
    }
    pooled, alone = [], []
    for seed in SEEDS:
        data = load_dataset("digits", None, "mlp-classifier", None, 0.25, None, seed, ".")
        world = _build_world(data, seed)
        pooled.append(_score_pooled(data))
        outcome = run_live(world, seed, "lan")
        alone.append(fmean(peer["alone"] for peer in outcome.peers))
        for checkpoint in CHECKPOINTS:
            peer_times[checkpoint].append(_read_checkpoint(outcome, checkpoint))
    rows = [
        Row(
            f"an MLP (64 units) on digits, Dirichlet 0.1: local and pooled baselines, {len(SEEDS)} splits",
            f"{fmean(alone):.3f}, {fmean(pooled):.3f}",
        )
    ]
    for checkpoint, per_seed in peer_times.items():
        mean, worst, sent, seconds = (fmean(values) for values in zip(*per_seed, strict=True))
        summary = f"mean {mean:.3f}, worst peer {worst:.3f}; {sent / 1e3:,.0f} KB sent per peer, {seconds:.0f} s"
        rows.append(
            Row(
                f"MLP, {PEERS} daemons, {checkpoint} weight exchanges",
                summary,
                "pooled − 0.010" if checkpoint == CHECKPOINTS[-1] else "",
            )
        )
    return rows


def _build_world(data: Dataset, seed: int) -> World:
    shares = partition_rows(
        data.train,
        PEERS,
        "dirichlet",
        alpha=0.1,
        shards=1,
        min_rows=2,
        rng=derive_rng(seed, "deal"),
    )
    plans = tuple(PeerPlan(f"peer-{k}", data.train.take(share)) for k, share in enumerate(shares))
    task = data.task
    return World(
        peers=plans,
        test=data.test,
        model=task.model,
        classes=task.target.classes,
        alpha=task.alpha,
        seconds=TIMEOUT_S,
        sample_every_s=0.5,
        exchanges=max(CHECKPOINTS) + EXTRA_EXCHANGES,
    )


def _score_pooled(data: Dataset) -> float:
    """Return the test score of the same MLP trained on the pooled data."""
    statistics = {**compute_statistics(data.task, data.train), "starter": np.array(1.0)}
    return fit(data.task, statistics, fit_local_baseline(data.task, data.train, statistics)).score(
        data.test
    )


def _read_checkpoint(outcome: Outcome, checkpoint: int) -> tuple[float, float, float, float]:
    """Return (mean score, worst score, mean bytes sent, seconds) at the time when every peer has
    made `checkpoint` weight exchanges.
    """
    times: list[list[float]] = [[] for _ in range(PEERS)]
    for event in outcome.trace:
        if event["kind"] == "exchange.committed" and event["facts"]["part"] == "weights":
            times[event["peer"]].append(event["at"])
    if min(map(len, times)) < checkpoint:
        raise SystemExit(
            f"{min(map(len, times))} exchanges of weights of every peer within {TIMEOUT_S:.0f} s, not {checkpoint}"
        )
    reached_at = max(peer_times[checkpoint - 1] for peer_times in times)
    samples = outcome.samples
    for start in range(0, len(samples), PEERS):
        now = samples[start : start + PEERS]
        scores = [s.score for s in now if s.score is not None]
        if now[0].at >= reached_at and len(scores) == PEERS:
            return fmean(scores), min(scores), fmean(s.bytes_sent for s in now), now[0].at
    raise SystemExit("the run ended before the checkpoint was sampled")

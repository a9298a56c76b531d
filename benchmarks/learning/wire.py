"""Benchmark of the traffic of real daemons, counted at their network interfaces on a virtual LAN.

The counts include TLS, TCP with acknowledgements, IP, Ethernet, mDNS, rejected proposals and the small parts that accompany weights.
Setup traffic (connecting and agreeing on feature scaling before the first weight exchange) is reported separately.
"""

from __future__ import annotations

from collections import Counter
from statistics import fmean
from typing import Any, Final

from scenarios.sim.inputs_and_results import PeerPlan, World
from scenarios.testbed.runner import run_live

from .problems import make_problem

EXCHANGES: Final = {"weights": 180, "statistics": 60}
"""The total number of exchanges per run, keyed by the measured part. With weights, about 10 are spent on feature scaling."""

TIMEOUT_S: Final = 240.0


def measure(data: str, model: str, peers: int, seed: int) -> dict[str, Any]:
    """Run real daemons and return their mean traffic per peer.

    In the result, `bytes` is the traffic per exchange of the part used for prediction. `before` is the traffic until every peer has made
    one such exchange, and `others` the number of other exchanges until then.
    """
    instance = make_problem(data, "ridge" if model == "line" else model, peers, seed)
    part = "weights" if model == "line" or "weights" in instance.task.parts else "statistics"
    world = World(
        peers=tuple(PeerPlan(f"peer-{k}", rows) for k, rows in enumerate(instance.shares)),
        test=instance.test, model="linear-sgd" if model == "line" else model, classes=instance.task.target.classes,
        alpha=instance.task.alpha, seconds=TIMEOUT_S, sample_every_s=0.5, exchanges=EXCHANGES[part],
    )  # fmt: skip
    outcome = run_live(world, seed, "lan")
    committed = [(e["at"], e["peer"], e["facts"]["part"]) for e in outcome.trace if e["kind"] == "exchange.committed"]
    samples = []
    for at in sorted({sample.at for sample in outcome.samples}):
        counts = Counter(peer for when, peer, exchanged in committed if exchanged == part and when <= at)
        if len(counts) == peers:
            samples.append((counts.total() / peers, fmean(s.bytes_sent for s in outcome.samples if s.at == at), at))
    if not samples or samples[-1][0] < samples[0][0] + EXCHANGES[part] / 4:
        raise SystemExit(f"{data}, {model}: too few exchanges of {part} within {TIMEOUT_S:.0f} s")
    (first, before, since), (last, sent, _) = samples[0], samples[-1]
    others = sum(exchanged != part and when <= since for when, _, exchanged in committed) / peers
    return {"exchanges": last - first, "bytes": round((sent - before) / (last - first), 1), "before": round(before), "others": others}

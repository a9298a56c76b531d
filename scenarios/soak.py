"""Randomized fault-injection soak tests in the simulator.

Each seed generates a small network with random link conditions, Byzantine peers and faults,
followed by a fault-free period.

    python -m scenarios.soak 17       Run one seed and report invariant violations.
    python -m scenarios.soak 0-199    Run a range of seeds on all cores.

The seed also selects the feature under test:

    from 0      Gossip averaging.
    from 1000   Histograms and merge rules other than the mean.
    from 2000   k-means, in which every iteration is an epoch.
    from 3000   Two networks connected only by a relay broker.
    from 4000   Secure aggregation.
    from 5000   Secure aggregation in groups, with more peers than fit in one cohort.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Iterable
from concurrent.futures import ProcessPoolExecutor
from random import Random
from typing import Final

import numpy as np

from peer.learning.encoded_dataset import Rows
from protocol.cards.task_drafts import NO_TARGET, draft_task
from protocol.cards.tasks import Column, Settings, Target, Task, Thresholds
from protocol.model_registry import KINDS
from protocol.secagg.attendance import DEFAULT_WAIT_FOR_ABSENT_S
from protocol.secagg.cohort import MAX_COHORT_SIZE

from .sim.inputs_and_results import (
    ATTACK_KINDS,
    FAULTS,
    RELAY_FAULTS,
    Fault,
    Latency,
    NetworkConditions,
    Outcome,
    PeerPlan,
    Violation,
    World,
)
from .sim.invariants import RECOVERY_TIME_S
from .sim.simulator import Simulation

FAULT_WINDOW_S: Final = 60.0
"""The period in which faults may start, in seconds. Temporary faults end at most 20 s later."""

LOST_AFTER_S: Final = 15.0

MODELS: Final = ("lda", "lda", "gaussian-nb", "ridge", "logistic")
"""The models for gossip seeds. Most use only sufficient statistics, because training weights takes
ten times as long.
"""

FIRST_MERGE_RULE_SEED: Final = 1000
MERGE_RULE_MODELS: Final = (
    "min-max-scaling",
    "min-max-scaling",
    "categories",
    "categories",
    "imputation",
)
"""The first seed and the models for runs that merge minima, maxima, sets and histograms."""

FIRST_KMEANS_SEED: Final = 2000
KMEANS_RECOVERY_S: Final = 600.0
"""The first k-means seed, and the extra time needed to repeat the iterations after the last fault
(30 iterations of 20 s).
"""

FIRST_RELAY_SEED: Final = 3000
"""The first seed that places some peers on a second network behind a relay broker."""

FIRST_SECAGG_SEED: Final = 4000
SECAGG_MODELS: Final = ("lda", "lda", "gaussian-nb", "ridge", "k-means", "logistic")
"""The first seed and the models for runs with secure aggregation."""

FIRST_GROUPED_SEED: Final = 5000
GROUPED_COHORT_SIZE: Final = 5
GROUPED_MODELS: Final = tuple(model for model in SECAGG_MODELS if KINDS[model].is_one_sum)
"""The first seed, the maximum cohort size and the models for runs with grouped secure
aggregation.
"""

REPLAY: Final = "python -m scenarios.soak"


def generate_world(seed: int) -> World:
    """Generate a random network of 3 to 8 peers (8 to 14 for grouped aggregation) with up to a
    dozen peer faults.
    """
    rng = Random(f"fault-everything/{seed}")
    is_plain = seed < FIRST_MERGE_RULE_SEED or FIRST_RELAY_SEED <= seed < FIRST_SECAGG_SEED
    is_secagg = seed >= FIRST_SECAGG_SEED
    is_grouped = seed >= FIRST_GROUPED_SEED
    models: tuple[str, ...]
    if is_plain:
        models = MODELS
    elif is_grouped:
        models = GROUPED_MODELS
    elif is_secagg:
        models = SECAGG_MODELS
    elif seed < FIRST_KMEANS_SEED:
        models = MERGE_RULE_MODELS
    else:
        models = ("k-means",)
    model = rng.choice(models)
    count = rng.randint(8, 14) if is_grouped else rng.randint(3, 8)
    attacks: tuple[str, ...] = (
        (*ATTACK_KINDS, *ATTACK_KINDS[-1:] * 3) if is_secagg else ATTACK_KINDS[:-1]
    )
    if model == "k-means":
        attacks = tuple(
            attack for attack in attacks if attack not in ("sign_flip", "noise")
        )  # These attacks prevent k-means from converging.
    peer_attacks = [rng.choice(attacks) if rng.random() < 0.1 and k else None for k in range(count)]
    peers = tuple(
        PeerPlan(
            f"peer-{k}",
            generate_rows(seed * 100 + k, rng.randint(20, 60), model),
            joins_at=rng.choice((0.0, 0.0, 20.0 * rng.random())),
            cpu=rng.choice((1.0, 1.0, 0.2)),
            liar=peer_attacks[k],
        )
        for k in range(count)
    )
    conditions = NetworkConditions(
        Latency(
            rng.choice((0.5, 5.0, 60.0)),
            spread=rng.choice((0.0, 0.7)),
            across=rng.choice((0.0, 0.5)),
        ),
        bytes_per_s=rng.choice((None, None, 20_000.0)),
        loss=rng.choice((0.0, 0.02, 0.2)),
    )
    faults = [draw_fault(rng, count) for _ in range(rng.randint(3, 12))]
    sync_ms = rng.choice((0.0, 2.0, 30.0))
    elsewhere: tuple[int, ...] = ()
    if FIRST_RELAY_SEED <= seed < FIRST_SECAGG_SEED:
        elsewhere = tuple(sorted(rng.sample(range(count), rng.randint(1, count - 1))))
        times = [5.0 + (FAULT_WINDOW_S - 5.0) * rng.random() for _ in range(3)]
        faults += [
            Fault(at, rng.choice(RELAY_FAULTS), (), at + 20.0 * rng.random()) for at in times
        ]
    if is_plain:
        card = None
    elif is_secagg:
        card = make_secagg_card(model)
    else:
        card = make_unsupervised_card(model)
    return World(
        peers=peers,
        test=generate_rows(seed * 100 + 99, 60, model),
        model=model,
        classes=("a", "b", "c") if KINDS[model].does == "classifies" else (),
        card=card,
        weather=conditions,
        faults=tuple(sorted(faults, key=lambda f: f.at)),
        period_s=0.5,
        lost_after_s=LOST_AFTER_S,
        seconds=FAULT_WINDOW_S
        + 25.0
        + RECOVERY_TIME_S
        + 2 * LOST_AFTER_S
        + (KMEANS_RECOVERY_S if model == "k-means" else 0.0),
        sample_every_s=5.0,
        sync_ms=sync_ms,
        introductions=0,
        elsewhere=elsewhere,
        most_together=GROUPED_COHORT_SIZE if is_grouped else MAX_COHORT_SIZE,
    )


def generate_rows(seed: int, count: int, model: str) -> Rows:
    """Generate `count` synthetic rows with four features that suit `model`.

    Numeric features form three Gaussian clusters, with a linear target for ridge. Categorical
    features mix shared categories with two that are unique to the seed.
    """
    rng = np.random.Generator(np.random.PCG64(seed))
    kind = rng.integers(0, 3, count)
    x = rng.normal(size=(count, 4)) + 2.0 * np.eye(3, 4)[kind]
    if model == "categories":
        categories = (*(f"word {k}" for k in range(8)), f"of {seed}", f"also of {seed}")
        return Rows(
            rng.integers(0, len(categories), (count, 4)).astype(np.float64),
            np.zeros(count, dtype=np.int64),
            texts=(categories,) * 4,
        )
    return Rows(x, x.sum(axis=1) + 0.1 * rng.normal(size=count) if model == "ridge" else kind)


def make_unsupervised_card(model: str) -> Task:
    """Create a task definition for soak-testing a preprocessing or k-means model.

    The category limit is low enough to exercise truncation, and the numeric ranges are wide enough
    to avoid clipping.
    """
    is_text = model == "categories"
    low, high = (None, None) if is_text else (-10.0, 10.0)
    columns = tuple(Column(f"c{k}", False, None, low, high, is_text or None) for k in range(4))
    settings = {
        "categories": Settings(size=12),
        "imputation": Settings(strategy="median", size=64),
        "k-means": Settings(size=3),
    }
    return draft_task(columns, NO_TARGET, model, name="scenario", settings=settings.get(model))


def make_secagg_card(model: str) -> Task:
    """Create a secure aggregation task with four numeric features for randomized fault simulations.

    The minimum row count is 1, so that even small data changes can be aggregated.
    """
    columns = tuple(Column(f"c{k}", False, None, -10.0, 10.0) for k in range(4))
    target = {"ridge": Target("target", (), -50.0, 50.0), "k-means": NO_TARGET}.get(
        model, Target("target", ("a", "b", "c"))
    )
    settings = Settings(size=3) if model == "k-means" else None
    return draft_task(
        columns,
        target,
        model,
        name="scenario",
        privacy="sums",
        updates="batched",
        wait_for_absent=DEFAULT_WAIT_FOR_ABSENT_S,
        thresholds=Thresholds(1, 3),
        settings=settings,
    )


def draw_fault(rng: Random, count: int) -> Fault:
    """Draw a random fault that affects at most half of the peers and, unless it is permanent, lasts
    up to 20 s.
    """
    at = 5.0 + (FAULT_WINDOW_S - 5.0) * rng.random()
    until = at + 20.0 * rng.random()
    peers = tuple(sorted(rng.sample(range(count), rng.randint(1, max(count // 2, 1)))))
    kind = rng.choice(FAULTS)
    value: float | None = None
    match kind:
        case "crash":
            value = float(rng.random() < 0.7)
            return Fault(at, kind, peers, until if rng.random() < 0.9 else None, value)
        case "clock_jump":
            value = rng.choice((-30.0, -1.0, 1.0, 30.0))
        case "clock_drift":
            value = rng.uniform(-0.02, 0.02)
        case "slow_cpu":
            value = rng.uniform(0.02, 0.5)
        case "leave":
            value = float(rng.random() < 0.5)
            return Fault(at, kind, peers, until if rng.random() < 0.6 else None, value)
        case "rows_change":
            value = rng.uniform(0.5, 0.9)
        case "cut":
            value = rng.uniform(0.2, 1.0)
    return Fault(at, kind, peers, until, value)


def run(seed: int) -> Outcome:
    return Simulation(generate_world(seed), seed).run()


def format_violation(violation: Violation) -> str:
    """Format an invariant violation with the command that reproduces it and the events that
    preceded it.
    """
    lines = [
        f"{violation.name} does not hold at {violation.at} s: {violation.says}",
        f"replay: {REPLAY} {violation.seed}",
    ]
    for event in violation.events:
        facts = " ".join(f"{k}={_truncate(v)}" for k, v in event["facts"].items())
        lines.append(f"  {event['at']:>12.6f}  {event['peer']:>3}  {event['kind']}  {facts}")
    return "\n".join(lines)


def _truncate(value: object) -> str:
    return text if len(text := str(value)) <= 16 else text[:15] + "…"


def _check_seed(seed: int) -> tuple[int, list[str]]:
    return seed, [format_violation(v) for v in run(seed).violations]


def soak(seeds: Iterable[int], report: Callable[[str], None]) -> list[int]:
    """Run one random fault simulation per seed in parallel, pass invariant violations to `report`,
    and return the seeds that failed.
    """
    failed = []
    with ProcessPoolExecutor(os.cpu_count()) as pool:
        for seed, messages in pool.map(_check_seed, seeds, chunksize=4):
            for text in messages:
                report(f"seed {seed}: {text}\n")
            if messages:
                failed.append(seed)
    return failed


def parse_seeds(args: Iterable[str]) -> list[int]:
    """Expand arguments such as "17" and "0-199" into a list of seeds."""
    pairs = [word.partition("-") for word in args]
    return [seed for first, _, last in pairs for seed in range(int(first), int(last or first) + 1)]


def main(args: list[str]) -> int:
    seeds = parse_seeds(args)
    failed = soak(seeds, print)
    print(
        f"{len(seeds)} seeds, {len(failed)} failed"
        + (": " + " ".join(map(str, failed)) if failed else "")
    )
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))

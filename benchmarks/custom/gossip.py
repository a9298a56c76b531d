"""The accuracy and traffic of gossip with control variates, in simulated worlds.

`SEEDS` lists the seeds, and `WORLDS` selects worlds by their position.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from functools import partial
from statistics import fmean

from ..table import Row
from .gossip_learners import Perceptron, create_cnn_learner, create_text_learner
from .gossip_worlds import WORLDS, Learner, Result, World, WorldSimulation, run_plain_gossip

SEEDS = [int(seed) for seed in os.environ.get("SEEDS", "6").split(",")]

OWN_CLASSES = WORLDS["equal, own classes"]


def measure_worlds() -> list[Row]:
    names = list(WORLDS)
    if "WORLDS" in os.environ:
        names = [names[int(position)] for position in os.environ["WORLDS"].split(",")]
    rows = []
    for name in names:
        world = WORLDS[name]
        create = partial(Perceptron, len(world.epoch_s), world.skew)
        results = simulate(world, create, rounds=60)
        earlier = simulate(world, create, n_samples=0, rounds=60, control_variates=False)
        plain = []
        for seed, result in zip(SEEDS, results, strict=True):
            plain.append(run_plain_gossip(world, create(seed), result.seconds, seed))
        traffic = fmean(result.traffic for result in results)
        measured = (
            f"{format_scores(results)}; uncorrected {fmean(result.end for result in earlier):.1f}; "
            f"plain {fmean(plain):.1f}; {traffic:.3f} models per epoch"
        )
        rows.append(Row(name, measured, "≥ 86 (within 3), above both less 1; ≤ 0.55"))
    return rows


def measure_masked_rounds() -> list[Row]:
    rows = []
    for name in ("equal, own classes", "sleeps to the end, own classes"):
        create = partial(Perceptron, 5, None)
        settings = {"protocol": "synchronous", "optimizer": "damped-momentum", "rounds": 60}
        results = simulate(WORLDS[name], create, n_samples=0, bits=8, **settings)
        earlier = simulate(WORLDS[name], create, n_samples=0, control_variates=False, **settings)
        end = fmean(result.end for result in results)
        measured = f"{end:.1f}; uncorrected {fmean(result.end for result in earlier):.1f}"
        rows.append(Row(f"masked 8-bit rounds: {name}", measured, "a sleeper costs ≤ 4"))
    return rows


def measure_cnns() -> list[Row]:
    rows = []
    for has_batch_norm in (False, True):
        for optimizer in ("SGD", "momentum", "Adam"):
            create = partial(create_cnn_learner, optimizer, has_batch_norm)
            label = f"CNN with {optimizer}" + (" and BatchNorm" if has_batch_norm else "")
            rows.append(compare_with_earlier(label, OWN_CLASSES, create, rounds=30))
    return rows


def measure_fine_tuning() -> list[Row]:
    worlds = {"equal": World((1.0, 1.0, 1.0)), "one slow": World((1.0, 1.0, 3.0))}
    return [
        compare_with_earlier(f"MiniLM, Adam at 1e-5, {name}", world, create_text_learner, 30)
        for name, world in worlds.items()
    ]


def compare_with_earlier(
    label: str, world: World, create: Callable[[int], Learner], rounds: int
) -> Row:
    results = simulate(world, create, n_samples=0, rounds=rounds)
    earlier = simulate(world, create, n_samples=0, rounds=rounds, control_variates=False)
    end = fmean(result.end for result in results)
    earlier_end = fmean(result.end for result in earlier)
    traffic = fmean(result.traffic for result in results)
    measured = f"{end:.1f}; uncorrected {earlier_end:.1f}; {traffic:.3f} models per epoch"
    return Row(label, measured, "above uncorrected less 1")


def simulate(
    world: World, create: Callable[[int], Learner], n_samples: int = 6, **settings: object
) -> list[Result]:
    """Run a world with each seed. `create` makes the learner of a seed."""
    settings = {"protocol": "gossip", **settings}
    return [
        WorldSimulation(world, create(seed), settings, seed).measure(n_samples) for seed in SEEDS
    ]


def format_scores(results: list[Result]) -> str:
    end = fmean(result.end for result in results)
    return f"{end:.1f} ({fmean(result.during for result in results):.1f})"

"""The accuracy and traffic of the guide's loop in simulated worlds, beside federated averaging.

`SEEDS` lists the seeds, and `WORLDS` and `TRIALS` select worlds and trials by their position.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable
from functools import partial
from statistics import fmean

from ..table import Row
from .gossip_learners import Perceptron, create_cnn_learner, create_text_learner
from .gossip_trials import TRIALS, TrialLearner
from .gossip_worlds import WORLDS, Learner, World, WorldSimulation, run_federated_averaging

SEEDS = [int(seed) for seed in os.environ.get("SEEDS", "901,902,903").split(",")]


def measure_worlds() -> list[Row]:
    rows = []
    for name in select_names(WORLDS, "WORLDS"):
        world = WORLDS[name]
        rows.append(compare(name, world, partial(Perceptron, len(world.round_s), world.skew), 60))
    return rows


def measure_trials() -> list[Row]:
    rows = []
    for name in select_names(TRIALS, "TRIALS"):
        trial = TRIALS[name]
        rows.append(compare(name, trial.world, partial(TrialLearner, trial), trial.rounds))
    return rows


def select_names(names: Iterable[str], variable: str) -> list[str]:
    """Return the names at the positions that an environment variable lists, or all of them."""
    listed = list(names)
    if variable not in os.environ:
        return listed
    return [listed[int(position)] for position in os.environ[variable].split(",")]


def measure_masked_rounds() -> list[Row]:
    settings = {"protocol": "synchronous", "optimizer": "damped-momentum", "bits": 8}
    create = partial(Perceptron, 5, None)
    return [
        compare(f"masked 8-bit rounds: {name}", WORLDS[name], create, 60, **settings)
        for name in ("equal, own classes", "sleeps to the end, own classes")
    ]


def measure_cnns() -> list[Row]:
    rows = []
    for has_batch_norm in (False, True):
        for optimizer in ("SGD", "momentum", "Adam"):
            create = partial(create_cnn_learner, optimizer, has_batch_norm)
            label = f"CNN with {optimizer}" + (" and BatchNorm" if has_batch_norm else "")
            rows.append(compare(label, WORLDS["equal, own classes"], create, 30))
    return rows


def measure_fine_tuning() -> list[Row]:
    worlds = {"equal": World((1.0, 1.0, 1.0)), "one slow": World((1.0, 1.0, 3.0))}
    return [
        compare(f"MiniLM, Adam at 1e-5, {name}", world, create_text_learner, 30)
        for name, world in worlds.items()
    ]


def compare(
    label: str, world: World, create: Callable[[int], Learner], rounds: int, **settings: object
) -> Row:
    """Run a world and federated averaging with each seed. `create` makes the learner of a seed."""
    settings = {"protocol": "gossip", "rounds": rounds, **settings}
    results = [WorldSimulation(world, create(seed), settings, seed).measure() for seed in SEEDS]
    score = fmean(result.score for result in results)
    traffic = fmean(result.traffic for result in results)
    server = fmean(run_federated_averaging(create(seed), rounds) for seed in SEEDS)
    measured = f"{score:.1f}; FedAvg {server:.1f}; {traffic:.3f} models per round"
    return Row(label, measured, "≥ FedAvg less 2")

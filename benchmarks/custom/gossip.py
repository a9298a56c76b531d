"""The accuracy and traffic of gossip with control variates, in simulated worlds.

`SEEDS` lists the seeds, and `WORLDS` and `TRIALS` select worlds and trials by their position.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import partial
from statistics import fmean

from ..table import Row
from .gossip_learners import Perceptron, create_cnn_learner, create_text_learner
from .gossip_trials import TRIALS, TrialLearner
from .gossip_worlds import WORLDS, Learner, Result, World, WorldSimulation, run_plain_gossip

SEEDS = [int(seed) for seed in os.environ.get("SEEDS", "401,402,403").split(",")]

OWN_CLASSES = WORLDS["equal, own classes"]


@dataclass(frozen=True)
class Comparison:
    """The means over the seeds. `plain` has had as much virtual time as the run itself."""

    end: float
    during: float
    traffic: float
    uncorrected: float
    plain: float

    def __str__(self) -> str:
        scores = f"{self.end:.1f} ({self.during:.1f})"
        baselines = f"uncorrected {self.uncorrected:.1f}; plain {self.plain:.1f}"
        return f"{scores}; {baselines}; {self.traffic:.3f} models per epoch"


def measure_worlds() -> list[Row]:
    rows = []
    for name in select_names(WORLDS, "WORLDS"):
        world = WORLDS[name]
        create = partial(Perceptron, len(world.epoch_s), world.skew)
        rows.append(Row(name, str(compare(world, create, 60)), "≥ both less 2"))
        by_size = compare(world, create, 60, follows_size=True)
        rows.append(Row(f"{name}, by size", str(by_size), "≥ both less 2"))
    return rows


def measure_trials() -> list[Row]:
    rows = []
    for name in select_names(TRIALS, "TRIALS"):
        trial = TRIALS[name]
        create = partial(TrialLearner, trial)
        rows.append(Row(name, str(compare(trial.world, create, trial.rounds)), "≥ both less 2"))
        # The epochs of these trials already take as long as their data.
        if not name.startswith("equal hardware"):
            by_size = compare(trial.world, create, trial.rounds, follows_size=True)
            rows.append(Row(f"{name}, by size", str(by_size), "≥ both less 2"))
    return rows


def select_names(names: Iterable[str], variable: str) -> list[str]:
    """Return the names at the positions that an environment variable lists, or all of them."""
    listed = list(names)
    if variable not in os.environ:
        return listed
    return [listed[int(position)] for position in os.environ[variable].split(",")]


def compare(
    world: World, create: Callable[[int], Learner], rounds: int, *, follows_size: bool = False
) -> Comparison:
    """Run a world and its baselines with each seed. See `World.scale_epochs` for `follows_size`."""
    settings = {"protocol": "gossip", "rounds": rounds}
    uncorrected_settings = settings | {"control_variates": False}
    results = []
    uncorrected = []
    plain = []
    for seed in SEEDS:
        timed = world.scale_epochs(create(seed).examples) if follows_size else world
        result = WorldSimulation(timed, create(seed), settings, seed).measure()
        results.append(result)
        earlier = WorldSimulation(timed, create(seed), uncorrected_settings, seed).measure(0)
        uncorrected.append(earlier.end)
        plain.append(run_plain_gossip(timed, create(seed), result.seconds, seed))
    return Comparison(
        end=fmean(result.end for result in results),
        during=fmean(result.during for result in results),
        traffic=fmean(result.traffic for result in results),
        uncorrected=fmean(uncorrected),
        plain=fmean(plain),
    )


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

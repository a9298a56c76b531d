"""The baselines of an experiment with the user's own model or algorithm.

They can call only the user's `train`. An algorithm may optimize faster than that, for example with
momentum, so a baseline with the same number of calls could make it look better than training on
all rows. The pooled model is therefore trained until its score stops improving.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from statistics import fmean
from typing import Final

from peer.learning.encoded_dataset import Rows

from ..algorithms.user_peer import get_peer_class
from ..cells import ScenarioError
from ..datasets import concatenate_rows
from ..experiments.local_training import Array, LocalTraining, has_diverged, keep_finite
from ..experiments.user_code import UserFunction
from ..sim.inputs_and_results import Outcome, World
from ..sources.heterogeneous_data import count_groups
from .built_in import Baselines, BaselineSelection, PeerScores
from .server_baselines import LearningCurve, run_fedavg, schedule_cohorts, score_on_sites

RELATIVE_TOLERANCE: Final = 0.005
"""A model has converged if four times as many rounds improved its score by at most this share."""

MAX_EXTRA_ROUNDS: Final = 4096
"""The rounds beyond the peers' own after which the pooled model is given up as unconverged."""

MAX_ALONE_FACTOR: Final = 8
"""The multiple of the peers' rounds for which each may train alone. The cost grows with the number
of peers, so this limit is much lower.
"""

UNFAIR_FEDAVG_NOTE: Final = (
    "FedAvg is left out: it would call only train, but this algorithm may have its own optimizer."
)


@dataclass(frozen=True, slots=True)
class Fit:
    """The best score of a baseline, or None if it had no finite one, and its number of rounds."""

    score: float | None
    rounds: int
    has_converged: bool


def compute_experiment_baselines(
    selection: BaselineSelection,
    world: World,
    shares: Sequence[Rows],
    outcome: Outcome,
    create_training: Callable[[], LocalTraining],
    functions: Mapping[str, UserFunction],
) -> Baselines:
    """Train the model on each peer's rows, on the pooled rows and with FedAvg."""
    updates = fmean(peer["exchanges"] for peer in outcome.peers)
    rounds = round(updates)
    is_averaging = _is_averaging(functions)
    scores = {}
    notes = []

    train_alone = partial(_train_alone, create_training, world, shares, rounds, is_averaging)
    each = selection.compute("alone", PeerScores, train_alone, rounds, is_averaging)
    if each is not None:
        scores["alone"] = round(fmean(score or 0.0 for score in each), 9)

    n_groups = count_groups(selection.cell.data.partition)
    train_pooled = partial(_train_pooled, create_training, world, shares, rounds, n_groups)
    pooled = selection.compute("pooled", Fit, train_pooled, rounds)
    peers_score = fmean(peer["score"] or 0.0 for peer in outcome.peers)
    if pooled is None:
        pass
    elif pooled.score is None:
        notes.append("The pooled baseline is left out, because its training diverged.")
    elif pooled.has_converged:
        scores["pooled"] = pooled.score
    elif pooled.score >= peers_score:
        scores["pooled"] = pooled.score
        notes.append(f"The pooled baseline was still improving after {pooled.rounds:,} rounds.")
    else:
        notes.append(
            f"The pooled baseline is left out: it had not converged after {pooled.rounds:,} rounds."
        )

    courses: dict[str, LearningCurve] = {}
    if is_averaging:
        cohorts = schedule_cohorts(world, updates, outcome.seconds)
        curve = selection.compute_curve(
            "fedavg",
            lambda: run_fedavg(create_training(), world, cohorts),
            world,
            cohorts,
            outcome.seconds,
        )
        if curve:
            courses["fedavg"] = curve
            scores["fedavg"] = curve[-1][2]
        elif curve is not None:
            notes.append("FedAvg is left out, because it diverged or no peer was available.")
    elif selection.cell.wants_baseline("fedavg"):
        notes.append(UNFAIR_FEDAVG_NOTE)
    return Baselines(scores, each or (None,) * len(shares), courses, tuple(notes))


def _train_alone(
    create_training: Callable[[], LocalTraining],
    world: World,
    shares: Sequence[Rows],
    rounds: int,
    is_averaging: bool,
) -> PeerScores:
    training = create_training()
    each = []
    for peer, rows in enumerate(shares):
        score = partial(training.score, rows=world.peers[peer].test or world.test)
        if is_averaging:
            each.append(_train_for_rounds(training, peer, rows, rounds, score))
        else:
            limit = MAX_ALONE_FACTOR * rounds
            each.append(_train_to_convergence(training, peer, rows, rounds, limit, score).score)
    return tuple(each)


def _train_pooled(
    create_training: Callable[[], LocalTraining],
    world: World,
    shares: Sequence[Rows],
    rounds: int,
    n_groups: int,
) -> Fit:
    """Train one model for each hidden group, and return the mean of the peers' scores."""
    limit = rounds + MAX_EXTRA_ROUNDS
    fits = []
    for group in range(min(n_groups, len(shares))):
        training = create_training()
        members = replace(world, peers=world.peers[group::n_groups])
        score = partial(score_on_sites, training, world=members)
        rows = concatenate_rows(shares[group::n_groups])
        fits.append(_train_to_convergence(training, group, rows, rounds, limit, score))
    scores = [fits[peer % n_groups].score for peer in range(len(shares))]
    finite = [score for score in scores if score is not None]
    mean = round(fmean(finite), 9) if finite == scores else None
    return Fit(mean, max(fit.rounds for fit in fits), all(fit.has_converged for fit in fits))


def _is_averaging(functions: Mapping[str, UserFunction]) -> bool:
    """Return True if all optimization happens in `train`."""
    if "peer" in functions:
        return get_peer_class(functions["peer"]).is_averaging
    if "merge" in functions:
        return {"state", "previous"}.isdisjoint(functions["merge"].names)
    return True


def _train_for_rounds(
    training: LocalTraining, peer: int, rows: Rows, rounds: int, score: Callable[[Array], float]
) -> float | None:
    """Return the score after training on `rows` only, or None if training diverges."""
    weights = training.initial
    for number in range(1, rounds + 1):
        [weights] = training.train(weights, {peer: rows}, number)
        if has_diverged(weights):
            return None
    return keep_finite(score(weights))


def _train_to_convergence(
    training: LocalTraining,
    peer: int,
    rows: Rows,
    rounds: int,
    limit: int,
    score: Callable[[Array], float],
) -> Fit:
    """Train for `rounds` to `limit` rounds, until the score stops improving.

    The model is scored at both bounds and after every power of two, and the best score counts.
    """
    weights = training.initial
    best = -math.inf
    best_by_power: list[float] = []
    for number in range(1, limit + 1):
        try:
            [weights] = training.train(weights, {peer: rows}, number)
        except ScenarioError:
            # A schedule of learning rates may end with the scenario's last round.
            if number <= rounds:
                raise
            return Fit(keep_finite(best), number - 1, has_converged=False)
        if has_diverged(weights):
            return Fit(keep_finite(best) if number > rounds else None, number, has_converged=False)
        is_power_of_two = number.bit_count() == 1
        if is_power_of_two or number in (rounds, limit):
            best = max(best, score(weights))
        if is_power_of_two:
            best_by_power.append(best)
            if number >= rounds and _has_converged(best_by_power):
                return Fit(keep_finite(best), number, has_converged=True)
    return Fit(keep_finite(best), limit, has_converged=False)


def _has_converged(best_by_power: Sequence[float]) -> bool:
    if len(best_by_power) < 3:
        return False
    gain = best_by_power[-1] - best_by_power[-3]
    return not gain > RELATIVE_TOLERANCE * abs(best_by_power[-1])

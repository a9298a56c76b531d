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
from typing import Final, Literal, get_args

import numpy as np

from peer.learning.encoded_dataset import Rows

from ..algorithms.user_peer import get_peer_class
from ..cells import ScenarioError
from ..datasets import concatenate_rows
from ..experiments.local_training import Array, LocalTraining, has_diverged, keep_finite
from ..experiments.user_code import UserFunction
from ..scenario import Split
from ..sim.inputs_and_results import Outcome, World
from ..sources.heterogeneous_data import count_groups
from .built_in import Baselines, BaselineSelection, PeerScores, score_constant_answer
from .server_baselines import (
    LearningCurve,
    Tests,
    run_fedavg,
    schedule_cohorts,
    score_on_tests,
    select_tests,
)

RELATIVE_TOLERANCE: Final = 0.005
"""A model has converged if four times as many rounds improved its score by at most this share."""

MIN_POOLED_ROUNDS: Final = 128
MAX_POOLED_ROUNDS: Final = 4096
"""The bounds on the pooled model's rounds. They do not depend on the peers' rounds, so that the
cells of a sweep share one model. Over fewer rounds, noise can hide the progress of mini-batches.
"""

MAX_ALONE_FACTOR: Final = 8
"""The multiple of the peers' rounds for which each may train alone. The cost grows with the number
of peers, so this limit is much lower.
"""

UNFAIR_FEDAVG_NOTE: Final = (
    "FedAvg is left out: it would call only train, but this algorithm may have its own optimizer."
)

UNMOVED_NOTE: Final = (
    "The pooled baseline is left out: its score never moved from the initial model's or the "
    "constant's."
)

UNCHANGED_NOTE: Final = "All peers ended with the initial weights."

FitState = Literal["converged", "improving", "unmoved", "diverged"]

STATES: Final = get_args(FitState)
"""The ways in which the training of a baseline can end, from the best to the worst."""


@dataclass(frozen=True, slots=True)
class Fit:
    """The best score of a baseline, or None if it had no finite one, and its number of rounds."""

    score: float | None
    rounds: int
    state: FitState


def compute_experiment_baselines(
    selection: BaselineSelection,
    world: World,
    split: Split,
    outcome: Outcome,
    create_training: Callable[[], LocalTraining],
    functions: Mapping[str, UserFunction],
) -> Baselines:
    """Train the model on each peer's rows, on the pooled rows and with FedAvg."""
    shares = [rows for rows in split.shares if rows is not None]
    updates = fmean(peer["exchanges"] for peer in outcome.peers)
    rounds = round(updates)
    is_averaging = _is_averaging(functions)
    scores = {}
    notes = []

    train_alone = partial(_train_alone, create_training, world, shares, rounds, is_averaging)
    each = selection.compute("alone", PeerScores, train_alone, rounds, is_averaging)
    if each is not None:
        scores["alone"] = round(fmean(score or 0.0 for score in each), 9)

    pooled = _compute_pooled(selection, world, split, create_training, functions)
    peers_score = fmean(peer["score"] or 0.0 for peer in outcome.peers)
    if pooled is None:
        pass
    elif pooled.score is None or (pooled.state == "diverged" and pooled.rounds <= rounds):
        notes.append("The pooled baseline is left out, because its training diverged.")
    elif pooled.state == "unmoved":
        notes.append(UNMOVED_NOTE)
    elif pooled.state == "converged":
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
        tests = {peer: world.peers[peer].test or world.test}
        if is_averaging:
            each.append(_train_for_rounds(training, peer, rows, rounds, tests))
            continue
        fit = _train_to_convergence(training, peer, rows, rounds, MAX_ALONE_FACTOR * rounds, tests)
        each.append(None if fit.state == "diverged" and fit.rounds <= rounds else fit.score)
    return tuple(each)


def _compute_pooled(
    selection: BaselineSelection,
    world: World,
    split: Split,
    create_training: Callable[[], LocalTraining],
    functions: Mapping[str, UserFunction],
) -> Fit | None:
    """Return the pooled baseline if it is selected. Cells that only divide the same rows
    differently share it, unless the model's functions can tell the difference.
    """
    cell = selection.cell
    shares = [rows for rows in split.shares if rows is not None]
    n_groups = count_groups(cell.data.partition)
    groups = [split.dataset.train]
    is_partitioned = n_groups > 1 or cell.data.has_partition_function
    if is_partitioned:
        # The user's own partition may omit or repeat rows.
        groups = [concatenate_rows(shares[k::n_groups]) for k in range(min(n_groups, len(shares)))]
    for role, argument in (("train", "n_peers"), ("score", "peer")):
        is_partitioned |= role in functions and argument in functions[role].names
    selection = replace(selection, is_partitioned=is_partitioned)
    return selection.compute("pooled", Fit, partial(_train_pooled, create_training, world, groups))


def _train_pooled(
    create_training: Callable[[], LocalTraining], world: World, groups: Sequence[Rows]
) -> Fit:
    """Train one model for each hidden group, and return the mean of the peers' scores."""
    fits = []
    for group, rows in enumerate(groups):
        training = create_training()
        tests = select_tests(training, world, range(group, len(world.peers), len(groups)))
        fits.append(
            _train_to_convergence(
                training, group, rows, MIN_POOLED_ROUNDS, MAX_POOLED_ROUNDS, tests
            )
        )
    scores = [fits[peer % len(groups)].score for peer in range(len(world.peers))]
    finite = [score for score in scores if score is not None]
    mean = round(fmean(finite), 9) if finite == scores else None
    worst = max(fits, key=lambda fit: STATES.index(fit.state))
    return replace(worst, score=mean)


def _is_averaging(functions: Mapping[str, UserFunction]) -> bool:
    """Return True if all optimization happens in `train`."""
    if "peer" in functions:
        return get_peer_class(functions["peer"]).is_averaging
    if "merge" in functions:
        return {"state", "previous"}.isdisjoint(functions["merge"].names)
    return True


def _train_for_rounds(
    training: LocalTraining, peer: int, rows: Rows, rounds: int, tests: Tests
) -> float | None:
    """Return the score after training on `rows` only, or None if training diverges."""
    weights = training.initial
    for number in range(1, rounds + 1):
        [weights] = training.train(weights, {peer: rows}, number)
        if has_diverged(weights):
            return None
    return keep_finite(score_on_tests(training, weights, tests))


def _train_to_convergence(
    training: LocalTraining, peer: int, rows: Rows, min_rounds: int, max_rounds: int, tests: Tests
) -> Fit:
    """Train until the score has moved and then stopped improving. If a class is rare, the score
    stays at the initial model's or the constant's for long.

    The model is scored at both bounds and after every power of two, and the best score counts.
    """
    weights = training.initial
    best = -math.inf
    trivial = _list_trivial_scores(training, tests)
    earlier_score = trivial[0]
    earlier_weights = weights
    best_by_power: list[float] = []
    state: FitState = "improving"
    for number in range(1, max_rounds + 1):
        try:
            [weights] = training.train(weights, {peer: rows}, number)
        except ScenarioError:
            # A schedule of learning rates may end with the scenario's last round.
            if number == 1:
                raise
            best = max(best, score_on_tests(training, weights, tests))
            return Fit(keep_finite(best), number - 1, state)
        if has_diverged(weights):
            return Fit(keep_finite(best), number, "diverged")
        is_power_of_two = number.bit_count() == 1
        if is_power_of_two or number in (min_rounds, max_rounds):
            score = score_on_tests(training, weights, tests)
            best = max(best, score)
        if is_power_of_two:
            best_by_power.append(best)
            has_moved = not any(
                math.isclose(score, each, rel_tol=RELATIVE_TOLERANCE) for each in trivial
            )
            # If the weights are at rest too, no amount of training would end a plateau.
            if has_moved and score == earlier_score and not np.allclose(weights, earlier_weights):
                has_moved = not _gives_one_answer(training, weights, tests, score)
            earlier_score = score
            earlier_weights = weights
            state = "improving" if has_moved else "unmoved"
            if has_moved and number >= min_rounds and _is_level(best_by_power):
                return Fit(keep_finite(best), number, "converged")
    return Fit(keep_finite(best), max_rounds, state)


def _list_trivial_scores(training: LocalTraining, tests: Tests) -> list[float]:
    """Return the scores of the initial model and, in accuracy or R², of the constant."""
    test_sets = list(tests.values())
    is_numeric = test_sets[0].y.dtype.kind == "f"
    constant = score_constant_answer("r2" if is_numeric else "accuracy", test_sets)
    initial = score_on_tests(training, training.initial, tests)
    return [initial] if constant is None else [initial, constant]


def _gives_one_answer(training: LocalTraining, weights: Array, tests: Tests, score: float) -> bool:
    """Return True if a model keeps its score when all rows get the same features. This reveals the
    constant's score in any metric.
    """
    blinded = {
        peer: replace(rows, X=rows.X[np.zeros(len(rows), int)]) for peer, rows in tests.items()
    }
    try:
        return score_on_tests(training, weights, blinded) == score
    except ScenarioError:
        return False  # The metric is not defined for one answer, so the model gives several.


def _is_level(best_by_power: Sequence[float]) -> bool:
    if len(best_by_power) < 3:
        return False
    gain = best_by_power[-1] - best_by_power[-3]
    return not gain > RELATIVE_TOLERANCE * abs(best_by_power[-1])

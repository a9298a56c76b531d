"""Tests of training under differential privacy: utility, cost and an empirical audit."""

import re
from dataclasses import replace
from random import Random

import numpy as np
import pytest
from scipy.stats import beta

from benchmarks.private_models import fit_privately, make_task
from peer.learning.differential_privacy.error_forecast import (
    describe_expected_error,
    describe_row_shortage,
)
from peer.learning.differential_privacy.training import train_privately
from peer.learning.embeddings import Embedding
from peer.learning.encoded_dataset import Rows
from peer.learning.models import learner_of
from peer.learning.models.base import CohortInfo
from peer.learning.secagg.multi_step_algorithm import StepFailed
from peer.privacy.accounting import DELTA, epsilon_to_rho
from peer.privacy.mechanism import GaussianMechanism
from peer.worker.dataset_split import load_split
from protocol.cards.task_drafts import replace_task
from protocol.cards.tasks import PRIVATE_MODELS, Column, Target
from protocol.model_registry import KINDS
from protocol.wire import OutOfBounds

pytestmark = pytest.mark.slow_file

UNDECLARED = [(None, None)] * 3


def make_problem(model, n_rows=2000, epsilon=3.0, ranges=UNDECLARED):
    random = np.random.default_rng(0)
    z = random.normal(size=(n_rows, 3))
    X, signal = z * [10, 0.01, 300] + [60, 0.05, -100], z[:, 0] - z[:, 1]
    X[::25, 2] = np.nan
    target, y = {
        "classifies": (Target("y", ("no", "yes")), (signal > 0.5).astype(np.int64)),
        "estimates": (Target("y", ()), 100 + 10 * signal),
    }.get(KINDS[model].does, (Target("", ()), np.zeros(n_rows)))
    return make_task(model, epsilon, ranges, target), Rows(X, y)


@pytest.mark.parametrize("model", PRIVATE_MODELS)
def test_model_is_useful_without_declared_ranges_and_costs_its_epsilon(model):
    task, rows = make_problem(model)
    fitted, cost = fit_privately(task, rows, seed=0, devices=3)
    assert cost == pytest.approx(epsilon_to_rho(3.0))
    if task.metric is None:
        assert fitted.transform(rows.X).std(axis=0) == pytest.approx(1.0, abs=0.2)
    else:
        assert fitted.score(rows) > 0.85


def test_restart_spends_only_the_rest_of_the_budget():
    task, rows = make_problem("lda")
    rho = epsilon_to_rho(3.0)
    assert 0.58 * rho < fit_privately(task, rows, seed=0, spent=0.405 * rho)[1] <= 0.595 * rho
    with pytest.raises(StepFailed, match="used up"):
        fit_privately(task, rows, seed=0, spent=0.9 * rho)


def test_too_few_rows_give_advice_instead_of_a_random_model():
    with pytest.raises(StepFailed, match="declare its range"):
        fit_privately(*make_problem("lda", n_rows=6), seed=0)


def test_removing_a_row_changes_no_other_training_row(tmp_path):
    task, _ = make_problem("lda")
    lines, trained = [f"{k},{k % 7},1.5,{'yes' if k % 3 else 'no'}\n" for k in range(200)], []
    for first in (0, 1):
        (source := tmp_path / f"{first}.csv").write_text("x0,x1,x2,y\n" + "".join(lines[first:]))
        trained.append(
            set(
                load_split(
                    task, {"source": str(source), "plans": str(tmp_path / f"{first}.json")}
                ).train.X[:, 0]
            )
        )
    assert trained[0] - {0.0} == trained[1]
    assert 140 < len(trained[1]) < 180


def test_per_row_gradients_average_to_the_batch_gradient():
    task, rows = make_problem("mlp-classifier", n_rows=20)
    learner, x, target = learner_of(task), np.nan_to_num(rows.X) / 100, np.eye(2)[rows.y]
    weights = learner.initial(task)
    inputs, errors = learner.backpropagate_rows(weights, x, target)[0]
    assert inputs.T @ errors / 20 + task.alpha * weights["coef"] == pytest.approx(
        learner.gradient(task, weights, x, target)["coef"]
    )


def score_membership(task, rows, canary, is_member, noise_factor, random):
    """Run one training and return the log-likelihood ratio of a colluding member that knows all
    other rows and sees every total.
    """
    algorithms = [train_privately(task, part, CohortInfo(3, 0)) for part in (rows, canary)]
    total, score = None, 0.0
    while True:
        try:
            known, extra = [algorithm.send(total) for algorithm in algorithms]
        except StopIteration:
            return score
        total = known.values + is_member * extra.values
        if known.rho is not None:
            mechanism = GaussianMechanism(known.rho / noise_factor**2, devices=3)
            total += mechanism.add_noise(np.zeros((2, len(total)), np.int64), random.randbytes).sum(
                axis=0
            )
            score += (
                (total - known.values - extra.values / 2) @ extra.values / (2 * mechanism.sigma**2)
            )


@pytest.mark.slow
@pytest.mark.parametrize(("model", "trials"), [("lda", 400), ("logistic", 60)])
@pytest.mark.parametrize("noise_factor", [1.0, 0.1])
def test_canary_audit_passes_only_with_the_full_noise(model, trials, noise_factor):
    task, rows = make_problem(
        model, n_rows=300, epsilon=2.0, ranges=[(0.0, 100.0), (0.0, 0.1), (-1e3, 1e3)]
    )
    canary, random = Rows(np.array([[1e6, -1e3, 1e6]]), np.array([0])), Random(0)
    false, true = (
        sum(
            score_membership(task, rows, canary, world, noise_factor, random) > 0.5
            for _ in range(trials)
        )
        for world in (0, 1)
    )
    # Clopper-Pearson bounds on both rates give a lower bound on epsilon with 90% confidence.
    lower_bound = np.log(
        (beta.ppf(0.05, true, trials - true + 1) - DELTA)
        / beta.ppf(0.95, false + 1, trials - false)
    )
    assert lower_bound < 2.0 if noise_factor == 1.0 else lower_bound > 2.0


def test_one_row_cannot_decide_which_numbers_mean_missing(tmp_path):
    task, _ = make_problem("lda")
    lines = "".join(
        f"{k},{10 + k % 7 if k % 9 else 999},{1.5 if k % 9 else -999},yes\n" for k in range(90)
    )
    for name, extra in (("without", ""), ("with", "90,1000,-1000,no\n")):
        (source := tmp_path / f"{name}.csv").write_text("x0,x1,x2,y\n" + lines + extra)
        np.testing.assert_array_equal(
            load_split(task, {"source": str(source)}).rows.X[9], [9, 999, np.nan]
        )


def test_forecast_matches_the_error_of_the_means(monkeypatch):
    monkeypatch.setattr("peer.learning.differential_privacy.gradient_descent.STEPS", 1)
    task = make_task("logistic", 3.0, [(0.0, 100.0)] * 100, Target("y", ("no", "yes")))
    fitted, _ = fit_privately(
        task, Rows(np.full((600, 100), 50.0), np.arange(600) % 2), seed=0, devices=3
    )
    [sentence] = describe_expected_error(task, 200)
    assert float(re.search(r"([\d.]+)%", sentence)[1]) == pytest.approx(fitted.fill.std(), rel=0.2)
    assert "Undeclared ranges cost 25%" in describe_expected_error(make_problem("lda")[0], 200)[1]


def make_costs(model, epsilon):
    """Return a task and 3,000 rows, of which 8% cost about twenty times as much as the others."""
    random = np.random.default_rng(0)
    X = random.normal(size=(3000, 1))
    y = random.lognormal(4 + 0.4 * X[:, 0] + 3 * (random.random(3000) < 0.08), 0.5)
    return make_task(model, epsilon, [(-4.0, 4.0)], Target("y", ())), Rows(X, y)


def test_rare_risk_keeps_its_level_unless_the_card_has_fixed_norms():
    random = np.random.default_rng(0)
    X = random.normal(size=(5000, 1))
    y = (random.logistic(size=5000) < 1.5 * X[:, 0] - 4).astype(np.int64)
    task = make_task("logistic", 3.0, [(-4.0, 4.0)], Target("y", ("no", "yes")))
    ratios = []
    for card in (task, replace_task(task, has_adaptive_clipping=None)):
        fitted, _ = fit_privately(card, Rows(X, y), seed=0, devices=3)
        ratios.append(fitted.predict_proba(X)[:, 1].mean() / y.mean())
    assert ratios[0] == pytest.approx(1.0, abs=0.15)
    assert ratios[1] < 0.6


@pytest.mark.parametrize("model", ["ridge", "linear-sgd", "poisson", "boosted-regressor"])
def test_long_tail_keeps_its_total(model):
    task, rows = make_costs(model, 10.0)
    fitted, _ = fit_privately(task, rows, seed=0, devices=3)
    assert fitted.predict(rows.X).mean() == pytest.approx(rows.y.mean(), rel=0.1)


@pytest.mark.parametrize(("epsilon", "is_warned"), [(1.0, True), (100.0, False)])
def test_owner_is_warned_of_a_tail_that_the_noise_hides(tmp_path, epsilon, is_warned):
    task, rows = make_costs("ridge", epsilon)
    source = tmp_path / "costs.csv"
    np.savetxt(source, np.c_[rows.X, rows.y], "%.2f", ",", header="x0,y", comments="")
    notes = load_split(task, {"source": str(source)}).rows.notes
    assert any("long tail" in note for note in notes) == is_warned


def test_vectors_need_no_declared_ranges():
    y = np.arange(300) % 2
    X = np.random.default_rng(0).normal(size=(300, 64)) + y[:, None] - 0.5
    rows = Rows(X / np.linalg.norm(X, axis=1, keepdims=True), y)
    names = Embedding("text", "some/encoder", "0" * 16).name_columns(64)
    task = replace(make_problem("lda")[0], columns=tuple(Column(name, False) for name in names))
    assert describe_row_shortage(task, 1) is None
    assert fit_privately(task, rows, seed=0, devices=3)[0].score(rows) > 0.9


def test_row_shortage_is_foreseen():
    task, rows = make_problem("lda", n_rows=18)
    assert describe_row_shortage(task, 6) is not None
    assert describe_row_shortage(task, 25) is not None, "the values spread over several bins"
    assert describe_row_shortage(task, 600) is None
    with pytest.raises(StepFailed):
        fit_privately(task, rows, seed=0, devices=3)


def test_adaptive_clipping_must_exclude_peers_that_would_ignore_it():
    task, _ = make_problem("lda")
    with pytest.raises(OutOfBounds):
        replace(task, needs=task.needs[:-1])

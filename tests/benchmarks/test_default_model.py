"""A small, generated version of the comparison between the default model and scikit-learn."""

from dataclasses import replace

import numpy as np
import pytest

from benchmarks.default_model.public_tables import SLIPS, plant_slip
from benchmarks.default_model.trials import TOLERANCE, Trial, format_numbers, run_trial

pytestmark = pytest.mark.slow

N_ROWS = 1200

FEATURES = {
    "normal": lambda random: random.normal(50, 10, N_ROWS),
    "long tail": lambda random: random.lognormal(1, 2, N_ROWS),
    "counts": lambda random: random.poisson(40, N_ROWS).astype(float),
    "spikes": lambda random: np.where(random.random(N_ROWS) < 0.03, 500, 1) * random.uniform(2, 4, N_ROWS),
    "sparse": lambda random: (random.random(N_ROWS) < 0.1) * random.uniform(100, 900, N_ROWS),
}  # fmt: skip


def draw_table(feature, seed=0):
    random = np.random.default_rng(seed)
    first = FEATURES[feature](random)
    second = random.normal(20, 2, N_ROWS)
    target = 100 + 20 * first / first.std() + second + random.normal(0, 2, N_ROWS)
    return np.column_stack([first, second, target])


def deal(cells, classes=()):
    *sites, test = np.array_split(cells, 4)
    return Trial("generated", "table", ["first", "second", "target"], sites, test, classes)


def check(trial, folder):
    outcome = run_trial(trial, folder)
    assert outcome.scikit_learn > 0.8
    assert not outcome.is_lost, outcome
    assert outcome.n_contradicted == 0


@pytest.mark.parametrize("feature", FEATURES)
def test_regression_equals_scikit_learn(tmp_path, feature):
    check(deal(format_numbers(draw_table(feature))), tmp_path)


@pytest.mark.parametrize("feature", ["normal", "spikes"])
def test_classification_equals_scikit_learn(tmp_path, feature):
    table = draw_table(feature)
    cells = format_numbers(table)
    cells[:, 2] = np.where(table[:, 2] > table[:, 2].mean() + 10, "a", "b")
    check(deal(cells, ("a", "b")), tmp_path)


def test_whole_number_among_three_decimals_changes_nothing(tmp_path):
    table = draw_table("normal")
    cells = format_numbers(table, "%.3f")
    cells[20, 2] = f"{table[20, 2]:.0f}"
    check(deal(cells), tmp_path)


@pytest.mark.parametrize("slip", SLIPS, ids=lambda slip: slip.name)
def test_slip_costs_nothing(tmp_path, slip):
    trial = deal(format_numbers(draw_table("normal")))
    spoiled = plant_slip(replace(trial, name=slip.name), slip)
    assert run_trial(spoiled, tmp_path).chinwag > run_trial(trial, tmp_path).chinwag - TOLERANCE

"""Tests that impossible totals are refused, and that honest ones never are."""

from dataclasses import replace

import numpy as np
import pytest

from peer.learning.encoded_dataset import Rows
from peer.learning.local_statistics import StateRefused, compute_statistics
from peer.learning.models.base import CohortInfo
from peer.learning.secagg.carried_statistics import TOTAL, update_carried_total
from peer.learning.secagg.multi_step_algorithm import StepFailed, run_locally
from peer.learning.secagg.total_checks import CHECKED_MODELS, check_total
from peer.learning.secagg.training import train
from peer.learning.secagg.training_plan import CarryPlan

from .test_carried_statistics import start_total
from .test_training import SECURE, build_rows, build_task, split_sites

pytestmark = pytest.mark.slow_file


def start_carried(task, rows):
    return update_carried_total(task, rows, CarryPlan(3, is_from_zero=True), {})


def start_plain(task, rows):
    return train(task, rows, CohortInfo(3, 0))


def mix_inputs(honest, faulty):
    """Contribute the moments of one algorithm and the statistics of the other."""
    next(faulty)
    first_total = yield next(honest)
    second_total = yield faulty.send(first_total)
    faulty.send(second_total)


@pytest.mark.parametrize("start", [start_carried, start_plain])
@pytest.mark.parametrize("quantity", ["values", "squares"])
def test_wrongly_scaled_target_is_refused_and_named(start, quantity):
    task = build_task("ridge", **SECURE)
    first, *others = split_sites(build_rows(task))
    wrong = {"values": first.y + first.y.std(), "squares": (first.y + first.y.mean()) / 2}[quantity]
    faulty = mix_inputs(start(task, first), start(task, replace(first, y=wrong)))
    with pytest.raises(StepFailed, match=f"{quantity} of {task.target.name} "):
        run_locally([*(start(task, rows) for rows in others), faulty])


@pytest.mark.parametrize("model", sorted(CHECKED_MODELS))
def test_every_checked_model_accepts_its_sums_and_refuses_shifted_ones(model):
    task = build_task(model, **SECURE)
    statistics = compute_statistics(task, build_rows(task)) | {"starter": np.array(1.0)}
    check_total(task, statistics)
    statistics["sums"] += 0.01 * statistics["rows"]
    with pytest.raises(StateRefused):
        check_total(task, statistics)


def draw_column(rng, size):
    """Draw a column that strains the arithmetic: tiny or huge, constant, far from zero or with an
    outlier.
    """
    scale = 10.0 ** rng.uniform(-30, 12)
    offset = rng.choice([0.0, 1.0, -1e8, 1e15]) * scale
    values = offset + rng.choice([0.0, scale], p=[0.2, 0.8]) * rng.normal(size=size)
    values[0] += rng.choice([0.0, 1e9 * scale], p=[0.8, 0.2])
    return values


@pytest.mark.parametrize("model", ["ridge", "lda", "gaussian-nb", "imputation"])
def test_honest_totals_pass_with_extreme_values_blanks_weights_and_an_older_scaling(
    model, monkeypatch
):
    # Some of these totals exceed the separate bounds of SPEC 7.4 after their change of units.
    monkeypatch.setattr("peer.learning.secagg.carried_statistics.validate", lambda *arguments: None)
    task = build_task(model, **SECURE)
    template = build_rows(task)
    size = len(template)
    nullable = [column.is_gappy for column in task.columns]
    for seed in range(25):
        rng = np.random.default_rng(seed)
        X = template.X.copy()
        for index, column in enumerate(task.columns):
            if column.low is None and column.source is None:
                X[:, index] = draw_column(rng, size)
        X[(rng.random(X.shape) < rng.choice([0.0, 0.5, 1.0])) & nullable] = np.nan
        y = draw_column(rng, size) if model == "ridge" else template.y
        weight = rng.random(size) * 10.0 ** rng.uniform(-3, 6)
        sites, result = start_total(task, split_sites(Rows(X, y, weight=weight)), n_older=seed % 2)

        # The third site is carried, while the others replace their rows by a part of them.
        sites[0].arrays[TOTAL] = result[TOTAL]
        for site in sites[:2]:
            site.rows = site.rows.take(np.arange(1, len(site.rows), 2))
        result = run_locally([site.update(is_from_zero=False) for site in sites[:2]])[0]
        served = {name.removeprefix("statistics/"): array for name, array in result.items()}
        check_total(task, served, checks_squares=False)

"""The errors of differentially private quantiles and means."""

import numpy as np
import pandas as pd
import pytest

import chinwag
from peer.analytics.disclosure.dp_queries import _read_histogram
from peer.analytics.display import format_csv

COSTS = np.random.default_rng(1).lognormal(6.5, 1.2, 6000).round(2)


def start_study(values, **terms):
    frame = pd.DataFrame({"cost": values, "ward": np.resize(["a", "b"], len(values))})
    terms = {"epsilon": 30, "ranges": {"cost": (0, 100_000)}} | terms
    terms["categories"] = {"ward": ["a", "b"]}
    return chinwag.Study.local([frame[site::3] for site in range(3)], random_state=1, **terms)


def test_skewed_column_gets_a_wide_interval_and_advice_that_narrows_it():
    study = start_study(COSTS)
    coarse = study.describe()
    [warning] = coarse.answer.warnings
    assert "--bins" in warning
    fine = study.describe(bins=256, spend=0.5)
    for result, width in ((coarse, 5000), (fine, 500)):
        row = result.to_frame().iloc[0]
        assert row.median_low <= np.median(COSTS) <= row.median_high == row.median_low + width


@pytest.mark.parametrize(("start", "is_shown"), [(10.0, False), (20.0, True)])
def test_quantile_is_shown_only_if_its_interval_is_narrower_than_half_of_it(start, is_shown):
    edges = start + np.array([-10.0, 0.0, 10.0, 20.0])
    result = _read_histogram(edges, np.full(3, 500.0), np.array([0.5]), 1.0)
    assert result.bounds == [start, start + 10]
    assert np.isnan(result.values[0]) != is_shown
    assert (result.advice is None) == is_shown


def test_table_one_shows_the_noise_of_its_means():
    result = start_study(COSTS).describe("cost", by="ward")
    row = result.to_frame().iloc[0]
    assert row.mean_low < COSTS[::2].mean() < row.mean_high
    assert 0 < row.mean_noise < (row.mean_high - row.mean_low) / 3.9
    assert "intervals of the means" in repr(result)


@pytest.mark.parametrize("sign", [1, -1])
def test_mean_whose_estimated_range_cuts_off_a_long_tail_asks_for_a_range_for_free(sign):
    study = start_study(sign * COSTS, epsilon=1, ranges={})
    budget = study.budget_left
    with pytest.raises(chinwag.StudyError, match="--range cost="):
        study.mean("cost")
    assert study.budget_left == budget
    table = study.describe("cost", spend=0.5)
    assert np.isnan(table.to_frame()["mean"].iloc[0])
    assert any("--range cost=LOW" in warning for warning in table.answer.warnings)


@pytest.mark.parametrize(
    "draw",
    [
        lambda random: random.normal(3000, 600, 6000),
        lambda random: random.normal(0, 1, 6000),
        lambda random: random.uniform(0, 100, 6000),
        lambda random: random.integers(0, 2, 6000),
    ],
)
def test_mean_without_a_long_tail_needs_no_range(draw):
    values = draw(np.random.default_rng(4))
    row = start_study(values, epsilon=1, ranges={}).mean("cost", spend=0.1).to_frame().iloc[0]
    assert row.ci_low < values.mean() < row.ci_high


def test_well_resolved_column_gets_no_warning():
    values = np.random.default_rng(2).normal(50_000, 15_000, 6000).clip(0)
    assert not start_study(values).quantiles("cost", by="ward").answer.warnings


def test_only_frames_and_exports_gain_columns():
    result = start_study(COSTS).quantiles("cost", 0.9, by="ward")
    assert result.answer.columns == ["variable", "ward", "n", "90%"]
    assert list(result.to_frame()) == ["n", "90%", "90%_low", "90%_high"]
    assert list(result.to_dict())[-1] == "90%_high"
    assert format_csv(result.answer).startswith("variable,ward,n,90%,90%_low,90%_high")


def test_exact_study_refuses_bins_for_quantiles():
    with pytest.raises(chinwag.StudyError, match="only in a study with an epsilon"):
        start_study(COSTS, epsilon=None, ranges={}).quantiles("cost", bins=50)


@pytest.mark.parametrize("probability", [0.05, 0.5])
def test_interval_covers_the_quantile_where_the_noise_dominates(probability):
    random = np.random.default_rng(3)
    values = random.uniform(0, 1, 4000)
    counts, edges = np.histogram(values, 200, (0, 1))
    truth = np.quantile(values, probability)
    n_covered = 0
    for _ in range(400):
        noisy = counts + random.normal(0, 20, len(counts))
        result = _read_histogram(edges, noisy, np.array([probability]), 20)
        low, high = result.bounds
        assert np.isnan(result.values[0]) or low <= result.values[0] <= high
        n_covered += low <= truth <= high
    assert n_covered >= 0.93 * 400


def test_extreme_probabilities_of_the_wire_format_stay_within_the_range():
    edges = np.array([0.0, 10.0, 20.0, 30.0])
    result = _read_histogram(edges, np.full(3, 500.0), np.array([0.0, 1.0]), 1.0)
    assert result.bounds == [0.0, 10.0, 20.0, 30.0]

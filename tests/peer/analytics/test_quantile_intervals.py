"""The intervals of differentially private quantiles."""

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
    assert not fine.answer.warnings
    for result, width in ((coarse, 5000), (fine, 500)):
        row = result.to_frame().iloc[0]
        assert row.median_low <= np.median(COSTS) <= row.median_high == row.median_low + width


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
        assert low <= result.values[0] <= high
        n_covered += low <= truth <= high
    assert n_covered >= 0.93 * 400


def test_extreme_probabilities_of_the_wire_format_stay_within_the_range():
    edges = np.array([0.0, 10.0, 20.0, 30.0])
    result = _read_histogram(edges, np.full(3, 500.0), np.array([0.0, 1.0]), 1.0)
    assert result.bounds == [0.0, 10.0, 20.0, 30.0]

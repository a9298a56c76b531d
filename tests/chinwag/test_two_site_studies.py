"""Tests of studies with two sites, which suppress their own small cells."""

import numpy as np
import pandas as pd
import pytest
import statsmodels.formula.api as smf

from chinwag import Study
from chinwag.studies import StudyError
from peer.analytics.local_suppression import LocalSuppressor
from peer.analytics.order_statistics import merge_bins
from peer.learning.secagg.multi_step_algorithm import run_locally


def run_at_both_sites(start, inputs):
    rng = np.random.default_rng(0)
    return run_locally([start(LocalSuppressor(5, role, b"", rng.bytes), local) for role, local in enumerate(inputs)])[0]


@pytest.fixture(scope="module")
def sites():
    rng = np.random.default_rng(1)
    frames = [
        pd.DataFrame({"age": rng.normal(mean, 12, rows), "sex": rng.choice(["F", "M"], rows)}) for mean, rows in ((50, 400), (75, 35))
    ]
    for frame in frames:
        frame["died"] = (rng.logistic(size=len(frame)) < (frame.age - 65) / 20).astype(int)
    frames[0]["ward"] = ["east"] * 200 + ["west"] * 200
    frames[1]["ward"] = ["east"] * 3 + ["north"] * 30 + ["rare"] * 2
    return frames


def test_two_sites_need_the_per_site_policy(sites):
    with pytest.raises(StudyError, match='updates="per-site"'):
        Study.local(sites)


def test_answers_equal_those_of_the_pooled_rows(sites):
    study, pooled = Study.local(sites, updates="per-site"), pd.concat(sites)
    fit = smf.logit("died ~ age + sex", pooled).fit(disp=0)
    assert sorted(study.glm("died ~ age + sex", "binomial").params) == pytest.approx(sorted(fit.params), abs=1e-6)
    quantiles = study.quantiles("age", [0.05, 0.5, 0.95]).answer.table
    assert quantiles[0][-3:] == pytest.approx(pooled.age.quantile([0.05, 0.5, 0.95]).tolist(), abs=1e-3)


def test_cell_that_is_small_at_one_site_is_suppressed(sites):
    table = Study.local(sites, updates="per-site").count("ward").answer.table
    assert table == [["east", "<5 at a site"], ["north", 30], ["west", 200], ["(other)", "<5 at a site"]]


@pytest.mark.parametrize("seed", range(30))
def test_neither_a_released_count_nor_the_remainder_is_small_at_a_site(seed):
    rng = np.random.default_rng(seed)
    counts = rng.choice([0, 0, 1, 2, 7, 30], (2, 16))
    [released] = run_at_both_sites(lambda suppressor, local: suppressor.release_counts([local]), counts)
    [edges] = run_at_both_sites(lambda suppressor, local: merge_bins(local[None], suppressor), counts)
    for local in counts:
        visible = [*local[released >= 0], local[released < 0].sum(), *np.add.reduceat(local, [0, *edges])]
        assert not any(0 < count < 5 for count in visible)

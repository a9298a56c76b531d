"""Tests of `Study.local` with more than 32 sites."""

import numpy as np
import pandas as pd
import pytest
import statsmodels.formula.api as smf

from chinwag import Study
from chinwag.studies.study import StudyError


def make_sites(n_sites):
    rng = np.random.default_rng(0)
    ages = rng.normal(60, 12, (n_sites, 10))
    return [
        pd.DataFrame({"age": age, "died": (rng.logistic(size=10) < (age - 65) / 20) * 1})
        for age in ages
    ]


@pytest.mark.slow
def test_regression_over_64_sites_equals_statsmodels():
    sites = make_sites(64)
    expected = smf.logit("died ~ age", pd.concat(sites)).fit(disp=0)
    fit = Study.local(sites).glm("died ~ age", "binomial")
    np.testing.assert_allclose([fit.params, fit.bse], [expected.params, expected.bse], atol=1e-6)


@pytest.mark.parametrize(
    ("terms", "message"),
    [
        ({"max_sites": 33}, "3 to 33 devices, not 34"),
        ({"max_sites": 129}, "from 33 to 128"),
        ({"colluders": 5}, "at most 4 colluders"),
    ],
)
def test_impossible_terms_are_refused(terms, message):
    with pytest.raises(StudyError, match=message):
        Study.local(make_sites(34), **terms)

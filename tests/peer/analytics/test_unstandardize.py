"""Coefficients in the units of the data do not depend on the platform's BLAS."""

from itertools import permutations

import numpy as np
import pytest

from peer.analytics.statistics.regression import unstandardize


@pytest.mark.parametrize("beta", list(permutations([1e16, 1.0, -1e16])))
def test_intercept_does_not_depend_on_the_order_of_summation(beta):
    centre = np.full(2, -1.0)
    scale = np.ones(2)
    restored, _ = unstandardize(np.array(beta), np.eye(3), centre, scale)
    assert restored.tolist() == [1.0, *beta[1:]]

"""Tests for the automatic choice of the number of bins."""

import pytest

from peer.learning.secagg.multi_step_algorithm import run_locally
from peer.learning.trees.binning import choose_bins


@pytest.mark.parametrize(
    ("n_rows", "limits", "expected"),
    [(100, (None, 255, 255), 32), (4000, (None, None, None), 64), (20_000, (None, 255, 999), 255), (20_000, (None, 100, 16), 16)],
)
def test_all_devices_choose_by_the_pooled_rows_within_the_lowest_limit(n_rows, limits, expected):
    assert run_locally([choose_bins(n_rows, limit) for limit in limits]) == [expected] * 3

"""The correction of an update for the exchanges during its training."""

import numpy as np
import pytest

from peer.core.custom_models.delay_compensation import DelayCompensation
from peer.learning.custom_models.weight_updates import Layout
from protocol.custom_models.task_definition import SharedTensor

SIZE = 50_000
LAYOUT = Layout([SharedTensor("w", "F32", (SIZE,))])


def fill(value):
    return np.full(SIZE, value, np.float32)


def observe(curvature, starts=(0.0, 1.0, 2.0)):
    """Return the compensation of a script that moves a fraction of the way towards 10."""
    compensation = DelayCompensation(LAYOUT)
    for start in starts:
        compensation.record_update(fill(start), fill(curvature * (10 - start)))
    return compensation


@pytest.mark.parametrize(
    ("curvature", "factor"), [(-1, 0), (0.01, 0), (0.3, 0), (2 / 3, 0.5), (1, 1), (3, 1)]
)
def test_factor_follows_the_curvature(curvature, factor):
    assert observe(curvature).compute_factor(fill(3.0)) == pytest.approx(factor, abs=1e-5)


@pytest.mark.parametrize("starts", [(), (2.0,), (2.0, 2.0)])
def test_nothing_is_undone_without_an_estimate(starts):
    assert observe(1, starts).compute_factor(fill(3.0)) == 0


def test_long_absence_undoes_no_more_than_the_update():
    assert observe(1).compute_factor(fill(802.0)) == pytest.approx(8 / 800)


def test_running_statistics_do_not_count():
    layout = Layout([SharedTensor("w", "F32", (2,)), SharedTensor("m", "F32", (2,), role="buffer")])
    compensation = DelayCompensation(layout)
    for start in (0, 1):
        weights = np.float32([start, start, 100 * start, 100 * start])
        compensation.record_update(weights, np.float32([1, 1, -100 * start, -100 * start]))
    assert compensation.compute_factor(np.float32([2, 2, 0, 0])) == 0

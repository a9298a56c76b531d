"""Tests of the soft targets with which a model rehearses an absent device's rows."""

import numpy as np
import pytest

from peer.learning.models import LEARNERS


@pytest.mark.parametrize("model", LEARNERS)
def test_matched_targets_hold_the_outputs_in_place(model):
    loss = LEARNERS[model].loss
    outputs = np.array([[1.5, -0.8, 0.0], [-2.0, 0.6, 0.1]])
    targets = loss.match(outputs)
    np.testing.assert_allclose(loss.slope(outputs, targets), 0.0, atol=1e-12)
    weaker = outputs / 2.0
    assert (np.sum(loss.slope(weaker, targets) * (outputs - weaker), axis=1) < 0.0).all()

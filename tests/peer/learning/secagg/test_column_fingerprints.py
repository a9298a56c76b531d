"""Column fingerprints tell a corrected feature from a log that has dropped its oldest rows."""

from dataclasses import replace

import numpy as np
import pytest

from peer.learning.encoded_dataset import Rows
from peer.learning.models import LEARNERS
from peer.learning.secagg.row_fingerprints import fingerprint_columns
from tests.peer.core.gossip.test_corrections import Regression, draw_rows

NUMBERS = np.arange(300.0)


@pytest.mark.parametrize("counter", [NUMBERS, NUMBERS % 60, NUMBERS / 10])
def test_counter_does_not_make_a_rolling_log_a_correction(counter):
    log = draw_rows(0, 360)
    X = np.column_stack([counter, log.X[:300]])
    before = fingerprint_columns(Rows(X, log.y[:300]))
    rolled = fingerprint_columns(Rows(np.column_stack([counter, log.X[60:]]), log.y[60:]))
    corrected = fingerprint_columns(Rows(X * [1.0, 1.0, 10.0], 10.0 * log.y[:300]))
    assert not np.isin(before, rolled).any()
    assert np.isin(before, corrected).any()


@pytest.mark.slow
@pytest.mark.parametrize("protocol", ["gossip", "robust"])
@pytest.mark.parametrize(("factor", "offset"), [(1000.0, 0.0), (0.1, 0.0), (1.0, 273.0)])
def test_corrected_feature_gives_a_fresh_model(monkeypatch, protocol, factor, offset):
    monkeypatch.setitem(LEARNERS, "linear-sgd", replace(LEARNERS["linear-sgd"], steps=5))
    right = draw_rows(1)
    wrong = Rows(right.X * [factor, 1.0] + [offset, 0.0], right.y)
    network = Regression(draw_rows(0), wrong, protocol=protocol)
    assert network.score() < 0.9
    network.rewrite(1, right, 24.0)
    assert network.count_runs() == 1
    assert network.score() > 0.95

"""Tests of the note on later rows that contradict the earlier ones."""

import numpy as np
import pytest

from peer.learning.contradicting_rows import find_contradiction


def draw_pump(n_rows, seed=0):
    random = np.random.default_rng(seed)
    X = random.normal([50, 10], [10, 5], (n_rows, 2))
    return X, 3 * X[:, 0] - X[:, 1] + random.normal(0, 3, n_rows)


def swap_columns(X, y, start):
    X[start:] = X[start:, ::-1].copy()


def freeze_feature(X, y, start):
    X[start:, 0] = X[start, 0]


def freeze_target(X, y, start):
    y[start:] = y[start]


@pytest.mark.parametrize("fault", [swap_columns, freeze_feature, freeze_target])
@pytest.mark.parametrize(
    ("n_rows", "start"), [(450, 300), (330, 300), (2000, 200), (100_000, 40_000), (100_000, 99_960)]
)
def test_first_faulty_row_is_named(fault, n_rows, start):
    X, y = draw_pump(n_rows)
    fault(X, y, start)
    assert find_contradiction(X, [0, 1], y, 0) == pytest.approx(start, abs=5)


@pytest.mark.parametrize("n_classes", [2, 3])
def test_exchanged_labels_are_named(n_classes):
    random = np.random.default_rng(0)
    y = random.integers(n_classes, size=600)
    X = 5.0 * np.eye(n_classes)[y] + random.normal(size=(600, n_classes))
    y[400:] = np.array([1, 0, 2])[y[400:]]
    start = find_contradiction(X, list(range(n_classes)), y, n_classes)
    assert start == pytest.approx(400, abs=5)


def test_values_that_were_declared_missing_contradict_nothing():
    X, y = draw_pump(450)
    X[300:, 0] = np.nan
    assert find_contradiction(X, [0, 1], y, 0) is None


def test_column_with_gaps_does_not_hide_a_fault():
    X, y = draw_pump(450)
    X[::2, 1] = np.nan
    freeze_feature(X, y, 300)
    assert find_contradiction(X, [0, 1], y, 0) == pytest.approx(300, abs=5)


def test_new_class_contradicts_nothing():
    y = np.repeat([0, 1, 2], 200)
    X = 5.0 * np.eye(3)[y] + np.random.default_rng(0).normal(size=(600, 3))
    assert find_contradiction(X, [0, 1, 2], y, 3) is None


@pytest.mark.parametrize("seed", range(5))
def test_seasons_gaps_and_a_passing_fault_are_no_contradiction(seed):
    X, y = draw_pump(1500, seed)
    season = 20 * np.sin(np.linspace(0, 2 * np.pi, 1500))
    X[:, 1] += season
    y -= season
    X[600:640] = X[600:640, ::-1].copy()
    X[::17, 1] = np.nan
    y[::23] = np.nan
    assert find_contradiction(X, [0, 1], y, 0) is None


@pytest.mark.parametrize("n_rows", [0, 1, 99, 100, 300])
def test_constant_table_has_no_contradiction(n_rows):
    assert find_contradiction(np.ones((n_rows, 2)), [0, 1], np.ones(n_rows), 0) is None


@pytest.mark.parametrize("seed", range(5))
def test_changed_mix_of_classes_contradicts_nothing(seed):
    random = np.random.default_rng(seed)
    y = np.concatenate([random.random(200) < 0.04, random.random(100) < 0.8]).astype(int)
    X = random.normal(size=(300, 2)) + 1.5 * y[:, None]
    assert find_contradiction(X, [0, 1], y, 2) is None


def test_handful_of_errors_in_a_short_table_contradicts_nothing():
    y = np.arange(120) % 2
    X = y[:, None] + np.random.default_rng(0).normal(0.0, 0.05, (120, 1))
    y[[98, 102, 106, 110, 114, 118]] = 1
    assert find_contradiction(X, [0], y, 5) is None
    y[98::2] = 1
    assert find_contradiction(X, [0], y, 5) == 98


def draw_heat_pump(seed):
    """Draw a log from winter into summer, in which the load first falls and then rises."""
    random = np.random.default_rng(seed)
    hours = np.arange(5000)
    drift = [np.convolve(random.normal(size=5000), np.ones(n) / n**0.5, "same") for n in (72, 24)]
    outside = 9 - 13 * np.cos(hours * 2 * np.pi / 8760) + 3 * drift[0]
    load = 2 + 0.2 * np.logaddexp(0, 12 - outside) + 0.4 * np.logaddexp(0, outside - 16)
    return outside[:, None], load + 0.2 * drift[1] + random.normal(0, 0.1, 5000)


@pytest.mark.parametrize("seed", range(5))
def test_drift_of_a_log_is_no_contradiction_but_a_jump_is(seed):
    X, y = draw_heat_pump(seed)
    assert find_contradiction(X, [0], y, 0) is None
    y[1200:] *= 3.412
    assert find_contradiction(X, [0], y, 0) == pytest.approx(1200, abs=20)

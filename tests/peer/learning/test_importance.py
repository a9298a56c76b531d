"""Permutation importance on data with known answers."""

from dataclasses import replace

import numpy as np
import pytest

from peer.learning.encoded_dataset import Rows
from peer.learning.fitted_models import Linear, Regression
from peer.learning.importance import compute_importance
from protocol.cards.tasks import Column


@pytest.fixture
def make_regression(make_task):
    def make(*coef):
        task = make_task(tuple(f"x{k}" for k in range(len(coef))), "y", model="ridge")
        return Regression(task, np.zeros(len(coef)), {}, np.array(coef), np.array(0.0))

    return make


def test_shares_follow_the_growth_of_the_squared_error(make_regression):
    """Shuffling an independent column of unit variance adds 2 coef² to the squared error."""
    X = np.random.default_rng(5).normal(size=(500, 3))
    found = compute_importance(make_regression(3.0, 4.0, 0.0), Rows(X, X @ [3.0, 4.0, 0.0]))
    assert found.shares == pytest.approx({"x0": 9 / 25, "x1": 16 / 25, "x2": 0.0}, abs=0.04)
    assert found.shares["x2"] == 0.0
    for name, share in {"x0": 9 / 25, "x1": 16 / 25}.items():
        low, high = found.intervals[name]
        assert 0.0 < low < share < high


def test_derived_features_are_grouped_by_source_column(make_task):
    ada = Column("town: ada", False, source="town", texts=("ada",))
    other = Column("town: other", False, source="town", texts=("ada",), is_other=True)
    is_ada = np.arange(100) % 2.0
    X = np.column_stack([np.linspace(0, 1, 100), is_ada, 1 - is_ada])
    coef = np.array([[0.0, -5.0, 5.0], [0.0, 5.0, -5.0]])
    task = make_task(("noise", ada, other))
    model = Linear(task, np.zeros(3), {}, np.array([True, True]), coef, np.zeros(2))
    found = compute_importance(model, Rows(X, is_ada.astype(np.int64)))
    assert found.shares == {"noise": 0.0, "town": 1.0}


def test_constant_model_and_too_few_rows_have_none(make_regression):
    X = np.arange(30.0)[:, None]
    rows = Rows(X, X[:, 0])
    assert compute_importance(make_regression(1.0), rows).shares == {"x0": 1.0}
    assert compute_importance(make_regression(0.0), rows) is None
    assert compute_importance(make_regression(1.0), rows.take(slice(7))) is None
    assert compute_importance(make_regression(1.0), rows.take(slice(0))) is None
    three_subjects = replace(rows, sequence=np.arange(30) // 10)
    assert compute_importance(make_regression(1.0), three_subjects) is None


@pytest.mark.parametrize("n_rows", [20, 200])
def test_columns_of_noise_rarely_get_a_share(make_regression, n_rows):
    n_alarms = 0
    n_found = 0
    for seed in range(100):
        random = np.random.default_rng(seed)
        X = random.normal(size=(n_rows, 8))
        model = make_regression(3.0, *random.normal(0.0, 0.2, 7))
        found = compute_importance(model, Rows(X, 3.0 * X[:, 0] + random.normal(size=n_rows)))
        if found is not None:
            n_found += found.shares.pop("x0") > 0.0
            n_alarms += any(found.shares.values())
    assert n_alarms <= 5
    assert n_found >= 80


def test_correlated_columns_get_no_share_for_a_target_of_noise(make_regression):
    random = np.random.default_rng(0)
    X = random.normal(size=(300, 1)) + random.normal(0.0, 0.05, (300, 2))
    assert compute_importance(make_regression(5.0, -5.0), Rows(X, random.normal(size=300))) is None

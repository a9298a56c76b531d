"""The notes on new rows name the column that has changed, and no other."""

import numpy as np
import pytest

from peer.vertical.features import propose_features
from peer.vertical.unusable_values import describe_unusable_values, summarize_column


def draw_columns(seed, n_rows):
    random = np.random.default_rng(seed)
    return {
        "tariff": random.choice(["basic", "plus", ""], n_rows).astype(object),
        "percent": random.uniform(-10, 100, n_rows).clip(0),
        "income": random.lognormal(10, 0.7, n_rows),
        "sparse": np.where(random.random(n_rows) < 0.8, np.nan, random.normal(size=n_rows)),
    }


TRAINING = draw_columns(0, 500)
FEATURES = propose_features(TRAINING, TRAINING, splines=True)
SUMMARIES = {name: summarize_column(values) for name, values in TRAINING.items()}


@pytest.mark.parametrize("n_rows", [0, 1, 12, 300])
def test_rows_like_the_training_rows_get_no_note(n_rows):
    for seed in range(1, 51):
        assert describe_unusable_values(FEATURES, SUMMARIES, draw_columns(seed, n_rows)) == []


@pytest.mark.parametrize(
    ("name", "change", "needs_summary"),
    [
        ("tariff", lambda values: values + "2", True),
        ("tariff", lambda values: np.full_like(values, ""), False),
        ("percent", lambda values: values / 100, False),
        ("percent", lambda values: values + 100, False),
        ("income", lambda values: np.append(values[1:], 1e8), False),
        ("income", lambda values: values * np.nan, False),
    ],
)
def test_changed_column_is_named(name, change, needs_summary):
    columns = draw_columns(1, 50)
    columns[name] = change(columns[name])
    [note] = describe_unusable_values(FEATURES, SUMMARIES, columns)
    assert note.startswith(f"{name}:")
    assert (note in describe_unusable_values(FEATURES, {}, columns)) != needs_summary

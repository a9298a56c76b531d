"""Tests that the pooled baseline of an own rule or model knows the hidden groups."""

import numpy as np
import pytest

from chinwag import Scenario


def keep_own(own, received):
    return own.weights


def build(n_features, n_classes):
    return {"centres": np.zeros((n_classes, n_features))}


def train(model, X, y):
    for label in np.unique(y):
        model["centres"][label] = X[y == label].mean(axis=0)


def score(model, X, y):
    distances = np.linalg.norm(X[:, None] - model["centres"], axis=2)
    return float(np.mean(distances.argmin(axis=1) == y))


@pytest.mark.slow
@pytest.mark.parametrize("count", [2, 4])
@pytest.mark.parametrize("partition", ["iid", "permuted", "shifted"])
def test_pooled_baseline_is_as_good_as_without_groups(tmp_path, partition, count):
    run = Scenario(
        seeds=[1],
        baselines=["pooled"],
        data={"source": "synthetic", "rows": 1200, "partition": partition},
        peers={"count": count},
        model={"build": build, "train": train, "score": score},
        algorithm={"merge": keep_own, "rounds": 2},
    ).run(tmp_path)
    # The best linear classifier of this source errs on one row in seven.
    assert run.results.cells[0].baselines["pooled"] == pytest.approx(6 / 7, abs=0.05)

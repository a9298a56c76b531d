"""Tests for the automatic choice of the number of bins."""

import numpy as np
import pytest

from chinwag import GossipClassifier, GossipRegressor
from peer.learning.secagg.multi_step_algorithm import run_locally, sum_arrays
from peer.learning.trees.binning import bin_rows, choose_auto_settings
from peer.learning.trees.features import list_features
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target
from protocol.cards.tree_settings import TreeSettings


@pytest.mark.parametrize(
    ("n_rows", "limits", "expected"),
    [
        (1600, (None, 255, 255), 32),
        (3000, (None, None, None), 128),
        (20_000, (None, 255, 999), 255),
        (20_000, (None, 100, 16), 16),
    ],
)
def test_all_devices_choose_by_the_pooled_rows_within_the_lowest_limit(n_rows, limits, expected):
    chosen = run_locally(
        [choose_auto_settings(TreeSettings(), 20, n_rows, limit) for limit in limits]
    )
    assert chosen == [TreeSettings(bins=expected)] * 3


@pytest.mark.parametrize(
    ("n_rows", "n_features", "given", "expected"),
    [
        (3000, 7, None, (255, 1.0)),
        (1000, 7, None, (32, None)),
        (3000, 11, None, (128, None)),
        (3000, 7, 0.5, (255, 0.5)),
    ],
)
def test_long_narrow_table_offers_all_features_unless_the_author_chose(
    n_rows, n_features, given, expected
):
    chosen = run_locally(
        [
            choose_auto_settings(TreeSettings(column_fraction=given), n_features, n_rows, None)
            for _ in range(3)
        ]
    )
    assert [(settings.bins, settings.column_fraction) for settings in chosen] == [expected] * 3


def choose_as_released(n_rows):
    """Choose the bins as release 0.4.0 does."""
    total_rows, limits = yield from sum_arrays(
        [np.array(n_rows, np.int64), (np.arange(256) == 255).astype(np.int64)]
    )
    wanted = max(bins for bins in (32, 64, 128, 255) if bins == 32 or bins * 150 <= total_rows)
    return TreeSettings(bins=min(wanted, int(np.flatnonzero(limits > 0)[0])))


@pytest.mark.parametrize(
    ("n_rows", "limit", "expected"), [(3000, None, 32), (4000, None, 64), (20_000, 100, 100)]
)
def test_current_devices_choose_like_a_released_one_that_takes_part(n_rows, limit, expected):
    current = [choose_auto_settings(TreeSettings(), 7, n_rows, limit) for _ in range(2)]
    assert run_locally([*current, choose_as_released(n_rows)]) == [TreeSettings(bins=expected)] * 3


@pytest.mark.parametrize(("limit", "bins", "tail_bins"), [(200, 128, 200), (100, 100, 0)])
def test_tails_are_refined_within_the_lowest_limit(limit, bins, tail_bins):
    runs = [
        choose_auto_settings(TreeSettings(), 20, 3000, own, refine_tails=True)
        for own in (None, limit, 255)
    ]
    assert run_locally(runs) == [TreeSettings(bins=bins, tail_bins=tail_bins)] * 3


def test_auto_gives_the_default_trees_on_a_short_table():
    X = np.random.default_rng(0).normal(size=(1000, 1))
    predictions = {}
    for bins in (32, "auto", "tails"):
        regressor = GossipRegressor("boosted-regressor", settings={"bins": bins, "size": 3})
        predictions[bins] = regressor.fit(X, X[:, 0] ** 3).predict(X).tolist()
    assert predictions[32] == predictions["auto"] != predictions["tails"]


@pytest.mark.parametrize("limit", [33, 64, 255])
def test_tail_bins_respect_the_limit_and_ignore_the_partition(limit):
    X = np.sort(np.random.default_rng(0).normal(size=(4000, 1)), axis=0)
    features = list_features(draft_task((Column("x", False),), Target("y", ()), "ridge", 0.1))
    moments = np.array([[len(X)], [0.0], [1.0]])

    def find_thresholds(parts):
        runs = [bin_rows(part, features, moments, len(X), 32, 10, limit) for part in parts]
        return [binned.thresholds[0].tolist() for binned in run_locally(runs)]

    [pooled] = find_thresholds([X])
    assert len(pooled) < limit
    assert (pooled[0] > X).sum() <= 2 * len(X) / limit
    assert find_thresholds(np.split(X, [10, 3000])) == [pooled] * 3


@pytest.mark.slow
@pytest.mark.parametrize("shift", [7, -7])
def test_trees_isolate_a_rare_group_at_either_end(shift):
    random = np.random.default_rng(0)
    is_fault = random.random(8000) < 0.012
    X = random.normal(size=(8000, 3))
    X[:, 0] += shift * is_fault
    classifier = GossipClassifier("boosted-classifier", settings={"bins": "tails"})
    flagged = classifier.fit(X[:4000], is_fault[:4000]).predict(X[4000:])
    assert (flagged != is_fault[4000:]).sum() < 0.2 * is_fault[4000:].sum()
    cost = 20 * is_fault + X[:, 1]
    regressor = GossipRegressor("boosted-regressor", settings={"bins": "tails"})
    assert regressor.fit(X[:4000], cost[:4000]).score(X[4000:], cost[4000:]) > 0.85

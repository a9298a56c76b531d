"""The variant `auto`, scored on untouched rows."""

from dataclasses import replace
from functools import partial

import numpy as np
import pandas as pd
import pytest
from sklearn.ensemble import ExtraTreesRegressor, RandomForestClassifier
from sklearn.metrics import roc_auc_score

from chinwag import GossipClassifier
from peer.learning.encoded_dataset import Rows
from peer.learning.errors import DataError
from peer.learning.export.formats import load, serialize_model
from peer.learning.local_statistics import compute_statistics
from peer.learning.models import kind_of
from peer.learning.models.boosted import NO_TREE_NOTICE
from peer.learning.trees.extra_trees import ExtraTrees, grow_trees
from peer.learning.variants.adapted_models import FADES
from peer.learning.variants.local_trees import MIN_OWN_WEIGHT, adapt_model, assign_blocks
from peer.learning.variants.model_selection import ModelVariants
from peer.learning.variants.tree_gain import measure_tree_gain
from peer.worker.dataset_split import load_split
from peer.worker.jobs import fit_local_model
from peer.worker.model_evidence import tune_as_network
from scenarios.datasets import concatenate_rows
from tests.onnx_sessions import InferenceSession

pytestmark = pytest.mark.slow_file


def draw(rule, n_rows, seed, low=-3.0):
    random = np.random.default_rng(seed)
    X = random.uniform([low, -3.0], 3.0, (n_rows, 2))
    return Rows(X, rule(X + random.normal(0.0, 0.05, X.shape)))


def band(X):
    return (np.abs(X[:, 0]) > 1.5).astype(np.int64)


def heating(X):
    return 2.0 * np.maximum(1.6 - X[:, 0], 0.0) + 0.2 * X[:, 1] ** 2


def join(task, own, *others):
    shared = fit_local_model(task, concatenate_rows([own, *others]))
    return ModelVariants(shared, own, partial(fit_local_model, task))


def test_trees_are_as_accurate_as_those_of_scikit_learn():
    train, test = (draw(lambda X: np.sin(X[:, 0] * X[:, 1]), 500, seed) for seed in (0, 1))
    ours = grow_trees(train.X + 1e9, train.y[:, None], 40, 4, np.random.default_rng(0))
    theirs = ExtraTreesRegressor(40, min_samples_split=4, random_state=0).fit(train.X, train.y)
    our_error = np.std(ours.predict(test.X + 1e9)[:, 0] - test.y)
    assert our_error == pytest.approx(np.std(theirs.predict(test.X) - test.y), rel=0.1)


def test_auto_matches_a_forest_where_the_linear_model_fails():
    own, test = draw(band, 300, 0), draw(band, 1000, 1)
    forest = RandomForestClassifier(20, random_state=0).fit(own.X, own.y)
    assert GossipClassifier(personalize="best").fit(own.X, own.y).score(test.X, test.y) < 0.75
    ours = GossipClassifier(personalize="auto").fit(own.X, own.y)
    assert ours.score(test.X, test.y) > forest.score(test.X, test.y) - 0.02


def test_gain_in_accuracy_counts_if_the_ranking_is_the_same(make_task):
    train, test = (draw(lambda X: (X[:, 0] > 0).astype(int), 200, seed) for seed in (0, 1))
    right = fit_local_model(make_task(), train)
    shifted = replace(right, intercept=right.intercept + np.array([0.0, 5.0]))
    gain = measure_tree_gain(shifted, right, train, test)
    assert (gain.metric, gain.is_clear) == ("accuracy", True)


def test_auto_is_best_without_a_gain(make_task):
    own, other = (draw(lambda X: X.sum(axis=1), 300, seed) for seed in (0, 1))
    variants = join(make_task(model="ridge"), own, other)
    assert variants.resolve("auto") == variants.best


@pytest.mark.parametrize("case", ["differs", "similar", "linear", "sorted", "drifting", "exact"])
def test_own_trees_have_a_minimum_weight_only_beside_a_network_of_other_sites(make_task, case):
    """The base is the true model, so validation alone would reject the trees."""
    random = np.random.default_rng(0)
    X = random.normal(size=(200, 2))
    noise = random.normal(0.0, 0.1 if case == "exact" else 0.2, 200)
    if case == "sorted":
        X = X[X[:, 0].argsort()]
    if case == "drifting":
        noise = 0.3 * np.sin(np.arange(200) / 3)
    rows = Rows(X, X.sum(axis=1) + noise)
    base = fit_local_model(make_task(model="ridge"), rows)
    if case != "linear":
        base = replace(base, task=tune_as_network(base.task))
    adapted = adapt_model(base, base, rows, site_differs=case != "similar")
    local = adapted and adapted.adaptation.local
    own_weight = 1.0 - local.base_weight if local else 0.0
    assert (own_weight >= MIN_OWN_WEIGHT) == (case == "differs")


def test_range_that_only_the_others_know_is_kept(make_task):
    variants = join(make_task(model="ridge"), draw(heating, 200, 0, 1.5), draw(heating, 900, 1))
    test = draw(heating, 500, 2)
    assert variants.get("best").score(test) < 0.0
    assert variants.get("auto").score(test) > variants.shared.score(test) - 0.1


def test_regression_fades_into_the_shared_model_unless_it_was_stored_before(make_task):
    variants = join(make_task(model="ridge"), draw(heating, 200, 0, 1.5), draw(heating, 900, 1))
    auto = variants.get("auto")
    earlier = replace(auto, about={k: v for k, v in auto.about.items() if k != FADES})
    X = np.array([[2.5, 0.0], [-3.0, 0.0]])
    shared = variants.shared.predict(X)
    inside, outside = auto.predict(X) - shared
    earlier_inside, earlier_outside = earlier.predict(X) - shared
    assert inside == earlier_inside != 0.0
    assert abs(outside) < 0.02 * abs(earlier_outside)


def test_class_that_only_the_others_know_is_kept(make_task):
    def rule(X):
        return np.where(X[:, 1] > 1.0, 2, band(X))

    own, other, test = (draw(rule, 500, seed) for seed in range(3))
    variants = join(make_task(classes="abc"), own.take(np.flatnonzero(own.y < 2)), other)
    unseen = test.take(np.flatnonzero(test.y == 2))
    assert variants.get("auto").score(unseen) >= variants.shared.score(unseen) - 0.02
    assert variants.get("auto").score(test) > variants.shared.score(test) + 0.15


def test_copies_do_not_vouch_for_each_other(make_task):
    random = np.random.default_rng(0)
    noise = Rows(random.normal(size=(100, 2)), random.integers(0, 2, 100))
    assert join(make_task(), noise.take(random.permutation(400) % 100)).resolve("auto") != "auto"


def test_rows_that_are_equal_by_chance_are_learned(make_task):
    X = np.random.default_rng(0).integers(0, 2, (200, 2))
    rows = Rows(X.astype(float), X[:, 0] ^ X[:, 1])
    assert join(make_task(), rows).get("auto").score(rows) == 1.0


@pytest.mark.parametrize(
    ("column", "settings"),
    [
        ("patient_id", {}),
        ("patient_id", {"holdout": 0.0}),
        ("patient_id", {"split_time": "rpm"}),
        ("ward", {"split_by": "ward"}),
    ],
)
def test_scattered_rows_of_a_subject_share_a_block(
    make_task, make_file, tmp_path, column, settings
):
    random = np.random.default_rng(0)
    table = pd.DataFrame(random.normal(size=(400, 3)), columns=["temp", "rpm", "fault"])
    table[column] = random.integers(1000, 1100, 400)
    settings = settings | {"source": make_file(table.to_csv(index=False)), "plans": tmp_path / "p"}
    train = load_split(make_task(model="ridge"), settings).train
    blocks = pd.Series(assign_blocks(train))
    assert blocks.nunique() == 10
    assert blocks.groupby(table[column].to_numpy()[train.positions]).nunique().max() == 1


@pytest.mark.parametrize(
    ("pattern", "n_values", "is_subject"),
    [
        ("P{:04}", 80, True),
        ("pump {}", 30, True),
        ("grade {}", 8, False),
        ("2024-03-{:02}", 28, False),
        ("{}.5", 80, False),
    ],
)
def test_subjects_are_recognized_by_their_values(
    make_task, make_file, tmp_path, pattern, n_values, is_subject
):
    random = np.random.default_rng(0)
    table = pd.DataFrame(random.normal(size=(400, 3)), columns=["temp", "rpm", "fault"])
    settings = {"source": make_file(table.to_csv(index=False)), "plans": tmp_path / "a"}
    without = load_split(make_task(model="ridge"), settings)
    table["pump"] = [pattern.format(k) for k in random.integers(1, n_values + 1, 400)]
    settings = settings | {"source": make_file(table.to_csv(index=False))}
    split = load_split(make_task(model="ridge"), settings)
    blocks = pd.Series(assign_blocks(split.train))
    n_blocks = blocks.groupby(table["pump"].to_numpy()[split.train.positions]).nunique().max()
    assert (n_blocks == 1) == is_subject
    assert split.suggested == ({"split_by": "pump"} if is_subject else {})
    assert (split.test.y == without.test.y).all()


@pytest.mark.parametrize(
    ("name", "rule"), [("lda", band), ("ridge", heating), ("poisson", heating)]
)
def test_exports_predict_the_same(make_task, tmp_path, name, rule):
    task = make_task(model=name, gappy=["rpm"])
    model = join(task, draw(rule, 200, 0, -2.0), draw(rule, 300, 1, -6.0)).get("auto")
    assert model.adaptation.local is not None
    X = draw(rule, 50, 2, -6.0).X
    X[::5, 1] = np.nan
    for form in ("npz", "safetensors", "onnx"):
        path = tmp_path / f"model.{form}"
        path.write_bytes(serialize_model(model, form, model.describe()))
        np.testing.assert_array_equal(load(path).predict(X), model.predict(X))
    expected = model.predict_proba(X) if task.is_classification else model.predict(X)
    outputs = InferenceSession(path.read_bytes()).run(None, {"rows": X})
    np.testing.assert_allclose(outputs[-1], expected, atol=1e-6)
    with pytest.raises(DataError, match="cannot hold"):
        serialize_model(model, "skops", model.describe())


@pytest.mark.parametrize("field", [0, 1])
def test_tree_that_points_outside_its_arrays_is_refused(field):
    rows = draw(heating, 30, 0)
    arrays = grow_trees(rows.X, rows.y[:, None], 1, 4, np.random.default_rng(0)).arrays()
    arrays["tree_nodes"][field, 0] = 1000
    with pytest.raises(ValueError, match="malformed"):
        ExtraTrees.from_arrays(arrays, 2)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(8))
def test_boosted_trees_learn_from_yes_no_columns(make_task, seed):
    random = np.random.default_rng(seed)
    X = random.integers(0, 2, (3000, 3)).astype(float)
    risks = 1 / (1 + np.exp(0.7 - (X - 0.5) @ random.normal(0, 1.2, 3)))
    y = (random.random(3000) < risks).astype(np.int64)
    model = fit_local_model(make_task("abc", model="boosted-classifier"), Rows(X[:1000], y[:1000]))
    auc = roc_auc_score(y[1000:], model.predict_proba(X[1000:])[:, 1])
    assert auc > roc_auc_score(y[1000:], risks[1000:]) - 0.03


def test_boosted_model_without_a_tree_has_a_notice(make_task):
    task = make_task(model="boosted-classifier", size=2)
    for X, notice in ((np.ones((60, 2)), NO_TREE_NOTICE), (np.arange(120.0).reshape(60, 2), None)):
        statistics = compute_statistics(task, Rows(X, np.arange(60) // 30))
        assert kind_of(task).notice(task, statistics) == notice

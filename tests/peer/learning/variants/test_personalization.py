"""Tests of personalization, model selection and decision rules."""

from functools import partial

import numpy as np
import pytest
from sklearn.linear_model import LogisticRegression

from peer.demo.digits import COLUMNS, write_partitions
from peer.learning.encoded_dataset import Rows
from peer.learning.errors import DataError
from peer.learning.export.formats import load, serialize_model
from peer.learning.models import fit
from peer.learning.models.base import CohortInfo
from peer.learning.models.neural import NeuralRegression
from peer.learning.secagg.multi_step_algorithm import run_locally
from peer.learning.secagg.training import train
from peer.learning.training import local_baseline
from peer.learning.variants import personalization
from peer.learning.variants.model_selection import ModelVariants
from peer.learning.variants.offset_glm import OffsetGlm
from peer.tabular.loader import read_rows
from peer.worker.jobs import fit_local_model
from protocol.cards.task_drafts import draft_task, replace_task
from protocol.cards.tasks import Column, Target, Thresholds
from protocol.model_registry import KINDS
from scenarios.datasets import concatenate_rows

pytestmark = pytest.mark.slow_file

MODELS = (
    "lda", "ridge", "gaussian-nb", "logistic", "ridge-classifier", "qda", "multinomial-nb",
    "bernoulli-nb", "rff-ridge", "rff-ridge-classifier", "linear-sgd", "poisson", "svm",
    "mlp-classifier", "mlp-regressor",
)  # fmt: skip


def draw_site(model, slope, n, seed, cut=0.0):
    rng = np.random.default_rng(seed)
    X = rng.uniform(0, 2, (n, 3))
    score = (X - 1) @ [slope, 1.0, 0.0] + rng.normal(0, 0.4, n)
    return Rows(
        X, (score > cut).astype(np.int64) if KINDS[model].does == "classifies" else score + 10
    )


def build_variants(model, pooled, own):
    classes = ("no", "yes") if KINDS[model].does == "classifies" else ()
    task = draft_task(
        tuple(Column(name, False) for name in "abc"),
        Target("y", classes),
        model,
        KINDS[model].alpha,
    )
    return ModelVariants(fit_local_model(task, pooled), own, partial(fit_local_model, task))


@pytest.mark.parametrize("model", MODELS)
def test_personalized_model_fits_a_different_site_and_survives_export(model, tmp_path, monkeypatch):
    monkeypatch.setattr(local_baseline, "MIN_UPDATES", 5)
    variants, test = (
        build_variants(model, draw_site(model, 1, 200, 0), draw_site(model, -2, 150, 1)),
        draw_site(model, -2, 300, 2),
    )
    personalized, path = variants.get("personalized", threshold=0.4), tmp_path / "model.npz"
    assert variants.shared.score(test) < 0.6 < 0.8 < personalized.score(test)
    path.write_bytes(serialize_model(personalized, "npz", personalized.describe()))
    assert np.array_equal(load(path).predict(test.X), personalized.predict(test.X))


@pytest.mark.slow
def test_correction_and_threshold_reach_onnx_and_are_refused_by_skops():
    from tests.onnx_sessions import InferenceSession

    own = draw_site("qda", -2, 150, 1)
    model = build_variants("qda", draw_site("qda", 1, 200, 0), own).get(
        "personalized", threshold=0.1
    )
    labels, probabilities = InferenceSession(serialize_model(model, "onnx", model.describe())).run(
        None, {"rows": own.X}
    )
    assert np.allclose(probabilities, model.predict_proba(own.X))
    assert np.array_equal(labels == "yes", model.predict(own.X))
    with pytest.raises(DataError, match="local adjustments"):
        serialize_model(model, "skops", model.describe())


def test_solver_without_offset_equals_logistic_regression():
    rows = draw_site("lda", 1, 200, 0)
    coef = OffsetGlm(
        "softmax", rows.X - 1, np.zeros((200, 2)), np.eye(2)[rows.y], np.ones(200)
    ).fit(np.full(3, 2.0))
    assert coef[:, 1] - coef[:, 0] == pytest.approx(
        LogisticRegression(fit_intercept=False).fit(rows.X - 1, rows.y).coef_[0], abs=0.02
    )


@pytest.mark.parametrize(
    ("slope", "n", "expected"), [(1, 40, "shared"), (-2, 40, "personalized"), (-2, 3, "shared")]
)
def test_best_departs_from_the_shared_model_only_on_evidence(slope, n, expected):
    assert (
        build_variants(
            "ridge", draw_site("ridge", 1, 2000, 0), draw_site("ridge", slope, n, 3)
        ).best
        == expected
    )


def test_three_positives_change_the_prevalence_but_not_the_ranking():
    pooled = draw_site("lda", 1, 400, 0)
    variants = build_variants("lda", pooled, Rows(pooled.X, (np.arange(400) < 3).astype(np.int64)))
    assert np.array_equal(variants.get("best").coef, variants.shared.coef)
    assert variants.get("best").predict_proba(pooled.X)[:, 1].mean() < 0.1


def test_best_is_local_when_no_linear_correction_suffices():
    X = np.random.default_rng(0).normal(size=(300, 3))
    assert (
        build_variants(
            "qda", draw_site("qda", 1, 200, 0), Rows(X, (X[:, 0] * X[:, 1] > 0).astype(np.int64))
        ).best
        == "local"
    )


@pytest.mark.slow
def test_demo_devices_keep_the_digits_that_they_never_saw(tmp_path):
    write_partitions(tmp_path, ["a", "b", "c"])
    task = draft_task(
        tuple(Column(name, False) for name in COLUMNS),
        Target("digit", tuple("0123456789")),
        "lda",
        0.0,
    )
    *sites, test = (
        read_rows(task, str(tmp_path / f"{name}.csv"), {}) for name in ("a", "b", "c", "test")
    )
    shared = fit_local_model(task, concatenate_rows(sites))
    for own in sites:
        best, unseen = (
            ModelVariants(shared, own, partial(fit_local_model, task)).get("best"),
            np.setdiff1d(range(10), own.y),
        )
        assert best.score(test) >= 0.96
        swapped = Rows(own.X, own.y.min() + own.y.max() - own.y)
        changed = ModelVariants(shared, swapped, partial(fit_local_model, task)).get("best")
        assert changed.score(swapped) > 0.8
        assert np.allclose(
            changed.predict_proba(test.X)[:, unseen], shared.predict_proba(test.X)[:, unseen]
        )


@pytest.mark.parametrize("model", ["logistic", "ridge-classifier", "svm"])
def test_decision_rules_find_a_rare_class(model):
    rows = draw_site(model, 0.3, 2000, 0, cut=1.3)
    variants = build_variants(model, rows, rows)
    assert variants.shared.predict(rows.X)[rows.y == 1].mean() < 0.3
    balanced = variants.get(class_weight="balanced").predict(rows.X)
    assert min((balanced[rows.y == k] == k).mean() for k in (0, 1)) > 0.65
    assert np.array_equal(
        variants.get(threshold=0.15).predict(rows.X),
        variants.shared.predict_proba(rows.X)[:, 1] > 0.15,
    )


def draw_workshop(n, heat_deviation, load_slope, seed, heat_slope=0.5):
    rng = np.random.default_rng(seed)
    load, heat = rng.normal(0, 1, n), rng.normal(20, heat_deviation, n)
    power = 50 + load_slope * load + heat_slope * (heat - 20) + rng.normal(0, 2, n)
    return Rows(np.column_stack([load, heat]), power)


def personalize_workshop(model, own):
    """Personalize a model of which the other device's heat has a deviation of 5."""
    classes = ("low", "high") if KINDS[model].does == "classifies" else ()
    columns = (Column("load", False), Column("heat", False))
    task = draft_task(columns, Target("power", classes), model, KINDS[model].alpha)
    task = replace_task(task, privacy="sums", updates="batched", thresholds=Thresholds(1, 3))
    sites = [own, draw_workshop(320, 5, 4, 99)]
    if classes:
        sites = [Rows(rows.X, (rows.y > 50).astype(np.int64)) for rows in sites]
    runs = [train(task, rows, CohortInfo(2, k)) for k, rows in enumerate(sites)]
    shared = fit(task, run_locally(runs)[0]["statistics"])
    return ModelVariants(shared, sites[0], partial(fit_local_model, task)).get("personalized")


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("model", ["ridge", "rff-ridge"])
def test_noise_in_a_steady_column_gives_no_slope(model, seed):
    personalized = personalize_workshop(model, draw_workshop(96, 0.01, 8, seed))
    predicted = personalized.predict(np.array([[0.0, 28.0], [0.0, 12.0]]))
    assert predicted == pytest.approx([54, 46], abs=5)
    assert personalized.score(draw_workshop(300, 0.01, 8, 50)) > 0.88


@pytest.mark.parametrize("seed", range(3))
def test_noise_in_a_steady_column_does_not_turn_a_class_around(seed):
    personalized = personalize_workshop("lda", draw_workshop(96, 0.01, -8, seed))
    assert personalized.predict(np.array([[0.0, 32.0], [0.0, 8.0]])).tolist() == [1, 0]
    assert personalized.predict(np.array([[-2.0, 20.0], [2.0, 20.0]])).tolist() == [1, 0]


@pytest.mark.parametrize("model", ["ridge", "rff-ridge"])
@pytest.mark.parametrize(
    ("deviation", "slope"), [(2, 0.5), (0.3, 8)], ids=["varying column", "clear slope"]
)
def test_other_corrections_keep_their_numbers(model, deviation, slope, monkeypatch):
    own = draw_workshop(96, deviation, 8, 0, slope)
    restricted = personalize_workshop(model, own)
    monkeypatch.setattr(personalization, "restrict_basis", lambda shared, sample, basis: basis)
    assert np.array_equal(restricted.coef, personalize_workshop(model, own).coef)


def test_classifier_keeps_its_numbers_if_only_the_pooled_deviation_is_wider(monkeypatch):
    own = draw_workshop(96, 0.2, -8, 0)
    restricted = personalize_workshop("lda", own)
    monkeypatch.setattr(personalization, "restrict_basis", lambda shared, sample, basis: basis)
    assert np.array_equal(restricted.coef, personalize_workshop("lda", own).coef)


def test_hidden_unit_that_is_hardly_active_is_not_scaled_up():
    """The second unit is barely active in one own row, whose target is an outlier."""
    task = draft_task((Column("a", False),), Target("y", ()), "mlp-regressor")
    layers = [[[1.0, 1.0]], [5.0, -0.999], [[1.0], [0.0]], [-5.0], np.zeros((0, 0)), []]
    shared = NeuralRegression(task, np.zeros(1), {}, np.ones(1), *map(np.array, layers))
    a = np.linspace(-1, 1, 100)
    y = 3 * a + np.random.default_rng(0).normal(0, 0.5, 100) + 2 * (a == 1)
    personalized = ModelVariants(shared, Rows(a[:, None], y), None).get("personalized")
    assert personalized.predict(np.array([[2.0]])) == pytest.approx([6], abs=2)

"""Tests of personalization, model selection and decision rules."""

from functools import partial

import numpy as np
import pytest
from sklearn.linear_model import LogisticRegression

from peer.demo.digits import COLUMNS, write_partitions
from peer.learning.encoded_dataset import Rows
from peer.learning.errors import DataError
from peer.learning.export.formats import load, serialize_model
from peer.learning.training import local_baseline
from peer.learning.variants.model_selection import ModelVariants
from peer.learning.variants.offset_glm import OffsetGlm
from peer.tabular.loader import read_rows
from peer.worker.jobs import fit_local_model
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target
from protocol.model_registry import KINDS
from scenarios.datasets import concatenate_rows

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
    import onnxruntime

    own = draw_site("qda", -2, 150, 1)
    model = build_variants("qda", draw_site("qda", 1, 200, 0), own).get(
        "personalized", threshold=0.1
    )
    labels, probabilities = onnxruntime.InferenceSession(
        serialize_model(model, "onnx", model.describe())
    ).run(None, {"rows": own.X})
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

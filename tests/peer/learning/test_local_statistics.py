"""Tests of the layout, additivity and validation of sufficient statistics."""

from __future__ import annotations

from functools import partial, reduce

import numpy as np
import pytest

from peer.learning.encoded_dataset import Rows
from peer.learning.local_statistics import (
    MAX_STARTER,
    MAX_WEIGHT_NORM,
    StateRefused,
    compute_statistics,
    layout,
    validate,
)
from peer.learning.models import kind_of
from peer.learning.stats.sufficient_statistics import (
    estimate_peer_count,
    pack_triangle,
    pooled_rows,
    unpack_triangle,
)
from protocol.cards.tasks import Column
from protocol.merge_rules import apply_increments
from protocol.model_registry import CLASSIFIERS, KINDS, MODELS
from protocol.tensors import decode, encode

COLUMNS = ("temp", Column("rpm", True), Column("load", True, "%", 0.0, 100.0), "age")


def generate_rows(model: str, n: int = 40, seed: int = 1) -> Rows:
    random = np.random.default_rng(seed)
    X = random.uniform(0, 100, (n, 4))
    texts = (
        tuple(tuple(f"text {k}" for k in range(100)) for _ in range(4))
        if model == "categories"
        else ()
    )
    X = np.floor(X / 9.0) if texts else X
    X[random.random((n, 4)) < 0.3 * np.array([0, 1, 1, 0]) * KINDS[model].has_gaps] = np.nan
    return Rows(
        X, random.integers(0, 2, n) if model in CLASSIFIERS else random.normal(size=n), texts=texts
    )


@pytest.mark.parametrize("model", MODELS)
def test_statistics_match_layout_and_round_trip(make_task, model):
    task = make_task(columns=COLUMNS, model=model)
    found = compute_statistics(task, generate_rows(model))
    manifest = layout(task, "statistics")
    assert {n: a.shape for n, a in found.items()} == {s.name: s.shape for s in manifest.tensors}
    assert (float(found["rows"]), float(found["starter"])) == (40.0, 0.0)
    back = decode(manifest, encode(manifest, found, "f64", None), "f64")
    assert all(np.array_equal(found[n], back[n]) for n in found)
    validate(task, "statistics", found)


def test_shapes_match_documentation(make_task):
    shapes = {
        m: {
            s.name: s.shape
            for s in layout(make_task(columns=COLUMNS, model=m), "statistics").tensors
        }
        for m in MODELS
    }
    scalars = {"rows": (), "starter": ()}
    assert shapes["lda"] == scalars | {"counts": (2,), "sums": (2, 6), "second": (21,)}
    assert shapes["gaussian-nb"] == scalars | {"counts": (2,), "sums": (2, 6), "squares": (2, 4)}
    assert shapes["ridge"] == scalars | {"sums": (7,), "second": (28,)}
    assert shapes["logistic"] == scalars | {"counts": (2,), "sums": (6,), "squares": (4,)}
    weights = layout(make_task(columns=COLUMNS, model="logistic"), "weights")
    assert [(s.name, s.shape) for s in weights.tensors] == [("coef", (4, 2)), ("intercept", (2,))]


ADDITIVE_MODELS = [model for model in MODELS if not KINDS[model].is_boosted]


@pytest.mark.parametrize("model", ADDITIVE_MODELS)
def test_statistics_are_additive(make_task, model):
    task, rows = make_task(columns=COLUMNS, model=model), generate_rows(model, 90)
    whole = compute_statistics(task, rows)
    parts = [
        compute_statistics(task, rows.take(i)) for i in np.array_split(np.arange(90), [5, 5, 40])
    ]
    manifest = layout(task, "statistics")
    together = reduce(partial(apply_increments, manifest), parts)
    for name in whole:
        np.testing.assert_allclose(together[name], whole[name], rtol=1e-12, atol=1e-9)


def test_block_size_does_not_change_statistics(make_task, monkeypatch):
    task, rows = make_task(columns=COLUMNS), generate_rows("lda", 50)
    whole = compute_statistics(task, rows)
    monkeypatch.setattr("peer.learning.models.base.BLOCK_ROWS", 7)
    for name, value in compute_statistics(task, rows).items():
        np.testing.assert_allclose(value, whole[name], rtol=1e-12)


def test_packed_triangle_round_trips():
    square = np.arange(25.0).reshape(5, 5)
    square = square + square.T
    assert np.array_equal(unpack_triangle(pack_triangle(square)), square)
    assert pack_triangle(square)[:5].tolist() == square[0].tolist()


def test_starter_indicator_gives_peer_count(make_task):
    statistics = {"rows": np.array(25.0), "starter": np.array(0.25)}
    assert estimate_peer_count(statistics) == 4.0
    assert pooled_rows(statistics) == 100.0
    for unknown in (0.0, -0.1):
        assert estimate_peer_count({"rows": np.array(25.0), "starter": np.array(unknown)}) is None
        assert pooled_rows({"rows": np.array(25.0), "starter": np.array(unknown)}) is None
    assert estimate_peer_count({"rows": np.array(25.0), "starter": np.array(1.5)}) == 1.0


@pytest.mark.parametrize("model", ADDITIVE_MODELS)
def test_negative_transient_state_is_accepted(make_task, model):
    """An in-doubt exchange or a removal of rows can make an honest peer's state negative."""
    task = make_task(columns=COLUMNS, model=model)
    a, b = (
        compute_statistics(task, generate_rows(model, n, seed)) for n, seed in ((80, 1), (10, 2))
    )
    rules = {spec.name: spec.rule for spec in layout(task, "statistics").tensors}
    validate(
        task, "statistics", {n: 0.3 * b[n] - 0.6 * a[n] if rules[n] == "mean" else a[n] for n in a}
    )


@pytest.mark.parametrize("model", MODELS)
@pytest.mark.parametrize("evil", [np.nan, np.inf, 1e300])
def test_non_finite_and_huge_values_are_rejected(make_task, model, evil):
    task = make_task(columns=COLUMNS, model=model)
    good = compute_statistics(task, generate_rows(model))
    for name in good:
        bad = {n: a.copy() for n, a in good.items()}
        bad[name].flat[0] = evil
        with pytest.raises(StateRefused):
            validate(task, "statistics", bad)


@pytest.mark.parametrize("model", [m for m in MODELS if m in CLASSIFIERS])
def test_class_counts_must_sum_to_row_count(make_task, model):
    task = make_task(columns=COLUMNS, model=model)
    with pytest.raises(StateRefused, match="rows of all classes"):
        validate(
            task,
            "statistics",
            {**compute_statistics(task, generate_rows(model)), "rows": np.array(41.0)},
        )


@pytest.mark.parametrize(
    "model", ["lda", "ridge", "ridge-classifier", "qda", "pca", "truncated-svd"]
)
def test_inconsistent_presence_indicators_are_rejected(make_task, model):
    task = make_task(columns=COLUMNS, model=model)
    good = compute_statistics(task, generate_rows(model))
    for i in (4, 5):
        bad = {**good, "sums": good["sums"].copy()}
        bad["sums"][..., i] += 3.0
        with pytest.raises(StateRefused, match="presence"):
            validate(task, "statistics", bad)


def test_invalid_starter_and_wrong_shapes_are_rejected(make_task):
    task = make_task(columns=COLUMNS)
    good = compute_statistics(task, generate_rows("lda"))
    with pytest.raises(StateRefused, match="starter"):
        validate(task, "statistics", {**good, "starter": np.array(MAX_STARTER + 1)})
    with pytest.raises(StateRefused, match="not the arrays"):
        validate(task, "statistics", {n: a for n, a in good.items() if n != "second"})
    with pytest.raises(StateRefused, match="not the arrays"):
        validate(task, "statistics", {**good, "counts": np.zeros(3)})


def test_large_or_non_finite_weights_are_rejected(make_task):
    task = make_task(model="logistic")
    weights = {"coef": np.zeros((2, 2)), "intercept": np.zeros(2)}
    validate(task, "weights", weights)
    with pytest.raises(StateRefused, match="norm"):
        validate(task, "weights", {**weights, "coef": np.full((2, 2), MAX_WEIGHT_NORM)})
    with pytest.raises(StateRefused, match="finite"):
        validate(task, "weights", {**weights, "intercept": np.array([0.0, np.nan])})


@pytest.mark.parametrize(
    "model",
    ["lda", "ridge", "gaussian-nb", "logistic", "rff-ridge", "k-means", "pca", "mlp-regressor"],
)
def test_unlisted_category_percentage_is_reported(make_task, model):
    ward = Column("ward: other", False, source="ward", texts=("ICU",), is_other=True)
    task = make_task(columns=("temp", ward), model=model)
    X = np.column_stack([np.arange(50.0), np.arange(50) < 9])
    rows = Rows(X, np.arange(50) % 2 if model in CLASSIFIERS else np.arange(50.0))
    notice = kind_of(task).notice(task, compute_statistics(task, rows))
    assert notice == "18 % of all rows have a ward that is missing or that the task doesn't name"
    assert kind_of(task).notice(task, compute_statistics(task, rows.take(np.arange(9, 50)))) is None

"""Tests that federated scaling, imputation and one-hot encoding equal scikit-learn's on the pooled
data.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial, reduce
from typing import Any

import numpy as np
import pytest
from numpy.typing import NDArray
from sklearn.impute import SimpleImputer
from sklearn.preprocessing import MinMaxScaler, OneHotEncoder

from peer.core.tasks.reporting.consent_text import (
    describe_disclosure,
    describe_withdrawal,
    disclosure_summary,
)
from peer.learning.encoded_dataset import Rows
from peer.learning.errors import DataError
from peer.learning.fitted_models import Model
from peer.learning.local_statistics import (
    MAX_VALUE,
    StateRefused,
    compute_statistics,
    layout,
    validate,
)
from peer.learning.models import fit
from peer.learning.models.onehot import decode_categories, encode_category
from peer.learning.stats.pooled_moments import NothingLearned
from peer.tabular.loader import read_rows
from protocol.cards.tasks import Column, Task
from protocol.merge_rules import apply_increments, compute_increments, union
from protocol.wire import OutOfBounds
from tests.feature_arrays import read_features

Make = Callable[..., Task]
Floats = NDArray[np.float64]

RANGED = tuple(
    Column(name, name == "b", None, low, high)
    for name, low, high in (("a", 0.0, 10.0), ("b", -500.0, 1500.0), ("c", 0.0, 1.0))
)


def values(n: int, seed: int = 3) -> Floats:
    """Generate three skewed columns, with missing values in the second."""
    random = np.random.default_rng(seed)
    X = np.column_stack(
        [
            10.0 * random.beta(2, 5, n),
            300.0 * random.normal(size=n).clip(-1.5, 4.9),
            random.random(n) ** 3,
        ]
    )
    X[random.random(n) < 0.3, 1] = np.nan
    return X


def partition_rows(X: Floats, cuts: Sequence[int], weight: Floats | None = None) -> list[Rows]:
    return [
        Rows(
            X[part],
            np.zeros(len(part), dtype=np.int64),
            weight=None if weight is None else weight[part],
        )
        for part in np.split(np.arange(len(X)), cuts)
    ]


def merge_statistics(task: Task, parts: Sequence[Rows]) -> dict[str, Any]:
    """Compute the statistics that the devices converge to, merging each array by its rule."""
    manifest, own = layout(task, "statistics"), [compute_statistics(task, rows) for rows in parts]
    own[0]["starter"] = np.array(1.0)
    for statistics in own:
        validate(task, "statistics", statistics)
    together: dict[str, Any] = reduce(partial(apply_increments, manifest), own)
    return {
        s.name: together[s.name] / len(parts) if s.rule == "mean" else together[s.name]
        for s in manifest.tensors
    }


def fit_model(task: Task, parts: Sequence[Rows]) -> Model:
    return fit(task, merge_statistics(task, parts))


# Scaling


@pytest.mark.parametrize(
    "columns",
    [RANGED, tuple(Column(c.name, c.is_gappy) for c in RANGED)],
    ids=["ranges", "no ranges"],
)
def test_min_max_scaling_matches_sklearn(make_task: Make, columns: tuple[Column, ...]) -> None:
    X = values(200)
    X[:, 2] = 0.25  # a constant column
    model = fit_model(
        make_task(columns=columns, model="min-max-scaling"), partition_rows(X, [3, 90])
    )
    theirs = MinMaxScaler().fit(X)
    other = values(50, 8)
    filled = SimpleImputer().fit(X).transform(other)
    np.testing.assert_allclose(
        model.predict(other), theirs.transform(filled), rtol=1e-12, atol=1e-12
    )
    np.testing.assert_allclose(model.restored(model.predict(other)), filled, rtol=1e-12, atol=1e-12)
    np.testing.assert_allclose(model.arrays()["minimum"], theirs.data_min_, rtol=1e-12)
    np.testing.assert_allclose(model.arrays()["maximum"], theirs.data_max_, rtol=1e-12)
    assert model.outputs == ("a", "b", "c")


def test_missing_values_are_ignored_and_empty_columns_reported(make_task: Make) -> None:
    columns = (Column("a", True), Column("b", True, None, 0.0, 8.0), Column("c", True))
    X = np.array([[1.0, 2.0, np.nan], [3.0, np.nan, np.nan], [np.nan, 6.0, np.nan]])
    model = fit_model(
        make_task(columns=columns, model="min-max-scaling"), partition_rows(X, [1, 2])
    )
    assert model.arrays()["minimum"].tolist() == [1.0, 2.0, 0.0]
    assert model.arrays()["maximum"].tolist() == [3.0, 6.0, 0.0]
    assert model.about["columns_without_values"] == ["c"]
    assert model.predict(X)[:, :2].tolist() == [[0.0, 0.0], [1.0, 0.5], [0.5, 1.0]]


def test_zero_weight_rows_do_not_affect_extremes(make_task: Make) -> None:
    X, weight = values(60), np.ones(60)
    X[7, 0], weight[7] = 9.99, 0.0
    model = fit_model(
        make_task(columns=RANGED, model="min-max-scaling"), partition_rows(X, [20], weight)
    )
    assert model.arrays()["maximum"][0] == pytest.approx(np.delete(X[:, 0], 7).max())


def test_out_of_range_extremes_are_rejected(make_task: Make) -> None:
    for columns, evil in ((RANGED, 1.1), (("a", "b", "c"), MAX_VALUE * 1.1)):
        task = make_task(columns=columns, model="min-max-scaling")
        good = (
            compute_statistics(task, partition_rows(values(30), [])[0])
            if columns is RANGED
            else compute_statistics(task, Rows(np.ones((9, 3)), np.zeros(9)))
        )
        for name in ("minima", "maxima"):
            with pytest.raises(StateRefused, match="outside the task's range"):
                validate(task, "statistics", {**good, name: good[name] * 0 + evil})


def test_disclosure_mentions_values_of_single_rows(make_task: Make) -> None:
    assert "of single rows" in describe_disclosure(
        make_task(columns=RANGED, model="min-max-scaling")
    )
    assert "Every text" in describe_disclosure(make_task(columns=("a",), model="categories"))
    assert "single rows" not in describe_disclosure(make_task(columns=RANGED, model="imputation"))


def test_disclosure_and_unlearning_text_depend_on_model(make_task: Make) -> None:
    texts = (Column("hall", False, source="room", texts=("hall",)), Column("temp", False))
    exact, counted, trained, groups = (
        make_task(columns=columns, model=model)
        for columns, model in (
            (("a",), "lda"),
            (texts, "lda"),
            (("a",), "logistic"),
            (("a",), "k-means"),
        )
    )
    assert disclosure_summary(exact) == {
        "sums": 7,
        "bytes": 56,
        "weights": 0,
        "scores": 0,
        "texts": None,
        "shows": None,
        "is_own_seen": True,
        "is_exact": True,
    }
    assert disclosure_summary(counted)["texts"] == "pair"
    assert disclosure_summary(trained)["weights"] == 4
    assert [disclosure_summary(task)["is_exact"] for task in (counted, trained, groups)] == [
        True,
        False,
        True,
    ]
    assert "rebuild their model without its rows" in describe_withdrawal(exact)
    assert "afresh without its rows" in describe_withdrawal(trained)
    assert "afresh without its rows" in describe_withdrawal(groups)
    assert "some of it may stay" in describe_withdrawal(replace(trained, protocol="robust"))


# Imputation


def test_mean_imputation_matches_sklearn(make_task: Make) -> None:
    X, weight = values(200), np.random.default_rng(1).integers(0, 4, 200).astype(float)
    model = fit_model(
        make_task(columns=RANGED, model="imputation"), partition_rows(X, [3, 90], weight)
    )
    theirs = SimpleImputer().fit(np.repeat(X, weight.astype(int), axis=0))
    np.testing.assert_allclose(model.predict(X), theirs.transform(X), rtol=1e-12, atol=1e-10)


@pytest.mark.parametrize("count", [1, 2, 7, 200, 201, 5000])
@pytest.mark.parametrize("size", [8, 256])
def test_median_is_accurate_to_one_bin(make_task: Make, count: int, size: int) -> None:
    X = values(count)
    X[0, 1] = 17.0
    model = fit_model(
        make_task(columns=RANGED, model="imputation", strategy="median", size=size),
        partition_rows(X, [1, 1 + count // 2]),
    )
    part = np.array([10.0, 2000.0, 1.0]) / size
    assert (
        np.abs(model.fill - SimpleImputer(strategy="median").fit(X).statistics_)
        <= part * (1 + 1e-9)
    ).all()


def test_median_of_two_clusters_is_their_midpoint(make_task: Make) -> None:
    X = np.repeat([[1.0], [9.0]], 50, axis=0)
    task = make_task(columns=RANGED[:1], model="imputation", strategy="median", size=100)
    assert fit_model(task, partition_rows(X, [50])).fill == pytest.approx(
        SimpleImputer(strategy="median").fit(X).statistics_, abs=0.1
    )
    assert fit_model(task, partition_rows(X[:-1], [50])).fill == pytest.approx([1.0], abs=0.1)


def test_mode_matches_sklearn_with_one_bin_per_integer(make_task: Make) -> None:
    random = np.random.default_rng(4)
    columns = tuple(
        Column(f"c{k}", k == 1, None, low, high)
        for k, (low, high) in enumerate([(0.0, 255.0), (-20.0, 30.0), (1.0, 2.0)])
    )
    for seed in range(20):
        X = np.column_stack(
            [random.integers(0, 256, 90), random.integers(-20, 31, 90), random.integers(1, 3, 90)]
        ).astype(float)
        X[random.random(90) < 0.3, 1] = np.nan
        model = fit_model(
            make_task(columns=columns, model="imputation", strategy="most-frequent"),
            partition_rows(X, [seed + 1, 60]),
        )
        np.testing.assert_allclose(
            model.fill,
            SimpleImputer(strategy="most_frequent").fit(X).statistics_,
            rtol=1e-9,
            atol=1e-9,
        )


def test_histogram_strategies_require_range(make_task: Make) -> None:
    for strategy in ("median", "most-frequent"):
        with pytest.raises(
            OutOfBounds,
            match=f"{strategy} imputation needs each column's range, and b has no low and high",
        ):
            make_task(columns=(RANGED[0], "b"), model="imputation", strategy=strategy)
    make_task(columns=("a", "b"), model="imputation")
    with pytest.raises(OutOfBounds, match="196,608 histogram bins"):
        make_task(columns=RANGED, model="imputation", strategy="median", size=2**16)


def test_empty_column_is_reported(make_task: Make) -> None:
    for strategy in ("mean", "median", "most-frequent"):
        X = values(40)
        X[:, 1] = np.nan
        model = fit_model(
            make_task(columns=RANGED, model="imputation", strategy=strategy),
            partition_rows(X, [20]),
        )
        assert model.about["columns_without_values"] == ["b"]
        assert model.fill[1] == 500.0  # This is the midpoint of the column's range.


def test_histogram_must_sum_to_row_count(make_task: Make) -> None:
    task = make_task(columns=RANGED, model="imputation", strategy="median")
    good = compute_statistics(task, partition_rows(values(30), [])[0])
    validate(task, "statistics", good)
    bins = good["bins"].copy()
    bins[2, 0] += 1.0
    with pytest.raises(StateRefused, match="bins of a column"):
        validate(task, "statistics", {**good, "bins": bins})


# Categories

COLOURS = ["red", "blue", "", "grün", "red", "日本", "blue", "Ärger", "zebra", "n/a?"]
SIZES = ["3", "3.0", "10", "2", "large", "2", "na", "10", "large", "x"]


def table(colours: Sequence[str], sizes: Sequence[str]) -> str:
    return "colour;size\n" + "".join(f"{a};{b}\n" for a, b in zip(colours, sizes, strict=True))


def test_one_hot_encoding_matches_sklearn(make_task: Make, make_file: Callable[..., str]) -> None:
    task = make_task(columns=(Column("colour", True), Column("size", True)), model="categories")
    parts = [
        read_rows(task, make_file(table(COLOURS[part], SIZES[part]), f"{k}.csv"), {})
        for k, part in enumerate((slice(0, 4), slice(4, 10)))
    ]
    model = fit_model(task, parts)
    # The reader treats missing values as no category, and 3 and 3.0 as the same one.
    pooled = [
        ["red", "3"],
        ["blue", "3"],
        [None, "10"],
        ["grün", "2"],
        ["red", "large"],
        ["日本", "2"],
        ["blue", None],
    ]
    pooled += [["Ärger", "10"], ["zebra", "large"], ["n/a?", "x"]]
    known = [sorted({row[j] for row in pooled if row[j] is not None}) for j in (0, 1)]
    theirs = OneHotEncoder(categories=known, handle_unknown="ignore", sparse_output=False).fit(
        np.array(pooled, dtype=object)
    )
    assert [list(words) for words in model.words()] == [list(found) for found in theirs.categories_]
    X = read_features(task, make_file(table(COLOURS, SIZES)), {}, model.words())
    assert np.array_equal(model.predict(X), theirs.transform(np.array(pooled, dtype=object)))
    assert model.outputs == (
        "colour_blue",
        *(f"colour_{c}" for c in ("grün", "n/a?", "red", "zebra", "Ärger", "日本")),
        *(f"size_{s}" for s in ("10", "2", "3", "large", "x")),
    )
    stranger = read_features(task, make_file(table(["pink", "red"], ["", "2"])), {}, model.words())
    assert model.predict(stranger).sum(axis=1).tolist() == [0.0, 2.0]


def test_category_encoding_round_trips_and_preserves_order() -> None:
    words = sorted(["a", "aa", "b", "é", "z" * 64, "日" * 21, "A", " x", "aaaaaaa"])
    rows = np.array([encode_category(word) for word in words])
    assert decode_categories(rows) == tuple(words)
    assert np.array_equal(union(rows, rows), rows)


def test_reader_rejects_too_many_categories(make_task: Make, make_file: Callable[..., str]) -> None:
    task = make_task(columns=("colour", "size"), model="categories", size=3)
    source = make_file(table(["a", "b", "a", "c", "d"], ["x"] * 5))
    with pytest.raises(
        DataError, match=r"Line 6 of rows.csv: 'd' in colour exceeds the 3 categories"
    ) as caught:
        read_rows(task, source, {})
    assert (
        caught.value.next
        == "merge rare categories in the file, or ask for a task with a larger size"
    )


def test_reader_shortens_long_and_cleans_unprintable_categories(
    make_task: Make, make_file: Callable[..., str]
) -> None:
    task = make_task(columns=("colour", "size"), model="categories")
    colours = read_rows(
        task, make_file(table(["x" * 65, "x" * 66, "a\x1b[31m"], ["x"] * 3)), {}
    ).texts[0]
    assert len(set(colours)) == 3
    assert all(len(colour.encode()) <= 64 and colour.isprintable() for colour in colours)


def test_category_overflow_across_peers_is_reported(make_task: Make) -> None:
    task = make_task(columns=("colour",), model="categories", size=3)
    parts = [
        Rows(np.array([[0.0], [1.0]]), np.zeros(2), texts=(words,))
        for words in (("d", "b"), ("a", "c"))
    ]
    model = fit_model(task, parts)
    assert model.words() == (("a", "b", "c"),)
    assert model.about["notice"].startswith(
        "colour has 3 categories, all that the card has room for"
    )
    assert "notice" not in fit_model(task, parts[:1]).about


def test_malformed_category_arrays_are_rejected(make_task: Make) -> None:
    task = make_task(columns=("colour",), model="categories", size=3)
    good = compute_statistics(
        task, Rows(np.array([[0.0], [1.0]]), np.zeros(2), texts=(("a", "b"),))
    )
    validate(task, "statistics", good)
    for first, says in (
        (np.flip(good["categories"][0], axis=0), "distinct, in order"),
        (good["categories"][0] + 0.5, "distinct, in order|not encoded text"),
        (
            np.array([encode_category("a") - 0.5, encode_category("b"), encode_category("c")]),
            "not encoded text",
        ),
        (
            np.array([encode_category("a") * 0 - 1.0, encode_category("b"), encode_category("c")]),
            "not encoded text",
        ),
        (
            np.array(
                [
                    np.full(11, 2.0**47),
                    *good["categories"][0][:0],
                    encode_category("ÿ"),
                    encode_category("ü"),
                ]
            )[[2, 1, 0]],
            "not printable|in order",
        ),
    ):
        with pytest.raises(StateRefused, match=says):
            validate(task, "statistics", {**good, "categories": first[None]})
    control = np.array([encode_category("a\tb"), encode_category("b"), encode_category("c")])
    with pytest.raises(StateRefused, match="not printable"):
        validate(task, "statistics", {**good, "categories": control[None]})


def test_invalid_categorical_tasks_are_rejected(make_task: Make) -> None:
    text = Column("colour", False, is_category=True)
    with pytest.raises(OutOfBounds, match="colour holds categories, which lda does not support"):
        make_task(columns=("a", text))
    with pytest.raises(OutOfBounds, match="no range"):
        Column("colour", False, None, 0.0, 1.0, True).validate()
    with pytest.raises(OutOfBounds, match="20,000 categories"):
        make_task(columns=("a", "b"), model="categories", size=10_000)


# Common behaviour


@pytest.mark.parametrize("model", ["min-max-scaling", "imputation"])
def test_fit_without_rows_raises(make_task: Make, model: str) -> None:
    task = make_task(columns=RANGED, model=model)
    with pytest.raises(NothingLearned):
        fit_model(task, [Rows(np.empty((0, 3)), np.empty(0))])


def test_exchange_merges_extremes_and_averages_row_counts(make_task: Make) -> None:
    task = make_task(columns=RANGED, model="min-max-scaling")
    manifest = layout(task, "statistics")
    a, b = (compute_statistics(task, rows) for rows in partition_rows(values(30), [10]))
    after_a, after_b = (
        apply_increments(manifest, a, compute_increments(manifest, a, b, 0.5)),
        apply_increments(manifest, b, compute_increments(manifest, b, a, 0.5)),
    )
    assert all(np.array_equal(after_a[name], after_b[name]) for name in after_a)
    assert float(after_a["rows"]) == 15.0
    np.testing.assert_array_equal(
        after_a["minima"], compute_statistics(task, partition_rows(values(30), [])[0])["minima"]
    )

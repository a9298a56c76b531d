"""Tests of the estimators: scikit-learn's contract, missing values, sample weights, partial fits,
searches and backends.
"""

from __future__ import annotations

import warnings
from functools import cache, partial
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import polars as pl
import pytest
from sklearn.base import clone
from sklearn.calibration import CalibratedClassifierCV
from sklearn.compose import ColumnTransformer, TransformedTargetRegressor
from sklearn.datasets import load_breast_cancer, load_diabetes, load_iris
from sklearn.decomposition import PCA
from sklearn.discriminant_analysis import LinearDiscriminantAnalysis
from sklearn.ensemble import BaggingClassifier
from sklearn.exceptions import NotFittedError
from sklearn.feature_selection import SelectFromModel
from sklearn.impute import SimpleImputer
from sklearn.linear_model import LogisticRegression, Ridge, SGDClassifier, SGDRegressor
from sklearn.model_selection import (
    FixedThresholdClassifier,
    GridSearchCV,
    TunedThresholdClassifierCV,
    cross_val_predict,
)
from sklearn.multiclass import OneVsRestClassifier
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import MinMaxScaler, OneHotEncoder, StandardScaler
from sklearn.utils.estimator_checks import check_estimator

from chinwag.estimators import task_from_arrays as inmemory
from chinwag.estimators.backend_interface import (
    NetworkUnavailable,
    NetworkWarning,
    ProgressCallback,
    StoppingCriteria,
    TrainingResult,
)
from chinwag.estimators.gossip_estimators import (
    GossipClassifier,
    GossipClusterer,
    GossipRegressor,
    GossipTransformer,
)
from peer.learning.export.formats import load
from peer.learning.local_statistics import compute_statistics
from protocol.model_registry import TABLE_KINDS

pytestmark = pytest.mark.slow_file

ESTIMATORS: dict[str, Any] = {
    "classifies": GossipClassifier,
    "estimates": GossipRegressor,
    "transforms": GossipTransformer,
    "clusters": GossipClusterer,
}

FEW_TREES = {"size": 4, "depth": 2, "learning_rate": 0.5, "column_fraction": 1.0}

CHECKED = [
    *(
        ESTIMATORS[kind.does](name)
        for name, kind in TABLE_KINDS.items()
        if name != "qda" and kind.does != "clusters" and not kind.is_boosted
    ),
    *(
        ESTIMATORS[kind.does](name, settings=FEW_TREES)
        for name, kind in TABLE_KINDS.items()
        if kind.is_boosted
    ),
    # QDA needs regularization when a class has fewer rows than columns.
    GossipClassifier("qda", alpha=0.001),
    GossipClassifier(personalize="auto"),
    GossipRegressor(personalize="auto"),
    GossipClusterer(),
    *(
        ESTIMATORS[kind.does](name, settings={"size": 3})
        for name, kind in TABLE_KINDS.items()
        if kind.does == "clusters"
    ),
    *(
        GossipTransformer("imputation", settings={"strategy": strategy})
        for strategy in ("median", "most-frequent")
    ),
]
"""One estimator per registered model, so that new models are checked automatically."""


@cache
def list_checks_skipped_by_sklearn() -> frozenset[str]:
    """Return the checks that scikit-learn skips for its own meta-estimators in this environment."""
    reference = [
        TransformedTargetRegressor(Ridge()),
        BaggingClassifier(LogisticRegression(), 2),
        SelectFromModel(LogisticRegression()),
    ]
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        found = [
            result
            for each in reference
            for result in check_estimator(each, on_fail=None, on_skip=None)
        ]
    return frozenset(result["check_name"] for result in found if result["status"] == "skipped")


@pytest.fixture
def is_brief(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shorten MLP training thirtyfold, since the sixty fits test the API contract rather than
    accuracy.
    """
    for name in ("MIN_UPDATES", "MAX_UPDATES"):
        monkeypatch.setattr(f"peer.learning.training.local_baseline.{name}", 10)


@pytest.mark.usefixtures("is_brief")
@pytest.mark.parametrize("estimator", CHECKED, ids=repr)
@pytest.mark.slow
def test_estimator_passes_sklearn_checks(estimator: Any) -> None:
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        results = check_estimator(estimator, on_fail=None, on_skip=None)
    assert len(results) > 50
    failures = {
        r["check_name"]: repr(r["exception"])
        for r in results
        if r["status"] not in ("passed", "skipped")
    }
    assert failures == {}
    assert {
        r["check_name"] for r in results if r["status"] == "skipped"
    } <= list_checks_skipped_by_sklearn()


@pytest.mark.parametrize(
    ("make", "own"), [(GossipClassifier, SGDClassifier), (GossipRegressor, SGDRegressor)]
)
@pytest.mark.slow
def test_wrapping_custom_estimator_adds_no_check_failures(make: Any, own: Any) -> None:
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        actual, reference = (
            check_estimator(e, on_fail=None, on_skip=None)
            for e in (make(own(random_state=0)), own(random_state=0))
        )
    failed = [
        {r["check_name"] for r in results if r["status"] == "failed"}
        for results in (actual, reference)
    ]
    # For SGD, weighting a row differs from repeating it. scikit-learn expects this failure.
    assert failed[0] == {"check_sample_weight_equivalence_on_dense_data"}
    assert failed[0] <= failed[1]
    assert {
        r["check_name"] for r in actual if r["status"] == "skipped"
    } <= list_checks_skipped_by_sklearn()


@pytest.mark.parametrize("method", ["fit", "partial_fit"])
def test_local_custom_regressor_matches_sklearn(method):
    X = np.random.default_rng(0).normal(size=(50, 2))
    estimators = GossipRegressor(SGDRegressor(random_state=0)), SGDRegressor(random_state=0)
    np.testing.assert_allclose(
        *(getattr(estimator, method)(X, X[:, 0]).predict(X) for estimator in estimators)
    )


@pytest.mark.slow
def test_only_array_api_check_is_skipped() -> None:
    assert list_checks_skipped_by_sklearn() <= {"check_array_api_input"}


# Local fitting


def test_local_fit_matches_sklearn() -> None:
    X, y = load_breast_cancer(return_X_y=True)
    actual, reference = GossipClassifier("lda").fit(X, y), LinearDiscriminantAnalysis().fit(X, y)
    assert np.allclose(actual.predict_proba(X), reference.predict_proba(X), atol=1e-6)
    assert np.allclose(actual.decision_function(X), reference.decision_function(X), rtol=1e-6)
    X, y = load_diabetes(return_X_y=True)
    actual, reference = (
        GossipRegressor("ridge", alpha=1e-3).fit(X, y),
        Ridge(alpha=1e-3 * len(X)).fit(X, y),
    )
    assert np.allclose(actual.predict(X), reference.predict(X), rtol=1e-6)


def test_missing_values_are_mean_imputed() -> None:
    X, y = load_iris(return_X_y=True)
    holes = np.where(np.random.default_rng(1).random(X.shape) < 0.2, np.nan, X)
    actual = GossipClassifier("lda").fit(holes, y)
    reference = make_pipeline(SimpleImputer(), LinearDiscriminantAnalysis()).fit(holes, y)
    assert np.allclose(actual.predict_proba(holes), reference.predict_proba(holes), atol=1e-6)


@pytest.mark.parametrize(
    ("weights", "problem"),
    [
        ([1, 1], "shape"),
        ([[1], [1], [1]], "shape"),
        ([1, np.nan, 1], "NaN"),
        ([1, -1, 1], "Negative"),
        (0, "non-zero"),
    ],
)
def test_unusable_sample_weights_are_refused(weights, problem) -> None:
    with pytest.raises(ValueError, match=problem):
        GossipRegressor().fit([[0.0], [1.0], [2.0]], [0.0, 1.0, 4.0], sample_weight=weights)


def test_scalar_sample_weight_applies_to_every_row() -> None:
    X = [[0.0], [1.0], [2.0]]
    y = [0.0, 1.0, 4.0]
    scalar = GossipRegressor(alpha=1.0).fit(X, y, sample_weight=3)
    listed = GossipRegressor(alpha=1.0).fit(X, y, sample_weight=[3, 3, 3])
    assert scalar.predict(X) == pytest.approx(listed.predict(X))


def test_sample_weight_equals_row_repetition() -> None:
    X, y = load_diabetes(return_X_y=True)
    times = np.random.default_rng(2).integers(0, 4, len(X))
    weighted = GossipRegressor().fit(X, y, sample_weight=times)
    repeated = GossipRegressor().fit(np.repeat(X, times, axis=0), np.repeat(y, times))
    assert np.allclose(weighted.predict(X), repeated.predict(X), rtol=1e-9)


@pytest.mark.parametrize("model", ["lda", "gaussian-nb"])
def test_partial_fit_matches_single_fit(model: str) -> None:
    X, y = load_iris(return_X_y=True)
    holes = np.where(np.random.default_rng(3).random(X.shape) < 0.1, np.nan, X)
    parts = GossipClassifier(model).partial_fit(X[:60], y[:60], classes=[0, 1, 2])
    assert list(parts.predict(X[60:70])) == [1] * 10
    assert (parts.predict_proba(X)[:, 2] == 0.0).all(), "of the third class there is no row yet"
    parts.partial_fit(holes[60:], y[60:])
    whole = GossipClassifier(model).fit(np.concatenate([X[:60], holes[60:]]), y)
    assert np.allclose(parts.predict_proba(X), whole.predict_proba(X), atol=1e-9)


def test_partial_fit_rejects_new_missing_values_and_classes() -> None:
    X, y = load_iris(return_X_y=True)
    actual = GossipClassifier().fit(X[:100], y[:100])
    X[120, 2] = np.nan
    with pytest.raises(ValueError, match="x2 has missing values"):
        actual.partial_fit(X[100:], y[100:] % 2)
    with pytest.raises(ValueError, match="not among the classes"):
        actual.partial_fit(X[:20], np.full(20, 7))


@pytest.mark.parametrize(
    "model",
    ["standard-scaling", "min-max-scaling", "imputation", "categories", "pca", "truncated-svd"],
)
def test_partial_fit_accepts_rows_outside_initial_range(model: str) -> None:
    first, later = (
        np.array([[1.0, 2.0], [2.0, 3.0], [3.0, 9.0]]),
        np.array([[100.0, -50.0], [np.nan, 4.0], [300.0, 4.0]]),
    )
    parts, whole = (GossipTransformer(model) for _ in range(2))
    parts.partial_fit(first).partial_fit(later)
    whole.fit(np.concatenate([first, later]))
    assert np.allclose(parts.transform(later), whole.transform(later))
    assert not hasattr(
        GossipTransformer("imputation", settings={"strategy": "median"}), "partial_fit"
    )


def test_gradient_models_have_no_partial_fit() -> None:
    assert not hasattr(GossipClassifier("logistic"), "partial_fit")
    assert hasattr(GossipClassifier("lda"), "partial_fit")


def test_invalid_model_or_settings_raise_helpful_errors() -> None:
    X, y = load_iris(return_X_y=True)
    with pytest.raises(ValueError, match="ridge estimates; a model that classifies is one of lda"):
        GossipClassifier("ridge").fit(X, y)
    with pytest.raises(ValueError, match="no model 'lad'"):
        GossipClassifier("lad").fit(X, y)
    with pytest.raises(ValueError, match="no model 'Gaussian_NB' \\(did you mean gaussian-nb"):
        GossipClassifier("Gaussian_NB").fit(X, y)
    with pytest.raises(ValueError, match="no setting 'sise'"):
        GossipClassifier("lda", settings={"sise": 3}).fit(X, y)
    with pytest.raises(ValueError, match=r"^size: an integer is needed"):
        GossipTransformer("pca", settings={"size": "big"}).fit(X)
    with pytest.raises(ValueError, match="settings are given by name"):
        GossipTransformer("pca", settings=2).fit(X)
    with pytest.raises(ValueError, match="beyond 1e"):
        GossipClassifier("lda").fit(X * 1e60, y)


@pytest.mark.slow
def test_settings_accept_numpy_scalars_and_integer_hidden_size() -> None:
    X, y = load_iris(return_X_y=True)
    assert GossipTransformer("pca", settings={"size": np.int64(3)}).fit_transform(X).shape == (
        150,
        3,
    )
    actual = GossipClassifier("mlp-classifier", settings={"hidden": 8}).fit(X, y)
    assert actual.task_.setting("hidden", ()) == (8,)


@pytest.mark.parametrize(
    "names", [["a", "b", "", "d"], ["a", "b", "target", "d"], ["a", "b", "x" * 200, "d"]]
)
def test_invalid_column_names_are_replaced_by_indices(names: list[str]) -> None:
    X, y = load_iris(return_X_y=True)
    frame = pd.DataFrame(X, columns=names)
    actual = GossipClassifier().fit(frame, y)
    assert list(actual.feature_names_in_) == names
    assert [column.name for column in actual.task_.columns] == ["x0", "x1", "x2", "x3"]
    assert actual.score(frame, y) > 0.9


@pytest.mark.parametrize(
    ("labels", "told"),
    [
        (np.array([5, 7, 9]), ("5", "7", "9")),
        (np.array([False, True]), ("False", "True")),
        (np.array(["Löwe", "no", "yes"]), ("Löwe", "no", "yes")),
        (np.array(["", "no", "yes"]), ("0", "1", "2")),
        (np.array(["1", "1.0"]), ("0", "1")),
    ],
)
def test_classes_use_label_text_when_valid(labels: Any, told: tuple[str, ...]) -> None:
    X, y = load_iris(return_X_y=True)
    given = labels[y % len(labels)]
    actual = GossipClassifier("lda").fit(X, given)
    assert actual.task_.target.classes == told
    assert np.array_equal(actual.classes_, labels)
    assert set(actual.predict(X)) <= set(labels)


@pytest.mark.parametrize("form", ["safetensors", "npz"])
def test_exported_model_round_trips(form: str, tmp_path: Path) -> None:
    X, y = load_iris(return_X_y=True, as_frame=True)
    actual = GossipClassifier("lda").fit(X, y)
    actual.export(tmp_path / f"irises.{form}")
    again = load(tmp_path / f"irises.{form}")
    assert np.array_equal(again.predict_proba(X.to_numpy()), actual.predict_proba(X))
    assert [column.name for column in again.task.columns] == list(X.columns)


def test_export_rejects_unknown_format_and_custom_or_unfitted_model(tmp_path: Path) -> None:
    X, y = load_iris(return_X_y=True)
    with pytest.raises(ValueError, match=r"\.safetensors or \.npz or \.onnx or \.skops"):
        GossipClassifier("lda").fit(X, y).export(tmp_path / "irises.pkl")
    with pytest.raises(ValueError, match="not SGDClassifier"):
        GossipClassifier(SGDClassifier()).fit(X, y).export(tmp_path / "irises.npz")
    with pytest.raises(NotFittedError):
        GossipClassifier("lda").export(tmp_path / "irises.npz")


# Data frames, pipelines and searches


@pytest.mark.parametrize("frames", [pd, pl])
def test_frames_preserve_feature_names_and_labels(frames: Any) -> None:
    X, y = load_iris(return_X_y=True)
    frame = frames.DataFrame({f"c{k}": X[:, k] for k in range(4)})
    labels = np.array(["setosa", "versicolor", "virginica"])[y]
    actual = GossipClassifier().fit(frame, labels)
    assert list(actual.feature_names_in_) == ["c0", "c1", "c2", "c3"]
    assert set(actual.predict(frame)) == set(labels)
    with pytest.raises(ValueError, match="feature names"):
        actual.predict(frames.DataFrame({f"d{k}": X[:, k] for k in range(4)}))


def test_category_limit_adapts_to_data_unless_set() -> None:
    X = pd.DataFrame({"target": [f"t{k:03}" for k in range(100)]})
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        every = GossipTransformer("categories").fit(X)
    assert np.array_equal(every.transform(X), np.eye(100))
    assert every.get_feature_names_out()[0] == "target_t000", (
        "nothing is predicted, so a column may be called that"
    )
    with pytest.warns(
        UserWarning, match="target has 20 categories, all that the card has room for"
    ):
        few = GossipTransformer("categories", settings={"size": 20}).fit(X)
    assert few.transform(X).shape == (100, 20)
    with pytest.raises(ValueError, match="a column has 20,000 distinct categories"):
        GossipTransformer("categories").fit(pd.DataFrame({"id": [f"t{k}" for k in range(20_000)]}))


def test_categories_are_one_hot_encoded() -> None:
    X = pd.DataFrame({"colour": ["red", "blue", None, "red"], "number": [3, 3.0, 10, 3]})
    actual = GossipTransformer("categories").set_output(transform="pandas").fit(X)
    assert list(actual.get_feature_names_out()) == [
        "colour_blue",
        "colour_red",
        "number_10",
        "number_3",
    ]
    assert actual.transform(X).to_numpy().tolist() == [
        [0, 1, 0, 1],
        [1, 0, 0, 1],
        [0, 0, 1, 0],
        [0, 1, 0, 1],
    ]
    unknown = pd.DataFrame({"colour": ["green"], "number": [3]})
    assert actual.transform(unknown).to_numpy().tolist() == [[0, 0, 0, 1]]
    reference = OneHotEncoder(sparse_output=False).fit(X[["colour"]].dropna())
    assert np.array_equal(
        reference.transform(X[["colour"]][:2]), actual.transform(X).to_numpy()[:2, :2]
    )


@pytest.mark.parametrize(
    ("model", "theirs"),
    [("standard-scaling", StandardScaler()), ("min-max-scaling", MinMaxScaler())],
)
def test_scalers_preserve_names_and_invert(model: str, theirs: Any) -> None:
    X, _ = load_iris(return_X_y=True, as_frame=True)
    actual = GossipTransformer(model).set_output(transform="polars").fit(X)
    assert actual.transform(X).columns == list(X.columns)
    assert np.allclose(actual.transform(X).to_numpy(), theirs.fit_transform(X))
    assert np.allclose(actual.inverse_transform(actual.transform(X)), X)
    with pytest.raises(ValueError, match="X has 3 columns, and transform makes 4"):
        actual.inverse_transform(X.to_numpy()[:, :3])
    with pytest.raises(NotFittedError):
        clone(actual).inverse_transform(X)


def test_pca_and_its_inverse_match_sklearn() -> None:
    X, _ = load_iris(return_X_y=True)
    actual, reference = GossipTransformer("pca", settings={"size": 3}).fit(X), PCA(3).fit(X)
    assert np.allclose(actual.transform(X), reference.transform(X), atol=1e-6)
    assert np.allclose(
        actual.inverse_transform(actual.transform(X)),
        reference.inverse_transform(reference.transform(X)),
    )
    assert list(actual.get_feature_names_out()) == ["component_1", "component_2", "component_3"]


@pytest.mark.slow
def test_iterative_fit_is_independent_of_row_order() -> None:
    X, y = load_iris(return_X_y=True)
    order = np.random.default_rng(5).permutation(len(X))
    one, other = (
        GossipClassifier("mlp-classifier").fit(X[o], y[o]) for o in (np.arange(len(X)), order)
    )
    assert np.array_equal(one.predict_proba(X), other.predict_proba(X))


def test_estimator_works_in_pipeline_and_grid_search() -> None:
    X, y = load_breast_cancer(return_X_y=True)
    line = make_pipeline(
        ColumnTransformer([("scaled", StandardScaler(), slice(0, 10))]), GossipClassifier("lda")
    )
    search = GridSearchCV(line, {"gossipclassifier__model": ["lda", "gaussian-nb"]}).fit(X, y)
    assert search.best_params_ == {"gossipclassifier__model": "lda"}
    assert search.score(X, y) > 0.9


# Backends


class EchoNetwork:
    """A fake backend that returns the statistics of the submitted rows."""

    def __init__(self) -> None:
        self.asked: list[tuple[int, StoppingCriteria]] = []

    def __deepcopy__(self, memo: Any) -> EchoNetwork:
        """Share this instance with clones of the estimator."""
        return self

    def card(self) -> None:
        return None

    def learn(
        self,
        task: Any,
        rows: Any,
        criteria: StoppingCriteria,
        told: ProgressCallback,
        *,
        is_partial: bool,
    ) -> TrainingResult:
        self.asked.append((len(rows), criteria))
        told("waiting")
        statistics = {**compute_statistics(task, rows), "starter": np.array(0.25)}
        history = tuple(
            {"seconds": float(k), "exchanges": 3 * k, "score": 0.5 + 0.1 * k} for k in range(4)
        )
        return TrainingResult(statistics, None, 9, 4.0, 12_345, 6_789, history, "Two of them left.")

    def train_custom(
        self, make: Any, rows: Any, criteria: StoppingCriteria, told: ProgressCallback, score: Any
    ) -> Any:
        raise ValueError("nobody brings a model here")


class SilentNetwork(EchoNetwork):
    def learn(
        self,
        task: Any,
        rows: Any,
        criteria: StoppingCriteria,
        told: ProgressCallback,
        *,
        is_partial: bool,
    ) -> TrainingResult:
        raise NetworkUnavailable("Nobody is there.")


@pytest.fixture
def rows() -> Any:
    return load_iris(return_X_y=True)


def test_backend_result_sets_fitted_attributes(rows: Any) -> None:
    network = EchoNetwork()
    actual = GossipClassifier(network=network, exchanges=7, timeout_s=3.0)
    with pytest.warns(NetworkWarning, match="Two of them left") as said:
        actual.fit(*rows)
    assert said[0].filename == __file__, "the warning points at the caller"
    assert network.asked == [(150, StoppingCriteria(7, 3.0))]
    assert (actual.n_exchanges_, actual.peers_, actual.bytes_sent_, actual.bytes_received_) == (
        9,
        4.0,
        12_345,
        6_789,
    )
    assert pd.DataFrame(actual.history_)["score"].iloc[-1] == pytest.approx(0.8)
    html = actual._repr_html_()
    for said in (
        "<polyline",
        "fitted across 4 peers",
        "9 exchanges, sent 12.3 kB, received 6.79 kB",
        "score 0.800, from 0.500",
    ):
        assert said in html
    actual.peers_ = 1.0
    assert "fitted with other peers" in actual._repr_html_(), (
        "what was exchanged is in it, before the peers can be counted"
    )


class ExistingTaskNetwork(EchoNetwork):
    """A fake backend with an existing task card."""

    def __init__(self, *classes: str) -> None:
        super().__init__()
        X = np.arange(20.0).reshape(5, 4)
        given = inmemory.build_rows(X, None, None, is_categorical=False)
        self.task = inmemory.build_task(
            "gaussian-nb",
            given,
            list("abcd"),
            classes,
            alpha=None,
            settings=None,
            allow_missing=False,
        )

    def card(self) -> Any:
        return self.task


@pytest.mark.filterwarnings("ignore::chinwag.estimators.backend_interface.NetworkWarning")
def test_task_classes_match_by_text_and_keep_label_type(rows: Any) -> None:
    frame = pd.DataFrame(rows[0], columns=list("abcd"))
    one_class = frame[rows[1] == 1], np.full(50, 7)
    actual = GossipClassifier(network=ExistingTaskNetwork("5", "7", "11")).fit(*one_class)
    assert actual.classes_.tolist() == [5, 7, 11], "the order of the card, as the labels' type"
    assert actual.predict(frame).tolist() == [7] * 150, "this device has seen no other class"
    assert actual.predict_proba(frame).shape == (150, 3)
    assert actual.task_.model == "gaussian-nb", "the card's model, since none was named"
    with pytest.raises(ValueError, match="labels that the task in memory does not: 8"):
        GossipClassifier(network=ExistingTaskNetwork("5", "7")).fit(one_class[0], np.full(50, 8))
    with pytest.raises(ValueError, match="has non-numeric classes: no, 7"):
        GossipClassifier(network=ExistingTaskNetwork("no", "7")).fit(*one_class)
    weighted = GossipClassifier(network=ExistingTaskNetwork("5", "7")).fit(
        *one_class, sample_weight=np.ones(50)
    )
    assert weighted.predict(frame).tolist() == [7] * 150
    with pytest.raises(ValueError, match="fixes alpha=0 for all peers; omit `alpha`"):
        GossipClassifier(network=ExistingTaskNetwork("5", "7"), alpha=0.1).fit(*one_class)
    with pytest.raises(ValueError, match="omit `settings`"):
        GossipClassifier(network=ExistingTaskNetwork("5", "7"), settings={"size": 3}).fit(
            *one_class
        )


def test_html_summary_of_unfitted_and_local_estimators(rows: Any) -> None:
    assert "<b>lda</b>, fitted" not in GossipClassifier()._repr_html_()
    html = GossipClassifier().fit(*rows)._repr_html_()
    assert "fitted on local data only" in html
    assert "<polyline" not in html


def test_unavailable_network_gives_no_local_model(rows: Any) -> None:
    actual = GossipClassifier(network=SilentNetwork())
    with pytest.raises(NetworkUnavailable, match="Nobody is there"):
        actual.fit(*rows)
    assert not hasattr(actual, "model_")


def test_custom_estimator_local_fit_matches_original(rows: Any) -> None:
    X, y = rows[0], np.array(["setosa", "versicolor", "virginica"])[rows[1]]
    own = SGDClassifier(loss="log_loss", random_state=1)
    actual, reference = GossipClassifier(own).fit(X, y), clone(own).fit(X, y)
    assert np.array_equal(actual.predict(X), reference.predict(X))
    assert np.array_equal(actual.predict_proba(X), reference.predict_proba(X))
    assert not hasattr(own, "coef_"), "what was given is a parameter, and stays as it is"
    assert not hasattr(GossipClassifier(SGDClassifier()), "predict_proba"), (
        "a hinge has no probabilities"
    )
    parts = (
        GossipClassifier(own)
        .partial_fit(X[:60], y[:60], classes=np.unique(y))
        .partial_fit(X[60:], y[60:])
    )
    assert np.array_equal(parts.classes_, np.unique(y))
    assert "SGDClassifier" in actual._repr_html_()


def test_unsuitable_custom_estimator_is_rejected(rows: Any) -> None:
    for unknown in (LogisticRegression(), SGDRegressor(), 7):
        with pytest.raises(
            ValueError,
            match="neither the name of a model that classifies, nor a scikit-learn estimator",
        ):
            GossipClassifier(unknown).fit(*rows)


@pytest.mark.filterwarnings("ignore::chinwag.estimators.backend_interface.NetworkWarning")
def test_search_and_ensemble_use_a_simulated_network(rows: Any) -> None:
    network = EchoNetwork()
    line = make_pipeline(StandardScaler(), GossipClassifier(network=network))
    GridSearchCV(line, {"gossipclassifier__alpha": [0.0, 1e-3]}, cv=3).fit(*rows)
    assert len(network.asked) == 7
    cross_val_predict(line, *rows, cv=3)
    BaggingClassifier(GossipClassifier(network=network), n_estimators=2).fit(*rows)
    assert len(network.asked) == 12


@pytest.mark.parametrize(
    "around",
    [
        partial(FixedThresholdClassifier, threshold=0.3, response_method="predict_proba"),
        partial(TunedThresholdClassifierCV, cv=3),
        partial(SelectFromModel, importance_getter=lambda fitted: np.ones(fitted.n_features_in_)),
    ],
)
def test_single_fit_meta_estimators_use_network(rows: Any, around: Any) -> None:
    network, (X, y) = EchoNetwork(), rows
    two = y != y[0]
    with pytest.warns(NetworkWarning) as said:
        around(GossipClassifier(network=network)).fit(X[two], y[two])
    assert max(asked for asked, _ in network.asked) == two.sum()
    assert {str(warning.message) for warning in said} == {"Two of them left."}


@pytest.mark.parametrize(
    "around",
    [
        partial(GridSearchCV, param_grid={"alpha": [0.0]}),
        CalibratedClassifierCV,
        OneVsRestClassifier,
    ],
)
def test_meta_estimator_is_refused_on_a_real_task(rows: Any, around: Any) -> None:
    network = EchoNetwork()
    card = GossipClassifier().fit(*rows).task_
    network.card = lambda: card
    with pytest.raises(ValueError, match="or set allow_search=True"):
        around(GossipClassifier(network=network)).fit(*rows)
    assert network.asked == []


def test_unresolvable_network_parameter_is_rejected(
    rows: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("chinwag.estimators.base.networks_by_name", None)
    with pytest.raises(ValueError, match="import this estimator from chinwag"):
        GossipClassifier(network="irises").fit(*rows)
    with pytest.raises(ValueError, match="network is a task's name"):
        GossipClassifier(network=8786).fit(*rows)


def test_clone_keeps_network_but_not_fitted_state(rows: Any) -> None:
    network = EchoNetwork()
    actual = GossipClassifier("lda", network=network)
    with pytest.warns(NetworkWarning):
        actual.fit(*rows)
    again = clone(actual)
    assert again.get_params()["model"] == "lda"
    assert isinstance(again.network, EchoNetwork)
    assert not hasattr(again, "model_")


def test_partial_fit_of_federated_model_requires_network(rows: Any) -> None:
    actual = GossipClassifier(network=EchoNetwork())
    with pytest.warns(NetworkWarning):
        actual.fit(*rows)
    with pytest.raises(ValueError, match="fitted with a network"):
        actual.set_params(network=None).partial_fit(*rows)

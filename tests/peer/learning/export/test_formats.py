"""Tests that every model family keeps its predictions in every export format."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import onnx
import pandas as pd
import pytest
from skops.io import loads

from peer.learning.encoded_dataset import Rows
from peer.learning.errors import DataError
from peer.learning.export.formats import EXPORT_FORMATS, FORMATS, load, serialize_model
from peer.learning.fitted_models import Classifier, Model, Transformer
from peer.learning.local_statistics import compute_statistics
from peer.learning.models import KINDS, Kind, fit
from peer.learning.training.local_baseline import fit_local_baseline
from peer.tabular.profiling.column_types import make_date_columns, make_one_hot_columns
from protocol.cards.tasks import Column, Task
from protocol.model_registry import MODELS
from tests.feature_arrays import read_features
from tests.onnx_sessions import InferenceSession

pytestmark = pytest.mark.slow_file

CLASSES = ("low", "middle", "high", "never seen")
HAVE_NO_ESTIMATOR = {
    name for name, kind in KINDS.items() if type(kind).as_sklearn is Kind.as_sklearn
}
"""Model families without an equivalent scikit-learn estimator, such as `categories`, whose inputs
are category indices.
"""


FORM_NAMES = {
    "bernoulli-nb": "Bits", "categories": "OneHot", "gaussian-nb": "Bayes", "imputation": "Imputer",
    "k-means": "Clusters", "lda": "Linear", "linear-sgd": "Regression", "logistic": "Linear",
    "min-max-scaling": "Ranges", "mlp-classifier": "Network", "mlp-regressor": "NetworkRegression",
    "multinomial-nb": "Linear", "pca": "Projection", "poisson": "LogLinear", "qda": "Quadratic",
    "rff-ridge": "WaveRegression", "rff-ridge-classifier": "WaveClassifier", "ridge": "Regression",
    "ridge-classifier": "Linear", "standard-scaling": "Scaled", "svm": "Linear",
    "truncated-svd": "Projection",
}  # fmt: skip
"""The `form` name in each model's files. Existing files contain these names, so they must not
change. New models use their class name.
"""


@pytest.fixture(scope="module", params=sorted(MODELS))
def model(request: pytest.FixtureRequest, make_task: Callable[..., Task]) -> Model:
    """Fit each model family on data with missing values and an absent class."""
    kind: str = request.param
    random = np.random.default_rng(5)
    X = random.uniform(0.0, 9.0, (90, 5))
    columns = [Column(f"x{k}", k == 1, "mm", 0.0, 10.0) for k in range(5)]
    task = make_task(columns, "size", CLASSES, model=kind, alpha=0.1)
    if task.is_classification:
        y: Any = (X[:, 0] // 3).astype(np.int64)
    else:
        y = X @ np.arange(5.0) if task.has_target else np.zeros(90)
    X[random.random(90) < 0.2, 1] = np.nan
    rows = Rows(X, y)
    statistics = {**compute_statistics(task, rows), "starter": np.array(1.0)}
    return fit(
        task,
        statistics,
        fit_local_baseline(task, rows, statistics) if "weights" in task.parts else None,
    )


@pytest.fixture(name="X")
def rows_to_predict() -> Any:
    X = np.random.default_rng(6).uniform(0.0, 9.0, (40, 5))
    X[::3, 1] = np.nan
    return X


@pytest.mark.parametrize("form", FORMATS)
@pytest.mark.slow
def test_model_round_trips_in_every_format(model: Model, X: Any, form: str, tmp_path: Path) -> None:
    if form == "skops" and model.task.model in HAVE_NO_ESTIMATOR:
        return  # This model has no skops export; a test below checks the error.
    path = tmp_path / f"model.{form}"
    path.write_bytes(serialize_model(model, form, {**model.describe(), "made": "today"}))
    again = load(path)
    assert again.task.columns == model.task.columns
    assert np.array_equal(again.predict(X), model.predict(X))
    assert again.about["made"] == "today"
    assert again.describe() == {**model.describe(), "made": "today"}


def test_form_names_are_stable(model: Model) -> None:
    assert model.describe()["form"] == FORM_NAMES.get(model.task.model, type(model).__name__)


def test_onnx_predictions_match_model(model: Model, X: Any) -> None:
    content = serialize_model(model, "onnx", model.describe())
    proto = onnx.load_from_string(content)
    metadata = {entry.key: entry.value for entry in proto.metadata_props}
    names = [output.name for output in proto.graph.output]
    found = dict(zip(names, InferenceSession(content).run(None, {"rows": X}), strict=True))
    if isinstance(model, Classifier):
        assert found["label"].tolist() == [CLASSES[k] for k in model.predict(X)]
        assert found["probabilities"] == pytest.approx(model.predict_proba(X), rel=1e-9, abs=1e-12)
    else:
        assert found["output"] == pytest.approx(model.predict(X), rel=1e-9, abs=1e-9)
    assert json.loads(metadata["chinwag"])["task"] == model.task.name


def test_onnx_graph_avoids_float64_cosine(model: Model) -> None:
    graph = onnx.load_from_string(serialize_model(model, "onnx", model.describe())).graph
    assert "Cos" not in {node.op_type for node in graph.node}


def test_sklearn_export_predictions_match_model(model: Model, X: Any) -> None:
    if model.task.model in HAVE_NO_ESTIMATOR:
        with pytest.raises(DataError, match="scikit-learn has no estimator"):
            serialize_model(model, "skops", model.describe())
        return
    estimator = loads(serialize_model(model, "skops", model.describe()), trusted=["numpy.dtype"])
    if isinstance(model, Classifier):
        assert estimator.predict(X).tolist() == [CLASSES[k] for k in model.predict(X)]
        if hasattr(estimator, "predict_proba"):
            assert estimator.predict_proba(X) == pytest.approx(
                model.predict_proba(X)[:, model.is_known], rel=1e-9, abs=1e-12
            )
    else:
        found = estimator.transform(X) if isinstance(model, Transformer) else estimator.predict(X)
        assert found == pytest.approx(model.predict(X), rel=1e-9, abs=1e-9)


TABLE = (
    "age,ward,booked\n20,Surgery,2026-03-02\n30,,2026-03-03\n,Oncology,\n50,Medicine,2026-03-07\n"
)


@pytest.fixture
def made(make_task: Callable[..., Task]) -> Model:
    """Fit a model on features derived from categories and dates."""
    texts = make_one_hot_columns("ward", ["Medicine", "Surgery", ""], ())
    task = make_task(
        (Column("age", True), *texts, *make_date_columns("booked", ["weekday"], (), is_gappy=True)),
        model="ridge",
        alpha=0.1,
    )
    X = np.random.default_rng(4).integers(0, 2, (90, 10)).astype(np.float64)
    return fit(
        task,
        {**compute_statistics(task, Rows(X, X @ np.arange(10.0))), "starter": np.array(1.0)},
        None,
    )


@pytest.mark.parametrize("form", FORMATS)
def test_file_preserves_derived_columns(
    made: Model, form: str, tmp_path: Path, make_file: Callable[..., str]
) -> None:
    path = tmp_path / f"model.{form}"
    path.write_bytes(serialize_model(made, form, made.describe()))
    again = load(path)
    assert again.task.columns == made.task.columns
    X = read_features(again.task, make_file(TABLE), {})
    assert X[:, :4].tolist()[1:] == [
        [30, 0, 1, 0],
        [pytest.approx(np.nan, nan_ok=True), 0, 0, 1],
        [50, 0, 0, 0],
    ]
    assert np.array_equal(again.predict(X), made.predict(X))


def test_sklearn_pipeline_accepts_raw_categories(
    made: Model, make_file: Callable[..., str]
) -> None:
    source = make_file(TABLE)
    X = read_features(made.task, source, {})
    frame = pd.read_csv(source)
    for k, column in enumerate(made.task.columns):
        if column.part is not None:
            frame[column.name] = X[:, k]
    pipeline = loads(serialize_model(made, "skops", made.describe()), trusted=["numpy.dtype"])
    found = pipeline.predict(frame)
    assert found == pytest.approx(made.predict(X))


def test_formats_match_cli_choices() -> None:
    from peer.cli.models.commands import FORMATS as OFFERED

    assert EXPORT_FORMATS == OFFERED


@pytest.mark.parametrize(
    "content",
    [b"", b"PK\x03\x04 not a zip", b"{}", b'\x10\0\0\0\0\0\0\0{"__metadata__":1}', bytes(4096)],
    ids=["empty", "half a zip", "json", "a wrong header", "zeros"],
)
@pytest.mark.parametrize("form", FORMATS)
def test_malformed_file_is_rejected(tmp_path: Path, content: bytes, form: str) -> None:
    path = tmp_path / f"m.{form}"
    path.write_bytes(content)
    with pytest.raises(DataError, match="is not a model"):
        load(path)


def test_card_inconsistent_with_arrays_is_rejected(
    tmp_path: Path, make_task: Callable[..., Task]
) -> None:
    task = make_task(("a", "b"))
    X = np.random.default_rng(0).normal(size=(30, 2))
    model = fit(
        task,
        {
            **compute_statistics(task, Rows(X, (X[:, 0] > 0).astype(np.int64))),
            "starter": np.array(1.0),
        },
    )
    for change in (
        {"form": "object"},
        {"form": "Bayes"},
        {"columns": model.describe()["columns"][:1]},
        {"model": "oracle"},
        {"alpha": "x"},
    ):
        path = tmp_path / "m.safetensors"
        path.write_bytes(serialize_model(model, "safetensors", {**model.describe(), **change}))
        with pytest.raises(DataError, match="is not a model"):
            load(path)
    with pytest.raises(DataError, match="cannot be read"):
        load(tmp_path / "nothing.npz")

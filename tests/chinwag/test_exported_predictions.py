"""Every export, loaded by its own library and given the training frame, predicts what the estimator
predicts.
"""

import warnings

import lightgbm
import numpy as np
import onnxruntime
import pandas as pd
import pytest
import skops.io

from chinwag import GossipClassifier, GossipRegressor
from peer.learning.export.formats import load
from protocol.model_registry import KINDS
from tests.feature_arrays import read_features

pytestmark = pytest.mark.slow_file

N_ROWS = 160
LONG = "I have used the service once or twice, but I would not recommend it to my "
PERSIAN = ["نمی\u200cدانم", "می\u200cخواهم", "بله"]

COLUMN_TYPES = {
    "gaps": lambda codes: np.where(codes == 0, np.nan, codes * 1.5),
    "single precision": lambda codes: (codes + 5.7).astype(np.float32),
    "boolean": lambda codes: codes == 1,
    "text": lambda codes: pd.Categorical.from_codes(codes, ["b", "a", "c"]),
    "text with gaps": lambda codes: pd.Categorical.from_codes(codes - 1, ["b", "a"]),
    "spellings": lambda codes: pd.Categorical.from_codes(codes, ["Yes", "no", "yes "]),
    "long text": lambda codes: pd.Categorical.from_codes(
        codes, [LONG + "friends", LONG + "family", "Daily"]
    ),
    "Persian": lambda codes: pd.Categorical.from_codes(codes, PERSIAN),
    "integer codes": lambda codes: pd.Categorical.from_codes(codes, [30, 10, 20]),
    "integer codes with gaps": lambda codes: pd.Categorical.from_codes(codes - 1, [30, 10]),
    "real codes": lambda codes: pd.Categorical.from_codes(codes, [0.5, 2.0, 10.0]),
    "boolean codes": lambda codes: pd.Categorical(codes == 1),
    "dates": lambda codes: (
        pd.Timestamp("2026-01-05 08:00", tz="Europe/Berlin") + pd.to_timedelta(codes * 29, "h")
    ),
    "numbers as text": lambda codes: np.array(["<0.5", "2.5", "7.5"])[codes],
}

ENCODED_BY_CHINWAG = {"dates", "numbers as text"}
"""The column types that no other library can take as they are."""

MODELS = [name for name, kind in KINDS.items() if kind.has_target]


def make_table(types, seed):
    random = np.random.default_rng(seed)
    X = pd.DataFrame({"dose": random.uniform(0, 4, N_ROWS)})
    y = X["dose"].to_numpy().copy()
    for name in types:
        codes = random.integers(3, size=N_ROWS)
        X[name] = COLUMN_TYPES[name](codes)
        y += np.array([2.0, 0.0, 1.0])[codes]
    return X, y


def fit(model, X, y, n_classes):
    settings = {"size": 12} if KINDS[model].is_boosted or model.startswith("rff") else None
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        if KINDS[model].does == "estimates":
            return GossipRegressor(model, settings=settings, verbose=False).fit(X, y)
        return GossipClassifier(model, settings=settings, verbose=False).fit(
            X, pd.qcut(y, n_classes, labels=False)
        )


def predict_with_library(path, X, is_classifier):
    if path.suffix == ".onnx":
        return onnxruntime.InferenceSession(path).run(
            None, {"rows": np.asarray(X, dtype=np.float64)}
        )[-1]
    if path.suffix == ".lightgbm":
        predicted = lightgbm.Booster(model_file=path).predict(X)
        return (
            np.column_stack([1 - predicted, predicted])
            if is_classifier and predicted.ndim == 1
            else predicted
        )
    if path.suffix == ".skops":
        pipeline = skops.io.load(path, trusted=skops.io.get_untrusted_types(file=path))
        return (
            pipeline.predict_proba(X)
            if is_classifier and hasattr(pipeline, "predict_proba")
            else pipeline.predict(X)
        )
    model = load(path)
    X.to_csv(path.with_suffix(".csv"), index=False)
    features = read_features(model.task, str(path.with_suffix(".csv")), {})
    return model.predict_proba(features) if is_classifier else model.predict(features)


def check_exports(folder, model, types, seed):
    X, y = make_table(types, seed)
    estimator = fit(model, X, y, n_classes=2 + seed % 2)
    is_classifier = isinstance(estimator, GossipClassifier)
    expected = (
        estimator.predict_proba(X)
        if is_classifier and hasattr(estimator, "predict_proba")
        else None
    )
    for form in ("safetensors", "npz", "onnx", "lightgbm" if KINDS[model].is_boosted else "skops"):
        path = folder / f"model.{form}"
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always")
            estimator.export(path)
        needs_encoding = any("prepare_input" in str(warning.message) for warning in caught)
        if form in ("skops", "lightgbm"):
            assert needs_encoding == bool(ENCODED_BY_CHINWAG.intersection(types))
        predicted = predict_with_library(
            path, estimator.prepare_input(X, form) if needs_encoding else X, is_classifier
        )
        if is_classifier and predicted.ndim == 1:
            np.testing.assert_array_equal(
                predicted.astype(int), estimator.predict(X), err_msg=f"{form}: {types}"
            )
        elif is_classifier and expected is None:
            np.testing.assert_array_equal(
                predicted.argmax(axis=1), estimator.predict(X), err_msg=f"{form}: {types}"
            )
        else:
            np.testing.assert_allclose(
                predicted,
                expected if is_classifier else estimator.predict(X),
                atol=1e-5,
                err_msg=f"{form}: {types}",
            )


@pytest.mark.filterwarnings("ignore::UserWarning")
@pytest.mark.parametrize("model", ["ridge", "boosted-classifier"])
def test_exports_take_every_type_of_column_that_their_library_can(tmp_path, model):
    check_exports(
        tmp_path, model, [name for name in COLUMN_TYPES if name not in ENCODED_BY_CHINWAG], seed=0
    )


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::UserWarning")
@pytest.mark.parametrize(("seed", "model"), list(enumerate(MODELS)))
def test_exports_agree_for_random_column_types(tmp_path, seed, model):
    types = np.random.default_rng(seed).choice(list(COLUMN_TYPES), 5, replace=False).tolist()
    check_exports(tmp_path, model, types, seed)


@pytest.mark.filterwarnings("ignore::UserWarning")
@pytest.mark.parametrize(
    "model", ["logistic", "lda", "gaussian-nb", "bernoulli-nb", "boosted-classifier"]
)
def test_an_unknown_category_gets_a_neutral_prediction(model):
    random = np.random.default_rng(0)
    state = random.choice(["abnormal", "alert", "drowsy"], 600, p=[0.05, 0.7, 0.25])
    died = random.random(600) < pd.Series(state).map(
        {"abnormal": 0.95, "alert": 0.2, "drowsy": 0.5}
    )
    estimator = GossipClassifier(
        model, settings={"size": 20} if KINDS[model].is_boosted else None, verbose=False
    )
    estimator.fit(pd.DataFrame({"age": random.random(600), "state": state}), died)
    alert, drowsy, new, blank = estimator.predict_proba(
        pd.DataFrame({"age": 0.5, "state": ["alert", "drowsy", "asleep", ""]})
    )[:, 1]
    assert alert - 1e-9 <= new == blank < drowsy


def test_skops_imputes_unknown_categories_like_the_estimator(tmp_path):
    X, y = make_table(["text"], seed=0)
    estimator = fit("ridge", X, y, 0)
    estimator.export(tmp_path / "model.skops")
    new = pd.DataFrame({"dose": 1.0, "text": ["z", None, "a", "b", "c"]})
    with pytest.warns(UserWarning, match="text"):
        expected = estimator.predict(new)
    pipeline = skops.io.load(tmp_path / "model.skops", trusted=["numpy.dtype"])
    np.testing.assert_allclose(pipeline.predict(new), expected)
    shares = X["text"].value_counts(normalize=True)[["a", "b", "c"]]
    assert expected[0] == pytest.approx(expected[2:] @ shares)

"""Conversion of a model to an equivalent fitted scikit-learn Pipeline that does not depend on
Chinwag.

Each model family supplies the final estimator (`Kind.as_sklearn`), and a SimpleImputer before it
fills missing values. If the task encodes categorical columns, a ColumnTransformer comes first, and
the Pipeline takes a data frame with the source columns by name. scikit-learn cannot parse dates, so
date features must be supplied as numeric columns under their task card names.

Loading requires trusting one type from outside scikit-learn:
`skops.io.load(file, trusted=["numpy.dtype"])`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

import numpy as np

from protocol.cards.tasks import Column

from ..errors import DataError
from ..fitted_models import Model
from ..models import kind_of
from ..stats.sufficient_statistics import Floats
from .category_values import Spellings, Value, list_category_values

UNLISTED_CATEGORY: Final = "a text that is not on the card"
"""Placeholder for all unlisted categories while the encoder is fitted."""


def as_sklearn(model: Model, spellings: Spellings | None = None) -> Any:
    """Convert a model to a fitted Pipeline. Raises DataError if scikit-learn has no equivalent
    estimator.
    """
    if hasattr(model, "correction") or "decision_offsets" in model.about:
        raise DataError(
            "scikit-learn cannot represent this model's local adjustments.",
            "--format safetensors, or --format onnx",
        )
    estimator = kind_of(model.task).as_sklearn(model)
    if estimator is None:
        raise DataError(
            f"scikit-learn has no estimator that is a {model.task.model} model.",
            "--format safetensors, or --format onnx",
        )
    from sklearn.impute import SimpleImputer
    from sklearn.pipeline import make_pipeline

    # Fitting on a single row makes that row the imputed mean.
    imputer = SimpleImputer().fit(model.fill[None])
    if not hasattr(estimator, "steps"):
        estimator.n_features_in_ = len(model.fill)
    steps = (_build_encoder(model, spellings or {}), imputer, _build_clipper(model), estimator)
    return make_pipeline(*(step for step in steps if step is not None))


def _build_clipper(model: Model) -> Any:
    """Build a scikit-learn step that clips features to their training bounds, or return None if
    there are no bounds.

    It is a MinMaxScaler, because skops would not load a custom function without the user marking it
    as trusted.
    """
    from sklearn.preprocessing import MinMaxScaler

    if (bounds := model.compute_input_bounds()) is None:
        return None
    clipper = MinMaxScaler(bounds, clip=True)
    clipper.scale_ = np.ones(len(model.fill))
    clipper.min_ = np.zeros(len(model.fill))
    clipper.n_features_in_ = len(model.fill)
    return clipper


def _build_encoder(model: Model, spellings: Spellings) -> Any:
    """Build a ColumnTransformer from source columns to the task's features, or return None if no
    column is one-hot encoded.
    """
    from sklearn.compose import ColumnTransformer
    from sklearn.frozen import FrozenEstimator

    columns = model.task.columns
    encoders: dict[str, Any] = {}
    k = 0
    while k < len(columns):
        categories = _block_categories(columns, k)
        if categories:
            values = list_category_values(categories, spellings.get(columns[k].origin, {}))
            encoders[columns[k].origin] = _build_one_hot(
                values, _encode_categories(model, k, len(categories))
            )
        else:
            encoders[columns[k].name] = None
        k += max(len(categories), 1)
    if not any(encoders.values()):
        return None

    # The encoders are fitted already. They are frozen while the transformer learns its layout, and
    # then take their places.
    steps = [
        (f"column {k}", FrozenEstimator(step) if step else "passthrough", [k])
        for k, step in enumerate(encoders.values())
    ]
    transformer = ColumnTransformer(steps).fit(np.zeros((1, len(steps)), dtype=object))
    # Select columns by name and ignore any others.
    transformer.feature_names_in_ = np.array(list(encoders), dtype=object)
    for k, (source, step) in enumerate(encoders.items()):
        if step is not None:
            step[0].feature_names_in_ = np.array([source], dtype=object)
            transformer.transformers[k] = transformer.transformers_[k] = (f"column {k}", step, [k])
    return transformer


def _encode_categories(model: Model, start: int, n_categories: int) -> Floats:
    """Return the features of each category whose indicators begin at column `start`, and in the
    last row those of an unknown category.
    """
    features = np.eye(n_categories + 1)[:, 1:]
    imputation = model.plan_imputation()
    if imputation is not None and imputation.is_imputed[start]:
        features[-1] = imputation.values[start : start + n_categories]
    return features


def _block_categories(columns: Sequence[Column], k: int) -> tuple[str, ...]:
    """Return the categories of the one-hot encoded variable whose indicator columns start at index
    `k`, or () if none starts there.
    """
    source = columns[k].source
    last = next((j for j in range(k, len(columns)) if columns[j].is_other), None)
    if source is None or last is None:
        return ()
    categories = columns[last].texts or ()
    expected = [(source, (text,), False) for text in categories[1:]] + [(source, categories, True)]
    if [(c.source, c.texts, bool(c.is_other)) for c in columns[k : last + 1]] == expected:
        return categories
    return ()


def _build_one_hot(values: Mapping[Value, int], features: Floats) -> Any:
    """Build a fitted pipeline that maps each of `values` to its row of `features`, and any other
    value to the last row.
    """
    from sklearn.decomposition import TruncatedSVD
    from sklearn.impute import SimpleImputer
    from sklearn.pipeline import make_pipeline
    from sklearn.preprocessing import OneHotEncoder

    indices: dict[Value | None, int] = dict(values.items())
    if "" in values:
        indices[None] = values[""]
    known = np.array([*indices, UNLISTED_CATEGORY], dtype=object)
    imputer = SimpleImputer(strategy="constant", fill_value="").fit(known[:1, None])
    # The encoder cannot be fitted on values of mixed types, but it can look them up, so it is
    # fitted on their positions as text. Each appears twice and the last only once, which makes the
    # last column the infrequent one that receives all other values.
    positions = np.arange(len(known)).astype(str).astype(object)
    encoder = OneHotEncoder(
        categories=[positions],
        min_frequency=2,
        handle_unknown="infrequent_if_exist",
        sparse_output=False,
    )
    encoder.fit(np.concatenate([positions, positions[:-1]])[:, None])
    encoder.categories = encoder.categories_ = [known]
    # TruncatedSVD serves as a plain matrix product, because skops would not load a custom function
    # without the user trusting it.
    product = TruncatedSVD(features.shape[1])
    product.components_ = features[[*indices.values(), -1]].T
    product.n_features_in_ = len(known)
    return make_pipeline(imputer, encoder, product)

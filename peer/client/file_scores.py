"""The predictions for a labelled file, which is read block by block."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

import numpy as np

from ..learning.encoded_dataset import Rows
from ..learning.fitted_models import Classifier, Model
from ..learning.metrics import Predictions
from ..learning.stats.sufficient_statistics import Floats
from ..tabular.io.growing_file_reader import ProgressCallback
from ..tabular.loader import read_to_score
from .training_rows import hash_features


class ScoredFile(NamedTuple):
    """A file's predictions. The first column of `rows.X` is a hash of each row's features."""

    rows: Rows
    predictions: Predictions


def predict_labelled_file(
    model: Model, source: str, mapping: Mapping[str, str], on_progress: ProgressCallback | None
) -> ScoredFile:
    """Predict the rows of a file that have a label. Raises DataError."""

    def reduce(X: Floats) -> Floats:
        hashes = hash_features(model.task, X)
        if isinstance(model, Classifier):
            return np.column_stack([hashes, *model.predict_with_proba(X)])
        return np.column_stack([hashes, model.predict(X)])

    rows = read_to_score(model.task, source, mapping, reduce, on_progress)
    probabilities = rows.X[:, 2:] if isinstance(model, Classifier) else None
    predicted = rows.X[:, 1].astype(rows.y.dtype)
    return ScoredFile(rows, Predictions(rows.y, predicted, probabilities))

"""The predictions for a labelled file, which is read block by block."""

from __future__ import annotations

from typing import NamedTuple

import numpy as np

from ..learning.encoded_dataset import Rows
from ..learning.errors import DataError
from ..learning.importance import MAX_SAMPLE_ROWS
from ..learning.metrics import Predictions
from ..learning.stats.sufficient_statistics import Floats
from ..tabular.encoding.target_encoding import TargetBuilder
from ..tabular.io.growing_file_reader import ProgressCallback
from ..tabular.io.table import read_table
from ..tabular.refused_rows import RefusedRows
from ..worker.predictor import PredictionRun, Predictor
from .training_rows import hash_features


class ScoredFile(NamedTuple):
    """The labelled `rows` that have a prediction, and the number of those that have none.

    With a target, `rows.X` is only a hash of each row's features, so that a long file fits into
    memory. A random `sample` of them keeps the model's inputs.
    """

    rows: Rows
    predictions: Predictions
    n_refused: int
    sample: Rows


class _RowSampler:
    """Keeps a uniform sample of the rows of all blocks: those with the lowest random keys."""

    def __init__(self, n_features: int) -> None:
        self.X = np.empty((0, n_features))
        self.positions = np.empty(0, np.intp)
        self._keys = np.empty(0)
        self._n_rows = 0
        self._random = np.random.default_rng(0)

    def add(self, X: Floats) -> None:
        keys = np.concatenate([self._keys, self._random.random(len(X))])
        kept = np.argsort(keys)[:MAX_SAMPLE_ROWS]
        self._keys = keys[kept]
        self.X = np.concatenate([self.X, X])[kept]
        self.positions = np.concatenate([self.positions, self._n_rows + np.arange(len(X))])[kept]
        self._n_rows += len(X)


def predict_labelled_file(
    predictor: Predictor, source: str, on_progress: ProgressCallback | None = None
) -> ScoredFile:
    """Predict the rows of a file that have a label. Raises DataError if none gets an answer."""
    task = predictor.task
    run = PredictionRun(predictor, RefusedRows())
    reader = run.open(read_table(source), on_progress, "scoring")
    target = TargetBuilder(reader.task, reader.inputs.mapped) if task.has_target else None
    features = []
    outputs = []
    sampler = _RowSampler(len(predictor.models[0].list_origins()))
    for block, X, [output] in run.predict_blocks(reader):
        features.append(X if target is None else hash_features(task, X)[:, None])
        outputs.append(output)
        sampler.add(output.inputs)
        if target is not None:
            target.add(block)
    is_answered = np.concatenate([each.is_answered for each in outputs])
    notes = run.list_notes(reader)
    y = np.zeros(len(is_answered))
    is_labelled = np.ones(len(y), dtype=bool)
    if target is not None:
        target.check_labels(skip_unknown=False)
        y = target.y
        is_labelled = target.is_known
        notes += target.notes()
        if not is_labelled.all():
            notes.append(target.describe_missing(is_labelled))
    is_scored = is_labelled & is_answered
    error = run.refused.error
    if error is not None and not is_scored.any():
        raise DataError(f"No labelled row has a prediction. {error.sentence}", error.next)
    rows = Rows(np.concatenate(features)[is_scored], y[is_scored], tuple(dict.fromkeys(notes)))
    values = np.concatenate([each.values for each in outputs])[is_scored]
    blocks = [each.probabilities for each in outputs if each.probabilities is not None]
    probabilities = np.concatenate(blocks)[is_scored] if blocks else None
    n_refused = int(is_labelled.sum()) - len(rows)
    X, hashes = np.hsplit(sampler.X, [len(task.columns)])
    local_values = dict(zip(predictor.local_columns, hashes.T, strict=True))
    sample = Rows(X, y[sampler.positions], local_values=local_values)
    sample = sample.take(np.flatnonzero(is_scored[sampler.positions]))
    return ScoredFile(rows, Predictions(rows.y, values, probabilities), n_refused, sample)

"""The predictions for a labelled file, which is read block by block."""

from __future__ import annotations

from typing import NamedTuple

import numpy as np

from ..learning.encoded_dataset import Rows
from ..learning.errors import DataError
from ..learning.metrics import Predictions
from ..tabular.encoding.target_encoding import TargetBuilder
from ..tabular.io.growing_file_reader import ProgressCallback
from ..tabular.io.table import read_table
from ..tabular.refused_rows import RefusedRows
from ..worker.predictor import PredictionRun, Predictor
from .training_rows import hash_features


class ScoredFile(NamedTuple):
    """The labelled `rows` that have a prediction, and the number of those that have none.

    With a target, `rows.X` is only a hash of each row's features, so that a long file fits into
    memory.
    """

    rows: Rows
    predictions: Predictions
    n_refused: int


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
    for block, X, [output] in run.predict_blocks(reader):
        features.append(X if target is None else hash_features(task, X)[:, None])
        outputs.append(output)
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
    return ScoredFile(rows, Predictions(rows.y, values, probabilities), n_refused)

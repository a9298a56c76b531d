"""Reading of the features that a task would predict from."""

from dataclasses import replace

import numpy as np

from peer.tabular.encoding.training_reading import NO_TRAINING
from peer.tabular.entered_rows import open_entered_rows
from peer.tabular.io.reading import Reading, attach_reading
from peer.tabular.io.source_spec import Source
from peer.tabular.loader import PredictionInput, open_to_predict


def read_features(task, source, mapping, words=()):
    return encode_table(task, open_to_predict(task, source, mapping), mapping, words=words)[0]


def read_to_predict(task, source, mapping, training=NO_TRAINING):
    """Return the features of a file, and its table with the notes on them."""
    return encode_table(task, open_to_predict(task, source, mapping), mapping, training)


def read_manual_row(task, values, mapping=None, training=NO_TRAINING):
    """Return the features of one entered row, and the notes on them."""
    [table] = open_entered_rows(task, [values], training)
    X, table = encode_table(task, table, mapping or {}, training)
    return X, list(table.notes)


def encode_table(task, table, mapping, training=NO_TRAINING, words=()):
    reader = PredictionInput(task, table, mapping, words, training=training)
    X = np.concatenate([np.empty((0, len(task.columns))), *(X for _, X in reader.encode_blocks())])
    return X, replace(reader.table, notes=reader.list_notes())


def mark_legacy(source):
    """Return a source as the snapshot of rows that version 0.8 has released is read."""
    return str(attach_reading(Source.parse(source), Reading(is_legacy=True)))
